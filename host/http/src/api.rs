//! The settings and the state of the HTTP API, which all requests share.
//!
//! The API listens before its node has started, and answers with the status 503 until then. [`Api`] has the parts that
//! exist from the beginning. [`Api::set_started`] adds those that need the running node.

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::StatusCode;
use quorate_core::query;
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::client_socket::Caller;
use quorate_network::server;
use quorate_network::tls::Tls;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{HttpOutcome, HttpRoute, Metrics, Reason, Slug, observe};
use quorate_runtime::spans::Tracer;
use quorate_zmtp::RateLimit;
use tokio::sync::{Semaphore, watch};

use crate::batch::RUNNING_CALLS_MAX;
use crate::cluster::Cluster;
use crate::limits::ApiLimits;
use crate::link::LeaderLink;
use crate::problem::Problem;
use crate::queries::Lag;
use crate::routes::{Route, metrics_label};
use crate::sender::ApiClient;
use crate::sequences::Turns;
use crate::streams::Streams;
use crate::users::{UserOptions, Users};
use crate::visitors::Visitors;

/// The value of [`Api::answer_time`].
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
/// Time for [`Api::wait_until_up_to_date`].
pub(crate) const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);
/// The reason for a refusal by a node that may be cut off from its cluster.
pub(crate) const CUT_OFF: &str =
    "no leader confirms that this node has the newest data; use another node";

/// Looks up the token of a request, if it has one, in the list of clients. Returns `Ok(None)` for a client without a
/// name, which may do everything. The error says why the request is refused.
pub type Clients = Arc<dyn Fn(Option<&str>) -> Result<Option<Caller>, &'static str> + Send + Sync>;

/// The error of [`Clients`] while the node starts or joins. The sender may try again.
pub const CLIENTS_UNKNOWN: &str = "this node does not have the list of clients yet; try again";

/// The error of [`Clients`] for a key that was once valid.
pub const KEY_REVOKED: &str = "this key is revoked";

/// Settings of the API.
pub struct ApiOptions {
    pub address: SocketAddr,
    /// Name by which clients reach this node.
    pub own_name: String,
    /// Origins whose pages may use the API, such as `https://shop.example`. An origin without a port
    /// stands for all its ports.
    pub origins: Vec<String>,
    pub clients: Clients,
    /// Signals a change of the list of clients. Open event streams then check that their clients still have their
    /// rights.
    pub clients_changed: watch::Receiver<()>,
    pub users: UserOptions,
    /// Certificate for encrypted connections. `None` for connections without encryption.
    pub tls: Option<watch::Receiver<Tls>>,
    pub limits: ApiLimits,
    /// Limit for the live queries of all streams together.
    pub live_queries_max: usize,
    /// Limit for the bodies of all running requests together.
    pub body_bytes_total: usize,
    /// The budget of the node's gateway.
    pub answer_budget: AnswerBudget,
    pub metrics: Arc<Metrics>,
    /// Becomes true when the node stops. Streams end then, and requests get a few more seconds.
    pub stopping: watch::Receiver<bool>,
}

impl std::fmt::Debug for ApiOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiOptions").field("address", &self.address).finish_non_exhaustive()
    }
}

/// The API of a node. It exists before the node has started.
#[derive(Debug)]
pub struct Api {
    pub(crate) options: ApiOptions,
    pub(crate) driver: Driver,
    /// Lets one refusal per second into the log.
    log_limit: RateLimit,
    /// Time in which a command or query must get its answer.
    pub(crate) answer_time: Duration,
    /// One permit for each byte in the bodies of running requests.
    pub(crate) body_bytes: Arc<Semaphore>,
    /// One permit for each running call of a batch.
    pub(crate) batched_calls: Semaphore,
    /// Keeps the numbered commands of a client in order on their way to the leader.
    pub(crate) turns: Arc<Turns>,
    /// Caches the result of [`Api::has_data`], once it is true.
    has_data: AtomicBool,
    /// People with a token of the login provider.
    pub(crate) users: Users,
    /// People who have not signed in.
    pub(crate) visitors: Arc<Visitors>,
    started: OnceLock<StartedApi>,
}

/// The parts of the API that exist once the node has started.
#[derive(Debug)]
pub(crate) struct StartedApi {
    pub(crate) cluster: Cluster,
    pub(crate) link: Arc<LeaderLink>,
    pub(crate) streams: Streams,
    pub(crate) lag: Lag,
    /// One permit for each live query of clients and users.
    pub(crate) live_query_permits: Arc<Semaphore>,
}

