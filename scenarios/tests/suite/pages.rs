//! The page of a run for each kind of failure. It says what was broken, where and when, marks that
//! moment in the log, and shows what the nodes logged around it.

#![expect(
    clippy::expect_used,
    reason = "a page that cannot be made is a failed test"
)]

use std::time::Duration;

use quorate::state::LAYOUT;
use quorate::storage::sqlite::{Databases, OpenMode, Synchronous};
use quorate_jepsen_style::check::Report;
use quorate_jepsen_style::check::etcd::{
    Found, Header, Keys, Op, Range, Recording, Request, Response,
};
use quorate_reports::{RunDocument, Verdict, page};
use quorate_scenarios::page::document;
use quorate_scenarios::scenario::catalog;
use quorate_scenarios::worlds::breach::{breaches, standing};
use quorate_scenarios::worlds::evidence::Evidence;
use quorate_scenarios::{EngineName, Run, Setup, run};
use quorate_sim::prelude::*;
use quorate_sim::progress::Stall;

/// The text of the page that a person sees, without its data and its script.
fn html(document: &RunDocument) -> String {
    let html = page::run(document).expect("a page");
    let (_, body) = html.split_once("<body").expect("a body");
    body.split("<script")
        .next()
        .expect("a first part")
        .to_owned()
}

fn section<'a>(html: &'a str, id: &str) -> &'a str {
    let (_, rest) = html
        .split_once(&format!("<section id=\"{id}\">"))
        .expect(id);
    rest.split("</section>").next().expect("a first part")
}

/// Checks that the page names the failure, and that its log has lines of nodes and the mark of the
/// failure. Returns the section with the evidence.
fn assert_explained(document: &RunDocument, check: &str, what: &str) -> String {
    let html = html(document);
    let (head, _) = html.split_once("</h1>").expect("a headline");
    assert!(head.contains(what), "{what:?} is not in {head}");
    let at = document.failed_at().expect("the failure has a moment");
    let at = format!("{:.3}", at as f64 / 1e6);
    let evidence = section(&html, "evidence");
    for part in [
        &format!("“{check}”"),
        &format!(" {at} s"),
        "Who led",
        "Faults at that time",
    ] {
        assert!(evidence.contains(part), "{part:?} is not in {evidence}");
    }
    let log = section(&html, "log");
    let mark = format!("<tr class=\"client wrong\"><th>{at}</th>");
    assert!(log.contains(&mark), "{mark} is not in {log}");
    assert!(
        log.contains("<tr class=\"\">"),
        "no node has a line in {log}"
    );
    evidence.to_owned()
}

fn setup(name: &str, seed: u64) -> Setup<'static> {
    let scenario = catalog::find(name).expect("it is in the catalog");
    Setup::new(scenario, Seed::new(seed), EngineName::Madsim)
}

fn real(name: &str, seed: u64) -> RunDocument {
    let setup = setup(name, seed);
    document(&run(&setup, Keep::All), &setup)
}

/// The document of a sound run after `change` has falsified its evidence.
fn falsified(change: impl FnOnce(&mut Evidence)) -> RunDocument {
    let setup = setup("smoke", 1);
    let mut sound = run(&setup, Keep::All);
    change(&mut sound.evidence);
    let run = Run::judge(&setup, sound.evidence, sound.transcript);
    assert_eq!(run.report.verdict, Verdict::Fail, "{}", run.judged);
    document(&run, &setup)
}

/// The document of a sound run whose last read of a register got another response, and the words
/// for the node and the moment of that response.
fn with_wrong_read(change: fn(&mut Header, &mut Found)) -> (RunDocument, String) {
    let mut place = String::new();
    let page = falsified(|evidence| {
        let history = evidence.history.as_mut().expect("the clients have ended");
        let mut recording = Recording::of(history).expect("they have recorded it");
        assert!(Duration::from_nanos(recording.calls[0].began) >= evidence.asked_since);
        let read = Request::Kv(Op::Get(Range::of(Keys::one("register/1"))));
        let end = recording.calls.iter().map(|call| call.ended).max();
        let call = recording.calls.iter_mut().rfind(|it| it.request == read);
        let call = call.expect("the run ends with reads");
        // No later response contradicts this one.
        call.ended = end.expect("there are calls");
        if let Ok((header, Response::Get(found))) = &mut call.result {
            change(header, found);
        }
        let second = (call.ended / 1000) as f64 / 1e6;
        place = format!("on {} at {second:.3} s", call.node);
        *history = recording.history();
    });
    (page, place)
}

