//! `quorate rotate-ca`: replaces the cluster's certificate authorities.

use std::time::Duration;

use clap::Args;
use quorate::proto::admin::{RemoveNodeRequest, RotateCaRequest};

use super::client::{Client, call};
use super::cluster::{Target, done, span};
use crate::exit::Failure;
use crate::print::say;

/// The long help of `quorate rotate-ca`.
pub(crate) const ABOUT: &str = "\
Replace the cluster's certificate authorities while it serves.

All members learn to trust the new CA, renew their certificates, and drop the old CA. The command \
returns then. Clients have a grace period to get new files from `quorate client-cert` and to \
connect with them. Open join lines end. `quorate status` shows where the rotation is, and any \
leader continues it.

The rotation waits for every member. --skip removes an absent member from the cluster, so it \
needs a new join line.

After a theft, first remove the stolen node, whose own key is not replaced. Then use --now. The \
command may be repeated, to keep waiting or to shorten the grace period. Certificates of \
--cert-file and --trusted-ca-file, and the keys of --auth-token jwt, are yours to replace.";

/// `quorate rotate-ca`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    /// How long clients of the old CA are still served: a number with s, m, h or d behind it
    /// [default: 24h]
    #[arg(long, value_parser = span, value_name = "SPAN")]
    grace: Option<Duration>,
    /// Give clients no time, as after a theft.
    #[arg(long, conflicts_with = "grace")]
    now: bool,
    /// Remove this absent member, so that the rotation does not wait for it.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    skip: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    for name in &arguments.skip {
        let request = RemoveNodeRequest {
            node: name.clone(),
            force: true,
            strict: false,
        };
        call(&arguments.target.data_dir, async |mut node| {
            Ok(node.remove_node(request).await?)
        })?;
        say!("{name} is removed. It needs a new line from `quorate add-node` to come back.");
    }
    let grace = arguments.now.then_some(Duration::ZERO).or(arguments.grace);
    let request = RotateCaRequest {
        grace_ms: grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX)),
    };
    done(&arguments.target, async |mut node: Client| {
        Ok(node.rotate_ca(request).await?.into_inner())
    })?;
    crate::kubernetes::commands::advise(&arguments.target, true);
    Ok(())
}
