//! Tests live queries, through the HTTP API of three nodes in memory.
//!
//! The module is till (`tests/src/till.rs`), which keeps a number for each letter: the command `c` increments the
//! number `c`, and the query `c` reads it. A few letters are special, and are explained where a test uses them.
//! `till(true)` builds a version that users may call, and `till(false)` one that refuses them.
//!
//! Answers arrive as server-sent events. While nothing changes, the node sends *comments*, which name the log index up
//! to which the answers are current. A *user* sends a login token, and a *client* here sends none.
//!
//! `/v1/live/c` opens a stream with the one query `c`. `/v1/live` takes several queries, in a JSON object that gives
//! each a name. An event of that stream has an `answer` or a `problem`, the JSON of an error, under each changed name.
//! An event of the kind `end` is the last one of its stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::{NodeConnection, TransportError};
use quorate_core::function::{FunctionKind, FunctionName, OTHER};
use quorate_core::stored_modules::hash_of;
use quorate_gateway::genesis::Genesis;
use quorate_gateway::live_queries::{End, LiveQuery, Share, Subscription};
use quorate_gateway::module_queries::Asker;
use quorate_gateway::monitor::FunctionId;
use quorate_http::{ApiLimits, SimulatedApi};
use quorate_protocol::v2::{Outcome, TraceId};
use quorate_raft::rpc::Kind;
use quorate_tests::events::Event;
use quorate_tests::till::till;
use serde_json::{Map, Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::backups::deploy;
use crate::memory::{Cluster, Host, limits, wait_until};

mod places;
mod time;
mod visitors;

type Events = quorate_tests::events::Events<DuplexStream>;

/// The header of a test user. A token `dev:ID` signs a user in without a login provider.
const ANN: &str = "Authorization: Bearer dev:ann\r\n";
/// Maximum number of live queries of a node. One stream of 64 queries fits, but two do not.
const LIVE_QUERIES_MAX: usize = 70;
/// Maximum number of streams of visitors, who have not signed in.
const VISITORS_MAX: usize = 100;

/// Starts a cluster with the module till, and with a short log. `for_users` says whether users may call the module.
pub(crate) async fn start(for_users: bool) -> Cluster {
    Cluster::start_with(move |_, setup| {
        setup.environment.genesis = Arc::new(Genesis::new(limits(), till(for_users)));
        setup.settings.log_keep_bytes = 1;
        setup.settings.tuning.log_entries_kept_min = 32;
        setup.settings.tuning.live_query_bytes = 64 << 20;
    })
    .await
}

/// Sends the command with this letter, and returns the index of its entry.
async fn call(cluster: &Cluster, letter: &str) -> u64 {
    crate::backups::call(cluster, format!("{letter:?}").as_bytes()).await
}

async fn follower(cluster: &Cluster) -> &Host {
    &cluster.hosts[&cluster.follower(cluster.leader().await)]
}

/// Refuses all connections to the client ports of the nodes.
pub(crate) struct NoNetwork;

impl quorate_client::Transport for NoNetwork {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let source = Arc::new(std::io::Error::other("no network"));
        Box::pin(async move { Err(TransportError { endpoint, source }) })
    }
}

/// The HTTP API of one node. It cannot connect to the leader, so it serves only what the node answers itself.
struct Api {
    api: SimulatedApi,
    /// Setting this stops the API.
    stop: watch::Sender<bool>,
    /// Clearing this makes the API refuse all clients, as if an operator had revoked their access.
    accepts_clients: Arc<AtomicBool>,
    /// Tells the API to check its clients again.
    clients_changed: watch::Sender<()>,
}

impl Api {
    fn of(host: &Host) -> Self {
        let accepts_clients = Arc::new(AtomicBool::new(true));
        let accepts = Arc::clone(&accepts_clients);
        let clients_changed = watch::Sender::new(());
        let (api, stop) = host.http_api(Arc::new(NoNetwork), |options| {
            options.clients = Arc::new(move |_| {
                let is_listed = accepts.load(Ordering::Relaxed);
                if is_listed { Ok(None) } else { Err("removed") }
            });
            options.clients_changed = clients_changed.subscribe();
            // At most 16 streams of clients and users.
            options.limits = ApiLimits::new(16).with_visitors(VISITORS_MAX);
            options.users.accepts_visitors = true;
            options.live_queries_max = LIVE_QUERIES_MAX;
        });
        Self { api, stop, accepts_clients, clients_changed }
    }

