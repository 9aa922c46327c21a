//! Records of the replicated state. Their encodings never change.
//!
//! The file begins with the functions that read a record. Then come the records of the cluster, of sessions, of timers
//! and of modules. At its end is [`NotActivated`], the reason why an activation has failed.

use std::collections::BTreeMap;

use quorate_layout::names::CLIENT_CAPABILITY;
use quorate_protocol::{CreationKey, Generation, RequestId};

pub use crate::codec::Record;
use crate::codec::{DecodeError, RecordReader, RecordWriter, enum_records, struct_records};
use crate::context::OperationId;
use crate::entry::RequestNumbering;
use crate::module::{Manifest, ModuleHash, ModuleRejection};
use crate::result::Response;
use crate::state::{Fault, KeyRange, Order, StateView, Visit};

pub use migration::{
    DeferredEffects, DeferredEvent, FilledCollections, Migration, MigrationDirection,
    MigrationPhase, SessionReplay, UndoValue,
};

mod migration;

/// Reads the record with this key.
///
/// # Errors
/// If the state cannot be read, or if the record is damaged.
pub fn read<R: Record>(state: &dyn StateView, key: &[u8]) -> Result<Option<R>, Fault> {
    state.get(key)?.map(|value| decode(key, &value)).transpose()
}

/// Decodes the record with this key.
pub(crate) fn decode<R: Record>(key: &[u8], value: &[u8]) -> Result<R, Fault> {
    R::from_bytes(value).map_err(|error| undecodable(key, &error))
}

pub(crate) fn undecodable(key: &[u8], error: &DecodeError) -> Fault {
    Fault::new(format!("the record with key {key:02x?} cannot be decoded: {error}"))
}

/// Calls `visit` for the records of a range, in ascending order, until it returns [`Visit::Stop`].
/// `visit` gets the decoded key, the record, and its size in bytes.
pub(crate) fn scan<K, R: Record>(
    state: &dyn StateView,
    (start, end): KeyRange,
    decode_key: impl Fn(&[u8]) -> Option<K>,
    mut visit: impl FnMut(K, R, usize) -> Visit,
) -> Result<(), Fault> {
    let decode_both = |key: &[u8], value: &[u8]| -> Result<(K, R), Fault> {
        let malformed = || Fault::new(format!("the key {key:02x?} is malformed"));
        let decoded_key = decode_key(key).ok_or_else(malformed)?;
        Ok((decoded_key, decode(key, value)?))
    };
    let mut result = Ok(());
    state.scan(&start, Some(&end), Order::Ascending, &mut |key, value| {
        let decoded = decode_both(key, value);
        match decoded {
            Ok((key, record)) => visit(key, record, value.len()),
            Err(fault) => {
                result = Err(fault);
                Visit::Stop
            }
        }
    })?;
    result
}

/// Metadata of the state. Every entry changes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateMeta {
    /// Replicated time of the last entry, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// Rolling hash of all entries and of their results and writes.
    pub hash: [u8; 32],
    /// Number of sessions.
    pub sessions: u64,
    /// Number of hooks that failed since genesis. A *hook* is a call that tells the module about an event, such as a
    /// timer.
    pub hook_failures: u64,
}

/// Versions of replicated behaviour. All nodes must support the levels of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeatureLevels {
    /// Behaviour of `core`, and the encoding of operations.
    pub core: u32,
    /// Configuration, cost table and limits of the WebAssembly engine.
    pub engine: u32,
}

impl Default for FeatureLevels {
    /// Returns the levels of a cluster that never raised them. Every release must return the same.
    fn default() -> Self {
        Self { core: 1, engine: 1 }
    }
}

/// The members that the cluster should have. The leader changes the members of the Raft group, step
/// by step, until they match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipPlan {
    /// Grows by one with each change. So a change that is based on an outdated plan can be recognised and refused.
    pub version: u64,
    /// Random id of the cluster. If it differs from the id of the node's own cluster, the data was restored into a new
    /// cluster, and the old sessions must end.
    pub cluster: [u8; 16],
    /// The lowest id that has not been given out. Ids are never used again.
    pub next_node: u64,
    /// All nodes that should be members, by id. Includes the ids that are reserved for open seats.
    pub members: BTreeMap<u64, PlannedMember>,
}

