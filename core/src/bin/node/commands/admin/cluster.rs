//! `quorate add-node`, `token`, `auth`, `remove-node`, `leave` and `set-failure-domain`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate::membership::{addresses, are_local};
use quorate::proto::admin::{
    AddNodeReply, AddNodeRequest, DisableAuthRequest, Done, LeaveRequest, ListTokensRequest,
    RemoveNodeRequest, RevokeTokenRequest, SetFailureDomainRequest, TokenEntry,
};
use quorate::runtime::WallTime;
use serde_json::json;

use super::client::{Client, call};
use crate::exit::Failure;
use crate::kubernetes::commands::{advise, drain};
use crate::machine::installed;
use crate::print::{self, say};

/// The long help of `quorate add-node`.
pub(crate) const ABOUT: &str = "\
Print the line with which one more node joins the cluster.

The line holds a token, every address of the cluster and the fingerprint of its certificate \
authority. The first node that joins uses the token up. It expires after an hour. Use --uses and \
--ttl to change both. A join that fails does not use the token up. Whoever has the line can \
join, so treat it as a password.

A node that was started without --listen-peer opens port 2380 to the network now, at the address \
of the machine's default route or of its only network.";

/// The long help of `quorate remove-node`.
pub(crate) const ABOUT_REMOVE: &str = "\
Remove a member from the cluster for good.

Its roles move to other members first, one safe step at a time. A step that would lose the \
quorum is rejected with the reason. Afterwards the member's certificate is invalid, and it has \
to join again to come back. The command may be repeated. To remove a node that still runs, use \
`quorate leave` on that node: it keeps a copy of the data.

A node that has ever voted has held the cluster's signing key, and its removal leaves that key \
valid. If the machine was stolen or lost, run `quorate rotate-ca --now` afterwards.";

/// The long help of `quorate leave`.
pub(crate) const ABOUT_LEAVE: &str = "\
Remove this machine's node from its cluster.

With Kubernetes, its pods are evicted first, for up to 45 seconds. Leadership and roles move to \
other members. Then the node stops. Its data stay in the data directory as a copy, in files whose \
names begin with `left.`.";

/// The long help of `quorate auth disable`.
const ABOUT_DISABLE: &str = "\
Turn authentication of the etcd API off, when the password of root is lost.

Users and roles stay. Until authentication is on again, every client that can connect may do \
everything. Give root a new password with `etcdctl user passwd root`, then run `etcdctl auth \
enable`.";

/// Finds the node to ask.
#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The data directory of the node to ask, on this machine.
    #[arg(
        long,
        env = "QUORATE_DATA_DIR",
        value_name = "DIR",
        default_value = "quorate-data"
    )]
    pub(crate) data_dir: PathBuf,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Text for people.
    Text,
    /// One JSON object for programs.
    Json,
}

/// `quorate add-node`
#[derive(Debug, Args)]
pub(crate) struct AddNodeArguments {
    #[command(flatten)]
    target: Target,
    /// How long the token is valid: a number with s, m, h or d behind it.
    #[arg(long, default_value = "1h", value_parser = span)]
    ttl: Duration,
    /// How many nodes may join with it.
    #[arg(long, default_value_t = 1, value_name = "N")]
    uses: u32,
    /// The role that the node may get.
    #[arg(long, value_enum, default_value_t = Role::Any)]
    role: Role,
    /// Admit only a worker, which runs pods and holds no data. The same as --role spare.
    #[arg(long, conflicts_with = "role")]
    worker: bool,
    /// The name that the node must have.
    #[arg(long)]
    name: Option<String>,
    /// Remove this member, whose machine has lost its disk or its key, and admit a node of the same
    /// name in its place. A member that still responds is not replaced.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["name", "uses"])]
    replace: Option<String>,
    /// The output format.
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// The role that a token allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Any role that the cluster assigns.
    Any,
    /// Only a spare: it holds no data and may not use the etcd API.
    Spare,
}

/// `quorate remove-node`
#[derive(Debug, Args)]
pub(crate) struct RemoveNodeArguments {
    #[command(flatten)]
    target: Target,
    /// The member's name, or its id in hexadecimal.
    node: String,
    /// Remove the member although it does not answer. It must never come back.
    #[arg(long)]
    force: bool,
}

/// `quorate leave`
#[derive(Debug, Args)]
pub(crate) struct LeaveArguments {
    #[command(flatten)]
    target: Target,
}

/// `quorate set-failure-domain`
#[derive(Debug, Args)]
pub(crate) struct FailureDomainArguments {
    #[command(flatten)]
    target: Target,
    /// The failure domain: nodes with the same name fail together, as in a rack, a room or a site.
    domain: String,
}

