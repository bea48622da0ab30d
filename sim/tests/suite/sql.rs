//! SQL transactions at all nodes, beside writes of keys, under the faults that a seed draws.
//!
//! Each transaction reads the length of a list, appends its own id with that length, and moves
//! money between two accounts. The final list is then the serial order. The history is strictly
//! serializable if each transaction has read the length before its own place, and if no read has
//! missed a commit that was acknowledged before the read began.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::node::NodeHandle;
use quorate::proto::admin::sql_request::Caller;
use quorate::proto::admin::{ManageSqlRequest, SqlRequest, SqlTask};
use quorate::runtime;
use quorate_sim::cluster::{Cluster, in_cluster};
use quorate_sim::engine::Engine;
use quorate_sim::faults::Schedule;
use quorate_sim::options::Options;
use quorate_sim::seed::Seed;
use quorate_sim::trace::Keep;
use serde_json::{Value, json};

use super::{secs, write_under_faults};

over_both_engines![transactions_are_strictly_serializable_under_faults];

const SCHEMA: &str = "
    CREATE TABLE list (place INTEGER PRIMARY KEY AUTOINCREMENT, id UNIQUE, seen, ballast);
    CREATE TABLE accounts (id INTEGER PRIMARY KEY, money);
    INSERT INTO accounts VALUES (0, 0), (1, 0), (2, 0)";

/// The length of the list, and the sum of the money.
const READ: &str = "SELECT (SELECT count(*) FROM list), sum(money) FROM accounts";

#[derive(Default)]
struct History {
    /// Whether each transaction has committed. `None` if that is unknown.
    outcomes: BTreeMap<i64, Option<bool>>,
    /// The longest list that a client has been told of.
    longest: i64,
    violations: Vec<String>,
}

type Shared = Arc<Mutex<History>>;

async fn send(node: &NodeHandle, id: &str, baton: &Value, requests: Value) -> Value {
    let request = SqlRequest {
        caller: Some(Caller::Database("db".to_owned())),
        body: json!({"baton": baton, "requests": requests})
            .to_string()
            .into(),
        stale: false,
        transaction_id: id.to_owned(),
    };
    serde_json::from_slice(&node.sql(request).await.body).unwrap()
}

fn execute(sql: &str) -> Value {
    json!({"type": "execute", "stmt": {"sql": sql}})
}

fn sequence(sql: &str) -> Value {
    json!({"type": "sequence", "sql": sql})
}

fn close() -> Value {
    json!({"type": "close"})
}

/// The rows of a result, which are all integers. `None` if the request has failed.
fn rows(reply: &Value, place: usize) -> Option<Vec<Vec<i64>>> {
    let number = |value: &Value| value["value"].as_str().unwrap().parse::<i64>().unwrap();
    let row = |row: &Value| -> Vec<i64> { row.as_array().unwrap().iter().map(number).collect() };
    let rows = reply["results"][place]["response"]["result"]["rows"].as_array()?;
    Some(rows.iter().map(row).collect())
}

/// Sends [`READ`] and another request, and judges the read. Returns the length and the baton.
async fn read(
    node: &NodeHandle,
    history: &Shared,
    requests: Value,
    place: usize,
) -> Option<(i64, Value)> {
    let longest = history.lock().unwrap().longest;
    let reply = send(node, "", &Value::Null, requests).await;
    let mut history = history.lock().unwrap();
    let Some(found) = rows(&reply, place) else {
        // Only a whole request may fail. A statement that fails has met a lock or damage.
        if !reply["results"].is_null() {
            history
                .violations
                .push(format!("a read has failed: {reply}"));
        }
        return None;
    };
    let (length, money) = (found[0][0], found[0][1]);
    if length < longest || money != 0 {
        let what = format!("a read found {length} entries after {longest}, and {money} of money");
        history.violations.push(what);
    }
    history.longest = history.longest.max(length);
    Some((length, reply["baton"].clone()))
}

