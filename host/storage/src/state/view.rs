//! Views of the state. They do not change while entries are applied or flushed.

use std::ops::Bound;
use std::sync::Arc;

use quorate_core::idempotency::KeyFilters;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

use super::StateStoreShared;
use super::database::{StateFileRange, StateFileView};
use super::memtable::{Memtable, MemtableRange, Write};
use super::tombstone_ranges::{TOMBSTONES_MIN, TombstoneRanges, successor};
use crate::LogPosition;

/// The places where a key may be, newest first.
#[derive(Debug, Clone)]
pub(super) struct StoreLayers {
    pub(super) memtable: Arc<Memtable>,
    /// The memtable that is being flushed.
    pub(super) immutable: Option<Arc<Memtable>>,
    pub(super) base: Arc<StateFileView>,
    pub(super) tombstone_ranges: Arc<TombstoneRanges>,
    pub(super) key_filters: Arc<KeyFilters>,
}

impl StoreLayers {
    /// A file and an empty memtable. `version` is the number of the last commit.
    pub(super) fn over(base: Arc<StateFileView>, version: u64) -> Self {
        let tombstone_ranges = Arc::new(TombstoneRanges::new(version));
        let memtable = Arc::default();
        let key_filters = Arc::default();
        Self { memtable, immutable: None, base, tombstone_ranges, key_filters }
    }

    /// Detaches the file, and returns it. Later reads fail.
    pub(super) fn close(&mut self) -> Arc<StateFileView> {
        let closed = Arc::new(self.base.without_file());
        std::mem::replace(&mut self.base, closed)
    }

    fn memtables(&self) -> impl Iterator<Item = &Memtable> {
        std::iter::once(&*self.memtable).chain(self.immutable.as_deref())
    }
}

/// The state after an applied entry.
///
/// The view keeps old values in memory and old pages in the file, so do not hold it for long.
#[derive(Debug)]
pub struct AppliedView {
    pub(super) shared: Arc<StateStoreShared>,
    pub(super) layers: StoreLayers,
    /// Number of the last commit that the view contains.
    pub(super) version: u64,
    pub(super) applied: Option<LogPosition>,
}

impl AppliedView {
    /// Position of the last entry that the view contains.
    pub fn applied(&self) -> Option<LogPosition> {
        self.applied
    }

    /// Index of the last entry that the view contains; 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |position| position.index)
    }
}

impl Drop for AppliedView {
    fn drop(&mut self) {
        self.shared.release_view(self.version);
    }
}

impl StateView for AppliedView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        for memtable in self.layers.memtables() {
            if let Some(write) = memtable.get(key, self.version) {
                return Ok(write);
            }
        }
        self.layers.base.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        // Many scans find nothing, such as those for the watchers of a key.
        if self.layers.base.is_known_empty(start, end)
            && !self.layers.memtables().any(|memtable| memtable.touches(start, end))
        {
            return Ok(());
        }
        let mut rest =
            RestOfScan { start: start.to_vec(), end: end.map(<[u8]>::to_vec), order, last: None };
        while self.scan_to_tombstones(&mut rest, visit)? {}
        Ok(())
    }

    fn key_filters(&self) -> Option<&KeyFilters> {
        Some(&self.layers.key_filters)
    }
}

impl AppliedView {
    /// Scans until it can skip a range of tombstones. Returns false if the scan is complete.
    fn scan_to_tombstones(
        &self,
        rest: &mut RestOfScan,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<bool, Fault> {
        let known = &self.layers.tombstone_ranges;
        if let Some(to) = known.skip_from(self.version, rest.next(), rest.order) {
            rest.skip_to(to);
        }
        if rest.is_empty() {
            return Ok(false);
        }
        let mut merge = Merge::new(self, &rest.start, rest.end.as_deref(), rest.order)?;
        let mut tombstones = 0;
        while let Some((key, write)) = merge.next()? {
            let Some(value) = write else {
                tombstones += 1;
                if tombstones == TOMBSTONES_MIN
                    && let Some(to) = known.skip_from(self.version, Some(&key), rest.order)
                {
                    // The known range grows by the tombstones that this scan has passed.
                    let (start, end) = rest.range_to(to.as_deref());
                    known.add(self.version, start, end);
                    rest.skip_to(to);
                    return Ok(true);
                }
                continue;
            };
            if tombstones >= TOMBSTONES_MIN {
                let (start, end) = rest.range_before(&key);
                known.add(self.version, start, end);
            }
            tombstones = 0;
            if visit(&key, &value) == Visit::Stop {
                return Ok(false);
            }
            rest.last = Some(key);
        }
        if tombstones >= TOMBSTONES_MIN {
            known.add(self.version, rest.lower(), rest.upper());
        }
        Ok(false)
    }
}

/// The range that a scan has not visited yet.
struct RestOfScan {
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    order: Order,
    /// The last key that was visited. `start` and `end` do not follow it.
    last: Option<Vec<u8>>,
}

impl RestOfScan {
    fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// Returns the bound where the scan continues.
    fn next(&self) -> Option<&[u8]> {
        match self.order {
            Order::Ascending => Some(&self.start),
            Order::Descending => self.end.as_deref(),
        }
    }

    /// Continues at the other end of a range of tombstones. That end may be beyond the scan.
    fn skip_to(&mut self, to: Option<Vec<u8>>) {
        self.last = None;
        match (self.order, to) {
            (Order::Ascending, Some(to)) => self.start = to,
            (Order::Ascending, None) => self.end = Some(self.start.clone()),
            (Order::Descending, to) => self.end = to,
        }
    }

