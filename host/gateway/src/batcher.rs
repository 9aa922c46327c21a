//! Packs operations into log entries.
//!
//! The sources of operations [take turns](crate::turns) by their fuel and their bytes. A *costly* operation, which is
//! expected to need more fuel than an entry has, is alone in its entry, and nothing is proposed behind it. If a function
//! becomes costly without warning, `core` refuses the operations that exceed the budget of their entry.
//!
//! The *internal* queue, for the operations of the leader itself and of administrators, goes first. A module cannot fill it.
//!
//! No timer is needed to form batches: while earlier entries are being replicated, operations gather for the next one.
//!
//! Much of the CPU time for an entry is the same for one command as for a hundred. So an entry is proposed at once only
//! if no other one is being replicated. A second entry waits until it has as many operations as the first, or is
//! *large*: it has 128 operations, or 128 KiB. Further entries wait until they are large.

#[cfg(test)]
mod batcher_test;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::module::Trap;
use quorate_core::query::DueTimer;
use quorate_layout::place::ExpectedPlace;
use quorate_protocol::{Nonce, SessionId, SessionSecret};
use quorate_raft::machine::{CallFailure, OperationRun};
use quorate_runtime::drive::Instant;

use super::answer_budget::AnswerSizes;
use super::client_socket::ConnectionId;
use super::connections::CommandId;
use super::handle::{CloseReply, ProposalReply};
use super::monitor::{CallOrigin, FunctionId, RequestName};
use super::source::Source;
use super::turns::{Cost, Forecast, Turns, WHOLE, share};

/// Maximum number of entries *in flight*: proposed, but not applied yet. Further commands wait.
const ENTRIES_IN_FLIGHT_MAX: usize = 4;
/// An entry is full with this many operations, or bytes of them or of their expected responses.
const ENTRY_OPERATIONS_MAX: usize = 1024;
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// An entry is *large* with this many operations, or bytes of them. It is then worth proposing although earlier entries
/// are still in flight.
const LARGE_ENTRY_OPERATIONS: usize = 128;
const LARGE_ENTRY_BYTES: usize = 128 << 10;
/// An entry is also full with this much fuel, which takes some tens of milliseconds.
const ENTRY_FUEL_MAX: u64 = 64_000_000;
/// Limits the rest of costly operations; see [`Batcher::rest_until`].
const REST_MAX: Duration = Duration::from_secs(2);
/// Limit for the internal queue, and for each source that the leader fills itself. At the limit, requests of
/// administrators are refused, and timers and expiries wait.
const QUEUE_MAX: usize = 256;

/// An operation, and the recipient of its result.
#[derive(Debug)]
pub(super) struct QueuedOperation {
    pub(super) operation: Operation,
    pub(super) requester: Requester,
    /// The function by which the operation's fuel is predicted. `None` if it needs no prediction.
    pub(super) function: Option<FunctionId>,
    pub(super) origin: CallOrigin,
}

impl QueuedOperation {
    /// Returns an operation that no client has sent.
    pub(super) fn internal(operation: Operation, requester: Requester, now: Instant) -> Self {
        let request = RequestName::of_timer(&operation);
        let origin = CallOrigin { asker: None, request, traced: None, arrived_at: now };
        Self { operation, requester, function: None, origin }
    }
}

/// The party that waits for the result of an operation.
#[derive(Debug)]
pub(super) enum Requester {
    CreateSession {
        connection: ConnectionId,
        nonce: Nonce,
        secret: SessionSecret,
        /// The partition that the client expects this cluster to be.
        place: Option<ExpectedPlace>,
    },
    ContinueSession {
        connection: ConnectionId,
        nonce: Nonce,
        session: SessionId,
    },
    Command {
        connection: ConnectionId,
        command: CommandId,
        bytes: usize,
        arrived_at: Instant,
    },
    /// A client acknowledges requests that the module has sent to it.
    Acknowledgement {
        session: SessionId,
    },
    CloseSession {
        connection: ConnectionId,
    },
    /// An administrator closes a session.
    AdminClose {
        session: SessionId,
        reply: CloseReply,
    },
    /// An administrator changes the cluster.
    AdminProposal {
        reply: ProposalReply,
    },
    /// The leader expires a session.
    Expiry {
        session: SessionId,
    },
    /// The leader fires a timer of the module.
    Timer(DueTimer),
    /// The leader expires idempotency keys.
    KeyExpiry,
    /// The result is dropped.
    Nobody,
}