async fn client(node: Arc<NodeHandle>, history: Shared, first: i64) {
    for id in first..first + 4 {
        runtime::sleep(Duration::from_millis(runtime::random() % 8 * 50)).await;
        read(&node, &history, json!([execute(READ), close()]), 0).await;
        let begin = json!([execute("BEGIN"), execute(READ)]);
        let Some((seen, baton)) = read(&node, &history, begin, 1).await else {
            continue;
        };
        // Some transactions are so large that they go in parts.
        let ballast = if id % 97 == 0 { 600_000 } else { 50 };
        let (from, to) = (id % 3, (id + 1) % 3);
        let rest = format!(
            "INSERT INTO list (id, seen, ballast) VALUES ({id}, {seen}, zeroblob({ballast}));
            UPDATE accounts SET money = money - {id} WHERE id = {from};
            UPDATE accounts SET money = money + {id} WHERE id = {to};
            COMMIT"
        );
        history.lock().unwrap().outcomes.insert(id, None);
        let reply = send(
            &node,
            &id.to_string(),
            &baton,
            json!([sequence(&rest), close()]),
        )
        .await;
        let mut history = history.lock().unwrap();
        if reply["results"][0]["type"] == "ok" {
            history.outcomes.insert(id, Some(true));
            history.longest = history.longest.max(seen + 1);
        } else if !reply["results"].is_null() {
            history.violations.push(format!("{id} has failed: {reply}"));
        } else if reply["code"] != "OUTCOME_UNKNOWN" {
            history.outcomes.insert(id, Some(false));
        }
    }
}

/// Sends one request through the leader of a healthy cluster.
fn ask<E: Engine>(cluster: &mut Cluster<'_, E>, request: &Value) -> Value {
    let leader = cluster.leader().unwrap();
    let requests = json!([request, close()]);
    let sent = cluster.with_node(leader, |node| async move {
        send(&node, "", &Value::Null, requests).await
    });
    let reply = sent.unwrap();
    assert_eq!(reply["results"][0]["type"], "ok", "{reply}");
    reply
}

/// Returns the number of commits.
fn judge<E: Engine>(cluster: &mut Cluster<'_, E>, history: &Shared) -> usize {
    let mut outcomes = history.lock().unwrap().outcomes.clone();
    for (id, outcome) in outcomes.iter_mut().filter(|(_, outcome)| outcome.is_none()) {
        let reply = ask(cluster, &json!({"type": "outcome", "id": id.to_string()}));
        *outcome = reply["results"][0]["response"]["committed"].as_bool();
    }
    let integrity = ask(cluster, &execute("PRAGMA integrity_check"));
    assert_eq!(
        integrity["results"][0]["response"]["result"]["rows"][0][0]["value"],
        "ok"
    );
    let mut select = |sql: &str| rows(&ask(cluster, &execute(sql)), 0).unwrap();
    let list = select("SELECT place, id, seen FROM list ORDER BY place");
    let mut money = [0; 3];
    for (before, row) in (0..).zip(&list) {
        assert_eq!(
            (row[0], row[2]),
            (before + 1, before),
            "not serializable: {list:?}"
        );
        assert_eq!(
            outcomes.remove(&row[1]),
            Some(Some(true)),
            "{} has committed",
            row[1]
        );
        money[row[1] as usize % 3] -= row[1];
        money[(row[1] as usize + 1) % 3] += row[1];
    }
    assert_eq!(
        select("SELECT money FROM accounts ORDER BY id").concat(),
        money
    );
    outcomes.retain(|_, outcome| *outcome != Some(false));
    assert!(outcomes.is_empty(), "lost: {outcomes:?}");
    let history = history.lock().unwrap();
    assert!(history.violations.is_empty(), "{:?}", history.violations);
    assert!(
        history.longest <= list.len() as i64,
        "a client has read what never committed"
    );
    list.len()
}

fn run<E: Engine>(seed: Seed) -> usize {
    in_cluster::<E, _>(seed, Options::swarm(3, seed), Keep::Last(100), |cluster| {
        println!("{} seed={seed} {}", E::NAME, cluster.options());
        let create = ManageSqlRequest {
            task: SqlTask::Create.into(),
            database: "db".to_owned(),
            path: String::new(),
        };
        let created = cluster.with_node(1, |node| async move { node.manage_sql(create).await });
        created.unwrap().unwrap();
        ask(cluster, &sequence(SCHEMA));
        let nodes = cluster.world().hosts();
        let mut plan = Schedule::new(&cluster.options().clone(), &nodes, seed);
        let (history, mut next) = (Shared::default(), 0);
        for _ in 0..12 {
            for number in [1, 2, 3, 1, 2, 3] {
                cluster.spawn_on(number, |node| client(node, Arc::clone(&history), next));
                next += 4;
            }
            write_under_faults(cluster, &mut plan, 2);
        }
        cluster.heal();
        cluster.converge(secs(90)).unwrap();
        // The last clients end, and with them their transactions.
        cluster.advance(secs(130));
        let commits = judge(cluster, &history);
        cluster.assert_sound();
        commits
    })
}

fn transactions_are_strictly_serializable_under_faults<E: Engine>() {
    let commits: usize = (1..=3).map(Seed::new).map(run::<E>).sum();
    assert!(commits > 50, "{commits} commits show too little");
}
