//! Splits: how the partition `p of n` of a running service becomes `p of 2n` and `p+n of 2n`. This file has the types,
//! and the functions that read them from the state. ARCHITECTURE.md ("How a split works") has the whole picture.
//!
//! The running cluster is the *source*, and the new, empty cluster is its *target*. Both halves of the data are built
//! from nothing while the service runs. The source builds its *staying half* in a hidden range of its state. The target
//! builds the *moving half* as its real data.
//!
//! Each *step* of the source reads some keys, and leaves a *parcel*, which the CLI carries to the target. The first
//! steps make one *pass* over all keys. If a key changes after a step has taken it, a later step takes it again.
//!
//! When few changed keys are left, the source *freezes*: commands wait, so that the steps can catch up. Each freeze
//! begins an *attempt*. A successful attempt ends with the *switch*, after which each cluster serves its half.
//! Otherwise the source *thaws*, and serves all its data as before.
//!
//! # Invariants
//!
//! - Until a source switches, the split changes no data that its module sees, except through the hooks for ended
//!   sessions. Undoing only deletes.
//! - When a source is ready and its target has its last parcel, each row, timer and job is in exactly one half,
//!   unless it is shared. No message waits in the source.
//! - Partition 1 switches only if all clusters are ready in its *attempt*, the number of its last freeze. As in a
//!   two-phase commit, another source that is ready cannot give the attempt up until partition 1 has done so.
//! - Each operation names the split, and the attempt or the parcel that it expects. A late or repeated one has no
//!   effect.
//! - An answer comes from the place that its request names, or it is an error. A target answers no query before its
//!   switch.
//! - The two halves of a summed item add up to its value in the source, or the target refuses the last parcel.
//! - A new cluster with old data never names an address that the old cluster has stored (`split/restored.rs`).

use std::fmt;
use std::sync::Arc;

use crate::apply::apply;
use crate::entry::{Entry, Operation};
use crate::module::{ModuleHash, Modules, Trap};
use crate::records::read;
use crate::result::{OperationResult, Response};
use crate::state::{Fault, Order, StateView, Value, Visit};
use crate::{keys, levels, query};

pub(crate) mod calls;
pub(crate) mod carried;
mod encoding;
pub(crate) mod followers;
pub mod library;
pub mod moves;
pub(crate) mod parcels;
pub mod restored;
pub(crate) mod sums;
pub(crate) mod views;

/// Random id of a split. All partitions of a service are split together, and all their clusters have the same id.
pub type SplitId = [u8; 16];
/// Hash of a parcel. A parcel contains the digest of the one before it.
pub type Digest = [u8; 16];

/// Size of the largest parcel: 1.5 MiB.
pub const PARCEL_BYTES_MAX: usize = 3 << 19;
/// Maximum number of keys that one step takes.
pub const STEP_KEYS_MAX: u32 = 4096;
/// [`SplitStatus::changed_keys`] is counted up to this number.
pub const CHANGED_KEYS_MAX: u32 = 100_000;

/// Code of the application error for a session's command that arrives during a freeze. The command had no effect, so
/// the client can send it again.
pub use quorate_layout::codes::FROZEN;
/// Code of the application error for a call that names a row by its id, after a split has moved that row to another
/// partition.
pub use quorate_layout::codes::MOVED;

/// Number of characters of a module's own error that a [`SplitFailure`] shows.
const SHOWN_CHARS_MAX: usize = 4000;

/// Describes the split of one partition. A source and its target begin with the same plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitPlan {
    pub id: SplitId,
    pub service: String,
    /// Number of the source, from 1.
    pub partition: u32,
    /// Number of partitions before the split.
    pub count: u32,
    /// The source's active module.
    pub module: ModuleHash,
    /// URLs of the target, which the source names to its clients after the switch. They are configuration, so
    /// [`SplitAction::Announce`] can change them.
    pub http: Vec<String>,
}

impl SplitPlan {
    /// Returns the number that the target has among the partitions after the split.
    pub fn new_partition(&self) -> u32 {
        self.partition + self.count
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Source = 1,
    Target = 2,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Target => "target",
        }
    }
}

