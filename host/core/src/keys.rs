//! Layout of the replicated state, which is one ordered map. The layout never changes.
//!
//! The first byte of a key, its *prefix*, says what kind of record it holds. Each line below has a prefix in
//! hexadecimal, the other parts of the key, and then the record's content. For example, `12 session[16] request u64`
//! is the byte 0x12, a session id of 16 bytes, and an integer. Integers are big-endian, so keys are in numeric order.
//! `index position n` names a log entry, an operation in this entry, and the n-th payload or event of this operation.
//!
//! ```text
//! 00                                 metadata: replicated time, rolling hash, number of sessions
//! 01                                 limits
//! 02                                 feature levels: the versions of replicated behaviour, such as the core level
//! 03                                 genesis mark
//! 04                                 active module
//! 05                                 current split
//! 06                                 splits in which the cluster has switched
//! 07                                 the module's description of the current split
//! 08                                 last parcel of the current split
//! 09                                 id of the last cancelled split
//! 0a                                 current migration
//! 0a 01                              collections that were empty before the current migration has written them
//! 0a 02                              names of the invariants that the current migration must keep
//! 0b                                 argument of the current migration
//! 0c                                 end of the range of the last consistency check
//! 0d                                 membership plan
//! 0e                                 effects of the current migration, while the data is prepared and verified
//! 0f                                 list of clients
//! 10 session[16]                     session profile: options from the creation of a session
//! 11 session[16]                     session progress: generation, request ids, counters
//! 12 session[16] request u64         cached response, below core level 3
//! 12 session[16] slot u64 00         from level 3 on: cached responses to the commands of one entry
//! 13 session[16] request u64         request to a client that it has not acknowledged (outbox)
//! 14 index u64 position u32 n u32    payload of such requests
//! 15 creation key[16]                session that was created with the key
//! 16 index u64 position u32 n u32    number of outboxes that share a payload, if more than one
//! 17 to 1b                           commands without a session: see the tables below
//! 20 due u64 name                    timers by time
//! 21 name                            timers by name: 00 and the module's key, or 01 and a session
//! 30 module hash[32]                 module: number of chunks, and how many are stored
//! 31 module hash[32] number u32      chunk of a module
//! 32 index u64                       activation of a module by the entry with this index
//! 33 index u64                       name of the operator who has made this activation
//! 34                                 paused functions
//! 35                                 the leader's description of the indexes, for the current migration
//! 36 index u64                       mark: this activation of an earlier module was a deployment, and no rollback
//! 37                                 time that silent sessions have left
//! 40 key                             data of the module
//! 50 key                             undo value: data of the module before the current migration
//! 51 index u64 position u32 n u32    event that the module gets after the current migration
//! 52 session[16]                     pointer to the event 51 that says which requests this session has acknowledged
//! 53 key                             data of the module in the staying half of the current split
//! 54 key with its prefix             mark of a key that has changed since a step of the split took it
//! 55 key                             timer of the module that the split's target has got
//! 56 side u8 key                     note: the half `side` has got data that must stay with the row `key`
//! ```
//!
//! The prefixes 17 to 1b let a client without a session repeat a command safely ([`crate::idempotency`]). Suppose that
//! a command with an idempotency key runs in minute 100, and that its response must be kept for five minutes, its
//! *lifetime*. The response is stored under the *period* 100, so that old responses sort first and expire together. The
//! byte before the period, the *shelf*, says how long lifetime and period are: 03 means five minutes and one minute.
//!
//! ```text
//! 17 shelf u8 period u64 key[16]     response to the command with this idempotency key; from level 12 on, also its payload
//! 18 shelf u8                        key at which the undeleted responses of this shelf begin
//! 19 lifetime u8                     key clock (the counter of these minutes), and total size of the responses
//! ```
//!
//! Instead of using idempotency keys, a client can number its commands. They form a *sequence*, which has a random id.
//!
//! ```text
//! 17 03 period u64 id[16] number u64 response to the command with this number
//! 17 03 period u64 id[16] 0 u64      progress of the sequence: which numbers may run next
//! 1a id[16]                          numbers that the sequence has used; stays for days, to refuse late repeats
//! 1b                                 horizon: refuses even later repeats, once 1a is gone (`apply/sequence_memory.rs`)
//! ```
//!
//! A function that returns a [`KeyRange`] gives the range of all keys of a kind.

