//! Hands calls back to the node that has forwarded them, if their answers turn out to be large.
//!
//! A node forwards a call of its HTTP API only when the reader has [room](crate::answer_budget) for the expected answer.
//! But it may have sent thousands before it sees the first large answer. The leader sees that answer first, and refuses
//! the surplus calls before they run. The node then repeats each one as soon as its reader has room.

use std::collections::BTreeMap;

use quorate_core::apply::EntryResult;
use quorate_core::result::OperationResult;
use quorate_protocol::v2::Outcome;

use super::Gateway;
use super::answer_budget::{AnswerSizes, SMALL_BYTES};
use super::batcher::{EntryLoad, Requester};
use super::client_socket::ConnectionId;
use super::leader::Leader;
use super::monitor::FunctionId;

/// A node forwards calls with at most this many bytes of expected answers at a time. A leader of release 0.1.6 drops a
/// link with more than 8 MiB of unsent answers.
pub const FORWARDED_BYTES_MAX: usize = 6 << 20;
/// The leader keeps calls of one link with this many bytes of expected answers. The margin allows for a node whose
/// estimate is a little lower.
const KEPT_BYTES_MAX: usize = FORWARDED_BYTES_MAX + (2 << 20);
/// The node itself knows when its reader has room, so the leader asks for no backoff.
const HANDED_BACK: Outcome = Outcome::Overloaded { retry_after_ms: 0 };

/// Adds up the expected answers of the waiting calls of each link.
struct WaitingAnswers<'a> {
    sizes: &'a AnswerSizes,
    bytes: BTreeMap<ConnectionId, usize>,
}

impl<'a> WaitingAnswers<'a> {
    fn new(sizes: &'a AnswerSizes) -> Self {
        Self { sizes, bytes: BTreeMap::new() }
    }

    /// Adds a call, and returns true if it must go back.
    fn is_surplus(&mut self, link: ConnectionId, function: Option<FunctionId>) -> bool {
        let expected = function.map_or(0, |function| self.sizes.expected(function));
        if expected <= SMALL_BYTES {
            return false;
        }
        let bytes = self.bytes.entry(link).or_default();
        *bytes += expected;
        *bytes > KEPT_BYTES_MAX
    }
}

impl Gateway {
    pub(super) fn hand_back_surplus_queries(&mut self) {
        let mut waiting = WaitingAnswers::new(self.deps.answer_budget.sizes());
        let surplus = self.queries.remove(|query| {
            query.is_forwarded() && waiting.is_surplus(query.connection, query.function)
        });
        for query in surplus {
            self.clients.refuse_query(query, HANDED_BACK);
        }
    }
}

impl Leader<'_> {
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
        let mut waiting = WaitingAnswers::new(self.deps.answer_budget.sizes());
        let surplus = self.batcher.remove_operations(|queued| match queued.requester {
            Requester::Command { connection, .. } if queued.is_forwarded() => {
                waiting.is_surplus(connection, queued.function)
            }
            _ => false,
        });
        for queued in surplus {
            if let Requester::Command { connection, command, bytes, .. } = queued.requester {
                self.clients.connections.command_done(connection, bytes);
                self.clients.refuse_command(connection, command, HANDED_BACK);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::function::{FunctionKind, FunctionName};

    use super::*;

    #[test]
    fn only_large_calls_beyond_the_limit_of_their_link_go_back() {
        let function = |name| FunctionId::of(&FunctionName::new(FunctionKind::Query, name));
        let sizes = AnswerSizes::default();
        sizes.learn(function("large"), 1 << 20);
        let mut waiting = WaitingAnswers::new(&sizes);
        let mut kept = |link, name| {
            let link = ConnectionId::Socket(link);
            (0..100).filter(|_| !waiting.is_surplus(link, Some(function(name)))).count()
        };
        assert_eq!(kept(1, "large"), KEPT_BYTES_MAX >> 20);
        assert_eq!(kept(1, "small"), 100);
        assert_eq!(kept(2, "large"), KEPT_BYTES_MAX >> 20);
    }
}
