//! The compares of a transaction, for those in the log and for those that only read.

use std::cmp::Ordering;

use crate::proto::etcdserverpb::Compare;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::mvccpb::KeyValue;

/// Whether a compare is true for an existing key.
#[must_use]
pub fn holds(compare: &Compare, kv: &KeyValue) -> bool {
    let ordering = match target(compare) {
        None => Ordering::Equal,
        Some(CompareTarget::Version) => kv.version.cmp(&number(compare)),
        Some(CompareTarget::Create) => kv.create_revision.cmp(&number(compare)),
        Some(CompareTarget::Mod) => kv.mod_revision.cmp(&number(compare)),
        Some(CompareTarget::Lease) => kv.lease.cmp(&number(compare)),
        Some(CompareTarget::Value) => match &compare.target_union {
            Some(TargetUnion::Value(wanted)) => kv.value.cmp(wanted),
            _ => kv.value.as_ref().cmp(&[]),
        },
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering == Ordering::Equal,
        Ok(CompareResult::NotEqual) => ordering != Ordering::Equal,
        Ok(CompareResult::Greater) => ordering == Ordering::Greater,
        Ok(CompareResult::Less) => ordering == Ordering::Less,
        // An unknown result code always holds, as in etcd.
        Err(_) => true,
    }
}

/// Whether a compare is true for a range without keys. All numbers are zero then, and a compare of
/// values fails.
#[must_use]
pub fn holds_for_nothing(compare: &Compare) -> bool {
    !reads_value(compare) && holds(compare, &KeyValue::default())
}

/// Whether [`holds`] needs the value of the key.
#[must_use]
pub fn reads_value(compare: &Compare) -> bool {
    target(compare) == Some(CompareTarget::Value)
}

/// The field that a compare looks at. An unknown target code compares as equal, as in etcd.
fn target(compare: &Compare) -> Option<CompareTarget> {
    CompareTarget::try_from(compare.target).ok()
}

/// The number in a compare. A field that belongs to another target counts as zero.
fn number(compare: &Compare) -> i64 {
    match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(number)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(number)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(number)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => *number,
        _ => 0,
    }
}
