//! Log entries. An entry is a batch of operations that share the time and a random seed.
//!
//! The encoding never changes, because every release must read old logs. New operations and fields
//! need a new [core level](crate::levels), which is the version of the replicated behaviour.
//!
//! ```text
//! entry      format u8 = 1 | time u64 (us since the Unix epoch) | seed [16] | count u32 | operations
//! operation  kind u8 | fields; integers big-endian, byte strings with a u32 length
//! ```
//!
//! `[16]` stands for 16 bytes. A client without a session may number its commands, which then form a *sequence*. The
//! operation of such a command has a prefix: `POSITION_MARKER`, and 41 bytes with its position in the sequence.
//!
//! The *generation* of a session counts its connections, so that the operations of an older connection can be refused.
//! A [`RequestId`] is the number of a command in its session, except in `Acknowledge`.

use std::collections::BTreeMap;

use quorate_protocol::v2::{ChainLink, KeyLifetime, SequencePosition};
use quorate_protocol::{CreationKey, Generation, RequestId, SessionId};

use crate::access::AccessChange;
use crate::codec::{
    DecodeError, Record, RecordReader, RecordWriter, enum_records, list_records, struct_records,
};
use crate::function::FunctionName;
use crate::limits::Limits;
use crate::module::ModuleHash;
use crate::records::{FeatureLevels, MembershipPlan};
use crate::silent_sessions::SilentSession;
use crate::split::{SplitAction, SplitOperation};

/// First byte of every entry.
pub const ENTRY_FORMAT: u8 = 1;
/// Size of a module chunk. Only the last chunk of a module is smaller.
pub const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A log entry. `core` applies its operations in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Replicated time of the leader, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// Seed for the random numbers of all operations.
    pub seed: [u8; 16],
    pub operations: Vec<Operation>,
}

