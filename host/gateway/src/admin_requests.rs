//! Handles the requests that the admin API sends to the gateway task: list and close sessions, propose operations that
//! change the cluster, and stop all proposals for a moment.

use quorate_core::entry::Operation;
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::split::SplitAction;
use quorate_protocol::SessionId;

use super::Gateway;
use super::batcher::Requester;
use super::handle::{
    AdminRequest, CloseRefused, CloseReply, InFlight, ProposalRefused, ProposalReply,
    SessionFilter, SessionStatus, send_reply,
};
use super::leader::Leader;
use super::reads::PendingRead;
use super::sessions::LiveSession;

impl Gateway {
    pub(super) fn handle_admin_request(&mut self, request: AdminRequest) {
        // `leader()` is `None` unless this node leads and serves clients.
        match (request, self.leader()) {
            (AdminRequest::Sessions { filter, reply }, leader) => {
                send_reply(reply, leader.map(|leader| leader.session_statuses(filter)));
            }
            // A *hold* stops all proposals while a deployment checks the data. `Release` ends it, and so does
            // `ProposeFirst`, whose operation then goes before all that have waited.
            (AdminRequest::Hold { reply }, _) => self.begin_hold(reply),
            (AdminRequest::Release { hold }, _) => {
                self.holds.release(hold);
            }
            (AdminRequest::ProposeFirst { hold, operation, reply }, _) => {
                self.end_hold_with(hold, *operation, reply);
            }
            (AdminRequest::Propose { operation, reply }, Some(mut leader)) => {
                leader.propose_for_admin(*operation, reply);
            }
            (AdminRequest::CloseSession { session, reply }, Some(mut leader)) => {
                if leader.state.sessions.get(session).is_some() {
                    leader.close_for_admin(session, reply);
                } else {
                    // A newer leader may have created the session. So before saying that there is none, confirm with a
                    // ReadIndex that this node still leads.
                    leader.reads.push(PendingRead::CloseSession { session, reply });
                }
            }
            (AdminRequest::Propose { reply, .. }, None) => {
                send_reply(reply, Err(ProposalRefused::NotLeader));
            }
            (AdminRequest::CloseSession { reply, .. }, None) => {
                send_reply(reply, Err(CloseRefused::NotLeader));
            }
        }
    }
}

impl Leader<'_> {
    fn session_statuses(&self, filter: SessionFilter) -> Vec<SessionStatus> {
        let sessions = &self.state.sessions;
        let status = |session| Some(self.session_status(session, sessions.get(session)?));
        match filter {
            SessionFilter::All => {
                sessions.iter().filter_map(|(session, _)| status(session)).collect()
            }
            SessionFilter::Only(wanted) => wanted.into_iter().filter_map(status).collect(),
        }
    }

    fn session_status(&self, session: SessionId, live: &LiveSession) -> SessionStatus {
        let connection = live.connection.and_then(|id| self.clients.connections.get(id));
        let now = self.deps.driver.now();
        SessionStatus {
            session,
            connection: live.connection,
            remote: connection.map(|connection| connection.remote.clone()),
            timeout: live.timeout,
            expires_in: live.deadline.saturating_duration_since(now),
            in_flight: InFlight {
                commands: connection.map_or(0, |connection| connection.pending_commands()),
                queries: connection.map_or(0, |connection| connection.pending_queries()),
                requests: live.requests_in_flight(),
            },
        }
    }

    /// Queues the operation in the batcher's *internal* queue, which goes before the queues of clients.
    fn propose_for_admin(&mut self, operation: Operation, reply: ProposalReply) {
        if !self.batcher.has_internal_room() || (needs_space(&operation) && self.lacks_space) {
            return send_reply(reply, Err(ProposalRefused::Busy));
        }
        self.batcher.push_internal(
            operation,
            Requester::AdminProposal { reply },
            self.deps.driver.now(),
        );
    }

    /// Closes a session. For a session that this node does not know, the reply says that there is none. So call this
    /// for such a session only after a ReadIndex has confirmed the leader ([`PendingRead::CloseSession`]).
    pub(super) fn close_for_admin(&mut self, session: SessionId, reply: CloseReply) {
        let Some(live) = self.state.sessions.get(session) else {
            return send_reply(reply, Err(CloseRefused::NoSession));
        };
        if !self.batcher.has_internal_room() {
            return send_reply(reply, Err(CloseRefused::Busy));
        }
        // If the client continues the session first, the generation is outdated, and the session
        // stays open.
        let operation = Operation::CloseSession { session, generation: live.generation };
        self.batcher.push_internal(
            operation,
            Requester::AdminClose { session, reply },
            self.deps.driver.now(),
        );
    }
}

/// Returns true for an operation that adds data, and so is refused as `Busy` while the disks are nearly full.
fn needs_space(operation: &Operation) -> bool {
    match operation {
        Operation::ModuleChunk { .. } | Operation::MigrationStep { .. } => true,
        Operation::Split(split) => {
            // `Step` copies rows in the source of a split, and `Take` adds a parcel of rows to its target.
            matches!(split.action, SplitAction::Step { .. } | SplitAction::Take { .. })
        }
        _ => false,
    }
}

/// Returns the answer for an administrator who has closed a session.
pub(super) fn close_result(result: &OperationResult) -> Result<(), CloseRefused> {
    match result {
        OperationResult::Ended(_) => Ok(()),
        OperationResult::Refused(Refusal::NoSession) => Err(CloseRefused::NoSession),
        // The operation named an outdated generation of the session.
        OperationResult::Refused(Refusal::Fenced) => Err(CloseRefused::Continued),
        _ => Err(CloseRefused::Busy),
    }
}
