//! Why a node does not start on a directory, and what to do about it.
//!
//! The data in a directory may be the only copy. No message here advises deleting a directory that
//! holds databases: it says to move the directory aside, and only if the cluster works without it.

use std::io;

use super::FORMAT;
use super::node_record::Unfit;
use super::staging::Origin;
use crate::ids::ClusterId;

/// The advice for data that cannot be started, when the cluster does not work without them either.
const WITHOUT_LEADER: &str = "If no node shows a leader, run `quorate recover` on every \
     survivor, this one included: it finds the newest copy";

/// Why a node does not start on a directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// The directory must exist and does not.
    #[error(
        "{directory}: there is no such directory. Is the volume mounted? If this machine is to join \
         a cluster, use `quorate join`; to create a new cluster, start with --bootstrap"
    )]
    Missing {
        /// The directory.
        directory: String,
    },
    /// The directory exists and is empty.
    #[error(
        "{directory}: the directory is empty. Is the volume mounted? If this machine is to join a \
         cluster, use `quorate join`; to create a new cluster, start with --bootstrap"
    )]
    Empty {
        /// The directory.
        directory: String,
    },
    /// The directory holds files, but neither an identity nor a database.
    #[error(
        "{directory}: this is not the data directory of a node: it holds {found} and no \
         identity.json. Name another directory"
    )]
    Foreign {
        /// The directory.
        directory: String,
        /// One of its files.
        found: String,
    },
    /// The command that was to fill the directory did not end.
    #[error(
        "{directory}: `quorate {}` was interrupted here before the node served anybody. Run the same \
         command line again", .origin.command()
    )]
    Unfinished {
        /// The directory.
        directory: String,
        /// The command.
        origin: Origin,
    },
    /// The directory has files of an identity, but no `identity.json` and no data. The node has
    /// lost everything.
    #[error(
        "{directory}: identity.json and all data are missing here. If this machine was a member of a \
         cluster, remove it there with `quorate remove-node`, move this directory aside and join \
         anew. Only if this node was the whole cluster, move the directory aside and start again, with an \
         empty store"
    )]
    NoData {
        /// The directory.
        directory: String,
    },
    /// The directory holds databases, but no usable `identity.json`.
    #[error(
        "{directory}: identity.json {detail}, but the databases of a node are here. Keep them: they \
         may be the only copy of the data. Put identity.json back from a backup. If that is \
         impossible and `quorate status` on another node shows a leader, move the directory aside \
         and join anew. {WITHOUT_LEADER}"
    )]
    IdentityLost {
        /// The directory.
        directory: String,
        /// The damage.
        detail: String,
    },
    /// The directory has an identity, but the log is gone.
    #[error(
        "{directory}: the node's log ({file}) is missing. Without it the node must not come back \
         under its old id, because it may have voted. Put the file back. If that is impossible and \
         `quorate status` on another node shows a leader, remove the node there, move the directory \
         aside and join anew. {WITHOUT_LEADER}"
    )]
    LogMissing {
        /// The directory.
        directory: String,
        /// The file.
        file: &'static str,
    },
    /// The data do not fit the cluster any more.
    #[error("{directory}: node {name} cannot return to its cluster, because {reason}")]
    Unfit {
        /// How the data differ.
        reason: Unfit,
        /// The directory.
        directory: String,
        /// The node that owns it.
        name: String,
    },
    /// The directory belongs to a node, and a new cluster was to be created in it.
    #[error(
        "{directory}: this directory belongs to node {name} of cluster {cluster}. To start that node, \
         leave out --bootstrap"
    )]
    Inhabited {
        /// The directory.
        directory: String,
        /// The node that owns it.
        name: String,
        /// The node's cluster.
        cluster: ClusterId,
    },
    /// A join would put a new identity beside the files of a node that has lost a part of its own.
    #[error(
        "{directory}: the files of a node are here, and they may be the only copy of its data. Run \
         `quorate start --existing`, which continues or says what to do. To join as a new member, \
         name another directory"
    )]
    Occupied {
        /// The directory.
        directory: String,
    },
    /// A join found the identity of a node that its cluster has given up.
    #[error(
        "{directory}: the node of this directory is no member any more: it was removed, or the cluster \
         was recovered without it. Move the directory aside, and run the same line again"
    )]
    GivenUp {
        /// The directory.
        directory: String,
    },
    /// A file of the node's identity cannot be read.
    #[error(
        "{file}: {detail}. Put the file back from a backup. If that is impossible and `quorate \
         status` on another node shows a leader, remove this node there, move its directory aside \
         and join anew. {WITHOUT_LEADER}"
    )]
    Unreadable {
        /// The file.
        file: String,
        /// The damage.
        detail: String,
    },
    /// A program with another format wrote the directory.
    #[error(
        "{file}: written in format {found}, and this quorate reads only format {FORMAT}. Nothing was \
         changed. Start the version of quorate that wrote it"
    )]
    OtherFormat {
        /// The file.
        file: String,
        /// Its format.
        found: i32,
    },
    /// The directory's node has left its cluster.
    #[error(
        "{directory}: node {name} has left its cluster or was removed, and keeps a copy of its data here. To join a \
         cluster, name another directory, or move this one aside"
    )]
    Left {
        /// The directory.
        directory: String,
        /// The node that owned it.
        name: String,
    },
    /// Another process uses the directory.
    #[error("{directory}: another process uses this data directory")]
    InUse {
        /// The directory.
        directory: String,
    },
    /// This user may not use the directory.
    #[error(
        "{directory}: permission denied. If root ran a command here, root owns some of the files now: \
         `chown -R USER {directory}` gives them back"
    )]
    Denied {
        /// The directory.
        directory: String,
    },
    /// The directory cannot be read or written.
    #[error("{directory}: {error}")]
    Io {
        /// The directory.
        directory: String,
        /// The error of the disk.
        #[source]
        error: io::Error,
    },
}
