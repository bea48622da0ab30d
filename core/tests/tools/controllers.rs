//! The real controller-manager under a node. It skips a controller that lacks a flag, and says so
//! only in its log.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::ports::free_ports;
use crate::running::{eventually, quorate};
use crate::world::{Said, World};

const PROGRAM: &str = "kube-controller-manager";
/// The names of the controllers and the lines of the log are those of this version.
const VERSION: &str = "v1.34.";

/// Every controller that does not run, although upstream's default has it.
const OFF: &[&str] = &[
    // It lacks `--cluster-signing-*`: it would sign any name, so the node signs in its place.
    "certificatesigningrequest-signing-controller",
    // It lacks `--allocate-node-cidrs`: the seats have the pod subnets.
    "node-ipam-controller",
    // These need a cloud provider.
    "cloud-node-lifecycle-controller",
    "node-route-controller",
    "service-lb-controller",
    // Their feature gates are off by default.
    "device-taint-eviction-controller",
    "kube-apiserver-serving-clustertrustbundle-publisher-controller",
    "podcertificaterequest-cleaner-controller",
    "storage-version-migrator-controller",
    "storageversion-garbage-collector-controller",
];

/// The controller-manager of [`VERSION`]. The other programs of a control plane lie beside it.
pub(crate) fn find() -> Option<PathBuf> {
    let named = std::env::var_os("QUORATE_KUBERNETES_DIR").map(|it| Path::new(&it).join(PROGRAM));
    let program = named.or_else(|| crate::find(PROGRAM))?;
    output(Command::new(&program).arg("--version"))
        .contains(VERSION)
        .then_some(program)
}

fn output(command: &mut Command) -> String {
    Said::of(&command.output().expect("the program runs")).done()
}

/// The controllers that the log names in a line with one of these messages.
fn logged<'l>(log: &'l str, messages: &[&str]) -> BTreeSet<&'l str> {
    let lines = log
        .lines()
        .filter(|line| messages.iter().any(|it| line.contains(it)));
    lines
        .filter_map(|line| line.split_once(" controller=\"")?.1.split('"').next())
        .collect()
}

/// A free port whose successor is free too, for the balancer.
fn api_port() -> u16 {
    let mut pairs = std::iter::repeat_with(free_ports);
    pairs.find(|[first, second]| first + 1 == *second).unwrap()[0]
}

pub(crate) fn all_run_but_the_listed_ones(program: &Path) {
    let help = output(Command::new(program).arg("--help"));
    let listed = |title| -> BTreeSet<_> {
        let line = help
            .lines()
            .find_map(|line| line.trim().strip_prefix(title));
        line.unwrap()
            .split(" (")
            .next()
            .unwrap()
            .split(", ")
            .collect()
    };
    let all = &listed("All controllers: ") - &listed("Disabled-by-default controllers: ");

    let mut world = World::new();
    let socket = format!("unix:{}", world.path("socket").display());
    let mut command = world.command_at("a", &["start", "--kubernetes", "--pods", "no"], &socket);
    command.arg(format!("--api-port={}", api_port()));
    command
        .arg("--kubernetes-dir")
        .arg(program.parent().unwrap());
    world.spawn("a", command);
    world
        .ask("a", &["status", "--wait-ready", "--timeout", "5m"])
        .done();

    let (file, mut log) = (
        world.path(&format!("a/kubernetes/logs/{PROGRAM}.log")),
        String::new(),
    );
    eventually("each controller is started or skipped", || {
        log = fs::read_to_string(&file).unwrap_or_default();
        logged(
            &log,
            &["Started controller", "skipping", "Skipping", "disabled"],
        )
        .is_superset(&all)
    });
    let off = &all - &logged(&log, &["Started controller"]);
    assert_eq!(off, OFF.iter().copied().collect());
    token_secret_is_filled(&world);
}

/// The Secret gets a token, and the API server accepts the token.
fn token_secret_is_filled(world: &World) {
    let kubectl = |arguments: &[&str]| {
        output(
            quorate(&["kubectl", "--data-dir", "a"])
                .current_dir(world.path(""))
                .args(arguments),
        )
    };
    let create = |object: serde_json::Value| {
        fs::write(world.path("object.json"), object.to_string()).unwrap();
        kubectl(&["create", "--validate=false", "-ojson", "-fobject.json"])
    };
    kubectl(&["create", "serviceaccount", "robot"]);
    create(serde_json::json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"name": "key", "annotations": {"kubernetes.io/service-account.name": "robot"}},
    }));
    let mut token = String::new();
    eventually("the Secret has a token", || {
        let template = "--template={{with .data}}{{.token | base64decode}}{{end}}";
        token = kubectl(&["get", "secret", "key", template]);
        !token.is_empty()
    });
    let review = create(serde_json::json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token},
    }));
    assert!(
        review.contains("system:serviceaccount:default:robot"),
        "{review}"
    );
}
