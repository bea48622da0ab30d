//! `quorate recover`: continues with one survivor of a lost quorum.

use crate::commands::admin::cluster::{Target, span};
use crate::exit::{Exit, Failure};
use crate::print::say;
use clap::Args;
use quorate::ids::Revision;
use quorate::node::NodeError;
use quorate::node::recover::{
    Extent, Heard, OtherMember, RecoverError, StoppedNode, Survivor, judge,
};
use quorate::runtime;
use quorate::storage::data_dir::{Directory, Unfit};
use quorate::storage::file_names::LogFile;
use quorate::storage::staging::before_recovery;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The long help of `quorate recover`.
pub(crate) const ABOUT: &str = "\
Continue with this node's copy of the data when most voters are lost for good.

Stop the node first. Without --yes nothing is changed: the command prints how far this copy \
goes, asks the other members that still run, and says whether it would recover. Run it on every \
survivor. Recover the one with the highest term and index, pass what the others printed with \
--other, and name the members whose data are lost for good with --lost.

With --yes the command starts a new epoch of the cluster with this node as the only member. It \
needs free disk space for a second state, and keeps the old files in a subdirectory. The \
revision jumps to the time in microseconds since 1970, and everything before is compacted, so that \
watchers list again. The command prints the line with which the others come back, when their data \
directories have been moved aside.

Acknowledged writes that never reached this node are lost. So are those behind damage in \
its log: the command names the damage, and then needs --accept-loss. An old majority that does not \
reach this node keeps serving its own clients, so make sure that the others are down. They can never \
mix with the new cluster.";

/// `quorate recover`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// The position that `quorate recover` showed on another survivor. AGE says how long ago its
    /// copy was last written, as in 90s or 5m.
    #[arg(long, value_name = "NAME=TERM:INDEX[@AGE]", value_parser = other)]
    other: Vec<Other>,
    /// A member whose data are lost for good. Every other member that held data has to answer, or
    /// to be named here or with --other.
    #[arg(long, value_name = "NAME")]
    lost: Vec<String>,
    /// The name of this machine's node. Needed only when the directory has lost all files that say
    /// it.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Begin at this revision instead of that of the clock. It must be above every revision that a
    /// client has seen.
    #[arg(long, value_name = "N")]
    revision: Option<i64>,
    /// Recover although the log is damaged. The entries behind the damage are dropped.
    #[arg(long)]
    accept_loss: bool,

    /// Recover now. Without this flag nothing is changed.
    #[arg(long)]
    yes: bool,
}

/// The position of a survivor on another machine.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Other {
    name: String,
    extent: Extent,
    age: Option<Duration>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let data_dir = &arguments.target.data_dir;
    quorate_cli::block_on(async {
        let directory = Directory::new(runtime::disk(), data_dir.clone());
        let stopped = StoppedNode::examine(directory, arguments.name.as_deref());
        let mut stopped = stopped.map_err(refusal)?;
        let heard = stopped.ask_others().await.map_err(refusal)?;
        show(stopped.survivor(), &heard, &arguments.other, data_dir);
        let loss = stopped.loss();
        if let Some(loss) = &loss {
            say!(
                "\nWARNING: {loss} Another survivor, a backup or a repair of the disk may have more."
            );
        }
        if let Some(unfit) = stopped.survivor().record.unfit {
            say!("\nWARNING: {}", warning(unfit));
        }
        let now = stopped.check_clock().map_err(refusal)?;
        let others = arguments.other.iter();
        let others: Vec<_> = others
            .map(|other| (other.name.clone(), other.extent))
            .collect();
        judge(stopped.survivor(), &heard, &others, &arguments.lost).map_err(refusal)?;
        stopped.check_room().map_err(refusal)?;
        let chosen = arguments.revision.map(Revision);
        stopped.check_revision(chosen).map_err(refusal)?;
        if !arguments.yes {
            say!("\nThis machine's clock shows {now}. If that is wrong, set it first.");
            say!(
                "Nothing was changed. To recover with this copy, run the same command with --yes{}.",
                if loss.is_some() { " --accept-loss" } else { "" }
            );
            return Ok(());
        }
        if loss.is_some() && !arguments.accept_loss {
            let why = "the log is damaged, and nothing was changed. To drop what is behind the damage, add --accept-loss";
            return Err(Failure::new(Exit::Refused, why));
        }
        let recovered = stopped.recover(chosen).map_err(refusal)?;
        let kept = before_recovery(data_dir, recovered.epoch);
        say!(
            "\nThe old files are in {}. They hold all old data: delete them when the cluster works again.",
            kept.display()
        );
        say!(
            "This node is the only member of epoch {}; the revision is {}.",
            recovered.epoch,
            recovered.revision
        );
        if recovered.repaired {
            say!(
                "state.db had damaged pages and was written anew. A damaged value is reported when it is read. A damaged name of a key is not, so compare the keys with a backup."
            );
        }
        if recovered.new_authority {
            say!(
                "The signing key was not here, so the cluster has a new certificate authority. Clients need new files from `quorate client-cert`."
            );
        }
        if recovered.line.kubernetes.is_some() {
            say!(
                "Kubernetes comes back with this node, and deletes the Nodes of the other members until they have joined again. If their disks are not safe, run `quorate rotate-kubernetes-keys`."
            );
        }
        say!(
            "Start its service, or run `quorate start --existing`. Then, on each of the others, move the data directory aside and run:\n"
        );
        say!("quorate join {}", recovered.line.encode());
        say!("\nThe line is good until {}.", recovered.expires);
        Ok(())
    })
}

