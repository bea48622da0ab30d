//! Keeps the images of the archives in the folders `images` in containerd.
//!
//! An import can take minutes, so it has a thread of its own. A file records the images of each
//! archive, so that a restart imports nothing again. An image is pinned for as long as its archive
//! exists. Older versions of containerd ignore the pin, so a missing image is imported again.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate::kubernetes::Error::{self, NeedsOperator, Transient};
use quorate::kubernetes::RUNTIME_SOCKET;

use super::drop_ins::visible_files;
use super::programs::Programs;
use super::trust;

/// The arguments that lead `ctr` to the images and containers of the pods.
pub(super) const CTR_TARGET: [&str; 4] = ["--address", RUNTIME_SOCKET, "--namespace", "k8s.io"];
const PIN: &str = "io.cri-containerd.pinned";
const RECORD: &str = "imported.json";
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// How often containerd is asked while no archive changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const LONGEST_BACKOFF: Duration = Duration::from_secs(600);
/// The extensions of compressed archives, each with the program that reads it.
const DECOMPRESSORS: [(&str, &str); 5] = [
    ("gz", "gzip"),
    ("tgz", "gzip"),
    ("zst", "zstd"),
    ("xz", "xz"),
    ("bz2", "bzip2"),
];

/// What is left to do, for `status`.
pub(super) type Progress = Arc<Mutex<Result<(), Error>>>;
/// The archives by their *stamps*. A stamp has the path, and changes with the content.
type Archives = BTreeMap<String, PathBuf>;

/// Starts the thread, if this node runs containerd. The thread ends after the result is dropped.
pub(super) fn watch(programs: &Arc<Programs>, directory: &Path) -> Progress {
    let progress = Arc::new(Mutex::new(Ok(())));
    if programs.found("ctr").is_some() {
        let recorded = fs::read(directory.join(RECORD)).unwrap_or_default();
        let importer = Importer {
            programs: Arc::clone(programs),
            directory: directory.to_owned(),
            progress: Arc::clone(&progress),
            imported: serde_json::from_slice(&recorded).unwrap_or_default(),
            failed: BTreeMap::new(),
        };
        if let Err(error) = std::thread::Builder::new().spawn(|| importer.run()) {
            *progress.lock() = Err(NeedsOperator(error.to_string()));
        }
    }
    progress
}

/// The last attempt at an archive that cannot be imported.
struct Failed {
    at: Instant,
    backoff: Duration,
    line: String,
}

struct Importer {
    programs: Arc<Programs>,
    directory: PathBuf,
    progress: Progress,
    /// The names of the images by the stamp of their archive.
    imported: BTreeMap<String, BTreeSet<String>>,
    failed: BTreeMap<String, Failed>,
}

impl Importer {
    fn run(mut self) {
        let (mut before, mut due) = (Archives::new(), Instant::now());
        while Arc::strong_count(&self.progress) > 1 {
            let outcome = self.scan().and_then(|archives| {
                if archives != before || Instant::now() >= due {
                    let before = std::mem::replace(&mut before, archives.clone());
                    due = Instant::now();
                    if self.reconcile(&archives, &before)? {
                        due += CHECK_INTERVAL;
                    }
                }
                Ok(archives)
            });
            let outcome = outcome.map_err(|error| Transient(error.to_string()));
            *self.progress.lock() = outcome.and_then(|archives| self.summary(&archives));
            std::thread::sleep(SCAN_INTERVAL);
        }
    }

    fn scan(&self) -> io::Result<Archives> {
        let mut archives = Archives::new();
        for parent in self.programs.folders().chain([self.directory.as_path()]) {
            let folder = parent.join("images");
            let named = |error| io::Error::other(format!("{}: {error}", folder.display()));
            for file in visible_files(&folder).map_err(named)? {
                let is_plain = file.extension().is_some_and(|it| it == "tar");
                if (is_plain || decompressor(&file).is_some())
                    && let Ok(found) = fs::metadata(&file)
                {
                    // A copy can keep the time of modification, but not the time of change.
                    let version = (found.len(), found.ctime(), found.ctime_nsec());
                    archives.insert(format!("{} {version:?}", file.display()), file);
                }
            }
        }
        Ok(archives)
    }

    fn summary(&self, archives: &Archives) -> Result<(), Error> {
        let lines = Vec::from_iter(self.failed.values().map(|it| it.line.as_str()));
        match archives.iter().find(|it| !self.imported.contains_key(it.0)) {
            _ if !lines.is_empty() => Err(NeedsOperator(lines.join("; "))),
            Some((_, file)) => Err(importing(file)),
            None => Ok(()),
        }
    }

