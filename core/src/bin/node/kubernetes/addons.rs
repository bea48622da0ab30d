//! `quorate enable` and `quorate disable`.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use quorate::kubernetes::addons::{Condition, Health, catalog};
use quorate::proto::admin::{AddonAction, AddonRequest};
use serde_json::Value;
use tonic::Code;

use super::commands::status;
use super::network::{Assigned, addresses};
use crate::commands::admin::client::{Client, call};
use crate::commands::admin::cluster::Target;
use crate::commands::admin::cluster::span;
use crate::exit::{Context, Exit, Failure};
use crate::print::say;

/// The long help of `quorate enable`.
pub(crate) const ABOUT_ENABLE: &str = "\
Add an add-on to Kubernetes or update it, and wait until it is ready.

  storage              volumes in a directory of one machine (local-path provisioner)
  metrics              `kubectl top` and autoscaling (metrics-server)
  ingress              Ingresses (Traefik)
  load-balancer RANGE  addresses for Services of the type LoadBalancer (MetalLB)
  network-policy       enforces NetworkPolicies (kube-router)
  FILE                 a manifest of your own: shop.yaml becomes the add-on shop

The cluster keeps the manifest applied, and deletes the objects that an update leaves out. To \
change a built-in add-on, save its --print as NAME.yaml, edit the file, and enable it.";

/// The long help of `quorate disable`.
pub(crate) const ABOUT_DISABLE: &str = "\
Remove an add-on, and delete its objects.

Namespaces, volumes, claims and definitions of custom resources stay, because they may hold data.";

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// `quorate enable`
#[derive(Debug, Args)]
pub(crate) struct EnableArguments {
    /// One of storage, metrics, ingress, load-balancer, network-policy, or a file.
    #[arg(value_name = "ADDON", required_unless_present = "images")]
    addon: Option<String>,
    /// For load-balancer: free addresses of the machines' network, as FIRST-LAST or ADDRESS/BITS.
    #[arg(required_if_eq("addon", "load-balancer"))]
    range: Option<String>,
    /// Only print the manifest.
    #[arg(long)]
    print: bool,
    /// Only print the images of all built-in add-ons.
    #[arg(long, conflicts_with_all = ["addon", "print"])]
    images: bool,
    #[command(flatten)]
    common: Common,
}