/// `quorate auth`
#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Turn authentication off, when the password of root is lost.
    #[command(long_about = ABOUT_DISABLE)]
    Disable {
        #[command(flatten)]
        target: Target,
    },
}

/// `quorate token`
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// List every token. Used up ones are listed too; expired ones disappear with the next
    /// add-node.
    List {
        #[command(flatten)]
        target: Target,
        /// The output format.
        #[arg(long, short, value_enum, default_value_t = Output::Text)]
        output: Output,
    },
    /// Revoke a token, so that no node can join with it.
    Revoke {
        #[command(flatten)]
        target: Target,
        /// The token's id, as `add-node` and `token list` print it.
        id: String,
    },
}

/// `quorate add-node`
pub(crate) fn add_node(arguments: AddNodeArguments) -> Result<(), Failure> {
    let request = AddNodeRequest {
        ttl_ms: u64::try_from(arguments.ttl.as_millis()).unwrap_or(u64::MAX),
        uses: arguments.uses,
        spare_only: arguments.worker || arguments.role == Role::Spare,
        replaces: arguments.replace.is_some(),
        name: arguments
            .replace
            .clone()
            .or(arguments.name)
            .unwrap_or_default(),
    };
    let reply = call(&arguments.target.data_dir, async |mut node| {
        Ok(node.add_node(request).await?.into_inner())
    })?;
    // With this flag the machine needs no programs of the control plane.
    let mut flags = String::from(if arguments.worker { " --worker" } else { "" });
    if let Some(name) = arguments.replace {
        eprintln!("{}", reply.removal);
        flags.push_str(&format!(" --name {name} --wipe"));
    }
    match arguments.output {
        Output::Text => print::text(&invitation(&reply, &flags)),
        Output::Json => say!("{:#}", as_json(&reply)),
    }
    if !reply.opened.is_empty() {
        eprintln!(
            "This node now listens at {} for other nodes. If they cannot reach that address, restart it with --listen-peer HOST:PORT.",
            reply.opened
        );
    }
    if let Some(warning) = warning(&reply.addresses) {
        eprintln!("{warning}");
    }
    Ok(())
}

/// Warns of a join line that only this machine can use.
fn warning(members: &[String]) -> Option<String> {
    are_local(&addresses(members)).then(|| {
        format!(
            "warning: {} is a loopback address, so a node on another machine cannot join with this line. Restart this node with \
             --listen-peer HOST:PORT, an address at which other machines reach it (or --listen-peer 0.0.0.0:PORT and --advertise-peer \
             HOST:PORT), then run add-node again",
            members.join(", ")
        )
    })
}

fn invitation(reply: &AddNodeReply, flags: &str) -> String {
    let mut text = format!(
        "From the node you wish to join to this cluster, run the following:\nquorate join {}{flags}\n",
        reply.line
    );
    if reply.alternatives.len() > 1 {
        text.push_str(
            "\nThat line holds every address. If only one of them can be reached from there, one of these is shorter:\n",
        );
        for line in &reply.alternatives {
            text.push_str(&format!("quorate join {line}{flags}\n"));
        }
    }
    text
}

fn as_json(reply: &AddNodeReply) -> serde_json::Value {
    json!({
        "line": reply.line,
        "token_id": reply.token_id,
        "expires": stamp(reply.expires_at_ms),
        "uses": reply.uses,
        "addresses": reply.addresses,
    })
}

/// `quorate remove-node`
pub(crate) fn remove_node(arguments: RemoveNodeArguments) -> Result<(), Failure> {
    let request = RemoveNodeRequest {
        strict: false,
        node: arguments.node,
        force: arguments.force,
    };
    done(&arguments.target, async |mut node: Client| {
        Ok(node.remove_node(request).await?.into_inner())
    })?;
    advise(&arguments.target, false);
    Ok(())
}

/// `quorate leave`
pub(crate) fn leave(arguments: &LeaveArguments) -> Result<(), Failure> {
    let is_drained = drain(&arguments.target)?;
    let left = done(&arguments.target, async |mut node: Client| {
        Ok(node.leave(LeaveRequest {}).await?.into_inner())
    });
    if is_drained && left.is_err() {
        say!("If this node is to stay, run `quorate kubectl uncordon NAME`.");
    }
    left
}

/// `quorate set-failure-domain`
pub(crate) fn set_failure_domain(arguments: FailureDomainArguments) -> Result<(), Failure> {
    let request = SetFailureDomainRequest {
        failure_domain: arguments.domain,
    };
    done(&arguments.target, async |mut node: Client| {
        Ok(node.set_failure_domain(request).await?.into_inner())
    })
}

