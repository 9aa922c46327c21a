//! Requests that need a ReadIndex: a quorum confirms that this node still leads (Raft dissertation,
//! section 6.4).
//!
//! A *round* is one ReadIndex. It serves all requests that arrived before it began. Most requests are queries. A few
//! others, such as the expiry of sessions, also need a confirmed leader: see [`PendingRead`].

use std::collections::BTreeMap;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_protocol::v2::Outcome;
use quorate_protocol::{Nonce, SessionId};
use quorate_raft::Consensus;

use super::Gateway;
use super::client_socket::ConnectionId;
use super::clients::Clients;
use super::handle::{CloseRefused, CloseReply, send_reply};
use super::module_queries::Asker;
use super::query_scheduler::PendingQuery;
use super::reserved::session_in_deadline_query;
use super::session_opening::Opening;

/// Maximum number of ReadIndex rounds that run at the same time.
const ROUNDS_MAX: usize = 2;

#[derive(Debug)]
pub(super) enum PendingRead {
    Query(PendingQuery),
    /// A client asks for a session, in one of two cases:
    ///
    /// - This node does not know the session. Only a confirmed leader may say that it is gone.
    /// - This node leads, but does not serve clients yet.
    OpenSession {
        connection: ConnectionId,
        nonce: Nonce,
        /// The request to create or continue the session.
        opening: Opening,
    },
    /// An administrator closes a session that this node does not know.
    CloseSession {
        session: SessionId,
        reply: CloseReply,
    },
    /// Sessions have timed out. Only a confirmed leader may propose their expiry.
    Expiry,
}

#[derive(Default)]
pub(super) struct Reads {
    /// Requests that arrived after the last round began.
    waiting: Vec<PendingRead>,
    /// The running rounds, by their numbers.
    rounds: BTreeMap<u64, ReadRound>,
    /// Each ends with the number of its round, and with true if a quorum has confirmed the leader.
    read_indexes: FuturesUnordered<BoxFuture<'static, (u64, bool)>>,
}

pub(super) struct ReadRound {
    pub(super) term: u64,
    /// A quorum has confirmed that this node leads, and everything committed before the round is
    /// applied.
    pub(super) is_confirmed: bool,
    pub(super) reads: Vec<PendingRead>,
}

impl Reads {
    pub(super) fn push(&mut self, read: PendingRead) {
        self.waiting.push(read);
    }

    /// Removes the request for a session of a client that has disconnected.
    pub(super) fn remove_opening(&mut self, id: ConnectionId) {
        self.waiting.retain(|read| match read {
            PendingRead::OpenSession { connection, .. } => *connection != id,
            _ => true,
        });
    }

    /// Removes and returns the selected queries, also from running rounds. `is_selected` sees the oldest first.
    pub(super) fn remove_queries(
        &mut self,
        mut is_selected: impl FnMut(&mut PendingQuery) -> bool,
    ) -> Vec<PendingQuery> {
        let mut removed = Vec::new();
        let in_rounds = self.rounds.values_mut().map(|round| &mut round.reads);
        for reads in in_rounds.chain([&mut self.waiting]) {
            let selected = reads.extract_if(.., |read| match read {
                PendingRead::Query(query) => is_selected(query),
                _ => false,
            });
            for read in selected {
                if let PendingRead::Query(query) = read {
                    removed.push(query);
                }
            }
        }
        removed
    }

    /// Takes the requests that wait for a round. The running rounds keep theirs.
    pub(super) fn clear(&mut self) -> Vec<PendingRead> {
        std::mem::take(&mut self.waiting)
    }

    /// Starts a round for all waiting requests, unless enough rounds run.
    pub(super) fn start(&mut self, consensus: &Consensus, term: u64) {
        if self.waiting.is_empty() || self.rounds.len() >= ROUNDS_MAX {
            return;
        }
        let reads = self.clear();
        let number = self.rounds.last_key_value().map_or(0, |(last, _)| last + 1);
        self.rounds.insert(number, ReadRound { term, is_confirmed: false, reads });
        let consensus = consensus.clone();
        self.read_indexes
            .push(Box::pin(async move { (number, consensus.read_index().await.is_ok()) }));
    }

    /// Waits for the end of a round. Returns `None` if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<ReadRound> {
        let (number, is_confirmed) = self.read_indexes.next().await?;
        self.rounds.remove(&number).map(|round| ReadRound { is_confirmed, ..round })
    }
}

impl Gateway {
    /// Starts a round if requests wait for one, and starts the queries that are ready to run.
    pub(super) fn start_reads(&mut self) {
        let time_us = if let Some(leader) = self.leader() {
            leader.reads.start(&leader.deps.consensus, leader.state.term);
            // Queries see the leader's clock, because the time in the replicated state stands still without commands.
            leader.state.clock.now_us(leader.deps.driver.now())
        } else {
            // With 0, the queries of a follower see the time of the last entry.
            0
        };
        self.queries.start(&self.deps, time_us);
    }

    /// Serves the requests of a round. Refuses them if the round has failed, or this node no longer leads in its term.
    pub(super) fn reads_completed(&mut self, round: ReadRound) {
        if !round.is_confirmed {
            self.deps.metrics.read_indexes_failed.inc();
        }
        for read in round.reads {
            let Some(mut leader) = self.leader_in(round.term) else {
                self.clients.refuse_read(read);
                continue;
            };
            if !round.is_confirmed {
                if matches!(read, PendingRead::Expiry) {
                    // Allow another round for the overdue sessions.
                    leader.state.is_confirming_expiry = false;
                } else {
                    self.clients.refuse_read(read);
                }
                continue;
            }
            match read {
                PendingRead::Query(query) => match session_in_deadline_query(&query.payload) {
                    Some(session) if matches!(query.asker, Asker::Client(_)) => {
                        leader.answer_deadline_query(query, session);
                    }
                    _ => self.accept_query(query),
                },
                PendingRead::OpenSession { connection, nonce, opening } => {
                    leader.open_confirmed_session(connection, nonce, opening);
                }
                PendingRead::CloseSession { session, reply } => {
                    leader.close_for_admin(session, reply)
                }
                PendingRead::Expiry => leader.expire_sessions(),
            }
        }
    }
}

impl Clients {
    /// Responds to a pending query that has not run.
    pub(super) fn refuse_query(&mut self, query: PendingQuery, outcome: Outcome) {
        self.connections.query_done(query.connection, query.payload.len());
        let applied_index = 0;
        self.deps.respond_to_query(query.connection, query.correlation, applied_index, outcome);
    }

    /// Tells the sender of a request that this node does not lead, or could not confirm that it does.
    pub(super) fn refuse_read(&mut self, read: PendingRead) {
        match read {
            PendingRead::Query(query) => self.refuse_query(query, self.not_leader()),
            PendingRead::OpenSession { connection, nonce, .. } => {
                let nonce = self.opening_ended(connection, nonce);
                self.redirect_client(connection, nonce);
            }
            PendingRead::CloseSession { reply, .. } => {
                send_reply(reply, Err(CloseRefused::NotLeader));
            }
            // The leader itself has asked, so there is nobody to tell.
            PendingRead::Expiry => {}
        }
    }
}