/// What a recovery from a directory with this mark costs.
fn warning(unfit: Unfit) -> &'static str {
    match unfit {
        Unfit::Outdated => {
            "This directory is marked as unfit: it is damaged, or was put back to an older state. The writes that it lacks are lost if you recover here."
        }
        Unfit::SecondCopy => {
            "This directory is marked as unfit: it is a second copy of a member. The writes since it was copied are lost if you recover here."
        }
        Unfit::Diverged | Unfit::Differs => {
            "This directory is marked as unfit: it differs from the other members. The writes that only they have are lost if you recover here."
        }
    }
}

fn show(survivor: &Survivor, heard: &[Heard], given: &[Other], data_dir: &Path) {
    let Extent { term, index } = survivor.extent;
    let age = last_written(data_dir);
    let row = |name: &str, term: &str, index: &str, rest: &str| {
        say!("{name:20}  {term:>6}  {index:>10}  {rest}");
    };
    row("NODE", "TERM", "INDEX", "");
    let here = format!(
        "here: revision {}, last written {}",
        survivor.revision,
        age.map_or_else(|| "unknown".to_owned(), ago)
    );
    row(
        &survivor.record.name,
        &term.to_string(),
        &index.to_string(),
        &here,
    );
    for OtherMember { node, name, .. } in &survivor.others {
        let response = heard.iter().find(|heard| heard.node == *node);
        let told = given.iter().find(|given| given.name == *name);
        match (response.map(|heard| heard.extent), told) {
            (Some(Some(extent)), _) => row(
                name,
                &extent.term.to_string(),
                &extent.index.to_string(),
                "answers: it runs",
            ),
            (Some(None), _) => row(name, "-", "-", "answers without a position"),
            (None, Some(given)) => row(
                name,
                &given.extent.term.to_string(),
                &given.extent.index.to_string(),
                &given.age.map_or_else(
                    || "as you said".to_owned(),
                    |age| format!("as you said: last written {}", ago(age)),
                ),
            ),
            (None, None) => row(name, "?", "?", "does not answer"),
        }
    }
    if !survivor.holds_signer {
        say!(
            "This node does not hold the cluster's signing key. A recovery would create a new certificate authority."
        );
    }
    let age = age.map_or_else(String::new, |age| format!("@{}s", age.as_secs()));
    let name = &survivor.record.name;
    say!(
        "\nFor `quorate recover` on the other survivors, this copy is --other {name}={term}:{index}{age}"
    );
}

fn last_written(data_dir: &Path) -> Option<Duration> {
    let written = fs::read_dir(data_dir).ok()?.flatten().filter_map(|entry| {
        LogFile::of(entry.file_name().to_str()?)?;
        entry.metadata().ok()?.modified().ok()
    });
    SystemTime::now().duration_since(written.max()?).ok()
}

fn ago(span: Duration) -> String {
    match span.as_secs() {
        seconds @ 0..120 => format!("{seconds} s ago"),
        seconds @ 120..7_200 => format!("{} min ago", seconds / 60),
        seconds => format!("{} h ago", seconds / 3_600),
    }
}

fn other(typed: &str) -> Result<Other, String> {
    let parsed = || {
        let (name, rest) = typed.rsplit_once('=')?;
        let (extent, age) = match rest.split_once('@') {
            Some((extent, age)) => (extent, Some(span(age).ok()?)),
            None => (rest, None),
        };
        let (term, index) = extent.split_once(':')?;
        let (term, index) = (term.parse().ok()?, index.parse().ok()?);
        (!name.is_empty()).then(|| Other {
            name: name.to_owned(),
            extent: Extent { term, index },
            age,
        })
    };
    parsed().ok_or_else(|| {
        format!("{typed:?} is not NAME=TERM:INDEX or NAME=TERM:INDEX@AGE, as in b=7:1234@90s")
    })
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the shape that map_err wants"
)]
fn refusal(error: RecoverError) -> Failure {
    let exit = match &error {
        RecoverError::Older { .. }
        | RecoverError::Removed
        | RecoverError::Flawed(_)
        | RecoverError::Superseded(_)
        | RecoverError::Refused(_)
        | RecoverError::Unknown(_)
        | RecoverError::Nameless(_)
        | RecoverError::Alive { .. }
        | RecoverError::CannotReturn { .. } => Exit::Refused,
        RecoverError::Node(NodeError::Rejected(_) | NodeError::Jump(_)) => Exit::Failed,
        RecoverError::Node(_)
        | RecoverError::NoRoom { .. }
        | RecoverError::NoData(_)
        | RecoverError::NoCluster { .. }
        | RecoverError::Hole { .. } => Exit::DataDirectory,
    };
    Failure::new(exit, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_another_survivor_showed_is_read() {
        let with = |age| Other {
            name: "b".to_owned(),
            extent: Extent { term: 7, index: 12 },
            age,
        };
        assert_eq!(other("b=7:12"), Ok(with(None)));
        assert_eq!(other("b=7:12@5m"), Ok(with(Some(Duration::from_secs(300)))));
        for typed in [
            "", "b", "b=7", "=7:12", "b=x:1", "b=1:-1", "b=7:12@", "b=7:12@5",
        ] {
            assert!(other(typed).is_err(), "{typed}");
        }
    }
}
