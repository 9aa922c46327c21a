//! The interface through which the rest of the node, mainly the admin API, talks to the gateway: the task that serves
//! clients and proposes their commands.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::result::OperationResult;
use quorate_protocol::SessionId;
use tokio::sync::{mpsc, oneshot, watch};

use super::client_socket::ConnectionId;
use super::local_queries::QueuedLocalQuery;

/// Talks to a running gateway. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GatewayHandle {
    pub(super) stop: watch::Sender<bool>,
    pub(super) is_serving: watch::Receiver<bool>,
    pub(super) progress: watch::Receiver<GatewayProgress>,
    pub(super) requests: mpsc::Sender<AdminRequest>,
    /// Needs no bound, because the HTTP API limits its running calls.
    pub(super) local_queries: mpsc::UnboundedSender<QueuedLocalQuery>,
}

/// Counters that show whether the gateway and the work that it waits for move. The gateway updates them at each tick.
#[derive(Debug, Clone, Copy, Default)]
pub struct GatewayProgress {
    /// Grows ten times a second, unless the gateway's task hangs.
    pub ticks: u64,
    /// The number of completed entries, if further ones are in flight.
    pub entries_wait_after: Option<u64>,
    /// The number of completed batches of queries, if further ones run.
    pub queries_wait_after: Option<u64>,
    /// Queries wait for a free thread.
    pub has_queued_queries: bool,
}

/// Requests from the rest of the node to the gateway, for [`Gateway::run`](super::Gateway::run).
pub struct AdminRequests {
    pub(super) stopped: watch::Receiver<bool>,
    pub(super) requests: mpsc::Receiver<AdminRequest>,
    pub(super) local_queries: mpsc::UnboundedReceiver<QueuedLocalQuery>,
}

pub(super) enum AdminRequest {
    /// The reply is `None` if this node does not lead.
    Sessions {
        filter: SessionFilter,
        reply: oneshot::Sender<Option<Vec<SessionStatus>>>,
    },
    CloseSession {
        session: SessionId,
        reply: CloseReply,
    },
    Propose {
        operation: Box<Operation>,
        reply: ProposalReply,
    },
    /// Begins a *hold*, which stops all proposals. `hold.rs` explains this request and the next two.
    Hold {
        reply: HoldReply,
    },
    /// Ends the hold with this number.
    Release {
        hold: u64,
    },
    /// Ends the hold, and proposes `operation` ahead of the operations that were queued during the hold.
    ProposeFirst {
        hold: u64,
        operation: Box<Operation>,
        reply: ProposalReply,
    },
}

/// Selects the sessions whose status is returned.
pub(super) enum SessionFilter {
    All,
    Only(Vec<SessionId>),
}

pub(super) type CloseReply = oneshot::Sender<Result<(), CloseRefused>>;
pub(super) type ProposalReply = oneshot::Sender<Result<Proposed, ProposalRefused>>;
/// Receives the number of the hold, once all entries that were proposed before it are applied.
pub(super) type HoldReply = oneshot::Sender<Result<u64, ProposalRefused>>;

/// A guard from [`GatewayHandle::hold`]. While it exists, the leader proposes nothing, so the data does not change,
/// and clients wait.
#[derive(Debug)]
pub struct ProposalHold {
    number: u64,
    gateway: GatewayHandle,
}

impl ProposalHold {
    /// Ends the hold with a proposal. Like [`GatewayHandle::propose`], but the operation is the next one in the log.
    ///
    /// # Errors
    /// As [`GatewayHandle::propose`], and [`ProposalRefused::Busy`] if the hold has ended, because it took too long or
    /// the leader changed.
    pub async fn propose(self, operation: Operation) -> Result<Proposed, ProposalRefused> {
        let operation = Box::new(operation);
        let request = |reply| AdminRequest::ProposeFirst { hold: self.number, operation, reply };
        self.gateway.send_proposal(request).await
    }
}

impl Drop for ProposalHold {
    fn drop(&mut self) {
        // If the queue is full, the release is lost, and the gateway ends the hold at its time limit (`hold.rs`).
        let _ = self.gateway.requests.try_send(AdminRequest::Release { hold: self.number });
    }
}

/// The result of an operation that [`GatewayHandle::propose`] has put into the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposed {
    /// Index of the log entry.
    pub index: u64,
    /// The entry was applied, but `core` may still have refused the operation.
    pub result: OperationResult,
}

/// Error of [`GatewayHandle::propose`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposalRefused {
    #[error("this node does not lead")]
    NotLeader,
    /// Too many operations wait, or the disk is almost full.
    #[error("the node is too busy")]
    Busy,
    /// The operation was proposed, and may still take effect.
    #[error("the leader changed, so the outcome is unknown")]
    Unknown,
}

