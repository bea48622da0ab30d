//! A browser without a window, which is controlled through two pipes.
//!
//! With `--remote-debugging-pipe` Chromium reads commands from file descriptor 3 and writes
//! responses to 4. Each message is JSON and ends with a zero byte. A shell connects both to its own
//! input and output, so that neither a port nor a library is needed.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

/// The shell command that becomes the browser, with its own input and output as the two pipes.
const PIPES: &str = r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;

/// Names under which distributions install it.
const NAMES: [&str; 4] = [
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
];

/// How long the browser may take to respond. It needs seconds for the largest page; only a browser
/// that hangs takes as long as this.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// The browser of this machine: what `CHROMIUM` names, or the first one in the path.
pub(crate) fn find() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("CHROMIUM") {
        return Some(named.into());
    }
    let path = std::env::var_os("PATH")?;
    let folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
    let named = NAMES
        .iter()
        .flat_map(|name| folders.iter().map(move |folder| folder.join(name)));
    named.into_iter().find(|file| file.is_file())
}

/// A browser with one page.
pub(crate) struct Browser {
    process: Child,
    commands: ChildStdin,
    /// The messages of the browser, which a thread of its own reads.
    responses: Receiver<Vec<u8>>,
    timeout: Duration,
    /// The profile; it goes with the browser.
    _profile: tempfile::TempDir,
    session: String,
    last: u64,
    /// Events that arrived before a response.
    events: VecDeque<Value>,
}

