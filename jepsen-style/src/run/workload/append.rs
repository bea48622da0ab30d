//! Appends to strings, key by key. All appended parts differ, so a read tells the order of all
//! appends before it.

use super::{Size, Workload};
use crate::check::linear::Linearizability;
use crate::model::kv::KeyValue;
use crate::run::generator::{Ask, Unique, forever, from_fn, limit, mix, per_key};

/// The workload.
pub fn append(size: Size) -> Workload {
    let generator = per_key(size.group, 0..i64::MAX, move |_| {
        let mut unique = Unique::default();
        let append =
            from_fn(move |_| Some(Ask::new("append").with(format!(" {}", unique.value()))));
        let get = forever(Ask::new("get"));
        Box::new(limit(
            size.per_key,
            mix(vec![(1, Box::new(append)), (1, Box::new(get))]),
        ))
    });
    Workload {
        name: "append",
        generator: Box::new(generator),
        read: Ask::new("get").of(0),
        checker: Box::new(Linearizability::of(KeyValue)),
    }
}