impl MembershipPlan {
    /// Returns the plan of a cluster whose members have never changed.
    pub fn first<'a>(cluster: [u8; 16], nodes: impl IntoIterator<Item = &'a u64>) -> Self {
        let members: BTreeMap<_, _> =
            nodes.into_iter().map(|node| (*node, PlannedMember::FOUNDER)).collect();
        let next_node = members.last_key_value().map_or(1, |(last, _)| last + 1);
        Self { version: 1, cluster, next_node, members }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedMember {
    /// [`SEAT_KEY`](crate::seat::SEAT_KEY) for a node that has taken a seat, and zeros for one that formed the cluster.
    /// Any other value is the key of a join token, which releases up to 0.1.6 issued. No node can join with it.
    pub join_key: [u8; 32],
    /// The node may join until this time, in microseconds since the Unix epoch.
    pub join_until_us: u64,
    /// Node that leaves as soon as this one can vote. 0 if there is none.
    pub replaces: u64,
}

impl PlannedMember {
    /// A node that formed the cluster.
    pub const FOUNDER: Self = Self { join_key: [0; 32], join_until_us: 0, replaces: 0 };
}

/// A u32 count, and the members with their ids.
impl Record for BTreeMap<u64, PlannedMember> {
    fn encode(&self, out: &mut RecordWriter) {
        out.u32(u32::try_from(self.len()).expect("a cluster has few nodes"));
        for (node, member) in self {
            node.encode(out);
            member.encode(out);
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let count = input.u32()?;
        (0..count).map(|_| Ok((input.u64()?, PlannedMember::decode(input)?))).collect()
    }
}

/// Options with which a session was created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionProfile {
    /// Replicated time at which the session was created.
    pub created_us: u64,
    /// Timeout in milliseconds, within the limits of the cluster.
    pub timeout_ms: u32,
    /// Chosen by the client, so that a repeated attempt to create the session finds this one. Zeros if there is none.
    pub creation_key: CreationKey,
    /// Hash of the secret with which the client continues the session over a new connection. Zeros if there is none.
    pub secret_hash: [u8; 32],
    /// Capabilities that the client declared.
    pub capabilities: BTreeMap<String, String>,
}

impl SessionProfile {
    /// Returns the name of the client to which the session belongs. `None` if the client was not authenticated.
    pub fn client(&self) -> Option<&str> {
        self.capabilities.get(CLIENT_CAPABILITY).map(String::as_str)
    }
}

/// Request ids and counters of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionProgress {
    /// Says whether the ids of the session's commands must be consecutive, or may come in any order.
    pub numbering: RequestNumbering,
    /// Generation of the newest connection.
    pub generation: Generation,
    /// The largest command id that was executed or *voided*. A client voids an id so that its command can no longer
    /// run.
    pub last_executed: RequestId,
    /// The smallest command id that the client may still wait for. Smaller ids have no cached
    /// response.
    pub lowest_pending: RequestId,
    /// Number of cached responses.
    pub cached_responses: u32,
    /// Bytes of the cached responses.
    pub cached_bytes: u64,
    /// Id of the newest request to the client.
    pub last_request: RequestId,
    /// Number of requests in the *outbox*: those from the module that the client has not acknowledged.
    pub outbox: u32,
    /// Bytes of the requests in the outbox.
    pub outbox_bytes: u64,
}

impl SessionProgress {
    /// Returns the progress of a new session.
    pub fn new(numbering: RequestNumbering) -> Self {
        Self {
            numbering,
            generation: Generation(1),
            last_executed: RequestId(0),
            lowest_pending: RequestId(0),
            cached_responses: 0,
            cached_bytes: 0,
            last_request: RequestId(0),
            outbox: 0,
            outbox_bytes: 0,
        }
    }

    /// Returns true if the client has sent a command or acknowledged a request.
    pub fn is_used(&self) -> bool {
        self.last_executed.0 > 0 || self.first_unacknowledged().0 > 1
    }

    /// Returns the id of the oldest request in the outbox. If the outbox is empty, returns the id
    /// of the next request.
    pub fn first_unacknowledged(&self) -> RequestId {
        RequestId(self.last_request.0 + 1 - u64::from(self.outbox))
    }
}

/// Returns the first half of the BLAKE3 hash.
pub fn half_hash(bytes: &[u8]) -> [u8; 16] {
    let hash = blake3::hash(bytes);
    *hash.as_bytes().first_chunk().expect("the hash has 32 bytes")
}

