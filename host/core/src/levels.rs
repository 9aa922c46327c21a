//! Core levels: the versions of replicated behaviour.
//!
//! The same log must give the same state in every release. So a release may add an operation, or apply one differently,
//! only from a new level on. A cluster raises its level with a log entry, when all its members support the new one. The
//! constants are named after features, so several of them can have the same level.
//!
//! | level | adds |
//! |---|---|
//! | 1 | the behaviour of release 0.1.0; see [`FIRST`] |
//! | 2 | membership plans, `RefuseGrowth`, and events that are repeated if the module fails |
//! | 3 | commands with an idempotency key; one record for the responses of a session in an entry |
//! | 4 | idempotency keys that no clock jump expires, and a limit for their responses; see [`KEY_CLOCK`] |
//! | 5 | a new module prepares the data, and learns of the existing sessions; see [`PREPARATION`] |
//! | 6 | commands of users; see [`USERS`] |
//! | 7 | sequences of commands, and idempotency keys that are filed by the minute; see [`SEQUENCES`] |
//! | | the list of clients; see [`ACCESS`] |
//! | | certificates for seats |
//! | 8 | a migration can say that it has changed nothing; see [`EMPTY_MIGRATIONS`] |
//! | | a repeat whose response has expired is refused; see [`SEQUENCE_MEMORY`] |
//! | | corrections by operators; see [`CORRECTIONS`] |
//! | | splits of a partition; see [`SPLITS`] |
//! | 9 | paused functions; see [`PAUSES`] |
//! | | the names of those who deploy; see [`DEPLOYERS`] |
//! | | request ids between nodes |
//! | | steps that end by their work; see [`STEPS`] |
//! | | the leader says which indexes are valid; see [`VALID_INDEXES`] |
//! | | a module can ask whether a session lives; see [`LIVE_SESSIONS`] |
//! | | chains of commands; see [`CHAINS`] |
//! | | an activation is remembered while a request of its module waits; see [`KEPT_SENDERS`] |
//! | | the addresses of a new partition can change; see [`ANNOUNCEMENTS`] |
//! | 10 | modules with larger functions and a larger stack |
//! | | a module can ask for a new instance |
//! | | a deployment of an earlier module differs from a rollback; see [`DEPLOYMENT_MARKS`] |
//! | | a session reuses the keys of its responses; see [`RESPONSE_SLOTS`] |
//! | 11 | each command, timer and hook has a time of its own; see [`DISTINCT_TIMES`] |
//! | | a failed hook for an acknowledgement is repeated; see [`REPEATED_ACKNOWLEDGEMENTS`] |
//! | | each idempotency key of a caller lasts an hour; see [`LONG_OWN_KEYS`] |
//! | | no command sees what another has left in the module's variables; see [`RESET_VARIABLES`] |
//! | | an operation can ask whether it should yield |
//! | | a migration keeps no undo values for a collection that was empty; see [`FILLED_COLLECTIONS`] |
//! | 12 | each call starts from the module's initial memory; see [`ISOLATION`] |
//! | | a repeat is recognised in any spelling; see [`REPEATS_BY_MEANING`] |
//! | | the silence of a session counts across changes of the leader; see [`SILENT_SESSIONS`] |
//! | | a conversion waits until the leader has run the invariants; see [`VERIFICATION`] |
//! | | a leader tells its read index and its time in one call; see [`TIMED_READS`] |

/// Level of release 0.1.0. It differs from the next level in these rules:
///
/// - A timer is stored under the key that the module chose. From level 2 on, a byte for the kind of timer comes first,
///   and the timer also stores the time at which it was first due.
/// - An event at which the module fails, such as a timer that fires, is not repeated.
/// - Only the bytes of the data count against the limits of an operation. From level 2 on, each write, and each
///   receiver of a request from the module, adds a fixed overhead (`RECORD_BYTES` in `context.rs`).
/// - Deleting the module's requests to a client, as at the end of a session, is free. From level 2 on, it counts
///   against the limit on the work of one log entry (`apply/budget.rs`).
/// - A session can be created again after its client has used it.
pub const FIRST: u32 = 1;

/// Level that is supported by every release that can share a cluster with this release. A node does not serve beside a
/// member below this level, and a new leader raises the cluster to it before it serves clients.
pub const COMMON: u32 = 11;

/// The first release with the level [`COMMON`].
pub const COMMON_RELEASE: &str = "0.2.0";

/// Level that adds these rules for commands with an idempotency key:
///
/// - Keys age by the minutes that leaders measure and report with `ExpireKeys`. Before, they aged by the timestamps of
///   the log entries, so one jump of the clock could expire them all.
/// - The stored responses have a limit. They also count as new data for `RefuseGrowth`, the operation that keeps
///   commands from adding data while the disks are nearly full.
/// - A long application error is cut, and keeps its code.
///
/// From this level on, a command that is refused because of `RefuseGrowth` also gets a result that names this cause.
/// That includes the commands of sessions.
pub const KEY_CLOCK: u32 = 4;

