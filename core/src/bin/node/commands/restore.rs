//! `quorate restore`: makes a new cluster from a snapshot file.

use crate::commands::start::ConfigFile;
use crate::exit::{Context, Exit, Failure};
use crate::print::say;
use crate::settings::Settings;
use crate::settings::config::Config;
use clap::Args;
use quorate::bbolt::FileError;
use quorate::etcd_file::{Import, ImportError, Sealing, Summary};
use quorate::ids::Revision;
use quorate::node::NodeError;
use quorate::node::restore::{EncryptedSecrets, RestoreError, restore};
use quorate::tls::secrets_key::SecretsKey;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The long help of `quorate restore`.
pub(crate) const ABOUT: &str = "\
Make a new cluster of one node from a snapshot of etcd or Quorate.

FILE is what `etcdctl snapshot save FILE` wrote, with etcd 3.4 to 3.7 or with Quorate. The data \
directory must be missing or empty. Keys keep their values, revisions, versions and leases.

The first revision is the time in microseconds since 1970, and everything older counts as \
compacted. Clients that saw later changes than the snapshot holds notice it and list again, also \
after a second restore. \
Restart the API servers of Kubernetes all the same, because their caches do not.

A snapshot holds no keys, so the cluster gets a new CA. Give every client with files from \
`quorate client-cert` new ones.

Start the node with `quorate start --existing`, and add others with `quorate add-node`.";

/// `quorate restore`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The snapshot.
    #[arg(value_name = "FILE")]
    snapshot: PathBuf,
    /// Accept a file without a hash at its end, such as the database of a stopped etcd
    /// (member/snap/db). The last changes before the stop may be missing there.
    #[arg(long)]
    skip_hash_check: bool,
    /// Begin at this revision instead of that of the clock. It must be above every revision that a
    /// client has seen.
    #[arg(long, value_name = "N")]
    revision: Option<i64>,
    /// The output of `quorate kubernetes secrets-key`. A snapshot with encrypted Secrets needs it.
    #[arg(long, value_name = "FILE")]
    pub(super) secrets_key: Option<PathBuf>,
    /// Leave the encrypted Secrets of Kubernetes out, because their key is lost.
    #[arg(long, conflicts_with = "secrets_key")]
    pub(super) without_secrets: bool,
    #[command(flatten)]
    pub(super) file: ConfigFile,
    #[command(flatten)]
    pub(super) settings: Settings,
}

pub(crate) fn run(arguments: Arguments) -> Result<(), Failure> {
    let config = Config::check(arguments.file.complete(arguments.settings)?)?;
    let shown = arguments.snapshot.display();
    let sealing = if arguments.skip_hash_check {
        Sealing::MayLackHash
    } else {
        Sealing::Hashed
    };
    if arguments.snapshot.is_dir() {
        return Err(Failure::new(
            Exit::Failed,
            format!(
                "{shown} is a directory. Name the file that `etcdctl snapshot save` wrote, or member/snap/db of a stopped etcd \
                 with --skip-hash-check. A data directory of Quorate needs `quorate start` or `quorate recover`"
            ),
        ));
    }
    let secrets = match &arguments.secrets_key {
        Some(file) => {
            let text = std::fs::read(file).context(Exit::Failed, file.display())?;
            let key =
                SecretsKey::from_text(&text).ok_or("not from `quorate kubernetes secrets-key`");
            EncryptedSecrets::Open(key.context(Exit::Failed, file.display())?)
        }
        None if arguments.without_secrets => EncryptedSecrets::Delete,
        None => EncryptedSecrets::Refuse,
    };
    let source = File::open(&arguments.snapshot).context(Exit::Failed, &shown)?;
    let unusable = |error: &ImportError| {
        Failure::new(Exit::Failed, format!("{shown}: {error}. {}", advice(error)))
    };
    let mut import = Import::open(source, sealing).map_err(|error| unusable(&error))?;
    let restored = restore(
        &config.node,
        &mut import,
        arguments.revision.map(Revision),
        &secrets,
    );
    let restored = restored.map_err(|error| match &error {
        RestoreError::File(error) => unusable(error),
        RestoreError::LacksKey { .. }
        | RestoreError::Node(NodeError::Rejected(_) | NodeError::Jump(_)) => {
            Failure::new(Exit::Failed, error.to_string())
        }
        RestoreError::Inhabited { .. } | RestoreError::Node(_) => {
            Failure::new(Exit::DataDirectory, error.to_string())
        }
    })?;
    say!(
        "Restored {} keys and {} leases from revision {}. The new cluster begins at revision {}.",
        restored.keys,
        restored.leases,
        import.summary().revision,
        restored.revision
    );
    show_what_follows(import.summary());
    say!(
        "The new cluster has a new CA. Clients with files from `quorate client-cert` need new ones, ca.crt included. \
         Certificates of --cert-file and --trusted-ca-file stay valid."
    );
    say!("Start the node, with the same settings as here:\n");
    say!(
        "quorate start --existing --data-dir {}",
        quoted(&config.node.data_dir)
    );
    Ok(())
}

fn show_what_follows(summary: &Summary) {
    if summary.users > 0 {
        let login = if summary.requires_login {
            "Clients have to log in, as before."
        } else {
            "Clients do not have to log in, as before."
        };
        say!(
            "{} users were taken over with their roles. {login}",
            summary.users
        );
    }
    if summary.is_kubernetes {
        say!(
            "Then restart all API servers of Kubernetes. Their certificates, keys and encryption configuration are not in a snapshot."
        );
        say!(
            "If Quorate ran them, add --kubernetes to the start, with the same ranges as before. Kubernetes then has new keys: join the other machines again, restart all pods, and replace each file from `quorate kubeconfig`."
        );
    }
}

/// Advice for the operator about a file that cannot be used.
fn advice(error: &ImportError) -> &'static str {
    match error {
        ImportError::File(FileError::Io(error)) if error.kind() == ErrorKind::NotSeekable => {
            "The snapshot is read twice, so it cannot come from a pipe: save it to a file first"
        }
        ImportError::LongValue { .. } | ImportError::File(FileError::LongPage(_)) => {
            "Delete or shorten such values in etcd, compact its history, and take another backup"
        }
        ImportError::File(FileError::Io(_)) => {
            "Copy the file to another disk, or take another backup"
        }
        ImportError::File(FileError::Foreign) | ImportError::NoKeys => {
            "Name a file that `etcdctl snapshot save` wrote; unpack it first if it is compressed"
        }
        ImportError::File(FileError::CutOff { .. }) => {
            "Copy the file again from where it was made, or take another backup"
        }
        ImportError::NoHash => {
            "If `etcdctl snapshot save` wrote it, its end is missing: copy it again. If it is the database of a stopped etcd \
             (member/snap/db), add --skip-hash-check; the last changes before the stop may be missing there"
        }
        ImportError::WrongHash
        | ImportError::File(FileError::Damaged { .. })
        | ImportError::Record { .. }
        | ImportError::State(_) => {
            "Copy the file again from where it was made, or take another backup"
        }
    }
}

/// A path as a shell reads it.
fn quoted(path: &Path) -> String {
    let path = path.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+".contains(c);
    if path.chars().all(is_plain) {
        path
    } else {
        format!("'{}'", path.replace('\'', r"'\''"))
    }
}
