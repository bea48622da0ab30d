//! Performs a soak: starts runs as child processes, adds up their reports, and saves the sum.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::available_parallelism;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_reports::soak::{Canary, Ending, RunId, Shard};
use quorate_reports::{Exit, RunReport, SoakDocument, Verdict, json};
use quorate_scenarios::run::not_run;
use quorate_scenarios::scenario::Refusal;
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::soak::coverage::Coverage;
use quorate_scenarios::soak::search::{BRANCH_PERCENT, Search};
use quorate_scenarios::soak::{Schedule, Sharing, Turn};
use quorate_scenarios::worlds::processes::sandbox::Sandbox;
use quorate_scenarios::worlds::processes::{Program, needs_filter};
use quorate_scenarios::{EngineName, Scenario, Setup};
use quorate_sim::seed::Seed;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::perform::say;
use crate::progress::{Progress, now};
use crate::save::{Saver, build};
use crate::soak_args::SoakArgs;
use crate::worker::{Ended, Workers};

/// The scenarios whose verdict with seed 1 is known.
const CANARIES: [(&str, Verdict); 2] = [("smoke", Verdict::Pass), ("lying-disks", Verdict::Fail)];
/// The canaries of real processes, whose disks cannot lie.
const REAL_CANARIES: [(&str, Verdict); 2] = [("smoke", Verdict::Pass), ("rollback", Verdict::Fail)];
/// The option and the extension of each file that a run of real processes writes. Such a run cannot
/// be repeated for its page, so every run writes them, and the soak keeps the first of a failure.
const REAL_FILES: [(&str, &str); 2] = [("--report", "html"), ("--history", "jsonl")];
/// The most kinds of failures that are shrunk.
const SHRUNK: usize = 5;
/// The most kinds of failures that get a page.
const PAGES: usize = 20;
/// The time after which a run is taken to hang. A run takes a few seconds.
pub(crate) const RUN_TIMEOUT: Duration = Duration::from_secs(600);
/// The longest time between two saves.
const SAVE_INTERVAL: Duration = Duration::from_secs(20);
/// How soon a signal is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The finding when one command has given two different runs.
const NOT_REPEATED: &str =
    "determinism is broken: a run that did not pass went otherwise when it was repeated";

/// The work of a child process.
enum Job {
    /// The run with this number in the order of their starts.
    Run(u64, Turn),
    /// The canary at this place in the document.
    Canary(usize),
    /// A run that has not passed is repeated, and may write its page into the file of this name.
    Repeat(Box<RunReport>, Turn, Option<String>),
    /// The run, which has the page of the first name, is shrunk into the file of the second name.
    Shrink(Box<RunReport>, String, String),
}

/// A soak while it runs.
struct Soak<'a> {
    args: &'a SoakArgs,
    scenarios: &'a [&'static Scenario],
    search: Search<'a>,
    /// The runs of earlier failures, which come before all others.
    replays: Vec<Turn>,
    workers: Workers<Job>,
    /// Jobs that start before the next run, with their command lines.
    urgent: VecDeque<(Job, Vec<String>)>,
    /// Reports by the number of their run. They wait until all earlier runs are printed.
    unprinted: BTreeMap<u64, Option<(Turn, RunReport)>>,
    started: u64,
    printed: u64,
    /// Whether `--until-found` has found its run.
    is_found: bool,
    pages: usize,
    shrunk: usize,
    document: SoakDocument,
    saver: Saver,
    progress: Progress,
    begun: Instant,
    /// When the files are written next.
    save_at: Instant,
}