impl Browser {
    /// Starts a browser and opens an empty page. A test fails when the browser takes longer than
    /// `timeout` for a response.
    pub(crate) fn start(program: &Path, timeout: Duration) -> Self {
        let profile = tempfile::tempdir().expect("there is room for a profile");
        let mut command = Command::new("sh");
        command.args(["-c", PIPES]).arg(program).args([
            "--headless",
            "--remote-debugging-pipe",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--hide-scrollbars",
        ]);
        // Chromium's sandbox does not work for root, and containers run tests as root.
        if is_root() {
            command.arg("--no-sandbox");
        }
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("there is a shell");
        let mut browser = Self {
            commands: process.stdin.take().expect("it is piped"),
            responses: messages(process.stdout.take().expect("it is piped")),
            timeout,
            process,
            _profile: profile,
            session: String::new(),
            last: 0,
            events: VecDeque::new(),
        };
        let target = browser.call("Target.createTarget", &json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", &attach);
        session["sessionId"]
            .as_str()
            .expect("a session has a name")
            .clone_into(&mut browser.session);
        for domain in ["Page", "Runtime", "Network", "Log"] {
            browser.call(&format!("{domain}.enable"), &json!({}));
        }
        browser
    }

    /// Sends a command and returns its result.
    pub(crate) fn call(&mut self, method: &str, parameters: &Value) -> Value {
        self.last += 1;
        let mut message = json!({ "id": self.last, "method": method, "params": parameters });
        if !self.session.is_empty() {
            message["sessionId"] = self.session.clone().into();
        }
        let sent = write!(self.commands, "{message}\0").and_then(|()| self.commands.flush());
        sent.expect("the browser runs");
        let until = Instant::now() + self.timeout;
        loop {
            let mut response = self.read(until, method);
            if response["id"] == self.last {
                assert!(response.get("error").is_none(), "{method}: {response}");
                return response["result"].take();
            }
            self.events.push_back(response);
        }
    }

    /// The next message. `awaited` says what the caller waits for.
    fn read(&mut self, until: Instant, awaited: &str) -> Value {
        let left = until.saturating_duration_since(Instant::now());
        match self.responses.recv_timeout(left) {
            Ok(bytes) => serde_json::from_slice(&bytes).expect("the browser speaks JSON"),
            Err(RecvTimeoutError::Timeout) => {
                panic!("the browser hangs: no {awaited} within {:?}", self.timeout)
            }
            Err(RecvTimeoutError::Disconnected) => {
                panic!("the browser has ended before {awaited}")
            }
        }
    }

    /// Opens a file, and waits until it is there.
    pub(crate) fn open(&mut self, file: &Path) {
        self.events.clear();
        let url = format!("file://{}", file.display());
        self.call("Page.navigate", &json!({ "url": url }));
        self.wait_for("Page.loadEventFired");
    }

    fn wait_for(&mut self, method: &str) {
        let until = Instant::now() + self.timeout;
        let mut seen = self.events.iter().any(|event| event["method"] == method);
        while !seen {
            let event = self.read(until, method);
            seen = event["method"] == method;
            self.events.push_back(event);
        }
    }

    /// Evaluates an expression in the page and returns its value. It waits for a promise.
    pub(crate) fn ask(&mut self, expression: &str) -> Value {
        let parameters = json!({
            "expression": expression, "awaitPromise": true, "returnByValue": true,
        });
        let mut result = self.call("Runtime.evaluate", &parameters);
        let failed = &result["exceptionDetails"];
        assert!(failed.is_null(), "{expression}: {failed}");
        result["result"]["value"].take()
    }

    /// Waits until the page has drawn its timeline, and returns the number of operations.
    pub(crate) fn drawn(&mut self) -> u64 {
        let drawn = self.ask(
            "new Promise(done => { const look = () => document.documentElement.dataset.drawn \
             ? done(+document.documentElement.dataset.drawn) : setTimeout(look, 20); look(); })",
        );
        drawn.as_u64().expect("a page tells a number")
    }

    /// A window of this size with these colours, light or dark.
    pub(crate) fn look(&mut self, width: u32, height: u32, scheme: &str) {
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500,
        });
        self.call("Emulation.setDeviceMetricsOverride", &size);
        let scheme = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.call("Emulation.setEmulatedMedia", &scheme);
        self.frame();
    }

    /// Waits until the browser has drawn the last change.
    pub(crate) fn frame(&mut self) {
        self.ask(
            "new Promise(done => requestAnimationFrame(() => requestAnimationFrame(() => done(1))))",
        );
    }

    /// Moves the pointer to a place, turns the wheel or presses a button there.
    pub(crate) fn mouse(&mut self, kind: &str, (x, y): (f64, f64), more: &Value) {
        let mut parameters = json!({ "type": kind, "x": x, "y": y });
        if let (Some(all), Some(more)) = (parameters.as_object_mut(), more.as_object()) {
            all.extend(more.clone());
        }
        self.call("Input.dispatchMouseEvent", &parameters);
        self.frame();
    }

    /// Presses a key and lets it go.
    pub(crate) fn key(&mut self, key: &str) {
        let text = if key.chars().count() == 1 { key } else { "" };
        let code = if key == "Tab" { 9 } else { 0 };
        for kind in ["keyDown", "keyUp"] {
            let text = if kind == "keyDown" { text } else { "" };
            let parameters =
                json!({ "type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code });
            self.call("Input.dispatchKeyEvent", &parameters);
        }
        self.frame();
    }

    /// The page as a picture.
    pub(crate) fn picture(&mut self) -> String {
        let picture = self.call("Page.captureScreenshot", &json!({ "format": "png" }));
        picture["data"].as_str().expect("a picture").to_owned()
    }

    /// Errors of the page since it was opened, and every request besides the page itself.
    pub(crate) fn complaints(&mut self) -> Vec<String> {
        self.ask("1");
        let complaint = |event: &Value| {
            let parameters = &event["params"];
            match event["method"].as_str()? {
                "Runtime.exceptionThrown" => Some(parameters["exceptionDetails"].to_string()),
                "Runtime.consoleAPICalled" | "Log.entryAdded" => Some(parameters.to_string()),
                "Network.requestWillBeSent" => {
                    let url = parameters["request"]["url"].as_str()?;
                    let own = parameters["documentURL"].as_str()?;
                    let is_own = url == own || url.starts_with("data:");
                    (!is_own).then(|| format!("asks for {url}"))
                }
                _ => None,
            }
        };
        self.events.iter().filter_map(complaint).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It may be gone already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Reads messages until the browser closes its end. Each ends with a zero byte.
fn messages(output: ChildStdout) -> Receiver<Vec<u8>> {
    let (sender, receiver) = channel();
    std::thread::spawn(move || {
        let messages = BufReader::new(output).split(0);
        for message in messages.map_while(Result::ok) {
            if sender.send(message).is_err() {
                break;
            }
        }
    });
    receiver
}

/// Whether this process belongs to root.
fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    #[expect(
        clippy::disallowed_methods,
        reason = "a test that looks at its own process"
    )]
    std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}
