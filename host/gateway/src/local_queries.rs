//! The queries of this node's HTTP API. They take turns on the same threads as those of ZeroMQ clients, but need no
//! connection and no leader. The caller has already waited for the [read index](crate::read_index), unless the query
//! may be stale.

use quorate_core::module::ModuleHash;
use quorate_protocol::v2::{Outcome, TraceId};
use quorate_runtime::drive::Instant;
use tokio::sync::oneshot;

use crate::answer_budget::SMALL_BYTES;
use crate::handle::send_reply;
use crate::module_queries::Asker;
use crate::monitor::{FunctionId, RequestName, TracedCall};
use crate::query_scheduler::{PendingQuery, Recipient};
use crate::{Gateway, GatewayHandle};

#[derive(Debug)]
pub struct LocalQuery {
    pub asker: Asker,
    /// The public key of an authenticated client.
    pub key: Option<[u8; 32]>,
    /// The module that has encoded the payload.
    pub module: ModuleHash,
    pub function: FunctionId,
    pub payload: Vec<u8>,
    pub request: TraceId,
    pub traced: Option<Box<TracedCall>>,
    pub arrived_at: Instant,
    /// The room that the reader has [reserved](crate::answer_budget::Reader::reserve) for the answer.
    pub reserved_bytes: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub enum LocalAnswer {
    /// `index` is the newest log entry that the query has seen, or 0 if it was refused.
    Outcome { index: u64, outcome: Outcome },
    /// The query has not run, because its function has begun to give far larger answers than it has room for.
    NeedsRoom { bytes: usize },
    /// The query has not run, because a different module is active.
    ModuleChanged,
}

pub(super) type QueuedLocalQuery = (LocalQuery, oneshot::Sender<LocalAnswer>);

impl GatewayHandle {
    /// Runs a query over this node's data. Returns `None` if the gateway has ended. Cancel-safe.
    pub async fn query(&self, query: LocalQuery) -> Option<LocalAnswer> {
        let (reply, answer) = oneshot::channel();
        self.local_queries.send((query, reply)).ok()?;
        answer.await.ok()
    }
}

#[derive(Debug)]
pub(super) struct LocalRecipient {
    module: ModuleHash,
    reserved_bytes: usize,
    pub(super) reply: oneshot::Sender<LocalAnswer>,
}

impl LocalRecipient {
    /// Returns the recipient if its query may run now. Otherwise tells it why not.
    pub(super) fn admit(self, active: Option<ModuleHash>, expected_bytes: usize) -> Option<Self> {
        let obstacle = if active.is_some_and(|active| active != self.module) {
            LocalAnswer::ModuleChanged
        } else if expected_bytes > SMALL_BYTES.max(2 * self.reserved_bytes) {
            LocalAnswer::NeedsRoom { bytes: expected_bytes }
        } else {
            return Some(self);
        };
        send_reply(self.reply, obstacle);
        None
    }
}

impl Gateway {
    pub(super) fn local_query(&mut self, (query, reply): QueuedLocalQuery) {
        let LocalQuery { module, reserved_bytes, .. } = query;
        let recipient = Recipient::Local(LocalRecipient { module, reserved_bytes, reply });
        // The HTTP API has checked the key before the read index, and its list of clients follows the data with a delay.
        if query.key.is_some_and(|key| self.clients.is_revoked_now(key)) {
            let applied_index = 0;
            return self.deps.respond_to_query(recipient, applied_index, Outcome::Forbidden);
        }
        self.accept_query(PendingQuery {
            recipient,
            session: None,
            asker: query.asker,
            function: Some(query.function),
            name: Some(RequestName::Http(query.request)),
            traced: query.traced,
            payload: query.payload,
            arrived_at: query.arrived_at,
        });
    }
}
