//! Disks that are full, damaged or read-only: what the node reports, and that nothing is lost.
//!
//! A full disk is a small file system in memory, in a mount namespace of the node's process.

use std::fs;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use quorate::proto::etcdserverpb::lease_client::LeaseClient;
use quorate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, DeleteRangeRequest,
    LeaseLeasesRequest, RangeRequest,
};
use quorate::raft::log::segments::{Piggyback, SegmentLog, Step};
use quorate::raft::types::log_id;
use quorate::runtime;
use quorate::storage::data_dir::{Beginning, Directory};
use quorate::storage::sqlite::OpenMode;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::ports::free_ports;
use crate::process::{Kv, Node, channel, eventually, get, put, quorate};

/// Exit code when the data directory does not allow a start.
const DATA_DIRECTORY: i32 = 3;
/// The error of etcd when there is no space for a write.
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// A parent directory, and the ports of the node that lives in it.
struct Place {
    parent: TempDir,
    client: u16,
    peer: u16,
}

impl Place {
    fn new() -> Self {
        let [client, peer] = free_ports();
        Self {
            parent: tempfile::tempdir().unwrap(),
            client,
            peer,
        }
    }

    fn data(&self) -> PathBuf {
        self.parent.path().join("data")
    }

    fn arguments(&self) -> Vec<String> {
        let (client, peer) = (self.client, self.peer);
        let data = self.data().display().to_string();
        ["start", "--name", "one", "--data-dir", &data]
            .map(str::to_owned)
            .into_iter()
            .chain([format!("--listen-client=127.0.0.1:{client}")])
            .chain([format!("--listen-peer=127.0.0.1:{peer}")])
            .collect()
    }

    /// Starts the node, with its log in a file.
    fn start(&self) -> Node {
        let mut command = quorate();
        command.args(self.arguments());
        self.spawn(command)
    }

    /// Starts the node on a private file system of `mib` MiB.
    fn start_on_small_disk(&self, mib: u32, more: &str) -> Node {
        self.start_mounted(
            &format!("size={mib}m"),
            &format!("exec \"$0\" \"$@\" {more}"),
        )
    }

    /// Like `start_on_small_disk`. After the node has ended, it starts again when a file `again`
    /// appears beside its data.
    fn start_twice_on_small_disk(&self, mib: u32, more: &str) -> Node {
        let again = self.parent.path().join("again");
        self.start_mounted(
            &format!("size={mib}m"),
            &format!(
                "\"$0\" \"$@\" {more}; until [ -e '{}' ]; do sleep 0.05; done; exec \"$0\" \"$@\" {more}",
                again.display()
            ),
        )
    }

    /// Runs a script with a file system in memory, mounted with these options, at the node's
    /// directory.
    fn start_mounted(&self, options: &str, script: &str) -> Node {
        let script = format!(
            "mount -t tmpfs -o {options} none '{}' && {script}",
            self.parent.path().display()
        );
        let mut command = Command::new("unshare");
        command
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
            .arg(env!("CARGO_BIN_EXE_quorate"))
            .args(self.arguments());
        self.spawn(command)
    }

    fn spawn(&self, command: Command) -> Node {
        Node::spawn(command, &self.log())
    }

    fn log(&self) -> PathBuf {
        self.parent.path().with_extension("log")
    }

    fn said(&self) -> String {
        fs::read_to_string(self.log()).unwrap()
    }

    /// Checks that a start is refused with these words.
    async fn refuses(&self, words: &[&str]) {
        self.is_refused(self.start(), words).await;
    }

    async fn is_refused(&self, mut node: Node, words: &[&str]) {
        eventually("the node refuses to start", async || !node.runs()).await;
        let code = node.0.wait().unwrap().code();
        assert_eq!(code, Some(DATA_DIRECTORY), "{}", self.said());
        for word in words {
            let said = self.said();
            assert!(said.contains(word), "{word:?} is not in: {said}");
        }
    }

    fn kv(&self) -> Kv {
        Kv::new(channel(self.client))
    }

    async fn alarms(&self) -> Vec<AlarmMember> {
        let mut maintenance = MaintenanceClient::new(channel(self.client));
        let list = AlarmRequest::default();
        maintenance.alarm(list).await.unwrap().into_inner().alarms
    }

    async fn serves(&self) {
        eventually("a write is taken", async || {
            put(&self.kv(), "ready", b"".to_vec()).await.is_ok()
        })
        .await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.log());
    }
}

