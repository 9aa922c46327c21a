//! Every public item of release 386b63d.

#![deny(deprecated)]

use std::{
    error::Error,
    fmt::{Debug, Display},
    hash::Hash,
    io,
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use futures::{Stream, future::BoxFuture};
use quorate_client::{protocol::*, *};
use quorate_guest::{Malformed, Module};
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
};

use crate::declare::AutoTraits;

structs! {
    AppliedCommand<String> { request_id: RequestId, commit_index: CommitIndex, response: String }
    AppliedCommand { request_id: RequestId, commit_index: CommitIndex, response: Vec<u8> }
    QueryAnswer<String> { applied_index: LogIndex, answer: String }
    QueryAnswer { applied_index: LogIndex, answer: Vec<u8> }
    Topology { leader: Option<NodeId>, members: Vec<v2::Member> }
    KeyFileError { path: PathBuf, source: Arc<dyn Error + Send + Sync> }
    TransportError { endpoint: String, source: Arc<dyn Error + Send + Sync> }
    ClientEvent { state: ConnectionState, kind: ClientEventKind }
    MissedEvents { events: u64 }
    UnhandledRequest { request: RequestId, capability: Option<String> }
    NodeConnection { outgoing: mpsc::Sender<Vec<u8>>, incoming: mpsc::Receiver<Vec<u8>> }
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
            rejection: CallRejection },
        NotApplied { reason: NotAppliedReason },
        OutcomeUnknown { request_id: RequestId },
        OutcomeLost { request_id: RequestId },
        SessionEnded { end: SessionEndReason, request_id: Option<RequestId> },
        Disconnected { request_id: Option<RequestId> },
        Stopped, ..
    }
    CallRejection {
        Application { code: u32, payload: Vec<u8> },
        Trapped { code: u8 },
        Conflict, Evicted, ..
    }
    ConnectError {
        NoEndpoints,
        InvalidEndpoint { endpoint: String },
        InvalidCapabilities(CapabilitiesError),
        InvalidTimeout { timeout: Duration },
        NoSession { end: SessionEndReason },
        TimedOut { last: AttemptError },
        Disconnected, Stopped, ..
    }
    NotAppliedReason {
        Deadline,
        TooLarge { bytes: usize, bytes_max: usize },
        TooManyPending, NoModule, Forbidden, Void, ..
    }
    SessionEndReason {
        Expired, ClosedByModule, ClosedByAdministrator, Slow, Closed, Superseded,
        Refused { reason: v2::RejectReason, message: String },
        HistoryLost, ..
    }
    StaleQueryError { Settings(ConnectError), NoAnswer(AttemptError), Refused(CallError), .. }
    ClientEventKind {
        ConnectRequested, CallRequested, QueryRequested, DisconnectRequested, CloseRequested,
        RequestHandled(RequestId),
        Connecting { endpoint: String },
        ConnectionOpened, ConnectionLost, Sent(&'static str), Received(&'static str),
        TimeoutsChecked, ..
    }
    TypedCallError {
        Call(CallError), NotEncodable,
        Undecodable { bytes: Vec<u8>, reason: String },
        ..
    }
}

values! {
    CloseError: CloseError;
    OsRandomness: OsRandomness;
    SeededRandomness: fn(u64) -> SeededRandomness;
    NodeConnection::FRAMES_QUEUED_MAX: usize = 64;
    ZmqTransport: ZmqTransport;
}

