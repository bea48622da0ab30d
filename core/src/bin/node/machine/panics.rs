//! Bounds the messages about panics. A node outlives the panic of a request, so a client that finds
//! one could fill the disk with its message.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// From now on, only the first, second, fourth and so on panic of each place is printed.
pub(crate) fn thin_out() {
    let (print, counts) = (
        std::panic::take_hook(),
        Mutex::new(BTreeMap::<_, u64>::new()),
    );
    std::panic::set_hook(Box::new(move |panic| {
        let place = panic.location().map(ToString::to_string);
        let count = *counts
            .lock()
            .entry(place)
            .and_modify(|it| *it += 1)
            .or_insert(1);
        if count.is_power_of_two() {
            print(panic);
        }
    }));
}
