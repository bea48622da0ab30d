//! The machine that this process runs on.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::kubernetes::Error;
use quorate::kubernetes::host::{Host, MachineChange, Probe, Process, Program, Request};
use quorate::runtime::BoxFuture;

use super::process::Child;
use super::programs::Programs;
use super::{changes, http, images, network, probe_pod};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs real programs.
pub(super) struct RealHost {
    programs: Arc<Programs>,
    /// The directory with a log file for each program.
    logs: PathBuf,
    images: images::Progress,
}

impl RealHost {
    pub(super) fn new(programs: Programs, logs: PathBuf) -> Self {
        let programs = Arc::new(programs);
        let images = images::watch(&programs, logs.parent().unwrap_or(&logs));
        Self {
            programs,
            logs,
            images,
        }
    }
}

impl Host for RealHost {
    fn start(&self, program: Program, arguments: &[String]) -> io::Result<Box<dyn Process>> {
        let child = Child::start(&self.programs, program, arguments, &self.logs)?;
        Ok(Box::new(child))
    }

    fn request(&self, request: Request) -> BoxFuture<'_, io::Result<(u16, Vec<u8>)>> {
        Box::pin(http::send(request))
    }

    fn kubectl<'a>(
        &'a self,
        line: &'a str,
        manifest: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async move {
            let command = self.programs.command("kubectl");
            let command = command.map_err(|error| Error::NeedsOperator(error.to_string()))?;
            let directory = self.logs.with_file_name("");
            super::kubectl::run(command, &directory, line, manifest).await
        })
    }

    fn images(&self) -> Result<(), Error> {
        self.images.lock().clone()
    }

    fn probe(&self, probe: Probe) -> BoxFuture<'_, io::Result<()>> {
        match probe {
            Probe::Connect(origin, server) => Box::pin(probe_pod::connect(origin, server)),
            Probe::Resolve(origin, server) => Box::pin(probe_pod::resolve(origin, server)),
            Probe::ServiceRules => {
                let programs = Arc::clone(&self.programs);
                let job = move || network::find_service_rules(&changes::Tools(&programs));
                Box::pin(async { tokio::task::spawn_blocking(job).await? })
            }
        }
    }

    fn perform(&self, change: MachineChange) -> BoxFuture<'_, Result<(), Error>> {
        let programs = Arc::clone(&self.programs);
        if change == MachineChange::RemoveNetwork {
            // The server of an earlier start may not have been replaced yet.
            super::survivors::kill_dns(None);
            let _ = std::fs::remove_dir_all(self.logs.with_file_name(super::account::COPIES));
        }
        Box::pin(async move {
            let job = tokio::task::spawn_blocking(move || changes::perform(&programs, &change));
            let done = tokio::time::timeout(CHANGE_TIMEOUT, job).await;
            let late = |_| Error::Transient("a command has not ended within a minute".to_owned());
            let done = done.map_err(late)?;
            done.map_err(|error| Error::NeedsOperator(error.to_string()))?
        })
    }
}
