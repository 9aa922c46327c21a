//! Checks that the records of a state fit together. All tests do this after every entry.
//!
//! The first byte of a key, its *prefix*, says the kind of the record. The header of `src/keys.rs` lists all prefixes.
//! In the keys of a session's records, the next 16 bytes are its id.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::codec::RecordReader;
use quorate_core::idempotency::KeyLedger;
use quorate_core::keys;
use quorate_core::module_input::tag;
use quorate_core::query;
use quorate_core::records::{
    CachedResponse, DeferredEvent, Migration, MigrationPhase, ModuleRecord, OutboxEntry,
    PayloadReferences, Record, SessionProfile, SessionProgress, SharedResponses, UndoValue,
};
use quorate_core::split::{self, Role};
use quorate_core::state::Value;
use quorate_protocol::{CreationKey, RequestId, SessionId};

use super::memory::InMemoryState;

// The prefixes.
const PROFILES: u8 = 0x10;
const PROGRESS: u8 = 0x11;
const RESPONSES: u8 = 0x12;
const OUTBOXES: u8 = 0x13;
const PAYLOADS: u8 = 0x14;
const CREATION_KEYS: u8 = 0x15;
const PAYLOAD_REFERENCES: u8 = 0x16;
const KEYED_RESPONSES: u8 = 0x17;
const KEY_LEDGERS: u8 = 0x19;
const TIMERS_BY_TIME: u8 = 0x20;
const TIMERS_BY_NAME: u8 = 0x21;
const MODULES: u8 = 0x30;
const MODULE_CHUNKS: u8 = 0x31;
const UNDO_VALUES: u8 = 0x50;
const DEFERRED_EVENTS: u8 = 0x51;
const ACKNOWLEDGEMENT_POINTERS: u8 = 0x52;
const SPLIT_RECORDS: [u8; 6] = [0x07, 0x08, 0x53, 0x54, 0x55, 0x56];

/// Bytes of an outbox entry that count in addition to its payload. The *outbox* of a session has the module's requests
/// that the client has not acknowledged.
const OUTBOX_RECORD_BYTES: u64 = 64;

/// Returns the records whose key begins with `prefix`. The returned keys lack the prefix.
fn under(state: &InMemoryState, prefix: u8) -> impl Iterator<Item = (&[u8], &Value)> {
    let range = state.0.range(vec![prefix]..vec![prefix + 1]);
    range.map(|(key, value)| (&key[1..], value))
}

/// Like `under`, but decodes the values.
fn records<R: Record>(state: &InMemoryState, prefix: u8) -> BTreeMap<&[u8], R> {
    under(state, prefix).map(|(key, value)| (key, R::from_bytes(value).unwrap())).collect()
}

#[track_caller]
pub(crate) fn check(state: &InMemoryState) {
    sessions(state);
    payloads(state);
    // The target of a split gets and deletes these records over several entries, so they need not fit together there.
    if split::current(state).unwrap().is_none_or(|split| split.role == Role::Source) {
        key_ledgers(state);
        timers(state);
    }
    splits(state);
    modules(state);
    migrations(state);
    let known_ranges = [0x00..=0x1b, 0x20..=0x21, 0x30..=0x36, 0x40..=0x40, 0x50..=0x56];
    let known: BTreeSet<u8> = known_ranges.into_iter().flatten().collect();
    let used: BTreeSet<u8> = state.0.keys().map(|key| key[0]).collect();
    assert!(used.is_subset(&known), "unknown prefix in {used:02x?}");
}

/// Returns the stored responses, with their sessions and request ids. Some may be *evicted*: their client no longer
/// needs them, but they share a record with responses that it does need.
pub(crate) fn responses(state: &InMemoryState) -> Vec<(SessionId, RequestId, CachedResponse)> {
    let mut responses = Vec::new();
    for (key, value) in under(state, RESPONSES) {
        let session = SessionId(key[..16].try_into().unwrap());
        let key = [&[RESPONSES], key].concat();
        // A key with a request id has one response. Any other key has a record that several responses share.
        match keys::request_of_response(&key) {
            Some(request) => {
                responses.push((session, request, CachedResponse::from_bytes(value).unwrap()));
            }
            None => {
                let SharedResponses(shared) = SharedResponses::from_bytes(value).unwrap();
                responses.extend(shared.into_iter().map(|(id, cached)| (session, id, cached)));
            }
        }
    }
    responses
}

