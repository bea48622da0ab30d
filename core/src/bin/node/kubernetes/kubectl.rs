//! Runs kubectl for the node. Manifests may hold Secrets, so its streams are files in memory.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use quorate::kubernetes::{ADMIN_CONFIG, Error};
use rustix::fs::{MemfdFlags, memfd_create};

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most characters that are kept of kubectl's message.
const LONGEST_MESSAGE: usize = 1000;

/// A process that is killed when its caller gives up.
struct Running(Option<Child>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            drop(tokio::task::spawn_blocking(move || child.wait()));
        }
    }
}

/// Runs `kubectl` with the words of `line` on a manifest, and returns its output. `directory` is
/// the node's directory for Kubernetes.
pub(super) async fn run(
    mut kubectl: Command,
    directory: &Path,
    line: &str,
    manifest: Vec<u8>,
) -> Result<Vec<u8>, Error> {
    kubectl
        .args(line.split(' '))
        .arg("--filename=-")
        .env_clear()
        .env("KUBECONFIG", directory.join(ADMIN_CONFIG))
        // No cache can be written here. A cache would wear the disk, and hide new kinds.
        .env("HOME", "/proc/none");
    match tokio::time::timeout(TIMEOUT, output(kubectl, manifest)).await {
        Ok(Ok((true, output))) => Ok(output),
        Ok(Ok((false, said))) => {
            let said = String::from_utf8_lossy(&said);
            let lines = said.lines().filter(|line| !line.starts_with("Warning:"));
            let message = Vec::from_iter(lines)
                .join(" ")
                .chars()
                .take(LONGEST_MESSAGE)
                .collect();
            Err(Error::NeedsOperator(message))
        }
        Ok(Err(error)) => Err(Error::NeedsOperator(format!(
            "kubectl does not run: {error}"
        ))),
        Err(_) => Err(Error::Transient("kubectl has not ended in time".to_owned())),
    }
}

/// Whether a command succeeds, with its output if it does, and otherwise with its errors.
async fn output(mut command: Command, input: Vec<u8>) -> io::Result<(bool, Vec<u8>)> {
    let stream = || memfd_create("kubectl", MemfdFlags::CLOEXEC).map(File::from);
    let (stdin, stdout, stderr) = (stream()?, stream()?, stream()?);
    stdin.write_all_at(&input, 0)?;
    drop(input);
    command
        .stdin(stdin)
        .stdout(stdout.try_clone()?)
        .stderr(stderr.try_clone()?);
    let mut running = Running(None);
    let child = running.0.insert(command.spawn()?);
    let status = loop {
        match child.try_wait()? {
            Some(status) => break status,
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    let (mut file, mut bytes) = (if status.success() { stdout } else { stderr }, Vec::new());
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok((status.success(), bytes))
}