/// Response to a command, in case the client sends the command again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedResponse {
    /// [`half_hash`] of the command's payload. Zeros for a voided id. For a command without a session, this is instead
    /// the hash of the request as the client wrote it, such as the JSON of an HTTP call. From the level
    /// [`REPEATS_BY_MEANING`](crate::levels::REPEATS_BY_MEANING) on, its second half may be a hash of the payload.
    pub payload_hash: [u8; 16],
    /// Log index at which the command was executed.
    pub index: u64,
    pub response: Response,
}

/// Response to a command without a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyedResponse {
    pub cached: CachedResponse,
    /// The command's payload, if it is kept for the comparison with a repeat.
    pub payload: Option<Vec<u8>>,
}

/// The payload is left out if there is none, as in all records below the level `REPEATS_BY_MEANING`.
impl Record for KeyedResponse {
    fn encode(&self, out: &mut RecordWriter) {
        self.cached.encode(out);
        if let Some(payload) = &self.payload {
            out.bytes(payload);
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let cached = Record::decode(input)?;
        let rest = input.rest();
        let payload = if rest.is_empty() { None } else { Some(Record::from_bytes(rest)?) };
        Ok(Self { cached, payload })
    }
}

/// Responses to the commands of one session in one log entry, by request id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedResponses(pub Vec<(RequestId, CachedResponse)>);

/// The log index, a u32 count, and the other fields of each response.
impl Record for SharedResponses {
    fn encode(&self, out: &mut RecordWriter) {
        out.u64(self.0.first().map_or(0, |(_, cached)| cached.index));
        out.u32(u32::try_from(self.0.len()).expect("an entry has few commands"));
        for (request, cached) in &self.0 {
            request.encode(out);
            out.raw(&cached.payload_hash);
            cached.response.encode(out);
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let index = input.u64()?;
        let count = input.u32()?;
        let responses = (0..count).map(|_| {
            let request = Record::decode(input)?;
            let payload_hash = input.array()?;
            let response = Record::decode(input)?;
            Ok((request, CachedResponse { payload_hash, index, response }))
        });
        responses.collect::<Result<_, _>>().map(Self)
    }
}

/// The request ids and sizes in [`SharedResponses`]. Does not copy the responses.
pub(crate) struct ResponseSizes(pub(crate) Vec<(RequestId, u64)>);

impl ResponseSizes {
    pub(crate) fn decode(value: &[u8]) -> Result<Self, DecodeError> {
        let mut input = RecordReader::new(value);
        let _index = input.u64()?;
        let count = input.u32()?;
        let sizes = (0..count).map(|_| {
            let request = Record::decode(&mut input)?;
            let _payload_hash = input.array::<16>()?;
            Ok((request, Response::skip(&mut input)?))
        });
        sizes.collect::<Result<_, _>>().map(Self)
    }
}

/// Request to a client that it has not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxEntry {
    /// Replicated time at which the module sent the request.
    pub created_us: u64,
    pub payload: PayloadId,
    /// Length of the payload.
    pub bytes: u32,
}

/// Names the payload of a request. Requests to several sessions share one payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PayloadId {
    /// Operation that sent the request.
    pub operation: OperationId,
    /// Number of the request within the operation.
    pub number: u32,
}

/// Number of outboxes that share a payload. Only stored if there is more than one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PayloadReferences(pub u32);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timer {
    /// Replicated time at which the timer fires, in microseconds.
    pub due_us: u64,
    /// Time for which the module has set the timer. If the module fails when the timer fires, `due_us` moves to the
    /// time of the retry, and this time stays.
    pub first_due_us: u64,
    /// Data that the module gets when the timer fires.
    pub payload: Vec<u8>,
}

impl Timer {
    /// The longest pause before a timer at which the module has failed fires again, in microseconds.
    pub const RETRY_PAUSE_MAX_US: u64 = 60_000_000;
}

