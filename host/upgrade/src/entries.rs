//! Reads the entries of collections and timers from the replicated state. Their keys have this layout:
//!
//! ```text
//! prefix of the namespace | name of the collection | 0 | marker of rows, if any | key of the row
//! ```
//!
//! An *entry* here is a key of the state with its value, not an entry of the log. The namespace is that of the module's
//! data, or that of its timers. Some collections also keep bookkeeping of the library. The *marker* tells their rows
//! from those other entries.

use std::ops::ControlFlow;

use quorate_core::context::MODULE_DATA;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::state::{Fault, KeyRange, Order, StateView, Value, Visit, key_after};
use quorate_layout::key::collection_prefix;

use crate::description::{Collection, Namespace};
use crate::supervisor::Supervisor;

/// Limits of a batch.
const BATCH_ENTRIES_MAX: usize = 1000;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Limit for [`names`]. In a module that does not use collections, every key may look like a different name.
const NAMES_MAX: usize = 1000;

/// A key of the state, and its value.
pub(crate) type Entry = (Vec<u8>, Value);

fn prefix_of(namespace: Namespace) -> Vec<u8> {
    if namespace == Namespace::Timers {
        keys::timer(&TimerEvent::Module(&[]).name())
    } else {
        vec![MODULE_DATA]
    }
}

/// Returns the prefix of all entries of the collection or index `name`.
pub(crate) fn data_prefix(name: &str) -> Vec<u8> {
    keys::module_entry(&collection_prefix(name))
}

pub(crate) fn data_range(name: &str) -> KeyRange {
    range_of(&data_prefix(name))
}

/// Returns the range of all keys with `prefix`.
pub(crate) fn range_of(prefix: &[u8]) -> KeyRange {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX).expect("no namespace is 0xff");
    (prefix.to_vec(), [&prefix[..last], &[prefix[last] + 1]].concat())
}

impl Collection {
    /// Returns the prefix of all entries.
    pub(crate) fn prefix(&self) -> Vec<u8> {
        [&prefix_of(self.namespace()), self.name.as_bytes(), &[0]].concat()
    }

    /// Returns the prefix of the rows: the entries with the module's own keys and values.
    pub(crate) fn rows_prefix(&self) -> Vec<u8> {
        [self.prefix(), self.rows.clone()].concat()
    }

    pub(crate) fn rows_range(&self) -> KeyRange {
        range_of(&self.rows_prefix())
    }

    /// Removes the [`rows_prefix`](Self::rows_prefix) from a key of the state, which must begin with it.
    pub(crate) fn row_key<'k>(&self, state_key: &'k [u8]) -> &'k [u8] {
        &state_key[self.rows_prefix().len()..]
    }
}

pub(crate) fn first(state: &dyn StateView, prefix: &[u8]) -> Result<Option<Entry>, Fault> {
    find(state, &range_of(prefix), |_| true)
}

/// Returns the first entry of a range whose key is wanted.
pub(crate) fn find(
    state: &dyn StateView,
    (start, end): &KeyRange,
    mut is_wanted: impl FnMut(&[u8]) -> bool,
) -> Result<Option<Entry>, Fault> {
    let mut found = None;
    state.scan(start, Some(end), Order::Ascending, &mut |key, value| {
        if !is_wanted(key) {
            return Visit::More;
        }
        found = Some((key.to_vec(), value.clone()));
        Visit::Stop
    })?;
    Ok(found)
}

/// Returns the entries with `prefix`, as far as they fit into one batch.
pub(crate) fn first_batch(state: &dyn StateView, prefix: &[u8]) -> Result<Vec<Entry>, Fault> {
    Ok(Batches::new(state, range_of(prefix)).take_one()?.unwrap_or_default())
}

/// Reads a range in batches, each of which suits one call of a module.
pub(crate) struct Batches<'a> {
    state: &'a dyn StateView,
    remaining: KeyRange,
}

