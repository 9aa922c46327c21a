//! Hands calls back to the node that has forwarded them, if their answers turn out to be large.
//!
//! A node forwards a call of its HTTP API only when the reader has [room](crate::answer_budget) for the expected answer.
//! But it may have sent thousands before it sees the first large answer. So **the leader keeps a forwarded call only while
//! its link has room for the expected answer.** The call holds that room until it is answered, whether it waits or runs.
//!
//! The leader looks for room when a call arrives, and again after each large answer, which changes what it expects. A
//! call without room goes back before it runs. The node then repeats it as soon as its reader has room.
//!
//! If calls arrive no faster than the leader answers them, all run until their node has seen an answer. Its budget takes
//! these answers as larger than expected.

use std::sync::Arc;

use quorate_core::apply::EntryResult;
use quorate_core::result::OperationResult;
use quorate_protocol::v2::Outcome;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Gateway;
use super::answer_budget::SMALL_BYTES;
use super::batcher::{EntryLoad, QueuedOperation, Requester};
use super::client_socket::ConnectionId;
use super::clients::Clients;
use super::leader::Leader;
use super::monitor::FunctionId;
use super::query_scheduler::PendingQuery;
use super::source::Source;

/// A node forwards calls with at most this many bytes of expected answers at a time. A leader of release 0.2.0 hands
/// back the calls beyond 8 MiB.
pub const FORWARDED_BYTES_MAX: usize = 6 << 20;
/// The leader keeps calls of one link with this many bytes of expected answers. The margin allows for a node whose
/// estimate is a little lower.
const KEPT_BYTES_MAX: usize = FORWARDED_BYTES_MAX + (2 << 20);
/// The node itself knows when its reader has room, so the leader asks for no backoff.
/// No other refusal may have this value, because it makes the node expect large answers.
pub const HANDED_BACK: Outcome = Outcome::Overloaded { retry_after_ms: 0 };

/// The room of one link for expected answers, with one permit for each byte.
#[derive(Debug)]
pub(super) struct LinkRoom(Arc<Semaphore>);

impl Default for LinkRoom {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(KEPT_BYTES_MAX)))
    }
}

/// The part of a [`LinkRoom`] that one call holds, until this is dropped. `None` for a call that needs no room.
pub(super) type HeldRoom = Option<OwnedSemaphorePermit>;

impl Clients {
    /// Replaces `held` by the room for the answer that is expected now. Returns false if the link has too little.
    fn find_room(
        &self,
        link: ConnectionId,
        function: Option<FunctionId>,
        held: &mut HeldRoom,
    ) -> bool {
        *held = None;
        let sizes = self.deps.answer_budget.sizes();
        let expected = function.map_or(0, |function| sizes.expected(function));
        if expected <= SMALL_BYTES {
            return true;
        }
        // If the link has closed, nobody waits for the answer.
        let Some(connection) = self.connections.get(link) else { return false };
        let room = Arc::clone(&connection.link_room.0);
        *held = room.try_acquire_many_owned(expected.min(KEPT_BYTES_MAX) as u32).ok();
        held.is_some()
    }

    pub(super) fn may_keep_query(&self, query: &mut PendingQuery) -> bool {
        !query.is_forwarded() || self.find_room(query.connection, query.function, &mut query.room)
    }

    fn may_keep_operation(&self, queued: &mut QueuedOperation) -> bool {
        match queued.requester {
            Requester::Command { connection, .. } if queued.is_forwarded() => {
                self.find_room(connection, queued.function, &mut queued.room)
            }
            _ => true,
        }
    }

    fn hand_back_command(&mut self, queued: &QueuedOperation) {
        if let Requester::Command { connection, command, bytes, .. } = queued.requester {
            self.connections.command_done(connection, bytes);
            self.refuse_command(connection, command, HANDED_BACK);
        }
    }
}

impl Gateway {
    pub(super) fn hand_back_surplus_queries(&mut self) {
        let is_surplus = |query: &mut PendingQuery| !self.clients.may_keep_query(query);
        let mut surplus = self.queries.remove(is_surplus);
        surplus.extend(self.reads.remove_queries(is_surplus));
        for query in surplus {
            self.clients.refuse_query(query, HANDED_BACK);
        }
    }
}

impl Leader<'_> {
    pub(super) fn queue_or_hand_back(&mut self, source: Source, mut queued: QueuedOperation) {
        if self.clients.may_keep_operation(&mut queued) {
            self.batcher.push(source, queued);
        } else {
            self.clients.hand_back_command(&queued);
        }
    }

    /// Learns the sizes of an entry's responses. After a large one, hands the surplus commands back.
    pub(super) fn learn_response_sizes(&mut self, load: &EntryLoad, applied: &EntryResult) {
        let sizes = self.deps.answer_budget.sizes();
        let mut has_large_response = false;
        for (position, function) in load.functions() {
            if let OperationResult::Responded { response, .. } = &applied.results[position] {
                let bytes = response.bytes() as usize;
                sizes.learn(function, bytes);
                has_large_response |= bytes > SMALL_BYTES;
            }
        }
        if has_large_response {
            self.hand_back_surplus_commands();
        }
    }

    fn hand_back_surplus_commands(&mut self) {
        let surplus =
            self.batcher.remove_operations(|queued| !self.clients.may_keep_operation(queued));
        for queued in surplus {
            self.clients.hand_back_command(&queued);
        }
    }
}
