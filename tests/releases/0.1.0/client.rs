//! Every public item of release ed451dc, except `CallError::SessionExpired`, which has an upgrade
//! step.

#![allow(deprecated, reason = "programs of this release use the old names")]

use std::{error::Error, fmt::Debug, sync::Arc, time::Duration};

use futures::{Stream, future::BoxFuture};
use quorate_client::{protocol::*, *};
use quorate_guest::{Malformed, Module};
use tokio::sync::{mpsc, watch};

use crate::declare::AutoTraits;

structs! {
    Answer { applied_index: LogIndex, answer: Vec<u8> }
    Applied { request_id: RequestId, commit_index: CommitIndex, response: Vec<u8> }
    Topology { leader: Option<NodeId>, members: Vec<v2::Member> }
    TransportError { endpoint: String, source: Arc<dyn Error + Send + Sync> }
    ClientEvent { state: ConnectionState, kind: ClientEventKind }
    Missed { events: u64 }
    Unhandled { request: RequestId, capability: Option<String> }
    Link { outgoing: mpsc::Sender<Vec<u8>>, incoming: mpsc::Receiver<Vec<u8>> }
    TypedAnswer<String> { applied_index: LogIndex, answer: String }
    TypedApplied<String> { request_id: RequestId, commit_index: CommitIndex, response: String }
}

enums! {
    ConnectionState { Disconnected, Connecting, Connected, }
    AttemptError {
        Pending, Transport(TransportError),
        NoAnswer { endpoint: String },
        NotLeader { endpoint: String },
        Refused { endpoint: String, reason: v2::RejectReason, message: String },
        ..
    }
    CallError {
        Rejected { request_id: Option<RequestId>, commit_index: Option<CommitIndex>,
            rejection: Rejection },
        NotApplied { reason: NotApplied },
        OutcomeUnknown { request_id: RequestId },
        Disconnected { request_id: Option<RequestId> },
        Stopped, ..
    }
    ConnectError {
        NoEndpoints,
        InvalidEndpoint { endpoint: String },
        InvalidCapabilities(CapabilitiesError),
        InvalidTimeout { timeout: Duration },
        NoSession { end: SessionEnd },
        TimedOut { last: AttemptError },
        Disconnected, Stopped, ..
    }
    NotApplied {
        Deadline,
        TooLarge { bytes: usize, bytes_max: usize },
        TooManyPending, NoModule, Void, ..
    }
    Rejection {
        Application { code: u32, payload: Vec<u8> },
        Trapped { code: u8 },
        Conflict, Evicted, ..
    }
    SessionEnd {
        Expired, ClosedByModule, ClosedByAdministrator, Slow, Closed, Superseded,
        Refused { reason: v2::RejectReason, message: String },
        HistoryLost, ..
    }
    StaleQueryError { Settings(ConnectError), NoAnswer(AttemptError), Refused(CallError), .. }
    ClientEventKind {
        ConnectRequested, CallRequested, QueryRequested, DisconnectRequested, CloseRequested,
        RequestHandled(RequestId),
        Connecting { endpoint: String },
        Linked, LinkLost, Sent(&'static str), Received(&'static str), TimeoutsChecked, ..
    }
    TypedError { Call(CallError), NotEncodable, Undecodable { bytes: Vec<u8>, reason: String }, .. }
}

values! {
    CloseError: CloseError;
    OsRandomness: OsRandomness;
    SeededRandomness: fn(u64) -> SeededRandomness;
    Dealer: Dealer;
    Link::FRAMES_QUEUED_MAX: usize = 64;
}

