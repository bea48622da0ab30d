//! `quorate kubernetes fetch`: downloads the programs of a Kubernetes node from their makers.
//!
//! `curl` downloads and `tar` unpacks, so the node needs no list of public CAs and no knowledge of
//! proxies. Nothing is unpacked before its sum is checked, and nothing is installed before every
//! file has passed.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufRead as _, IsTerminal as _, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, Parser, Subcommand};
use quorate::membership::Address;
use quorate::storage::data_dir::KUBERNETES;
use sha2::{Digest as _, Sha256};

use crate::commands::admin::cluster::Target;
use crate::exit::{Context, Exit, Failure};
use crate::kubernetes::programs::Programs;
use crate::kubernetes::releases::{self, Download, KUBERNETES_VERSION, sum_of};
use crate::kubernetes::trust;
use crate::print::say;

/// The long help of `quorate kubernetes fetch`.
const ABOUT: &str = "\
Download the programs of a Kubernetes node from the releases of their makers.

These are Kubernetes, containerd, runc, the CNI plugins and CoreDNS. Each file must have the \
SHA-256 sum that this program carries. The command names the files without such a sum, and takes \
the one that the server publishes. That finds a damaged download, but not a server that lies. \
Against that, give sums that you trust with --sums. The command prints the sums in the same \
format, so the output on one machine can serve as --sums on the others.

Nothing is installed unless every file passes. A running node uses the new programs after its next \
start. The command needs curl and tar. It does not fetch nft, ip or the pause image.";

/// `quorate kubernetes`
#[derive(Debug, Subcommand)]
pub(crate) enum KubernetesCommand {
    /// Download the programs of a Kubernetes node, and check their sums.
    #[command(long_about = ABOUT)]
    Fetch(Arguments),
    /// Show or change the settings of the cluster. The members restart their programs in turn.
    #[command(long_about = super::set::ABOUT)]
    Set(super::set::Arguments),
    /// Print the key that encrypts the Secrets. A restore needs it.
    #[command(long_about = super::commands::ABOUT_SECRETS_KEY)]
    SecretsKey(super::commands::SecretsKeyArguments),
}

/// `quorate kubernetes fetch`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The version of Kubernetes. The other programs have fixed versions.
    #[arg(default_value = KUBERNETES_VERSION, value_parser = releases::version)]
    version: String,
    #[command(flatten)]
    target: Target,
    /// Where the programs go [default: kubernetes/bin in the data directory]
    #[arg(long, env = "QUORATE_KUBERNETES_DIR", value_name = "DIR")]
    kubernetes_dir: Option<PathBuf>,
    /// The processor that the programs are for [default: this machine's]
    #[arg(long, value_parser = ["amd64", "arm64"])]
    architecture: Option<String>,
    #[command(flatten)]
    source: Source,
}

/// Where files and sums come from. `start` and `join` read only the variables.
#[derive(Debug, Parser)]
struct Source {
    /// Take all sums from this file, in the format of sha256sum.
    #[arg(long, env = "QUORATE_FETCH_SUMS", value_name = "FILE")]
    sums: Option<PathBuf>,
    /// Without --sums, take all sums from the server, as for a mirror with your own builds.
    #[arg(long, env = "QUORATE_FETCH_TRUST_SERVER")]
    trust_server: bool,
    /// Download from URL/HOST/PATH instead of the makers' `https://HOST/PATH`.
    #[arg(long, env = "QUORATE_FETCH_MIRROR", value_name = "URL")]
    mirror: Option<String>,
}

/// The most bytes of one download. The largest program has about 100 MB.
const LARGEST_FILE: u64 = 512 << 20;
/// The most bytes of a file of sums.
const LARGEST_SUMS: u64 = 64 << 10;

