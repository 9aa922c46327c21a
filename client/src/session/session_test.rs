//! Tests of the session without I/O. Each test passes in events and time, and checks the frames.
//!
//! This file has their fixture, [`TestSession`], with which a test plays both the application and the nodes. A node
//! *grants* the session when it accepts the client's request to create or continue it.

mod calls;
mod connection;
mod model;
mod traces;

use quorate_protocol::{
    CommitIndex, LogIndex, NodeId,
    limits::{COMMAND_BYTES_MAX, SESSION_PENDING_MAX},
    v2::{
        Consistency, Member, Outcome, ReceivedRequest, RejectReason, ServerMessage,
        SessionCloseReason,
    },
};
use tokio::sync::oneshot::error::TryRecvError;

use super::*;
use crate::{AppliedCommand, CallRejection, NotAppliedReason, QueryAnswer, SeededRandomness};

const SESSION: SessionId = SessionId([9; 16]);
const SECRET: SessionSecret = SessionSecret([7; 32]);
/// The two endpoints that the session knows.
const A: &str = "tcp://a:1";
const B: &str = "tcp://b:1";
/// Time after which a call fails.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which an unanswered command or query is sent again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the client gives up a node that does not answer its request for the session.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const SESSION_TIMEOUT_MS: u32 = 30_000;
/// The first backoff is 100 ms, with a jitter of up to 25 %.
const FIRST_BACKOFF_MAX: Duration = Duration::from_millis(125);

/// The application's end of a command or query, at which its result arrives.
type Call = oneshot::Receiver<Result<AppliedCommand, CallError>>;
type Query = oneshot::Receiver<Result<QueryAnswer, CallError>>;

/// A session with endpoints `A` and `B`, and the clock of the test.
struct TestSession {
    session: Session,
    now: Instant,
    /// Generation that the node granted last. Each connection of the session gets a higher one.
    generation: u64,
}

impl TestSession {
    fn new() -> Self {
        Self::with_credentials(None)
    }

    /// A session that continues that of an earlier process.
    fn resumed() -> Self {
        Self::with_credentials(Some(SessionCredentials { session: SESSION, secret: SECRET }))
    }

    fn with_credentials(resume: Option<SessionCredentials>) -> Self {
        let config = SessionConfig {
            endpoints: vec![A.into(), B.into()],
            capabilities: Capabilities::from_iter([("worker", "v1")]),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            request_timeout: REQUEST_TIMEOUT,
            reports_query_ids: false,
            waits_at_sessions_max: true,
            attempt_timeout: ATTEMPT_TIMEOUT,
            resume,
        };
        let events = broadcast::Sender::new(1);
        let session = Session::new(config, Box::new(SeededRandomness(1)), events);
        Self { session, now: Instant::now(), generation: 0 }
    }

    /// A session that is connected to `A`.
    fn connected() -> Self {
        let mut test = Self::new();
        test.connect();
        assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
        test.grant(0);
        test
    }

    /// A session that is connected to `A`, and has sent the command `a` with the id 1.
    fn with_sent_command() -> (Self, Call) {
        let mut test = Self::connected();
        let call = test.call(b"a");
        assert_eq!(test.sent_ids(), [1]);
        (test, call)
    }

    fn connect(&mut self) -> oneshot::Receiver<Result<(), ConnectError>> {
        let (reply, answer) = oneshot::channel();
        self.event(SessionEvent::Connect { deadline: self.now + CALL_TIMEOUT, reply });
        answer
    }

    /// Passes an event to the session. Then answers successful calls of `connect`, as the client's task does.
    fn event(&mut self, event: SessionEvent) {
        self.session.handle(self.now, event);
        for reply in self.session.take_connected_waiters() {
            let _ = reply.send(Ok(()));
        }
    }

    /// Takes the actions that the session has asked for since the last call.
    fn actions(&mut self) -> Vec<SessionAction> {
        self.session.take_actions()
    }

    /// Lets the session send all that it has, and returns these messages. Nothing is sent without this call.
    fn sent(&mut self) -> Vec<ClientMessage> {
        std::iter::from_fn(|| self.session.next_frame(self.now))
            .map(|frame| ClientMessage::decode(&frame).unwrap())
            .collect()
    }

    /// Like [`Self::sent`], but returns only the ids of the commands. Panics at other messages.
    #[track_caller]
    fn sent_ids(&mut self) -> Vec<u64> {
        let id = |message| match message {
            ClientMessage::Command { request, .. } => request.0,
            other => panic!("unexpected message: {other:?}"),
        };
        self.sent().into_iter().map(id).collect()
    }

    /// Lets the session receive a message from the node.
    fn receive(&mut self, message: ServerMessage) {
        self.event(SessionEvent::Received(message.encode().unwrap()));
    }

