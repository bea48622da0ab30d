//! The command line as the user typed it, before validation.

use crate::commands::admin::{client_cert, cluster, rotate_ca};
use crate::commands::{demo, manuals, needs, recover, reset, restore, sql, start, status};
use crate::exit::Failure;
use crate::kubernetes;
use crate::kubernetes::fetch;
use crate::settings::etcd_flags;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};

/// A small, highly available datastore: SQLite replicated by Raft behind the etcd v3 API.
#[derive(Debug, Parser)]
#[command(version, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// Reads the command line. On any error but a flag of etcd, clap ends the process.
    ///
    /// # Errors
    /// With advice for every flag of etcd that does not exist here.
    pub(crate) fn read() -> Result<Self, Failure> {
        Self::try_parse().map_err(|error| {
            let typed: Vec<_> = std::env::args_os()
                .filter_map(|word| word.into_string().ok())
                .collect();
            let flags = typed.iter().filter_map(|word| word.strip_prefix('-'));
            let names = flags.filter_map(|flag| flag.trim_start_matches('-').split('=').next());
            let refusals = refusals(names);
            if error.kind() != ErrorKind::UnknownArgument || refusals.is_empty() {
                error.exit();
            }
            Failure::usage(&refusals)
        })
    }
}

/// The advice for each of `names` that is a flag of etcd and not one of `quorate start`.
pub(crate) fn refusals<'n>(names: impl Iterator<Item = &'n str>) -> Vec<String> {
    let cli = Cli::command();
    let start = cli.find_subcommand("start").into_iter();
    let own: Vec<_> = start
        .flat_map(clap::Command::get_arguments)
        .filter_map(clap::Arg::get_long)
        .collect();
    let unknown = names.filter(|name| !own.contains(name));
    unknown.filter_map(etcd_flags::refusal).collect()
}

/// One variant per command.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node, and create a new cluster if there is none.
    #[command(long_about = start::ABOUT)]
    Start(start::StartArguments),
    /// Run a new node and make it part of a cluster.
    #[command(long_about = start::ABOUT_JOIN)]
    Join(start::JoinArguments),
    /// Print the line with which one more node joins the cluster.
    #[command(long_about = cluster::ABOUT)]
    AddNode(cluster::AddNodeArguments),
    /// List or revoke join tokens.
    #[command(subcommand)]
    Token(cluster::TokenCommand),
    /// Remove a member from the cluster for good.
    #[command(long_about = cluster::ABOUT_REMOVE)]
    RemoveNode(cluster::RemoveNodeArguments),
    /// Remove this machine's node from its cluster.
    #[command(long_about = cluster::ABOUT_LEAVE)]
    Leave(cluster::LeaveArguments),
    /// Continue with this node alone when most voters are lost for good.
    #[command(long_about = recover::ABOUT)]
    Recover(recover::Arguments),
    /// Make a new cluster from a snapshot of etcd or Quorate.
    #[command(long_about = restore::ABOUT)]
    Restore(restore::Arguments),
    /// Delete this machine's node with its data and pods.
    #[command(long_about = reset::ABOUT)]
    Reset(reset::Arguments),
    /// Say whether the node of a command runs Kubernetes.
    #[command(hide = true, subcommand)]
    Needs(needs::Command),
    /// Issue, list or revoke the certificates of clients on other machines.
    #[command(long_about = client_cert::ABOUT)]
    ClientCert(client_cert::Arguments),
    /// Replace the cluster's certificate authorities, as after the theft of a machine.
    #[command(long_about = rotate_ca::ABOUT)]
    RotateCa(rotate_ca::Arguments),
    /// Turn authentication of the etcd API off.
    #[command(subcommand)]
    Auth(cluster::AuthCommand),
    /// Change the failure domain of this machine's node.
    SetFailureDomain(cluster::FailureDomainArguments),
    /// Create, list, drop, export, import and query SQL databases.
    #[command(subcommand)]
    Sql(sql::Command),
    /// Show the members of a cluster, who leads, and how many more may fail.
    #[command(long_about = status::ABOUT)]
    Status(status::Arguments),
    /// Add storage, metrics, ingress, a load balancer or your own manifest to Kubernetes.
    #[command(long_about = kubernetes::addons::ABOUT_ENABLE)]
    Enable(kubernetes::addons::EnableArguments),
    /// Remove an add-on from Kubernetes.
    #[command(long_about = kubernetes::addons::ABOUT_DISABLE)]
    Disable(kubernetes::addons::DisableArguments),
    /// Get the programs of Kubernetes, change its settings, or save the key of its Secrets.
    #[command(subcommand)]
    Kubernetes(fetch::KubernetesCommand),
    /// Run kubectl with all rights, on a control plane.
    #[command(disable_help_flag = true)]
    Kubectl(kubernetes::commands::ToolArguments),
    /// Run ctr on the images and containers of this machine's pods.
    #[command(disable_help_flag = true)]
    Ctr(kubernetes::commands::ToolArguments),
    /// Print a kubeconfig for clients on other machines.
    #[command(long_about = kubernetes::commands::ABOUT_KUBECONFIG)]
    Kubeconfig(cluster::Target),
    /// Replace the keys of Kubernetes, as after the theft of a machine.
    #[command(long_about = kubernetes::commands::ABOUT_ROTATE)]
    RotateKubernetesKeys(cluster::Target),
    /// Become a program that ends with the node.
    #[command(hide = true)]
    Supervised(kubernetes::process::Arguments),
    /// Start three nodes, kill one under load, and see that nothing is lost.
    #[command(long_about = demo::args::ABOUT)]
    Demo(demo::args::Arguments),
    /// Write the man pages and the shell completions.
    #[command(hide = true)]
    Manuals(manuals::Arguments),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }
}
