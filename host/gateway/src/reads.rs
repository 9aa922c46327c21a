//! Requests that need a ReadIndex: a quorum confirms that this node still leads (Raft dissertation,
//! section 6.4).
//!
//! A *round* is one ReadIndex. It serves all requests that arrived before it began. Most requests are queries. A few
//! others, such as the expiry of sessions, also need a confirmed leader: see [`PendingRead`]. These rounds end with the
//! leader's term. The HTTP API works on any node, and has [its own](crate::read_index).

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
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
    rounds: FuturesUnordered<BoxFuture<'static, ReadRound>>,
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
        let consensus = consensus.clone();
        self.rounds.push(Box::pin(async move {
            ReadRound { term, is_confirmed: consensus.read_index().await.is_ok(), reads }
        }));
    }

    /// Waits for the end of a round. Returns `None` if none runs. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<ReadRound> {
        self.rounds.next().await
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
            // With 0, queries see the time of the last entry.
            self.deps.apply_status.time().known_us(&self.deps.driver).unwrap_or(0)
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
    /// Tells the sender of a request that this node does not lead, or could not confirm that it does.
    pub(super) fn refuse_read(&mut self, read: PendingRead) {
        match read {
            PendingRead::Query(query) => {
                let applied_index = 0;
                self.answer_query(query, applied_index, self.not_leader());
            }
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