/// Ended sessions have no records. The counters of each session match its stored responses and its outbox (the module's
/// requests to the client).
#[track_caller]
fn sessions(state: &InMemoryState) {
    let profiles: BTreeMap<_, SessionProfile> = records(state, PROFILES);
    let progress: BTreeMap<_, SessionProgress> = records(state, PROGRESS);
    assert!(profiles.keys().eq(progress.keys()), "profiles and progress");
    assert_eq!(query::meta(state).unwrap().sessions, profiles.len() as u64);
    let responses = responses(state);
    let outbox: BTreeMap<_, OutboxEntry> = records(state, OUTBOXES);
    let sessions = responses.iter().map(|(session, ..)| &session.0[..]);
    for session in sessions.chain(outbox.keys().map(|key| &key[..16])) {
        assert!(progress.contains_key(session), "orphans of {session:02x?}");
    }
    for (session, progress) in &progress {
        response_counters(session, progress, &responses);
        outbox_counters(session, progress, &outbox);
    }
    creation_keys(state, &profiles);
}

/// The counters of `session` match its share of `responses`, which has those of all sessions.
#[track_caller]
fn response_counters(
    session: &[u8],
    progress: &SessionProgress,
    responses: &[(SessionId, RequestId, CachedResponse)],
) {
    // Several responses can share a record, which stays until all are evicted. So skip those that are evicted.
    let cached = responses
        .iter()
        .filter(|(of, request, _)| of.0 == *session && *request >= progress.lowest_pending);
    let cached: Vec<_> = cached.collect();
    assert_eq!(progress.cached_responses as usize, cached.len());
    let bytes: u64 = cached.iter().map(|(.., cached)| cached.response.bytes()).sum();
    assert_eq!(progress.cached_bytes, bytes);
    assert!(cached.iter().all(|(_, request, _)| *request <= progress.last_executed));
}

/// The counters of `session` match its entries in `outbox`, and their ids have no gaps.
#[track_caller]
fn outbox_counters(
    session: &[u8],
    progress: &SessionProgress,
    outbox: &BTreeMap<&[u8], OutboxEntry>,
) {
    let queued: Vec<_> = outbox.iter().filter(|(key, _)| &key[..16] == session).collect();
    assert_eq!(progress.outbox as usize, queued.len());
    let bytes: u64 =
        queued.iter().map(|(_, entry)| u64::from(entry.bytes) + OUTBOX_RECORD_BYTES).sum();
    assert_eq!(progress.outbox_bytes, bytes);
    let first = progress.first_unacknowledged().0;
    let ids = queued.iter().map(|(key, _)| keys::request_of(key).unwrap().0);
    assert!(ids.eq(first..=progress.last_request.0), "gaps in an outbox");
}

/// The index by creation key has exactly the sessions with such a key. A client chooses this key, so that a repeated
/// attempt to create a session finds the first one. Zeros mean that there is none.
#[track_caller]
fn creation_keys(state: &InMemoryState, profiles: &BTreeMap<&[u8], SessionProfile>) {
    let mut by_creation_key = BTreeMap::new();
    for (session, profile) in profiles {
        if profile.creation_key.0 != [0; 16] {
            by_creation_key.insert(profile.creation_key.0, *session);
        }
    }
    let found: BTreeMap<[u8; 16], _> = under(state, CREATION_KEYS)
        .map(|(key, value)| (key.try_into().unwrap(), &value[..]))
        .collect();
    assert_eq!(found, by_creation_key);
    for (key, session) in found {
        let session = SessionId(session.try_into().unwrap());
        assert!(state.0.contains_key(&keys::profile(session)));
        assert!(state.0.contains_key(&keys::creation_key(&CreationKey(key))));
    }
}

/// The response to an idempotency key is kept for a *lifetime* of five minutes or an hour. Each lifetime has a
/// *ledger*, which must have the total size of its stored responses.
#[track_caller]
fn key_ledgers(state: &InMemoryState) {
    for (ledger_key, ledger) in records::<KeyLedger>(state, KEY_LEDGERS) {
        // The responses of a lifetime are stored in two ranges of keys, its *shelves*. Older clusters write to shelf 1
        // (five minutes) or 2 (an hour), and newer ones to 3 or 4. The key of a ledger is the older number.
        let old_shelf = ledger_key[0];
        let new_shelf = old_shelf + 2;
        let counted = under(state, KEYED_RESPONSES).filter(|(key, value)| {
            let is_counted =
                || CachedResponse::from_bytes(value).unwrap().index >= ledger.counted_from;
            // The old shelf may have responses from before the ledger existed, which the ledger leaves out.
            key[0] == new_shelf || (key[0] == old_shelf && is_counted())
        });
        // Add 1 for the prefix, which `under` has removed from the key.
        let bytes: usize = counted.map(|(key, value)| 1 + key.len() + value.len()).sum();
        assert_eq!(ledger.bytes, bytes as u64);
    }
}