    /// Imports and pins what is missing. Returns whether nothing was.
    fn reconcile(&mut self, archives: &Archives, before: &Archives) -> io::Result<bool> {
        self.failed.retain(|stamp, _| archives.contains_key(stamp));
        if archives.is_empty() && self.imported.is_empty() {
            return Ok(true);
        }
        let (present, mut is_settled) = (self.list(&[])?, true);
        for (stamp, file) in archives {
            if self
                .imported
                .get(stamp)
                .is_some_and(|it| it.is_subset(&present))
            {
                self.failed.remove(stamp);
            } else if self
                .failed
                .get(stamp)
                .is_none_or(|it| it.at.elapsed() >= it.backoff)
            {
                is_settled = false;
                // A file that has changed since the last scan may still be growing.
                if before.contains_key(stamp) {
                    self.attempt(stamp, file);
                }
            }
        }
        Ok(self.pin(archives)? && is_settled)
    }

    fn attempt(&mut self, stamp: &str, file: &Path) {
        let earlier = self.failed.remove(stamp);
        if earlier.is_none() {
            *self.progress.lock() = Err(importing(file));
        }
        match self.import(file) {
            Ok(names) => {
                tracing::info!(file = %file.display(), count = names.len(), "imported images");
                self.imported.insert(stamp.to_owned(), names);
                self.save();
            }
            Err(error) => {
                let failed = Failed {
                    at: Instant::now(),
                    backoff: earlier
                        .map_or(SCAN_INTERVAL, |it| LONGEST_BACKOFF.min(it.backoff * 8)),
                    line: format!("cannot import {}: {error}", file.display()),
                };
                self.failed.insert(stamp.to_owned(), failed);
            }
        }
    }

    /// Returns the names of the archive's images.
    fn import(&self, file: &Path) -> io::Result<BTreeSet<String>> {
        // An archive can replace the image of a privileged pod.
        trust::check(file).map_err(|error| io::Error::other(error.to_string()))?;
        // Without `--local`, ctr 2 shortens the names in its output. ctr 1.6 lacks the flag.
        let arguments: &[&str] = match self
            .ctr(&["import", "--help"], Stdio::null())?
            .contains("--local")
        {
            true => &["import", "--local", "-"],
            false => &["import", "-"],
        };
        let said = if let Some(name) = decompressor(file) {
            let (reader, writer) = io::pipe()?;
            let mut child = self
                .programs
                .command(name)?
                .arg("-dc")
                .arg(file)
                .stdout(writer)
                .stderr(Stdio::null())
                .spawn()?;
            let said = self.ctr(arguments, reader.into());
            // The pipe is closed now, so the child ends.
            child.wait()?;
            said?
        } else {
            self.ctr(arguments, File::open(file)?.into())?
        };
        let names = said
            .lines()
            .filter_map(|line| line.strip_prefix("unpacking ")?.split(' ').next());
        let names = Some(names.map(str::to_owned).collect::<BTreeSet<_>>());
        names
            .filter(|names| !names.is_empty())
            .ok_or_else(|| io::Error::other("it has no image with a name"))
    }

    /// Pins the images of `archives`, and releases those of former archives. Returns whether no
    /// label has changed: containerd may overwrite the labels of a new image once.
    fn pin(&mut self, archives: &Archives) -> io::Result<bool> {
        let present = self.list(&[])?;
        let pinned = self.list(&[&format!("labels.\"{PIN}\"==pinned")])?;
        let mut wanted = BTreeMap::<_, bool>::new();
        for (stamp, names) in &self.imported {
            for name in names.intersection(&present) {
                *wanted.entry(name.clone()).or_default() |= archives.contains_key(stamp);
            }
        }
        wanted.retain(|name, is_wanted| *is_wanted != pinned.contains(name));
        for (name, is_wanted) in &wanted {
            let value = if *is_wanted { "pinned" } else { "" };
            self.ctr(&["label", name, &format!("{PIN}={value}")], Stdio::null())?;
        }
        if !self.imported.keys().all(|it| archives.contains_key(it)) {
            self.imported.retain(|it, _| archives.contains_key(it));
            self.save();
        }
        Ok(wanted.is_empty())
    }

    /// A lost record costs only another import.
    fn save(&self) {
        let record = serde_json::to_vec(&self.imported).unwrap_or_default();
        let _ = fs::write(self.directory.join(RECORD), record);
    }

    fn list(&self, filters: &[&str]) -> io::Result<BTreeSet<String>> {
        let said = self.ctr(&[&["list", "--quiet"], filters].concat(), Stdio::null())?;
        Ok(said.lines().map(str::to_owned).collect())
    }

    /// Runs `ctr images`, and returns its output.
    fn ctr(&self, arguments: &[&str], input: Stdio) -> io::Result<String> {
        let mut ctr = self.programs.command("ctr")?;
        ctr.args(CTR_TARGET).args(["--timeout", "1h", "images"]);
        let output = ctr.args(arguments).stdin(input).output()?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(
            said.trim().lines().next_back().unwrap_or("ctr was killed"),
        ))
    }
}

fn importing(file: &Path) -> Error {
    Transient(format!("importing {}", file.display()))
}

fn decompressor(file: &Path) -> Option<&'static str> {
    let extension = file.extension()?;
    DECOMPRESSORS
        .iter()
        .find(|it| extension == it.0)
        .map(|it| it.1)
}
