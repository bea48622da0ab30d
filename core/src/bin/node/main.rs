//! The `quorate` command.
//!
//! * `args`: the command line as typed
//! * `commands`: what each command does
//! * `settings`: the settings of a node, and their validation
//! * `machine`: addresses, limits, the log and the service manager
//! * `kubernetes`: gets and runs the programs of Kubernetes, and has their commands
//!
//! Exit codes, output and the client of endpoints come from `core/cli`.
//!
//! In the node, only this binary and `runtime/src/tokio.rs` touch real clocks, processes and files.
#![expect(
    clippy::disallowed_methods,
    reason = "the binary runs on the real machine, never in a simulation"
)]
#![deny(
    clippy::print_stdout,
    reason = "`say!` survives a reader that went away"
)]

mod args;
mod commands;
mod kubernetes;
mod machine;
mod settings;

use args::{Cli, Command};
use commands::{admin, demo, manuals, needs, recover, reset, restore, sql, start, status};
use quorate_cli::{client, exit, print, processes};
use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[expect(unsafe_code, reason = "the allocator of SQLite is replaced")]
fn main() -> ExitCode {
    // SAFETY: no other thread exists yet.
    unsafe { quorate::sql::bound_sessions() };
    machine::panics::thin_out();
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(failure) => return exit::report("quorate", Err(failure)),
    };
    let command = cli.command;
    if matches!(
        command,
        Command::Start(_) | Command::Join(_) | Command::Recover(_) | Command::Restore(_)
    ) {
        machine::file_modes::create_private();
    }
    let outcome = match command {
        Command::Start(arguments) => start::start(arguments),
        Command::Join(arguments) => start::join(arguments),
        Command::AddNode(arguments) => admin::cluster::add_node(arguments),
        Command::Token(command) => admin::cluster::token(command),
        Command::Auth(command) => admin::cluster::auth(&command),
        Command::RemoveNode(arguments) => admin::cluster::remove_node(arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::Restore(arguments) => restore::run(arguments),
        Command::Reset(arguments) => reset::run(&arguments),
        Command::Needs(command) => needs::run(command),
        Command::ClientCert(arguments) => admin::client_cert::run(&arguments),
        Command::RotateCa(arguments) => admin::rotate_ca::run(&arguments),
        Command::Leave(arguments) => admin::cluster::leave(&arguments),
        Command::SetFailureDomain(arguments) => admin::cluster::set_failure_domain(arguments),
        Command::Sql(command) => sql::run(&command),
        Command::Enable(arguments) => kubernetes::addons::enable(&arguments),
        Command::Disable(arguments) => kubernetes::addons::disable(&arguments),
        Command::Status(arguments) => status::run(&arguments),
        Command::Kubectl(arguments) => kubernetes::commands::kubectl(&arguments),
        Command::Ctr(arguments) => kubernetes::commands::ctr(&arguments),
        Command::Kubeconfig(target) => kubernetes::commands::kubeconfig(&target),
        Command::RotateKubernetesKeys(target) => kubernetes::commands::rotate_keys(&target),
        Command::Supervised(arguments) => kubernetes::process::become_program(&arguments),
        Command::Kubernetes(command) => kubernetes::fetch::run(&command),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Manuals(arguments) => manuals::run(&arguments),
    };
    let outcome = outcome.map_err(|failure| failure.reworded(machine::installed::in_text));
    exit::report("quorate", outcome)
}