/// A change of the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Creates a session. If an earlier attempt with the same creation key has created one, the client gets that one.
    CreateSession(NewSession),
    /// Continues a session over a new connection of its client.
    ContinueSession {
        session: SessionId,
    },
    /// Closes a session, because its client asked for it.
    CloseSession {
        session: SessionId,
        generation: Generation,
    },
    /// Closes a session that was silent for its timeout. Does nothing if the client has continued
    /// the session since `generation`.
    ExpireSession {
        session: SessionId,
        generation: Generation,
    },
    /// Runs a command of a client.
    Command {
        header: CommandHeader,
        payload: Vec<u8>,
    },
    /// Runs a command that has an idempotency key, unless the key has a response already.
    KeyedCommand {
        header: KeyedCommandHeader,
        payload: Vec<u8>,
    },
    /// Runs a command of a [user](crate::user), like `KeyedCommand`, but in the module's export for users.
    /// The header has no session and no client.
    UserCommand {
        header: KeyedCommandHeader,
        user: String,
        payload: Vec<u8>,
    },
    /// Runs a [correction](crate::correction), like `KeyedCommand`. Only the admin API proposes this operation. The
    /// header's client is the name of the operator, and it has no session and no position.
    OperatorCommand {
        header: KeyedCommandHeader,
        payload: Vec<u8>,
    },
    /// Confirms that the client has received the requests that the module has sent to it, up to the number `up_to`.
    /// This removes them from the session's *outbox*, where they have waited.
    Acknowledge {
        session: SessionId,
        generation: Generation,
        up_to: RequestId,
    },
    /// Abandons a command. If it was executed already, the client gets the response. If not, the
    /// command will never be executed.
    Void(CommandHeader),
    /// Fires a timer that is due. Does nothing if the timer was set to a different time since then.
    FireTimer {
        /// Encoded [`TimerEvent`](crate::keys::TimerEvent).
        name: Vec<u8>,
        due_us: u64,
    },
    /// Stores a chunk of a module's code.
    ModuleChunk {
        /// Hash of the whole module.
        hash: ModuleHash,
        /// Number of this chunk, from 0.
        number: u32,
        /// Number of chunks that the module has.
        total: u32,
        bytes: Vec<u8>,
    },
    /// Activates a module, and migrates the data if necessary.
    Activate {
        /// Module that the new one replaces. If a different one is active, nothing happens.
        expected: Option<ModuleHash>,
        hash: ModuleHash,
        /// Argument of `init` or `migrate`.
        argument: Vec<u8>,
    },
    /// Continues a migration. Does nothing if this is not the number of the next step.
    MigrationStep {
        number: u32,
    },
    /// Activates a module with a different name, without the data of the active one.
    Reinstall {
        /// Module that the new one replaces. If a different one is active, nothing happens.
        expected: ModuleHash,
        hash: ModuleHash,
        data_policy: DataPolicy,
        /// Argument of `init`.
        argument: Vec<u8>,
    },
    /// Replaces the limits.
    SetLimits(Limits),
    /// Raises the feature levels. A lower value has no effect.
    RaiseLevels(FeatureLevels),
    /// Makes the nodes compare what they have stored in a range of keys. With an empty `end`, the range has no upper
    /// bound.
    ConsistencyCheck {
        start: Vec<u8>,
        end: Vec<u8>,
    },
    /// Ends genesis, the first entries of a cluster. Clients are served from now on.
    GenesisMark {
        /// Hash of the genesis configuration, which is the same on every node.
        genesis: [u8; 32],
    },
    /// Deletes the code of a module that is not active.
    RemoveModule {
        hash: ModuleHash,
    },
    /// Replaces the membership plan. Its version must be one greater than that of the current plan.
    SetMembershipPlan(MembershipPlan),
    /// Adds keys to the list of clients, and revokes others.
    ChangeAccess(AccessChange),
    /// Refuses later commands of this entry if they would make the module's data larger. The leader
    /// puts this first while the disks are nearly full.
    RefuseGrowth,
    /// Advances the [key clock](crate::idempotency), by which idempotency keys age, and deletes some responses whose
    /// keys have expired.
    ExpireKeys {
        minutes: u32,
    },
    /// Advances the [split](crate::split) of a partition.
    Split(SplitOperation),
    /// Adds a function to the [pauses](crate::pauses).
    Pause {
        function: FunctionName,
        operator: String,
    },
    Resume {
        function: FunctionName,
    },
    /// Says that the next operation is a command whose function is paused.
    RefuseAsPaused,
    /// Records who has made the newest activation, unless that was of a different module, or has a name already.
    NameDeployer {
        hash: ModuleHash,
        operator: String,
    },
    /// Like `Activate`, but the leader describes the indexes to the new module, in place of the active module.
    ActivateDescribed {
        expected: ModuleHash,
        hash: ModuleHash,
        argument: Vec<u8>,
        description: Vec<DescriptionPart>,
    },
    /// Records that the newest activation was a deployment, unless it was of a different module. Without this mark, a
    /// return to an earlier module is a rollback. So a mark that a leader change loses brings no withdrawn module back.
    MarkDeployment {
        hash: ModuleHash,
    },
    /// Replaces the list of [silent sessions](crate::silent_sessions).
    SetSilentSessions(Vec<SilentSession>),
    /// Like `ActivateDescribed`, or like `Activate` without a description. But the converted data then waits in
    /// [`Verifying`](crate::records::MigrationPhase::Verifying), while the leader runs these invariants.
    ActivateVerified {
        expected: ModuleHash,
        hash: ModuleHash,
        argument: Vec<u8>,
        description: Option<Vec<DescriptionPart>>,
        invariants: Vec<String>,
    },
}

/// A part of the description of the indexes, which a new module gets for its preparation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescriptionPart {
    pub bytes: Vec<u8>,
    /// Prefixes of keys of the state. The part is left out if the migration has written such a key.
    pub unless_written: Vec<Vec<u8>>,
}

/// A command without its payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandHeader {
    pub session: SessionId,
    /// Generation of the connection that sent the command.
    pub generation: Generation,
    pub request: RequestId,
    /// The smallest request id that the client still waits for.
    pub lowest_pending: RequestId,
}

/// A command with an idempotency key, without its payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyedCommandHeader {
    /// Hash of the idempotency key and of the client's name.
    pub key: [u8; 16],
    /// Time for which the response is kept.
    pub lifetime: KeyLifetime,
    /// Hash of the request as the client wrote it. A command with the same key and fingerprint is a repeat.
    pub fingerprint: [u8; 16],
    /// Module that encoded the payload. If a different one is active, the command is refused.
    pub module: ModuleHash,
    /// Session that the module sees as the sender.
    pub session: Option<SessionId>,
    /// Name of the client. Empty if it has none.
    pub client: String,
    /// Set if the client numbers its commands in a sequence. The id of the sequence is hashed like `key`. The position
    /// is encoded in front of the operation, and not with the header.
    pub position: Option<SequencePosition>,
    /// Set instead of `position` for a client's command in a chain. It is hashed and encoded in the same way.
    pub link: Option<ChainLink>,
}

