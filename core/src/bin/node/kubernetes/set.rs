//! `quorate kubernetes set`: shows and changes the settings that all members share.

use std::time::Duration;

use clap::Args;
use quorate::kubernetes::Argument;
use quorate::proto::admin::{ConfigureRequest, ConfigureResponse};
use quorate::proto::store::{KubernetesSettings, RolloutPhase};

use super::Timers;
use crate::commands::admin::client::{Client, call};
use crate::commands::admin::cluster::Target;
use crate::exit::{Exit, Failure};
use crate::print::say;

/// The long help of `quorate kubernetes set`.
pub(super) const ABOUT: &str = "\
Change the settings that all members share. Without a flag, show them.

One member after the other restarts the programs that the change concerns. If a program fails, no \
further member gets the change, the others return to the old settings, and the command fails with \
the program's message. The rollout goes on if the command is interrupted.

A file that an argument names must be on each machine. Every member can read the arguments.";

const INTERVAL: Duration = Duration::from_millis(500);

/// `quorate kubernetes set`
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    changes: Changes,
    /// Stop the present rollout, or take the last change back. After a failed change, remove its
    /// line from `status`
    #[arg(long, conflicts_with = "Changes")]
    undo: bool,
    /// Do not wait for the end of the rollout
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Default, PartialEq, Args)]
struct Changes {
    /// A further argument, as in kubelet:--max-pods=200. It replaces earlier values of its flag
    #[arg(long, value_name = "PROGRAM:--FLAG=VALUE")]
    arg: Vec<String>,
    /// Remove a further argument
    #[arg(long, value_name = "PROGRAM:--FLAG")]
    remove_arg: Vec<String>,
    /// All further names and addresses of the API servers, separated by commas; "" for none
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    api_names: Option<Vec<String>>,
    /// The address that follows a ready API server. An empty one removes it.
    #[arg(long, value_name = "IP")]
    api_address: Option<String>,
    /// How soon the pods of a failed machine move
    #[arg(long, value_enum)]
    kubernetes_timers: Option<Timers>,
}

impl Changes {
    fn apply(&self, mut settings: KubernetesSettings) -> Result<KubernetesSettings, String> {
        for typed in self.remove_arg.iter().chain(&self.arg) {
            let (argument, before) = (Argument::parse(typed)?, settings.arguments.len());
            settings.arguments.retain(|it| !argument.has_flag_of(it));
            if settings.arguments.len() == before && !self.arg.contains(typed) {
                return Err(format!("the cluster has no argument {typed}"));
            }
        }
        settings.arguments.extend_from_slice(&self.arg);
        // In a fixed order, so that a repeated command restarts nothing.
        settings
            .arguments
            .sort_by(|one, other| one.split('=').next().cmp(&other.split('=').next()));
        if let Some(address) = &self.api_address {
            settings.api_address.clone_from(address);
        }
        if let Some(names) = &self.api_names {
            settings.api_names = names.iter().filter(|it| !it.is_empty()).cloned().collect();
        }
        if let Some(timers) = self.kubernetes_timers {
            settings.upstream_timers = timers == Timers::Upstream;
        }
        Ok(settings)
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    call(&arguments.target.data_dir, async |mut node| {
        let mut state = ask(&mut node, ConfigureRequest::default()).await?;
        if arguments.undo || arguments.changes != Changes::default() {
            let step = state.rollout.map_or(0, |it| it.step);
            let settings = arguments.changes.apply(state.settings.unwrap_or_default());
            let settings = Some(settings.map_err(|error| Failure::new(Exit::Usage, error))?);
            let request = ConfigureRequest {
                step,
                settings: settings.clone(),
                undo: arguments.undo,
            };
            state = ask(&mut node, request).await?;
            if !arguments.no_wait {
                state = wait(&mut node, state).await?;
                let has_failed = match arguments.undo {
                    true => !state.text.is_empty(),
                    false => state.settings != settings,
                };
                if has_failed {
                    let line = state.text.strip_prefix("settings: ");
                    return Err(Failure::new(
                        Exit::Failed,
                        line.unwrap_or("the change was undone"),
                    ));
                }
            }
        }
        show(state);
        Ok(())
    })
}

async fn ask(node: &mut Client, request: ConfigureRequest) -> Result<ConfigureResponse, Failure> {
    Ok(node.configure_kubernetes(request).await?.into_inner())
}

/// Prints each step until the rollout has ended.
async fn wait(
    node: &mut Client,
    mut state: ConfigureResponse,
) -> Result<ConfigureResponse, Failure> {
    let mut shown = String::new();
    while let RolloutPhase::Forward | RolloutPhase::Back =
        state.rollout.get_or_insert_default().phase()
    {
        if shown != state.text {
            shown = state.text;
            say!("{shown}");
        }
        tokio::time::sleep(INTERVAL).await;
        state = ask(node, ConfigureRequest::default()).await?;
    }
    Ok(state)
}

fn show(state: ConfigureResponse) {
    let settings = state.settings.unwrap_or_default();
    let network = if settings.foreign_network {
        "none"
    } else {
        "bridge"
    };
    let timers = if settings.upstream_timers {
        "upstream"
    } else {
        "fast"
    };
    say!(
        "pod-range: {}\nservice-range: {}",
        settings.pod_range,
        settings.service_range
    );
    say!("pod-network: {network}\nkubernetes-timers: {timers}");
    say!("api-address: {}", settings.api_address);
    say!("api-names: {}", settings.api_names.join(","));
    for argument in settings.arguments {
        say!("arg: {argument}");
    }
    if !state.text.is_empty() {
        say!("{}", state.text);
    }
}
