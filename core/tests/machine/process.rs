//! The shipped binary as a process, and a client of it.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::proto::etcdserverpb::kv_client::KvClient;
use quorate::proto::etcdserverpb::{PutRequest, RangeRequest};
use quorate::transport::{Channel, ChannelOptions, PlainDial};
use rustix::process::{Pid, Signal, kill_process};
use tonic::Status;

/// Far longer than any step takes on an idle machine.
const BOUND: Duration = Duration::from_secs(60);

pub(crate) type Kv = KvClient<Channel>;

/// A process that ends with the test.
pub(crate) struct Node(pub(crate) Child);

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Node {
    /// Starts the process, with its log in a file and without any `QUORATE_*` variables of this
    /// machine.
    pub(crate) fn spawn(mut command: Command, log: &Path) -> Self {
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("QUORATE_")) {
            command.env_remove(name);
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(log).unwrap())
            .spawn();
        Self(child.unwrap())
    }

    pub(crate) fn stop(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.0.wait().unwrap().code()
    }

    pub(crate) fn runs(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }
}

pub(crate) fn quorate() -> Command {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
}

/// A client of the node that serves at this port.
pub(crate) fn channel(port: u16) -> Channel {
    let options = ChannelOptions {
        connect_timeout: Duration::from_secs(5),
        call_timeout: Duration::from_secs(10),
        keepalive_interval: Duration::from_secs(60),
        keepalive_timeout: Duration::from_secs(10),
        backoff_min: Duration::from_millis(1),
        backoff_max: Duration::from_millis(10),
    };
    let dial = PlainDial::new(format!("127.0.0.1:{port}"));
    Channel::new(dial, options)
}

pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !holds().await {
        assert!(start.elapsed() < BOUND, "not within {BOUND:?}: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) async fn put(kv: &Kv, key: &str, value: Vec<u8>) -> Result<i64, Status> {
    let request = PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.into(),
        ..PutRequest::default()
    };
    let answer = kv.clone().put(request).await?.into_inner();
    Ok(answer.header.unwrap().revision)
}

pub(crate) async fn get(kv: &Kv, key: &str) -> Result<Option<Bytes>, Status> {
    let request = RangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        serializable: true,
        ..RangeRequest::default()
    };
    let answer = kv.clone().range(request).await?.into_inner();
    Ok(answer.kvs.into_iter().next().map(|found| found.value))
}