/// A session that a client wants to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewSession {
    /// Random id that the leader has chosen.
    pub session: SessionId,
    /// Chosen by the client, and the same in each attempt. Zeros in version 1 of the protocol.
    pub creation_key: CreationKey,
    /// BLAKE3 hash of the session's secret. Zeros in version 1 of the protocol.
    pub secret_hash: [u8; 32],
    /// Requested timeout in milliseconds. 0 means the default of the cluster.
    pub timeout_ms: u32,
    pub numbering: RequestNumbering,
    /// Names and values with which the client describes itself to the module, such as the jobs that it takes.
    pub capabilities: BTreeMap<String, String>,
}

/// Order of the request ids of a session's commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestNumbering {
    /// Any order. Used by version 1 of the protocol.
    Any,
    /// 1, 2, 3 and so on. Other ids are refused.
    Consecutive,
}

/// Treatment of existing data when a module is reinstalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataPolicy {
    /// Refuse to reinstall if the active module has data or timers.
    RequireEmpty,
    /// Delete the data and timers of the active module.
    Delete,
}

impl Entry {
    /// Returns the core level that the cluster must have before this entry is proposed.
    pub fn level(&self) -> u32 {
        self.operations.iter().map(Operation::level).max().unwrap_or(1)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = RecordWriter::new();
        out.u8(ENTRY_FORMAT).u64(self.time_us).raw(&self.seed);
        out.u32(u32::try_from(self.operations.len()).expect("a batch is limited to 1024"));
        for operation in &self.operations {
            operation.encode(&mut out);
        }
        out.finish()
    }

    /// # Errors
    /// If the entry is damaged, or needs a newer core level.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = RecordReader::new(bytes);
        let format = input.u8()?;
        if format != ENTRY_FORMAT {
            return Err(DecodeError::unknown("entry format", format));
        }
        let time_us = input.u64()?;
        let seed = input.array()?;
        let count = input.u32()?;
        let operations =
            (0..count).map(|_| Operation::decode(&mut input)).collect::<Result<_, _>>()?;
        input.finish()?;
        Ok(Self { time_us, seed, operations })
    }

    /// Returns true if an encoded entry may activate a module. Decodes only its first operation, because
    /// an operation that activates a module [must be alone](Operation::must_be_alone) in its entry.
    pub fn may_activate_module(bytes: &[u8]) -> bool {
        /// Format, time, seed and number of operations.
        const HEADER_BYTES: usize = 1 + 8 + 16 + 4;
        let operations = bytes.get(HEADER_BYTES..).unwrap_or_default();
        Operation::decode(&mut RecordReader::new(operations))
            .is_ok_and(|first| first.may_activate_module())
    }
}

impl Operation {
    pub fn may_activate_module(&self) -> bool {
        // `Expect` makes an empty cluster the target of a split, which activates the module of the split's source.
        matches!(
            self,
            Self::Activate { .. }
                | Self::ActivateDescribed { .. }
                | Self::ActivateVerified { .. }
                | Self::MigrationStep { .. }
                | Self::Reinstall { .. }
                | Self::Split(SplitOperation { action: SplitAction::Expect(_), .. })
        )
    }

    /// Returns the core level that introduced the operation. A node that does not support this level
    /// stops when it finds the operation in its log.
    pub fn level(&self) -> u32 {
        match self {
            Self::CreateSession(_)
            | Self::ContinueSession { .. }
            | Self::CloseSession { .. }
            | Self::ExpireSession { .. }
            | Self::Command { .. }
            | Self::Acknowledge { .. }
            | Self::Void(_)
            | Self::FireTimer { .. }
            | Self::ModuleChunk { .. }
            | Self::Activate { .. }
            | Self::MigrationStep { .. }
            | Self::Reinstall { .. }
            | Self::SetLimits(_)
            | Self::RaiseLevels(_)
            | Self::ConsistencyCheck { .. }
            | Self::GenesisMark { .. }
            | Self::RemoveModule { .. } => 1,
            Self::SetMembershipPlan(_) | Self::RefuseGrowth => 2,
            _ if self.link().is_some() => crate::levels::CHAINS,
            // A command with a position in a sequence needs a higher level than the same command without one.
            _ if self.position().is_some() => crate::levels::SEQUENCES,
            Self::ChangeAccess(_) => crate::levels::ACCESS,
            Self::KeyedCommand { .. } => 3,
            Self::ExpireKeys { .. } => crate::levels::KEY_CLOCK,
            Self::UserCommand { .. } => crate::levels::USERS,
            Self::OperatorCommand { .. } => crate::levels::CORRECTIONS,
            Self::Split(split) => split.action.level(),
            Self::Pause { .. } | Self::Resume { .. } | Self::RefuseAsPaused => {
                crate::levels::PAUSES
            }
            Self::NameDeployer { .. } => crate::levels::DEPLOYERS,
            Self::ActivateDescribed { .. } => crate::levels::VALID_INDEXES,
            Self::MarkDeployment { .. } => crate::levels::DEPLOYMENT_MARKS,
            Self::SetSilentSessions(_) => crate::levels::SILENT_SESSIONS,
            Self::ActivateVerified { .. } => crate::levels::VERIFICATION,
        }
    }

