//! Ranges without a key in one view of the file, so that reads need not search there.
//!
//! Modules ask again and again for keys that do not exist, such as the watchers of a key. A search
//! for an absent key costs as much as one for a present key. A view of the file never changes, so
//! an empty range stays empty.
//!
//! `tombstone_ranges` is a different cache: it also covers the memtables, and changes with each
//! commit.

use parking_lot::{Mutex, MutexGuard};

/// If there are more ranges, a new one replaces the oldest.
const RANGES_MAX: usize = 8;
/// Finding the ends of a range takes two searches. That stops once it failed to help this many
/// times more often than it helped.
const LOSSES_MAX: u32 = 64;

/// The range between two neighbouring keys.
#[derive(Debug)]
pub(super) struct EmptyRange {
    /// The last key before the range; `None` if there is none.
    pub(super) after: Option<Vec<u8>>,
    /// The first key after the range; `None` if there is none.
    pub(super) before: Option<Vec<u8>>,
}

impl EmptyRange {
    /// Returns true if all of `[start, end)` is in the range.
    pub(super) fn contains_range(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        let begins = self.after.as_deref().is_none_or(|after| after < start);
        let ends = match (&self.before, end) {
            (None, _) => true,
            (Some(before), Some(end)) => end <= before.as_slice(),
            (Some(_), None) => false,
        };
        begins && ends
    }

    pub(super) fn contains_key(&self, key: &[u8]) -> bool {
        self.after.as_deref().is_none_or(|after| after < key)
            && self.before.as_deref().is_none_or(|before| key < before)
    }
}

/// The empty ranges that reads of one view have found.
#[derive(Debug, Default)]
pub(super) struct EmptyRanges(Mutex<KnownRanges>);

#[derive(Debug, Default)]
struct KnownRanges {
    ranges: Vec<EmptyRange>,
    /// Place of the next range.
    next: usize,
    losses: u32,
}

impl EmptyRanges {
    pub(super) fn contains_range(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        self.known().find(|range| range.contains_range(start, end))
    }

    pub(super) fn contains_key(&self, key: &[u8]) -> bool {
        self.known().find(|range| range.contains_key(key))
    }

    /// Returns true if known ranges help often enough to search for another one.
    pub(super) fn is_worth_searching(&self) -> bool {
        self.known().losses < LOSSES_MAX
    }

    pub(super) fn add(&self, range: EmptyRange) {
        let mut known = self.known();
        known.losses += 1;
        if known.ranges.len() < RANGES_MAX {
            known.ranges.push(range);
        } else {
            let next = known.next;
            known.ranges[next] = range;
            known.next = (next + 1) % RANGES_MAX;
        }
    }

    fn known(&self) -> MutexGuard<'_, KnownRanges> {
        self.0.lock()
    }
}

impl KnownRanges {
    fn find(&mut self, fits: impl Fn(&EmptyRange) -> bool) -> bool {
        let found = self.ranges.iter().any(fits);
        if found {
            self.losses = self.losses.saturating_sub(1);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(after: Option<&[u8]>, before: Option<&[u8]>) -> EmptyRange {
        let owned = |key: Option<&[u8]>| key.map(<[u8]>::to_vec);
        EmptyRange { after: owned(after), before: owned(before) }
    }

    #[test]
    fn an_empty_range_ends_at_its_neighbours() {
        let between = range(Some(b"b"), Some(b"d"));
        assert!(between.contains_range(b"b\0", Some(b"d")));
        assert!(!between.contains_range(b"b", Some(b"d")));
        assert!(!between.contains_range(b"c", Some(b"d\0")));
        assert!(!between.contains_range(b"c", None));
        assert!(between.contains_key(b"c"));
        assert!(!between.contains_key(b"b") && !between.contains_key(b"d"));
        assert!(range(None, None).contains_range(b"", None));
        assert!(range(Some(b"x"), None).contains_range(b"y", None));
    }

    #[test]
    fn useless_searches_stop() {
        let known = EmptyRanges::default();
        for _ in 0..LOSSES_MAX {
            assert!(known.is_worth_searching());
            known.add(range(Some(b"b"), Some(b"d")));
        }
        assert!(!known.is_worth_searching());
        assert!(known.contains_key(b"c"));
        assert!(known.is_worth_searching());
    }
}
