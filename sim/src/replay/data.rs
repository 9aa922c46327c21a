//! The part of a cluster's state that a replay knows, and a view that refuses to guess the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use quorate_core::keys;
use quorate_core::memory::InMemoryState;
use quorate_core::overlay::{Overlay, get_through, scan_through};
use quorate_core::records::{Record as _, SessionProfile};
use quorate_core::state::{Fault, KeyRange, Order, StateView, Value, Visit};
use quorate_guest::SessionId;
use quorate_layout::names::CLIENT_CAPABILITY;
use quorate_protocol::CreationKey;
use serde::{Deserialize, Serialize};

use super::key_writer::KeyWriter;
use super::text::{Bytes, StoredKey};

/// Rows and sessions as a call has seen them. The keys have the prefix of the module's data.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(from = "DataSection", into = "DataSection")]
pub(super) struct SavedData {
    pub(super) rows: InMemoryState,
    /// Keys that are known to have no row.
    pub(super) absent: BTreeSet<Vec<u8>>,
    /// `rows` has all rows of these ranges.
    pub(super) ranges: Vec<KeyRange>,
    pub(super) sessions: BTreeMap<SessionId, SavedSession>,
    /// Set if there are no other rows and sessions.
    pub(super) is_whole_state: bool,
}

/// All that a module can ask about a session.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SavedSession {
    pub(super) live: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) client: Option<String>,
}

impl SavedSession {
    /// Returns the record from which `core` answers the module.
    pub(super) fn profile(&self) -> Option<Value> {
        if !self.live && self.client.is_none() {
            return None;
        }
        let client = self.client.clone().map(|client| (CLIENT_CAPABILITY.to_owned(), client));
        let profile = SessionProfile {
            created_us: 0,
            timeout_ms: 0,
            creation_key: CreationKey([0; 16]),
            secret_hash: [0; 32],
            capabilities: client.into_iter().collect(),
        };
        Some(profile.to_bytes().into())
    }
}

/// Returns the session whose profile has this key of the state.
pub(super) fn session_of(key: &[u8]) -> Option<SessionId> {
    let (start, _) = keys::profiles();
    key.strip_prefix(&start[..])?.try_into().ok().map(SessionId::from_bytes)
}

impl SavedData {
    pub(super) fn rows(&self) -> usize {
        self.rows.0.len()
    }

    /// Returns the sessions that have ended in the entry of the call. They still have a client, and so a profile.
    pub(super) fn ended_sessions(&self) -> Vec<SessionId> {
        let ended =
            self.sessions.iter().filter(|(_, session)| !session.live && session.client.is_some());
        ended.map(|(id, _)| *id).collect()
    }

    pub(super) fn rows_in(
        &self,
        (start, end): &KeyRange,
    ) -> impl Iterator<Item = (&Vec<u8>, &Value)> + use<'_> {
        self.rows.0.range(start.clone()..end.clone())
    }

    pub(super) fn write(&mut self, changes: &Overlay) {
        for (key, value) in changes.iter() {
            self.rows.write([(key, value.cloned())]);
            if value.is_none() {
                self.absent.insert(key.to_vec());
            }
        }
    }

    /// Makes the keys of a range unknown. The data must not be the whole state.
    pub(super) fn forget(&mut self, (start, end): &KeyRange) {
        let is_outside = |key: &Vec<u8>| key < start || key >= end;
        self.rows.0.retain(|key, _| is_outside(key));
        self.absent.retain(is_outside);
        let both_sides = |(from, before): &KeyRange| {
            [(from.clone(), before.min(start).clone()), (from.max(end).clone(), before.clone())]
        };
        self.ranges = self.ranges.iter().flat_map(both_sides).collect();
        self.join_ranges();
    }

    /// Sorts the ranges, and joins those that touch.
    fn join_ranges(&mut self) {
        self.ranges.retain(|(start, end)| start < end);
        self.ranges.sort_unstable();
        self.ranges.dedup_by(|(start, end), (_, earlier_end)| {
            let touches = start <= earlier_end;
            if touches && end > earlier_end {
                std::mem::swap(end, earlier_end);
            }
            touches
        });
    }
}