impl<'a> Batches<'a> {
    pub(crate) fn new(state: &'a dyn StateView, range: KeyRange) -> Self {
        Self { state, remaining: range }
    }

    pub(crate) fn take_one(&mut self) -> Result<Option<Vec<Entry>>, Fault> {
        let (start, end) = &mut self.remaining;
        let mut entries = Vec::new();
        let mut bytes = 0;
        self.state.scan(start, Some(end), Order::Ascending, &mut |key, value| {
            entries.push((key.to_vec(), value.clone()));
            bytes += value.len();
            let is_full = entries.len() == BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX;
            if is_full { Visit::Stop } else { Visit::More }
        })?;
        let Some((last_key, _)) = entries.last() else { return Ok(None) };
        *start = key_after(last_key);
        Ok(Some(entries))
    }

    /// Returns up to `count` batches, or `None` at the end.
    pub(crate) fn take(&mut self, count: usize) -> Result<Option<Vec<Vec<Entry>>>, Fault> {
        let batches = std::iter::from_fn(|| self.take_one().transpose());
        let batches: Vec<_> = batches.take(count).collect::<Result<_, _>>()?;
        Ok(if batches.is_empty() { None } else { Some(batches) })
    }
}

/// Processes the rows of `collection` on all threads, and passes the result for each batch to `collect`, in order.
/// Returns false if the supervisor has stopped the work, which it can do only after the first batch.
pub(crate) fn visit_batches<R: Send + Sync>(
    state: &dyn StateView,
    collection: &Collection,
    supervisor: &dyn Supervisor,
    process: impl Fn(&[Entry]) -> Result<R, Fault> + Sync,
    mut collect: impl FnMut(R) -> Result<ControlFlow<()>, Fault>,
) -> Result<bool, Fault> {
    let mut remaining = Batches::new(state, collection.rows_range());
    // `collect` often needs no more than the first batch.
    let mut count = 1;
    let mut goes_on = true;
    while let Some(batches) = remaining.take(count)? {
        if !goes_on {
            return Ok(false);
        }
        for result in supervisor.map(&batches, |rows| process(rows))? {
            if collect(result)?.is_break() {
                return Ok(true);
            }
        }
        goes_on = supervisor.goes_on(batches.iter().map(|rows| rows.len() as u64).sum());
        count = supervisor.batches_at_once();
    }
    Ok(true)
}

/// Counts the keys of a range, unless the supervisor stops the work earlier.
pub(crate) fn count(
    state: &dyn StateView,
    (start, end): &KeyRange,
    supervisor: &dyn Supervisor,
) -> Result<u64, Fault> {
    let mut count = 0;
    state.scan(start, Some(end), Order::Ascending, &mut |_, _| {
        count += 1;
        let must_stop = count % BATCH_ENTRIES_MAX == 0 && !supervisor.goes_on(0);
        if must_stop { Visit::Stop } else { Visit::More }
    })?;
    Ok(count as u64)
}

/// Returns the names of the collections that have data, or of the kinds of timers that are set.
pub(crate) fn names(state: &dyn StateView, namespace: Namespace) -> Result<Vec<String>, Fault> {
    let root = prefix_of(namespace);
    let mut names = Vec::new();
    let mut remaining = range_of(&root);
    for _ in 0..NAMES_MAX {
        let Some((key, _)) = find(state, &remaining, |_| true)? else { break };
        let key = &key[root.len()..];
        let name = key.split(|byte| *byte == 0).next().unwrap_or_default();
        let ends_with_zero = name.len() < key.len();
        // A key without a zero byte belongs to no collection. An empty name is that of the libraries' own timers.
        if ends_with_zero
            && !name.is_empty()
            && let Ok(name) = str::from_utf8(name)
        {
            names.push(name.to_owned());
        }
        // Skip the rest of this collection. Its keys begin with `name | 0`, so they all sort before `name | 1`.
        remaining.0 = [&root, name, &[1]].concat();
    }
    Ok(names)
}
