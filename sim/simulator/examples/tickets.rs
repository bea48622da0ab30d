//! A server hands out rising ticket numbers while its machine fails. One version forgets an fsync.

use std::{io, path::Path, sync::Arc, time::Duration};

use quorate_simulator::engine::{Engine, Madsim, Turmoil};
use quorate_simulator::faults::{FaultOptions, Kind, Schedule};
use quorate_simulator::runtime::{self, Open};
use quorate_simulator::world::{SimulatedTime, World, simulate};
use quorate_simulator::{AsyncReadExt, AsyncWriteExt, host::HostId, seed::Seed, trace::Keep};

const SERVER: HostId = HostId::new(1);
const CLIENT: HostId = HostId::new(2);

fn next_ticket(has_bug: bool) -> io::Result<u64> {
    let (disk, data, mut last) = (runtime::disk(), Path::new("/data"), [0; 8]);
    disk.create_directory(data)?;
    let old = disk.open(&data.join("ticket"), Open::OrCreate)?;
    old.read_at(0, &mut last)?;
    let ticket = u64::from_be_bytes(last) + 1;
    let new = disk.open(&data.join("next"), Open::OrCreate)?;
    new.write_at(0, &ticket.to_be_bytes())?;
    if !has_bug {
        new.sync()?;
    }
    disk.rename_unsynced(data, "next", "ticket")?;
    disk.sync_directory(data)?;
    Ok(ticket)
}

async fn serve(has_bug: bool) {
    let listener = runtime::listen("0.0.0.0:80").await.expect("a free port");
    loop {
        if let Ok((mut stream, _)) = listener.accept().await
            && let Ok(ticket) = runtime::blocking(move || next_ticket(has_bug)).await
        {
            let _ = stream.write_u64(ticket).await;
        }
    }
}

/// Takes 200 tickets, and returns an error if one is not higher than the one before.
async fn take_tickets() -> Result<(), String> {
    let (address, mut last, mut taken) = (format!("{}:80", SERVER.ip()), 0, 0);
    while taken < 200 {
        let request = async { runtime::connect(&address).await?.read_u64().await };
        match runtime::timeout(Duration::from_secs(1), request).await {
            Ok(Ok(ticket)) if ticket <= last => return Err(format!("{ticket} after {last}")),
            Ok(Ok(ticket)) => (last, taken) = (ticket, taken + 1),
            _ => {}
        }
        runtime::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn run<E: Engine>(seed: Seed, has_bug: bool) -> Result<(), String> {
    simulate::<E, _>(seed, Keep::Last(100), |world| {
        world.plug(SERVER, Arc::new(move || Box::pin(serve(has_bug))));
        world.plug(CLIENT, Arc::new(|| Box::pin(async {})));
        let _ = (world.start(SERVER), world.start(CLIENT));
        let client = world.spawn(CLIENT, take_tickets());
        let faults = FaultOptions::of(1, &Kind::SURVIVABLE);
        for planned in Schedule::new(faults, &[SERVER], seed).take(20) {
            world.advance(planned.after);
            planned.fault.inject(world, planned.lasts);
        }
        let _ = (world.heal(), world.start(SERVER));
        let result = world.until(Duration::from_secs(60), |_| client.take());
        assert_eq!(world.panics(), []);
        result.expect("the server makes progress after the heal")
    })
}

fn first_failure<E: Engine>(has_bug: bool) -> Option<(Seed, String)> {
    let mut seeds = (1..=20).map(Seed::new);
    seeds.find_map(|seed| Some((seed, run::<E>(seed, has_bug).err()?)))
}

fn main() {
    for (version, has_bug) in [("without fsync", true), ("with fsync", false)] {
        let failures = [first_failure::<Madsim>, first_failure::<Turmoil>].map(|of| of(has_bug));
        println!("{version}: {failures:?}");
    }
}

#[test]
fn missing_fsync_is_found() {
    assert!(first_failure::<Madsim>(true).is_some());
    assert!(first_failure::<Turmoil>(true).is_some());
}

#[test]
fn mended_server_passes() {
    assert_eq!(first_failure::<Madsim>(false), None);
    assert_eq!(first_failure::<Turmoil>(false), None);
}
