//! `chaos soak` as a nightly job: its folder, its `JUnit` file, and its end by a signal.

#![expect(
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test of real processes and real files"
)]

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use quorate_reports::files;
use quorate_reports::soak::{Answer, Canary, Ending};
use quorate_reports::{SoakDocument, Verdict};
use tempfile::TempDir;

/// A soak that is killed when its test ends.
struct Soak(Option<Child>);

impl Soak {
    fn start(folder: &Path, arguments: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command
            .arg("soak")
            .args(arguments.split(' '))
            .args(["-j", "1"]);
        command.arg("--report").arg(folder);
        command.arg("--junit").arg(folder.join("junit.xml"));
        let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(Some(command.spawn().expect("it was built with this test")))
    }

    fn signal(&self, name: &str) {
        let id = self.0.as_ref().expect("it runs").id();
        let kill = format!("kill -s {name} {id}");
        let status = Command::new("sh").args(["-c", &kill]).status();
        assert!(status.expect("there is a shell").success());
    }

    /// Waits until the folder holds a soak for which `condition` is true.
    fn wait_until_saved(&mut self, folder: &Path, condition: impl Fn(&SoakDocument) -> bool) {
        while !files::soaks(folder)
            .expect("a folder")
            .iter()
            .any(&condition)
        {
            let ended = self.0.as_mut().expect("it runs").try_wait();
            assert_eq!(ended.expect("a child"), None, "the soak ended first");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// The exit status, the standard output and the standard error.
    fn end(mut self) -> (Option<i32>, String, String) {
        let output = self.0.take().expect("it runs").wait_with_output();
        let output = output.expect("a child");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (
            output.status.code(),
            text(&output.stdout),
            text(&output.stderr),
        )
    }
}

impl Drop for Soak {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn folder() -> TempDir {
    TempDir::new().expect("a temporary folder")
}

fn newest(folder: &Path) -> SoakDocument {
    files::soaks(folder)
        .expect("a folder")
        .pop()
        .expect("a soak")
}

fn text(folder: &Path, name: &str) -> String {
    fs::read_to_string(folder.join(name)).expect(name)
}

/// A soak of failing runs that has saved the page of a failure. It would go on for a long time.
fn failing(folder: &Path) -> Soak {
    let mut soak = Soak::start(
        folder,
        "lying-disks --for 10m --seeds 1..50 --world madsim --shrink-within 0s",
    );
    soak.wait_until_saved(folder, |soak| soak.files().count() > 0);
    soak
}

#[test]
fn sigint_and_sigterm_end_a_soak_with_its_sums_and_its_page() {
    for signal in ["INT", "TERM"] {
        let folder = folder();
        let soak = failing(folder.path());
        soak.signal(signal);
        let (code, output, errors) = soak.end();
        assert_eq!(code, Some(1), "{errors}");
        let saved = newest(folder.path());
        assert_eq!(saved.shards[0].ending, Ending::Stopped);
        assert_eq!(
            saved.runs().not_run,
            0,
            "the run that was cut off is no result"
        );
        assert_eq!(output.lines().last(), Some(saved.line().as_str()));
        assert!(text(folder.path(), "index.html").contains("1 stopped by a signal"));
        assert!(text(folder.path(), "junit.xml").contains("<failure message="));
    }
}

#[test]
fn after_sigkill_the_folder_holds_the_failures_and_their_pages() {
    let folder = folder();
    let soak = failing(folder.path());
    soak.signal("KILL");
    assert_eq!(soak.end().0, None);
    let saved = newest(folder.path());
    assert_eq!(saved.shards[0].ending, Ending::Unfinished);
    let page = saved.files().next().expect("a page");
    assert!(text(folder.path(), page).contains("Why this failed"));
    assert!(text(folder.path(), "index.html").contains("or it was killed"));
}

#[test]
fn failure_is_shrunk_into_a_scenario_file() {
    let folder = folder();
    let arguments = "lying-disks --seeds 1..2 --world madsim --shrink-within 1s";
    let (code, _, errors) = Soak::start(folder.path(), arguments).end();
    assert_eq!(code, Some(1), "{errors}");
    let shrunk = newest(folder.path()).failures.remove(0).shrunk;
    assert!(text(folder.path(), &shrunk.expect(&errors)).contains("story = "));
}

#[test]
fn soak_without_a_failure_is_saved_while_it_runs() {
    let folder = folder();
    let mut soak = Soak::start(folder.path(), "smoke --for 10m --seeds 1..100000");
    soak.wait_until_saved(folder.path(), |soak| {
        soak.runs().pass > 0 && soak.shards[0].ending == Ending::Unfinished
    });
}

#[test]
fn soak_of_one_scenario_passes_and_allows_no_release() {
    let folder = folder();
    let soak = Soak::start(
        folder.path(),
        "smoke --seeds 1..5 --shard 1/2 --world madsim",
    );
    let (code, _, errors) = soak.end();
    assert_eq!(code, Some(0), "{errors}");
    let saved = newest(folder.path());
    assert_eq!(
        (saved.runs().all(), saved.shards[0].ending),
        (2, Ending::Finished)
    );
    let verdicts: Vec<_> = saved.canaries.iter().map(|canary| canary.verdict).collect();
    assert_eq!(verdicts, [Some(Verdict::Pass), Some(Verdict::Fail)]);
    assert!(saved.canaries.iter().all(Canary::behaved));
    assert!(matches!(saved.answer(), Answer::Doubt(_)));
    let page = text(folder.path(), "index.html");
    for doubt in [
        "Shard 0/2 is missing",
        "Scenarios that did not run: ",
        "Never reached: ",
    ] {
        assert!(page.contains(doubt), "{doubt}");
    }
    let junit = text(folder.path(), "junit.xml");
    assert!(
        junit.contains(r#"tests="3""#) && !junit.contains("<failure") && !junit.contains("<error"),
        "{junit}"
    );
}

#[test]
fn soak_without_names_takes_the_whole_catalogue_and_ends_with_its_time() {
    let folder = folder();
    let (code, _, errors) = Soak::start(folder.path(), "--for 0s").end();
    assert_eq!(code, Some(2), "no run is no pass: {errors}");
    let saved = newest(folder.path());
    assert!(saved.catalogue.len() > 10 && saved.scenarios.keys().eq(&saved.catalogue));
}

#[test]
fn soaks_of_another_build_are_announced_and_listed_apart() {
    let folder = folder();
    let mut other = SoakDocument::new("2020-01-01T00:00:00Z", "old");
    other.build = "0badf00d".to_owned();
    fs::write(folder.path().join("old.json"), other.write().expect("JSON")).expect("a file");
    let (_, _, errors) = Soak::start(folder.path(), "smoke --for 0s").end();
    assert!(errors.contains("of another build"), "{errors}");
    assert!(text(folder.path(), "index.html").contains("0badf00d (another build)"));
}

#[test]
fn next_night_repeats_the_failure_first_and_says_when_it_is_gone() {
    let folder = folder();
    let file = folder.path().join("mine.toml");
    let night = |bug: &str, seeds: &str| {
        let text = "story = ''\ntime = { faults = '2s', healed = '1s' }\nworkload.requests = ['put']\n\
            fault = [{ kind = 'crash', on = ['all'], lasts = '1s' }]\n";
        fs::write(&file, format!("{text}{bug}")).expect("a file");
        let arguments = format!(
            "{} --seeds {seeds} --world madsim --shrink-within 0s",
            file.display()
        );
        Soak::start(folder.path(), &arguments).end().2
    };
    let bug = "bug = 'log.vote-not-written'";
    for (bug, seeds, age) in [
        (bug, "1..2", "new"),
        (bug, "2..3", "ongoing"),
        ("", "3..4", "gone"),
    ] {
        let errors = night(bug, seeds);
        assert!(
            errors.contains(&format!("{age}, first found in ")),
            "{errors}"
        );
        assert!(text(folder.path(), "index.html").contains(&format!("<th>{age}</th>")));
    }
    let corpus = newest(folder.path()).corpus;
    assert!(corpus.contains_key("log-opened → led"), "{corpus:?}");
    Soak::start(folder.path(), "smoke --for 0s").end();
    assert_eq!(newest(folder.path()).corpus, corpus);
}

#[test]
fn failure_that_does_not_repeat_on_its_build_is_a_finding() {
    let folder = folder();
    Soak::start(
        folder.path(),
        "lying-disks --seeds 1..2 --world madsim --shrink-within 0s",
    )
    .end();
    let mut forged = newest(folder.path());
    "smoke".clone_into(&mut forged.failures[0].example.scenario);
    let file = format!("soak-{}.json", forged.shards[0].id);
    fs::write(folder.path().join(file), forged.write().expect("JSON")).expect("a file");
    let (code, output, _) = Soak::start(folder.path(), "smoke --seeds 2..3 --world madsim").end();
    assert!(output.contains("determinism is broken"), "{output}");
    assert_eq!(code, Some(3));
}

#[test]
fn earlier_soak_that_cannot_be_read_is_a_finding() {
    let folder = folder();
    fs::write(folder.path().join("soak-1.json"), "{").expect("a file");
    let (code, output, _) = Soak::start(folder.path(), "smoke --for 0s").end();
    assert!(
        code == Some(3) && output.contains("soak-1.json"),
        "{output}"
    );
}
