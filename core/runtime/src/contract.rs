//! The contract of [`Runtime`](crate::Runtime), as tests. Each implementation runs the whole
//! [`suite`], and each case gets a new world.

#![allow(
    clippy::unwrap_used,
    reason = "a suite of tests, though not under cfg(test): whatever is not as it must be ends it"
)]

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{self as runtime, Access, Elapsed, Found, Open, Stream, TaskEnd, timeout};

/// A test case. It gets the path of a directory that does not exist yet and the address of its
/// host, and panics when the runtime breaks the contract.
pub type Case = fn(PathBuf, String) -> Pin<Box<dyn Future<Output = ()> + Send>>;

macro_rules! cases {
    ($($case:ident),* $(,)?) => {
        vec![$((stringify!($case), (|directory, host| Box::pin($case(directory, host))) as Case)),*]
    };
}

/// All cases, by name.
#[must_use]
pub fn suite() -> Vec<(&'static str, Case)> {
    cases![
        sleep_moves_the_clock,
        timeout_cuts_and_lets_pass,
        tasks_return_and_abort,
        aborted_task_does_not_go_on,
        secrets_differ,
        worker_keeps_the_order,
        worker_finishes_abandoned_jobs,
        blocking_returns,
        stream_carries_bytes_both_ways,
        stream_ends_when_the_peer_closes,
        closed_port_refuses,
        port_is_taken,
        files_are_replaced_whole,
        open_file_is_read_and_written_at_offsets,
        open_file_outlives_its_name,
        missing_file_is_not_opened,
        directories_are_listed,
        lock_is_exclusive,
        wall_clock_goes_on,
    ]
}

async fn sleep_moves_the_clock(_: PathBuf, _: String) {
    let before = runtime::now();
    runtime::sleep(Duration::from_millis(30)).await;
    assert!(
        runtime::now() - before >= Duration::from_millis(30),
        "a sleep may not end early"
    );
}

async fn wall_clock_goes_on(_: PathBuf, _: String) {
    let before = runtime::wall();
    runtime::sleep(Duration::from_millis(30)).await;
    assert!(runtime::wall() > before);
}

async fn timeout_cuts_and_lets_pass(_: PathBuf, _: String) {
    let never = std::future::pending::<()>();
    assert_eq!(
        timeout(Duration::from_millis(10), never).await,
        Err(Elapsed)
    );
    assert_eq!(
        timeout(Duration::ZERO, std::future::ready(7)).await,
        Ok(7),
        "what is ready wins"
    );
}

async fn tasks_return_and_abort(_: PathBuf, _: String) {
    assert_eq!(runtime::spawn(async { 5 }).await, Ok(5));
    let endless = runtime::spawn(std::future::pending::<()>());
    endless.abort();
    assert_eq!(endless.await, Err(TaskEnd::Aborted));
}

async fn aborted_task_does_not_go_on(_: PathBuf, _: String) {
    let steps = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&steps);
    let task = runtime::spawn(async move {
        loop {
            counted.fetch_add(1, Ordering::SeqCst);
            runtime::sleep(Duration::from_millis(5)).await;
        }
    });
    runtime::sleep(Duration::from_millis(50)).await;
    task.abort();
    let _ = task.await;
    let after_abort = steps.load(Ordering::SeqCst);
    assert!(after_abort > 1, "it ran before");
    runtime::sleep(Duration::from_millis(50)).await;
    assert_eq!(steps.load(Ordering::SeqCst), after_abort);
}

async fn secrets_differ(_: PathBuf, _: String) {
    let (mut first, mut second) = ([0; 32], [0; 32]);
    runtime::secret(&mut first);
    runtime::secret(&mut second);
    assert_ne!(first, second);
    assert_ne!(runtime::random(), runtime::random());
}

async fn worker_keeps_the_order(_: PathBuf, _: String) {
    let worker = runtime::worker("contract");
    let order = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let jobs: Vec<_> = (0..20)
        .map(|number| {
            let (worker, order) = (worker.clone(), Arc::clone(&order));
            async move { worker.run(move || order.lock().push(number)).await }
        })
        .collect();
    futures_util::future::join_all(jobs).await;
    assert_eq!(*order.lock(), (0..20).collect::<Vec<_>>());
    assert_eq!(worker.run(|| "answer").await, "answer");
}

