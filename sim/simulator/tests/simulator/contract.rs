//! Both simulated runtimes behave as the production runtime does, by the same tests.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_simulator::engine::Engine;
use quorate_simulator::host::HostId;
use quorate_simulator::runtime::contract;
use quorate_simulator::seed::Seed;
use quorate_simulator::trace::Keep;
use quorate_simulator::world::{World, simulate};

over_both_engines![runtime_keeps_the_contract];

fn runtime_keeps_the_contract<E: Engine>() {
    for (name, case) in contract::suite() {
        println!("contract: {name}");
        simulate::<E, _>(Seed::new(1), Keep::Last(50), |world| {
            let host = HostId::new(1);
            world.plug(host, Arc::new(|| Box::pin(async {})));
            let _ = world.start(host);
            let done = world.run(
                host,
                Duration::from_secs(60),
                case(PathBuf::from("/data").join(name), host.ip()),
            );
            assert!(
                done.is_some(),
                "{name}: {:?} {:#?}",
                world.panics(),
                world.trace().lines()
            );
        });
    }
}