    fn position(&self) -> Option<SequencePosition> {
        match self {
            Self::KeyedCommand { header, .. } | Self::UserCommand { header, .. } => header.position,
            _ => None,
        }
    }

    fn link(&self) -> Option<ChainLink> {
        match self {
            Self::KeyedCommand { header, .. } => header.link,
            _ => None,
        }
    }

    /// Returns the microseconds by which the operation advances the replicated time, unless it runs several hooks.
    pub fn duration_us(&self) -> u64 {
        match self {
            Self::Command { payload, .. } | Self::KeyedCommand { payload, .. } => {
                1 + quorate_layout::calls::handlers_max(payload)
            }
            _ => 1,
        }
    }

    /// Returns true if the operation must be the only one of its entry. Such an operation was decided on the state
    /// before the entry, which other operations could change. So it is refused if it is not alone.
    pub fn must_be_alone(&self) -> bool {
        matches!(
            self,
            Self::Activate { .. }
                | Self::ActivateDescribed { .. }
                | Self::ActivateVerified { .. }
                | Self::MigrationStep { .. }
                | Self::Reinstall { .. }
                | Self::SetLimits(_)
                | Self::RaiseLevels(_)
                | Self::ConsistencyCheck { .. }
                | Self::GenesisMark { .. }
                | Self::RemoveModule { .. }
                | Self::Split(_)
        )
    }

    /// Returns an upper bound of the encoded size, in bytes.
    pub fn bytes_bound(&self) -> usize {
        /// Upper bound for the fields of fixed size, in any operation.
        const FIXED: usize = 256;
        /// Upper bound for one member of a membership plan.
        const PLANNED_MEMBER_BYTES: usize = 64;
        const SILENT_SESSION_BYTES: usize = 32;
        FIXED
            + match self {
                Self::CreateSession(NewSession { capabilities, .. }) => {
                    // The key and the value each have a length of 4 bytes.
                    capabilities.iter().map(|(key, value)| key.len() + value.len() + 8).sum()
                }
                Self::Command { payload, .. }
                | Self::KeyedCommand { payload, .. }
                | Self::OperatorCommand { payload, .. } => payload.len(),
                Self::UserCommand { user, payload, .. } => user.len() + payload.len(),
                Self::FireTimer { name, .. } => name.len(),
                Self::ModuleChunk { bytes, .. } => bytes.len(),
                Self::Activate { argument, .. } | Self::Reinstall { argument, .. } => {
                    argument.len()
                }
                Self::ActivateDescribed { argument, description, .. } => {
                    argument.len() + description.to_bytes().len()
                }
                Self::ActivateVerified { argument, description, invariants, .. } => {
                    argument.len() + description.to_bytes().len() + invariants.to_bytes().len()
                }
                Self::ConsistencyCheck { start, end } => start.len() + end.len(),
                Self::SetMembershipPlan(plan) => plan.members.len() * PLANNED_MEMBER_BYTES,
                Self::ChangeAccess(change) => change.to_bytes().len(),
                Self::Split(split) => split.to_bytes().len(),
                Self::Pause { function, operator } => function.name.len() + operator.len(),
                Self::Resume { function } => function.name.len(),
                Self::NameDeployer { operator, .. } => operator.len(),
                Self::SetSilentSessions(sessions) => sessions.len() * SILENT_SESSION_BYTES,
                _ => 0,
            }
    }
}

/// This byte, in place of an operation's kind, announces a position in a sequence. The operation follows the position.
const POSITION_MARKER: u8 = 25;
/// This kind stands for a link of a chain, followed by the fields of a `KeyedCommand`.
const CHAINED_COMMAND: u8 = 34;