async fn worker_finishes_abandoned_jobs(_: PathBuf, _: String) {
    let worker = runtime::worker("contract");
    let done = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&done);
    // The future is polled once, so that the job is queued, and then dropped.
    let _ = timeout(
        Duration::ZERO,
        worker.run(move || counted.fetch_add(1, Ordering::SeqCst)),
    )
    .await;
    worker.run(|| ()).await;
    assert_eq!(done.load(Ordering::SeqCst), 1);
}

async fn blocking_returns(_: PathBuf, _: String) {
    assert_eq!(runtime::blocking(|| 6 * 7).await, 42);
}

async fn pair(host: &str) -> (Box<dyn Stream>, Box<dyn Stream>) {
    let listener = runtime::listen(&format!("{host}:0"))
        .await
        .expect("a free port");
    let address = listener.local_address();
    let accepted = runtime::spawn(async move { listener.accept().await.expect("a connection").0 });
    let dialled = runtime::connect(&address).await.expect("the port is open");
    (dialled, accepted.await.expect("accepted"))
}

async fn stream_carries_bytes_both_ways(_: PathBuf, host: String) {
    let (mut near, mut far) = pair(&host).await;
    near.write_all(b"ping").await.unwrap();
    near.flush().await.unwrap();
    let mut buffer = [0; 4];
    far.read_exact(&mut buffer).await.unwrap();
    assert_eq!(&buffer, b"ping");
    far.write_all(b"pong").await.unwrap();
    far.flush().await.unwrap();
    near.read_exact(&mut buffer).await.unwrap();
    assert_eq!(&buffer, b"pong");
}

async fn stream_ends_when_the_peer_closes(_: PathBuf, host: String) {
    let (near, mut far) = pair(&host).await;
    drop(near);
    let mut buffer = [0; 1];
    let read = timeout(Duration::from_secs(5), far.read(&mut buffer))
        .await
        .expect("the end is seen");
    assert!(
        matches!(read, Ok(0) | Err(_)),
        "no bytes come from nowhere: {read:?}"
    );
}

async fn closed_port_refuses(_: PathBuf, host: String) {
    let listener = runtime::listen(&format!("{host}:0"))
        .await
        .expect("a free port");
    let address = listener.local_address();
    drop(listener);
    let refused = timeout(Duration::from_secs(5), runtime::connect(&address))
        .await
        .expect("a response");
    assert!(refused.is_err());
}

async fn port_is_taken(_: PathBuf, host: String) {
    let listener = runtime::listen(&format!("{host}:0"))
        .await
        .expect("a free port");
    let error = runtime::listen(&listener.local_address())
        .await
        .err()
        .expect("taken");
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
}

async fn files_are_replaced_whole(directory: PathBuf, _: String) {
    let disk = runtime::disk();
    disk.create_directory(&directory).unwrap();
    let file = directory.join("identity");
    assert_eq!(disk.read(&file).unwrap(), None);
    disk.write(&file, b"first and longer", Access::Private)
        .unwrap();
    disk.write(&file, b"second", Access::Private).unwrap();
    assert_eq!(disk.read(&file).unwrap().as_deref(), Some(&b"second"[..]));
    assert_eq!(
        disk.list(&directory).unwrap(),
        ["identity"],
        "nothing temporary is left"
    );
    disk.rename(&file, &directory.join("moved")).unwrap();
    assert_eq!(disk.read(&file).unwrap(), None);
    disk.remove(&directory.join("moved")).unwrap();
    disk.remove(&directory.join("moved")).unwrap();
    assert!(
        disk.write(&directory.join("no/such/directory"), b"", Access::Public)
            .is_err()
    );
}

