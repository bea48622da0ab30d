//! `quorate demo`: shows that a cluster survives the loss of its leader.
//!
//! The demo starts three nodes of this program on loopback, writes to them, and kills the leader
//! with SIGKILL. It prints how long writes stalled and whether an acknowledged write is lost. A
//! lost write has an exit code of its own.
//!
//! * `args`: the command line as typed
//! * `writer`: a client that writes and records the outcomes
//! * `ledger`: the outcomes of all writes, and the check
//! * `readback`: the content of a node

pub(crate) mod args;
mod ledger;
mod readback;
mod writer;

use crate::exit::{Context, Exit, Failure};
use crate::print::say;
use crate::processes::{Cluster, Quorate, Scratch, or_interrupted, wait_for};
use args::{Arguments, Victim};
use futures_util::future::{join, join_all};
use ledger::Ledger;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use readback::Content;
use std::cell::Cell;
use std::env;
use std::path::Path;
use std::time::{Duration, Instant};

const NODES: usize = 3;
/// Longer than any stall that a healthy cluster shows.
const STALL_LIMIT: Duration = Duration::from_secs(30);

/// Runs the demo. Fails with [`Exit::Lost`] if an acknowledged write is lost.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let parent = arguments.directory.clone().unwrap_or_else(env::temp_dir);
    let directory = Scratch::new(&parent, &format!("quorate-demo-{}", std::process::id()))?;
    let outcome = quorate_cli::block_on(or_interrupted(show(arguments, &directory.0)));
    if arguments.keep {
        std::mem::forget(directory);
    }
    outcome
}

async fn show(arguments: &Arguments, directory: &Path) -> Result<(), Failure> {
    let mut cluster = start(directory).await?;
    say!("{} clients write, each key once ...", arguments.clients);
    let (ledger, stop, endpoints) = (Ledger::default(), Cell::new(false), cluster.endpoints());
    let writers = (0..arguments.clients).map(|it| writer::write(it, &endpoints, &ledger, &stop));
    let faults = async {
        let outcome = strike(arguments, &mut cluster, &ledger).await;
        stop.set(true);
        outcome
    };
    join(faults, join_all(writers)).await.0?;
    let verdict = judge(&mut cluster, &ledger).await;
    verdict.and(cluster.stop_all().await)
}

async fn start(directory: &Path) -> Result<Cluster, Failure> {
    let (shown, begun) = (directory.display(), Instant::now());
    say!("Three nodes start on loopback, with their data under {shown} ...");
    let program = env::current_exe().context(Exit::Failed, "finding this program's own file")?;
    let cluster = Cluster::start(Quorate(program), directory, NODES).await?;
    for (index, pid) in cluster.pids().into_iter().enumerate() {
        let (name, endpoint) = (&cluster.place(index).name, &cluster.place(index).client);
        say!("  {name}: process {pid}, clients are served at {endpoint}");
    }
    let leader = &cluster.place(cluster.leader().await?).name;
    let time = seconds(begun.elapsed());
    say!("  all serve and vote after {time}, {leader} leads");
    Ok(cluster)
}

/// Kills nodes, with a phase of writing before the first kill and after each.
async fn strike(typed: &Arguments, cluster: &mut Cluster, ledger: &Ledger) -> Result<(), Failure> {
    let (phase, kills) = (Duration::from_millis(typed.phase_ms), typed.kills);
    tokio::time::sleep(phase).await;
    let acknowledged = ledger.acknowledged();
    say!("  {acknowledged} writes acknowledged in {}", seconds(phase));
    let (mut choice, mut longest) = (StdRng::seed_from_u64(typed.seed), Duration::ZERO);
    for _ in 0..kills {
        let victim = match typed.victim {
            Victim::Leader => cluster.leader().await?,
            Victim::Any => choice.random_range(0..NODES),
        };
        longest = longest.max(kill(cluster, victim, ledger).await?);
        tokio::time::sleep(phase).await;
    }
    if kills > 1 {
        say!("The longest of {kills} stalls was {}.", seconds(longest));
    }
    Ok(())
}

/// Kills a node under load, waits until writes succeed again, and restarts the node.
async fn kill(cluster: &mut Cluster, victim: usize, ledger: &Ledger) -> Result<Duration, Failure> {
    let (name, pid) = (cluster.place(victim).name.clone(), cluster.pids()[victim]);
    let role = (cluster.leader().await? == victim).then_some(", the leader");
    say!("kill -9 {pid} ({name}{}) ...", role.unwrap_or_default());
    let killed = Instant::now();
    cluster.kill(victim);
    let next_write = async || ledger.first_success_after(killed);
    let stall = wait_for("a write after the kill", STALL_LIMIT, next_write).await?;
    let leader = &cluster.place(cluster.leader().await?).name;
    let (milliseconds, begun) = (stall.as_millis(), Instant::now());
    say!("  the next write was acknowledged after {milliseconds} ms; {leader} leads");
    cluster.spawn(victim)?;
    cluster.ready().await?;
    let time = seconds(begun.elapsed());
    say!("  {name} is back and serves after {time}");
    Ok(stall)
}

/// Reads everything from every node and compares it with the outcomes of the writes.
async fn judge(cluster: &mut Cluster, ledger: &Ledger) -> Result<(), Failure> {
    say!("Everything is read back, from each node ...");
    cluster.ready().await?;
    let (acknowledged, mut lost, mut digests) = (ledger.acknowledged(), 0, Vec::new());
    for index in 0..NODES {
        let name = &cluster.place(index).name;
        let content = Content::read(&cluster.place(index).client).await;
        let content = content.context(Exit::Failed, format!("reading back from {name}"))?;
        let found = ledger.judge(&content.keys);
        let there = acknowledged - found.lost.len();
        say!("  {name}: {there} of {acknowledged} acknowledged writes are there");
        if index == 0 && found.unknown > 0 {
            let (unknown, there) = (found.unknown, found.of_these_there);
            say!("  ({unknown} writes got no response; {there} took effect: either is right)");
        }
        if let Some(example) = found.lost.first() {
            say!("  LOST: {} writes, for example {example}", found.lost.len());
        }
        lost = lost.max(found.lost.len());
        digests.push(content.digest);
    }
    if digests.iter().any(|digest| *digest != digests[0]) {
        say!("  NOT EQUAL: {}", digests.join("; "));
        return Err(Failure::new(Exit::Lost, "the nodes differ"));
    }
    say!("  equal on all three: {}", digests[0]);
    if lost > 0 {
        let message = format!("{lost} acknowledged writes are lost");
        return Err(Failure::new(Exit::Lost, message));
    }
    say!("Nothing that was acknowledged is lost.");
    Ok(())
}

fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}