impl Record for Operation {
    fn encode(&self, out: &mut RecordWriter) {
        if let Self::KeyedCommand { header, payload } = self
            && let Some(link) = header.link
        {
            Record::encode(&link, out.u8(CHAINED_COMMAND));
            header.encode(out);
            return payload.encode(out);
        }
        if let Some(position) = self.position() {
            out.u8(POSITION_MARKER).raw(&position.to_bytes());
        }
        self.encode_fields(out);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let kind = input.u8()?;
        if kind == CHAINED_COMMAND {
            let link = Some(Record::decode(input)?);
            let header = KeyedCommandHeader { link, ..Record::decode(input)? };
            return Ok(Self::KeyedCommand { header, payload: Record::decode(input)? });
        }
        if kind != POSITION_MARKER {
            return Self::decode_fields(kind, input);
        }
        let bytes = input.array()?;
        let position = SequencePosition::from_bytes(&bytes)
            .ok_or_else(|| DecodeError::unknown("flags of a position", bytes[0]))?;
        let kind = input.u8()?;
        let mut operation = Self::decode_fields(kind, input)?;
        let (Self::KeyedCommand { header, .. } | Self::UserCommand { header, .. }) = &mut operation
        else {
            return Err(DecodeError::unknown("operation with a position", kind));
        };
        header.position = Some(position);
        Ok(operation)
    }
}

/// Defines `encode_fields` and `decode_fields`. Each line has the byte for the kind of an operation, its variant, and
/// its fields in the order of their encoding.
macro_rules! operation_records {
    ($($number:literal $variant:ident $(($inner:ident))? $({ $($field:ident),* })?)*) => {
        const _: () = assert!($($number != POSITION_MARKER && $number != CHAINED_COMMAND)&&*);

        impl Operation {
            fn encode_fields(&self, out: &mut RecordWriter) {
                match self {
                    $(Self::$variant $(($inner))? $({ $($field),* })? => {
                        out.u8($number);
                        $($inner.encode(out);)?
                        $($($field.encode(out);)*)?
                    })*
                }
            }

            fn decode_fields(kind: u8, input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
                Ok(match kind {
                    $($number => {
                        $(let $inner = Record::decode(input)?;)?
                        $($(let $field = Record::decode(input)?;)*)?
                        Self::$variant $(($inner))? $({ $($field),* })?
                    })*
                    other => return Err(DecodeError::unknown("operation", other)),
                })
            }
        }
    };
}

operation_records! {
    1 CreateSession(new)
    2 ContinueSession { session }
    3 CloseSession { session, generation }
    4 ExpireSession { session, generation }
    5 Command { header, payload }
    6 Acknowledge { session, generation, up_to }
    7 Void(header)
    8 FireTimer { name, due_us }
    9 ModuleChunk { hash, number, total, bytes }
    10 Activate { expected, hash, argument }
    11 SetLimits(limits)
    12 RaiseLevels(levels)
    13 ConsistencyCheck { start, end }
    14 GenesisMark { genesis }
    15 RemoveModule { hash }
    16 SetMembershipPlan(plan)
    17 KeyedCommand { header, payload }
    20 MigrationStep { number }
    21 Reinstall { expected, hash, data_policy, argument }
    22 RefuseGrowth
    23 ExpireKeys { minutes }
    24 UserCommand { header, user, payload }
    26 ChangeAccess(change)
    27 OperatorCommand { header, payload }
    28 Split(split)
    29 Pause { function, operator }
    30 Resume { function }
    31 RefuseAsPaused
    32 NameDeployer { hash, operator }
    33 ActivateDescribed { expected, hash, argument, description }
    35 MarkDeployment { hash }
    36 SetSilentSessions(sessions)
    37 ActivateVerified { expected, hash, argument, description, invariants }
}

// Each struct is encoded as its listed fields, in order. A field after a semicolon is left out: `Operation` encodes
// `position` and `link` itself.
struct_records! {
    CommandHeader { session, generation, request, lowest_pending }
    KeyedCommandHeader { key, lifetime, fingerprint, module, session, client; position, link }
    ChainLink { chain, number, batch, begins_batch }
    NewSession { session, creation_key, secret_hash, timeout_ms, numbering, capabilities }
    DescriptionPart { bytes, unless_written }
}

list_records! { DescriptionPart }

/// A flag, and the parts if there is a description.
impl Record for Option<Vec<DescriptionPart>> {
    fn encode(&self, out: &mut RecordWriter) {
        self.is_some().encode(out);
        if let Some(parts) = self {
            parts.encode(out);
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        if bool::decode(input)? { Ok(Some(Record::decode(input)?)) } else { Ok(None) }
    }
}

enum_records! {
    RequestNumbering, "request numbering" { Any = 1, Consecutive = 2 }
    DataPolicy, "data policy" { RequireEmpty = 1, Delete = 2 }
}
