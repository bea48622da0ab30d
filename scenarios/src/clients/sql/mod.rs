//! Clients of SQL, which run beside the clients of keys in a simulated world.
//!
//! Lists and accounts share one database. Each transaction that writes also adds a row to the table
//! `commits`, and each transaction first learns the number of commits. So the table of commits at
//! the end of a run is the order of all commits, and every response names its place in that order.
//!
//! No statement calls `random()`: all simulations of a process share SQLite's generator.
//!
//! | file | noun |
//! |---|---|
//! | `transaction` | the tables, and the transactions that the seed draws |
//! | `script` | pipelines from the grammar of the protocol |
//! | `stream` | libSQL's protocol, as a client speaks it |
//! | `client` | a client, which runs transactions and asks for unknown outcomes |
//! | `operator` | creates and drops other databases meanwhile |
//! | `hostile` | tries to fill the disks meanwhile |
//! | `record` | the [`Record`] of all calls |
//! | `judge` | the verdict: errors, isolation, and the order of commits |
//! | `outages` | the faults that explain an error |
//! | `interpreter` | the same scripts on a plain SQLite |
//! | `shadow` | the same statements on one plain SQLite |

mod client;
mod hostile;
mod interpreter;
mod judge;
mod operator;
mod outages;
mod record;
mod script;
mod shadow;
mod stream;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::runtime;
use quorate_jepsen_style::random::Random;
use quorate_sim::cluster::{Cluster, SqlPort};
use quorate_sim::engine::Engine;
use quorate_sim::host::HostId;
use quorate_sim::seed::Seed;
use quorate_sim::world::{Pending, SimulatedTime, World};

pub use self::record::Record;

use self::client::Client;
use self::record::Recorder;
use self::stream::{Stream, TIMEOUT};
use crate::clients::heal::Heal;
use crate::scenario::Setup;

/// The machine of the clients. Nodes have lower numbers.
const HOST: HostId = HostId::new(199);

/// The limit that the nodes of this seed's run have, if it is lowered. Most transactions then go in
/// parts, although they are small.
fn limit(seed: Seed) -> Option<(&'static str, usize)> {
    let mut random = Random::new(seed.labelled("sql-parts").number());
    let pages = *random.among(&[None, None, Some(3), Some(6)])?;
    Some(("limit/sql.part-pages", pages?))
}

/// The limits about SQL that the nodes of this run have.
pub(crate) fn limits(setup: &Setup<'_>) -> Vec<(&'static str, usize)> {
    // In half of the runs, small transactions go through temporary files.
    let spills = setup.seed.labelled("sql-spills").number().is_multiple_of(2);
    let memory = spills.then_some(("limit/sql.memory-pages", 4));
    match setup.scenario.sql.hostile {
        true => hostile::LIMITS.to_vec(),
        false => Vec::from_iter(limit(setup.seed).into_iter().chain(memory)),
    }
}

/// The running clients.
pub(crate) struct Clients {
    recorder: Arc<Recorder>,
    ended: Pending<()>,
}

impl Clients {
    /// Creates the databases and starts the clients, if the run of this seed has SQL.
    pub(crate) fn start<E: Engine>(
        cluster: &mut Cluster<'_, E>,
        setup: &Setup<'_>,
        heal: Heal,
    ) -> Option<Self> {
        let (scenario, seed) = (setup.scenario, setup.seed);
        let settings = setup.options.sql.then(|| scenario.sql.clone())?;
        let mut random = Random::new(seed.labelled("sql-clients").number());
        // A transaction of more than 128 pages costs as much CPU time as a hundred others.
        let has_large = !settings.hostile && limit(seed).is_none() && random.below(4) == 0;
        let recorder = Arc::new(Recorder::new(settings.operations, has_large, heal));
        let scripts = [2, 5][random.below(2) as usize];
        let shrinks = random.below(2) == 0;
        let token = cluster
            .probe_sql()
            .and_then(|()| cluster.create_database("main", shrinks, transaction::SCHEMA));
        let hostile = settings
            .hostile
            .then(|| cluster.create_database("hostile", false, hostile::SCHEMA));
        let ended = Pending::awaited();
        let (token, hostile) = match token.and_then(|token| Ok((token, hostile.transpose()?))) {
            Ok(tokens) => tokens,
            Err(reason) => {
                recorder.state().record.unprepared = Some(reason);
                ended.give(());
                return Some(Self { recorder, ended });
            }
        };
        cluster.send_errands(operator::errand(Arc::clone(&recorder), cluster.dialer()));

        let options = cluster.options();
        let machines = options.machines();
        let machines = machines.filter(|host| !cluster.is_worker(*host));
        let ports = |timeout| {
            Vec::from_iter(
                machines
                    .clone()
                    .map(|host| SqlPort::of(&cluster.dialer(), host, timeout)),
            )
        };
        let (ports, patient_ports) = (ports(TIMEOUT), ports(Duration::from_secs(60)));
        let world = cluster.world();
        if !world.hosts().contains(&HOST) {
            world.plug(HOST, Arc::new(|| Box::pin(async {})));
        }
        let _ = world.start(HOST);
        let (began, time, shared) = (world.now(), setup.times(), Arc::clone(&recorder));
        let ended = world.spawn(HOST, async move {
            let clock = record::Clock::showing(began);
            let mut client = |ports: &Vec<SqlPort>, place: usize| {
                let stream = Stream::new(ports[place % ports.len()].clone(), token.clone());
                let random = Random::new(random.bits());
                Client::new(Arc::clone(&shared), clock, ports.clone(), stream, random)
            };
            let auditor = client(&ports, 0);
            let clients =
                Vec::from_iter((0..settings.clients as usize).map(|place| client(&ports, place)));
            let work = |client: Client| {
                runtime::spawn(client.work(settings.clone(), scripts, time.healed))
            };
            let mut works = Vec::from_iter(clients.into_iter().map(work));
            for port in &ports {
                let reader = client(&vec![port.clone()], 0);
                works.push(runtime::spawn(reader.read(settings.workloads[0])));
            }
            works.extend(hostile.map(|token| {
                let random = Random::new(seed.labelled("sql-hostile").number());
                runtime::spawn(hostile::attack(
                    ports.clone(),
                    token,
                    random,
                    shared.heal.clone(),
                ))
            }));
            join_all(works).await;
            if !time.idle.is_zero() {
                // The last transfer of leadership would excuse the waits.
                runtime::sleep(TIMEOUT * 2).await;
                let idle = |place| {
                    runtime::spawn(client(&patient_ports, place).idle(place == 0, time.idle))
                };
                join_all(Vec::from_iter((0..=ports.len()).map(idle))).await;
            }
            Box::pin(auditor.audit(&settings.workloads, time.converge)).await;
        });
        Some(Self { recorder, ended })
    }

    /// Waits until the clients have ended, but no longer than `bound`.
    pub(crate) fn finish<E: Engine>(self, cluster: &mut Cluster<'_, E>, bound: Duration) -> Record {
        cluster.until(bound, || self.ended.take());
        self.recorder.record()
    }
}