/// Level that adds these rules for a change of the module:
///
/// - The new module prepares the data (fills its indexes) before it becomes active, if it has the export for that. It
///   can then ask for the existing sessions.
/// - After a reinstallation, which replaces the module by one that does not know its data, the module gets each
///   existing session as a new one.
pub const PREPARATION: u32 = 5;

/// Level that adds the operation `UserCommand`. Nodes also forward the queries of users only at this level.
pub const USERS: u32 = 6;

/// Level that adds the operation `ChangeAccess`.
pub const ACCESS: u32 = 7;

/// Level that adds these rules for commands without a session:
///
/// - A client can number its commands, so that they run in order. These commands form a *sequence*.
/// - A response is stored under the minute in which its command ran, and expires a minute after its lifetime of five
///   minutes or an hour. The responses from before this level stay where they are.
pub const SEQUENCES: u32 = 7;

/// Level from which a migration can say that it has left the data as it is. The new module then learns which indexes
/// the old one has kept up to date, and need not fill them again. After any other migration, it gets no such list.
pub const EMPTY_MIGRATIONS: u32 = 8;

/// Level from which a repeated command of a sequence is refused if its response has expired. Before, it would run a
/// second time. For this, the cluster remembers the numbers of a sequence for longer than the responses.
pub const SEQUENCE_MEMORY: u32 = 8;

/// Level that adds the operation `OperatorCommand`.
pub const CORRECTIONS: u32 = 8;

/// Level that adds the operation `Split`.
pub const SPLITS: u32 = 8;

/// Level that adds the operations `Pause`, `Resume` and `RefuseAsPaused`.
pub const PAUSES: u32 = 9;

/// Level that adds the operation `NameDeployer`.
pub const DEPLOYERS: u32 = 9;

/// Level that adds the operation `ActivateDescribed`.
pub const VALID_INDEXES: u32 = 9;

/// Level from which a [step](crate::step) has higher limits than a command, and can ask when it should end.
pub const STEPS: u32 = 9;

/// Level that adds these rules for sessions:
///
/// - A module can ask whether a session lives.
/// - A session stays if the new module fails at it after an upgrade or rollback. The module is then told of it again.
/// - A reinstall ends each session that has got a request.
pub const LIVE_SESSIONS: u32 = 9;

/// Level from which an activation is not forgotten while a request that its module has sent is waiting.
pub const KEPT_SENDERS: u32 = 9;

/// Level from which a command with an idempotency key can have a [`ChainLink`](quorate_protocol::v2::ChainLink).
pub const CHAINS: u32 = 9;

/// Level that adds the action `Announce` of a split.
pub const ANNOUNCEMENTS: u32 = 9;

/// Level that adds the operation `MarkDeployment`.
pub const DEPLOYMENT_MARKS: u32 = 10;

/// Level from which the responses of a session take its lowest free key, and not a new key for each entry.
pub const RESPONSE_SLOTS: u32 = 10;

/// Level from which each operation of an entry but a chunk, and each further command, timer or hook that one runs,
/// advances the replicated time by a microsecond. A batch of messages also leaves a microsecond for each handler.
pub const DISTINCT_TIMES: u32 = 11;

/// Level from which a timer repeats the hook for an acknowledgement, if the module has failed at it.
pub const REPEATED_ACKNOWLEDGEMENTS: u32 = 11;

/// Level from which all members keep a caller's own idempotency key for an hour, even if it begins with `quorate-`.
pub const LONG_OWN_KEYS: u32 = 11;

/// Level from which an instance ends with a call that has changed the variables which its module lists.
pub const RESET_VARIABLES: u32 = 11;

/// Level from which a migration records [the empty collections that it fills](crate::records::FilledCollections).
pub const FILLED_COLLECTIONS: u32 = 11;

/// Level that adds these rules for the calls of a module:
///
/// - Each call starts from the module's initial memory, so a call that traps is not repeated in a new instance.
/// - A call that traps pays for at least the fuel that it was granted, because its counter may be out of date.
/// - All members admit a module that relies on this, or that sets checkpoints in its memory.
pub const ISOLATION: u32 = 12;

/// Level from which a command with a used idempotency key is a repeat if it means the same as the first one, even with
/// a different fingerprint. For this, a [response](crate::records::KeyedResponse) is stored with its command.
pub const REPEATS_BY_MEANING: u32 = 12;

/// Level that adds the operation `SetSilentSessions`.
pub const SILENT_SESSIONS: u32 = 12;

/// Level that adds the operation `ActivateVerified`, and the phase `Verifying` of a migration.
pub const VERIFICATION: u32 = 12;

/// Level from which all members know the call that returns the read index together with the time.
pub const TIMED_READS: u32 = 12;

/// Newest level that this release supports.
pub const NEWEST: u32 = 12;