methods! {
    blocking::Client {
        fn connect(builder: ClientBuilder) -> Result<This, ConnectError>;
        fn build(builder: ClientBuilder) -> Result<This, ConnectError>;
        fn wait_until_connected(this: &This) -> Result<(), ConnectError>;
        fn call_bytes(this: &This, payload: Vec<u8>) -> Result<AppliedCommand, CallError>;
        fn outcome(this: &This, request_id: RequestId) -> Result<AppliedCommand, CallError>;
        fn query_bytes(this: &This, payload: Vec<u8>) -> Result<QueryAnswer, CallError>;
        fn query_stale_bytes(this: &This, payload: Vec<u8>) -> Result<QueryAnswer, CallError>;
        fn topology(this: &This) -> Result<Topology, CallError>;
        fn requests(this: &This) -> Option<blocking::ServerRequests>;
        fn state(this: &This) -> ConnectionState;
        fn session_id(this: &This) -> Option<SessionId>;
        fn session(this: &This) -> Option<(SessionId, SessionSecret)>;
        fn pending(this: &This) -> usize;
        fn disconnect(this: &This) -> ();
        fn close(this: &This) -> Result<(), CloseError>;
        fn inner(this: &This) -> &Client;
    }
    ClientBuilder {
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
        async fn query_stale_bytes(this: This, payload: Vec<u8>) -> Result<QueryAnswer,
            StaleQueryError>;
    }
    Client {
        fn builder[E: Into<String>](endpoints: impl IntoIterator<Item = E>) -> ClientBuilder;
        fn with_call_timeout(this: &This, timeout: Duration) -> This;
        async fn connect(this: &This) -> Result<(), ConnectError>;
        async fn call_bytes(this: &This, payload: Vec<u8>) -> Result<AppliedCommand, CallError>;
        async fn outcome(this: &This, request_id: RequestId) -> Result<AppliedCommand, CallError>;
        async fn query_bytes(this: &This, payload: Vec<u8>) -> Result<QueryAnswer, CallError>;
        async fn query_stale_bytes(this: &This, payload: Vec<u8>) -> Result<QueryAnswer, CallError>;
        async fn topology(this: &This) -> Result<Topology, CallError>;
        fn watch_topology(this: &This) -> watch::Receiver<Option<Topology>>;
        fn requests(this: &This) -> Option<ServerRequests>;
        fn events(this: &This) -> ClientEvents;
        fn state(this: &This) -> watch::Receiver<ConnectionState>;
        fn session_id(this: &This) -> Option<SessionId>;
        fn session(this: &This) -> Option<(SessionId, SessionSecret)>;
        async fn pending(this: &This) -> usize;
        async fn disconnect(this: &This) -> ();
        async fn close(this: &This) -> Result<(), CloseError>;
        async fn call[M: Module](this: &This, command: &M::Command)
            -> Result<AppliedCommand<M::Response>, TypedCallError>;
        async fn query[M: Module](this: &This, query: &M::Query) -> Result<QueryAnswer<M::Answer>,
            TypedCallError>;
    }
    CallError { fn is_outcome_unknown(this: &This) -> bool; }
    ClientEvents { async fn next(this: &mut This) -> Option<Result<ClientEvent, MissedEvents>>; }
    RequestHandlers {
        fn new(router: impl Fn(&ServerRequest) -> Option<String> + Send + 'static) -> This;
        fn on[F: Future<Output = ()> + Send + 'static](this: This, capability: impl Into<String>,
            handler: impl Fn(ServerRequest) -> F + Send + 'static) -> This;
        fn fallback[F: Future<Output = ()> + Send + 'static](this: This, handler: impl
            Fn(ServerRequest) -> F + Send + 'static) -> This;
        async fn serve(this: This, requests: ServerRequests) -> Result<(), UnhandledRequest>;
    }
    ServerRequest {
        fn ack(this: This) -> ();
        fn decode[M: Module](this: &This) -> Result<M::Request, Malformed>;
    }
    ServerRequests { async fn next(this: &mut This) -> Option<ServerRequest>; }
    CurveTransport {
        const fn new(cluster_key: curve::PublicKey, own_key: curve::SecretKey) -> This;
        fn from_folder(folder: impl AsRef<Path>) -> Result<This, KeyFileError>;
    }
}

traits! {
    [AutoTraits + Clone + Debug] for blocking::Client, Client;
    [AutoTraits + Debug + Iterator<Item = ServerRequest>] for blocking::ServerRequests;
    [Debug + Send + Unpin] for ClientBuilder, RequestHandlers;
    [AutoTraits + Clone + Debug + Eq] for AppliedCommand<String>, QueryAnswer<String>, Topology,
        ClientEvent, ClientEventKind;
    [AutoTraits + Copy + Debug + Eq] for ConnectionState;
    [Clone + Eq + Error + From<TransportError> + Send + Sync + Unpin] for AttemptError;
    [AutoTraits + Clone + Eq + Error] for CallError, CallRejection, NotAppliedReason,
        SessionEndReason, UnhandledRequest;
    [AutoTraits + Copy + Eq + Error] for CloseError, MissedEvents;
    [Clone + Eq + Error + From<CapabilitiesError> + Send + Sync + Unpin] for ConnectError;
    [Clone + Error + Send + Sync + Unpin] for KeyFileError;
    [Clone + Eq + Error + From<AttemptError> + From<CallError> + From<ConnectError> + Send + Sync +
        Unpin] for StaleQueryError;
    [Clone + Eq + Error + Send + Sync + Unpin] for TransportError;
    [AutoTraits + Debug] for ClientEvents, ServerRequest, NodeConnection;
    [AutoTraits + Copy + Debug + Default + Randomness] for OsRandomness;
    [AutoTraits + Clone + Debug + Randomness] for SeededRandomness;
    [AutoTraits + Debug + Stream<Item = ServerRequest>] for ServerRequests;
    [AutoTraits + Clone + Debug + Transport] for CurveTransport;
    [AutoTraits + Copy + Debug + Default + Transport] for ZmqTransport;
    [AutoTraits + Clone + Eq + Error + From<CallError>] for TypedCallError;
}

const _: fn(&ServerRequest) -> (&RequestId, &i64, &Vec<u8>) =
    |request| (&request.id, &request.created_at, &request.payload);

/// Implements the traits of the crate with only the methods of this release.
struct Implementor;

impl Transport for Implementor {
    fn connect(&self, _: String) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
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

fn connect(address: &str) -> impl Future<Output = io::Result<TcpStream>> + Send {
    connect_tcp(address)
}

enums! {
    curve::KeyError { Length { bytes: usize }, NotZ85, Zero, .. }
}

methods! {
    curve::PublicKey { const fn as_bytes(this: &This) -> &[u8; 32]; }
    curve::SecretKey {
        fn generate() -> This;
        fn public_key(this: &This) -> curve::PublicKey;
    }
}

traits! {
    [AutoTraits + Copy + Eq + Error] for curve::KeyError;
    [AutoTraits + Copy + Debug + Display + FromStr<Err = curve::KeyError> + Hash + Ord]
        for curve::PublicKey;
    [AutoTraits + Clone + Debug + Display + Eq + FromStr<Err = curve::KeyError>]
        for curve::SecretKey;
}
