//! The state that the task for live queries keeps about each subscriber and its queries.
//!
//! A query is *marked* if it must run: because it is new, or because a key that it has read has changed. A subscriber
//! with a marked query is *queued*, and waits for its *turn*, in which its marked queries run and lose their marks.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::module::ModuleHash;
use quorate_core::read_set::ReadSet;
use quorate_protocol::v2::TraceId;
use quorate_runtime::drive::Instant;

use super::queue::{Queue, Ticket};
use super::{Hash, LiveQuery, Mailbox, Progress, Reservation, Share};
use crate::module_queries::Asker;
use crate::thread_shares::ThreadShare;

/// One subscription, or a *group* of visitors' subscriptions with equal queries.
pub(super) struct Subscriber {
    /// The sender of the queries, as the module sees it.
    pub(super) asker: Asker,
    /// The request of the first subscription.
    pub(super) request: TraceId,
    pub(super) ticket: Ticket,
    /// The subscriber's budget of memory and time.
    pub(super) share: Share,
    /// The module for which the payloads were encoded.
    pub(super) module: ModuleHash,
    /// The hash that the subscriptions of a group have in common. `None` for clients and users.
    pub(super) group: Option<Hash>,
    pub(super) queries: Vec<Query>,
    /// The *mailbox* of each subscription, by its id. The subscription's stream takes the answers from there.
    pub(super) mailboxes: BTreeMap<u64, Arc<Mailbox>>,
    /// Stays true until the end of the turn.
    pub(super) is_queued: bool,
    /// Until then, the passing of time marks no query. So a costly query does not run without a pause.
    pub(super) rests_until: Option<Instant>,
}

pub(super) struct Query {
    /// The subscriber's number for the query.
    pub(super) number: usize,
    pub(super) call: Arc<QueryCall>,
    pub(super) is_marked: bool,
    /// The ranges of keys that the last run has read.
    pub(super) reads: Arc<ReadSet>,
    /// Counts the memory of `reads` against the share.
    pub(super) reads_memory: Option<Reservation>,
    /// The hash of the last answer. `None` before the first run.
    pub(super) answer_hash: Option<Hash>,
}

/// The part of a query that a thread needs to run it.
pub(super) struct QueryCall {
    pub(super) payload: Vec<u8>,
    /// Hash of the sender and the payload. Queries with the same identity run only once in a *round*, in which all
    /// turns share one view of the data.
    pub(super) identity: Hash,
    pub(super) thread_shares: [ThreadShare; 4],
}

impl Subscriber {
    pub(super) fn mark_all(&mut self) {
        for query in &mut self.queries {
            query.is_marked = true;
        }
    }

    /// Puts the subscriber into the queue, unless it is queued already.
    pub(super) fn enqueue(&mut self, queue: &mut Queue, now: Instant) {
        if self.is_queued {
            return;
        }
        self.is_queued = true;
        for mailbox in self.mailboxes.values() {
            mailbox.content.lock().progress = Progress::Waiting(now);
        }
        queue.push(self.ticket);
    }
}

impl Query {
    pub(super) fn new(query: LiveQuery, asker: &Asker) -> Self {
        let call = QueryCall {
            identity: identity_of(asker, &query.payload),
            thread_shares: ThreadShare::all_of(asker, query.function),
            payload: query.payload,
        };
        Self {
            number: query.number,
            call: Arc::new(call),
            is_marked: true,
            reads: Arc::default(),
            reads_memory: None,
            answer_hash: None,
        }
    }
}

fn identity_of(asker: &Asker, payload: &[u8]) -> Hash {
    let (tag, name) = match asker {
        Asker::Client(name) => (0, name.as_deref().unwrap_or_default()),
        Asker::User(user) => (1, &**user),
        Asker::Visitor => (2, ""),
    };
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[tag]);
    hasher.update(&name.len().to_le_bytes());
    hasher.update(name.as_bytes());
    hasher.update(payload);
    hasher.finalize().into()
}