/// `quorate kubernetes`
pub(crate) fn run(command: &KubernetesCommand) -> Result<(), Failure> {
    let arguments = match command {
        KubernetesCommand::Fetch(arguments) => arguments,
        KubernetesCommand::Set(arguments) => return super::set::run(arguments),
        KubernetesCommand::SecretsKey(arguments) => return super::commands::secrets_key(arguments),
    };
    let architecture = match &arguments.architecture {
        Some(typed) => typed,
        None => releases::architecture()?,
    };
    let downloads = releases::downloads(&arguments.version, architecture);
    // A data directory is private.
    let (directory, mode) = match &arguments.kubernetes_dir {
        Some(directory) => (directory.clone(), 0o755),
        None => (
            arguments.target.data_dir.join(KUBERNETES).join("bin"),
            0o700,
        ),
    };
    let sums = fetch(&downloads, &arguments.source, &directory, mode)?;
    for (download, sum) in downloads.iter().zip(&sums) {
        say!("{sum}  {}", download.location());
    }
    Ok(())
}

/// Downloads the missing `programs` into the node's `directory`, if the operator agrees. `minor` is
/// the version of the cluster, or 0.
///
/// # Errors
/// When a download fails, or the cluster needs another version than the default.
pub(super) fn offer(
    programs: &Programs,
    directory: &Path,
    minor: u32,
    agrees: Option<bool>,
) -> Result<(), Failure> {
    let all = releases::architecture().map(|it| releases::downloads(KUBERNETES_VERSION, it));
    let mut downloads = all.unwrap_or_default();
    downloads.retain(|it| {
        it.programs
            .iter()
            .any(|it| programs.missing().any(|name| *name == it.installed))
    });
    let files = Vec::from_iter(downloads.iter().map(|it| it.file.as_str())).join(", ");
    if files.contains("kube")
        && minor != 0
        && !KUBERNETES_VERSION.starts_with(&format!("1.{minor}."))
    {
        let advice = format!(
            "--fetch would get Kubernetes {KUBERNETES_VERSION}: run `quorate kubernetes fetch 1.{minor}.PATCH` with the cluster's version"
        );
        return Err(Failure::new(Exit::Usage, advice));
    }
    let question = format!("Kubernetes {KUBERNETES_VERSION} needs {files}.\nDownload them?");
    if !downloads.is_empty() && agrees.unwrap_or_else(|| ask(&question)) {
        let source = Source::try_parse_from(["fetch"]).context(Exit::Usage, "QUORATE_FETCH_*")?;
        fetch(&downloads, &source, &directory.join("bin"), 0o700)?;
    }
    Ok(())
}

/// Whether somebody at the terminal says yes. The standard input may hold a join line.
fn ask(question: &str) -> bool {
    let Some(terminal) = File::open("/dev/tty")
        .ok()
        .filter(|_| io::stderr().is_terminal())
    else {
        return false;
    };
    eprint!("{question} [Y/n] ");
    let line = io::BufReader::new(terminal)
        .lines()
        .next()
        .and_then(Result::ok);
    line.is_some_and(|line| ["", "y", "yes"].contains(&line.trim().to_lowercase().as_str()))
}

/// Installs the programs of `downloads` in a directory that is created with `mode`. Returns the sum
/// of each download.
fn fetch(
    downloads: &[Download],
    source: &Source,
    directory: &Path,
    mode: u32,
) -> Result<Vec<String>, Failure> {
    let server = Server::new(source.mirror.as_deref(), source.sums.is_some())?;
    let sums = match &source.sums {
        Some(file) => given_sums(file, downloads)?,
        None => server.sums(downloads, source.trust_server)?,
    };
    let created = DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(directory);
    created.context(Exit::Failed, directory.display())?;
    trust::check(directory)?;
    let staging = Staging::create(directory)?;
    for (download, expected) in downloads.iter().zip(&sums) {
        eprintln!("fetching {}", server.url(&download.location()));
        let folder = staging.folder(download);
        fs::create_dir(&folder).context(Exit::Failed, folder.display())?;
        let file = folder.join(&download.file);
        let mut sink = File::create(&file).context(Exit::Failed, file.display())?;
        let fetched = copy_output(
            &mut server.curl(&download.location())?,
            LARGEST_FILE,
            &mut sink,
        );
        fetched.context(Exit::Unreachable, &download.file)?;
        let found = sha256(&file).context(Exit::Failed, file.display())?;
        if found != *expected {
            let name = &download.file;
            return Err(Failure::new(
                Exit::Failed,
                format!("{name} has the sum {found} instead of {expected}: nothing was installed"),
            ));
        }
        staging.unpack(download)?;
    }
    for download in downloads {
        for program in &download.programs {
            let from = staging.folder(download).join(&program.source);
            let to = directory.join(&program.installed);
            install(&from, &to).context(Exit::Failed, to.display())?;
        }
    }
    eprintln!("The programs are in {}.", directory.display());
    Ok(sums)
}

