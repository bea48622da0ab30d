//! `quorate reset`: removes a stopped node from its machine.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate::join::identity_files::IdentityFiles;
use quorate::runtime;
use quorate::storage::data_dir::KUBERNETES;
use quorate::storage::file_names::{IDENTITY, LOCK, is_ours};

use crate::commands::admin::cluster::Target;
use crate::exit::{Context, Exit, Failure};
use crate::kubernetes::remains;
use crate::machine::installed;
use crate::machine::mounts::{entries, remove_tree};
use crate::print::say;

/// The long help of `quorate reset`.
pub(crate) const ABOUT: &str = "\
Delete this machine's node with its data, keys, pods, volumes and images.

The node must be stopped. The command also removes the mounts, links, routes and rules of pods, \
and fetched programs. Your settings stay, and so does the content of volumes that are only mounted \
here. Without --yes it only says what it would delete.

The other members are not told. If the cluster goes on, run `quorate leave` first.";

/// `quorate reset`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// Do it. This cannot be undone.
    #[arg(long)]
    yes: bool,
    /// Remove this machine's pods although the data directory has no trace of them.
    #[arg(long)]
    pods: bool,
}

/// `quorate reset`
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let data_dir = &arguments.target.data_dir;
    let (shown, kubernetes) = (data_dir.display(), data_dir.join(KUBERNETES));
    let has_files = !own_files(data_dir)?.is_empty();
    let has_pods = arguments.pods || remains::has_run_pods(&kubernetes);
    let kept = IdentityFiles::new(runtime::disk(), data_dir)
        .read()
        .ok()
        .flatten();
    let has_peers = kept.is_some_and(|kept| kept.view.members.len() > 1);
    if !arguments.yes {
        say!("A reset deletes the node in {shown}, with all its data and keys.");
        say!("Snapshots of a Kubernetes need the file in kubernetes/secrets-keys: keep a copy.");
        if has_pods {
            say!(
                "It ends all pods, and deletes their images, their volumes on this machine, and {}.",
                remains::FOLDERS.join(", ")
            );
        }
        if has_peers {
            say!(
                "This node is still a member. Run `{} leave` first, or the others may lose their quorum.",
                installed::command()
            );
        }
        say!("Nothing was changed. Add --yes to do it.");
        return Ok(());
    }
    let lock = has_files.then(|| runtime::disk().lock(&data_dir.join(LOCK)));
    let _lock = lock.transpose().map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Failure::new(
            Exit::InUse,
            format!("a node runs on {shown}: stop it first"),
        ),
        _ => Failure::new(Exit::DataDirectory, format!("{shown}: {error}")),
    })?;
    if has_pods {
        remains::remove(&kubernetes)?;
    }
    for file in own_files(data_dir)? {
        remove_tree(&file).context(Exit::Failed, file.display())?;
    }
    let _may_be_a_mount_point = std::fs::remove_dir(data_dir);
    for file in entries(data_dir) {
        say!(
            "{} is kept, because no node has created it.",
            file.display()
        );
    }
    say!("No node is left in {shown}.");
    if has_peers {
        say!(
            "If its cluster still lists it, run `{} remove-node NAME --force` on a member.",
            installed::command()
        );
    }
    Ok(())
}

/// The node's entries of the directory. Those that show it to be a node's come last, so that a
/// reset can be repeated after a failure.
fn own_files(data_dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    if let Err(error) = std::fs::read_dir(data_dir)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error).context(Exit::DataDirectory, data_dir.display());
    }
    let is_own = |name: &str| is_ours(name) || name == KUBERNETES;
    let all = entries(data_dir).filter(|it| !it.ends_with("lost+found"));
    let (mut own, foreign): (Vec<_>, Vec<_>) = all.partition(|it| {
        it.file_name()
            .and_then(|it| it.to_str())
            .is_some_and(is_own)
    });
    let is_mark = |it: &PathBuf| {
        it.to_string_lossy().ends_with(IDENTITY)
            || it.ends_with(LOCK) && it.is_file() && foreign.is_empty()
    };
    let is_fetched =
        |it: &PathBuf| it.ends_with(KUBERNETES) && entries(it).all(|it| it.ends_with("bin"));
    if own.iter().any(is_mark) || own.is_empty() || foreign.is_empty() && own.iter().all(is_fetched)
    {
        own.sort_by_key(is_mark);
        return Ok(own);
    }
    Err("it is no data directory, so nothing was deleted")
        .context(Exit::DataDirectory, data_dir.display())
}