methods! {
    blocking::Client {
        fn connect(builder: Builder) -> Result<This, ConnectError>;
        fn build(builder: Builder) -> Result<This, ConnectError>;
        fn wait_until_connected(this: &This) -> Result<(), ConnectError>;
        fn call_bytes(this: &This, payload: Vec<u8>) -> Result<Applied, CallError>;
        fn outcome(this: &This, request_id: RequestId) -> Result<Applied, CallError>;
        fn query_bytes(this: &This, payload: Vec<u8>) -> Result<Answer, CallError>;
        fn query_stale_bytes(this: &This, payload: Vec<u8>) -> Result<Answer, CallError>;
        fn topology(this: &This) -> Result<Topology, CallError>;
        fn requests(this: &This) -> Option<blocking::Requests>;
        fn state(this: &This) -> ConnectionState;
        fn session_id(this: &This) -> Option<SessionId>;
        fn session(this: &This) -> Option<(SessionId, SessionSecret)>;
        fn pending(this: &This) -> usize;
        fn disconnect(this: &This) -> ();
        fn close(this: &This) -> Result<(), CloseError>;
        fn inner(this: &This) -> &Client;
    }
    Builder {
        fn capability(this: This, key: impl Into<String>, value: impl Into<String>) -> This;
        fn session_timeout(this: This, timeout: Duration) -> This;
        fn request_timeout(this: This, timeout: Duration) -> This;
        fn call_timeout(this: This, timeout: Duration) -> This;
        fn attempt_timeout(this: This, timeout: Duration) -> This;
        fn connect_timeout(this: This, timeout: Duration) -> This;
        fn resume(this: This, session: SessionId, secret: SessionSecret) -> This;
        fn transport(this: This, transport: impl Transport) -> This;
        fn randomness(this: This, randomness: impl Randomness) -> This;
        fn build(this: This) -> Result<Client, ConnectError>;
        async fn connect(this: This) -> Result<Client, ConnectError>;
        async fn topology(this: This) -> Result<Topology, ConnectError>;
        async fn query_stale_bytes(this: This, payload: Vec<u8>) -> Result<Answer, StaleQueryError>;
    }
    Client {
        fn builder[E: Into<String>](endpoints: impl IntoIterator<Item = E>) -> Builder;
        fn with_call_timeout(this: &This, timeout: Duration) -> This;
        async fn connect(this: &This) -> Result<(), ConnectError>;
        async fn call_bytes(this: &This, payload: Vec<u8>) -> Result<Applied, CallError>;
        async fn outcome(this: &This, request_id: RequestId) -> Result<Applied, CallError>;
        async fn query_bytes(this: &This, payload: Vec<u8>) -> Result<Answer, CallError>;
        async fn query_stale_bytes(this: &This, payload: Vec<u8>) -> Result<Answer, CallError>;
        async fn topology(this: &This) -> Result<Topology, CallError>;
        fn watch_topology(this: &This) -> watch::Receiver<Option<Topology>>;
        fn requests(this: &This) -> Option<Requests>;
        fn state(this: &This) -> watch::Receiver<ConnectionState>;
        fn session_id(this: &This) -> Option<SessionId>;
        fn session(this: &This) -> Option<(SessionId, SessionSecret)>;
        async fn pending(this: &This) -> usize;
        async fn disconnect(this: &This) -> ();
        async fn close(this: &This) -> Result<(), CloseError>;
        async fn call[M: Module](this: &This, command: &M::Command)
            -> Result<TypedApplied<M::Response>, TypedError>;
        async fn query[M: Module](this: &This, query: &M::Query) -> Result<TypedAnswer<M::Answer>,
            TypedError>;
    }
    CallError { fn is_outcome_unknown(this: &This) -> bool; }
    Events { async fn next(this: &mut This) -> Option<Result<ClientEvent, Missed>>; }
    Handlers {
        fn new(route: impl Fn(&ServerRequest) -> Option<String> + Send + 'static) -> This;
        fn on[F: Future<Output = ()> + Send + 'static](this: This, capability: impl Into<String>,
            handler: impl Fn(ServerRequest) -> F + Send + 'static) -> This;
        fn otherwise[F: Future<Output = ()> + Send + 'static](this: This, handler: impl
            Fn(ServerRequest) -> F + Send + 'static) -> This;
        async fn serve(this: This, requests: Requests) -> Result<(), Unhandled>;
    }
    Requests { async fn next(this: &mut This) -> Option<ServerRequest>; }
    ServerRequest {
        fn ack(this: This) -> ();
        fn decode[M: Module](this: &This) -> Result<M::Request, Malformed>;
    }
}

traits! {
    [AutoTraits + Clone + Debug] for blocking::Client, Client;
    [AutoTraits + Debug + Iterator<Item = ServerRequest>] for blocking::Requests;
    [Debug + Send + Unpin] for Builder, Handlers;
    [AutoTraits + Clone + Debug + Eq] for Answer, Applied, Topology, ClientEvent, ClientEventKind,
        TypedAnswer<String>, TypedApplied<String>;
    [AutoTraits + Copy + Debug + Eq] for ConnectionState;
    [Clone + Eq + Error + From<TransportError> + Send + Sync + Unpin] for AttemptError;
    [AutoTraits + Clone + Eq + Error] for CallError, NotApplied, Rejection, SessionEnd, Unhandled;
    [AutoTraits + Copy + Eq + Error] for CloseError, Missed;
    [Clone + Eq + Error + From<CapabilitiesError> + Send + Sync + Unpin] for ConnectError;
    [Clone + Eq + Error + From<AttemptError> + From<CallError> + From<ConnectError> + Send + Sync +
        Unpin] for StaleQueryError;
    [Clone + Eq + Error + Send + Sync + Unpin] for TransportError;
    [AutoTraits + Debug] for Events, ServerRequest, Link;
    [AutoTraits + Copy + Debug + Default + Randomness] for OsRandomness;
    [AutoTraits + Clone + Debug + Randomness] for SeededRandomness;
    [AutoTraits + Debug + Stream<Item = ServerRequest>] for Requests;
    [AutoTraits + Copy + Debug + Default + Transport] for Dealer;
    [AutoTraits + Clone + Eq + Error + From<CallError>] for TypedError;
}

const _: fn(&ServerRequest) -> (&RequestId, &i64, &Vec<u8>) =
    |request| (&request.id, &request.created_at, &request.payload);

/// Implements the traits of the crate with only the methods of this release.
struct Implementor;

impl Transport for Implementor {
    fn connect(&self, _: String) -> BoxFuture<'static, Result<Link, TransportError>> {
        Box::pin(std::future::pending())
    }
}

impl Randomness for Implementor {
    fn fill(&mut self, _: &mut [u8]) {}
}

traits! {
    [Send + Sync + 'static] for Box<dyn Transport>;
    [Send + 'static] for Box<dyn Randomness>;
}

/// Imports variants, which a type alias would not allow.
fn variants() -> (NotApplied, Rejection, SessionEnd, TypedError) {
    use quorate_client::{
        NotApplied::Void, Rejection::Evicted, SessionEnd::Slow, TypedError::NotEncodable,
    };
    (Void, Evicted, Slow, NotEncodable)
}

#[tokio::test]
async fn old_names_report_that_a_connection_opens_and_ends() {
    use zeromq::{Socket, SocketRecv};

    let mut node = zeromq::RouterSocket::new();
    let endpoint = node.bind("tcp://127.0.0.1:0").await.expect("a port is free").to_string();
    let client = Client::builder([endpoint]).transport(Dealer).build().expect("valid settings");
    let mut events: Events = client.events().await;
    tokio::spawn(async move { client.connect().await });
    let mut wait_for = async |kind| {
        while events.next().await.expect("the client runs").expect("few events").kind != kind {}
    };
    wait_for(ClientEventKind::Linked).await;
    node.recv().await.expect("the client asks for a session");
    drop(node);
    wait_for(ClientEventKind::LinkLost).await;
}
