//! Makes the same random calls to a real etcd and to ours, and compares every answer except for ids
//! and terms. Ours is the API over a state without Raft, the shipped binary as a process, or a
//! cluster of three such processes that are asked in turn.
//!
//! `QUORATE_ETCD` names the binary of etcd; otherwise it is `etcd` from the PATH. Without one
//! nothing is compared, and the tests are reported as ignored and not as passed. That is why this
//! file has its own test harness.
//!
//! | file | what it compares |
//! |---|---|
//! | `kv` | the KV service |
//! | `forms` | the same requests as JSON, and ranges as streams |
//! | `changes` | several clients that write, hold leases and watch; `streams` has their watchers |
//! | `queues` | Lock and Election |
//! | `users` | Auth: what each user may do while users, roles and rights change |
//! | `operators` | Maintenance and Cluster |
//! | `tour` | the commands of `core/docs/tour.md` in the real `etcdctl` |
//! | `moving` | a keyspace that moves by snapshots between etcd and ours |
//!
//! `pair` makes each call to both, and `server` starts processes. Calls follow from fixed seeds.
//! Where ours differs from etcd on purpose, the file that compares says so.
//!
//! The real `etcdctl`, from `QUORATE_ETCDCTL` or the PATH, also runs the tour, and
//! must print the same for three nodes, formed as in the tour, as for a real etcd.
//!
//! With `etcdutl` too, from `QUORATE_ETCDUTL` or the PATH, a keyspace moves from a real etcd to
//! ours and back by snapshots.
#![allow(
    clippy::disallowed_methods,
    reason = "these tests run real processes on real files"
)]
#![allow(
    clippy::unwrap_used,
    reason = "what is unwrapped outside of a test function is unwrapped for one"
)]

mod changes;
#[path = "../dialling/mod.rs"]
mod dialling;
mod forms;
mod kv;
#[path = "../etcd/local.rs"]
#[allow(
    dead_code,
    reason = "shared with the tests of the API, which use more of it"
)]
mod local;
mod moving;
mod operators;
mod pair;
#[path = "../ports/mod.rs"]
mod ports;
mod queues;
#[path = "../running/mod.rs"]
mod running;
mod server;
mod streams;
mod tour;
mod users;
#[path = "../members/world.rs"]
#[allow(
    dead_code,
    reason = "shared with the tests of members, which use more of it"
)]
mod world;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use futures_util::future::LocalBoxFuture;
use libtest_mimic::{Arguments, Failed, Trial};
use local::Served;
use moving::Etcd;
use pair::Pair;
use proptest::strategy::{Strategy, ValueTree as _};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use server::Server;
use world::World;

/// Makes the calls of a seed to both stores.
type Program = for<'p> fn(&'p mut Pair, u8) -> LocalBoxFuture<'p, Result<(), Failed>>;

const PROGRAMS: [(&str, Program); 6] = [
    ("requests", |pair, seed| Box::pin(kv::compare(pair, seed))),
    ("forms", |pair, seed| Box::pin(forms::compare(pair, seed))),
    ("changes", |pair, seed| {
        Box::pin(changes::compare(pair, seed))
    }),
    ("queues", |pair, seed| Box::pin(queues::compare(pair, seed))),
    ("users", |pair, seed| Box::pin(users::compare(pair, seed))),
    ("operators", |pair, seed| {
        Box::pin(operators::compare(pair, seed))
    }),
];

/// Needs a whole node, because the API over a bare state has no clock for leases.
const EXPIRIES: (&str, Program) = ("expiries", |pair, seed| {
    Box::pin(changes::expire(pair, seed))
});

/// The seeds with which each program runs against the API, the binary and a cluster.
const SEEDS: [(Ours, &[u8]); 3] = [
    (Ours::Api, &[1, 2, 3, 4]),
    (Ours::Binary, &[5]),
    (Ours::Cluster, &[6]),
];