impl Api {
    pub(crate) fn new(options: ApiOptions, driver: Driver) -> Self {
        Self {
            log_limit: RateLimit::new(1, driver.now()),
            answer_time: ANSWER_TIME_MAX,
            body_bytes: Arc::new(Semaphore::new(options.body_bytes_total)),
            batched_calls: Semaphore::new(RUNNING_CALLS_MAX),
            turns: Arc::default(),
            has_data: AtomicBool::new(false),
            users: Users::start(&options.users, options.limits, &options.metrics, &driver),
            visitors: Arc::new(Visitors::new(options.limits)),
            started: OnceLock::new(),
            options,
            driver,
        }
    }

    /// Serves requests from now on. Until this call, they are answered with status 503.
    pub fn set_started(&self, cluster: Cluster) {
        let started = StartedApi {
            link: LeaderLink::new(
                &cluster,
                &self.options.answer_budget,
                self.options.limits.to_nodes,
            ),
            streams: Streams::new(self.options.limits),
            lag: Lag::default(),
            live_query_permits: Arc::new(Semaphore::new(self.options.live_queries_max)),
            cluster,
        };
        // A node starts once.
        let _ = self.started.set(started);
    }

    /// Returns the cause if the node refuses all users, although it has a login provider.
    pub fn users_problem(&self) -> Option<String> {
        self.users.problem()
    }

    /// Returns true if this node has applied the first entries of its cluster.
    pub(crate) fn has_data(&self) -> bool {
        if !self.has_data.load(Relaxed)
            && let Some(started) = self.started.get()
            && let Ok(Some(_)) = query::genesis_mark(&*started.cluster.state.view())
        {
            self.has_data.store(true, Relaxed);
        }
        self.has_data.load(Relaxed)
    }

    /// Waits until this node has applied every command that was acknowledged before. Fails if no leader confirms that
    /// within a few seconds.
    pub(crate) async fn wait_until_up_to_date(&self) -> Result<(), Problem> {
        let read_index = &self.started()?.cluster.read_index;
        // A node that stops gives up at once.
        let after_stop = Duration::ZERO;
        tokio::select! {
            biased;
            () = read_index.catch_up() => Ok(()),
            () = self.after(CATCH_UP_TIME_MAX, after_stop) => Err(self.gave_up(CUT_OFF)),
        }
    }

    /// Returns true if a client's token still gives the same rights as when its request arrived.
    pub(crate) fn is_current(&self, client: &ApiClient) -> bool {
        (self.options.clients)(client.token.as_deref()) == Ok(client.caller.clone())
    }

    /// Returns true if the node has started, but belongs to no cluster. It may have lost its data, and with that the
    /// list of clients.
    pub(crate) fn lacks_cluster(&self) -> bool {
        self.started.get().is_some_and(|started| started.cluster.consensus.members().is_empty())
    }

    /// Returns the signal at which a stream must call [`Api::is_current`]. It fires once at the start, because the list
    /// of clients may have changed since the request arrived.
    pub(crate) fn clients_changed(&self) -> watch::Receiver<()> {
        let mut changed = self.options.clients_changed.clone();
        changed.mark_changed();
        changed
    }

    pub(crate) fn limits(&self) -> ApiLimits {
        self.options.limits
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.options.metrics
    }

