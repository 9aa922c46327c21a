//! Reads the entries of collections and timers. Keys are those of the replicated state.

use quorate_core::context::MODULE_DATA;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};

use crate::description::Collection;

/// Limits of a [`batch`].
const BATCH_ENTRIES_MAX: usize = 1000;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Names that [`names`] looks at. A module without collections can have another one in each key.
const NAMES_MAX: usize = 1000;

pub(crate) type Entry = (Vec<u8>, Value);

fn root(is_timers: bool) -> Vec<u8> {
    if is_timers { keys::timer(&TimerEvent::Module(&[]).name()) } else { vec![MODULE_DATA] }
}

impl Collection {
    /// Returns the prefix of all entries.
    pub(crate) fn prefix(&self) -> Vec<u8> {
        [&root(self.is_timers()), self.name.as_bytes(), &[0]].concat()
    }

    /// Returns the prefix of the entries with the module's own keys and values.
    pub(crate) fn rows_prefix(&self) -> Vec<u8> {
        [self.prefix(), self.rows.clone()].concat()
    }
}

/// Visits the entries with `prefix`, from the key `start` on.
fn scan(
    state: &dyn StateView,
    prefix: &[u8],
    start: &[u8],
    mut visit: impl FnMut(&[u8], &Value) -> Visit,
) -> Result<(), Fault> {
    state.scan(start, None, Order::Ascending, &mut |key, value| {
        if key.starts_with(prefix) { visit(key, value) } else { Visit::Stop }
    })
}

pub(crate) fn first(state: &dyn StateView, prefix: &[u8]) -> Result<Option<Entry>, Fault> {
    find(state, prefix, |_| true)
}

pub(crate) fn find(
    state: &dyn StateView,
    prefix: &[u8],
    mut is_wanted: impl FnMut(&[u8]) -> bool,
) -> Result<Option<Entry>, Fault> {
    let mut found = None;
    scan(state, prefix, prefix, |key, value| {
        if !is_wanted(key) {
            return Visit::More;
        }
        found = Some((key.to_vec(), value.clone()));
        Visit::Stop
    })?;
    Ok(found)
}

/// Returns the next entries with `prefix`, after those of the batch `previous`.
pub(crate) fn batch(
    state: &dyn StateView,
    prefix: &[u8],
    previous: &[Entry],
) -> Result<Vec<Entry>, Fault> {
    let start =
        previous.last().map_or_else(|| prefix.to_vec(), |(key, _)| [key, &[0][..]].concat());
    batch_from(state, prefix, &start)
}

/// Returns the first entries with `prefix`, from the key `start` on.
pub(crate) fn batch_from(
    state: &dyn StateView,
    prefix: &[u8],
    start: &[u8],
) -> Result<Vec<Entry>, Fault> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    scan(state, prefix, start, |key, value| {
        entries.push((key.to_vec(), value.clone()));
        bytes += value.len();
        let is_full = entries.len() == BATCH_ENTRIES_MAX || bytes >= BATCH_BYTES_MAX;
        if is_full { Visit::Stop } else { Visit::More }
    })?;
    Ok(entries)
}

/// Returns the names of the collections that have data, or of the kinds of timers that are set.
pub(crate) fn names(state: &dyn StateView, is_timers: bool) -> Result<Vec<String>, Fault> {
    let root = root(is_timers);
    let (mut names, mut start) = (Vec::new(), root.clone());
    for _ in 0..NAMES_MAX {
        let mut next = None;
        scan(state, &root, &start, |key, _| {
            next = Some(key[root.len()..].to_vec());
            Visit::Stop
        })?;
        let Some(key) = next else { break };
        let name = key.split(|byte| *byte == 0).next().unwrap_or_default();
        // The timers of the libraries begin with a zero byte.
        if !name.is_empty() && name.len() < key.len() {
            names.extend(str::from_utf8(name).map(str::to_owned));
        }
        start = [&root, name, &[1]].concat();
    }
    Ok(names)
}
