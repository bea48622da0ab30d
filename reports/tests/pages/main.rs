//! Tests of finished pages: their size, their content, and how a real browser shows them.
//!
//! The browser is the one that `CHROMIUM` names, or `chromium` from the path. Without a browser
//! those tests are reported as ignored and not as passed, which needs a harness of its own. With
//! `QUORATE_SCREENSHOTS=FOLDER` they save pictures at three widths in both themes.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a test on real files, which may end where it finds what cannot be"
)]

mod chromium;
mod made;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use base64::Engine;
use chromium::{Browser, TIMEOUT};
use libtest_mimic::{Arguments, Failed, Trial};
use made::Story;
use quorate_reports::{RunDocument, page};
use serde_json::json;

/// As many operations as a page has to take.
const MANY: usize = 100_000;

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let program = chromium::find();
    if program.is_none() {
        eprintln!(
            "PAGES ARE NOT OPENED: there is no chromium in the path. Install one (Debian: chromium) or name it in CHROMIUM."
        );
    }
    let browsing = |name: &str, run: fn(&mut Browser) -> Result<(), Failed>| {
        let found = program.clone();
        let run = move || {
            let program = found.expect("an ignored test was forced to run without a browser");
            run(&mut Browser::start(&program, TIMEOUT))
        };
        Trial::test(name, run).with_ignored_flag(program.is_none())
    };
    let trials = vec![
        Trial::test("page_of_many_operations_is_small_and_holds_them_all", many),
        Trial::test("texts_of_a_history_stay_texts", hostile),
        Trial::test("browser_that_hangs_fails_its_test_with_a_message", hanging),
        browsing("failing_page_is_drawn_and_explains_itself", failing),
        browsing("passing_page_is_drawn_and_names_no_culprit", passing),
        browsing("page_of_many_operations_is_zoomed_and_moved", zoomed),
        browsing("run_without_records_says_so", empty),
    ];
    libtest_mimic::run(&arguments, trials).exit_code()
}

fn many() -> Result<(), Failed> {
    let document = made::document(MANY, Story::Sound);
    let page = page::run(&document)?;
    assert!(page.len() <= 3_000_000, "{} bytes", page.len());
    let held = page::pack::unpack(&page).expect("a page holds its data");
    assert_eq!(RunDocument::read(&held)?, document);
    Ok(())
}

fn hostile() -> Result<(), Failed> {
    let page = page::run(&made::document(400, Story::Stale))?;
    assert_eq!(
        page.matches("<script").count(),
        2,
        "the data and the script"
    );
    assert!(!page.contains("<b>leader"), "a line of a log became HTML");
    assert!(page.contains("&#60;b&#62;leader"));
    Ok(())
}

fn hanging() -> Result<(), Failed> {
    use std::os::unix::fs::PermissionsExt;
    let program = save("hangs.sh", "#!/bin/sh\nexec sleep 20\n");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755))?;
    let start = || drop(Browser::start(&program, Duration::from_millis(50)));
    let panic = std::panic::catch_unwind(start).expect_err("nothing responds");
    let message = panic.downcast_ref::<String>().unwrap();
    assert!(
        message.contains("the browser hangs: no Target.createTarget"),
        "{message}"
    );
    Ok(())
}

/// Writes a page where a browser can open it.
fn save(name: &str, html: &str) -> PathBuf {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&file, html).unwrap();
    file
}

fn open(browser: &mut Browser, name: &str, document: &RunDocument) -> Result<(), Failed> {
    let file = save(name, &page::run(document)?);
    browser.look(1240, 900, "light");
    browser.open(&file);
    let count = document
        .operations
        .as_ref()
        .map_or(0, quorate_reports::document::Operations::len);
    assert_eq!(browser.drawn(), count as u64);
    Ok(())
}

/// Fails if the page wrote an error or requested anything.
fn assert_quiet(browser: &mut Browser) {
    let complaints = browser.complaints();
    assert!(complaints.is_empty(), "{complaints:#?}");
}

/// Saves pictures of the page at three widths in both themes, if `QUORATE_SCREENSHOTS` is set.
fn pictures(browser: &mut Browser, name: &str) {
    let Some(folder) = std::env::var_os("QUORATE_SCREENSHOTS").map(PathBuf::from) else {
        return;
    };
    for (width, height) in [(390, 844), (820, 1180), (1240, 1500)] {
        for scheme in ["light", "dark"] {
            browser.look(width, height, scheme);
            let picture = browser.picture();
            let letters = base64::engine::general_purpose::STANDARD;
            let bytes = letters.decode(picture).expect("the browser writes base64");
            let file = folder.join(format!("{name}-{width}-{scheme}.png"));
            std::fs::write(file, bytes).expect("the folder is there");
        }
    }
    browser.look(1240, 900, "light");
}

