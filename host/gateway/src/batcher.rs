//! Packs operations into log entries.
//!
//! Each [`Source`] of work has a queue, and the queues take turns. A turn ends after some bytes, or after some fuel. An
//! entry gets about as much fuel as one operation may use, and no further entry is proposed while that much is in flight.
//! So a cheap operation waits for one operation of each costly source, however long their queues are. But a source
//! is known to be costly only after its first such entry, in which `core` refuses what exceeds the budget.
//!
//! The *internal* queue, for the operations of the leader itself and of administrators, goes first. A module cannot fill it.
//!
//! No timer is needed to form batches: while earlier entries are being replicated, operations gather for the next one.
//!
//! Much of the CPU time for an entry is the same for one command as for a hundred. So an entry is proposed at once only
//! if no other one is being replicated. A second entry waits until it has as many operations as the first, or is
//! *large*: it has 128 operations, or 128 KiB. Further entries wait until they are large.

mod forecast;

use std::collections::{BTreeMap, VecDeque};

use quorate_core::apply::ApplyStats;
use quorate_core::entry::Operation;
use quorate_protocol::{Nonce, SessionId, SessionSecret};
use quorate_runtime::drive::Instant;

use self::forecast::FuelForecast;
use super::client_socket::ConnectionId;
use super::connections::CommandId;
use super::handle::{CloseReply, ProposalReply};
use super::place::ExpectedPlace;

/// Maximum number of entries *in flight*: proposed, but not applied yet. Further commands wait.
const ENTRIES_IN_FLIGHT_MAX: usize = 4;
/// An entry is full with this many operations, or bytes of them.
const ENTRY_OPERATIONS_MAX: usize = 1024;
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// An entry is *large* with this many operations, or bytes of them. It is then worth proposing although earlier entries
/// are still in flight.
const LARGE_ENTRY_OPERATIONS: usize = 128;
const LARGE_ENTRY_BYTES: usize = 128 << 10;
/// A source adds about this much to an entry before the next source gets its turn.
const TURN_BYTES: usize = 64 << 10;
/// The fuel of an entry lasts for this many turns.
const TURNS_PER_ENTRY: u64 = 4;
/// Limit of queued internal operations. While it is reached, requests of administrators are refused, and expiries wait.
pub(super) const INTERNAL_MAX: usize = 256;
/// While this many timers are queued, further ones stay in the state.
pub(super) const TIMERS_MAX: usize = 256;

/// An origin of operations. Sources take turns to run the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Connection(ConnectionId),
    /// The due timers of the module.
    Timers,
}

/// An operation, and the recipient of its result.
#[derive(Debug)]
pub(super) struct QueuedOperation {
    pub(super) operation: Operation,
    pub(super) requester: Requester,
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
    Timer {
        due_us: u64,
        name: Vec<u8>,
    },
    /// The leader expires idempotency keys.
    KeyExpiry,
    /// The result is dropped.
    Nobody,
}

#[derive(Debug, Default)]
pub(super) struct Batcher {
    /// Operations of the leader and of administrators. They go first.
    internal: VecDeque<QueuedOperation>,
    queues: BTreeMap<Source, VecDeque<QueuedOperation>>,
    /// Sources with queued operations, in the order of their turns. Some may be closed connections.
    run_queue: VecDeque<Source>,
    forecast: FuelForecast,
    entries_in_flight: usize,
    /// Operations in those entries.
    operations_in_flight: usize,
    /// The fuel that they are expected to use.
    fuel_in_flight: u64,
    /// True while the disk is nearly full. Only one operation may be in flight then, so that the disk space which it
    /// uses is known before the next one is proposed.
    pub(super) is_serial: bool,
}

impl Batcher {
    /// Queues an operation of a client. Call [`Batcher::remove`] when the connection closes.
    pub(super) fn push(&mut self, connection: ConnectionId, operation: QueuedOperation) {
        self.push_from(Source::Connection(connection), operation);
    }

    pub(super) fn push_timer(&mut self, operation: QueuedOperation) {
        self.push_from(Source::Timers, operation);
    }

    pub(super) fn has_room_for_timers(&self) -> bool {
        self.queues.get(&Source::Timers).is_none_or(|queue| queue.len() < TIMERS_MAX)
    }

    fn push_from(&mut self, source: Source, operation: QueuedOperation) {
        let queue = self.queues.entry(source).or_default();
        if queue.is_empty() {
            self.run_queue.push_back(source);
        }
        queue.push_back(operation);
    }

    pub(super) fn push_internal(&mut self, operation: Operation, requester: Requester) {
        self.internal.push_back(QueuedOperation { operation, requester });
    }

    /// Queues an operation before all others.
    pub(super) fn push_first(&mut self, operation: Operation, requester: Requester) {
        self.internal.push_front(QueuedOperation { operation, requester });
    }