/// The sum of each download, from the operator's file.
fn given_sums(file: &Path, downloads: &[Download]) -> Result<Vec<String>, Failure> {
    let text = fs::read_to_string(file).context(Exit::Usage, file.display())?;
    let (mut sums, mut missing) = (Vec::new(), Vec::new());
    for Download { file: name, .. } in downloads {
        match sum_of(&text, name) {
            Some(sum) => sums.push(sum),
            None => missing.push(format!("{} has no sum for {name}", file.display())),
        }
    }
    match missing.is_empty() {
        true => Ok(sums),
        false => Err(Failure::usage(&missing)),
    }
}

/// The makers' servers, or a mirror of them.
struct Server {
    /// Stands before the host in a URL.
    prefix: String,
    /// The protocols that curl may use, also after a redirect.
    protocols: &'static str,
}

impl Server {
    fn new(mirror: Option<&str>, has_sums: bool) -> Result<Self, Failure> {
        let Some(mirror) = mirror else {
            let (prefix, protocols) = ("https://".to_owned(), "=https");
            return Ok(Self { prefix, protocols });
        };
        let protocols = match mirror.split_once("://") {
            Some(("https", _)) => "=https",
            Some(("http", rest)) if has_sums || is_local(rest) => "=http,https",
            _ => {
                let rule = "--mirror begins with https://, or with http:// if --sums is given";
                return Err(Failure::new(Exit::Usage, rule));
            }
        };
        let prefix = format!("{}/", mirror.trim_end_matches('/'));
        Ok(Self { prefix, protocols })
    }

    fn url(&self, location: &str) -> String {
        format!("{}{location}", self.prefix)
    }

    fn curl(&self, location: &str) -> Result<Command, Failure> {
        let mut curl = tool("curl")?;
        curl.args(["--fail", "--silent", "--show-error", "--location"])
            .args(["--proto", self.protocols, "--proto-redir", self.protocols])
            .args(["--connect-timeout", "30", "--speed-time", "60"])
            .arg(self.url(location));
        Ok(curl)
    }

    /// The sum of each download: the carried one, or else the one that is published beside it.
    fn sums(&self, downloads: &[Download], is_trusted: bool) -> Result<Vec<String>, Failure> {
        let published = |download: &Download| -> Result<String, Failure> {
            let location = download.sums_location();
            let mut text = Vec::new();
            let fetched = copy_output(&mut self.curl(&location)?, LARGEST_SUMS, &mut text);
            fetched.context(Exit::Unreachable, self.url(&location))?;
            let text = String::from_utf8_lossy(&text);
            // Kubernetes publishes the bare sum.
            let bare = || sum_of(&format!("{} -", text.trim()), "-");
            sum_of(&text, &download.file).or_else(bare).ok_or_else(|| {
                let (url, name) = (self.url(&location), &download.file);
                Failure::new(Exit::Failed, format!("{url} has no sum for {name}"))
            })
        };
        let carried = |download: &Download| download.carried_sum().filter(|_| !is_trusted);
        let others = downloads.iter().filter(|it| carried(it).is_none());
        let others = Vec::from_iter(others.map(|it| it.file.as_str())).join(", ");
        if !others.is_empty() {
            eprintln!("No sum of this program checks {others}. The server's sums are used.");
        }
        downloads
            .iter()
            .map(|it| carried(it).map_or_else(|| published(it), Ok))
            .collect()
    }
}