/// Moves the pointer over the timeline until the page shows details with `wanted`. Returns them.
fn hover(browser: &mut Browser, wanted: &str) -> String {
    browser.ask("document.getElementById('view').scrollIntoView({ block: 'start' })");
    let frame = browser.ask("(r => [r.left, r.top, r.width, r.height])(document.getElementById('view').getBoundingClientRect())");
    let [left, top, width, height] = [0, 1, 2, 3].map(|at| frame[at].as_f64().unwrap());
    for row in 1..40 {
        for column in 2..10 {
            let place = (
                left + width * f64::from(column) / 10.0,
                top + height * f64::from(row) / 40.0,
            );
            browser.mouse("mouseMoved", place, &json!({}));
            let told = browser.ask(
                "(detail => detail.hidden ? '' : detail.innerText)(document.getElementById('detail'))",
            );
            let told = told.as_str().unwrap().to_owned();
            if told.contains(wanted) {
                return told;
            }
        }
    }
    panic!("there is no {wanted:?} under the pointer anywhere");
}

fn failing(browser: &mut Browser) -> Result<(), Failed> {
    open(browser, "failing.html", &made::document(400, Story::Stale))?;
    let text = browser.ask("document.body.innerText");
    let text = text.as_str().unwrap();
    for part in [
        "Fail. Client ",
        "although write ",
        "Allowed: ",
        "Answered: ",
        "the wrong response",
        "leads term 2",
        "At that moment n",
        "pause n1",
        "cargo test -p quorate-reports",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    hover(browser, "n2 → n1: ");
    let told = hover(browser, "client ");
    for part in ["called", "returned", "model"] {
        assert!(told.contains(part), "{part:?} is not in {told}");
    }
    // The keyboard reaches the timeline, and moves from one operation to the next.
    browser.ask("document.getElementById('copy').focus()");
    let mut stops = 0;
    while browser.ask("document.activeElement.id") != "view" {
        browser.key("Tab");
        stops += 1;
        assert!(stops < 60, "the timeline cannot be reached by keyboard");
    }
    let detail = "document.getElementById('detail').innerText";
    browser.key("n");
    let first = browser.ask(detail);
    browser.key("n");
    assert_ne!(browser.ask(detail), first);
    // The other theme is another picture.
    let light = browser.picture();
    browser.look(1240, 900, "dark");
    assert_ne!(browser.picture(), light);
    pictures(browser, "failing");
    // A phone shows everything without scrolling sideways.
    browser.look(390, 844, "light");
    let width = browser.ask("document.documentElement.scrollWidth");
    assert!(width.as_u64().unwrap() <= 390, "{width}");
    assert_quiet(browser);
    Ok(())
}

fn passing(browser: &mut Browser) -> Result<(), Failed> {
    open(browser, "passing.html", &made::document(400, Story::Sound))?;
    assert_eq!(
        browser.ask("document.getElementById('evidence')"),
        json!(null)
    );
    let title = browser.ask("document.querySelector('h1').innerText");
    assert!(title.as_str().unwrap().starts_with("Pass. "), "{title}");
    hover(browser, "client ");
    pictures(browser, "passing");
    assert_quiet(browser);
    Ok(())
}

fn zoomed(browser: &mut Browser) -> Result<(), Failed> {
    open(browser, "many.html", &made::document(MANY, Story::Stale))?;
    browser.ask("document.getElementById('view').scrollIntoView({ block: 'start' })");
    // For a moment after scrolling the wheel scrolls the page, then it zooms the timeline.
    browser.ask("new Promise(done => setTimeout(done, 400))");
    let top = browser.ask("document.getElementById('view').getBoundingClientRect().top");
    let height = top.as_f64().unwrap() + 200.0;
    let place = (600.0, height);
    let mut picture = browser.picture();
    let mut changes = |browser: &mut Browser, what: &str| {
        let now = browser.picture();
        assert_ne!(now, picture, "{what} changes nothing");
        picture = now;
    };
    let wheel = json!({ "deltaX": 0, "deltaY": 50 });
    browser.mouse("mouseWheel", place, &wheel);
    changes(browser, "the wheel");
    let held = json!({ "button": "left", "buttons": 1, "clickCount": 1 });
    browser.mouse("mousePressed", place, &held);
    browser.mouse("mouseMoved", (400.0, height), &held);
    browser.mouse("mouseReleased", (400.0, height), &held);
    changes(browser, "dragging");
    browser.ask("document.getElementById('view').focus()");
    browser.key("0");
    changes(browser, "the key for the whole run");
    pictures(browser, "many");
    assert_quiet(browser);
    Ok(())
}

/// A run of which only the one line is known.
fn empty(browser: &mut Browser) -> Result<(), Failed> {
    let run = made::document(10, Story::Sound).run;
    let file = save("empty.html", &page::run(&RunDocument::new(run))?);
    browser.open(&file);
    let text = browser.ask("document.body.innerText");
    let text = text.as_str().unwrap();
    for part in [
        "Not recorded: what clients asked",
        "who led",
        "what nodes logged",
        "Nobody recorded what could have happened and did not.",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    assert_quiet(browser);
    Ok(())
}
