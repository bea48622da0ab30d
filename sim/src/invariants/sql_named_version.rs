//! A change of pages is applied only on the version that it names, and only as a whole.
//!
//! Its parts follow each other within one term. The last part gives the database the entry's index
//! as its version, so versions only grow. No other entry changes the version or the size.

use std::collections::BTreeMap;

use quorate::event::{Event, SqlVersion};

use super::{Invariant, Seen, Violation};

/// Checks the versions before and after each part of a change.
#[derive(Debug, Default)]
pub(super) struct SqlNamedVersion {
    /// The term of each part that was staged, by its change and its number.
    staged: BTreeMap<(u64, u32), u64>,
}

impl Invariant for SqlNamedVersion {
    fn check(&mut self, seen: &Seen<'_>) -> Result<(), Violation> {
        let &Event::SqlChanged {
            at: (term, index),
            change,
            named,
            part,
            is_last,
            before,
            after,
            is_refused,
        } = seen.event
        else {
            return Ok(());
        };
        let expected = match is_last && !is_refused {
            true => SqlVersion {
                version: index,
                ..named
            },
            false => before,
        };
        let is_on_base = (named.database, named.version) == (before.database, before.version);
        let follows = part == 0 || self.staged.get(&(change, part - 1)) == Some(&term);
        let why = if !is_refused && !is_on_base {
            let (named, found) = (named.version, before.version);
            format!("was made on version {named} and applied on version {found}")
        } else if !is_refused && !follows {
            format!("was applied as part {part}, and the part before it was not in its term")
        } else if after != expected {
            format!("left {after:?} instead of {expected:?}")
        } else {
            if !is_refused && !is_last {
                self.staged.insert((change, part), term);
            }
            return Ok(());
        };
        Err(Violation::SqlWrongVersion { index, why })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{sql_part, tell};
    use super::*;

    #[test]
    fn other_base_other_term_and_early_version_are_seen() {
        let story = |last| {
            let staged = sql_part((1, 11), (0, false), [10, 10]);
            let told = tell(SqlNamedVersion::default(), 3, &[(1, staged), (1, last)]);
            told.map_err(|violation| violation.to_string())
        };
        assert_eq!(story(sql_part((1, 12), (1, true), [10, 12])), Ok(()));
        assert_eq!(story(sql_part((2, 12), (0, true), [11, 11])), Ok(()));
        let table = [
            ((1, 12), (0, true), [11, 12], "applied on version 11"),
            ((2, 12), (1, true), [10, 12], "not in its term"),
            ((1, 12), (2, true), [10, 12], "as part 2"),
            ((1, 12), (1, false), [10, 12], "instead of"),
        ];
        for (at, part, versions, why) in table {
            let found = story(sql_part(at, part, versions)).unwrap_err();
            assert!(found.contains(why), "{found}");
        }
    }
}
