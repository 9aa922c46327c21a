//! Packs operations into log entries.
//!
//! Each client connection has a queue, and the queues take turns. The *internal* queue, for the operations of the
//! leader itself and of administrators, goes first.
//!
//! No timer is needed to form batches: while earlier entries are being replicated, operations gather for the next one.
//!
//! Much of the CPU time for an entry is the same for one command as for a hundred. So an entry is proposed at once only
//! if no other one is being replicated. A second entry waits until it has as many operations as the first, or is
//! *large*: it has 128 operations, or 128 KiB. Further entries wait until they are large.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::entry::Operation;
use quorate_protocol::{Nonce, SessionId, SessionSecret};
use quorate_runtime::drive::Instant;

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
/// A connection adds about this much to an entry before the next connection gets its turn.
const TURN_BYTES: usize = 64 << 10;
/// Limit of queued internal operations. While it is reached, requests of administrators are refused, and timers and
/// expiries wait.
pub(super) const INTERNAL_MAX: usize = 256;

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
    queues: BTreeMap<ConnectionId, VecDeque<QueuedOperation>>,
    /// Connections with queued operations, in the order of their turns. Some may be closed.
    run_queue: VecDeque<ConnectionId>,
    entries_in_flight: usize,
    /// Operations in those entries.
    operations_in_flight: usize,
    /// True while the disk is nearly full. Only one operation may be in flight then, so that the disk space which it
    /// uses is known before the next one is proposed.
    pub(super) is_serial: bool,
}

impl Batcher {
    /// Queues an operation of a client. Call [`Batcher::remove`] when the connection closes.
    pub(super) fn push(&mut self, connection: ConnectionId, operation: QueuedOperation) {
        let queue = self.queues.entry(connection).or_default();
        if queue.is_empty() {
            self.run_queue.push_back(connection);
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
        self.queues.remove(&connection).unwrap_or_default()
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
            1 => self.has_queued(self.operations_in_flight.min(LARGE_ENTRY_OPERATIONS)),
            2..ENTRIES_IN_FLIGHT_MAX => self.has_queued(LARGE_ENTRY_OPERATIONS),
            _ => false,
        }
    }

    /// Returns true if this many operations are queued, or [`LARGE_ENTRY_BYTES`] of them.
    fn has_queued(&self, operations: usize) -> bool {
        let queues = self.run_queue.iter().filter_map(|id| self.queues.get(id));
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
        Some(batch)
    }

    /// Takes the internal operations, and then those of the connections in turn, until the entry is full.
    fn fill_batch(&mut self) -> Batch {
        let mut batch = Batch { is_single: self.is_serial, ..Batch::default() };
        if batch.take(&mut self.internal, ENTRY_BYTES_MAX) == Stop::EntryFull {
            return batch;
        }
        while let Some(id) = self.run_queue.pop_front() {
            // The connection may have closed while it waited for its turn.
            let Some(queue) = self.queues.get_mut(&id) else {
                continue;
            };
            match batch.take(queue, TURN_BYTES) {
                Stop::QueueEmpty => {}
                Stop::TurnOver => self.run_queue.push_back(id),
                Stop::EntryFull => {
                    self.run_queue.push_front(id);
                    break;
                }
            }
        }
        batch
    }

    /// Notes that an entry with this many operations is no longer in flight, whether it was applied or not.
    pub(super) fn completed(&mut self, operations: usize) {
        self.entries_in_flight -= 1;
        self.operations_in_flight -= operations;
    }
}

/// The operations of one entry, and the requester of each.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) operations: Vec<Operation>,
    pub(super) requesters: Vec<Requester>,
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
    /// Takes operations from `queue`, up to `turn_bytes`. The first one may exceed that.
    fn take(&mut self, queue: &mut VecDeque<QueuedOperation>, turn_bytes: usize) -> Stop {
        let mut taken_bytes = 0;
        while let Some(next) = queue.front() {
            let bytes = next.operation.bytes_bound();
            // Check the turn before the room in the entry. `EntryFull` keeps a queue at the front of the line, so with
            // the opposite order, a queue of large operations would go first in every entry.
            let exceeds_turn = self.is_single || taken_bytes + bytes > turn_bytes;
            if taken_bytes > 0 && exceeds_turn {
                return Stop::TurnOver;
            }
            if !self.has_room(&next.operation, bytes) {
                return Stop::EntryFull;
            }
            taken_bytes += bytes;
            self.bytes += bytes;
            if let Some(QueuedOperation { operation, requester }) = queue.pop_front() {
                self.operations.push(operation);
                self.requesters.push(requester);
            }
        }
        Stop::QueueEmpty
    }

    /// Returns true if the entry may take `next`, whose size is `bytes`. An empty entry takes any operation. Some
    /// operations, such as an activation, must be alone in their entry.
    fn has_room(&self, next: &Operation, bytes: usize) -> bool {
        let Some(first) = self.operations.first() else {
            return true;
        };
        !self.is_single
            && !first.must_be_alone()
            && !next.must_be_alone()
            && self.operations.len() < ENTRY_OPERATIONS_MAX
            && self.bytes + bytes <= ENTRY_BYTES_MAX
    }

    /// Puts [`Operation::RefuseGrowth`] first, which keeps the entry's commands from making the data larger. An
    /// operation that must be alone in its entry gets none.
    fn refuse_growth(&mut self) {
        if self.operations.first().is_some_and(|first| !first.must_be_alone()) {
            self.operations.insert(0, Operation::RefuseGrowth);
            self.requesters.insert(0, Requester::Nobody);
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
            let operations = batcher.next_entry(false)?.operations.len();
            batcher.completed(operations);
            Some(operations)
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

    #[test]
    fn serial_operations_wait_for_each_other_and_take_turns() {
        let mut batcher = batcher([(1, command(1)), (1, command(1)), (2, command(900))]);
        batcher.is_serial = true;
        // The long command of connection 2 comes between the two short ones of connection 1.
        for is_long in [false, true, false] {
            let operations = batcher.next_entry(false).unwrap().operations;
            assert_eq!((operations.len(), operations[0].bytes_bound() >= 900), (1, is_long));
            assert!(!batcher.is_ready());
            batcher.completed(1);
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