    /// Sends a POST request, and reads the head of the response.
    async fn open(&self, path: &str, headers: &str, body: &str) -> Events {
        let (client, server) = tokio::io::duplex(16 << 10);
        tokio::spawn(self.api.clone().serve(Box::new(server)));
        Events::open(client, path, headers, body).await.unwrap()
    }

    /// Opens the live query of a letter. Returns the stream, and its first answer. `headers` is empty for a client.
    async fn watch(&self, letter: &str, headers: &str) -> (Events, Value) {
        let mut events = self.open(&format!("/v1/live/{letter}"), headers, "").await;
        assert_eq!(events.status, 200, "{}", events.head);
        let first = events.next().await.unwrap().data;
        (events, first)
    }
}

/// Returns the kind of an event, and the status of its problem.
fn ending(event: &Event) -> (&str, Option<u64>) {
    (&event.kind, event.data["status"].as_u64())
}

/// Subscribes to queries as a client, directly at the node and without HTTP. A `Share` accounts for the memory and time
/// of a subscriber.
fn subscribe(host: &Host, payloads: impl Iterator<Item = String>) -> Subscription {
    subscribe_as(host, Asker::Client(None), Share::of_client(host.driver.now()), payloads)
}

fn subscribe_as(
    host: &Host,
    asker: Asker,
    share: Share,
    payloads: impl Iterator<Item = String>,
) -> Subscription {
    let function = FunctionId::of(&FunctionName::new(FunctionKind::Query, OTHER));
    let query = |(number, text): (usize, String)| LiveQuery {
        number,
        function,
        payload: format!("{text:?}").into_bytes(),
    };
    let queries = payloads.enumerate().map(query).collect();
    let request = TraceId::new("test").unwrap();
    host.group.live_queries().subscribe(asker, request, share, hash_of(&till(true)), queries)
}

/// Returns the next answer of the first query.
async fn next_answer(subscription: &Subscription) -> Outcome {
    let update = timeout(Duration::from_secs(60), subscription.next()).await;
    update.expect("an update arrives").unwrap().answers[&0].outcome.clone()
}

