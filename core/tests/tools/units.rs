//! The systemd units of the packages.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::world::Said;

/// Lets `systemd-analyze verify` read both units. It only warns of a misspelt setting, so any line
/// about one of them fails the test.
pub(crate) fn are_understood(analyze: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging");
    let mut verify = Command::new(analyze);
    verify.args(["verify", "--man=no"]);
    for name in ["quorate.service", "quorate-kubernetes.service"] {
        let unit = fs::read_to_string(packaging.join(name)).unwrap();
        // The program has to exist, and it is not installed here.
        let built = concat!("ExecStart=", env!("CARGO_BIN_EXE_quorate"));
        let copy = directory.path().join(name);
        fs::write(&copy, unit.replace("ExecStart=quorate", built)).unwrap();
        verify.arg(copy);
    }
    let said = Said::of(&verify.output().unwrap());
    assert!(!said.err.contains("quorate"), "{said:?}");
    said.done();
}