/// Phase of a cluster in a split. A target is only ever `Copying`, `Ready` or `Discarding`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The halves are being built. A source serves its clients as usual.
    Copying = 1,
    /// Commands and timers wait. Only the *relay*, which carries messages between partitions, may still run commands,
    /// so that the waiting messages can leave.
    Frozen = 2,
    /// The relay waits too, and all sessions end.
    Sealed = 3,
    /// The half is complete, and the cluster waits for its switch. Once partition 1 has switched, all others must
    /// follow. That may have happened already, so a ready source no longer thaws at its deadline.
    Ready = 4,
    /// The source has switched, and moves its half to the usual range of the state.
    Settling = 5,
    /// The split was cancelled, and the cluster deletes its half.
    Discarding = 6,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Frozen => "frozen",
            Self::Sealed => "sealed",
            Self::Ready => "ready",
            Self::Settling => "settling",
            Self::Discarding => "discarding",
        }
    }
}

/// The split in which a cluster takes part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Split {
    pub plan: SplitPlan,
    pub role: Role,
    pub phase: Phase,
    /// Number of the last attempt, or 0 before the first.
    pub attempt: u32,
    /// Number of parcels that the cluster has made or taken.
    pub parcels: u64,
    /// Digest of the last parcel. Before the first one, this is the id of the split.
    pub digest: Digest,
    /// Number of keys that steps or parcels have handled, including repeats.
    pub copied_keys: u64,
    /// Set once the steps have made their pass over all keys. From then on, they take only keys that have changed.
    pub is_pass_complete: bool,
    /// The state key at which the next step begins. While `Settling`, the module's key at which `SplitAction::Tidy`
    /// continues to move the half.
    pub cursor: Vec<u8>,
    /// Replicated time of the last operation of the split.
    pub touched_us: u64,
    /// Replicated time since which the commands of a source wait, or 0.
    pub frozen_us: u64,
    /// Deadline of the attempt, or 0.
    pub thaws_us: u64,
}

impl Split {
    /// Returns true if commands and timers wait: at a source during an attempt, and at a target throughout the split.
    pub fn holds_commands(&self) -> bool {
        self.phase == Phase::Frozen || self.is_closed()
    }

    /// Returns true if the cluster refuses new sessions and all commands with an idempotency key. This includes repeats
    /// of such commands, because even a repeat can write a record, which the target would miss.
    pub fn is_closed(&self) -> bool {
        self.role == Role::Target || matches!(self.phase, Phase::Sealed | Phase::Ready)
    }

    /// Returns true if a source has switched, and is still moving its half. A target drops its `Split` at the switch.
    /// To learn of a switch at any cluster and at any later time, use `SplitStatus::has_switched`.
    pub fn is_switched(&self) -> bool {
        self.phase == Phase::Settling
    }

    /// Returns true if the leader must propose [`SplitAction::Expire`].
    pub fn has_expired(&self, now_us: u64) -> bool {
        matches!(self.phase, Phase::Frozen | Phase::Sealed) && now_us >= self.thaws_us
    }

    /// Returns true if only [`SplitAction::Tidy`] is left to do.
    pub fn is_tidying(&self) -> bool {
        matches!(self.phase, Phase::Settling | Phase::Discarding)
    }

    /// Returns true if the cluster is frozen, sealed or ready.
    pub(crate) fn is_in_attempt(&self) -> bool {
        matches!(self.phase, Phase::Frozen | Phase::Sealed | Phase::Ready)
    }
}

/// A split in which the cluster has switched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastSplit {
    pub plan: SplitPlan,
    pub role: Role,
    /// Log index of the switch.
    pub index: u64,
    /// Number of the attempt that has ended with the switch.
    pub attempt: u32,
}

/// Everything about a cluster that [`moves::next_moves`] needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SplitStatus {
    pub split: Option<Split>,
    /// Oldest first.
    pub past: Vec<PastSplit>,
    /// Number of keys that have changed since a step took them, up to [`CHANGED_KEYS_MAX`].
    pub changed_keys: u32,
    pub sessions: u64,
    /// Set if the module has sent messages that the relay has not carried yet.
    pub has_waiting_messages: bool,
}

impl SplitStatus {
    /// Returns the cluster's split if it has this id.
    pub fn of_split(&self, id: SplitId) -> Option<&Split> {
        self.split.as_ref().filter(|split| split.plan.id == id)
    }

    pub fn has_switched(&self, id: SplitId) -> bool {
        self.past.iter().any(|past| past.plan.id == id)
    }