async fn open_file_is_read_and_written_at_offsets(directory: PathBuf, _: String) {
    let (disk, path) = (runtime::disk(), directory.join("log"));
    disk.create_directory(&directory).unwrap();
    let file = disk.open(&path, Open::OrCreate).unwrap();
    file.write_at(2, b"abcd").unwrap();
    file.write_at(3, b"X").unwrap();
    file.write_at(100, b"").unwrap();
    assert_eq!(file.length().unwrap(), 6);
    let mut buffer = [b'-'; 7];
    assert_eq!(file.read_at(1, &mut buffer).unwrap(), 5);
    assert_eq!(&buffer, b"\0aXcd--");
    assert_eq!(file.read_at(100, &mut buffer).unwrap(), 0);
    file.set_length(4).unwrap();
    file.set_length(5).unwrap();
    file.sync().unwrap();
    assert_eq!(disk.read(&path).unwrap().unwrap(), b"\0\0aX\0");
    for open in [Open::Existing, Open::OrCreate] {
        assert_eq!(disk.open(&path, open).unwrap().length().unwrap(), 5);
    }
}

async fn open_file_outlives_its_name(directory: PathBuf, _: String) {
    let (disk, path) = (runtime::disk(), directory.join("log"));
    disk.create_directory(&directory).unwrap();
    disk.write(&path, b"old", Access::Private).unwrap();
    let old = disk.open(&path, Open::Existing).unwrap();
    let new = disk.open(&directory.join("next"), Open::OrCreate).unwrap();
    disk.rename_unsynced(&directory, "next", "log").unwrap();
    disk.sync_directory(&directory).unwrap();
    new.write_at(0, b"new").unwrap();
    assert_eq!(disk.list(&directory).unwrap(), ["log"]);
    assert_eq!(disk.read(&path).unwrap().unwrap(), b"new");
    let mut buffer = [0; 3];
    old.read_at(0, &mut buffer).unwrap();
    assert_eq!(&buffer, b"old");
}

async fn missing_file_is_not_opened(directory: PathBuf, _: String) {
    let (disk, path) = (runtime::disk(), directory.join("log"));
    let mut errors = vec![
        disk.open(&path, Open::OrCreate).unwrap_err(),
        disk.sync_directory(&directory).unwrap_err(),
    ];
    disk.create_directory(&directory).unwrap();
    errors.push(disk.open(&path, Open::Existing).unwrap_err());
    errors.push(disk.rename_unsynced(&directory, "log", "b").unwrap_err());
    for error in errors {
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
    }
    let error = disk.open(&directory, Open::OrCreate).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
}

async fn directories_are_listed(directory: PathBuf, _: String) {
    let disk = runtime::disk();
    let filled = directory.join("filled");
    disk.create_directory_with(&filled, "inner").unwrap();
    assert_eq!(disk.list(&filled).unwrap(), ["inner"]);
    let (inner, first) = (filled.join("inner"), filled.join("first"));
    disk.write(&inner.join("first"), b"text", Access::Public)
        .unwrap();
    disk.rename(&inner.join("first"), &first).unwrap();
    assert_eq!(disk.read(&first).unwrap().as_deref(), Some(&b"text"[..]));
    disk.remove_directory(&inner).unwrap();
    assert_eq!(disk.list(&directory).unwrap(), ["filled"]);
    disk.remove(&filled.join("first")).unwrap();
    disk.remove_directory(&filled).unwrap();
    disk.remove_directory(&directory).unwrap();
    assert_eq!(disk.find(&directory).unwrap(), Found::Nothing);
    disk.create_directory(&directory).unwrap();
    assert_eq!(disk.find(&directory).unwrap(), Found::EmptyDirectory);
    disk.write(&directory.join("b"), b"", Access::Public)
        .unwrap();
    disk.write(&directory.join("a"), b"", Access::Public)
        .unwrap();
    assert_eq!(disk.find(&directory).unwrap(), Found::Directory);
    assert_eq!(disk.find(&directory.join("a")).unwrap(), Found::File);
    assert_eq!(disk.list(&directory).unwrap(), ["a", "b"]);
    disk.reserve(&directory.join("reserve"), 64 * 1024).unwrap();
    assert_eq!(
        disk.read(&directory.join("reserve"))
            .unwrap()
            .expect("reserved")
            .len(),
        64 * 1024
    );
    assert!(disk.free_bytes(&directory).unwrap() > 0);
}

async fn lock_is_exclusive(directory: PathBuf, _: String) {
    let disk = runtime::disk();
    disk.create_directory(&directory).unwrap();
    let path = directory.join("lock");
    let held = disk.lock(&path).unwrap();
    let error = disk.lock(&path).err().expect("held");
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    drop(held);
    drop(disk.lock(&path).unwrap());
}