#[test]
fn page_of_a_cluster_that_does_not_converge() {
    let page = falsified(|evidence| {
        evidence.stuck = Some("after the heal: n3 knows no leader".to_owned());
        (evidence.healed_at, evidence.ended) = (Duration::from_secs(9), Duration::from_secs(20));
        "n3 is in term 7".clone_into(&mut evidence.standing);
    });
    let evidence = assert_explained(&page, "liveness", "did not converge after the heal");
    for part in ["on n3 from 9.000 s to 20.000 s", "n3 is in term 7"] {
        assert!(evidence.contains(part), "{part:?} is not in {evidence}");
    }
}

#[test]
fn page_of_a_broken_invariant() {
    let mut pages = (1..40).map(|seed| real("lying-disks", seed));
    let page = pages.find(|page| {
        page.finding
            .as_ref()
            .is_some_and(|first| first.check == "invariants")
    });
    let page = page.expect("a lying disk breaks a promise");
    let evidence = assert_explained(&page, "invariants", "promise");
    assert!(evidence.contains("”, on n"), "{evidence}");
}

#[test]
fn page_of_a_run_that_shows_nothing() {
    let page = real("nothing-fires", 1);
    let evidence = assert_explained(&page, "coverage", "has struck");
    assert!(
        evidence.contains("the faults that count: crash"),
        "{evidence}"
    );
}

#[test]
fn page_of_a_panic() {
    let (found, at) =
        in_cluster::<Madsim, _>(Seed::new(1), Options::none(3), Keep::Last(1), |cluster| {
            let at = cluster.world().now();
            let _ = cluster
                .world()
                .spawn::<()>(HostId::new(2), async { panic!("planted") });
            cluster.advance(Duration::from_secs(3));
            (breaches(cluster), at)
        });
    let late = found[0].origin.at.expect("a panic has a moment") - at;
    assert!(late < Duration::from_secs(1), "{late:?}");
    let page = falsified(|evidence| evidence.breaches = found);
    let evidence = assert_explained(&page, "invariants", "n2 panicked: planted");
    assert!(evidence.contains("on n2 at "), "{evidence}");
}

/// Changes the state of n2 behind its back.
fn tamper(cluster: &mut Cluster<'_, Madsim>, sql: &str) {
    let disk = cluster.world().machine(HostId::new(2)).disk();
    let files = disk.files();
    let folder = files.iter().find_map(|file| file.strip_suffix("/state.db"));
    let databases = Databases::new(folder.expect("n2 has a state"), Some(disk.vfs().to_owned()));
    let writer = databases.writer(&LAYOUT, Synchronous::Full, OpenMode::MustExist);
    writer
        .expect("it exists")
        .execute_batch(sql)
        .expect("it is written");
}

#[test]
fn page_of_states_that_differ() {
    let found: Vec<Report> =
        in_cluster::<Madsim, _>(Seed::new(1), Options::none(3), Keep::Last(1), |cluster| {
            let leader = cluster.leader().expect("the cluster has formed");
            cluster.put(leader, "key", "value").expect("acknowledged");
            cluster
                .converge(Duration::from_secs(30))
                .expect("nothing is broken");
            assert!(!standing(cluster).contains("table "));
            cluster.advance(Duration::from_secs(5));
            tamper(
                cluster,
                "UPDATE keys SET lease = 77 WHERE key = CAST('key' AS BLOB)",
            );
            tamper(
                cluster,
                "INSERT INTO lease_keys (lease, key) VALUES (77, CAST('key' AS BLOB))",
            );
            tamper(cluster, "INSERT INTO leases (id, ttl) VALUES (77, 500)");
            assert!(standing(cluster).contains("table leases, id 77: only n2 has ttl=500"));
            for _ in 0..64 {
                cluster.put(leader, "other", "value").expect("acknowledged");
            }
            cluster.advance(Duration::from_secs(1));
            breaches(cluster)
        });
    let page = falsified(|evidence| evidence.breaches = found);
    let evidence = assert_explained(&page, "invariants", "differ: table keys, key &#34;key&#34;");
    assert!(
        evidence.contains("only n2 has revision=2 created=2 version=1 lease=77"),
        "{evidence}"
    );
}

fn stall(evidence: &mut Evidence) {
    evidence.stall = Some(Stall {
        node: Some(HostId::new(1)),
        quorum: [1, 2].map(HostId::new).into(),
        from: Duration::from_millis(1500),
        until: Duration::from_millis(8500),
    });
}

