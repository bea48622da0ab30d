//! `quorate status`: shows whether the cluster is well and how many more failures it survives.
//!
//! By default the command asks this machine's node, which asks the leader. Only the leader knows
//! which members respond and which have caught up with the log. With `--endpoints` the command asks
//! the named nodes like any client, and shows which of them respond *from here*.
//!
//! * `findings`: the leader's findings, read from a node's status page
//! * `local`: the cluster as its leader sees it, asked through this machine's node
//! * `remote`: the cluster as a client sees it
//! * `view`: the responses of the nodes, and what follows from them
//! * `yaml`: prints JSON as YAML

mod findings;
mod local;
mod remote;
mod view;
mod yaml;

use crate::client::Login;
use crate::commands::admin::cluster::{Target, span};
use crate::exit::Failure;
use crate::machine::installed;
use crate::print;
use clap::{Args, ValueEnum};
use std::time::Duration;

/// The long help of `quorate status`.
pub(crate) const ABOUT: &str = "\
Show the members of the cluster, who leads, and how many more may fail.

`high-availability: yes` means that any one node may fail now. It is computed from the members \
that answer and have caught up with the log, never from the configuration. \
core/docs/status.schema.json describes the fields of the JSON.

The command also lists problems, the most urgent first, and names the next step. It advises only \
commands that work in the present state.

Exit code 0: the cluster accepts writes. 4: no node runs here. 8: the cluster accepts no writes, \
because too few voters answer, there is no leader, an alarm is raised, or the leader's disk is \
nearly full.";

/// `quorate status`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Ask these nodes instead, at their client addresses, separated by commas. The first one that
    /// responds names the members. While authentication is on, any --user will do.
    #[arg(
        long,
        value_delimiter = ',',
        env = "QUORATE_ENDPOINTS",
        value_name = "HOST:PORT"
    )]
    endpoints: Vec<String>,
    #[command(flatten)]
    login: Login,
    /// Wait until the cluster accepts writes, Kubernetes is ready here, and its network works.
    #[arg(long)]
    wait_ready: bool,
    /// How long to wait: a number with s, m, h or d behind it.
    #[arg(long, default_value = "60s", value_parser = span, requires = "wait_ready")]
    timeout: Duration,
    /// The output format.
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Text for people.
    Text,
    /// One JSON object for programs. Ids are hexadecimal strings, because JSON numbers lose digits.
    Json,
    /// The same as YAML.
    Yaml,
}

/// Asks for the status and prints it.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let user = arguments.login.request()?;
    let ask = || {
        if arguments.endpoints.is_empty() {
            local::ask(&arguments.target.data_dir, arguments.wait_ready)
        } else {
            quorate_cli::block_on(remote::ask(&arguments.endpoints, user.as_ref()))
        }
    };
    let mut response = ask();
    let deadline = std::time::Instant::now() + arguments.timeout;
    while arguments.wait_ready && !is_ready(&response) && std::time::Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(100));
        response = ask();
    }
    let response = response?;
    print::text(&installed::in_text(&match arguments.output {
        Output::Text => format!("{}\n", response.text.trim_end()),
        Output::Json => format!("{:#}\n", response.json),
        Output::Yaml => yaml::block(&response.json),
    }));
    response.refusal.map_or(Ok(()), Err)
}

/// The output, and the exit code that goes with it.
struct Report {
    text: String,
    json: serde_json::Value,
    /// Present when the cluster accepts no writes.
    refusal: Option<Failure>,
}

fn is_ready(response: &Result<Report, Failure>) -> bool {
    response
        .as_ref()
        .is_ok_and(|response| response.refusal.is_none())
}