/// Outbox entries refer to their payloads, so that several can share one. The reference counts are correct, and every
/// payload has a reference.
#[track_caller]
fn payloads(state: &InMemoryState) {
    let mut references: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
    for entry in records::<OutboxEntry>(state, OUTBOXES).values() {
        let key = keys::payload(entry.payload);
        assert_eq!(state.0[&key].len(), entry.bytes as usize);
        *references.entry(key[1..].to_vec()).or_default() += 1;
    }
    let stored: BTreeSet<_> = under(state, PAYLOADS).map(|(key, _)| key.to_vec()).collect();
    assert!(stored.iter().eq(references.keys()), "orphan payloads");
    let shared: BTreeMap<_, u32> = records::<PayloadReferences>(state, PAYLOAD_REFERENCES)
        .into_iter()
        .map(|(key, count)| (key.to_vec(), count.0))
        .collect();
    // A count is stored only for a payload with several references.
    references.retain(|_, count| *count > 1);
    assert_eq!(shared, references);
}

/// A migration that has ended leaves no records. While a migration runs, events for the module wait in a queue.
#[track_caller]
fn migrations(state: &InMemoryState) {
    let migration = query::migration(state).unwrap();
    let defers_events = migration.as_ref().is_some_and(Migration::holds_events);
    let waiting: BTreeMap<_, DeferredEvent> = records(state, DEFERRED_EVENTS);
    assert!(defers_events || waiting.is_empty(), "deferred events without a migration");
    acknowledgement_pointers(state, &waiting);
    // A migration keeps the old values, so that a failure can be undone.
    let kept: BTreeMap<_, UndoValue> = records(state, UNDO_VALUES);
    assert!(migration.is_some() || kept.is_empty(), "undo values without a migration");
    assert!(defers_events || !state.0.contains_key(keys::MIGRATION_ARGUMENT));
    // The effects of a migration are stored only in the phase `Forward`, in which the module changes its data.
    let is_forward = migration.is_some_and(|migration| migration.phase == MigrationPhase::Forward);
    assert!(is_forward || !state.0.contains_key(keys::MIGRATION_EFFECTS));
    assert!(
        state.0.contains_key(keys::MIGRATION) || !state.0.contains_key(keys::MIGRATION_DESCRIPTION)
    );
}

/// If a `waiting` event is a client's acknowledgement, its session has a record with the key of this event.
#[track_caller]
fn acknowledgement_pointers(state: &InMemoryState, waiting: &BTreeMap<&[u8], DeferredEvent>) {
    let acknowledgements: BTreeMap<_, _> = waiting
        .iter()
        .filter(|(_, event)| event.tag == tag::REQUEST_ACKNOWLEDGED)
        .map(|(key, event)| (&event.session.0[..], [&[DEFERRED_EVENTS], *key].concat()))
        .collect();
    let pointers: BTreeMap<_, _> = under(state, ACKNOWLEDGEMENT_POINTERS)
        .map(|(session, key)| (session, key.to_vec()))
        .collect();
    assert_eq!(acknowledgements, pointers);
}

/// A split that has ended leaves none of its working records.
#[track_caller]
fn splits(state: &InMemoryState) {
    if split::current(state).unwrap().is_none() {
        for prefix in SPLIT_RECORDS {
            assert_eq!(under(state, prefix).count(), 0, "records {prefix:02x} without a split");
        }
    }
}

/// The index of timers by name and the index by due time have the same timers.
#[track_caller]
fn timers(state: &InMemoryState) {
    // The format of a timer differs between releases, but it always begins with the due time.
    let by_key: BTreeSet<(u64, Vec<u8>)> = under(state, TIMERS_BY_NAME)
        .map(|(key, timer)| (RecordReader::new(timer).u64().unwrap(), key.to_vec()))
        .collect();
    let by_due: BTreeSet<(u64, Vec<u8>)> = under(state, TIMERS_BY_TIME)
        .map(|(key, value)| {
            assert!(value.is_empty());
            let mut input = RecordReader::new(key);
            (input.u64().unwrap(), input.rest().to_vec())
        })
        .collect();
    assert_eq!(by_key, by_due);
}

/// The record of each module has the number and size of its chunks, and every chunk has a module.
#[track_caller]
fn modules(state: &InMemoryState) {
    let chunks: Vec<_> = under(state, MODULE_CHUNKS).collect();
    let modules = records::<ModuleRecord>(state, MODULES);
    for (hash, module) in &modules {
        let own = chunks.iter().filter(|(key, _)| &key[..32] == *hash);
        assert_eq!(own.clone().count(), module.present as usize);
        let bytes: usize = own.map(|(_, chunk)| chunk.len()).sum();
        assert_eq!(module.bytes, bytes as u64);
    }
    for (key, _) in chunks {
        assert!(modules.contains_key(&key[..32]), "orphan chunk");
    }
}