/// Performs the soak. Prints a line for each run that did not pass, and the sums.
pub(crate) fn soak(
    args: &SoakArgs,
    scenarios: &[&'static Scenario],
    refused: &[(&'static Scenario, Refusal)],
) -> Exit {
    let stop = Arc::new(AtomicBool::new(false));
    let prepared = [SIGINT, SIGTERM]
        .into_iter()
        .try_for_each(|signal| signal_hook::flag::register(signal, Arc::clone(&stop)).map(drop))
        .map_err(|error| format!("signals cannot be handled: {error}"))
        .and_then(|()| probe(args, scenarios))
        .and_then(|()| Soak::new(args, scenarios));
    let mut soak = match prepared {
        Ok(soak) => soak,
        Err(problem) => {
            eprintln!("chaos: {problem}");
            return Exit::Harness;
        }
    };
    for (scenario, refusal) in refused {
        let setup = Setup::new(scenario, Seed::new(1), EngineName::Processes);
        let report = not_run(&setup, refusal.to_string());
        soak.print(&report);
        soak.document.add(&report);
    }
    for problem in std::mem::take(&mut soak.saver.unreadable) {
        let setup = Setup::new(scenarios[0], Seed::new(1), args.worlds()[0]);
        let reason =
            format!("the failures of an earlier soak are lost; restore or remove {problem}");
        let report = not_run(&setup, reason);
        soak.print(&report);
        soak.document.add(&report);
    }
    let ending = soak.run(&stop);
    soak.finish(ending)
}

/// Checks that this machine has what a soak of real processes needs.
fn probe(args: &SoakArgs, scenarios: &[&Scenario]) -> Result<(), String> {
    if !args.is_real() {
        return Ok(());
    }
    let program = args.target.clone().unwrap_or_else(Program::usual);
    Sandbox::probe(program, scenarios.iter().copied().any(needs_filter)).map(drop)
}

impl<'a> Soak<'a> {
    /// Saves the empty soak, so that a wrong path shows at once and not after hours.
    fn new(args: &'a SoakArgs, scenarios: &'a [&'static Scenario]) -> Result<Self, String> {
        #[expect(clippy::disallowed_methods, reason = "a soak has a real date")]
        let date = SystemTime::now();
        let since_1970 = date.duration_since(UNIX_EPOCH).unwrap_or_default();
        // No soak makes a million runs a second, so a later soak repeats no seed of this one.
        let fresh = since_1970.as_secs() * 1_000_000;
        let seeds = args.seeds.clone().unwrap_or(fresh..fresh + 1_000_000_000);
        let sharing = args.lasts.map_or(Sharing::Seeds, |_| Sharing::Time);
        let weights = scenarios.iter().map(|scenario| scenario.weight);
        let schedule = Schedule::new(weights, sharing, &seeds, args.shard, args.worlds().to_vec());

        let at = humantime::format_rfc3339_seconds(date).to_string();
        let mut document = SoakDocument::new(&at, &args.tested);
        document.build =
            build().map_err(|error| format!("this program cannot be read: {error}"))?;
        document.repeat = repeat(args, &seeds);
        document.shards.push(Shard {
            id: format!(
                "{}-{:06}-{}",
                at.replace(':', ""),
                since_1970.subsec_micros(),
                args.shard.index
            ),
            index: args.shard.index,
            of: args.shard.of.get(),
            ending: Ending::Unfinished,
        });
        document.catalogue = catalog::ALL.iter().map(|one| one.name.clone()).collect();
        let coverage = Coverage::of(&Vec::from_iter(catalog::ALL.iter()));
        document.places = coverage.unreached().map(str::to_owned).collect();
        for scenario in scenarios {
            document.expect(&scenario.name, []);
        }
        let mut urgent = VecDeque::new();
        let canaries = if args.is_real() {
            REAL_CANARIES
        } else {
            CANARIES
        };
        for (place, (name, expected)) in canaries.into_iter().enumerate() {
            let words = [name, "--seed", "1", "--world", args.worlds()[0].name()];
            let words = Vec::from_iter(
                words
                    .map(str::to_owned)
                    .into_iter()
                    .chain(args.target_option()),
            );
            document.canaries.push(Canary {
                repeat: format!("chaos run {}", words.join(" ")),
                expected,
                verdict: None,
            });
            urgent.push_back((Job::Canary(place), run_arguments(words)));
        }
        let saver = Saver::open(args.report.clone(), args.junit.clone(), &document.build)?;
        let percent = args
            .branches
            .or(args.lasts.map(|_| BRANCH_PERCENT))
            .unwrap_or(0);
        let total = args
            .seeds
            .as_ref()
            .filter(|_| percent == 0)
            .map(|_| schedule.runs());
        let mut search = Search::new(scenarios, schedule, percent);
        if let Some(last) = saver.earlier.iter().rfind(|soak| !soak.corpus.is_empty()) {
            search.inherit(&last.corpus, last.build == document.build);
        }
        document.remember(&saver.earlier);
        let earlier = document.earlier.iter();
        let replays = earlier
            .filter_map(|it| search.turn(&it.run, it.build != document.build))
            .collect();
        saver.save(&document)?;
        Ok(Self {
            args,
            scenarios,
            progress: Progress::new(total, args.lasts),
            search,
            replays,
            workers: Workers::new(),
            urgent,
            unprinted: BTreeMap::new(),
            started: 0,
            printed: 0,
            is_found: false,
            pages: 0,
            shrunk: 0,
            document,
            saver,
            begun: now(),
            save_at: now() + SAVE_INTERVAL,
        })
    }

    /// Keeps all workers busy until there is no more work, or until `stop` is set.
    fn run(&mut self, stop: &AtomicBool) -> Ending {
        let jobs = self.args.jobs.or_else(|| available_parallelism().ok());
        let jobs = jobs.map_or(1, NonZeroUsize::get);
        loop {
            while self.workers.busy() < jobs
                && let Some((job, arguments)) = self.next()
            {
                let timeout = match job {
                    // On a busy machine CPU time passes slowly.
                    Job::Shrink(..) => RUN_TIMEOUT + self.args.shrink_within * 20,
                    _ => RUN_TIMEOUT,
                };
                self.workers.start(job, &arguments, timeout);
            }
            if self.workers.busy() == 0 {
                return Ending::Finished;
            }
            let ended = self.workers.wait(POLL_INTERVAL);
            // A service manager signals the children too. Their death is no result then.
            if stop.load(Ordering::SeqCst) {
                return Ending::Stopped;
            }
            if let Some(ended) = ended {
                self.take(ended);
            }
            self.progress.show();
            if self.save_at <= now() {
                // The next save may succeed, and the last one decides the exit status.
                let _ = self.save();
            }
        }
    }

    fn next(&mut self) -> Option<(Job, Vec<String>)> {
        if let Some(job) = self.urgent.pop_front() {
            return Some(job);
        }
        if self.is_found
            || self
                .args
                .lasts
                .is_some_and(|lasts| now() - self.begun >= lasts)
        {
            return None;
        }
        let turn = self.replays.pop().or_else(|| self.search.next())?;
        let arguments = self.arguments(&turn);
        self.started += 1;
        Some((Job::Run(self.started - 1, turn), arguments))
    }

    fn arguments(&self, turn: &Turn) -> Vec<String> {
        let mut arguments = run_arguments(self.search.arguments(turn));
        arguments.extend(self.args.target_option());
        for (option, _, path) in self.real_files(turn) {
            arguments.push(format!("{option}={}", path.display()));
        }
        arguments
    }

    fn not_run(&self, turn: &Turn, reason: String) -> RunReport {
        not_run(
            &Setup::new(&self.search.scenario(turn), turn.seed, turn.world),
            reason,
        )
    }

    /// The option, the name and the path of each file that a run of real processes writes.
    fn real_files(&self, turn: &Turn) -> Vec<(&'static str, String, PathBuf)> {
        if !self.args.is_real() {
            return Vec::new();
        }
        let run = self.not_run(turn, String::new());
        // The same seed is another run in another soak, so the name holds the soak.
        let soak = &self.document.shards[0].id;
        let file = |(option, extension)| {
            let (name, path) = self.saver.file(soak, &run, extension)?;
            Some((option, name, path))
        };
        REAL_FILES.into_iter().filter_map(file).collect()
    }

    /// Keeps the files of a run of real processes if they show a new kind of failure.
    fn sort_files(&mut self, turn: &Turn, report: &RunReport, is_new: bool) {
        let files = self.real_files(turn);
        if let Some((_, page, path)) = files.first()
            && is_new
            && path.exists()
            && self.pages < PAGES
        {
            self.pages += 1;
            self.document.attach(report, Some(page.clone()), None);
            return;
        }
        for (_, _, path) in files {
            // A run that has aborted has left no file.
            #[expect(clippy::disallowed_methods, reason = "the folder is on a real disk")]
            let _ = std::fs::remove_file(path);
        }
    }

    /// Takes the result of a job.
    fn take(&mut self, ended: Ended<Job>) {
        let report = json::read(&ended.last_line).ok();
        match ended.job {
            Job::Run(number, turn) => {
                let mut report = report.unwrap_or_else(|| {
                    let reason = format!("the process of the run left no report: {}", ended.status);
                    self.not_run(&turn, reason)
                });
                self.search.learn(&turn, &report);
                report.reached.clear();
                self.clear_earlier(&turn, &report);
                let counted = (!turn.is_obsolete(&report)).then_some((turn, report));
                if let Some((turn, report)) = &counted {
                    self.progress.count(report.verdict);
                    if !self.args.until_found {
                        self.count(turn, report);
                    }
                }
                self.unprinted.insert(number, counted);
                self.print_in_order();
            }
            Job::Canary(place) => {
                let verdict = report.map_or(Verdict::NotRun, |report| report.verdict);
                self.document.canaries[place].verdict = Some(verdict);
            }
            Job::Repeat(run, turn, page) => match report {
                Some(again)
                    if (again.verdict, &again.trace_digest) == (run.verdict, &run.trace_digest) =>
                {
                    if let Some(page) = page {
                        self.document.attach(&run, Some(page.clone()), None);
                        self.save_at = now();
                        self.shrink(run, &turn, page);
                    }
                }
                Some(again) if again.verdict != Verdict::NotRun => {
                    self.harness_failed(&turn, NOT_REPEATED);
                }
                _ => self.harness_failed(&turn, "the second run of a failure left no verdict"),
            },
            Job::Shrink(run, page, name) => {
                if ended.last_line.starts_with("repeat: ") {
                    self.document.attach(&run, Some(page), Some(name));
                    self.save_at = now();
                }
            }
        }
    }

    /// Notes that the run of an earlier failure does not fail any more. On the same build that is a
    /// failure of the harness.
    fn clear_earlier(&mut self, turn: &Turn, report: &RunReport) {
        let (run, document) = (RunId::from(report), &mut self.document);
        let has_passed = report.verdict == Verdict::Pass || turn.is_obsolete(report);
        // A file may have been edited since, and real processes repeat no run.
        let is_fixed = catalog::find(&self.scenarios[turn.scenario].arguments).is_some()
            && !self.args.is_real();
        let mut has_changed = false;
        for earlier in document
            .earlier
            .iter_mut()
            .filter(|it| has_passed && it.run == run)
        {
            earlier.is_cleared = !is_fixed || earlier.build != document.build;
            has_changed |= !earlier.is_cleared;
        }
        if has_changed {
            self.harness_failed(turn, NOT_REPEATED);
        }
    }

    /// Counts a failure of the harness as a finding of its own.
    fn harness_failed(&mut self, turn: &Turn, reason: &str) {
        let mut report = self.not_run(turn, reason.to_owned());
        report.repeat = report.repeat.replacen(" run ", " twice ", 1);
        self.print(&report);
        self.document.add(&report);
        self.save_at = now();
    }

    /// Queues the job that shrinks a failed run, unless enough have been shrunk.
    fn shrink(&mut self, run: Box<RunReport>, turn: &Turn, page: String) {
        let seconds = self.args.shrink_within.as_secs();
        if run.verdict == Verdict::Fail
            && seconds > 0
            && self.shrunk < SHRUNK
            && let Some((name, path)) = self.saver.file(&self.document.build, &run, "toml")
        {
            self.shrunk += 1;
            let mut arguments = vec!["shrink".to_owned()];
            arguments.extend(self.search.arguments(turn));
            arguments.extend([
                format!("--within={seconds}s"),
                format!("--to={}", path.display()),
            ]);
            self.urgent
                .push_back((Job::Shrink(run, page, name), arguments));
        }
    }

    /// Prints reports in the order of their runs, so that the output does not depend on the number
    /// of workers. With `--until-found` the runs after the found one are not counted either.
    fn print_in_order(&mut self) {
        while !self.is_found
            && let Some(counted) = self.unprinted.remove(&self.printed)
        {
            self.printed += 1;
            let Some((turn, report)) = counted else {
                continue;
            };
            self.print(&report);
            if self.args.until_found {
                self.count(&turn, &report);
                self.is_found = report.verdict != Verdict::Pass;
            }
        }
        if self.is_found {
            self.workers.cancel(|job| matches!(job, Job::Run(..)));
            self.unprinted.clear();
        }
    }

    fn print(&self, report: &RunReport) {
        if report.verdict != Verdict::Pass {
            self.progress.clear();
            say(&json::line(report).unwrap_or_else(|error| error.to_string()));
        }
    }

    /// Adds a run to the sums. The first run of a kind of failure is saved and gets a page.
    fn count(&mut self, turn: &Turn, report: &RunReport) {
        let options = self.scenarios[turn.scenario].options(turn.seed);
        self.document.expect(&report.scenario, options.strikes());
        let is_new = self.document.add(report);
        self.sort_files(turn, report, is_new);
        if !is_new {
            return;
        }
        self.save_at = now();
        if report.verdict == Verdict::NotRun || self.args.is_real() {
            return;
        }
        let mut arguments = self.arguments(turn);
        let file = self.saver.file(&self.document.build, report, "html");
        let page = file.filter(|_| self.pages < PAGES).map(|(name, path)| {
            self.pages += 1;
            arguments.push(format!("--report={}", path.display()));
            name
        });
        let job = Job::Repeat(Box::new(report.clone()), turn.clone(), page);
        self.urgent.push_back((job, arguments));
    }

    fn save(&mut self) -> Result<(), String> {
        self.save_at = now() + SAVE_INTERVAL;
        self.document.seconds = (now() - self.begun).as_secs_f64();
        self.document.corpus.clone_from(self.search.corpus());
        let saved = self.saver.save(&self.document);
        saved.inspect_err(|problem| eprintln!("chaos: {problem}"))
    }

    /// Ends all children, saves the soak and prints its sums.
    fn finish(mut self, ending: Ending) -> Exit {
        self.workers.cancel(|_| true);
        for (turn, report) in std::mem::take(&mut self.unprinted).into_values().flatten() {
            self.print(&report);
            if self.args.until_found {
                self.count(&turn, &report);
            }
        }
        self.progress.clear();
        self.document.shards[0].ending = ending;
        let saved = self.save();
        let document = &self.document;
        for canary in document.canaries.iter().filter(|canary| !canary.behaved()) {
            eprintln!("chaos: {canary}");
        }
        let never = document.never();
        if !never.is_empty() {
            eprintln!("faults that never struck: {}", never.join(", "));
        }
        for (age, since, kind) in document.ages() {
            eprintln!("{age}, first found in {since}: {kind}");
        }
        eprintln!("may we release? {}", document.answer());
        say(&document.line());
        // The scenarios that the world has refused are no failure of the harness.
        let mut started = document.clone();
        let is_started = |name: &String| self.scenarios.iter().any(|one| one.name == *name);
        started.scenarios.retain(|name, _| is_started(name));
        started
            .exit()
            .max(saved.map_or(Exit::Harness, |()| Exit::Pass))
    }
}

/// The command line of the run that these words name. Its last line of output is its report.
pub(crate) fn run_arguments(words: Vec<String>) -> Vec<String> {
    [vec!["run".to_owned(), "--output=json".to_owned()], words].concat()
}

/// The command that repeats the soak.
fn repeat(args: &SoakArgs, seeds: &Range<u64>) -> String {
    let mut words = vec![format!("{} soak", quorate_scenarios::museum::program())];
    words.extend(args.names.iter().cloned());
    words.push(format!("--seeds {}..{}", seeds.start, seeds.end));
    let lasts = args.lasts.map(humantime::format_duration);
    words.extend(lasts.map(|lasts| format!("--for {}", lasts.to_string().replace(' ', ""))));
    words.extend(args.branches.map(|percent| format!("--branches {percent}")));
    if args.shard.of.get() > 1 {
        words.push(format!("--shard {}/{}", args.shard.index, args.shard.of));
    }
    if let [world] = args.worlds() {
        words.push(format!("--world {world}"));
    }
    words.extend(args.target_option());
    words.join(" ")
}