/// `quorate disable`
#[derive(Debug, Args)]
pub(crate) struct DisableArguments {
    /// The name that `quorate status` shows, or the file.
    #[arg(value_name = "ADDON")]
    addon: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
struct Common {
    /// Return as soon as the cluster has stored the change.
    #[arg(long)]
    no_wait: bool,
    /// How long to wait. The cluster goes on afterwards.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = span)]
    timeout: Duration,
    #[command(flatten)]
    target: Target,
}

/// The name of the add-on that a word means.
fn name_of(typed: &str) -> String {
    let file = typed
        .rsplit('/')
        .next()
        .unwrap_or(typed)
        .to_lowercase()
        .replace('_', "-");
    let stem = [".yaml", ".yml", ".json"]
        .iter()
        .find_map(|end| file.strip_suffix(end));
    stem.unwrap_or(&file).to_owned()
}

/// Checks that a range is in a network of this machine. ARP reaches no further.
fn check_on_link(typed: &str) -> Result<(), Failure> {
    // The node words the error about a wrong form.
    let Some(range) = catalog::read_range(typed) else {
        return Ok(());
    };
    let has_it = |it: Assigned| {
        it.address & it.mask < *range.start() && *range.end() < it.address | !it.mask
    };
    if addresses().any(has_it) {
        return Ok(());
    }
    let message = format!(
        "{typed} is not among the host addresses of this machine's networks. If a router sends them here, add --print, save the output as load-balancer.yaml, and enable that file"
    );
    Err(Failure::new(Exit::Usage, message))
}

/// `quorate enable`
pub(crate) fn enable(arguments: &EnableArguments) -> Result<(), Failure> {
    let Some(typed) = &arguments.addon else {
        catalog::images().for_each(|image| say!("{image}"));
        return Ok(());
    };
    if arguments.range.is_some() && typed != "load-balancer" {
        return Err(Failure::new(
            Exit::Usage,
            "enable one add-on at a time: only load-balancer has an argument",
        ));
    }
    if let Some(ranges) = arguments.range.as_ref().filter(|_| !arguments.print) {
        ranges.split(',').try_for_each(check_on_link)?;
    }
    let names = catalog::BUILT_IN.map(|(name, _)| name);
    let manifest = match names.contains(&typed.as_str()) {
        true => None,
        // Two pipes would have one name, and the second manifest would replace the first.
        false if Path::new(typed).is_file() && !typed.starts_with("/dev/") => {
            Some(std::fs::read_to_string(typed).context(Exit::Usage, typed)?)
        }
        false => {
            let message = format!("{typed} is neither a file nor one of {}", names.join(", "));
            return Err(Failure::new(Exit::Usage, message));
        }
    };
    let action = if arguments.print {
        AddonAction::Print
    } else {
        AddonAction::Enable
    };
    let request = AddonRequest {
        action: action.into(),
        name: name_of(typed),
        manifest,
        addresses: arguments.range.clone().unwrap_or_default(),
    };
    perform(&arguments.common, &request)
}

/// `quorate disable`
pub(crate) fn disable(arguments: &DisableArguments) -> Result<(), Failure> {
    let request = AddonRequest {
        action: AddonAction::Disable.into(),
        name: name_of(&arguments.addon),
        ..AddonRequest::default()
    };
    perform(&arguments.common, &request)
}

fn perform(common: &Common, request: &AddonRequest) -> Result<(), Failure> {
    let mut wait = Wait {
        began: Instant::now(),
        timeout: common.timeout,
        said: String::new(),
    };
    call(&common.target.data_dir, async |mut node| {
        let text = loop {
            match node.change_addon(request.clone()).await {
                Ok(done) => break done.into_inner().text,
                Err(error)
                    if error.code() == Code::Unavailable && status(&mut node).await.is_some() =>
                {
                    wait.pause(error.message()).await?;
                }
                Err(error) => return Err(error.into()),
            }
        };
        if !text.is_empty() {
            say!("{}", text.trim_end());
        }
        if common.no_wait || request.action() == AddonAction::Print {
            return Ok(());
        }
        follow(&mut node, request, wait).await
    })
}

/// Waits until `status` shows that the request has had its effect.
async fn follow(node: &mut Client, request: &AddonRequest, mut wait: Wait) -> Result<(), Failure> {
    let (name, enables) = (&request.name, request.action() == AddonAction::Enable);
    loop {
        let Some(all) = addons(node).await else {
            wait.pause("the API does not respond").await?;
            continue;
        };
        let own = all.into_iter().find(|it| it.name == *name);
        let outcome = match own.map(|it| (it.condition, it.detail)) {
            Some((Condition::Pending | Condition::NotReady, why)) => {
                wait.pause(&why).await?;
                continue;
            }
            Some((Condition::Failed, why)) => Err(format!(
                "{why}\n       The other objects are applied, and the cluster tries again. `quorate status` shows the outcome"
            )),
            Some((Condition::Ready, remark)) if enables && remark.is_empty() => {
                Ok("ready".to_owned())
            }
            Some((Condition::Ready, remark)) if enables => Ok(format!("ready: {remark}")),
            None if !enables => Ok("disabled".to_owned()),
            _ => Err("another command has changed the add-on meanwhile".to_owned()),
        };
        say!("{name} is {}", outcome.context(Exit::Failed, name)?);
        return Ok(());
    }
}

async fn addons(node: &mut Client) -> Option<Vec<Health>> {
    let mut state: Value = serde_json::from_str(&status(node).await?.json).ok()?;
    serde_json::from_value(state.get_mut("addons")?.take()).ok()
}

/// A wait that prints each new reason.
struct Wait {
    began: Instant,
    timeout: Duration,
    said: String,
}

impl Wait {
    async fn pause(&mut self, reason: &str) -> Result<(), Failure> {
        if self.began.elapsed() >= self.timeout {
            return Err(reason).context(Exit::Failed, "not done in time");
        }
        if self.said != reason {
            eprintln!("waiting: {reason}");
            reason.clone_into(&mut self.said);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