impl Record for Timer {
    fn encode(&self, out: &mut RecordWriter) {
        out.u64(self.due_us).u64(self.first_due_us).raw(&self.payload);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            due_us: input.u64()?,
            first_due_us: input.u64()?,
            payload: input.rest().to_vec(),
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveModule {
    pub hash: ModuleHash,
    /// Log index of the activation.
    pub index: u64,
    pub manifest: Manifest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActivationKind {
    /// First module of the cluster.
    Install,
    /// Replaced another version, and kept its data.
    Change,
    /// Replaced another module, and deleted its data.
    Reinstall,
}

/// Activation of a module in the past.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activation {
    pub hash: ModuleHash,
    /// Replicated time, in microseconds since the Unix epoch.
    pub time_us: u64,
    pub kind: ActivationKind,
    /// Module that was active before.
    pub replaced: Option<ModuleHash>,
    pub manifest: Manifest,
}

/// A module whose code is stored, or is being uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleRecord {
    /// Number of chunks that the module has.
    pub total: u32,
    /// Number of stored chunks.
    pub present: u32,
    /// Bytes of the stored chunks.
    pub bytes: u64,
}

struct_records! {
    StateMeta { time_us, hash, sessions, hook_failures }
    FeatureLevels { core, engine }
    MembershipPlan { version, cluster, next_node, members }
    PlannedMember { join_key, join_until_us, replaces }
    SessionProfile { created_us, timeout_ms, creation_key, secret_hash, capabilities }
    SessionProgress {
        numbering, generation, last_executed, lowest_pending, cached_responses, cached_bytes,
        last_request, outbox, outbox_bytes
    }
    CachedResponse { payload_hash, index, response }
    OutboxEntry { created_us, payload, bytes }
    PayloadId { operation, number }
    OperationId { index, position }
    PayloadReferences { 0 }
    ActiveModule { hash, index, manifest }
    Activation { hash, time_us, kind, replaced, manifest }
    Manifest { name, version, state_version, migrates_from, migrates_down_to, codec }
    ModuleRecord { total, present, bytes }
}

enum_records! {
    ActivationKind, "kind of activation" { Install = 1, Change = 2, Reinstall = 3 }
}

/// Reason why a module was not activated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotActivated {
    /// The active module is not the one that was to be replaced.
    NotExpected,
    /// Chunks of the module are missing or damaged.
    Incomplete,
    /// The admission rules refuse the module.
    Rejected(ModuleRejection),
    /// The module's name differs from that of the active module.
    OtherName,
    /// Neither module can migrate between these state versions.
    NoMigration { from: u32, to: u32 },
    /// `init` or `migrate` failed. The data is unchanged.
    Failed(Response),
    /// The active module has data, which must not be deleted.
    NotEmpty,
    /// The active module has too much data to delete it in one entry.
    DataTooLarge {
        /// Number of keys and timers that one entry can delete.
        keys_max: u64,
    },
}

impl NotActivated {
    /// Returns a stable name, which is part of the replicated state.
    pub fn slug(&self) -> &'static str {
        match self {
            Self::NotExpected => "module-not-expected",
            Self::Incomplete => "module-incomplete",
            Self::Rejected(rejection) => rejection.code,
            Self::OtherName => "module-name",
            Self::NoMigration { .. } => "module-state-version",
            Self::Failed(_) => "module-migration-failed",
            Self::NotEmpty => "module-not-empty",
            Self::DataTooLarge { .. } => "module-data-too-large",
        }
    }

    /// Returns a description for operators, on one line. In it, `hook` names the code that
    /// has failed, such as `quorate_init` or "the module".
    pub fn explain(&self, hook: &str) -> String {
        match self {
            Self::NotExpected => "another module is active by now".to_owned(),
            Self::Incomplete => "parts of the module are missing or damaged".to_owned(),
            Self::Rejected(ModuleRejection { code, detail }) => format!("{detail} ({code})"),
            Self::OtherName => "it has another name than the active module".to_owned(),
            Self::NoMigration { from, to } => {
                format!("no migration leads from state version {from} to {to}")
            }
            Self::NotEmpty => "the active module has data or timers".to_owned(),
            Self::DataTooLarge { keys_max } => {
                format!("the active module has more than {keys_max} keys and timers")
            }
            Self::Failed(Response::Trapped(trap)) => format!("{hook} trapped: {}", trap.slug()),
            Self::Failed(Response::ApplicationError { code, payload }) => {
                let text = String::from_utf8_lossy(payload);
                let text: String = text.escape_debug().take(EXPLAINED_CHARS_MAX).collect();
                format!("{hook} answered error {code}: {text}")
            }
            Self::Failed(Response::Success(_) | Response::Void) => format!("{hook} failed"),
        }
    }
}

/// Number of characters of a module's own error that [`NotActivated::explain`] shows.
const EXPLAINED_CHARS_MAX: usize = 500;
