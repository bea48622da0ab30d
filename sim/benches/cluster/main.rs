//! How much simulated time and how many acknowledged writes a CPU-second gives, with real nodes and
//! mutual TLS between them.
//!
//! `cargo bench -p quorate-sim --bench cluster` runs all rows. Names of rows or engines behind `--`
//! select some.
//!
//! | row | what runs | figure |
//! |---|---|---|
//! | `idle` | three nodes without requests, for five simulated minutes | simulated seconds in a CPU-second |
//! | `load` | three nodes for half a simulated minute, with 256 writes at once through one node after the other | acknowledged writes in a CPU-second |
//! | `faults` | the same under a swarm of faults, for each of three seeds | the same |
//! | `clients` | 64 clients write through etcd's API for half a simulated minute, under each of these swarms | the same |
//! | `start` | five nodes of a cluster are started, until they have converged | CPU milliseconds |
//! | `form` | five empty machines form a cluster in which all vote | CPU milliseconds |
//! | `hundred` | a hundred empty machines form a cluster, which is then idle for ten seconds | CPU seconds, and as `idle` |
//! | `memory` | three nodes for a simulated hour with ten writes a minute, in a process of their own | the most resident memory |
//!
//! Nodes have production's settings and real SQLite. A sync of the simulated disk takes a
//! millisecond, and a message 0.2 to 2 ms. The writes of `load` and `faults` are commands of the
//! nodes, without gRPC. Those of `clients` are complete, and faults strike between them.
//!
//! CPU time is that of the thread. The same work takes up to half as much again when other programs
//! use the caches. So each row except the last two is run [`TURNS`] times, with the others in
//! between. A seed gives the same run each time. The table shows the quickest turn and the slowest
//! one, and the difference comes from the machine.
//!
//! TLS cannot be switched off, so its share is computed: the number of records on all links, times
//! the cost of a record of their mean size (`records.rs`). `plain` is the figure without that
//! share. Handshakes are not part of it.

mod records;
mod table;

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use quorate::proto::etcdserverpb::PutRequest;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::runtime;
use quorate_sim::cluster::{Cluster, client_channel, in_cluster};
use quorate_sim::cpu::thread_cpu_time;
use quorate_sim::engine::{Engine, Madsim, Turmoil};
use quorate_sim::faults::Schedule;
use quorate_sim::host::HostId;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use quorate_sim::world::{Outcome, SimulatedTime, World, simulate};

use crate::records::RecordCost;
use crate::table::{Spent, Table, Unit};

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Set for a process that only measures its own memory. The value names the engine.
const MEMORY_OF: &str = "QUORATE_SIM_MEMORY_OF";
/// How many writes are under way at once.
const AT_ONCE: u32 = 256;
/// The number of clients in `clients`. Each has one write under way.
const CLIENTS_AT_ONCE: usize = 64;
/// The machine of the clients.
const CLIENTS: HostId = HostId::new(200);
/// How often each row is run.
const TURNS: usize = 5;
/// How many clusters of five nodes are formed.
const FORMED: u64 = 4;
/// How often each of them is started again.
const STARTED: usize = 5;

fn main() {
    match std::env::var(MEMORY_OF).as_deref() {
        Ok(Madsim::NAME) => return hour::<Madsim>(),
        Ok(_) => return hour::<Turmoil>(),
        Err(_) => {}
    }
    // Cargo itself adds `--bench`.
    let mut wanted: Vec<String> = std::env::args().skip(1).collect();
    wanted.retain(|argument| !argument.starts_with('-'));
    let mut bench = Bench {
        wanted,
        cost: RecordCost::measured(),
        table: Table::default(),
    };
    println!("{}", bench.cost);
    for turn in 1..=TURNS {
        eprintln!("turn {turn} of {TURNS}");
        bench.turn_of::<Madsim>();
        bench.turn_of::<Turmoil>();
    }
    bench.last_rows_of::<Madsim>();
    bench.last_rows_of::<Turmoil>();
    println!("{}", bench.table);
}

struct Bench {
    /// Names of rows and engines, or none for all.
    wanted: Vec<String>,
    cost: RecordCost,
    table: Table,
}

impl Bench {
    fn wants(&self, world: &str, row: &str) -> bool {
        let named = |name: &str| self.wanted.iter().any(|wanted| wanted == name);
        let worlds = named(Madsim::NAME) || named(Turmoil::NAME);
        let rows = self.wanted.len()
            > usize::from(named(Madsim::NAME)) + usize::from(named(Turmoil::NAME));
        (!worlds || named(world)) && (!rows || named(row))
    }