/// Whether a URL without its scheme names a port of this machine.
fn is_local(url: &str) -> bool {
    let authority = url.split('/').next().unwrap_or_default();
    Address::parse(authority).is_ok_and(|address| address.is_loopback())
}

/// A directory for downloads that is removed when it is dropped. It is on the file system of the
/// programs, so a rename installs a file in one step, also over a program that runs.
struct Staging(PathBuf);

impl Staging {
    fn create(programs: &Path) -> Result<Self, Failure> {
        let path = programs.join(format!(".fetch-{}", std::process::id()));
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.context(Exit::Failed, path.display())?;
        Ok(Self(path))
    }

    /// Each download has a folder of its own, so no archive replaces another one's file.
    fn folder(&self, download: &Download) -> PathBuf {
        self.0.join(&download.file)
    }

    /// Unpacks an archive, and checks that every program of the download is a plain file.
    fn unpack(&self, download: &Download) -> Result<(), Failure> {
        let folder = self.folder(download);
        if download.is_archive() {
            let mut tar = tool("tar")?;
            tar.args(["--no-same-owner", "-xzf", download.file.as_str()]);
            let unpacked = tar.current_dir(&folder).stdin(Stdio::null()).status();
            if !unpacked.context(Exit::Failed, "cannot run tar")?.success() {
                let message = format!("{} is no archive: nothing was installed", download.file);
                return Err(Failure::new(Exit::Failed, message));
            }
        }
        for program in &download.programs {
            let found = fs::symlink_metadata(folder.join(&program.source));
            if !found.is_ok_and(|found| found.is_file()) {
                let (name, source) = (&download.file, &program.source);
                let message = format!("{name} has no file {source}: nothing was installed");
                return Err(Failure::new(Exit::Failed, message));
            }
        }
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // Remains cost only space.
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn tool(name: &str) -> Result<Command, Failure> {
    let command = Programs::of_path().command(name);
    command.context(
        Exit::Failed,
        format!("the download needs the package {name}"),
    )
}

fn install(from: &Path, to: &Path) -> io::Result<()> {
    fs::set_permissions(from, Permissions::from_mode(0o755))?;
    File::open(from)?.sync_all()?;
    to.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::rename(from, to)
}

/// The SHA-256 sum of a file in lower-case hexadecimal digits.
fn sha256(path: &Path) -> io::Result<String> {
    let (mut file, mut hash, mut buffer) = (File::open(path)?, Sha256::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => break,
            length => hash.update(&buffer[..length]),
        }
    }
    let digits: Vec<_> = hash
        .finalize()
        .iter()
        .map(|it| format!("{it:02x}"))
        .collect();
    Ok(digits.concat())
}

/// Runs a tool, and copies at most `limit` bytes of its standard output. An error has what the tool
/// says.
fn copy_output(command: &mut Command, limit: u64, sink: &mut impl io::Write) -> io::Result<()> {
    let tool = command.get_program().to_string_lossy().into_owned();
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let missing = |error| io::Error::other(format!("cannot run {tool}: {error}"));
    let mut child = command.spawn().map_err(missing)?;
    let output = child.stdout.take().expect("the output is piped");
    // The tool ends when its pipe is closed.
    let copied = io::copy(&mut output.take(limit + 1), sink);
    let done = child.wait_with_output()?;
    match copied? {
        length if length > limit => {
            Err(io::Error::other(format!("it has more than {limit} bytes")))
        }
        _ if done.status.success() => Ok(()),
        _ => Err(io::Error::other(
            String::from_utf8_lossy(&done.stderr).trim(),
        )),
    }
}
