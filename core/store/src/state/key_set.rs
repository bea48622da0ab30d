//! Sets of keys, as the permissions of a role describe them.
//!
//! A set is a list of ranges that neither overlap nor touch. A check walks from range to range over
//! several sets, so the sets of a user's roles are never merged.

use bytes::Bytes;

/// The range end that stands for "no end", as in etcd.
const OPEN: &[u8] = b"\0";

/// Where a range of keys ends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    /// Before this key.
    Before(Bytes),
    /// Nowhere.
    Never,
}

impl End {
    /// The end of the range that a request or a permission names.
    fn new(key: &Bytes, range_end: &Bytes) -> Self {
        if range_end.is_empty() {
            // The smallest key after `key`.
            Self::Before([&key[..], &[0]].concat().into())
        } else if range_end == OPEN {
            Self::Never
        } else {
            Self::Before(range_end.clone())
        }
    }

    fn is_behind(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &end[..],
            Self::Never => true,
        }
    }

    /// Whether nothing lies between a range that ends here and one that begins with `key`.
    fn touches(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key <= &end[..],
            Self::Never => true,
        }
    }

    /// Whether a range that ends here includes one with this range end.
    fn reaches(&self, range_end: &[u8]) -> bool {
        match self {
            Self::Before(end) => range_end != OPEN && range_end <= &end[..],
            Self::Never => true,
        }
    }
}

/// A set of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeySet(Vec<(Bytes, End)>);

impl KeySet {
    /// The keys of all these ranges, each with its first key and its end as in a request.
    pub(super) fn new<'r>(ranges: impl Iterator<Item = (&'r Bytes, &'r Bytes)>) -> Self {
        let mut ranges: Vec<_> = ranges
            .map(|(key, end)| (key.clone(), End::new(key, end)))
            .filter(|(key, end)| end.is_behind(key))
            .collect();
        ranges.sort_unstable();
        let mut joined: Vec<(Bytes, End)> = Vec::with_capacity(ranges.len());
        for (key, end) in ranges {
            match joined.last_mut() {
                Some((_, last)) if last.touches(&key) => *last = end.max(last.clone()),
                _ => joined.push((key, end)),
            }
        }
        Self(joined)
    }

    /// The end of the range that contains `key`.
    pub(super) fn end_of(&self, key: &[u8]) -> Option<&End> {
        let behind = self.0.partition_point(|(first, _)| &first[..] <= key);
        let (_, end) = &self.0[behind.checked_sub(1)?];
        end.is_behind(key).then_some(end)
    }
}

/// The end of the longest range of these sets that contains `key`.
pub(super) fn furthest<'s>(sets: impl Iterator<Item = &'s KeySet>, key: &[u8]) -> Option<&'s End> {
    sets.filter_map(|set| set.end_of(key)).max()
}

/// Whether these sets together have every key of a range, which is given as in a request.
pub(super) fn cover<'s, S>(sets: &S, key: &[u8], range_end: &[u8]) -> bool
where
    S: Iterator<Item = &'s KeySet> + Clone,
{
    let mut at = key;
    while let Some(end) = furthest(sets.clone(), at) {
        match end {
            _ if range_end.is_empty() || end.reaches(range_end) => return true,
            End::Before(next) => at = next,
            End::Never => return true,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// All keys of one or two letters.
    fn keys() -> Vec<Vec<u8>> {
        let letters = [0, 1, 2, 3];
        let short = letters.iter().map(|letter| vec![*letter]);
        let long = letters
            .iter()
            .flat_map(|first| letters.iter().map(move |second| vec![*first, *second]));
        short.chain(long).collect()
    }

    fn key() -> impl Strategy<Value = Bytes> {
        prop::sample::select(keys()).prop_map(Bytes::from)
    }

    /// A range as a request names it.
    fn range() -> impl Strategy<Value = (Bytes, Bytes)> {
        (key(), prop_oneof![Just(Bytes::new()), key()])
    }

    /// The plain meaning of a range.
    fn has((first, end): &(Bytes, Bytes), key: &[u8]) -> bool {
        match &end[..] {
            b"" => key == first,
            b"\0" => key >= &first[..],
            end => &first[..] <= key && key < end,
        }
    }

    proptest! {
        #[test]
        fn sets_cover_a_range_if_they_have_each_of_its_keys(
            roles in prop::collection::vec(prop::collection::vec(range(), 0..4), 0..4),
            asked in range(),
        ) {
            let sets: Vec<_> = roles
                .iter()
                .map(|ranges| KeySet::new(ranges.iter().map(|(key, end)| (key, end))))
                .collect();
            // Ranges begin and end only at these.
            let samples = keys().into_iter().flat_map(|key| {
                let next = [&key[..], &[0]].concat();
                [key, next]
            });
            let samples: Vec<_> = samples.collect();
            for key in &samples {
                let is_in = roles.iter().flatten().any(|range| has(range, key));
                prop_assert_eq!(cover(&sets.iter(), key, b""), is_in, "{:?}", key);
            }
            let mut wanted = samples.iter().filter(|key| has(&asked, key)).peekable();
            if wanted.peek().is_some() {
                let all = wanted.all(|key| roles.iter().flatten().any(|range| has(range, key)));
                prop_assert_eq!(cover(&sets.iter(), &asked.0, &asked.1), all);
            }
        }
    }

    #[test]
    fn ranges_that_touch_are_one() {
        let bytes = Bytes::from_static;
        let ranges = [
            (bytes(b"c"), bytes(b"e")),
            (bytes(b"a"), bytes(b"c")),
            (bytes(b"x"), bytes(b"")),
            (bytes(b"x\0"), bytes(b"\0")),
            // Empty.
            (bytes(b"h"), bytes(b"g")),
        ];
        let set = KeySet::new(ranges.iter().map(|(key, end)| (key, end)));
        let joined = vec![
            (bytes(b"a"), End::Before(bytes(b"e"))),
            (bytes(b"x"), End::Never),
        ];
        assert_eq!(set, KeySet(joined));
    }
}
