//! Changes the settings of the cluster, one member at a time.
//!
//! The state has two settings: the cluster's, and those of the rollout, which only its listed
//! members use. The leader adds one member to the list, and waits until that member's programs have
//! accepted the settings. After the last member the two settings trade places. After a failure the
//! leader takes the members off the list again, the last one first.
//!
//! Each step is a compare-and-swap on the state, so a new leader goes on, and a deposed one changes
//! nothing. A member that is away gets no turn, and later finds settings that others have accepted.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;

use super::arguments::{self, Argument, ENCRYPTION};
use super::context::Context;
use super::error::Error::{self, NeedsOperator};
use super::host::Program;
use super::progress::{self, Responses};
use super::provision::propose;
use super::status::printable;
use crate::ids::NodeId;
use crate::membership::MemberView;
use crate::proto::admin::{ConfigureRequest, ConfigureResponse};
use crate::proto::store::kubernetes_change::Change;
use crate::proto::store::{Kubernetes, KubernetesSettings, Rollout, RolloutPhase, Seat};
use crate::runtime;
use crate::state::kubernetes::{check_name, check_settings};

const INTERVAL: Duration = Duration::from_secs(1);
/// How long a member's programs may take to accept the settings.
const TURN_TIMEOUT: Duration = Duration::from_secs(240);
/// How long a member may be away in its turn. The settings may be the cause.
const AWAY_TIMEOUT: Duration = Duration::from_secs(20);
/// The settings are twice in each member view.
const LARGEST_SETTINGS: usize = 16 << 10;
const LONGEST_FAILURE: usize = 800;

/// The programs for which the two settings differ.
pub(super) fn changed_programs(kubernetes: &Kubernetes) -> Vec<Program> {
    let new = kubernetes
        .rollout
        .as_ref()
        .and_then(|it| it.settings.as_ref());
    let (Some(old), Some(new)) = (&kubernetes.settings, new) else {
        return Vec::new();
    };
    let rest = |all: &KubernetesSettings| KubernetesSettings {
        arguments: Vec::new(),
        ..all.clone()
    };
    let differs = |program: &Program| {
        let is_rest_changed = match program {
            Program::ApiServer => rest(old) != rest(new),
            Program::ControllerManager | Program::Kubelet => {
                old.upstream_timers != new.upstream_timers
            }
            _ => false,
        };
        is_rest_changed
            || arguments::of(&old.arguments, *program).ne(arguments::of(&new.arguments, *program))
    };
    Program::ALL.into_iter().filter(differs).collect()
}

fn runs(seat: &Seat, program: Program) -> bool {
    match program {
        Program::ApiServer | Program::ControllerManager | Program::Scheduler => seat.api_minor != 0,
        _ => seat.kubelet_minor != 0,
    }
}

/// How long the leader has waited for the member whose turn it is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waited {
    pub(super) in_all: Duration,
    pub(super) for_response: Duration,
}

/// The rollout after its next step. `None` while it has to wait.
pub(super) fn next(view: &MemberView, responses: &Responses, waited: Waited) -> Option<Rollout> {
    let kubernetes = view.kubernetes.as_ref()?;
    let mut rollout = kubernetes.rollout.clone().filter(is_active)?;
    let turn = NodeId(rollout.turn);
    let failure = match responses
        .get(&turn)
        .filter(|it| it.rollout_step == rollout.step)
    {
        _ if rollout.turn == 0 => None,
        Some(response) if response.has_accepted => None,
        Some(response) if !response.failure.is_empty() => Some(response.failure.as_str()),
        _ if waited.for_response >= AWAY_TIMEOUT => Some("it does not respond"),
        _ if waited.in_all >= TURN_TIMEOUT => {
            Some("its programs do not become ready: see their logs")
        }
        _ => return None,
    };
    rollout.step += 1;
    if let (Some(failure), RolloutPhase::Forward) = (failure, rollout.phase()) {
        rollout.failure = format!(
            "{}: {}",
            view.name(turn),
            printable(failure, LONGEST_FAILURE)
        );
        rollout.set_phase(RolloutPhase::Back);
    }
    if rollout.phase() == RolloutPhase::Back {
        rollout.turn = rollout.members.pop().unwrap_or(0);
        if rollout.turn == 0 {
            rollout.set_phase(RolloutPhase::Undone);
        }
        return Some(rollout);
    }
    rollout.turn = next_member(kubernetes, &rollout.members, responses)?;
    if rollout.turn == 0 {
        rollout.members.clear();
        rollout.set_phase(RolloutPhase::Done);
    } else {
        rollout.members.push(rollout.turn);
    }
    Some(rollout)
}