use quorate_layout::key::{collection_in, collection_prefix};
use quorate_layout::names::{BACKGROUND_TIMER, REPAIR_TIMER};
use quorate_protocol::v2::KeyLifetime;
use quorate_protocol::{CreationKey, RequestId, SessionId};

use crate::context::{MODULE_DATA, OperationId};
use crate::idempotency::{KeyPeriod, KeyShelf};
use crate::module::ModuleHash;
use crate::records::PayloadId;
use crate::state::KeyRange;

pub const META: &[u8] = &[0x00];
pub const LIMITS: &[u8] = &[0x01];
pub const LEVELS: &[u8] = &[0x02];
pub const GENESIS: &[u8] = &[0x03];
pub const ACTIVE_MODULE: &[u8] = &[0x04];
/// This key and the next four belong to [splits](crate::split).
pub const SPLIT: &[u8] = &[0x05];
pub const PAST_SPLITS: &[u8] = &[0x06];
pub const SPLIT_DESCRIPTION: &[u8] = &[0x07];
pub const PARCEL: &[u8] = &[0x08];
pub const CANCELLED_SPLIT: &[u8] = &[0x09];
pub const MIGRATION: &[u8] = &[0x0a];
/// Absent if there are no such collections.
pub const FILLED_COLLECTIONS: &[u8] = &[0x0a, 0x01];
/// Absent if the migration needs no verification.
pub const MIGRATION_INVARIANTS: &[u8] = &[0x0a, 0x02];
/// Absent if the argument is empty.
pub const MIGRATION_ARGUMENT: &[u8] = &[0x0b];
/// Absent if the last consistency check reached the end of all keys.
pub const CONSISTENCY_CHECK_END: &[u8] = &[0x0c];
pub const MEMBERSHIP_PLAN: &[u8] = &[0x0d];
/// Absent if there are no effects.
pub const MIGRATION_EFFECTS: &[u8] = &[0x0e];
/// Absent until the list changes for the first time.
pub const ACCESS_LIST: &[u8] = &[0x0f];
/// Absent until the cluster first deletes the record of a sequence whose numbers are timestamps.
pub const SEQUENCE_HORIZON: &[u8] = &[0x1b];
/// Absent until the first pause.
pub const PAUSES: &[u8] = &[0x34];
pub const MIGRATION_DESCRIPTION: &[u8] = &[0x35];
/// Absent until a leader has found a [silent session](crate::silent_sessions).
pub const SILENT_SESSIONS: &[u8] = &[0x37];

pub(crate) const PROFILE: u8 = 0x10;
pub(crate) const PROGRESS: u8 = 0x11;
pub(crate) const RESPONSE: u8 = 0x12;
pub(crate) const OUTBOX: u8 = 0x13;
pub(crate) const PAYLOAD: u8 = 0x14;
pub(crate) const CREATION_KEY: u8 = 0x15;
pub(crate) const PAYLOAD_REFERENCES: u8 = 0x16;
pub(crate) const KEYED_RESPONSE: u8 = 0x17;
const KEYED_RESPONSES_BEGIN: u8 = 0x18;
const KEY_LEDGER: u8 = 0x19;
const SEQUENCE_RECORD: u8 = 0x1a;
pub(crate) const TIMER_BY_DUE: u8 = 0x20;
pub(crate) const TIMER: u8 = 0x21;
pub(crate) const MODULE: u8 = 0x30;
pub(crate) const MODULE_CHUNK: u8 = 0x31;
const ACTIVATION: u8 = 0x32;
const DEPLOYER: u8 = 0x33;
const DEPLOYMENT_MARK: u8 = 0x36;
pub(crate) const UNDO: u8 = 0x50;
pub(crate) const DEFERRED_EVENT: u8 = 0x51;
pub(crate) const DEFERRED_ACKNOWLEDGEMENT: u8 = 0x52;
pub(crate) const STAYING: u8 = 0x53;
pub(crate) const CHANGED_KEY: u8 = 0x54;
pub(crate) const SENT_TIMER: u8 = 0x55;
pub(crate) const FOLLOWED_ROW: u8 = 0x56;