    pub(super) fn has_internal_room(&self) -> bool {
        self.internal.len() < INTERNAL_MAX
    }

    /// Removes and returns the queue of a connection.
    pub(super) fn remove(&mut self, connection: ConnectionId) -> VecDeque<QueuedOperation> {
        let source = Source::Connection(connection);
        self.forecast.forget(source);
        self.queues.remove(&source).unwrap_or_default()
    }

    /// Drops all queued operations, and returns their requesters.
    pub(super) fn clear(&mut self) -> Vec<Requester> {
        self.run_queue.clear();
        let queued = self.queues.values_mut().flat_map(|queue| queue.drain(..));
        self.internal.drain(..).chain(queued).map(|queued| queued.requester).collect()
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
            _ if self.is_serial => false,
            _ if self.fuel_in_flight >= self.forecast.fuel_per_command => false,
            1 => self.has_queued(self.operations_in_flight.min(LARGE_ENTRY_OPERATIONS)),
            2..ENTRIES_IN_FLIGHT_MAX => self.has_queued(LARGE_ENTRY_OPERATIONS),
            _ => false,
        }
    }

    /// Returns true if this many operations are queued, or [`LARGE_ENTRY_BYTES`] of them.
    fn has_queued(&self, operations: usize) -> bool {
        let queues = self.run_queue.iter().filter_map(|source| self.queues.get(source));
        let mut found = 0;
        let mut bytes = 0;
        for queued in self.internal.iter().chain(queues.flatten()) {
            found += 1;
            bytes += queued.operation.bytes_bound();
            if found >= operations || bytes >= LARGE_ENTRY_BYTES {
                return true;
            }
        }
        false
    }

    /// Returns the next entry, or `None` if it should wait. With `refuses_growth`, `core` refuses
    /// those commands of this entry that would make the data larger.
    pub(super) fn next_entry(&mut self, refuses_growth: bool) -> Option<Batch> {
        if !self.is_ready() {
            return None;
        }
        let mut batch = self.fill_batch();
        if refuses_growth {
            batch.refuse_growth();
        }
        self.entries_in_flight += 1;
        self.operations_in_flight += batch.operations.len();
        self.fuel_in_flight += batch.turns.expected_fuel;
        Some(batch)
    }

    /// Takes the internal operations, and then those of the sources in turn, until the entry is full.
    fn fill_batch(&mut self) -> Batch {
        let fuel_max = self.forecast.fuel_per_command;
        let mut batch = Batch { is_single: self.is_serial, fuel_max, ..Batch::default() };
        let internal = Turn { source: None, bytes_max: ENTRY_BYTES_MAX, fuel_per_operation: 0 };
        if batch.take(&mut self.internal, &internal) == Stop::EntryFull {
            return batch;
        }
        while let Some(source) = self.run_queue.pop_front() {
            // A connection may have closed while it waited for its turn.
            let Some(queue) = self.queues.get_mut(&source) else {
                continue;
            };
            let fuel_per_operation = self.forecast.of(source);
            let turn = Turn { source: Some(source), bytes_max: TURN_BYTES, fuel_per_operation };
            match batch.take(queue, &turn) {
                Stop::QueueEmpty => {}
                Stop::TurnOver => self.run_queue.push_back(source),
                Stop::EntryFull => {
                    self.run_queue.push_front(source);
                    break;
                }
            }
        }
        batch
    }

    /// Notes that an entry is no longer in flight. `stats` is `None` if it was not applied.
    pub(super) fn completed(&mut self, turns: &TakenTurns, stats: Option<&ApplyStats>) {
        self.entries_in_flight -= 1;
        self.operations_in_flight -= turns.sources.len();
        self.fuel_in_flight -= turns.expected_fuel;
        if let Some(stats) = stats {
            // A closed connection must get no new forecast, because nothing would remove it.
            let is_open = |source: &Source| self.queues.contains_key(source);
            self.forecast.learn(turns.sources.iter().map(|source| source.filter(is_open)), stats);
        }
    }
}

/// The sources and the expected fuel of an entry in flight, for [`Batcher::completed`].
#[derive(Debug, Default)]
pub(super) struct TakenTurns {
    /// The source of each operation. An internal one has none.
    sources: Vec<Option<Source>>,
    expected_fuel: u64,
}

/// The limits within which a queue adds operations to an entry.
struct Turn {
    source: Option<Source>,
    bytes_max: usize,
    /// From the [`FuelForecast`].
    fuel_per_operation: u64,
}

/// The operations of one entry, and the requester of each.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) operations: Vec<Operation>,
    pub(super) requesters: Vec<Requester>,
    pub(super) turns: TakenTurns,
    fuel_max: u64,
    /// True if the entry may have only one operation. See [`Batcher::is_serial`].
    is_single: bool,
    bytes: usize,
}

