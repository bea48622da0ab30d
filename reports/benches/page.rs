//! How large pages are, how soon they are there and how smoothly they move, as the table in the
//! README.
//!
//! `cargo bench -p quorate-reports` prints the table. Each row is a page that was opened in a fresh
//! browser several times; figures are medians, with the worst in brackets.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::disallowed_methods,
    reason = "a bench on real files, which may end where it finds what cannot be"
)]

#[allow(
    dead_code,
    reason = "the bench does less with a browser than the tests"
)]
#[path = "../tests/pages/chromium.rs"]
mod chromium;
#[allow(dead_code, reason = "the bench needs only one of the stories")]
#[path = "../tests/pages/made.rs"]
mod made;

use chromium::{Browser, TIMEOUT};
use made::Story;
use quorate_reports::page;

/// How often each page is opened.
const ROUNDS: usize = 9;

/// Moves the view back and forth for sixty frames. Returns the time between frames and what scripts
/// took of it, each in milliseconds.
const MOVE: &str = "new Promise(done => {
  const view = document.getElementById('view');
  const times = [];
  let last = performance.now();
  const step = () => {
    const now = performance.now();
    times.push(now - last);
    last = now;
    if (times.length > 60) return done(times.slice(1).sort((a, b) => a - b)[30]);
    view.dispatchEvent(new KeyboardEvent('keydown', { key: times.length % 20 < 10 ? 'ArrowRight' : 'ArrowLeft' }));
    requestAnimationFrame(step);
  };
  requestAnimationFrame(step);
})";

fn main() {
    // `cargo test --benches` only wants to know whether it runs.
    let rounds = if std::env::args().any(|one| one == "--bench") {
        ROUNDS
    } else {
        1
    };
    let Some(program) = chromium::find() else {
        eprintln!("NOT MEASURED: there is no chromium in the path, and CHROMIUM names none.");
        return;
    };
    println!(
        "| operations | file | first paint | timeline drawn | between frames, zoomed in | between frames, whole run |"
    );
    println!("|---|---|---|---|---|---|");
    for count in [400, 100_000] {
        let html = page::run(&made::document(count, Story::Stale)).expect("it can be written");
        let file = tempfile::Builder::new().suffix(".html").tempfile().unwrap();
        std::fs::write(file.path(), &html).unwrap();
        let mut columns: [Vec<f64>; 4] = Default::default();
        for _ in 0..rounds {
            let mut browser = Browser::start(&program, TIMEOUT);
            browser.look(1400, 1000, "light");
            browser.open(file.path());
            browser.drawn();
            let paint = browser
                .ask("performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? NaN");
            let drawn = browser.ask("performance.getEntriesByName('timeline')[0].startTime");
            browser.ask("document.getElementById('view').scrollIntoView({ block: 'start' })");
            let near = browser.ask(MOVE);
            browser.ask(
                "document.getElementById('view').dispatchEvent(new KeyboardEvent('keydown', { key: '0' }))",
            );
            // At the whole run there is nowhere to move to: a little nearer there is.
            browser.ask(
                "document.getElementById('view').dispatchEvent(new KeyboardEvent('keydown', { key: '+' }))",
            );
            let far = browser.ask(MOVE);
            for (column, value) in columns.iter_mut().zip([paint, drawn, near, far]) {
                column.extend(value.as_f64());
            }
        }
        let cells = columns.map(|mut times| {
            times.sort_by(f64::total_cmp);
            match (times.get(times.len() / 2), times.last()) {
                (Some(median), Some(worst)) => format!("{median:.0} ms ({worst:.0} ms)"),
                _ => "not measured".to_owned(),
            }
        });
        println!(
            "| {count} | {} kB | {} |",
            html.len() / 1000,
            cells.join(" | ")
        );
    }
}