/// Returns true if the table at the top of this file has the prefix of `key`.
pub(crate) fn has_known_prefix(key: &[u8]) -> bool {
    matches!(key.first(), Some(0x00..=0x1b | 0x20..=0x21 | 0x30..=0x37 | 0x40 | 0x50..=0x56))
}

/// Returns true for the keys that a module can read: its data, and the profiles of sessions.
pub fn is_readable_by_module(key: &[u8]) -> bool {
    matches!(key.first(), Some(&(MODULE_DATA | PROFILE)))
}

fn concat(prefix: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(prefix);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}

fn all(prefix: u8) -> KeyRange {
    (vec![prefix], vec![prefix + 1])
}

pub fn profile(session: SessionId) -> Vec<u8> {
    concat(PROFILE, &[&session.0])
}

pub fn profiles() -> KeyRange {
    all(PROFILE)
}

pub fn session_of_profile(key: &[u8]) -> Option<SessionId> {
    Some(SessionId(key.get(1..)?.try_into().ok()?))
}

pub fn progress(session: SessionId) -> Vec<u8> {
    concat(PROGRESS, &[&session.0])
}

pub fn response(session: SessionId, request: RequestId) -> Vec<u8> {
    concat(RESPONSE, &[&session.0, &request.0.to_be_bytes()])
}

/// Returns the key of a record with all responses to a session's commands in one entry. The final zero makes it one
/// byte longer than a `response` key, which tells the two apart.
pub fn shared_responses(session: SessionId, slot: u64) -> Vec<u8> {
    concat(RESPONSE, &[&session.0, &slot.to_be_bytes(), &[0]])
}

/// Returns the slot of a [`shared_responses`] key, and `None` for a [`response`] key.
pub fn slot_of_responses(key: &[u8]) -> Option<u64> {
    // Skip the prefix (1 byte) and the session (16).
    match key.get(17..)?.split_first_chunk()? {
        (slot, [0]) => Some(u64::from_be_bytes(*slot)),
        _ => None,
    }
}

/// Returns the request id of a [`response`] key, and `None` for a [`shared_responses`] key.
pub fn request_of_response(key: &[u8]) -> Option<RequestId> {
    // Skip the prefix (1 byte) and the session (16).
    let id = key.get(17..)?.try_into().ok()?;
    Some(RequestId(u64::from_be_bytes(id)))
}

/// All cached responses of a session.
pub fn responses(session: SessionId) -> KeyRange {
    // At most 9 bytes follow the session in a key, so ten times 0xff is above all of them.
    (concat(RESPONSE, &[&session.0]), concat(RESPONSE, &[&session.0, &[0xff; 10]]))
}

pub fn outbox(session: SessionId, request: RequestId) -> Vec<u8> {
    concat(OUTBOX, &[&session.0, &request.0.to_be_bytes()])
}

/// Returns the request id of an [`outbox`] key.
pub fn request_of(key: &[u8]) -> Option<RequestId> {
    key.last_chunk().map(|id| RequestId(u64::from_be_bytes(*id)))
}

pub fn payload(id: PayloadId) -> Vec<u8> {
    numbered(PAYLOAD, id.operation, id.number)
}