#[derive(Debug)]
pub(super) struct Batcher {
    internal: VecDeque<QueuedOperation>,
    turns: Turns<Source, QueuedOperation>,
    forecast: Forecast<Source>,
    /// The fuel of a full entry. An operation at the cluster's limit always exceeds it.
    entry_fuel: u64,
    /// After an operation has run out of fuel, the costly calls of `exhausted` wait for as long as it took. So an endless
    /// loop leaves half of the time to other calls, to the compiler and to slower followers.
    rest_until: Option<Instant>,
    /// The functions that have run out of fuel.
    exhausted: BTreeSet<FunctionId>,
    entries_in_flight: usize,
    /// Operations in those entries.
    operations_in_flight: usize,
    /// The fuel that they are expected to use.
    fuel_in_flight: u64,
    /// Set while an entry that [changes the functions](EntryLoad::changes_functions) is in flight.
    is_changing_functions: bool,
    /// True while the disk is nearly full. Only one operation may be in flight then, so that the disk space which it
    /// uses is known before the next one is proposed.
    pub(super) is_serial: bool,
}

/// The conditions under which an entry is filled.
pub(super) struct EntryRules<'a> {
    pub(super) now: Instant,
    /// Makes `core` refuse the commands that would make the data larger.
    pub(super) refuses_growth: bool,
    /// Says whether an operation is a paused command. `None` if that is not known yet, so that the operation must wait.
    pub(super) is_paused: &'a dyn Fn(&Operation) -> Option<bool>,
    pub(super) response_sizes: &'a AnswerSizes,
    /// Says whether a connection has room for a response of this size. Otherwise its command must wait.
    pub(super) has_room: &'a dyn Fn(ConnectionId, usize) -> bool,
}

/// The operations of one entry, with the requester and the origin of each.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) operations: Vec<Operation>,
    pub(super) requesters: Vec<Requester>,
    pub(super) origins: Vec<CallOrigin>,
    pub(super) load: EntryLoad,
}

/// The batcher's record of an entry in flight.
#[derive(Debug, Default)]
pub(super) struct EntryLoad {
    operations: usize,
    calls: Vec<ExpectedCall>,
    /// The entry may change the module, or pause or resume a function. Nothing is proposed behind such an entry, because
    /// the leader could not tell which commands are paused, or what they cost.
    pub(super) changes_functions: bool,
}

#[derive(Debug)]
struct ExpectedCall {
    position: u32,
    source: Source,
    function: FunctionId,
    fuel: u64,
}

impl EntryLoad {
    /// Returns the position and the function of each call in the entry.
    pub(super) fn functions(&self) -> impl Iterator<Item = (usize, FunctionId)> {
        self.calls.iter().map(|call| (call.position as usize, call.function))
    }

    fn fuel(&self) -> u64 {
        self.calls.iter().map(|call| call.fuel).sum()
    }
}

impl Default for Batcher {
    fn default() -> Self {
        Self {
            internal: VecDeque::new(),
            turns: Turns::default(),
            forecast: Forecast::default(),
            entry_fuel: ENTRY_FUEL_MAX,
            rest_until: None,
            exhausted: BTreeSet::new(),
            entries_in_flight: 0,
            operations_in_flight: 0,
            fuel_in_flight: 0,
            is_changing_functions: false,
            is_serial: false,
        }
    }
}

