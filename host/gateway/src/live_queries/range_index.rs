//! Finds the live queries that may have read a changed key, without looking at all others. A query records its reads as
//! ranges of keys, its *read set*.
//!
//! Every key in a range begins with the common prefix of its start and its end. So each range is filed under this
//! prefix, and a changed key looks up its own prefixes. The range of a single key is filed under this key.
//!
//! For example, the range from `user/a` to `user/m` is filed under `user/`. A change of `user/bob` finds it there. So
//! does a change of `user/zoe`, which is outside the range. That is why the results are only candidates.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::read_set::ReadSet;

/// The id of a subscriber, and the position of a query among its queries.
pub(super) type QueryId = (u64, usize);

#[derive(Debug, Default)]
pub(super) struct RangeIndex {
    /// The prefix of each range, with the query that has read the range.
    entries: BTreeSet<(Vec<u8>, QueryId)>,
    /// Number of entries by the length of their prefix. A changed key looks up only its prefixes of these lengths.
    lengths: BTreeMap<usize, usize>,
}

impl RangeIndex {
    pub(super) fn insert(&mut self, query: QueryId, reads: &ReadSet) {
        for prefix in prefixes(reads) {
            if self.entries.insert((prefix.to_vec(), query)) {
                *self.lengths.entry(prefix.len()).or_default() += 1;
            }
        }
    }

    pub(super) fn remove(&mut self, query: QueryId, reads: &ReadSet) {
        for prefix in prefixes(reads) {
            if self.entries.remove(&(prefix.to_vec(), query)) {
                let count = self.lengths.entry(prefix.len()).or_default();
                *count -= 1;
                if *count == 0 {
                    self.lengths.remove(&prefix.len());
                }
            }
        }
    }

    /// Returns all queries that have read one of `keys`, and perhaps others.
    pub(super) fn candidates(&self, keys: &[Vec<u8>]) -> BTreeSet<QueryId> {
        // With so many keys, it is cheaper to return all queries than to look up each prefix.
        if keys.len() * self.lengths.len() > self.entries.len() {
            return self.entries.iter().map(|(_, query)| *query).collect();
        }
        let mut key_prefixes = BTreeSet::new();
        for key in keys {
            let lengths = self.lengths.range(..=key.len());
            key_prefixes.extend(lengths.map(|(length, _)| &key[..*length]));
        }
        let mut found = BTreeSet::new();
        for prefix in key_prefixes {
            // `(0, 0)` is the smallest `QueryId`.
            let entries = self.entries.range((prefix.to_vec(), (0, 0))..);
            let with_prefix = entries.take_while(|(filed_under, _)| filed_under == prefix);
            found.extend(with_prefix.map(|(_, query)| *query));
        }
        found
    }
}

/// Returns for each range the common prefix of its start and its end.
fn prefixes(reads: &ReadSet) -> impl Iterator<Item = &[u8]> {
    reads.ranges().iter().map(|(start, end)| {
        let common_length = start.iter().zip(end).take_while(|(left, right)| left == right).count();
        &start[..common_length]
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_core::memory::InMemoryState;
    use quorate_core::read_set::RecordingView;
    use quorate_core::state::{Order, StateView as _, Visit};

    use super::*;

    #[test]
    fn every_range_is_found_by_each_of_its_keys() {
        // All keys of up to three bytes from 0 to 2.
        let longer = |key: &Vec<u8>| [0, 1, 2].map(|byte| [&key[..], &[byte]].concat());
        let mut keys = vec![Vec::new()];
        for _ in 0..3 {
            keys = keys.iter().flat_map(longer).chain([Vec::new()]).collect();
        }
        let view = RecordingView::new(Arc::new(InMemoryState::default()));
        let (mut index, mut sets) = (RangeIndex::default(), Vec::new());
        // Each pair of keys is the range of one query. The view records the scan as that query's read set.
        for (start, end) in keys.iter().flat_map(|start| keys.iter().map(move |end| (start, end))) {
            view.scan(start, Some(end), Order::Ascending, &mut |_, _| Visit::More).unwrap();
            let (query, reads) = ((sets.len() as u64, 0), view.take());
            index.insert(query, &reads);
            sets.push((query, reads));
        }
        for changed in keys.chunks(1) {
            let found = index.candidates(changed);
            let mut readers = sets.iter().filter(|(_, reads)| reads.contains_any(changed));
            assert!(readers.all(|(query, _)| found.contains(query)), "{changed:?}");
            // The lookup must not have fallen back on returning all queries.
            assert!(found.len() < index.entries.len(), "{changed:?}");
        }
        sets.iter().for_each(|(query, reads)| index.remove(*query, reads));
        assert!(index.entries.is_empty() && index.lengths.is_empty());
    }
}
