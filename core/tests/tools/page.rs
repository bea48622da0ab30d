//! The status page in a real browser. With `QUORATE_SCREENSHOTS=FOLDER` the tests save pictures.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::chromium::{Browser, TIMEOUT};
use super::world::{World, node};

fn open(program: &Path, world: &World, name: &str) -> Browser {
    let mut browser = Browser::start(program, TIMEOUT);
    let url = format!("http://127.0.0.1:{}/", world.client_port(name));
    browser.call("Page.navigate", &json!({ "url": url }));
    browser
}

/// The visible text of an element. Empty if the element is hidden or missing.
fn text(browser: &mut Browser, id: &str) -> String {
    let read = "it => it?.checkVisibility() ? it.innerText : ''";
    let text = browser.ask(&format!("({read})(document.getElementById('{id}'))"));
    text.as_str().unwrap().to_owned()
}

/// Waits until the page, which is never loaded again, shows `words` in an element.
#[track_caller]
fn shows(browser: &mut Browser, id: &str, words: &str) {
    let start = Instant::now();
    while !text(browser, id).contains(words) {
        if start.elapsed() > TIMEOUT {
            let page = browser.ask("document.body.innerText");
            panic!("#{id} lacks {words:?}: {page}\n{:?}", browser.complaints());
        }
        sleep(Duration::from_millis(200));
    }
}

/// Checks that the page fits a desktop and a phone, and follows the colour scheme.
fn inspect(browser: &mut Browser, moment: &str) {
    for width in [1_000_u32, 360] {
        let backgrounds = ["light", "dark"].map(|scheme| {
            browser.look(width, 760, scheme);
            let needed = browser.ask("document.documentElement.scrollWidth");
            assert!(
                needed.as_u64().unwrap() <= u64::from(width),
                "{moment}: {needed} px"
            );
            if let Some(folder) = std::env::var_os("QUORATE_SCREENSHOTS") {
                let file = PathBuf::from(folder).join(format!("{moment}-{width}-{scheme}.png"));
                fs::write(file, STANDARD.decode(browser.picture()).unwrap()).unwrap();
            }
            browser.ask("getComputedStyle(document.body).backgroundColor")
        });
        assert_ne!(backgrounds[0], backgrounds[1]);
    }
}

/// The leader dies, then the other voter, then the page's own node, which comes back.
pub(crate) fn follows_the_death_of_nodes(program: &Path) {
    let mut names = ["a", "b", "c"];
    let mut world = World::cluster(&names);
    let status = world.status("a");
    names.sort_by_key(|name| node(&status, name)["id"] != status["leader"]);
    let [leader, other, own] = names;
    let browser = &mut open(program, &world, own);
    shows(browser, "verdict", "Highly available: survives 1 failure");
    shows(browser, "members", "leads");
    shows(browser, "plots", "iB");
    assert_eq!(text(browser, "members").matches("voter").count(), 3);
    assert_eq!(text(browser, "lost"), "");
    inspect(browser, "well");
    let mut complaints = browser.complaints();
    complaints.retain(|it| !(it.starts_with("asks for") && it.ends_with("/status.json")));
    assert!(complaints.is_empty(), "{complaints:#?}");

    world.kill(leader);
    shows(browser, "verdict", "survives no failure");
    shows(browser, "members", "lost for");
    shows(browser, "trouble", "remove-node");
    let status = world.status(own);
    let leads = |name: &&str| node(&status, name)["id"] == status["leader"];
    let heir = [other, own].into_iter().find(leads).unwrap();
    shows(browser, "changes", &format!("{heir} became the leader"));
    inspect(browser, "wounded");

    world.kill(other);
    super::running::eventually("the page shows that the quorum is lost", || {
        let verdict = text(browser, "verdict");
        verdict.contains("no leader") || verdict.contains("No quorum")
    });
    shows(browser, "trouble", "quorate recover --lost");
    assert!(!text(browser, "trouble").contains("remove-node"));
    world.kill(own);
    shows(browser, "lost", "does not respond");
    inspect(browser, "lost");

    for name in names {
        world.start(name, &["start", "--existing"]);
    }
    shows(browser, "verdict", "Highly available");
    assert_eq!(text(browser, "lost"), "");
}

/// The page gets data that a healthy test cluster does not have, with markup in every text.
pub(crate) fn shows_alarms_and_kubernetes_as_text(program: &Path) {
    const MARKUP: &str = "<img src=x onerror=alert(1)>";
    let world = World::cluster(&["a"]);
    let browser = &mut open(program, &world, "a");
    shows(browser, "members", "leads");
    assert_eq!(text(browser, "kubernetes"), "");
    let added = json!({
        "availability": "read_only",
        "findings": [{ "member": MARKUP, "trouble": "alarm NOSPACE", "advice": MARKUP }],
    });
    let kubernetes = json!({
        "versions": ["1.34.3"], "api_servers": 3, "api_servers_ready": 2, "nodes": 4,
        "nodes_ready": 4, "troubles": ["b: kubelet", MARKUP],
    });
    browser.ask(&format!(
        "{{ const real = fetch.bind(window); window.fetch = async (...all) => {{ \
           const data = await (await real(...all)).json(); \
           Object.assign(data.status, {added}); data.kubernetes = {kubernetes}; \
           return Response.json(data); }}; }} 1"
    ));
    shows(browser, "verdict", "takes no writes");
    shows(browser, "trouble", &format!("{MARKUP}: alarm NOSPACE"));
    for words in ["1.34.3", "2 of 3 API servers", "b: kubelet", MARKUP] {
        shows(browser, "kubernetes", words);
    }
    assert_eq!(browser.ask("document.images.length"), 0);
    inspect(browser, "alarm");
    let blocked = "verdict({voters: {}, availability: 'highly_available'}, {blocked_paths: 1})[0]";
    assert_eq!(browser.ask(blocked), "bad");
}
