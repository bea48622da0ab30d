//! The systemd unit of the packages, and its drop-in for Kubernetes.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::world::Said;

const UNIT: &str = include_str!("../../packaging/quorate.service");
const DROP_IN: &str = include_str!("../../packaging/kubernetes.conf");

/// Lets `systemd-analyze verify` read the unit without and with the drop-in. It only warns of a
/// misspelt setting, so any line about the unit fails the test.
pub(crate) fn are_understood(analyze: &Path) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("quorate.service");
    for unit in [UNIT.to_owned(), [UNIT, DROP_IN].concat()] {
        // The program has to exist, and it is not installed here.
        let built = concat!("ExecStart=", env!("CARGO_BIN_EXE_quorate"));
        fs::write(&file, unit.replace("ExecStart=quorate", built)).unwrap();
        let verified = Command::new(analyze)
            .args(["verify", "--man=no"])
            .arg(&file)
            .output();
        let said = Said::of(&verified.unwrap());
        assert!(!said.err.contains("quorate"), "{said:?}");
        said.done();
    }
    let sandbox = |unit: &'static str| {
        let lines = unit
            .lines()
            .skip_while(|it| !it.starts_with("CapabilityBoundingSet"));
        Vec::from_iter(
            lines
                .take_while(|it| !it.is_empty())
                .filter_map(|it| Some(it.split_once('=')?.0)),
        )
    };
    assert_eq!(sandbox(UNIT), sandbox(DROP_IN), "pods inherit the sandbox");
}
