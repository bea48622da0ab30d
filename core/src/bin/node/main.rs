//! The `quorate` command.
//!
//! * `args`: the command line as typed; `settings`: those of a node, from flags, environment and
//!   file
//! * `config`: the validated settings, and `auth_token` and `client_tls`, some of them; `start`:
//!   runs a node with them; `log`: the logger
//! * `etcd_settings`: the settings with etcd's syntax; `etcd_flags`: advice for those that we lack
//! * `own_address`: finds this machine's address; `next_steps`: what a node prints when it runs
//! * `fd_limit`: the limit on open files, and how many connections fit into it
//! * `file_modes`, `join_line`: keep files and join lines from other users of the machine
//! * `admin`: the admin socket, and the commands that change the cluster
//! * `kubernetes`: checks the machine for Kubernetes, and runs its programs
//! * `recover`: continues with one survivor of a lost quorum
//! * `restore`: makes a new cluster from a snapshot file
//! * `sql`: the SQL databases
//! * `status`: shows the state of a cluster
//! * `kubernetes_fetch`: downloads the programs that `kubernetes_releases` lists
//! * `demo`: kills the leader of a cluster of its own
//! * `systemd`: notifies the service manager; `manuals`: man pages and completions
//!
//! Only this binary and `runtime/tokio.rs` touch the real machine: its clock, processes and files.
#![expect(
    clippy::disallowed_methods,
    reason = "the binary runs on the real machine, never in a simulation"
)]
#![deny(
    clippy::print_stdout,
    reason = "`say!` survives a reader that went away"
)]

mod admin;
mod args;
mod auth_token;
mod client_tls;
mod config;
mod demo;
mod etcd_flags;
mod etcd_settings;
mod fd_limit;
mod file_modes;
mod join_line;
mod kubernetes;
mod kubernetes_fetch;
mod kubernetes_releases;
mod log;
mod manuals;
mod next_steps;
mod own_address;
mod recover;
mod restore;
mod settings;
mod sql;
mod start;
mod status;
mod systemd;

use args::{Cli, Command};
use quorate_cli::{client, exit, print, processes};
use std::process::ExitCode;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    quorate::sql::bound_sessions();
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(failure) => return exit::report("quorate", Err(failure)),
    };
    let command = cli.command;
    if matches!(
        command,
        Command::Start(_) | Command::Join(_) | Command::Recover(_) | Command::Restore(_)
    ) {
        file_modes::create_private();
    }
    let outcome = match command {
        Command::Start(arguments) => start::start(arguments),
        Command::Join(arguments) => start::join(arguments),
        Command::AddNode(arguments) => admin::commands::add_node(arguments),
        Command::Token(command) => admin::commands::token(command),
        Command::Auth(command) => admin::commands::auth(&command),
        Command::RemoveNode(arguments) => admin::commands::remove_node(arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::Restore(arguments) => restore::run(arguments),
        Command::ClientCert(arguments) => admin::client_cert::run(&arguments),
        Command::RotateCa(arguments) => admin::rotate_ca::run(&arguments),
        Command::Leave(arguments) => admin::commands::leave(&arguments),
        Command::SetFailureDomain(arguments) => admin::commands::set_failure_domain(arguments),
        Command::Sql(command) => sql::run(&command),
        Command::Status(arguments) => status::run(&arguments),
        Command::Kubectl(arguments) => kubernetes::commands::kubectl(&arguments),
        Command::Kubeconfig(target) => kubernetes::commands::kubeconfig(&target),
        Command::RotateKubernetesKeys(target) => kubernetes::commands::rotate_keys(&target),
        Command::Supervised(arguments) => kubernetes::process::become_program(&arguments),
        Command::Kubernetes(command) => kubernetes_fetch::run(&command),
        Command::Demo(arguments) => demo::run(&arguments),
        Command::Manuals(arguments) => manuals::run(&arguments),
    };
    exit::report("quorate", outcome)
}