    /// Returns the range from the last visited key to the other end of a range of tombstones.
    fn range_to(&self, to: Option<&[u8]>) -> (Vec<u8>, Option<Vec<u8>>) {
        let to = to.map(<[u8]>::to_vec);
        match self.order {
            Order::Ascending => (self.lower(), to),
            Order::Descending => (to.unwrap_or_default(), self.upper()),
        }
    }

    /// Returns the range between the last visited key and `key`.
    fn range_before(&self, key: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
        match self.order {
            Order::Ascending => (self.lower(), Some(key.to_vec())),
            Order::Descending => (successor(key), self.upper()),
        }
    }

    fn lower(&self) -> Vec<u8> {
        match (self.order, &self.last) {
            (Order::Ascending, Some(last)) => successor(last),
            _ => self.start.clone(),
        }
    }

    fn upper(&self) -> Option<Vec<u8>> {
        match (self.order, &self.last) {
            (Order::Descending, Some(last)) => Some(last.clone()),
            _ => self.end.clone(),
        }
    }
}

enum Source<'a> {
    Memtable(MemtableRange<'a>),
    File(StateFileRange),
}

/// A source and its next write.
struct Head<'a> {
    source: Source<'a>,
    next: Option<(Vec<u8>, Write)>,
}

impl<'a> Head<'a> {
    fn first(source: Source<'a>) -> Result<Self, Fault> {
        let mut head = Self { source, next: None };
        head.advance()?;
        Ok(head)
    }

    fn advance(&mut self) -> Result<Option<(Vec<u8>, Write)>, Fault> {
        let next = match &mut self.source {
            Source::Memtable(range) => range.next(),
            Source::File(range) => range.next()?.map(|(key, value)| (key, Some(value))),
        };
        Ok(std::mem::replace(&mut self.next, next))
    }

    fn key(&self) -> Option<&[u8]> {
        self.next.as_ref().map(|(key, _)| key.as_slice())
    }
}

/// Merges the memtables and the file. If several have a key, the newest one counts.
struct Merge<'a> {
    /// Newest first.
    heads: Vec<Head<'a>>,
    order: Order,
}

impl<'a> Merge<'a> {
    fn new(
        view: &'a AppliedView,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
    ) -> Result<Self, Fault> {
        let bounds = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut heads = Vec::with_capacity(3);
        for memtable in view.layers.memtables().filter(|memtable| memtable.touches(start, end)) {
            let (start, end) = (bounds.0.map(<[u8]>::to_vec), bounds.1.map(<[u8]>::to_vec));
            let range = MemtableRange::new(memtable, view.version, order, start, end);
            heads.push(Head::first(Source::Memtable(range))?);
        }
        let base = &view.layers.base;
        if !base.is_known_empty(start, end) {
            let head = Head::first(Source::File(base.range(bounds.0, bounds.1, order)?))?;
            if head.next.is_none() {
                base.remember_empty(start, end)?;
            }
            heads.push(head);
        }
        Ok(Self { heads, order })
    }

    fn next(&mut self) -> Result<Option<(Vec<u8>, Write)>, Fault> {
        let Some(first) = self.first() else { return Ok(None) };
        let Some((key, write)) = self.heads[first].advance()? else { return Ok(None) };
        // Skip the key in older sources. Newer ones do not have it, or `first` would be one of
        // them.
        for older in &mut self.heads[first + 1..] {
            if older.key() == Some(&key) {
                older.advance()?;
            }
        }
        Ok(Some((key, write)))
    }

    /// Returns the newest of the sources whose next key comes first.
    fn first(&self) -> Option<usize> {
        let mut first: Option<(usize, &[u8])> = None;
        for (position, head) in self.heads.iter().enumerate() {
            let Some(key) = head.key() else { continue };
            let comes_first = first.is_none_or(|(_, least)| match self.order {
                Order::Ascending => key < least,
                Order::Descending => key > least,
            });
            if comes_first {
                first = Some((position, key));
            }
        }
        first.map(|(position, _)| position)
    }
}

/// The state as of a flush. Do not hold it for long, because the file grows meanwhile.
#[derive(Debug)]
pub struct FlushedView(pub(super) Arc<StateFileView>);

impl FlushedView {
    /// Position of the last entry that the view contains.
    pub fn position(&self) -> Option<LogPosition> {
        self.0.progress().applied
    }

    /// Returns the BLAKE3 hash over the keys and values in `[start, end)`. An empty `end` means the
    /// end of all keys. Blocks.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn digest(&self, start: &[u8], end: &[u8]) -> Result<[u8; 32], Fault> {
        let mut hasher = blake3::Hasher::new();
        let end = Some(end).filter(|end| !end.is_empty());
        self.scan(start, end, Order::Ascending, &mut |key, value| {
            for field in [key, &value[..]] {
                hasher.update(&(field.len() as u64).to_be_bytes());
                hasher.update(field);
            }
            Visit::More
        })?;
        Ok(*hasher.finalize().as_bytes())
    }
}

impl StateView for FlushedView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.0.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        let mut range = self.0.range(Bound::Included(start), end, order)?;
        while let Some((key, value)) = range.next()? {
            if visit(&key, &value) == Visit::Stop {
                break;
            }
        }
        Ok(())
    }
}
