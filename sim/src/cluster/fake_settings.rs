//! What fake programs make of further arguments and of the key of the Secrets.
//!
//! These invariants hold at all times, and a broken one is a panic of the node:
//!
//! * An argument that its program refuses reaches one member at most.
//! * The API servers of a cluster write Secrets with one key only.
//! * No API server writes with that key before all other control planes have run with it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use quorate::kubernetes::Kubernetes;
use quorate::kubernetes::host::Program;
use quorate::membership::MemberView;
use quorate::proto::admin::ConfigureRequest;
use quorate::proto::store::RolloutPhase;
use quorate::runtime;

use super::fake_files::{Files, flag};

/// Every program takes the first flag, and refuses the second one.
const FLAGS: [&str; 2] = ["--accepted", "--refused"];

/// What the programs of a world have been started with.
#[derive(Default)]
pub(super) struct Settings {
    /// The member that got each refused value.
    refused: BTreeMap<String, u64>,
    /// The keys with which the API servers of each member have started.
    readers: BTreeMap<u64, BTreeSet<String>>,
    /// The key with which the Secrets of each cluster and epoch are written.
    written: BTreeMap<(u64, u64), String>,
}

/// The key of an API server, and whether it writes with that key.
fn key(files: &Files) -> Option<(&str, bool)> {
    let (before, after) = files
        .of("--encryption-provider-config")
        .split_once(r#""secret":""#)?;
    Some((after.split('"').next()?, !before.contains("identity")))
}

impl Settings {
    /// Notes the start of a program. Fails if the program refuses an argument.
    pub(super) fn start(
        &mut self,
        program: Program,
        files: &Files,
        member: u64,
        view: &MemberView,
    ) -> io::Result<()> {
        let refused = flag(&files.arguments, FLAGS[1]);
        if !refused.is_empty() {
            let first = *self.refused.entry(refused.to_owned()).or_insert(member);
            assert_eq!(
                first, member,
                "a second member gets an argument that {program} refuses"
            );
            return Err(io::Error::other("unknown flag"));
        }
        if program != Program::ApiServer {
            return Ok(());
        }
        self.readers
            .entry(member)
            .or_default()
            .extend(key(files).map(|it| it.0.to_owned()));
        if let Some((key, true)) = key(files) {
            let first = self
                .written
                .entry((view.cluster.0, view.epoch.0))
                .or_insert_with(|| key.to_owned());
            assert_eq!(first, key, "the Secrets of an earlier key are lost");
            let mut readers = view.members.keys().filter_map(|it| self.readers.get(&it.0));
            assert!(
                readers.all(|it| it.contains(key)),
                "an API server cannot read new Secrets"
            );
        }
        Ok(())
    }
}

/// Checks that all changes have ended, and that a running program has their outcome.
pub(super) fn check(program: Program, files: &Files, view: &MemberView) -> Result<(), String> {
    let state = view.kubernetes.clone().unwrap_or_default();
    if let RolloutPhase::Forward | RolloutPhase::Back = state.rollout.unwrap_or_default().phase() {
        return Err("a rollout has not ended".to_owned());
    }
    let wanted = state.settings.unwrap_or_default().arguments;
    if flag(&files.arguments, FLAGS[0]) != flag(&wanted, &format!("{program}:{}", FLAGS[0])) {
        return Err(format!("{program} has other arguments than the cluster"));
    }
    if program == Program::ApiServer
        && state.encryption.is_some()
        && !key(files).is_some_and(|it| it.1)
    {
        return Err("an API server writes plain Secrets".to_owned());
    }
    Ok(())
}

/// Acts as an operator who sets an argument, undoes a change, or has the Secrets encrypted. Returns
/// the name of its count.
pub(super) async fn change(kubernetes: &Kubernetes) -> Option<&'static str> {
    let dice = runtime::random() % 8;
    if dice < 2 && kubernetes.secrets_key(false).await.is_err() {
        return kubernetes
            .secrets_key(true)
            .await
            .ok()
            .map(|_| "kubernetes-encryption-begun");
    }
    let state = kubernetes
        .configure(ConfigureRequest::default())
        .await
        .ok()?;
    let program =
        [Program::ApiServer, Program::Scheduler, Program::Proxy][runtime::random() as usize % 3];
    let mut settings = state.settings?;
    settings.arguments = vec![format!(
        "{program}:{}={}",
        FLAGS[dice as usize % 2],
        runtime::random()
    )];
    let request = ConfigureRequest {
        settings: Some(settings),
        step: state.rollout.map_or(0, |it| it.step),
        undo: dice == 2,
    };
    let after = kubernetes.configure(request.clone()).await.ok()?.rollout;
    let is_shown = request.undo || after.is_some_and(|it| it.step > request.step);
    assert!(is_shown, "the response to a change has the state before it");
    Some("kubernetes-settings-changed")
}