/// Asks the node, and prints what it has done.
pub(super) fn done(
    target: &Target,
    ask: impl AsyncFnOnce(Client) -> Result<Done, Failure>,
) -> Result<(), Failure> {
    say!("{}", installed::in_text(&call(&target.data_dir, ask)?.text));
    Ok(())
}

/// `quorate auth`
pub(crate) fn auth(command: &AuthCommand) -> Result<(), Failure> {
    let AuthCommand::Disable { target } = command;
    done(target, async |mut node: Client| {
        Ok(node.disable_auth(DisableAuthRequest {}).await?.into_inner())
    })
}

/// `quorate token`
pub(crate) fn token(command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::List { target, output } => {
            let reply = call(&target.data_dir, async |mut node| {
                Ok(node.list_tokens(ListTokensRequest {}).await?.into_inner())
            })?;
            match output {
                Output::Text => print::text(&table(&reply.tokens)),
                Output::Json => say!(
                    "{:#}",
                    reply
                        .tokens
                        .iter()
                        .map(listed)
                        .collect::<serde_json::Value>()
                ),
            }
            Ok(())
        }
        TokenCommand::Revoke { target, id } => {
            let done = call(&target.data_dir, async |mut node| {
                Ok(node
                    .revoke_token(RevokeTokenRequest { id })
                    .await?
                    .into_inner())
            })?;
            say!("{}", done.text);
            Ok(())
        }
    }
}

fn table(tokens: &[TokenEntry]) -> String {
    let mut text = format!(
        "{:16}  {:4}  {:20}  {:5}  NAME\n",
        "ID", "USES", "EXPIRES", "ROLE"
    );
    for token in tokens {
        let role = if token.spare_only { "spare" } else { "any" };
        let line = format!(
            "{:16}  {:4}  {:20}  {role:5}  {}",
            token.id,
            token.uses_left,
            stamp(token.expires_at_ms),
            token.name
        );
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

fn listed(token: &TokenEntry) -> serde_json::Value {
    json!({
        "token_id": token.id,
        "uses": token.uses_left,
        "expires": stamp(token.expires_at_ms),
        "role": if token.spare_only { "spare" } else { "any" },
        "name": token.name,
        "created_by": token.created_by,
    })
}

/// Formats a time as RFC 3339 in UTC, to the second.
pub(super) fn stamp(millis: u64) -> String {
    WallTime::from_millis(millis).to_string()
}

/// Parses a duration such as `90s`, `10m`, `1h` or `7d`.
pub(crate) fn span(typed: &str) -> Result<Duration, String> {
    let wrong = || format!("{typed:?} is not a span of time: write 90s, 10m, 1h or 7d");
    let digits = typed.len() - typed.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = typed.split_at(digits);
    let number: u64 = number.parse().map_err(|_| wrong())?;
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        "d" => 86_400,
        _ => return Err(wrong()),
    };
    number
        .checked_mul(seconds)
        .map(Duration::from_secs)
        .ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_a_unit() {
        assert_eq!(span("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(span("7d"), Ok(Duration::from_secs(7 * 86_400)));
        for typed in ["", "1", "h", "1w", "-1h", "1.5h", "99999999999999999999d"] {
            assert!(span(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn moments_are_written_in_utc() {
        assert_eq!(stamp(1_764_000_000_000), "2025-11-24T16:00:00Z");
        assert_eq!(stamp(u64::MAX), "never");
    }

    #[test]
    fn a_line_for_this_machine_alone_is_given_with_a_warning() {
        let warned = |members: &[&str]| {
            warning(&members.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        let text = warned(&["127.0.0.1:2380", "[::1]:2380"]).unwrap();
        assert!(text.contains("--listen-peer") && text.contains("127.0.0.1:2380, [::1]:2380"));
        assert_eq!(warned(&["127.0.0.1:2380", "10.0.0.1:2380"]), None);
        assert_eq!(warned(&["node-1.lan:2380"]), None);
    }

    #[test]
    fn one_address_needs_no_alternatives() {
        let mut reply = AddNodeReply {
            line: "whole".into(),
            alternatives: vec!["a".into()],
            ..AddNodeReply::default()
        };
        let alone = "From the node you wish to join to this cluster, run the following:\nquorate join whole\n";
        assert_eq!(invitation(&reply, ""), alone);
        reply.alternatives.push("b".into());
        assert!(invitation(&reply, "").ends_with("quorate join a\nquorate join b\n"));
        assert!(invitation(&reply, " --worker").ends_with("quorate join b --worker\n"));
    }
}
