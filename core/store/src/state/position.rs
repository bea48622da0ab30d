//! The position of a version in history.

use crate::ids::Revision;

/// Bits for the change within a revision: 4,194,304 changes. A transaction names a few hundred keys
/// at most, but one delete can cover the whole keyspace.
const SUB_BITS: u32 = 22;

/// The position of a version in history: its revision, and its number within that revision. A
/// position is one integer, so the history table is clustered by it, and everything up to a
/// revision is a range of ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(pub i64);

impl Position {
    /// The position before all history. The first version of a key points back to it.
    pub(super) const NONE: Self = Self(0);
    /// Number of changes that fit one revision.
    pub(super) const CHANGES: i64 = 1 << SUB_BITS;
    /// The last possible revision. At ten thousand writes a second it is reached after seven years.
    pub(super) const LAST_REVISION: i64 = (i64::MAX >> SUB_BITS) - 1;

    /// The position of change number `sub` in `revision`.
    pub(super) fn new(revision: i64, sub: i64) -> Self {
        assert!(
            (0..Self::CHANGES).contains(&sub),
            "{sub} changes do not fit in one revision"
        );
        assert!(
            (0..=Self::LAST_REVISION).contains(&revision),
            "revision {revision} is out of range"
        );
        Self((revision << SUB_BITS) | sub)
    }

    /// The first position after `revision`.
    pub(super) fn after(revision: i64) -> Self {
        Self::new(revision.max(0) + 1, 0)
    }

    pub(super) fn revision(self) -> Revision {
        Revision(self.0 >> SUB_BITS)
    }

    /// The number of the change within its revision.
    pub(super) fn change(self) -> i64 {
        self.0 & (Self::CHANGES - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_order_by_revision_then_by_change() {
        let ordered = [
            Position::NONE,
            Position::new(2, 0),
            Position::new(2, 1),
            Position::after(2),
            Position::new(3, 5),
            Position::new(Position::LAST_REVISION, 0),
        ];
        assert!(ordered.is_sorted());
        assert_eq!(Position::new(2, 7).revision(), Revision(2));
        assert_eq!(Position::new(2, 7).change(), 7);
        assert_eq!(Position::after(-1), Position::new(1, 0));
    }
}
