//! What an operator can do about a finding.
//!
//! Most commands need a quorum, and a join needs the signing key. So a finding names only its
//! [`Remedy`], and [`advise`] chooses the words from the state of the whole cluster. Commands stand
//! between backticks and have no placeholders. `core/tests/tools/advice.rs` types each of them in
//! the state that has printed it.

use super::status::{Availability, Status};

/// The aim of a piece of advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Work on a machine, which is possible in every state of the cluster.
    Local(&'static str),
    /// Bring back these members with data, or go on without them.
    RestoreQuorum(Vec<String>),
    /// Bring back the member of this name, or give it up.
    BringBack(String),
    /// Add a machine, which this text describes.
    AddMachine(&'static str),
    /// Get below the quota.
    FreeSpace,
    /// End the alarm `NOSPACE`.
    EndNoSpace,
    /// End the alarm `CORRUPT`.
    EndCorrupt,
    /// Give the cluster a signing key again.
    RestoreSigningKey,
    /// End a signing key that a thief may have.
    ReplaceSigningKey,
    /// Let a rotation of the CAs go on without these members.
    SkipAbsent(Vec<String>),
    /// Give clients new certificates.
    RenewClients,
}

impl From<&'static str> for Remedy {
    fn from(words: &'static str) -> Self {
        Self::Local(words)
    }
}

const FREE_SPACE: &str = "Delete keys and compact, or raise --quota-backend-bytes on every node";
const START_IT: &str = "Check that its machine and its service run, and that it has a network";

/// The advice that works in the state `status`. There is no status while no leader responds.
pub(super) fn advise(remedy: &Remedy, status: Option<&Status>) -> String {
    let status = status.filter(|status| status.availability != Availability::Unavailable);
    let admits = status.is_some_and(|status| {
        status.signing_key && matches!(status.keys.rotation, None | Some("clients"))
    });
    // A rotation waits for every member.
    let nodes = status.iter().flat_map(|status| &status.nodes);
    let mut lost = nodes.filter(|node| node.contact == "lost");
    let before_rotation = lost.next().map(|node| &node.name);
    match remedy {
        Remedy::Local(words) => (*words).to_owned(),
        Remedy::RestoreQuorum(silent) if silent.is_empty() => {
            "Wait for the voters that run. Their logs say what holds them up".to_owned()
        }
        Remedy::RestoreQuorum(silent) => format!(
            "Start {}, and check the network. If all addresses have changed, restart one node with the new ones in --find-members. \
             Only if their data are lost for good, stop a surviving voter and run `quorate recover --lost {}` there",
            silent.join(" and "),
            silent.join(" --lost ")
        ),
        Remedy::BringBack(_) if status.is_none() => START_IT.to_owned(),
        _ if status.is_none() => "This has to wait for a quorum".to_owned(),
        Remedy::BringBack(name) => {
            let replace = match admits {
                true => format!(
                    " If it has lost its disk or its key, run `quorate add-node --replace {name}`."
                ),
                false => String::new(),
            };
            format!(
                "{START_IT}.{replace} If it is gone for good, run `quorate remove-node {name} --force`"
            )
        }
        Remedy::AddMachine(which) if admits => format!("Add {which}: run `quorate add-node`"),
        Remedy::AddMachine(which) => format!("Add {which} when the cluster admits machines again"),
        Remedy::FreeSpace => FREE_SPACE.to_owned(),
        Remedy::EndNoSpace => format!(
            "{FREE_SPACE}. The member ends its alarm when it has room. If a client has raised the alarm, or it stays, run `etcdctl alarm disarm`"
        ),
        Remedy::EndCorrupt => {
            "Find out why the client has done that. Then run `etcdctl alarm disarm`".to_owned()
        }
        Remedy::RestoreSigningKey | Remedy::ReplaceSigningKey
            if let Some(name) = before_rotation =>
        {
            format!("A new key needs every member, so first bring {name} back or remove it")
        }
        Remedy::RestoreSigningKey => {
            "Put a copy of ca.key back into the data directory of a voter, and restart that voter. If there is none, run `quorate rotate-ca`".to_owned()
        }
        Remedy::ReplaceSigningKey => {
            "If their disks are not in safe hands, run `quorate rotate-ca --now`, and give all clients new certificates".to_owned()
        }
        Remedy::SkipAbsent(absent) => format!(
            "Start them. To remove them instead, run `quorate rotate-ca --skip {}`",
            absent.join(" --skip ")
        ),
        Remedy::RenewClients => {
            "Find their names with `quorate client-cert list`, and issue new certificates for these names".to_owned()
        }
    }
}

/// `text` with the commands as an operator types them who runs this program as `command`.
#[must_use]
pub fn for_command(text: &str, command: &str) -> String {
    let typed = text.replace("`quorate ", &format!("`{command} "));
    // A wrapper leaves the start of an existing node to the service manager.
    typed.replace(&format!("`{command} start --"), "`quorate start --")
}
