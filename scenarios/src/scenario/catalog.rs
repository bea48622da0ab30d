//! The built-in scenarios: the files of the folder `catalog`, by name.

use std::sync::LazyLock;

use quorate_sim::faults::Kind;

use crate::scenario::Scenario;

/// Embeds scenario files, each with its name.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../catalog/", $name, ".toml")))),*]
    };
}

/// All scenarios that have to pass, from simple to complex.
pub static ALL: LazyLock<Vec<Scenario>> = LazyLock::new(|| FILES.iter().map(parse).collect());

const FILES: &[(&str, &str)] = files![
    "smoke",
    "log-alone",
    "pages-alone",
    "tables-alone",
    "partitions",
    "flapping",
    "long-partitions",
    "watches",
    "leases",
    "locks",
    "users",
    "spares",
    "crash",
    "every-write",
    "torn-writes",
    "disk-errors",
    "lagging",
    "roles",
    "half-changes",
    "leave-under-load",
    "one-line",
    "rotation",
    "kubernetes",
    "supervisors",
    "addresses",
    "power-cut",
    "minority",
    "restarts",
    "leaders",
    "damage",
    "rot",
    "repairs",
    "clones",
    "broken-disk",
    "amnesia",
    "recovery",
    "restore",
    "domains",
    "slow",
    "long-links",
    "overload",
    "intruders",
    "swarm",
    "sql",
    "sql-hostile",
    "sql-writers",
];

/// Scenarios that never pass. They show what that looks like, and are not listed.
pub static HIDDEN: LazyLock<Vec<Scenario>> =
    LazyLock::new(|| HIDDEN_FILES.iter().map(parse).collect());

const HIDDEN_FILES: &[(&str, &str)] = files!["lying-disks", "nothing-fires", "rollback"];

/// The scenario of this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    let mut all = ALL.iter().chain(HIDDEN.iter());
    all.find(|scenario| scenario.name == name)
}

/// The file of the scenario of this name.
#[must_use]
pub fn text(name: &str) -> Option<&'static str> {
    let mut all = FILES.iter().chain(HIDDEN_FILES);
    all.find(|file| file.0 == name).map(|file| file.1)
}

fn parse((name, text): &(&str, &str)) -> Scenario {
    let parsed = Scenario::parse(name, text, &Vec::from_iter(Kind::all()));
    parsed.unwrap_or_else(|refusal| panic!("a built-in scenario is invalid: {refusal}"))
}

#[cfg(test)]
mod tests {
    use quorate_sim::seed::Seed;

    use super::*;

    #[test]
    fn every_file_of_the_folder_is_built_in_once() {
        #[expect(clippy::disallowed_methods, reason = "a test that reads real files")]
        let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/catalog")).unwrap();
        let mut files =
            Vec::from_iter(folder.map(|file| file.unwrap().file_name().into_string().unwrap()));
        let all = ALL.iter().chain(HIDDEN.iter());
        let mut names = Vec::from_iter(all.map(|scenario| format!("{}.toml", scenario.name)));
        files.sort();
        names.sort();
        assert_eq!(names, files);
        assert!(find("peace").is_none());
    }

    #[test]
    fn options_have_the_faults_that_are_asked_for_and_no_other() {
        let faults = |name, seed| find(name).unwrap().options(Seed::new(seed)).faults;
        assert_eq!(faults("smoke", 1), []);
        assert_eq!(faults("crash", 1).len(), 3);
        assert_ne!(faults("swarm", 1), faults("swarm", 2));
    }
}