    /// Opens the connection, and grants the session that the client asks for. `last_executed` is the id of the last
    /// command that the cluster has executed, or 0.
    #[track_caller]
    fn grant(&mut self, last_executed: u64) {
        self.event(SessionEvent::ConnectionOpened);
        self.generation += 1;
        let generation = Generation(self.generation);
        let answer = match self.sent().as_slice() {
            [ClientMessage::CreateSession { nonce, .. }] => ServerMessage::SessionCreated {
                nonce: *nonce,
                session: SESSION,
                secret: SECRET,
                generation,
                timeout_ms: SESSION_TIMEOUT_MS,
            },
            [ClientMessage::ContinueSession { nonce, session: SESSION, secret, .. }]
                if *secret == SECRET =>
            {
                ServerMessage::SessionContinued {
                    nonce: *nonce,
                    generation,
                    last_executed: RequestId(last_executed),
                    // The client ignores this field.
                    highest_lowest_pending: RequestId(0),
                    timeout_ms: SESSION_TIMEOUT_MS,
                }
            }
            other => panic!("unexpected messages: {other:?}"),
        };
        self.receive(answer);
        assert_eq!(self.session.state(), ConnectionState::Connected);
    }

    /// Opens the connection, and lets the client ask for the session, but does not answer. Returns the nonce that an
    /// answer must repeat.
    #[track_caller]
    fn session_nonce(&mut self) -> Nonce {
        self.event(SessionEvent::ConnectionOpened);
        match self.sent()[..] {
            [
                ClientMessage::CreateSession { nonce, .. }
                | ClientMessage::ContinueSession { nonce, .. },
            ] => nonce,
            ref other => panic!("unexpected messages: {other:?}"),
        }
    }

    /// Lets the node reject the request for the session that had this nonce.
    fn reject(&mut self, nonce: Nonce, reason: RejectReason) {
        let leader = None;
        let message = String::new();
        self.receive(ServerMessage::SessionRejected { nonce, reason, leader, message });
    }

    /// Breaks the connection, and grants the session at `endpoint`, which must be the next one.
    #[track_caller]
    fn reconnect(&mut self, endpoint: &str, last_executed: u64) {
        self.event(SessionEvent::ConnectionLost(None));
        assert_eq!(self.actions(), [SessionAction::Connect(endpoint.into())]);
        self.grant(last_executed);
    }

    fn call(&mut self, payload: &[u8]) -> Call {
        let (reply, answer) = oneshot::channel();
        let payload = payload.to_vec();
        let deadline = self.now + CALL_TIMEOUT;
        self.event(SessionEvent::Call(QueuedCommand { payload, parent: None, deadline, reply }));
        answer
    }

    /// Asks for the outcome of an earlier command, as `Client::outcome` does.
    fn outcome(&mut self, id: u64) -> Call {
        let (reply, answer) = oneshot::channel();
        let deadline = self.now + CALL_TIMEOUT;
        self.event(SessionEvent::Outcome { request_id: RequestId(id), deadline, reply });
        answer
    }

    fn query(&mut self) -> Query {
        let (reply, answer) = oneshot::channel();
        let consistency = Consistency::Linearizable;
        let payload = b"q".to_vec();
        let kind = QueryKind::Module { consistency, payload, reply };
        self.event(SessionEvent::Query { kind, parent: None, deadline: self.now + CALL_TIMEOUT });
        answer
    }

    /// Lets the node answer the command with the id `request`. A final outcome gets the invented log index
    /// `100 + request`. A temporary refusal has none.
    fn answer(&mut self, request: u64, outcome: Outcome) {
        let commit_index = outcome.is_final().then_some(CommitIndex::from(100 + request));
        let request = RequestId(request);
        self.receive(ServerMessage::CommandResponse { request, commit_index, outcome });
    }

    /// Lets the node answer a command with success. The response is the id.
    fn succeed(&mut self, request: u64) {
        self.answer(request, Outcome::Success { payload: request.to_be_bytes().to_vec() });
    }

    fn advance(&mut self, time: Duration) {
        self.now += time;
        self.session.tick(self.now);
    }

    fn advance_to_next_timer(&mut self) {
        let wake_at = self.session.wake_at(self.now).unwrap();
        self.advance(wake_at - self.now);
    }

    /// Lets the node close the connection, or the whole session, for this reason.
    fn closed(&mut self, reason: SessionCloseReason) {
        self.receive(ServerMessage::SessionClosed { reason, leader: None });
    }
}

/// Returns node 2, with this endpoint for clients.
fn member(client: &str) -> Member {
    Member { node: NodeId(2), client: client.into(), admin: String::new() }
}

/// The result of a command after [`TestSession::succeed`].
fn applied(request: u64) -> Result<AppliedCommand, CallError> {
    Ok(AppliedCommand {
        request_id: RequestId(request),
        commit_index: LogIndex(100 + request),
        response: request.to_be_bytes().to_vec(),
    })
}

/// The message for the command with the id `request`. `lowest_pending` is the smallest id without an outcome.
fn command(request: u64, lowest_pending: u64, payload: &[u8]) -> ClientMessage {
    ClientMessage::Command {
        request: RequestId(request),
        lowest_pending: RequestId(lowest_pending),
        payload: payload.to_vec(),
    }
}
