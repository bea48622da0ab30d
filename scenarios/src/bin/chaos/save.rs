//! Saves a soak: its JSON, its page, and the page of a run for each way to fail.

#![expect(
    clippy::disallowed_methods,
    reason = "a command of its own, on a real disk and a real clock"
)]

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use quorate_reports::{SoakDocument, page};
use quorate_scenarios::soak::Soak;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;

use crate::args::Target;
use crate::perform::{attempt, save, save_page};

/// The most failures of a soak that get a page of their own.
const PAGES: usize = 20;

/// When a soak began.
pub(crate) struct Begun {
    at: SystemTime,
    clock: Instant,
}

impl Begun {
    pub(crate) fn now() -> Self {
        Self {
            at: SystemTime::now(),
            clock: Instant::now(),
        }
    }

    /// The time as `2026-12-18T03:00:00Z`.
    fn text(&self) -> String {
        let since = self.at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let seconds = since.as_secs();
        let (year, month, day) = date(seconds / 86_400);
        let (hour, minute) = (seconds / 3600 % 24, seconds / 60 % 60);
        format!(
            "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{:02}Z",
            seconds % 60
        )
    }
}

/// The date `days` days after the beginning of 1970.
///
/// Years are counted from March, so that a leap day is the last day of a year. Four hundred years
/// have 146,097 days.
const fn date(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (month, later) = if month < 10 {
        (month + 3, 0)
    } else {
        (month - 9, 1)
    };
    (era * 400 + year + later, month, day)
}

/// Saves the soak in a folder, which is made if it is not there.
pub(crate) fn save_soak(
    order: &Soak,
    mut soak: SoakDocument,
    begun: &Begun,
    folder: &Path,
    tested: &str,
) -> Result<(), String> {
    let at = |error: std::io::Error| format!("{}: {error}", folder.display());
    fs::create_dir_all(folder).map_err(at)?;
    soak.at = begun.text();
    tested.clone_into(&mut soak.version);
    soak.seconds = begun.clock.elapsed().as_secs_f64();
    let (name, seeds) = (order.scenario.arguments.as_str(), &order.seeds);
    soak.repeat = format!("chaos soak {name} --seeds {}..{}", seeds.start, seeds.end);
    for failure in soak.failures.iter_mut().take(PAGES) {
        let run = &failure.cheapest;
        let Ok(world) = run.world.parse() else {
            continue;
        };
        let target = Target {
            scenario: order.scenario,
            seed: Seed::new(run.seed),
            world,
        };
        // A run in which the harness panics has no page. The panic is printed already.
        let Some(again) = attempt(&target, Keep::All) else {
            continue;
        };
        let file = format!("{name}-{}-{world}.html", run.seed);
        save_page(&target, &again, &folder.join(&file))?;
        failure.page = Some(file);
    }
    let others = soaks(folder).map_err(at)?;
    let text = soak.write().map_err(|error| error.to_string())?;
    let html = page::soak(&soak, &others).map_err(|error| error.to_string())?;
    let stem = format!("soak-{}-{name}", soak.at.replace(':', ""));
    for (file, text) in [
        (format!("{stem}.json"), text),
        ("index.html".to_owned(), html),
    ] {
        save(Some(&folder.join(file)), |mut out| {
            out.write_all(text.as_bytes())?;
            out.flush()
        })?;
    }
    Ok(())
}

/// The soaks that a folder holds. Other files are left out.
fn soaks(folder: &Path) -> std::io::Result<Vec<SoakDocument>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == "json")
            && let Ok(text) = fs::read_to_string(&path)
        {
            found.extend(SoakDocument::read(&text));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::date;

    #[test]
    fn days_have_their_dates() {
        let table = [
            (0, (1970, 1, 1)),
            (58, (1970, 2, 28)),
            (59, (1970, 3, 1)),
            (11_016, (2000, 2, 29)),
            (11_017, (2000, 3, 1)),
            (20_440, (2025, 12, 18)),
        ];
        for (days, expected) in table {
            assert_eq!(date(days), expected, "{days}");
        }
    }
}