/// Fills the node's disk until `left` bytes are free.
fn fill(disk: &Path, left: u64) -> PathBuf {
    let space = rustix::fs::statvfs(disk).unwrap();
    let free = space.f_bavail * space.f_frsize;
    let filler = disk.join("filler");
    let file = fs::File::create(&filler).unwrap();
    let bytes = free.saturating_sub(left);
    rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    filler
}

/// The path of the node's parent directory from outside its namespace.
fn seen_by(node: &Node, place: &Place) -> PathBuf {
    let root = PathBuf::from(format!("/proc/{}/root", node.0.id()));
    root.join(place.parent.path().strip_prefix("/").unwrap())
}

pub(crate) async fn a_nearly_full_disk_stops_writes_and_only_until_there_is_room() {
    let place = Place::new();
    let mut node = place.start_on_small_disk(96, "--min-free-mib 8");
    place.serves().await;
    let kv = place.kv();
    put(&kv, "before", b"kept".to_vec()).await.unwrap();
    let filler = fill(&seen_by(&node, &place), 4 << 20);
    let mut refused = None;
    eventually("writes are refused", async || {
        refused = put(&kv, "while full", b"never".to_vec()).await.err();
        refused.is_some()
    })
    .await;
    assert_eq!(refused.unwrap().message(), NO_SPACE);
    assert_eq!(get(&kv, "before").await.unwrap().unwrap(), "kept");
    assert!(place.said().contains("nearly full"), "{}", place.said());
    assert!(
        filler.with_file_name("data/reserve").exists(),
        "no write has needed it"
    );
    fs::remove_file(filler).unwrap();
    eventually("writes are taken again", async || {
        put(&kv, "after", b"kept".to_vec()).await.is_ok()
    })
    .await;
    assert!(node.runs());
    assert_eq!(node.stop(), Some(0));
}

pub(crate) async fn a_disk_that_is_full_to_the_last_byte_loses_nothing_and_is_recovered_from() {
    let place = Place::new();
    // No space is kept free, so the log itself meets the end of the disk.
    let mut node = place.start_on_small_disk(96, "--min-free-mib 0");
    place.serves().await;
    let kv = place.kv();
    let filler = fill(&seen_by(&node, &place), 64 << 10);
    let mut acknowledged = 0;
    let mut failures = 0;
    for index in 0..400 {
        match put(&kv, &format!("key {index}"), vec![b'x'; 4096]).await {
            Ok(_) => acknowledged = index,
            Err(_) => failures += 1,
        }
        if failures == 3 {
            break;
        }
    }
    assert!(failures > 0, "the disk never was full");
    assert!(node.runs(), "{}", place.said());
    let last = format!("key {acknowledged}");
    eventually(
        "reads go on",
        async || matches!(get(&kv, &last).await, Ok(Some(value)) if value.len() == 4096),
    )
    .await;
    fs::remove_file(filler).unwrap();
    eventually("writes are taken again", async || {
        put(&kv, "after", b"kept".to_vec()).await.is_ok()
    })
    .await;
    for index in 0..=acknowledged {
        let value = get(&kv, &format!("key {index}")).await.unwrap();
        assert_eq!(value.map(|value| value.len()), Some(4096), "key {index}");
    }
    eventually("each end of Raft and each return is one line", async || {
        let lines = |words| place.said().matches(words).count();
        lines("raft ended") > 0 && lines("raft ended") == lines("raft runs again")
    })
    .await;
    let said = place.said();
    assert!(said.contains("the disk is full"), "{said}");
    assert!(
        !said.contains(" { ") && !said.contains("openraft"),
        "{said}"
    );
    assert_eq!(node.stop(), Some(0));
}