#[test]
fn page_of_a_node_that_does_not_serve() {
    let page = falsified(stall);
    let evidence = assert_explained(&page, "liveness", "n1 served no request");
    assert!(
        evidence.contains("on n1 from 1.500 s to 8.500 s"),
        "{evidence}"
    );
}

#[test]
fn page_of_a_stale_read() {
    // Only the search can judge a response that claims a revision of the future.
    let (page, place) = with_wrong_read(|header, found| {
        header.revision += 1_000;
        found.kvs.clear();
    });
    let what = " read register/1 = nothing, although";
    let evidence = assert_explained(&page, "linearizability", what);
    assert!(evidence.contains(&place), "{evidence}");
}

/// Checks the page of the first run of a scenario in which the history shows a planted bug.
fn assert_bug_is_explained(name: &str, bug: &str, what: &str, cause: &str) -> RunDocument {
    let mut scenario = catalog::find(name).expect("it is in the catalog").clone();
    scenario.bug = Some(bug.to_owned());
    (scenario.time.faults, scenario.time.healed) = (Duration::from_secs(6), Duration::ZERO);
    let mut runs = (1..=20).map(|seed| {
        let setup = Setup::new(&scenario, Seed::new(seed), EngineName::Madsim);
        (run(&setup, Keep::All), setup)
    });
    let found = runs.find(|(run, _)| run.report.reason.contains(what));
    let (found, setup) = found.expect("a seed finds the bug");
    let origin = &found.judged.parts["history"].origin;
    let node = origin.node.as_ref().expect("a call has a node");
    let page = document(&found, &setup);
    let evidence = assert_explained(&page, "history", what);
    for part in [
        &format!("on {node} at "),
        &format!("client → {node} ("),
        cause,
    ] {
        assert!(evidence.contains(part), "{part:?} is not in {evidence}");
    }
    assert!(section(&html(&page), "messages").contains("wrong response"));
    page
}

#[test]
fn page_of_the_first_run_of_the_readme_has_the_writes_in_words() {
    let page = assert_bug_is_explained(
        "swarm",
        "put.create-revision-moves",
        "create",
        "<small>created ",
    );
    let operations = page.operations.expect("they were recorded");
    for said in (1..operations.len()).map(|number| operations.say(number)) {
        assert!(!said.contains("{\""), "{said}");
    }
    assert!(page.nodes.iter().flatten().all(|node| node.name != "n199"));
}

#[test]
fn path_of_a_write_leads_from_a_spare_to_the_leader() {
    let setup = setup("spares", 1);
    let mut run = run(&setup, Keep::All);
    let puts = Vec::from_iter(
        run.history
            .clients()
            .filter(|it| it.function == "put" && it.is_ok())
            .cloned(),
    );
    let mut paths = puts.chunks(12).flat_map(|puts| {
        run.judged = Report::fail("planted")
            .blaming(&puts[0])
            .citing(puts, "wrote");
        document(&run, &setup)
            .finding
            .expect("it has failed")
            .evidence
    });
    assert!(paths.any(|item| {
        ["(spare) → ", ", Put at ", "(leader, "]
            .iter()
            .all(|part| item.path.contains(part))
    }));
}

#[test]
fn page_of_a_lease_that_ends_early() {
    assert_bug_is_explained(
        "leases",
        "lease.renewal-ignored",
        "has to live until",
        "renewed the lease",
    );
}

#[test]
fn page_of_a_lock_with_two_owners() {
    assert_bug_is_explained(
        "locks",
        "lock.waits-for-one-only",
        "the owner of the lock",
        "<small>created ",
    );
}

#[test]
fn page_of_a_watcher_that_gets_a_wrong_change() {
    assert_bug_is_explained(
        "watches",
        "watch.starts-in-the-past",
        "the events of watcher",
        "What set the expectation",
    );
}

#[test]
fn page_of_a_wrong_response_of_the_whole_api() {
    let (page, place) = with_wrong_read(|_, found| found.count += 1);
    let evidence = assert_explained(&page, "history", "Get at n");
    for part in [&place, "the wrong response"] {
        assert!(evidence.contains(part), "{part:?} is not in {evidence}");
    }
}

#[test]
fn of_several_failures_the_first_one_heads_the_page() {
    let page = falsified(|evidence| {
        stall(evidence);
        let early = Report::fail("two leaders").at(Duration::from_secs(4));
        evidence.breaches.push(early.on("n3"));
    });
    assert_explained(&page, "invariants", "Two leaders");
    assert!(section(&html(&page), "checks").contains("(on n1 from 1.500 s to 8.500 s)"));
}