    /// Runs each row once whose figure depends on the speed of the machine.
    fn turn_of<E: Engine>(&mut self) {
        let three = Options::none(3);
        if self.wants(E::NAME, "idle") {
            self.three::<E>("idle", Seed::new(5), three.clone(), |cluster| {
                cluster.advance(Duration::from_secs(300));
                0
            });
        }
        if self.wants(E::NAME, "load") {
            self.three::<E>("load", Seed::new(5), three, |cluster| writes(cluster, None));
        }
        self.swarms::<E>("faults", |cluster, plan| writes(cluster, Some(plan)));
        self.swarms::<E>("clients", puts_of_clients);
        if self.wants(E::NAME, "start") || self.wants(E::NAME, "form") {
            self.five::<E>();
        }
    }

    /// Runs the rows that are run only once.
    fn last_rows_of<E: Engine>(&mut self) {
        if self.wants(E::NAME, "hundred") {
            self.hundred::<E>();
        }
        if self.wants(E::NAME, "memory") {
            let this = std::env::current_exe().expect("a running program has a file");
            let child = Command::new(this).env(MEMORY_OF, E::NAME).status();
            assert!(child.expect("it can be run again").success());
        }
    }

    /// Runs a row for each of three swarms of faults. `body` answers how many writes were
    /// acknowledged.
    fn swarms<E: Engine>(&mut self, name: &str, body: fn(&mut Cluster<'_, E>, Schedule) -> u32) {
        if !self.wants(E::NAME, name) {
            return;
        }
        for seed in [5, 6, 7] {
            let (row, seed) = (format!("{name}, seed {seed}"), Seed::new(seed));
            self.three::<E>(&row, seed, Options::swarm(3, seed), |cluster| {
                let nodes = cluster.world().hosts();
                let plan = Schedule::new(&cluster.options().clone(), &nodes, seed);
                body(cluster, plan)
            });
        }
    }

    /// Runs a row of three nodes that have formed a cluster. `body` answers how many writes were
    /// acknowledged.
    fn three<E: Engine>(
        &mut self,
        row: &str,
        seed: Seed,
        options: Options,
        body: impl Fn(&mut Cluster<'_, E>) -> u32 + Send + Sync,
    ) {
        let cost = &self.cost;
        let (spent, acknowledged) = in_cluster::<E, _>(seed, options, Keep::Last(1), |cluster| {
            let done = spent(cost, cluster, |cluster| body(cluster));
            cluster.assert_sound();
            done
        });
        let unit = match acknowledged {
            0 => Unit::SimulatedSeconds,
            writes => Unit::Writes(writes),
        };
        self.table.note(E::NAME, row, unit, spent);
    }

    fn five<E: Engine>(&mut self) {
        let cost = &self.cost;
        let (mut formed, mut started) = (Vec::new(), Vec::new());
        for seed in 0..FORMED {
            simulate::<E, ()>(Seed::new(seed), Keep::Last(1), |world| {
                let mut cluster = Cluster::plug(world, Options::none(5));
                formed.push(form(cost, &mut cluster));
                for _ in 0..STARTED {
                    for number in 1..=5 {
                        let _ = cluster.node(number).kill();
                    }
                    cluster.advance(Duration::from_secs(1));
                    started.push(form(cost, &mut cluster));
                }
            });
        }
        for (row, all) in [("form", formed), ("start", started)] {
            let mean = |of: fn(&Spent) -> f64| all.iter().map(of).sum::<f64>() / all.len() as f64;
            let spent = Spent {
                cpu: mean(|spent| spent.cpu),
                simulated: mean(|spent| spent.simulated),
                tls: mean(|spent| spent.tls),
            };
            self.table.note(E::NAME, row, Unit::CpuMillis, spent);
        }
    }

    fn hundred<E: Engine>(&mut self) {
        let cost = &self.cost;
        let (formed, idle) = simulate::<E, _>(Seed::new(0), Keep::Last(1), |world| {
            let mut cluster = Cluster::plug(world, Options::none(100));
            let formed = form(cost, &mut cluster);
            let idle = |cluster: &mut Cluster<'_, E>| cluster.advance(Duration::from_secs(10));
            (formed, spent(cost, &mut cluster, idle).0)
        });
        self.table
            .note(E::NAME, "hundred form", Unit::CpuSeconds, formed);
        self.table
            .note(E::NAME, "hundred idle", Unit::SimulatedSeconds, idle);
    }
}

/// Runs `body`, and answers its cost and its response.
fn spent<E: Engine, T>(
    cost: &RecordCost,
    cluster: &mut Cluster<'_, E>,
    body: impl FnOnce(&mut Cluster<'_, E>) -> T,
) -> (Spent, T) {
    let carried = cluster.world().network().carried();
    let (cpu, time) = (cpu_seconds(), cluster.world().now());
    let value = body(cluster);
    let (cpu, time) = (cpu_seconds() - cpu, cluster.world().now() - time);
    let carried = cluster.world().network().carried() - carried;
    let spent = Spent {
        cpu,
        simulated: time.as_secs_f64(),
        tls: cost.of(carried.messages, carried.bytes),
    };
    (spent, value)
}

/// Starts the nodes that are down and waits until the cluster has formed.
///
/// # Panics
/// When it does not form.
fn form<E: Engine>(cost: &RecordCost, cluster: &mut Cluster<'_, E>) -> Spent {
    let (spent, formed) = spent(cost, cluster, |cluster| {
        cluster.form(Duration::from_secs(1_800))
    });
    if let Err(reason) = formed {
        panic!("{}: it does not form: {reason}", E::NAME);
    }
    spent
}

/// Writes through all nodes in turn for half a simulated minute.
fn writes<E: Engine>(cluster: &mut Cluster<'_, E>, mut plan: Option<Schedule>) -> u32 {
    let end = cluster.world().now() + Duration::from_secs(30);
    let (mut acknowledged, mut round) = (0, 0);
    while cluster.world().now() < end {
        if let Some(plan) = &mut plan {
            cluster.run_faults(plan, Duration::from_millis(200), &[]);
        }
        round += 1;
        acknowledged += cluster.put_many(1 + round % 3, AT_ONCE);
    }
    acknowledged
}

/// Lets clients write under faults for half a simulated minute. Each writes again as soon as it has
/// its response.
fn puts_of_clients<E: Engine>(cluster: &mut Cluster<'_, E>, mut plan: Schedule) -> u32 {
    let (nodes, world) = (cluster.world().hosts(), cluster.world());
    world.plug(CLIENTS, Arc::new(|| Box::pin(async {})));
    assert_eq!(world.start(CLIENTS), Outcome::Installed);
    let putting = put_for(nodes, Duration::from_secs(30));
    let answer = world.spawn(CLIENTS, putting);
    loop {
        cluster.run_faults(&mut plan, Duration::from_millis(200), &[]);
        if let Some(acknowledged) = answer.take() {
            return acknowledged;
        }
    }
}

/// Writes through clients of all nodes, and answers how many writes were acknowledged.
async fn put_for(nodes: Vec<HostId>, time: Duration) -> u32 {
    let end = runtime::now() + time;
    let channel = |node| client_channel(node, Duration::from_secs(3));
    let channels: Vec<_> = nodes.into_iter().map(channel).collect();
    let client = |number: usize| {
        let mut kv = KvClient::new(channels[number % channels.len()].clone());
        runtime::spawn(async move {
            let mut acknowledged = 0;
            while runtime::now() < end {
                let put = PutRequest {
                    key: format!("client{number}").into(),
                    value: "value".into(),
                    ..PutRequest::default()
                };
                match kv.put(put).await {
                    Ok(_) => acknowledged += 1,
                    Err(_) => runtime::sleep(Duration::from_millis(50)).await,
                }
            }
            acknowledged
        })
    };
    let clients: Vec<_> = (0..CLIENTS_AT_ONCE).map(client).collect();
    let mut acknowledged = 0;
    for client in clients {
        acknowledged += client.await.unwrap_or(0);
    }
    acknowledged
}

/// Runs three nodes for an hour with a few writes a minute, and prints the most memory that they
/// took.
fn hour<E: Engine>() {
    in_cluster::<E, _>(Seed::new(5), Options::none(3), Keep::Last(100), |cluster| {
        let cpu = cpu_seconds();
        for minute in 0..60 {
            cluster.advance(Duration::from_secs(60));
            let _ = cluster.put_many(1 + minute % 3, 10);
        }
        let cpu = cpu_seconds() - cpu;
        #[expect(
            clippy::disallowed_methods,
            reason = "the kernel reports this figure in a file"
        )]
        let status = std::fs::read_to_string("/proc/self/status").expect("Linux tells");
        let most = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let most = most.map_or("unknown", str::trim);
        let speed = 3_600.0 / cpu;
        println!(
            "{:<8} memory         {cpu:>8.3}     3600.0        600 at most {most}; {speed:.0} sim s / CPU s",
            E::NAME
        );
    });
}

/// The CPU time of this thread.
fn cpu_seconds() -> f64 {
    thread_cpu_time().as_secs_f64()
}