/// The member that takes the new settings next, or 0 if none is left. `None` while all members that
/// could try the settings of a program are away.
fn next_member(kubernetes: &Kubernetes, done: &[u64], responses: &Responses) -> Option<u64> {
    let programs = changed_programs(kubernetes);
    let (done, left): (Vec<&Seat>, Vec<_>) = kubernetes
        .seats
        .iter()
        .partition(|it| done.contains(&it.node));
    let concerned = left
        .iter()
        .filter(|seat| programs.iter().any(|it| runs(seat, *it)));
    // An API server that is not ready comes first, so that the last ready one is not put at risk.
    let ranks = concerned.filter_map(|seat| {
        let is_ready = responses.get(&NodeId(seat.node))?.ready_epoch != 0;
        Some((seat.api_minor == 0, is_ready, seat.node))
    });
    let has = |seats: &[&Seat], program| seats.iter().any(|seat| runs(seat, program));
    let are_tried = programs
        .iter()
        .all(|it| has(&done, *it) || !has(&left, *it));
    ranks
        .min()
        .map(|(.., node)| node)
        .or(are_tried.then_some(0))
}

fn is_active(rollout: &Rollout) -> bool {
    matches!(rollout.phase(), RolloutPhase::Forward | RolloutPhase::Back)
}

/// Makes the steps of each rollout while this node leads.
pub(super) async fn run(context: Arc<Context>) {
    let (mut step, mut began, mut heard) = (0, runtime::now(), runtime::now());
    loop {
        runtime::sleep(INTERVAL).await;
        let view = context.view();
        let rollout = view.kubernetes.as_ref().and_then(|it| it.rollout.as_ref());
        let Some(rollout) = rollout.filter(|it| is_active(it) && context.node.replica().leads())
        else {
            step = 0;
            continue;
        };
        let responses = progress::gather(&context, view.members.keys().copied().collect()).await;
        let now = runtime::now();
        if step != rollout.step {
            (step, began, heard) = (rollout.step, now, now);
        } else if responses.contains_key(&NodeId(rollout.turn)) {
            heard = now;
        }
        let waited = Waited {
            in_all: now - began,
            for_response: now - heard,
        };
        if let Some(next) = next(&view, &responses, waited) {
            match propose(&context, Change::Rollout(next)).await {
                Ok(()) => {
                    tracing::info!(state = line(&context.view()), "a rollout has made a step");
                }
                Err(error) => tracing::debug!(%error, "a step of a rollout is repeated"),
            }
        }
    }
}

/// The line of `status` about a rollout that runs or has failed.
pub(super) fn line(view: &MemberView) -> Option<String> {
    let rollout = view.kubernetes.as_ref()?.rollout.as_ref()?;
    let (turn, failure) = (view.name(NodeId(rollout.turn)), &rollout.failure);
    Some(match rollout.phase() {
        RolloutPhase::Forward if rollout.turn == 0 => {
            "settings: a rollout waits for its first member".to_owned()
        }
        RolloutPhase::Forward => format!("settings: {turn} tries the new settings"),
        RolloutPhase::Back => "settings: the members return to the old settings".to_owned(),
        _ if failure.is_empty() => return None,
        _ => format!("settings: the last change was undone: it failed on {failure}"),
    })
}

