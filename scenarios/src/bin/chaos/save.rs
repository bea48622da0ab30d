//! Saves a soak while it runs: its JSON, its page and its `JUnit` file.
//!
//! Each file is written under another name and then renamed. So a soak that is killed leaves the
//! files of its last save.

use std::io::{self, Read};
use std::path::PathBuf;

use quorate_reports::files::{self, Problem};
use quorate_reports::{RunReport, SoakDocument, page};

use crate::junit::junit;

/// The places where a soak is saved.
pub(crate) struct Saver {
    folder: Option<PathBuf>,
    junit: Option<PathBuf>,
    /// The soaks that the folder held at the beginning.
    pub(crate) earlier: Vec<SoakDocument>,
    /// Why other soaks of the folder cannot be read. They may have held failures.
    pub(crate) unreadable: Vec<Problem>,
}

impl Saver {
    /// Creates the folder and reads its soaks. Soaks of another build than `build` are announced on
    /// standard error.
    pub(crate) fn open(
        folder: Option<PathBuf>,
        junit: Option<PathBuf>,
        build: &str,
    ) -> Result<Self, Problem> {
        let (mut earlier, mut unreadable) = (Vec::new(), Vec::new());
        if let Some(folder) = &folder {
            files::create(folder)?;
            earlier = files::soaks(folder)?;
            let mut saved = files::list(folder, &["json"])?;
            saved.retain(|path| {
                path.file_name()
                    .is_some_and(|it| it.to_string_lossy().starts_with("soak"))
            });
            unreadable.extend(saved.iter().filter_map(|path| files::read(path).err()));
            let others = earlier.iter().filter(|soak| soak.build != build).count();
            if others > 0 {
                eprintln!(
                    "chaos: {others} of the soaks in {} are of another build; the page lists them \
                     apart, and their verdicts count for nothing",
                    folder.display()
                );
            }
        }
        Ok(Self {
            folder,
            junit,
            earlier,
            unreadable,
        })
    }

    /// The name and the path for a file about a run, if there is a folder. The name holds the
    /// build, because the same seed is another run on another build.
    pub(crate) fn file(
        &self,
        build: &str,
        run: &RunReport,
        extension: &str,
    ) -> Option<(String, PathBuf)> {
        let scenario = run
            .scenario
            .replace(|letter: char| !letter.is_alphanumeric(), "-");
        let later = run.branches.iter().filter_map(|it| it.rsplit(':').next());
        let seeds = later.fold(run.seed.to_string(), |all, seed| format!("{all}-{seed}"));
        let name = format!("{scenario}-{seeds}-{}-{build}.{extension}", run.world);
        let path = self.folder.as_ref()?.join(&name);
        Some((name, path))
    }

    /// Writes all files of a soak that has one shard.
    pub(crate) fn save(&self, soak: &SoakDocument) -> Result<(), Problem> {
        if let Some(folder) = &self.folder {
            let text = soak.write().map_err(|error| error.to_string())?;
            files::write(
                &folder.join(format!("soak-{}.json", soak.shards[0].id)),
                &text,
            )?;
            let html = page::soak(soak, &self.earlier).map_err(|error| error.to_string())?;
            files::write(&folder.join("index.html"), &html)?;
        }
        match &self.junit {
            Some(path) => files::write(path, &junit(soak)?),
            None => Ok(()),
        }
    }
}

/// A checksum of this program's file.
pub(crate) fn build() -> io::Result<String> {
    #[expect(clippy::disallowed_methods, reason = "the program is on a real disk")]
    let mut file = std::fs::File::open(std::env::current_exe()?)?;
    let (mut checksum, mut buffer) = (crc32fast::Hasher::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(format!("{:08x}", checksum.finalize())),
            length => checksum.update(&buffer[..length]),
        }
    }
}