/// Reason for [`Batch::take`] to stop.
#[derive(Debug, PartialEq, Eq)]
enum Stop {
    QueueEmpty,
    /// The queue has added its share, and goes to the back of the line.
    TurnOver,
    /// The next operation does not fit into the entry. The queue goes first in the next entry.
    EntryFull,
}

impl Batch {
    /// Takes operations from `queue`, until its turn is over. The first one may exceed the turn.
    fn take(&mut self, queue: &mut VecDeque<QueuedOperation>, turn: &Turn) -> Stop {
        let fuel = turn.fuel_per_operation;
        let mut taken_bytes = 0;
        let mut taken_fuel = 0;
        while let Some(next) = queue.front() {
            let bytes = next.operation.bytes_bound();
            // Check the turn before the room in the entry. `EntryFull` keeps a queue at the front of the line, so with
            // the opposite order, a queue of large operations would go first in every entry.
            let exceeds_turn = self.is_single
                || taken_bytes + bytes > turn.bytes_max
                || taken_fuel + fuel > self.fuel_max / TURNS_PER_ENTRY;
            if taken_bytes > 0 && exceeds_turn {
                return Stop::TurnOver;
            }
            if !self.has_room(&next.operation, bytes, fuel) {
                return Stop::EntryFull;
            }
            taken_bytes += bytes;
            taken_fuel += fuel;
            self.bytes += bytes;
            self.turns.expected_fuel += fuel;
            self.turns.sources.push(turn.source);
            if let Some(QueuedOperation { operation, requester }) = queue.pop_front() {
                self.operations.push(operation);
                self.requesters.push(requester);
            }
        }
        Stop::QueueEmpty
    }

    /// Returns true if the entry may take `next`, with its `bytes` and `fuel`. An empty entry takes any operation. Some
    /// operations, such as an activation, must be alone in their entry.
    fn has_room(&self, next: &Operation, bytes: usize, fuel: u64) -> bool {
        let Some(first) = self.operations.first() else {
            return true;
        };
        !self.is_single
            && !first.must_be_alone()
            && !next.must_be_alone()
            && self.operations.len() < ENTRY_OPERATIONS_MAX
            && self.bytes + bytes <= ENTRY_BYTES_MAX
            && self.turns.expected_fuel + fuel <= self.fuel_max
    }

