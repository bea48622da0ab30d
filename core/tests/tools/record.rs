//! The tests of the judgments of `scenarios/kubernetes`, which are written in Python.

use std::path::Path;
use std::process::Command;

use crate::world::Said;

pub(crate) fn judgments_pass_their_tests(python: &Path) {
    let tests =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/kubernetes/test_record.py");
    let said = Said::of(&Command::new(python).arg("-B").arg(tests).output().unwrap());
    assert!(
        said.err.contains("\nRan ") && !said.err.contains("Ran 0 "),
        "{said:?}"
    );
    said.done();
}
