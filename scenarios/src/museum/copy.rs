//! The copy of the checkout that has the bugs, and its build.
//!
//! The copy and its programs are in `target/museum`. The build shares the checkout's directory of
//! intermediate files, so it reuses the compiled dependencies. Cargo would give a crate of the copy
//! the same file name there as the original, and the next ordinary build would take the planted
//! crate for its own. A `RUSTC_WORKSPACE_WRAPPER` prevents that, because Cargo hashes the wrapper's
//! path into the file names of the workspace's crates.

#![expect(clippy::disallowed_methods, reason = "real files, outside of any run")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::plant::{PlantedFile, plant};
use super::table::{NODE_TABLE, Table, Test};

/// The programs of a copy.
#[derive(Debug)]
pub struct Build {
    /// The path of the copy's `chaos`. It is built only if a wanted bug has a scenario.
    pub chaos: PathBuf,
    /// Cargo's messages in JSON.
    messages: Vec<Value>,
    /// Keeps another build from replacing the programs.
    _lock: File,
}

impl Build {
    /// Plants all bugs of `table`, and builds the programs that look for the `wanted` ones. Another
    /// choice from the same table compiles no crate again. `profile` is Cargo's.
    ///
    /// # Errors
    /// Of the kind `InvalidInput` if an entry does not fit the source or does not compile. Of other
    /// kinds if the copy cannot be written or Cargo cannot be started.
    pub fn new(checkout: &Path, table: &Table, wanted: &Table, profile: &str) -> io::Result<Self> {
        let invalid = |reason| io::Error::new(io::ErrorKind::InvalidInput, reason);
        let files = sources(checkout)?;
        let read = |file: &str| fs::read_to_string(checkout.join(files.get(Path::new(file))?)).ok();
        let planted = plant(table, read).map_err(invalid)?;

        let (target, intermediate) = directories(checkout)?;
        let home = target.join("museum");
        let (copy, wrapper) = (home.join("source"), home.join("rustc-wrapper"));
        let lock = lock(&home)?;
        mirror(checkout, &copy, &planted)?;
        write_if_changed(&wrapper, b"#!/bin/sh\nexec \"$@\"\n")?;
        fs::set_permissions(&wrapper, Permissions::from_mode(0o755))?;

        let chaos = home
            .join(if profile == "dev" { "debug" } else { profile })
            .join("chaos");
        let bugs = table.0.iter().filter(|(_, bug)| bug.scenario().is_some());
        let names = Vec::from_iter(bugs.map(|(name, _)| name.as_str()));
        let output = cargo(checkout)
            .args(build_arguments(wanted, profile))
            .args(["--message-format=json", "--manifest-path"])
            .arg(copy.join("Cargo.toml"))
            .env("CARGO_TARGET_DIR", &home)
            .env("CARGO_BUILD_BUILD_DIR", intermediate)
            .env("RUSTC_WORKSPACE_WRAPPER", wrapper)
            .env("QUORATE_MUSEUM_BUGS", names.join(" "))
            .env("QUORATE_MUSEUM_PROGRAM", shell_word(&chaos))
            .output()?;
        let lines = output.stdout.split(|byte| *byte == b'\n');
        let messages = Vec::from_iter(lines.filter_map(|line| serde_json::from_slice(line).ok()));
        if !output.status.success() {
            let errors = messages
                .iter()
                .filter_map(|message| compile_error(message, &planted));
            let errors = String::from_iter(BTreeSet::from_iter(errors));
            return Err(invalid(format!("the copy does not build{errors}")));
        }
        Ok(Self {
            chaos,
            messages,
            _lock: lock,
        })
    }

    /// The program that has a test, and the folder of its package.
    #[must_use]
    pub fn test_program(&self, test: &Test) -> Option<(&str, &Path)> {
        let package = format!("#{}@", test.package);
        let artifact = self.messages.iter().find(|message| {
            let (kind, name) = (&message["target"]["kind"][0], &message["target"]["name"]);
            let target = if kind == "test" { name } else { kind };
            let id = message["package_id"].as_str().unwrap_or_default();
            message["profile"]["test"] == true && *target == test.target && id.contains(&package)
        })?;
        let manifest = Path::new(artifact["manifest_path"].as_str()?);
        artifact["executable"].as_str().zip(manifest.parent())
    }
}

/// The checkout around the working directory, or else the one that this program was built from.
#[must_use]
pub fn checkout() -> Option<PathBuf> {
    let here = std::env::current_dir().unwrap_or_default();
    let built = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    let mut folders = here.ancestors().chain(built);
    folders
        .find(|folder| folder.join(NODE_TABLE).is_file())
        .map(Path::to_owned)
}

/// The files in `root` and below its packages, as paths from `root`.
///
/// # Errors
/// If a folder cannot be listed.
pub fn sources(root: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let (mut files, mut folders) = (BTreeSet::new(), vec![PathBuf::new()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let (path, kind) = (folder.join(entry.file_name()), entry.file_type()?);
            if path.ends_with("target") || path.ends_with(".git") {
                continue;
            }
            let is_in_package =
                folder.parent().is_some() || entry.path().join("Cargo.toml").exists();
            if kind.is_dir() && is_in_package {
                folders.push(path);
            } else if entry.path().is_file() {
                files.insert(path);
            }
        }
    }
    Ok(files)
}

