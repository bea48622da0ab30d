//! What one fsync and one round trip cost on this machine.
//!
//! A put of one client needs at least one fsync and two round trips: from the client to the leader,
//! and from the leader to a follower. No replicated store is faster than that.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

const SAMPLES: u64 = 200;
const BLOCK: [u8; 4096] = [1; 4096];

/// Measures the disk of `directory` and the loopback interface. Returns a line of Markdown.
pub(super) fn measure(directory: &Path) -> io::Result<String> {
    let [fsync, round_trip] = [fsync(directory)?, round_trip()?].map(|time| time.as_micros());
    let floor = fsync + 2 * round_trip;
    Ok(format!(
        "* one fsync: {fsync} µs, one round trip: {round_trip} µs, so a put of one client takes \
         at least {floor} µs\n"
    ))
}

/// Overwrites blocks that are on the disk already, so that no metadata is written.
fn fsync(directory: &Path) -> io::Result<Duration> {
    let mut file = File::create(directory.join("floor"))?;
    (0..SAMPLES).try_for_each(|_| file.write_all(&BLOCK))?;
    file.sync_all()?;
    median(|sample| {
        file.write_all_at(&BLOCK, sample * BLOCK.len() as u64)?;
        file.sync_data()
    })
}

fn round_trip() -> io::Result<Duration> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (far, _) = listener.accept()?;
    std::thread::scope(move |scope| {
        // The echo ends when `near` is dropped.
        scope.spawn(move || io::copy(&mut &far, &mut &far));
        median(move |_| {
            near.write_all(&[0])?;
            near.read_exact(&mut [0])
        })
    })
}

fn median(mut operation: impl FnMut(u64) -> io::Result<()>) -> io::Result<Duration> {
    let mut times = Vec::new();
    for sample in 0..SAMPLES {
        let begun = Instant::now();
        operation(sample)?;
        times.push(begun.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}