#[tokio::test(start_paused = true)]
async fn query_runs_again_only_when_a_key_that_it_has_read_changes() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    let api = Api::of(host);
    let (mut events, first) = api.watch("c", "").await;
    assert!(events.head.contains("x-accel-buffering: no"), "{}", events.head);
    assert_eq!(first, 0, "the key does not exist yet");
    let index = call(&cluster, "c").await;
    assert_eq!(events.next().await.unwrap(), Event { kind: String::new(), index, data: json!(1) });

    // A command for another letter brings only a comment. So the query has run twice: at the start, and after `c`.
    let index = call(&cluster, "d").await;
    let silent_since = Instant::now();
    let comment = events.next_or_comment().await.unwrap().unwrap();
    assert!(comment.kind == "comment" && comment.index >= index, "{comment:?} {index}");
    assert!(silent_since.elapsed() < Duration::from_secs(5));
    assert_eq!((host.metrics.live_query_runs.get(), host.metrics.live_queries.get()), (2, 1));
    drop(events);
    wait_until("the node forgets the query", || host.metrics.live_queries.get() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn event_has_the_changed_answers_and_problems_by_name() {
    let cluster = start(true).await;
    let api = Api::of(follower(&cluster).await);
    // One name has a line break, which must not break the format of the events.
    let mut events =
        api.open("/v1/live", "", r#"{"a":"a","b\n":"b","c":"c","f":"f","p":"p"}"#).await;
    // The query `f` is forbidden, and `p` traps.
    let first = events.next().await.unwrap().data;
    assert_eq!(first.as_object().unwrap().len(), 5);
    assert_eq!([&first["f"]["problem"]["status"], &first["p"]["problem"]["status"]], [403, 500]);
    // The command `t` moves 1 from `a` to `b`.
    call(&cluster, "t").await;
    assert_eq!(
        events.next().await.unwrap().data,
        json!({"a": {"answer": -1}, "b\n": {"answer": 1}})
    );

    // In a stream with a single query, a problem is an event of its own kind.
    let mut events = api.open("/v1/live/p", "", "").await;
    assert_eq!(ending(&events.next().await.unwrap()), ("problem", Some(500)));
    assert_eq!(events.next_or_comment().await.unwrap().unwrap().kind, "comment", "it stays open");
}

#[tokio::test(start_paused = true)]
async fn first_answer_of_a_slow_follower_has_every_acknowledged_command() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    host.driver.slow_apply(Duration::from_millis(200));
    for _ in 0..10 {
        call(&cluster, "c").await;
    }
    assert_eq!(Api::of(host).watch("c", "").await.1, 10);
}

#[tokio::test(start_paused = true)]
async fn node_that_is_cut_off_ends_its_streams_and_the_others_go_on() {
    for cuts_leader in [false, true] {
        let cluster = start(true).await;
        let leader = cluster.leader().await;
        let cut = if cuts_leader { leader } else { cluster.follower(leader) };
        let apis = [cut, cluster.follower(cut)].map(|node| Api::of(&cluster.hosts[&node]));
        let [cut_api, other_api] = &apis;
        let mut ended = cut_api.watch("c", "").await.0;
        let mut other = other_api.watch("c", "").await.0;

        cluster.network.isolate(cut);
        let cut_at = Instant::now();
        assert_eq!(ending(&ended.next().await.unwrap()), ("end", Some(503)));
        assert!(cut_at.elapsed() < Duration::from_secs(10));
        assert_eq!(ended.next_or_comment().await.unwrap(), None);
        assert_eq!(cut_api.open("/v1/live/c", "", "").await.status, 503);

        cluster.network.heal();
        sleep(Duration::from_secs(10)).await;
        call(&cluster, "c").await;
        assert_eq!(other.next().await.unwrap().data, 1);
        assert_eq!(cut_api.watch("c", "").await.1, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn change_within_a_snapshot_arrives() {
    let cluster = start(true).await;
    let leader = cluster.leader().await;
    let node = cluster.follower(leader);
    let subscription = subscribe(&cluster.hosts[&node], ["c".to_owned()].into_iter());
    assert_eq!(next_answer(&subscription).await, Outcome::Success { payload: b"0".into() });

    // The node misses a change, and so many later entries that it needs a snapshot.
    cluster.network.isolate(node);
    let index = call(&cluster, "c").await;
    for _ in 0..80 {
        call(&cluster, "d").await;
    }
    wait_until("the leader purges the entry", || cluster.hosts[&leader].first_entry() > index)
        .await;
    cluster.network.heal();
    assert_eq!(next_answer(&subscription).await, Outcome::Success { payload: b"1".into() });
    assert!(cluster.network.calls(Kind::SnapshotInstall) > 0);
}

#[tokio::test(start_paused = true)]
async fn streams_follow_a_deployment_and_a_rollback() {
    let cluster = start(false).await;
    let api = Api::of(follower(&cluster).await);
    let (mut client, _) = api.watch("c", "").await;
    // The module refuses users. A single query then gets no stream, and a named query gets a problem.
    assert_eq!(api.open("/v1/live/c", ANN, "").await.status, 403);
    let mut user = api.open("/v1/live", ANN, r#"{"x":"c"}"#).await;
    assert_eq!(user.next().await.unwrap().data["x"]["problem"]["status"], 403);

    // The new module is open to users, and the old one is not.
    deploy(&cluster, &till(true)).await;
    assert_eq!(user.next().await.unwrap().data["x"]["answer"], 0);
    deploy(&cluster, &till(false)).await;
    assert_eq!(user.next().await.unwrap().data["x"]["problem"]["status"], 403);
    call(&cluster, "c").await;
    // The deployments have not changed the client's answer, so its next event comes from this command.
    assert_eq!(client.next().await.unwrap().data, 1, "the equal answers were not sent");
    assert_eq!(user.next_or_comment().await.unwrap().unwrap().kind, "comment");
}

#[tokio::test(start_paused = true)]
async fn only_equal_senders_share_a_run() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    let api = Api::of(host);
    let mut streams = Vec::new();
    for (token, id, claims) in [
        ("ann", "ann", json!({})),
        ("ann", "ann", json!({})),
        ("ann?role=staff", "ann", json!({"role": "staff"})),
        ("bob", "bob", json!({})),
    ] {
        let header = format!("Authorization: Bearer dev:{token}\r\n");
        // The query `w` returns the user.
        assert_eq!(api.watch("w", &header).await.1, json!({"id": id, "claims": claims}));
        streams.push(api.watch("c", &header).await.0);
    }
    streams.push(api.watch("c", "").await.0);
    let runs = host.metrics.live_query_runs.get();
    call(&cluster, "c").await;
    for stream in &mut streams {
        assert_eq!(stream.next().await.unwrap().data, 1);
    }
    // Only the first two of the five streams share a run.
    assert_eq!(host.metrics.live_query_runs.get() - runs, 4);
}

#[tokio::test(start_paused = true)]
async fn requests_beyond_the_limits_are_refused() {
    let cluster = start(true).await;
    let api = Api::of(follower(&cluster).await);
    let queries = |count: usize| {
        Value::Object((0..count).map(|n| (n.to_string(), json!("c"))).collect::<Map<_, _>>())
            .to_string()
    };

    // A stream has 1 to 64 queries.
    for body in [&queries(65), "{}", "[]", ""] {
        assert_eq!(api.open("/v1/live", "", body).await.status, 400, "{body}");
    }
    // Users must leave an eighth of `LIVE_QUERIES_MAX` to clients, so 64 queries are too many for a user.
    assert_eq!(api.open("/v1/live", ANN, &queries(64)).await.status, 503);

    // A stream of 64 queries leaves room for 6, so one of 7 is refused. Once the node has noticed
    // that the first stream is closed, it has room again.
    let full = api.open("/v1/live", "", &queries(64)).await;
    let refused = api.open("/v1/live", "", &queries(LIVE_QUERIES_MAX - 64 + 1)).await;
    assert_eq!(refused.problem().await.unwrap()["type"], "urn:quorate:too-many-live-queries");
    drop(full);
    sleep(Duration::from_millis(100)).await;
    assert_eq!(api.open("/v1/live", "", &queries(64)).await.status, 200);

    // A user has at most eight streams.
    let mut of_ann = Vec::new();
    for _ in 0..8 {
        of_ann.push(api.watch("c", ANN).await);
    }
    assert_eq!(api.open("/v1/live/c", ANN, "").await.status, 429);
}

#[tokio::test(start_paused = true)]
async fn node_keeps_only_the_newest_answer_for_a_reader_that_does_not_read() {
    let cluster = start(true).await;
    let api = Api::of(follower(&cluster).await);
    // The query `l` returns the number `c` in an array, padded to 64 KiB. The connection holds only 16 KiB.
    let (mut events, _) = api.watch("l", "").await;
    for _ in 0..50 {
        call(&cluster, "c").await;
        sleep(Duration::from_millis(300)).await;
    }
    // The node had begun to write the answer 1 when the connection became full. It has dropped the answers 2 to 49.
    assert_eq!(events.next().await.unwrap().data, json!([1]));
    assert_eq!(events.next().await.unwrap().data, json!([50]));
}

#[tokio::test(start_paused = true)]
async fn large_subscriptions_end_at_the_limit_of_memory_and_small_ones_go_on() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    // The module reads only the first letter, so `l0`, `l1` and so on are different payloads with equal answers.
    let large = |count| subscribe(host, (0..count).map(|n| format!("l{n}")));
    // Answers of 64 KiB each, which nearly fill the 64 MiB of the node.
    let unread = large(1020);
    sleep(Duration::from_secs(1)).await;
    // Eight more large answers do not fit. A small answer is accepted even beyond the limit.
    let small = subscribe(host, ["c".to_owned()].into_iter());
    assert_eq!(large(8).next().await.unwrap_err(), End::NoMemory);
    assert_eq!(next_answer(&small).await, Outcome::Success { payload: b"0".into() });
    drop(unread);
    assert_eq!(large(8).next().await.unwrap().answers.len(), 8);
}

#[tokio::test(start_paused = true)]
async fn user_has_a_share_of_the_memory() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    // Equal users share the runs of their queries. So each size of subscription has its own user, or one with 8 queries
    // would reuse the answers of the one with 60.
    let user_for_size =
        |count: usize| Asker::User(format!(r#"{{"id":"{count}","claims":{{}}}}"#).into());
    // Subscribes to `count` large queries. Their memory is charged to `share`, whoever the user is.
    let large = |share: &Share, count: usize| {
        subscribe_as(host, user_for_size(count), share.clone(), (0..count).map(|n| format!("l{n}")))
    };
    let full_share = Share::of_user(host.driver.now());
    let empty_share = Share::of_user(host.driver.now());
    // Answers of 64 KiB each, which nearly fill the 4 MiB of a user.
    let unread = large(&full_share, 60);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(large(&full_share, 8).next().await.unwrap_err(), End::NoMemory);
    assert_eq!(large(&empty_share, 8).next().await.unwrap().answers.len(), 8);
    assert_eq!(unread.next().await.unwrap().answers.len(), 60);
}

#[tokio::test(start_paused = true)]
async fn token_that_is_meant_for_a_user_never_makes_a_client() {
    let cluster = start(true).await;
    let api = Api::of(follower(&cluster).await);
    let header = |token| format!("Authorization: Bearer {token}\r\n");
    assert_eq!(api.watch("w", &header("dev:jürgen")).await.1["id"], "jürgen");
    // Invalid tokens of users: the wrong case, no id, and a JWT with a false signature.
    for token in ["Dev:ann", "dev:", "eyJhbGciOiJSUzI1NiJ9.e30.c2ln"] {
        assert_eq!(api.open("/v1/live/c", &header(token), "").await.status, 401, "{token}");
    }
}

#[tokio::test(start_paused = true)]
async fn stream_ends_when_its_client_is_removed_or_the_node_stops() {
    let cluster = start(true).await;
    let api = Api::of(follower(&cluster).await);
    let mut client = api.watch("c", "").await.0;
    let mut user = api.watch("c", ANN).await.0;
    api.accepts_clients.store(false, Ordering::Relaxed);
    api.clients_changed.send_replace(());
    assert_eq!(ending(&client.next().await.unwrap()), ("end", Some(401)));
    // The user's stream stays open until the API stops.
    api.stop.send_replace(true);
    assert_eq!(user.next().await.unwrap().data["type"], "urn:quorate:stopping");
}

#[tokio::test(start_paused = true)]
async fn node_without_a_majority_says_so_at_once() {
    let cluster = start(true).await;
    let node = cluster.follower(cluster.leader().await);
    let host = &cluster.hosts[&node];
    let api = Api::of(host);
    let lost = host.group.lost_majority();
    wait_until("the node has the module", || host.group.health().leader.is_some()).await;
    cluster.network.isolate(node);
    wait_until("the majority is lost", || lost.borrow().is_some()).await;
    for path in ["/v1/call/c", "/v1/query/c", "/v1/live/c", "/v1/stream"] {
        let (mut client, server) = tokio::io::duplex(16 << 10);
        tokio::spawn(api.api.clone().serve(Box::new(server)));
        let began = Instant::now();
        let mut response = String::new();
        let request = format!("POST {path} HTTP/1.0\r\nhost: localhost\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        client.read_to_string(&mut response).await.unwrap();
        let end = r#""detail":"no majority: 1 of 3 voters answer","applied":"no"}"#;
        assert!(response.contains(" 503 ") && response.ends_with(end), "{path}: {response}");
        assert!(began.elapsed() < Duration::from_secs(1), "{path}");
    }
    cluster.network.heal();
    wait_until("the majority is back", || lost.borrow().is_none()).await;
}