pub fn payload_references(id: PayloadId) -> Vec<u8> {
    numbered(PAYLOAD_REFERENCES, id.operation, id.number)
}

fn numbered(prefix: u8, operation: OperationId, number: u32) -> Vec<u8> {
    let OperationId { index, position } = operation;
    concat(prefix, &[&index.to_be_bytes(), &position.to_be_bytes(), &number.to_be_bytes()])
}

pub fn creation_key(key: &CreationKey) -> Vec<u8> {
    concat(CREATION_KEY, &[&key.0])
}

/// Returns the key of the response to a command with an idempotency key.
pub fn keyed_response(period: KeyPeriod, key: &[u8; 16]) -> Vec<u8> {
    concat(KEYED_RESPONSE, &[&[period.shelf as u8], &period.number.to_be_bytes(), key])
}

/// Returns the key of the response to the command `number` of a sequence. The key with the number 0 holds the
/// sequence's progress instead.
pub fn in_sequence(period: KeyPeriod, sequence: &[u8; 16], number: u64) -> Vec<u8> {
    let KeyPeriod { shelf, number: period } = period;
    concat(
        KEYED_RESPONSE,
        &[&[shelf as u8], &period.to_be_bytes(), sequence, &number.to_be_bytes()],
    )
}

/// Returns the idempotency key of a [`keyed_response`], or the id in a key [`in_sequence`].
pub fn key_of_keyed_response(key: &[u8]) -> Option<&[u8; 16]> {
    // Skip the prefix (1 byte), the shelf (1) and the period (8).
    key.get(10..)?.first_chunk()
}

/// Returns the key of the record that says where the undeleted responses of a shelf begin.
pub fn keyed_responses_begin(shelf: KeyShelf) -> Vec<u8> {
    concat(KEYED_RESPONSES_BEGIN, &[&[shelf as u8]])
}

/// Returns the key of the record with the key clock of a lifetime, and the size of its responses.
pub fn key_ledger(lifetime: KeyLifetime) -> Vec<u8> {
    concat(KEY_LEDGER, &[&[lifetime as u8]])
}

/// Returns the key of the record with the numbers that a sequence has used. It outlasts the sequence's responses.
pub fn sequence_record(sequence: &[u8; 16]) -> Vec<u8> {
    concat(SEQUENCE_RECORD, &[sequence])
}

pub fn sequence_records() -> KeyRange {
    all(SEQUENCE_RECORD)
}

/// Returns the range of the [`keyed_response`] and [`in_sequence`] keys.
pub fn keyed_responses() -> KeyRange {
    all(KEYED_RESPONSE)
}

/// Returns the range of all records about idempotency keys and sequences.
pub fn idempotency_records() -> KeyRange {
    (vec![KEYED_RESPONSE], vec![SEQUENCE_HORIZON[0] + 1])
}

/// Returns true for a key in [`idempotency_records`].
pub fn is_idempotency_record(key: &[u8]) -> bool {
    key.first().is_some_and(|prefix| (KEYED_RESPONSE..=SEQUENCE_HORIZON[0]).contains(prefix))
}

/// Returns true if the key holds a response. This is every key in [`keyed_responses`], except those with the progress
/// of a sequence.
pub fn is_keyed_response(key: &[u8]) -> bool {
    // Skip the prefix (1 byte), the shelf (1), the period (8) and the id (16).
    let is_progress = key.get(26..).is_some_and(|number| number == [0; 8]);
    key.first() == Some(&KEYED_RESPONSE) && !is_progress
}

pub fn is_key_ledger(key: &[u8]) -> bool {
    key.first() == Some(&KEY_LEDGER)
}