    /// Returns the cluster's split if it has been neither switched nor cancelled.
    pub fn unfinished(&self) -> Option<&Split> {
        self.split.as_ref().filter(|split| !split.is_tidying())
    }

    /// Returns the plans of the splits that have moved data out of this cluster, oldest first.
    pub fn split_off(&self) -> impl Iterator<Item = &SplitPlan> {
        self.past.iter().filter(|past| past.role == Role::Source).map(|past| &past.plan)
    }
}

/// An operation of the split `id`. Each action names what it expects, so a late or repeated one is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SplitOperation {
    pub id: SplitId,
    pub action: SplitAction,
}

/// The work that one `SplitOperation` asks of a source or a target.
///
/// `carried` is the digest of the last parcel as the partner reports it: the target for an action at the source, and
/// the source for one at the target. The action is refused unless this cluster has the same digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SplitAction {
    /// Makes the cluster a source.
    Begin(SplitPlan),
    /// Makes an empty cluster a target.
    Expect(SplitPlan),
    /// Takes about `keys` keys of a source, and leaves a parcel.
    Step { carried: Digest, keys: u32 },
    /// Adds the next parcel to a target.
    Take { parcel: Vec<u8> },
    /// Begins an attempt at a source, with a deadline.
    Freeze { attempt: u32, milliseconds: u32 },
    /// Seals a frozen source, and ends a limited number of its sessions. It is repeated until none is left.
    Seal { attempt: u32 },
    /// Confirms that the cluster's half is complete.
    Ready { attempt: u32, carried: Digest },
    /// Gives an attempt up.
    Thaw { attempt: u32 },
    /// Gives an attempt up at its deadline, unless the source is ready. The leader proposes this.
    Expire { attempt: u32 },
    /// Lets the cluster serve its half.
    Switch { attempt: u32 },
    /// Gives the split up.
    Cancel,
    /// Does a part of the work that follows a switch or a cancellation. The leader proposes this.
    Tidy,
    /// Replaces the URLs of the target, in an unfinished split or in a past one.
    Announce { http: Vec<String> },
}

impl SplitAction {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Begin(_) => "begin",
            Self::Expect(_) => "expect",
            Self::Step { .. } => "step",
            Self::Take { .. } => "take",
            Self::Freeze { .. } => "freeze",
            Self::Seal { .. } => "seal",
            Self::Ready { .. } => "ready",
            Self::Thaw { .. } => "thaw",
            Self::Expire { .. } => "expire",
            Self::Switch { .. } => "switch",
            Self::Cancel => "cancel",
            Self::Tidy => "tidy",
            Self::Announce { .. } => "announce",
        }
    }

    /// Returns the core level that introduced the action.
    pub fn level(&self) -> u32 {
        match self {
            Self::Announce { .. } => levels::ANNOUNCEMENTS,
            _ => levels::SPLITS,
        }
    }
}

/// Reason why an operation of a split cannot succeed. The state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SplitFailure {
    /// The target has data, timers, sessions or stored responses.
    NotEmpty,
    /// The plan or the parcel is for a different partition, or the plan has an invalid service name or partition
    /// number.
    WrongPlace,
    /// The cluster has a migration, another split, or a different active module.
    Busy,
    /// The module's library cannot split.
    Unsupported,
    /// The module's error or trap.
    Module(Response),
    /// The parcel would exceed [`PARCEL_BYTES_MAX`].
    TooLarge,
    /// The module's hook for the end of a session has failed, and a timer is still retrying it.
    HookFails,
    /// The parcel cannot be decoded, or does not follow the target's last one.
    Damaged,
    /// The halves of a summed item do not add up to its value.
    WrongSum(Box<WrongSum>),
    /// A row belongs to one half, but data that must stay with it, such as the timer of an order, has gone to the other
    /// half (`split/followers.rs`). The string names the row's collection.
    SeparatedRow(String),
    /// An operator has paused a function.
    Paused,
}

/// A *summed item* whose value differs from the sum over its rows. Such an item is a single number, such as a total
/// balance, to which each row adds an amount that the module declares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrongSum {
    pub item: String,
    pub value: i128,
    pub sum_of_rows: i128,
}

impl fmt::Display for WrongSum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { item, value, sum_of_rows } = self;
        write!(
            f,
            "the summed item {item} is {value} in the old partition, but its rows add {sum_of_rows} to it: \
             correct the item, or `adds_to` (`addsTo` in TypeScript)"
        )
    }
}