/// [`SavedData`] as the file has it.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
struct DataSection {
    whole_state: bool,
    rows: Vec<Row>,
    absent: Vec<StoredKey>,
    ranges: Vec<Range>,
    sessions: BTreeMap<SessionId, SavedSession>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    key: StoredKey,
    value: Bytes,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Range {
    from: StoredKey,
    /// `None` at the end of the module's data.
    before: Option<StoredKey>,
}

/// Removes the prefix of the module's data.
fn stored_key(state_key: &[u8]) -> StoredKey {
    StoredKey(state_key[1..].to_vec())
}

impl From<SavedData> for DataSection {
    fn from(mut data: SavedData) -> Self {
        data.join_ranges();
        let row = |(key, value): (&Vec<u8>, &Value)| Row {
            key: stored_key(key),
            value: Bytes(value.to_vec()),
        };
        let range = |(start, end): &KeyRange| Range {
            from: stored_key(start),
            before: keys::module_key_of(end).map(|end| StoredKey(end.to_vec())),
        };
        Self {
            whole_state: data.is_whole_state,
            rows: data.rows.0.iter().map(row).collect(),
            absent: data.absent.iter().map(|key| stored_key(key)).collect(),
            ranges: data.ranges.iter().map(range).collect(),
            sessions: data.sessions,
        }
    }
}

impl From<DataSection> for SavedData {
    fn from(section: DataSection) -> Self {
        let state_key = |key: StoredKey| keys::module_entry(&key.0);
        let row = |Row { key, value }| (state_key(key), Value::from(value.0));
        let range = |Range { from, before }| {
            (state_key(from), before.map_or_else(|| keys::module_data().1, state_key))
        };
        Self {
            rows: InMemoryState(section.rows.into_iter().map(row).collect()),
            absent: section.absent.into_iter().map(state_key).collect(),
            ranges: section.ranges.into_iter().map(range).collect(),
            sessions: section.sessions,
            is_whole_state: section.whole_state,
        }
    }
}

/// Fails at the first read that [`SavedData`] cannot answer, which ends the call.
#[derive(Debug)]
pub(super) struct SavedView {
    data: SavedData,
    keys: KeyWriter,
    missing: OnceLock<String>,
}

impl SavedView {
    pub(super) fn new(mut data: SavedData, keys: KeyWriter) -> Self {
        if data.is_whole_state {
            data.ranges = vec![keys::module_data()];
        }
        data.join_ranges();
        Self { data, keys, missing: OnceLock::new() }
    }

    /// Describes the read that has failed, if there was one.
    pub(super) fn missing(&self) -> Option<String> {
        self.missing.get().cloned()
    }

    fn show(&self, state_key: &[u8]) -> String {
        self.keys.row(stored_key(state_key).as_bytes())
    }

    fn lacks(&self, read: String) -> Fault {
        Fault::new(self.missing.get_or_init(|| read))
    }

    /// Returns the first saved range for which `is_before` is false.
    fn range_after(&self, is_before: impl FnMut(&KeyRange) -> bool) -> Option<&KeyRange> {
        self.data.ranges.get(self.data.ranges.partition_point(is_before))
    }

    fn range_with(&self, key: &[u8]) -> Option<&KeyRange> {
        self.range_after(|(_, end)| **end <= *key).filter(|(start, _)| **start <= *key)
    }

    /// Returns the saved range that has the keys just below `key`.
    fn range_below(&self, key: &[u8]) -> Option<&KeyRange> {
        self.range_after(|(_, end)| **end < *key).filter(|(start, _)| **start < *key)
    }
}

impl StateView for SavedView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        if let Some(id) = session_of(key) {
            return match self.data.sessions.get(&id) {
                Some(session) => Ok(session.profile()),
                None if self.data.is_whole_state => Ok(None),
                None => Err(self.lacks(format!("the session {id}"))),
            };
        }
        let value = self.data.rows.get(key)?;
        if value.is_some() || self.data.absent.contains(key) || self.range_with(key).is_some() {
            return Ok(value);
        }
        Err(self.lacks(format!("the row `{}`", self.show(key))))
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        let (_, data_end) = keys::module_data();
        let end = end.unwrap_or(&data_end);
        if start >= end {
            return Ok(());
        }
        // The part of the scan up to its first unknown key.
        let (known_start, known_end) = match order {
            Order::Ascending => {
                (start, self.range_with(start).map_or(start, |range| end.min(&range.1)))
            }
            Order::Descending => {
                (self.range_below(end).map_or(end, |range| start.max(&range.0)), end)
            }
        };
        let mut answer = Visit::More;
        self.data.rows.scan(known_start, Some(known_end), order, &mut |key, value| {
            answer = visit(key, value);
            answer
        })?;
        if answer == Visit::Stop || (known_start, known_end) == (start, end) {
            return Ok(());
        }
        Err(self.lacks(match order {
            Order::Ascending => format!("the rows from `{}` on", self.show(known_end)),
            Order::Descending if known_start == end => {
                format!("the rows from `{}` on", self.show(start))
            }
            Order::Descending => format!("the rows before `{}`", self.show(known_start)),
        }))
    }
}

/// A state with later changes.
#[derive(Debug, Clone)]
pub(super) struct ChangedState {
    before: Arc<dyn StateView>,
    changes: Overlay,
}

impl ChangedState {
    pub(super) fn new(before: Arc<dyn StateView>) -> Self {
        Self { before, changes: Overlay::new() }
    }

    pub(super) fn changes(&self) -> &Overlay {
        &self.changes
    }

    /// Adds the writes of a call, whose keys lack the prefix of the module's data.
    pub(super) fn write(&mut self, writes: &BTreeMap<Vec<u8>, Option<Value>>) {
        for (key, value) in writes {
            self.changes.write(keys::module_entry(key), value.clone());
        }
    }

    pub(super) fn end_session(&mut self, session: SessionId) {
        self.changes.delete(keys::profile(quorate_protocol::SessionId(session.to_bytes())));
    }
}

impl StateView for ChangedState {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        get_through(&[&self.changes], &*self.before, key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        scan_through(&[&self.changes], &*self.before, start, end, order, visit).map(drop)
    }
}