/// Event that the module gets when a timer fires. Its encoding, [`TimerEvent::name`], is the `name` in the keys of
/// timers. Only a cluster at the [first core level](crate::levels::FIRST) uses the module's bare key as that name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimerEvent<'a> {
    /// A timer that the module has set, with the module's key.
    Module(&'a [u8]),
    /// The end of a session. The module has failed at this event, so the timer repeats it.
    SessionEnd(SessionId),
    /// The newest acknowledgement of a session. The module has failed at this event, so the timer repeats it.
    Acknowledgement(SessionId),
}

impl<'a> TimerEvent<'a> {
    pub fn name(self) -> Vec<u8> {
        match self {
            Self::Module(key) => concat(0, &[key]),
            Self::SessionEnd(session) => concat(1, &[&session.0]),
            Self::Acknowledgement(session) => concat(2, &[&session.0]),
        }
    }

    /// Returns true for a timer with which the module's library works through a table
    /// (specified in guest-sdk/src/store/table/table_background.rs). The leader gives commands priority over such timers.
    pub fn is_background(self) -> bool {
        let prefixes = [BACKGROUND_TIMER, REPAIR_TIMER];
        matches!(self, Self::Module(key) if prefixes.iter().any(|prefix| key.starts_with(prefix)))
    }

    pub fn from_name(name: &'a [u8]) -> Option<Self> {
        match name.split_first()? {
            (0, key) => Some(Self::Module(key)),
            (1, session) => Some(Self::SessionEnd(SessionId(session.try_into().ok()?))),
            (2, session) => Some(Self::Acknowledgement(SessionId(session.try_into().ok()?))),
            _ => None,
        }
    }
}

pub fn timer_by_due(due_us: u64, name: &[u8]) -> Vec<u8> {
    concat(TIMER_BY_DUE, &[&due_us.to_be_bytes(), name])
}

/// Returns the range of the [`timer_by_due`] keys before `before_us`.
pub fn timers_before(before_us: u64) -> KeyRange {
    (vec![TIMER_BY_DUE], timer_by_due(before_us, &[]))
}

/// Returns the time and the name of a [`timer_by_due`] key.
pub fn due_and_name_of_timer(key: &[u8]) -> Option<(u64, &[u8])> {
    let (due, name) = key.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*due), name))
}

pub fn timer(name: &[u8]) -> Vec<u8> {
    concat(TIMER, &[name])
}

/// Returns the range of the [`timer`] keys.
pub fn timers_by_name() -> KeyRange {
    all(TIMER)
}

/// Returns the range of the [`timer`] keys of [`TimerEvent::Module`].
pub fn module_timers() -> KeyRange {
    (timer(&[0]), timer(&[1]))
}

/// Returns the range of the [`timer`] keys that repeat a failed hook.
pub fn hook_timers() -> KeyRange {
    (timer(&[1]), timer(&[3]))
}

/// Returns the module's key of a timer, if `key` is in [`module_timers`].
pub fn module_key_of_timer(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[TIMER, 0])
}

/// Returns the range of the [`timer_by_due`] and [`timer`] keys.
pub fn timers() -> KeyRange {
    (vec![TIMER_BY_DUE], vec![TIMER + 1])
}

pub fn module(hash: ModuleHash) -> Vec<u8> {
    concat(MODULE, &[&hash.0])
}

pub fn modules() -> KeyRange {
    all(MODULE)
}

pub fn hash_of_module(key: &[u8]) -> Option<ModuleHash> {
    Some(ModuleHash(key.get(1..)?.try_into().ok()?))
}

pub fn module_chunk(hash: ModuleHash, number: u32) -> Vec<u8> {
    concat(MODULE_CHUNK, &[&hash.0, &number.to_be_bytes()])
}

pub fn activation(index: u64) -> Vec<u8> {
    concat(ACTIVATION, &[&index.to_be_bytes()])
}

pub fn deployer(activation_index: u64) -> Vec<u8> {
    concat(DEPLOYER, &[&activation_index.to_be_bytes()])
}

pub fn deployment_mark(activation_index: u64) -> Vec<u8> {
    concat(DEPLOYMENT_MARK, &[&activation_index.to_be_bytes()])
}