/// Cargo with the configuration and the toolchain of the checkout.
fn cargo(checkout: &Path) -> Command {
    let mut command = Command::new("cargo");
    command.current_dir(checkout).stderr(Stdio::inherit());
    // `cargo run` sets these. The build script of ring runs again when it sees them change.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Cargo's directories for the programs and for the intermediate files of the checkout.
fn directories(checkout: &Path) -> io::Result<(PathBuf, PathBuf)> {
    let output = cargo(checkout)
        .args(["metadata", "--no-deps", "--format-version=1"])
        .output();
    let output =
        output.map_err(|error| io::Error::other(format!("cannot start cargo: {error}")))?;
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let path = |key: &str| metadata[key].as_str().map(PathBuf::from);
    let both = path("target_directory").zip(path("build_directory"));
    both.ok_or_else(|| io::Error::other("`cargo metadata` names no build directory"))
}

fn lock(home: &Path) -> io::Result<File> {
    fs::create_dir_all(home)?;
    let file = File::create(home.join("lock"))?;
    if file.try_lock().is_err() {
        eprintln!("chaos: waiting for another museum in {}", home.display());
        file.lock()?;
    }
    Ok(file)
}

fn mirror(checkout: &Path, copy: &Path, planted: &BTreeMap<String, PlantedFile>) -> io::Result<()> {
    let files = sources(checkout)?;
    for file in &files {
        let content = match planted.iter().find(|(path, _)| Path::new(path) == file) {
            Some((_, planted)) => planted.text.clone().into_bytes(),
            None => fs::read(checkout.join(file))?,
        };
        write_if_changed(&copy.join(file), &content)?;
    }
    let copied = sources(copy)?;
    copied
        .difference(&files)
        .try_for_each(|stale| fs::remove_file(copy.join(stale)))
}

/// Cargo compiles a file again if its time of modification has changed.
fn write_if_changed(path: &Path, content: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    path.parent().map(fs::create_dir_all).transpose()?;
    fs::write(path, content)
}

/// The choice of packages decides the features of the dependencies. To reuse those, a build of
/// `chaos` chooses like `cargo build --release -p quorate-scenarios` or `cargo test --workspace`.
fn build_arguments(wanted: &Table, profile: &str) -> Vec<String> {
    let tests = Vec::from_iter(wanted.0.values().filter_map(|bug| bug.test.as_ref()));
    let mut arguments = BTreeSet::from([format!("--profile={profile}")]);
    for test in &tests {
        arguments.insert(format!("--package={}", test.package));
        arguments.insert(match test.target.as_str() {
            "lib" => "--lib".to_owned(),
            target => format!("--test={target}"),
        });
    }
    if wanted.0.values().any(|bug| bug.scenario().is_some()) {
        // An integration test brings the programs of its package, and examples bring the features
        // of the dev-dependencies.
        let target = if tests.is_empty() {
            "--bin=chaos"
        } else {
            "--test=suite"
        };
        arguments.extend(["--package=quorate-scenarios", target].map(str::to_owned));
        if profile == "soak" {
            arguments.insert("--features=quorate-scenarios/jemalloc".to_owned());
        } else if profile == "dev" {
            arguments.extend(["--workspace", "--examples"].map(str::to_owned));
        }
    }
    let command = if tests.is_empty() {
        "build"
    } else {
        "test --no-run"
    };
    command
        .split(' ')
        .map(str::to_owned)
        .chain(arguments)
        .collect()
}

/// An error of the compiler, with the bug in whose code it is, or else with all bugs of its file.
fn compile_error(message: &Value, planted: &BTreeMap<String, PlantedFile>) -> Option<String> {
    let error = Some(&message["message"]).filter(|it| it["level"] == "error")?;
    let (mut in_code, mut in_file) = (BTreeSet::new(), BTreeSet::new());
    for span in error["spans"].as_array()? {
        let at = usize::try_from(span["byte_start"].as_u64()?).ok()?;
        let file = planted.get(span["file_name"].as_str()?);
        for (name, added) in file.iter().flat_map(|file| &file.bugs) {
            in_file.insert(name.as_str());
            in_code.extend(added.contains(&at).then_some(name.as_str()));
        }
    }
    let names = Vec::from_iter(if in_code.is_empty() { in_file } else { in_code }).join("] or [");
    let rendered = error["rendered"].as_str()?.trim_end();
    let advice = if error["message"].as_str()?.contains("`quorate_runtime`") {
        "a scenario switches bugs only in packages that use quorate-runtime; name a `test` instead"
    } else {
        "correct `replace`. A constant, a type or a signature cannot be switched; change a use of \
         it. In a function that returns `impl Trait`, `find` has to be a whole expression"
    };
    Some(match names.is_empty() {
        true => format!("\n\n{rendered}"),
        false => format!("\n\n[{names}] does not compile: {advice}\n{rendered}"),
    })
}

fn shell_word(path: &Path) -> String {
    let path = path.to_string_lossy();
    match path
        .chars()
        .all(|letter| letter.is_alphanumeric() || "/-_.".contains(letter))
    {
        true => path.into_owned(),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}
