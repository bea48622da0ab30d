//! The machine that this process runs on.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate::kubernetes::host::{Chore, Host, Process, Program, Request};
use quorate::runtime::BoxFuture;

use super::process::Child;
use super::programs::Programs;
use super::{chores, http};

const CHORE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs real programs.
pub(super) struct RealHost {
    programs: Arc<Programs>,
    /// The directory with a log file for each program.
    logs: PathBuf,
}

impl RealHost {
    pub(super) fn new(programs: Programs, logs: PathBuf) -> Self {
        let programs = Arc::new(programs);
        Self { programs, logs }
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

    fn perform(&self, chore: Chore) -> BoxFuture<'_, Result<(), String>> {
        let programs = Arc::clone(&self.programs);
        Box::pin(async move {
            let job = tokio::task::spawn_blocking(move || chores::perform(&programs, &chore));
            let done = tokio::time::timeout(CHORE_TIMEOUT, job).await;
            let done = done.map_err(|_| "a command has not ended within a minute")?;
            done.map_err(|error| error.to_string())?
        })
    }
}