/// Output and exit code of `quorate status` for a directory.
fn status(data: &Path) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let said = command.args(["status", "--data-dir"]).arg(data).output();
    let said = said.unwrap();
    let text = [said.stdout, said.stderr].concat();
    (
        said.status.code(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

/// The only child of a process.
fn child_of(process: u32) -> Pid {
    let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap();
    let child = children.split_whitespace().next().unwrap().parse().unwrap();
    Pid::from_raw(child).unwrap()
}

pub(crate) async fn a_node_starts_on_a_full_disk_and_takes_no_writes_before_there_is_room() {
    let place = Place::new();
    let mut node = place.start_twice_on_small_disk(96, "--min-free-mib 8");
    place.serves().await;
    put(&place.kv(), "before", b"kept".to_vec()).await.unwrap();
    let shell = node.0.id();
    kill_process(child_of(shell), Signal::TERM).unwrap();
    eventually("it has stopped", async || place.said().contains("stopped")).await;
    // The disk is full to the last byte, except for the node's own reserve.
    let parent = seen_by(&node, &place);
    let filler = fill(&parent, 0);
    fs::File::create(parent.join("again")).unwrap();
    let kv = place.kv();
    eventually(
        "it reads again",
        async || matches!(get(&kv, "before").await, Ok(Some(value)) if value == "kept"),
    )
    .await;
    let refused = put(&kv, "while full", b"never".to_vec()).await;
    assert_eq!(refused.unwrap_err().message(), NO_SPACE);
    let data = parent.join("data");
    eventually("status says so", async || {
        let (code, said) = status(&data);
        code == Some(8) && said.contains("takes no writes") && said.contains("nearly full")
    })
    .await;
    fs::remove_file(filler).unwrap();
    eventually("writes are taken again", async || {
        put(&kv, "after", b"kept".to_vec()).await.is_ok()
    })
    .await;
    assert_eq!(get(&kv, "while full").await.unwrap(), None);
    assert!(node.runs());
    assert_eq!(node.stop(), Some(0));
}

pub(crate) async fn a_disk_that_the_store_has_filled_is_emptied_by_compaction_and_deletion() {
    let place = Place::new();
    let mut node = place.start_on_small_disk(180, "--min-free-mib 32");
    place.serves().await;
    let kv = place.kv();
    let parent = seen_by(&node, &place);
    let mut is_full = false;
    for index in 0..2_000 {
        let key = format!("key {:02}", index % 50);
        // On a busy machine the outcome of a write may be unknown, which is not what counts here.
        let written = put(&kv, &key, vec![b'x'; 400_000]).await;
        is_full = written.is_err_and(|status| status.message() == NO_SPACE);
        if is_full {
            break;
        }
    }
    assert!(is_full, "the disk is never full");
    let mut client = kv.clone();
    let everything = Bytes::from_static(&[0]);
    let mut revision = 0;
    // A busy machine may have lost its leader for a moment.
    eventually("the full store is read", async || {
        let read = client.range(RangeRequest {
            key: everything.clone(),
            range_end: everything.clone(),
            count_only: true,
            ..RangeRequest::default()
        });
        let header = read.await.ok().and_then(|read| read.into_inner().header);
        revision = header.map_or(0, |header| header.revision);
        revision > 0
    })
    .await;
    let compact = |revision| CompactionRequest {
        revision,
        physical: true,
    };
    let compacted = client.compact(compact(revision)).await;
    compacted.expect("compaction works on a full disk");
    let deleted = client.delete_range(DeleteRangeRequest {
        key: everything.clone(),
        range_end: everything,
        ..DeleteRangeRequest::default()
    });
    let deleted = deleted.await.expect("deletion works on a full disk");
    let deleted = deleted.into_inner();
    assert_eq!(deleted.deleted, 51);
    let revision = deleted.header.unwrap().revision;
    let compacted = client.compact(compact(revision)).await;
    compacted.expect("compaction works again");
    let mut revision = None;
    eventually("writes are taken again", async || {
        revision = put(&kv, "after", b"kept".to_vec()).await.ok();
        revision.is_some()
    })
    .await;
    // The values go with the compaction of a later revision than that of their deletion.
    let compacted = client.compact(compact(revision.unwrap())).await;
    compacted.unwrap();
    let mut maintenance = MaintenanceClient::new(channel(place.client));
    let defragmented = maintenance.defragment(DefragmentRequest {}).await;
    defragmented.expect("the files can be made smaller");
    let state = fs::metadata(parent.join("data/state.db")).unwrap().len();
    assert!(state < 4 << 20, "{state} bytes are left");
    assert_eq!(get(&kv, "after").await.unwrap().unwrap(), "kept");
    assert!(node.runs(), "{}", place.said());
    assert_eq!(node.stop(), Some(0));
}

pub(crate) async fn a_directory_on_a_file_system_that_cannot_be_written_is_named() {
    let place = Place::new();
    let node = place.start_mounted("ro", "exec \"$0\" \"$@\"");
    let data = place.data().display().to_string();
    place.is_refused(node, &[&data, "Read-only"]).await;
}

/// Flips every bit of the file from `from` on.
fn spoil(file: &Path, from: u64) -> Vec<u8> {
    let mut handle = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(file)
        .unwrap();
    handle.seek(SeekFrom::Start(from)).unwrap();
    let mut bytes = Vec::new();
    handle.read_to_end(&mut bytes).unwrap();
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
    handle.seek(SeekFrom::Start(from)).unwrap();
    handle.write_all(&bytes).unwrap();
    fs::read(file).unwrap()
}

/// Empties the write-ahead log into the database file.
fn settle(file: &Path) {
    let connection = rusqlite::Connection::open(file).unwrap();
    let moved = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| {
        row.get::<_, i64>(0)
    });
    assert_eq!(moved.unwrap(), 0);
}

/// A stopped node with some data.
async fn stopped_node() -> Place {
    let place = Place::new();
    let node = place.start();
    place.serves().await;
    for index in 0..50 {
        let put = put(&place.kv(), &format!("key {index}"), vec![b'x'; 1000]).await;
        put.unwrap();
    }
    assert_eq!(node.stop(), Some(0));
    // A start would rebuild the state from a whole log.
    let home = Directory::new(runtime::disk(), place.data());
    let owner = home
        .look(Beginning::Existing)
        .unwrap()
        .unwrap()
        .identity
        .node;
    let (mut log, _) = SegmentLog::open(
        runtime::disk(),
        &home.databases(),
        OpenMode::MustExist,
        owner,
    )
    .unwrap();
    log.write(&[Step::PurgeTo(log_id(0, 0))], &Piggyback::default())
        .unwrap();
    place
}

pub(crate) async fn a_damaged_database_is_refused_by_name_and_left_as_it_is() {
    for file in ["log.00000001.wal", "state.db"] {
        // First the header is damaged, then everything after the first page.
        for from in [0, 4096] {
            let place = stopped_node().await;
            let path = place.data().join(file);
            settle(&place.data().join("state.db"));
            let damaged = spoil(&path, from);
            place.refuses(&[file, "damaged", "join"]).await;
            assert_eq!(fs::read(&path).unwrap(), damaged, "it is evidence");
        }
    }
}

pub(crate) async fn damage_met_while_running_is_said_and_nothing_is_made_anew() {
    let place = stopped_node().await;
    let state = place.data().join("state.db");
    settle(&state);
    let mut node = place.start();
    place.serves().await;
    // This call commits the state. Damage inside the open transaction would end Raft too.
    let mut leases = LeaseClient::new(channel(place.client));
    leases.lease_leases(LeaseLeasesRequest {}).await.unwrap();
    let damaged = spoil(&state, 16 << 10);
    // Pages in the cache are still good, so this reads another one.
    let refused = get(&place.kv(), "key 25").await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: server stopped");
    let said = place.said();
    assert!(said.contains("state.db"), "{said}");
    assert!(said.contains("damaged"), "{said}");
    assert!(node.runs(), "{said}");
    let (_, told) = status(&place.data());
    eventually("status says so", async || {
        status(&place.data()).1.contains("damaged")
    })
    .await;
    assert!(told.contains("quorate is running"), "{told}");
    let alarms = place.alarms().await;
    assert!(
        alarms
            .iter()
            .any(|alarm| alarm.alarm() == AlarmType::Corrupt),
        "{alarms:?}"
    );
    let now = fs::read(&state).unwrap();
    assert_eq!(now[16 << 10..], damaged[16 << 10..], "it is evidence");
}

pub(crate) async fn a_missing_state_is_refused_and_not_made_anew() {
    let place = stopped_node().await;
    let state = place.data().join("state.db");
    fs::remove_file(&state).unwrap();
    place.refuses(&["state.db", "join anew"]).await;
    assert!(!state.exists());
}

pub(crate) async fn a_directory_that_cannot_be_written_is_named() {
    if rustix::process::geteuid().is_root() {
        // Permissions do not stop root, but a file in the way does.
        let place = Place::new();
        fs::write(place.data(), b"a file").unwrap();
        place.refuses(&[&place.data().display().to_string()]).await;
        return;
    }
    let place = Place::new();
    let parent = place.parent.path();
    fs::set_permissions(parent, fs::Permissions::from_mode(0o500)).unwrap();
    place
        .refuses(&[&place.data().display().to_string(), "denied"])
        .await;
    fs::set_permissions(parent, fs::Permissions::from_mode(0o700)).unwrap();
}
