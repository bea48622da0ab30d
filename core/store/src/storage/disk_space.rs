//! Whether the disk has room for writes.

/// Room for data on a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free bytes of the file system.
    pub free: u64,
    /// Free pages inside the state's file, which new versions take first.
    pub reusable: u64,
}

/// How much room a node keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceLimits {
    /// With less room the node takes no writes.
    pub min_free: u64,
    /// Space that the node sets aside while there is room, and gives back when there is not.
    pub reserve: u64,
}

impl SpaceLimits {
    /// Whether the disk counts as full. Free pages help the state alone: the Raft log and the
    /// write-ahead logs need the file system, so half of the room must be there. A disk that
    /// `was_full` needs the reserve on top, so that the result does not change all the time.
    #[must_use]
    pub fn is_full(self, was_full: bool, space: DiskSpace) -> bool {
        let reserve = if was_full { self.reserve } else { 0 };
        space.free.saturating_add(space.reusable) < self.min_free.saturating_add(reserve)
            || space.free < (self.min_free / 2).saturating_add(reserve)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_pages_count_as_room_and_the_file_system_keeps_some() {
        let limits = SpaceLimits {
            min_free: 64,
            reserve: 32,
        };
        let is_full =
            |was_full, free, reusable| limits.is_full(was_full, DiskSpace { free, reusable });
        assert!(!is_full(false, 64, 0));
        assert!(is_full(false, 63, 0));
        assert!(!is_full(false, 63, 1));
        assert!(!is_full(false, 32, 1_000));
        assert!(is_full(false, 31, 1_000), "the log needs room too");
        assert!(is_full(true, 95, 0));
        assert!(!is_full(true, 96, 0));
        assert!(!is_full(true, 64, 32));
        assert!(is_full(true, 63, 1_000));
        let no_limits = SpaceLimits {
            min_free: 0,
            reserve: 32,
        };
        let space = DiskSpace {
            free: 0,
            reusable: 0,
        };
        assert!(!no_limits.is_full(false, space));
    }
}