/// Error of [`GatewayHandle::close_session`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CloseRefused {
    #[error("this node does not lead")]
    NotLeader,
    #[error("there is no such session")]
    NoSession,
    /// The client continued the session over another connection after the request.
    #[error("its client has continued the session meanwhile")]
    Continued,
    #[error("the node is too busy")]
    Busy,
    /// The close was proposed, and may still take effect.
    #[error("the leader changed, so it is unknown whether the session was closed")]
    Unknown,
}

/// A session as the leader sees it.
#[derive(Debug, Clone)]
pub struct SessionStatus {
    pub session: SessionId,
    pub connection: Option<ConnectionId>,
    /// The client's address.
    pub remote: Option<String>,
    pub timeout: Duration,
    /// Time until the session expires, if the client stays silent.
    pub expires_in: Duration,
    pub in_flight: InFlight,
}

/// Work in progress for a session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InFlight {
    /// Commands that are queued or in the log.
    pub commands: usize,
    /// Queries that are not answered.
    pub queries: usize,
    /// Requests from the module to the client that are sent and not acknowledged.
    pub requests: usize,
}

impl GatewayHandle {
    /// Tells clients that the node stops, and ends the gateway's task.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits until the gateway's task has ended. Cancel-safe.
    pub async fn ended(&self) {
        self.requests.closed().await;
    }

    /// Returns true if this node leads and serves clients.
    pub fn is_serving(&self) -> bool {
        *self.is_serving.borrow()
    }

    pub fn watch_serving(&self) -> watch::Receiver<bool> {
        self.is_serving.clone()
    }

    pub fn progress(&self) -> GatewayProgress {
        *self.progress.borrow()
    }

    /// Returns the sessions of the cluster, or nothing if this node does not lead.
    pub async fn sessions(&self) -> Vec<SessionStatus> {
        self.request_sessions(SessionFilter::All).await.unwrap_or_default()
    }

    /// Returns those of `sessions` that exist, or `None` if this node does not lead.
    pub async fn sessions_among(&self, sessions: Vec<SessionId>) -> Option<Vec<SessionStatus>> {
        self.request_sessions(SessionFilter::Only(sessions)).await
    }

    async fn request_sessions(&self, filter: SessionFilter) -> Option<Vec<SessionStatus>> {
        let (reply, response) = oneshot::channel();
        self.requests.send(AdminRequest::Sessions { filter, reply }).await.ok()?;
        response.await.ok()?
    }

    /// Closes a session for an administrator, and tells its client. Returns once the session has
    /// ended.
    ///
    /// # Errors
    /// After [`CloseRefused::Unknown`] the session may be closed or not. Otherwise it is unchanged.
    /// Not cancel-safe: the session may be closed nevertheless.
    pub async fn close_session(&self, session: SessionId) -> Result<(), CloseRefused> {
        let (reply, response) = oneshot::channel();
        let sent = self.requests.send(AdminRequest::CloseSession { session, reply }).await;
        // A gateway that has ended does not lead.
        sent.map_err(|_| CloseRefused::NotLeader)?;
        response.await.unwrap_or(Err(CloseRefused::Unknown))
    }

    /// Proposes an operation for an administrator, and returns its result.
    ///
    /// # Errors
    /// After [`ProposalRefused::Unknown`] the operation may take effect or not. Otherwise nothing
    /// has changed. Not cancel-safe: the operation may be applied nevertheless.
    pub async fn propose(&self, operation: Operation) -> Result<Proposed, ProposalRefused> {
        let operation = Box::new(operation);
        self.send_proposal(|reply| AdminRequest::Propose { operation, reply }).await
    }

    /// Stops proposing, and returns when all proposed entries have been applied.
    ///
    /// # Errors
    /// If this node does not lead, or if the entries take too long.
    pub async fn hold(&self) -> Result<ProposalHold, ProposalRefused> {
        let (reply, response) = oneshot::channel();
        let sent = self.requests.send(AdminRequest::Hold { reply }).await;
        sent.map_err(|_| ProposalRefused::NotLeader)?;
        // A hold changes nothing, so its outcome is never unknown. If the gateway has ended, this node does not lead.
        let number = response.await.unwrap_or(Err(ProposalRefused::NotLeader))?;
        Ok(ProposalHold { number, gateway: self.clone() })
    }

    async fn send_proposal(
        &self,
        request: impl FnOnce(ProposalReply) -> AdminRequest,
    ) -> Result<Proposed, ProposalRefused> {
        let (reply, response) = oneshot::channel();
        let sent = self.requests.send(request(reply)).await;
        // A gateway that has ended does not lead.
        sent.map_err(|_| ProposalRefused::NotLeader)?;
        response.await.unwrap_or(Err(ProposalRefused::Unknown))
    }
}

impl std::fmt::Debug for AdminRequests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminRequests").finish_non_exhaustive()
    }
}

/// Replies to a request of the rest of the node. It is not an error if the sender has stopped waiting.
pub(super) fn send_reply<T>(reply: oneshot::Sender<T>, response: T) {
    let _ = reply.send(response);
}