impl Batcher {
    pub(super) fn push(&mut self, source: Source, operation: QueuedOperation) {
        self.turns.push(source, operation);
    }

    /// Returns the number of operations that the leader may add to a source of its own.
    pub(super) fn room_in(&self, source: Source) -> usize {
        QUEUE_MAX.saturating_sub(self.turns.len_of(source))
    }

    pub(super) fn push_internal(
        &mut self,
        operation: Operation,
        requester: Requester,
        now: Instant,
    ) {
        self.internal.push_back(QueuedOperation::internal(operation, requester, now));
    }

    /// Queues an operation before all others.
    pub(super) fn push_first(&mut self, operation: Operation, requester: Requester, now: Instant) {
        self.internal.push_front(QueuedOperation::internal(operation, requester, now));
    }

    pub(super) fn has_internal_room(&self) -> bool {
        self.internal.len() < QUEUE_MAX
    }

    /// Removes and returns the operations of the selected sources.
    pub(super) fn remove(&mut self, is_selected: impl Fn(Source) -> bool) -> Vec<QueuedOperation> {
        self.turns.remove(is_selected)
    }

    /// Drops all queued operations, and returns their requesters.
    pub(super) fn clear(&mut self) -> Vec<Requester> {
        self.forget_costs();
        let queued = self.turns.remove(|_| true);
        self.internal.drain(..).chain(queued).map(|queued| queued.requester).collect()
    }

    pub(super) fn forget_costs(&mut self) {
        self.forecast = Forecast::default();
        self.exhausted.clear();
    }

    /// Returns true if another entry should be proposed now.
    ///
    /// An entry of a hundred operations costs little more than an entry of one. So the more entries are in flight, the
    /// more operations must be queued:
    ///
    /// - With none in flight, one operation is enough.
    /// - With one in flight, the new entry must have as many operations as that one, or be large.
    /// - With more in flight, the new entry must be large.
    pub(super) fn is_ready(&self) -> bool {
        match self.entries_in_flight {
            0 => self.has_queued(1),
            _ if self.is_serial || self.is_changing_functions => false,
            _ if self.fuel_in_flight > self.entry_fuel => false,
            1 => self.has_queued(self.operations_in_flight.min(LARGE_ENTRY_OPERATIONS)),
            2..ENTRIES_IN_FLIGHT_MAX => self.has_queued(LARGE_ENTRY_OPERATIONS),
            _ => false,
        }
    }

    /// Returns true if this many operations are queued, or [`LARGE_ENTRY_BYTES`] of them.
    fn has_queued(&self, operations: usize) -> bool {
        let mut found = 0;
        let mut bytes = 0;
        for queued in self.internal.iter().chain(self.turns.iter()) {
            found += 1;
            bytes += queued.operation.bytes_bound();
            if found >= operations || bytes >= LARGE_ENTRY_BYTES {
                return true;
            }
        }
        false
    }

    /// Returns the next entry, or `None` if it should wait.
    pub(super) fn next_entry(&mut self, rules: &EntryRules<'_>) -> Option<Batch> {
        if !self.is_ready() {
            return None;
        }
        let mut batch = Batch::default();
        match self.internal.pop_front() {
            Some(queued) => batch.push(queued, rules),
            None => self.take_turns(&mut batch, rules),
        }
        if batch.operations.is_empty() {
            return None;
        }
        self.entries_in_flight += 1;
        self.operations_in_flight += batch.load.operations;
        self.fuel_in_flight += batch.load.fuel();
        self.is_changing_functions = batch.load.changes_functions;
        Some(batch)
    }