/// Begins or undoes a rollout if the request says so, and describes the state.
pub(super) async fn configure(
    context: &Context,
    request: ConfigureRequest,
) -> Result<ConfigureResponse, Error> {
    if let Some(rollout) = requested(&context.node.newest_view(), request).map_err(NeedsOperator)? {
        let view = context.view();
        let old = view.kubernetes.as_ref().and_then(|it| it.settings.as_ref());
        if let (Some(old), Some(new), RolloutPhase::Forward) =
            (old, &rollout.settings, rollout.phase())
            && new.api_address != old.api_address
            && let Ok(address) = new.api_address.parse()
        {
            super::addons::commands::check_outside_pools(context, address).await?;
        }
        propose(context, Change::Rollout(rollout)).await?;
    }
    let view = context.node.newest_view();
    let kubernetes = view.kubernetes.clone().unwrap_or_default();
    Ok(ConfigureResponse {
        settings: kubernetes.settings,
        rollout: kubernetes.rollout,
        text: line(&view).unwrap_or_default(),
    })
}

/// The rollout after the operator's request. `None` if nothing changes.
pub(super) fn requested(
    view: &MemberView,
    request: ConfigureRequest,
) -> Result<Option<Rollout>, String> {
    let kubernetes = view
        .kubernetes
        .as_ref()
        .ok_or("Kubernetes has not started yet")?;
    let mut last = kubernetes.rollout.clone().unwrap_or_default();
    let is_stale = request.step != last.step;
    last.step += 1;
    let settings = match (request.undo, last.phase(), request.settings) {
        (false, _, None) | (true, RolloutPhase::Back, _) => return Ok(None),
        (true, RolloutPhase::Forward, _) => {
            last.set_phase(RolloutPhase::Back);
            return Ok(Some(Rollout { turn: 0, ..last }));
        }
        (true, RolloutPhase::Undone, _) => {
            return Ok(Some(Rollout {
                failure: String::new(),
                ..last
            }));
        }
        (true, RolloutPhase::Done, _) => last.settings.ok_or("the settings have never changed")?,
        _ if is_stale || is_active(&last) => {
            return Err(
                "another change is rolled out: wait for it, or run `quorate kubernetes set --undo`"
                    .to_owned(),
            );
        }
        (false, _, same) if same == kubernetes.settings => return Ok(None),
        (false, _, Some(settings)) => settings,
    };
    check(kubernetes, &settings)?;
    Ok(Some(Rollout {
        step: last.step,
        phase: RolloutPhase::Forward.into(),
        settings: Some(settings),
        ..Rollout::default()
    }))
}

fn check(kubernetes: &Kubernetes, settings: &KubernetesSettings) -> Result<(), String> {
    check_settings(kubernetes, settings)?;
    for argument in &settings.arguments {
        Argument::parse(argument)?;
    }
    for name in &settings.api_names {
        check_name(name)?;
        let has_it =
            |it: &Seat| it.api_minor == 0 && Ipv4Addr::from(it.address).to_string() == *name;
        if kubernetes.seats.iter().any(has_it) {
            return Err(format!(
                "{name} is the address of a worker, which could pose as the API"
            ));
        }
    }
    if kubernetes.encryption.is_some() && arguments::sets_encryption(&settings.arguments) {
        return Err(format!(
            "--{ENCRYPTION} would make the encrypted Secrets unreadable"
        ));
    }
    if settings.encoded_len() > LARGEST_SETTINGS {
        return Err(format!(
            "the settings have more than {LARGEST_SETTINGS} bytes"
        ));
    }
    Ok(())
}

/// Adds the names of this node's `--api-names` that the cluster lacks, once.
pub(super) async fn add_names(context: Arc<Context>) {
    let attempt = async || {
        let state = configure(&context, ConfigureRequest::default()).await?;
        let mut settings = state.settings.unwrap_or_default();
        let mut missing = context.local.options.api_names.clone();
        missing.retain(|name| !settings.api_names.contains(name));
        let is_complete = missing.is_empty();
        settings.api_names.extend(missing);
        let request = ConfigureRequest {
            step: state.rollout.map_or(0, |it| it.step),
            settings: Some(settings).filter(|_| !is_complete),
            undo: false,
        };
        configure(&context, request).await
    };
    while !context.local.options.api_names.is_empty()
        && let Err(error) = attempt().await
    {
        context.note("--api-names", Some(error.to_string()));
        runtime::sleep(INTERVAL).await;
    }
    context.note("--api-names", None);
}