    /// Puts [`Operation::RefuseGrowth`] first, which keeps the entry's commands from making the data larger. An
    /// operation that must be alone in its entry gets none.
    fn refuse_growth(&mut self) {
        if self.operations.first().is_some_and(|first| !first.must_be_alone()) {
            self.operations.insert(0, Operation::RefuseGrowth);
            self.requesters.insert(0, Requester::Nobody);
            self.turns.sources.insert(0, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::entry::CommandHeader;
    use quorate_protocol::{Generation, RequestId};

    /// Returns a command whose payload has this many bytes.
    fn command(bytes: usize) -> QueuedOperation {
        let session = SessionId([1; 16]);
        let operation = Operation::Command {
            header: CommandHeader {
                session,
                generation: Generation(1),
                request: RequestId(1),
                lowest_pending: RequestId(1),
            },
            payload: vec![0; bytes],
        };
        QueuedOperation { operation, requester: Requester::Acknowledgement { session } }
    }

    /// Returns an operation that must be alone in its entry.
    fn consistency_check() -> QueuedOperation {
        let operation = Operation::ConsistencyCheck { start: Vec::new(), end: Vec::new() };
        QueuedOperation { operation, requester: Requester::Nobody }
    }

    /// Returns a batcher with these operations, each with the number of its connection.
    fn batcher(queues: impl IntoIterator<Item = (u64, QueuedOperation)>) -> Batcher {
        let mut batcher = Batcher::default();
        for (connection, operation) in queues {
            batcher.push(ConnectionId::Socket(connection), operation);
        }
        batcher
    }

    /// The number of operations in each entry, if one entry is proposed after the other.
    fn entries(batcher: &mut Batcher) -> Vec<usize> {
        let next = || {
            let batch = batcher.next_entry(false)?;
            batcher.completed(&batch.turns, None);
            Some(batch.operations.len())
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn a_large_command_ends_the_turn_of_its_connection() {
        let large = || command(600 << 10);
        let mut batcher = batcher([(1, large()), (1, command(1)), (2, command(1)), (2, large())]);
        // The first large command and both short ones share an entry. The second large one does not fit into it.
        assert_eq!(entries(&mut batcher), [3, 1]);
    }

    #[test]
    fn some_operations_are_alone_in_their_entry() {
        let operations = [command(1), consistency_check(), consistency_check(), command(1)];
        let mut batcher = batcher(operations.map(|operation| (1, operation)));
        assert_eq!(entries(&mut batcher), [1, 1, 1, 1]);
    }

    #[test]
    fn connections_take_turns_by_bytes() {
        let mut batcher = batcher((0..100).map(|_| (1, command(10_000))));
        batcher.push(ConnectionId::Socket(2), command(1));
        let batch = batcher.next_entry(false).unwrap();
        let first_short =
            batch.operations.iter().position(|operation| operation.bytes_bound() < 10_000);
        // Six of the long commands fit into a turn of 64 KiB.
        assert_eq!(first_short, Some(6));
    }

    /// Completes the next entry as if each of its operations had used `fuel`, of a limit of 1000. Returns their sources.
    fn apply_next(batcher: &mut Batcher, fuel: u64) -> Vec<Source> {
        let turns = batcher.next_entry(false).unwrap().turns;
        let fuel_by_operation = vec![fuel; turns.sources.len()];
        let stats = ApplyStats { fuel_by_operation, fuel_per_command: 1000, ..Default::default() };
        batcher.completed(&turns, Some(&stats));
        turns.sources.into_iter().flatten().collect()
    }

    #[test]
    fn sources_take_turns_by_fuel() {
        let cheap = Source::Connection(ConnectionId::Socket(1));
        let mut batcher = Batcher::default();
        batcher.push_timer(command(1));
        apply_next(&mut batcher, 1000);
        (0..TIMERS_MAX).for_each(|_| batcher.push_timer(command(1)));
        assert!(!batcher.has_room_for_timers() && batcher.has_internal_room());
        (0..3).for_each(|_| batcher.push_from(cheap, command(1)));
        assert_eq!(apply_next(&mut batcher, 1000), [Source::Timers, cheap, cheap, cheap]);

        // The fuel of one entry is in flight, so a large second one must wait.
        let in_flight = batcher.next_entry(false).unwrap();
        assert_eq!(in_flight.operations.len(), 1);
        assert!(!batcher.is_ready());
        batcher.completed(&in_flight.turns, None);
        assert!(batcher.is_ready());
    }

    #[test]
    fn internal_operations_do_not_starve_a_source_that_has_exceeded_the_limit() {
        let mut batcher = Batcher::default();
        batcher.push_timer(command(1));
        apply_next(&mut batcher, 2000);
        batcher.push_timer(command(1));
        batcher.push_internal(command(1).operation, Requester::Nobody);
        assert_eq!(apply_next(&mut batcher, 1), [Source::Timers]);
    }

    #[test]
    fn entries_grow_again_when_a_source_becomes_cheap() {
        let mut batcher = batcher([(1, command(1))]);
        apply_next(&mut batcher, 1000);
        (0..100).for_each(|_| batcher.push(ConnectionId::Socket(1), command(1)));
        let sizes = [(); 5].map(|()| apply_next(&mut batcher, 1).len());
        assert_eq!(sizes, [1, 2, 4, 8, 16]);
    }

    #[test]
    fn serial_operations_wait_for_each_other_and_take_turns() {
        let mut batcher = batcher([(1, command(1)), (1, command(1)), (2, command(900))]);
        batcher.is_serial = true;
        // The long command of connection 2 comes between the two short ones of connection 1.
        for is_long in [false, true, false] {
            let Batch { operations, turns, .. } = batcher.next_entry(false).unwrap();
            assert_eq!((operations.len(), operations[0].bytes_bound() >= 900), (1, is_long));
            assert!(!batcher.is_ready());
            batcher.completed(&turns, None);
        }
    }

    #[test]
    fn an_entry_is_limited_in_operations() {
        let mut batcher = batcher((0..2000).map(|_| (1, command(1))));
        assert_eq!(entries(&mut batcher), [ENTRY_OPERATIONS_MAX, 2000 - ENTRY_OPERATIONS_MAX]);
    }

    #[test]
    fn the_second_entry_waits_until_it_is_as_large_as_the_first() {
        let mut batcher = batcher((0..3).map(|_| (1, command(1))));
        assert_eq!(batcher.next_entry(false).unwrap().operations.len(), 3);
        (0..2).for_each(|_| batcher.push(ConnectionId::Socket(2), command(1)));
        assert!(batcher.next_entry(false).is_none());
        batcher.push(ConnectionId::Socket(3), command(1));
        assert_eq!(batcher.next_entry(false).unwrap().operations.len(), 3);
    }

    #[test]
    fn operations_of_a_closed_connection_are_not_proposed() {
        let mut batcher = batcher([(1, command(1)), (2, command(1))]);
        assert_eq!(batcher.remove(ConnectionId::Socket(1)).len(), 1);
        assert_eq!(entries(&mut batcher), [1]);
        assert!(!batcher.is_ready());
    }
}
