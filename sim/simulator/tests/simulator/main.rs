//! The tests of the simulator, without the datastore.
//!
//! `links` tests the network, `disk` tests SQLite on the simulated disk, and `files` tests open
//! files on that disk. `contract` checks that the simulated runtimes behave as the production
//! runtime does.

/// Makes two tests of each function, one for each engine. With a runner, as in
/// `over_both_engines![runner: functions]`, the functions are arguments of the runner, which is
/// generic over the engine.
macro_rules! over_both_engines {
    ($runner:ident: $($story:ident),* $(,)?) => {
        mod madsim {
            $( #[test] fn $story() { super::$runner::<quorate_simulator::engine::Madsim>(super::$story); } )*
        }
        mod turmoil {
            $( #[test] fn $story() { super::$runner::<quorate_simulator::engine::Turmoil>(super::$story); } )*
        }
    };
    ($($story:ident),* $(,)?) => {
        mod madsim {
            $( #[test] fn $story() { super::$story::<quorate_simulator::engine::Madsim>(); } )*
        }
        mod turmoil {
            $( #[test] fn $story() { super::$story::<quorate_simulator::engine::Turmoil>(); } )*
        }
    };
}

mod contract;
mod disk;
mod files;
mod links;