pub fn activations() -> KeyRange {
    all(ACTIVATION)
}

pub fn index_of_activation(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(1..)?.try_into().ok()?))
}

pub fn module_data() -> KeyRange {
    all(MODULE_DATA)
}

/// Returns the state key for a key of the module.
pub fn module_entry(module_key: &[u8]) -> Vec<u8> {
    concat(MODULE_DATA, &[module_key])
}

/// Returns the range of the state keys of a collection that the module's library stores.
pub fn module_collection(name: &str) -> KeyRange {
    range_of_collection(&module_entry(&collection_prefix(name)))
}

/// Returns the range of all keys with a prefix that ends with the zero byte after the name of a collection.
pub(crate) fn range_of_collection(prefix: &[u8]) -> KeyRange {
    let name = prefix.strip_suffix(&[0]).unwrap_or(prefix);
    (prefix.to_vec(), [name, &[1]].concat())
}

/// Returns the part of a state key that names its collection, up to and with the zero byte. `None` if it has none.
pub fn collection_prefix_of(data_key: &[u8]) -> Option<&[u8]> {
    let name = collection_in(module_key_of(data_key)?);
    data_key.get(..name.len() + 2)
}

/// Returns the inverse of [`module_entry`], and `None` for any other key.
pub fn module_key_of(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[MODULE_DATA])
}

/// Returns the key of the undo value for `data_key`, which includes the prefix [`MODULE_DATA`].
pub fn undo(data_key: &[u8]) -> Vec<u8> {
    concat(UNDO, &[data_key.get(1..).unwrap_or_default()])
}

pub fn undos() -> KeyRange {
    all(UNDO)
}

/// Returns the inverse of [`undo`].
pub fn data_key_of_undo(undo_key: &[u8]) -> Vec<u8> {
    concat(MODULE_DATA, &[undo_key.get(1..).unwrap_or_default()])
}

/// Returns the key of event `number` that the operation has deferred. The keys are in the order of
/// the events.
pub fn deferred_event(operation: OperationId, number: u32) -> Vec<u8> {
    numbered(DEFERRED_EVENT, operation, number)
}

pub fn deferred_events() -> KeyRange {
    all(DEFERRED_EVENT)
}

/// Returns the key of a record that points to a [`deferred_event`]. That event will tell the module that this session's
/// client has acknowledged requests. With the pointer, a later acknowledgement can overwrite the event.
pub fn deferred_acknowledgement(session: SessionId) -> Vec<u8> {
    concat(DEFERRED_ACKNOWLEDGEMENT, &[&session.0])
}

/// Returns the state key for a key of the module in the staying half of a split.
pub fn staying(module_key: &[u8]) -> Vec<u8> {
    concat(STAYING, &[module_key])
}

pub fn staying_half() -> KeyRange {
    all(STAYING)
}

/// Returns the key of the mark that says that a split must take `state_key` again.
pub fn changed_key(state_key: &[u8]) -> Vec<u8> {
    concat(CHANGED_KEY, &[state_key])
}

pub fn changed_keys() -> KeyRange {
    all(CHANGED_KEY)
}

/// Returns the key under which a split's source records that it has sent this timer of the module to the target.
pub fn sent_timer(module_key: &[u8]) -> Vec<u8> {
    concat(SENT_TIMER, &[module_key])
}

pub fn sent_timers() -> KeyRange {
    all(SENT_TIMER)
}

/// Returns the key under which a split's source records that the half `side` has got a *follower* of this row. A
/// follower is data that must stay in the same half as the row (`split/followers.rs`).
pub fn followed_row(side: u8, module_key: &[u8]) -> Vec<u8> {
    concat(FOLLOWED_ROW, &[&[side], module_key])
}

pub fn followed_rows() -> KeyRange {
    all(FOLLOWED_ROW)
}