    fn take_turns(&mut self, batch: &mut Batch, rules: &EntryRules<'_>) {
        let is_resting = self.rest_until.is_some_and(|until| rules.now < until);
        let share_min = if self.is_serial { WHOLE } else { share(1, ENTRY_OPERATIONS_MAX as u64) };
        let taken = self.turns.take(|source, queued| {
            let response_bytes = queued.function.map_or(0, |id| rules.response_sizes.expected(id));
            if let Requester::Command { connection, .. } = queued.requester
                && !(rules.has_room)(connection, response_bytes)
            {
                return None;
            }
            let is_paused = (rules.is_paused)(&queued.operation)?;
            let fuel = match queued.function {
                Some(function) if !is_paused => self.forecast.of(source, function),
                _ => Some(0),
            };
            let Some(fuel) = fuel else { return Some(Cost::Unknown) };
            let is_exhausted = queued.function.is_some_and(|id| self.exhausted.contains(&id));
            if is_resting && is_exhausted && fuel > self.entry_fuel {
                return None;
            }
            let bytes = queued.operation.bytes_bound().max(response_bytes);
            let by_bytes = share(bytes as u64, ENTRY_BYTES_MAX as u64);
            Some(Cost::Share(share(fuel, self.entry_fuel).max(by_bytes).max(share_min)))
        });
        for (source, queued) in taken {
            if (rules.is_paused)(&queued.operation) == Some(true) {
                batch.push_marker(Operation::RefuseAsPaused, rules);
                batch.push(queued, rules);
                continue;
            }
            let function = queued.function;
            batch.push(queued, rules);
            if let Some(function) = function {
                // An unknown call counts as costly, so that nothing is proposed behind it.
                let fuel = self.forecast.of(source, function).unwrap_or(2 * self.entry_fuel);
                let position = batch.operations.len() as u32 - 1;
                batch.load.calls.push(ExpectedCall { position, source, function, fuel });
            }
        }
    }

    /// Notes that an entry is no longer in flight.
    pub(super) fn completed(&mut self, load: &EntryLoad) {
        self.entries_in_flight -= 1;
        self.operations_in_flight -= load.operations;
        self.fuel_in_flight -= load.fuel();
        if load.changes_functions {
            self.is_changing_functions = false;
        }
    }

    /// Learns the costs of an applied entry. `fuel_per_command` is the cluster's limit for one operation.
    pub(super) fn learn(
        &mut self,
        load: &EntryLoad,
        runs: &[OperationRun],
        fuel_per_command: u64,
        now: Instant,
    ) {
        self.entry_fuel = ENTRY_FUEL_MAX.min(fuel_per_command / 2);
        let mut costs = Vec::with_capacity(load.calls.len());
        for call in &load.calls {
            if let Ok(found) = runs.binary_search_by_key(&call.position, |run| run.position) {
                let run = runs[found];
                costs.push((call.source, call.function, run.fuel));
                if run.failure == Some(CallFailure::Trapped(Trap::OutOfFuel)) {
                    self.rest_until = Some(now + run.took.min(REST_MAX));
                    self.exhausted.insert(call.function);
                }
            } else if runs.is_empty() {
                // The entry had only repeats and refusals. Let further ones share an entry, but only step by step.
                costs.push((call.source, call.function, call.fuel / 2));
            }
        }
        self.forecast.learn(&costs);
    }
}

impl Batch {
    fn push(&mut self, queued: QueuedOperation, rules: &EntryRules<'_>) {
        if rules.refuses_growth && self.operations.is_empty() && !queued.operation.must_be_alone() {
            self.push_marker(
                Operation::RefuseGrowth,
                &EntryRules { refuses_growth: false, ..*rules },
            );
        }
        self.load.operations += 1;
        self.load.changes_functions |= changes_functions(&queued.operation);
        self.operations.push(queued.operation);
        self.requesters.push(queued.requester);
        self.origins.push(queued.origin);
    }

    /// Adds an operation that tells `core` how to treat later ones.
    fn push_marker(&mut self, marker: Operation, rules: &EntryRules<'_>) {
        self.push(QueuedOperation::internal(marker, Requester::Nobody, rules.now), rules);
    }
}

fn changes_functions(operation: &Operation) -> bool {
    operation.may_activate_module()
        || matches!(operation, Operation::Pause { .. } | Operation::Resume { .. })
}