const FORCED: &str = "an ignored test was forced to run without what it compares with";

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let etcd = find("QUORATE_ETCD", "etcd").filter(|etcd| is_the_measure(etcd));
    match &etcd {
        Some(path) => eprintln!("comparing with {}", path.display()),
        None => eprintln!(
            "NOT COMPARED WITH A REAL ETCD: none of version 3.7 is in the PATH. Build one (go.etcd.io/etcd/server/v3) or name it in QUORATE_ETCD."
        ),
    }
    let mut trials = Vec::new();
    let programs = PROGRAMS.map(|program| (program, &SEEDS[..]));
    for ((name, program), seeds) in programs.into_iter().chain([(EXPIRIES, &SEEDS[1..])]) {
        for (ours, seed) in seeds
            .iter()
            .flat_map(|(ours, seeds)| seeds.iter().map(|seed| (*ours, *seed)))
        {
            let binary = etcd.clone();
            let run = move || ours.compare(&binary.expect(FORCED), program, seed);
            let name = ours.name(name, seed);
            trials.push(Trial::test(name, run).with_ignored_flag(etcd.is_none()));
        }
    }
    let runs = |program: &PathBuf| {
        let version = Command::new(program).arg("version").output();
        version.is_ok_and(|version| version.status.success())
    };
    let etcdctl = find("QUORATE_ETCDCTL", "etcdctl").filter(runs);
    if etcdctl.is_none() {
        eprintln!("THE TOUR IS NOT TAKEN: no etcdctl is in the PATH (Debian: etcd-client).");
    }
    let etcdutl = find("QUORATE_ETCDUTL", "etcdutl").filter(runs);
    if etcdutl.is_none() {
        eprintln!(
            "NO SNAPSHOT MOVES TO A REAL ETCD OR BACK: no etcdutl is in the PATH (go.etcd.io/etcd/etcdutl/v3)."
        );
    }
    for (name, run) in [
        (
            "a_snapshot_of_etcd_becomes_a_cluster_of_ours",
            moving::to_ours as fn(&Etcd) -> _,
        ),
        ("a_snapshot_of_ours_becomes_an_etcd", moving::to_etcd),
    ] {
        let programs = etcd.clone().zip(etcdctl.clone()).zip(etcdutl.clone());
        let programs = programs.map(|((etcd, etcdctl), etcdutl)| Etcd {
            etcd,
            etcdctl,
            etcdutl,
        });
        let lacks_some = programs.is_none();
        let trial = Trial::test(name, move || run(&programs.expect(FORCED)));
        trials.push(trial.with_ignored_flag(lacks_some));
    }
    let (lacks_ctl, lacks_one) = (etcdctl.is_none(), etcdctl.is_none() || etcd.is_none());
    let (for_the_tour, for_three) = (etcdctl.clone(), etcdctl.zip(etcd));
    let tour = move || tour::the_tour(&for_the_tour.expect(FORCED));
    let three = move || {
        let (etcdctl, etcd) = for_three.expect(FORCED);
        tour::the_three_nodes(&etcdctl, &etcd)
    };
    trials.push(Trial::test("etcdctl_takes_the_tour", tour).with_ignored_flag(lacks_ctl));
    trials.push(
        Trial::test(
            "etcdctl_sees_no_difference_at_three_nodes_of_the_tour",
            three,
        )
        .with_ignored_flag(lacks_one),
    );
    libtest_mimic::run(&arguments, trials).exit_code()
}

/// The program in a variable, or the one in the PATH.
fn find(variable: &str, program: &str) -> Option<PathBuf> {
    if let Some(named) = std::env::var_os(variable) {
        return Some(PathBuf::from(named));
    }
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|directory| directory.join(program))
        .find(|candidate| candidate.is_file())
}

/// Whether this is etcd 3.7. Earlier ones answer differently.
fn is_the_measure(etcd: &Path) -> bool {
    let version = Command::new(etcd).arg("--version").output();
    version.is_ok_and(|told| String::from_utf8_lossy(&told.stdout).contains("etcd Version: 3.7."))
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
}

/// The form of our server that is compared with etcd.
#[derive(Clone, Copy)]
enum Ours {
    Api,
    Binary,
    Cluster,
}

impl Ours {
    fn name(self, program: &str, seed: u8) -> String {
        match self {
            Self::Api => format!("random_{program}_are_answered_as_by_etcd_{seed}"),
            Self::Binary => format!("the_binary_answers_random_{program}_as_etcd_does"),
            Self::Cluster => format!("three_joined_nodes_answer_random_{program}_as_etcd_does"),
        }
    }

    fn compare(self, etcd: &Path, program: Program, seed: u8) -> Result<(), Failed> {
        let theirs = Server::etcd(etcd);
        let compare = async |ours: &[&str]| {
            let mut pair = Pair::new(&theirs.address, ours).await?;
            program(&mut pair, seed).await
        };
        let runtime = runtime()?;
        match self {
            Self::Api => runtime.block_on(async {
                let ours = Served::start().await;
                compare(&[&ours.address]).await
            }),
            Self::Binary => {
                let ours = Server::quorate();
                runtime.block_on(compare(&[&ours.address]))
            }
            Self::Cluster => {
                let names = ["one", "two", "three"];
                let ours = World::cluster(&names);
                let addresses = names.map(|name| format!("127.0.0.1:{}", ours.client_port(name)));
                runtime.block_on(compare(&addresses.each_ref().map(String::as_str)))
            }
        }
    }
}

/// Draws `count` values that follow from a seed.
fn draw<S: Strategy>(values: &S, seed: u8, count: usize) -> Vec<S::Value> {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let value = |_| {
        let tree = values.new_tree(&mut runner);
        tree.expect("nothing is filtered out").current()
    };
    (0..count).map(value).collect()
}
