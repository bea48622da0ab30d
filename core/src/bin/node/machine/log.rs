//! Structured logs on standard error, for people or for machines.

use crate::settings::LogFormat;
use crate::settings::config::Log;
use std::io::{self, IsTerminal};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{fmt, registry};

/// Installs the global logger. Earlier log lines are lost, so a node calls this first.
pub(crate) fn begin(log: Log) {
    let lines = fmt::layer().with_writer(io::stderr);
    let filtered = registry().with(log.filter);
    match log.format {
        LogFormat::Text => filtered
            .with(lines.with_ansi(io::stderr().is_terminal()))
            .init(),
        LogFormat::Json => filtered.with(lines.json().flatten_event(true)).init(),
    }
}