    /// Returns `None` if this node exports no spans, or is still starting.
    pub(crate) fn tracer(&self) -> Option<&Tracer> {
        self.started.get()?.cluster.queries.monitor()?.tracer.as_ref()
    }

    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.options.stopping.clone()
    }

    /// Sleeps for `time`. If the node stops meanwhile, sleeps at most for another `after_stop`.
    pub(crate) async fn after(&self, time: Duration, after_stop: Duration) {
        server::wait_unless_stopping(self.stopping(), Some(time), after_stop).await;
    }

    /// Returns the error for a request that had no effect, and that this node no longer tries to serve.
    pub(crate) fn gave_up(&self, reason: &str) -> Problem {
        if !*self.options.stopping.borrow() {
            return Problem::unavailable(reason);
        }
        let detail = format!("{reason}; use another node");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "stopping", "the node is stopping", detail)
    }

    /// Counts and logs a request that is refused at a limit, and returns its error.
    pub(crate) fn refuse_at_limit(
        &self,
        slug: &'static str,
        title: &'static str,
        detail: &str,
    ) -> Problem {
        self.note_limit(slug, detail);
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, slug, title, detail)
    }

    /// Counts an answered request, or a call of a batch, in the metrics.
    pub(crate) fn count_request(&self, route: Option<Route>, status: StatusCode, began: Instant) {
        let metrics = self.metrics();
        let route = Slug(metrics_label(route));
        metrics.http_requests.get_or_create(&HttpOutcome { route, status: status.as_u16() }).inc();
        let elapsed = self.driver.now().saturating_duration_since(began);
        observe(&metrics.http_request_duration.get_or_create(&HttpRoute { route }), elapsed);
    }

    /// Counts and logs a refusal at a limit.
    pub(crate) fn note_limit(&self, reason: &'static str, detail: &str) {
        self.metrics().http_requests_refused.get_or_create(&Reason { reason: Slug(reason) }).inc();
        if let Some(dropped) = self.log_limit.admit(self.driver.now()) {
            tracing::warn!(reason, dropped, "refused an HTTP request: {detail}");
        }
    }

    /// Fails while the node is starting.
    pub(crate) fn started(&self) -> Result<&StartedApi, Problem> {
        self.started.get().ok_or_else(|| {
            let title = "the node is starting";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", title, "try again")
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_network::server::HttpServer;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::body::BODY_BYTES_MAX;
    use crate::listener::serve;

    const BODY_BYTES_TOTAL: usize = 4 * BODY_BYTES_MAX;
    const PAGE: &str = "https://shop.example";
    const COMMAND: &str = r#"[{"path":"/v1/call/add","key":"k"}]"#;

    /// Starts the API of a node that has not started. The API stops when the returned sender is dropped. The number in
    /// `ApiLimits::new(1)` is the limit of streams.
    async fn start(limits: ApiLimits) -> (HttpServer, Arc<Api>, watch::Sender<bool>) {
        let (stop, stopping) = watch::channel(false);
        let options = ApiOptions {
            address: ([127, 0, 0, 1], 0).into(),
            own_name: "localhost".to_owned(),
            origins: vec![PAGE.to_owned()],
            clients: Arc::new(|_| Ok(None)),
            clients_changed: watch::channel(()).1,
            users: UserOptions { accepts_test_users: true, ..UserOptions::default() },
            tls: None,
            limits,
            live_queries_max: 0,
            body_bytes_total: BODY_BYTES_TOTAL,
            answer_budget: AnswerBudget::new(64 << 20),
            metrics: Arc::default(),
            stopping,
        };
        let (server, api) = serve(options, Driver::node().unwrap()).await.unwrap();
        (server, api, stop)
    }

    /// Sends the head of a request, closes the sending side, and returns the response.
    async fn post(server: &HttpServer, path: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        let head = format!("POST {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        response(stream).await
    }

    async fn post_calls(server: &HttpServer, headers: &str, calls: &str) -> String {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        let head = format!("POST /v1/calls HTTP/1.0\r\n{headers}content-length: {}", calls.len());
        stream.write_all(format!("{head}\r\n\r\n{calls}").as_bytes()).await.unwrap();
        response(stream).await
    }

    async fn response(mut stream: TcpStream) -> String {
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn command_with_a_key_may_have_been_applied_before() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        // The node refuses all these requests. But a command with an idempotency key may be a repeat of one that was
        // applied. So its error says `unknown` for the command, and `not-applied` only for this attempt.
        let unknown = r#""applied":"unknown","attempt":"not-applied"}"#;
        let no = r#""applied":"no"}"#;
        for (path, headers, end) in [
            ("/v1/call/add", "idempotency-key: k\r\n", unknown),
            ("/v1/call/%ff", "idempotency-key: k\r\n", unknown),
            ("/v1/call/add", "idempotency-key: k\r\norigin: https://other.example\r\n", unknown),
            ("/v1/call/add", "", no),
            ("/v1/call/%ff", "", no),
            ("/v1/query/get", "idempotency-key: k\r\n", no),
        ] {
            let response = post(&server, path, headers).await;
            assert!(response.ends_with(end), "{path} {headers}: {response}");
            assert!(response.contains("application/problem+json"), "{response}");
        }
    }

    /// *Gathered* calls travel together in one request, a batch. Its response has a line for each call.
    #[tokio::test]
    async fn gathered_calls_have_their_own_problems_and_limits() {
        let (server, api, _stop) = start(ApiLimits::new(1)).await;
        // A node without data would refuse a batch with commands as a whole.
        api.has_data.store(true, Relaxed);
        let batch = async |headers: &str, calls: &str| post_calls(&server, headers, calls).await;
        let calls =
            r#"[{"path":"/v1/call/a","key":"k"},{"path":"/v1/call/a"},{"path":"/v1/close"}]"#;
        // The two commands fail because the node is starting. The third call is neither a command nor a query.
        let response = batch("", calls).await;
        for (start, end) in [
            (r#"{"call":0,"status":503,"#, r#""applied":"unknown","attempt":"not-applied"}}"#),
            (r#"{"call":1,"status":503,"#, r#""applied":"no"}}"#),
            (r#"{"call":2,"status":400,"#, r#""applied":"no"}}"#),
        ] {
            assert!(
                response.lines().any(|line| line.starts_with(start) && line.ends_with(end)),
                "{response}"
            );
        }
        // One more than a batch may have.
        let too_many = format!("[{}]", [r#"{"path":"/v1/query"}"#; 257].join(","));
        for (headers, calls, status) in [
            // The field `before` is unknown. `after` needs `number`, which needs a sequence in the URL.
            ("", r#"[{"path":"/v1/call/a","before":1}]"#, 400),
            ("", r#"[{"path":"/v1/call/a","after":1}]"#, 400),
            ("", r#"[{"path":"/v1/call/a","number":1}]"#, 400),
            ("idempotency-key: k\r\n", calls, 400),
            ("", &too_many, 413),
        ] {
            let response = batch(headers, calls).await;
            assert!(response.starts_with(&format!("HTTP/1.0 {status}")), "{response}");
        }
        // With all permits taken, each of the three calls is refused separately.
        let _all = api.batched_calls.try_acquire_many(RUNNING_CALLS_MAX as u32).unwrap();
        assert_eq!(batch("", calls).await.matches("too-many-calls").count(), 3);
    }

    /// A browser or proxy can resend a request without telling the client. So after a temporary (*passing*) refusal,
    /// here because the node is starting, the error must not say `not-applied`: an earlier copy may have been accepted.
    /// Only an invalid request is surely not applied, because each copy of it is refused.
    #[tokio::test]
    async fn passing_refusal_proves_nothing_if_a_browser_or_proxy_has_sent_the_request() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        // The first header reveals a browser, and the second a proxy.
        for trace in [format!("origin: {PAGE}\r\n"), "x-forwarded-for: ::1\r\n".to_owned()] {
            let response = post_calls(&server, &trace, COMMAND).await;
            assert!(response.ends_with(r#""applied":"unknown"}"#), "{response}");
            let headers = format!("{trace}idempotency-key: k\r\n");
            let response = post(&server, "/v1/call/add", &headers).await;
            assert!(response.ends_with(r#""applied":"unknown"}"#), "{response}");
            // `%ff` is not UTF-8, so this request is invalid.
            let response = post(&server, "/v1/call/%ff", &headers).await;
            assert!(response.ends_with(r#""attempt":"not-applied"}"#), "{response}");
        }
    }

    #[tokio::test]
    async fn starting_node_refuses_gathered_commands_as_a_whole() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        assert!(post_calls(&server, "", COMMAND).await.starts_with("HTTP/1.0 503"));
    }

    #[tokio::test]
    async fn refusal_arrives_although_the_client_first_sends_a_huge_body() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        // The first request is refused for its size. The second is refused for its origin, before its body is read.
        let body = vec![b' '; 10 * BODY_BYTES_MAX];
        for (header, status) in [("", 413), ("origin: https://other.example\r\n", 403)] {
            let mut stream = TcpStream::connect(server.address()).await.unwrap();
            let length = body.len();
            let head =
                format!("POST /v1/call HTTP/1.1\r\n{header}content-length: {length}\r\n\r\n");
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(&body).await.unwrap();
            // The connection stays open, so read only the start of the response.
            let mut start = [0; "HTTP/1.1 000".len()];
            stream.read_exact(&mut start).await.unwrap();
            assert_eq!(start, format!("HTTP/1.1 {status}").as_bytes());
        }
    }

    /// A secret token exempts a request from the check of its header `Host`. But any web page knows the token `dev:ann`
    /// of a test user, so that token must not.
    #[tokio::test]
    async fn token_of_a_test_user_does_not_let_a_foreign_name_in() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        let head =
            "POST /v1/call HTTP/1.0\r\nhost: evil.example\r\nauthorization: Bearer dev:ann\r\n\r\n";
        stream.write_all(head.as_bytes()).await.unwrap();
        assert!(response(stream).await.contains("foreign-host"));
    }

    #[tokio::test]
    async fn headers_end_at_their_limit() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        for (kib, status) in [(127, 503), (128, 431)] {
            let header = format!("x-long: {}\r\n", "x".repeat(kib << 10));
            let response = post(&server, "/v1/call/add", &header).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        }
    }

    #[tokio::test]
    async fn wrong_path_or_method_is_named() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        let response = post(&server, "/v1/call/add/", "").await;
        assert!(response.starts_with("HTTP/1.1 404") && response.contains("no such path"));
        let response = post(&server, "/v1/schema", "").await;
        assert!(response.starts_with("HTTP/1.1 405") && response.contains("allow: GET,HEAD"));
    }

    #[tokio::test]
    async fn silent_connections_give_their_places_to_calls() {
        // The server has room for four connections: one for a stream, two for calls, and a `surplus` one that only gets
        // the status 503. Each round opens five that send `sent` and then fall silent. A new call must still be served.
        let limits = ApiLimits { calls: 2, surplus: 1, ..ApiLimits::new(1) };
        let whole = "POST /v1/call HTTP/1.1\r\nhost: localhost\r\n\r\n";
        let without_body = "POST /v1/call HTTP/1.1\r\nhost: localhost\r\ncontent-length: 1\r\n\r\n";
        for sent in ["", "POST /v1/ca", without_body, whole] {
            let (server, _api, _stop) = start(limits).await;
            let mut silent = Vec::new();
            for _ in 0..5 {
                let mut stream = TcpStream::connect(server.address()).await.unwrap();
                stream.write_all(sent.as_bytes()).await.unwrap();
                silent.push(stream);
            }
            let response = post(&server, "/v1/call/add", "").await;
            assert!(response.contains("the node is starting"), "{sent:?}: {response}");
            // The server has made room by closing older connections. A timeout would have closed the newest one too.
            let newest = silent.pop().unwrap();
            // `Ok(0)` means closed. A response may come before that, so read several times.
            let reads = std::iter::repeat_with(|| newest.try_read(&mut [0; 1024]));
            assert!(reads.take(3).all(|read| !matches!(read, Ok(0))), "{sent:?}");
        }
    }

    #[tokio::test]
    async fn request_beyond_the_limit_gets_an_answer() {
        let (server, api, _stop) = start(ApiLimits { calls: 0, ..ApiLimits::new(0) }).await;
        let response = post(&server, "/v1/call/add", "").await;
        assert!(
            response.contains("503") && response.contains("too-many-connections"),
            "{response}"
        );
        let counted = "quorate_http_requests_refused_total{reason=\"too-many-connections\"} 1";
        assert!(api.metrics().encode().contains(counted));
    }

    #[tokio::test]
    async fn page_can_read_the_timeout_of_a_stopping_node() {
        let (server, _api, stop) = start(ApiLimits::new(1)).await;
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        // The body never comes.
        let head = format!("POST /v1/call HTTP/1.1\r\norigin: {PAGE}\r\ncontent-length: 1\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stop.send_replace(true);
        let (response, ()) = tokio::join!(response(stream), server.shutdown());
        assert!(response.starts_with("HTTP/1.1 504"), "{response}");
        assert!(response.contains(&format!("access-control-allow-origin: {PAGE}")), "{response}");
    }

    #[tokio::test]
    async fn bodies_of_all_requests_are_limited() {
        let (server, _api, _stop) = start(ApiLimits::new(1)).await;
        let request = || async {
            let mut stream = TcpStream::connect(server.address()).await.unwrap();
            let head = format!(
                "POST /v1/call HTTP/1.1\r\nhost: localhost\r\ncontent-length: {BODY_BYTES_MAX}\r\n\r\n"
            );
            stream.write_all(head.as_bytes()).await.unwrap();
            // The last byte is missing. Writing fails if the server has refused the request.
            let _ = stream.write_all(&vec![b' '; BODY_BYTES_MAX - 1]).await;
            let mut response = vec![0; 1024];
            let length = stream.read(&mut response).await.unwrap();
            String::from_utf8_lossy(&response[..length]).into_owned()
        };
        // One more request than fits. The others wait for their last byte, so the first response is the refusal.
        let requests = 0..=BODY_BYTES_TOTAL / BODY_BYTES_MAX;
        let requests = requests.map(|_| Box::pin(request()));
        let (response, ..) = futures::future::select_all(requests).await;
        assert!(response.contains("other requests need the memory"), "{response}");
    }
}