impl SplitFailure {
    /// Returns true if a step with fewer keys may succeed.
    pub fn is_too_large(&self) -> bool {
        match self {
            Self::TooLarge => true,
            Self::Module(Response::Trapped(trap)) => matches!(
                trap,
                Trap::OutOfFuel
                    | Trap::WriteLimit
                    | Trap::EffectLimit
                    | Trap::ResponseLimit
                    | Trap::AllocFailed
            ),
            _ => false,
        }
    }
}

impl fmt::Display for SplitFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::NotEmpty => "the new cluster has data, timers, sessions or stored responses",
            Self::WrongPlace => "the cluster is not the partition that the split names",
            Self::Busy => "the cluster has a migration, another split, or a different module",
            Self::Unsupported => {
                "the module cannot be split: it has no partition keys, or its library is older than 0.1.4"
            }
            Self::TooLarge => "the keys of one step are too large for a parcel",
            Self::HookFails => "the module keeps failing at a hook of a session",
            Self::Paused => {
                "a function is paused, and the new partition would run it: resume it first"
            }
            Self::Damaged => "the parcel is damaged, or does not follow the previous one",
            Self::WrongSum(wrong) => return write!(f, "{wrong}"),
            Self::SeparatedRow(collection) => {
                return write!(
                    f,
                    "a row of {collection} was created or has changed its owner during the split, and data that \
                     follows it had already gone to the other half: split again, and store new rows under ids that \
                     the module draws"
                );
            }
            Self::Module(Response::ApplicationError { payload, .. }) => {
                return f.write_str(&printable(payload));
            }
            Self::Module(Response::Trapped(trap)) => {
                return write!(f, "the module trapped: {}", trap.slug());
            }
            Self::Module(Response::Success(_) | Response::Void) => "the module failed",
        };
        f.write_str(text)
    }
}

/// Returns a module's message on one line, without the control characters that a terminal would obey.
fn printable(message: &[u8]) -> String {
    let text = String::from_utf8_lossy(message);
    let characters = text.chars().take(SHOWN_CHARS_MAX);
    characters.map(|character| if character.is_control() { ' ' } else { character }).collect()
}

/// Returns the split in which the cluster takes part.
pub fn current(state: &dyn StateView) -> Result<Option<Split>, Fault> {
    read(state, keys::SPLIT)
}

/// Returns the splits in which the cluster has switched, oldest first.
pub fn past(state: &dyn StateView) -> Result<Vec<PastSplit>, Fault> {
    Ok(read(state, keys::PAST_SPLITS)?.unwrap_or_default())
}

pub fn status(state: &dyn StateView) -> Result<SplitStatus, Fault> {
    let mut changed_keys = 0;
    let (start, end) = keys::changed_keys();
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, _| {
        changed_keys += 1;
        if changed_keys < CHANGED_KEYS_MAX { Visit::More } else { Visit::Stop }
    })?;
    Ok(SplitStatus {
        split: current(state)?,
        past: past(state)?,
        changed_keys,
        sessions: query::meta(state)?.sessions,
        has_waiting_messages: library::has_waiting_messages(state)?,
    })
}

/// Returns the last parcel of a source.
pub fn parcel(state: &dyn StateView) -> Result<Option<Value>, Fault> {
    state.get(keys::PARCEL)
}

/// Returns the reason why [`SplitAction::Begin`] would fail. Applies an entry with it, and drops the result.
pub fn check(
    state: &Arc<dyn StateView>,
    modules: &dyn Modules,
    plan: &SplitPlan,
) -> Result<Option<SplitFailure>, Fault> {
    if query::levels(&**state)?.core < levels::SPLITS {
        return Ok(Some(SplitFailure::Unsupported));
    }
    let begin = SplitOperation { id: plan.id, action: SplitAction::Begin(plan.clone()) };
    let entry = Entry { time_us: 0, seed: [0; 16], operations: vec![Operation::Split(begin)] };
    // The result is dropped, so the log index is as arbitrary as the time and the seed.
    let index = 0;
    Ok(match apply(state, modules, index, &entry.encode())?.results.pop() {
        Some(OperationResult::SplitFailed(failure)) => Some(failure),
        _ => None,
    })
}
