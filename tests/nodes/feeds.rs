//! Tests `/v1/feed` and the Rust client's `Follow`, at three nodes in memory. The module is `modules/examples/ticker`.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, Follow};
use quorate_gateway::genesis::Genesis;
use quorate_guest::{Error, FeedEvent};
use quorate_http::SimulatedApi;
use quorate_module_ticker::{Tick, TickerCalls as _};
use quorate_tests::events::Events;
use tokio::io::DuplexStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::live::NoNetwork;
use crate::memory::{Cluster, Host, NODES, ToNodes, client_endpoint, limits};

const ANN: &str = "Authorization: Bearer dev:ann\r\n";

/// Returns the code of `ticker` or `ticker-2`.
pub(crate) fn module(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/../modules/prebuilt/{name}.wasm", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
}

/// Reads the lines of a server-sent event. Returns `None` unless it has both a position and an event of the feed.
pub(crate) fn parse_event(text: &str) -> Option<FeedEvent<Tick>> {
    let (position, json) = text.strip_prefix("id: ")?.split_once("\ndata: ")?;
    Some(FeedEvent { position: position.to_owned(), event: serde_json::from_str(json).unwrap() })
}

async fn start() -> (Cluster, Client) {
    let genesis = Arc::new(Genesis::new(limits(), module("ticker")));
    let cluster =
        Cluster::start_with(move |_, setup| setup.environment.genesis = Arc::clone(&genesis)).await;
    let builder = Client::builder((1..=NODES).map(client_endpoint));
    let client = builder.transport(ToNodes(cluster.network.clone())).connect().await.unwrap();
    (cluster, client)
}

/// Returns the number of the last tick.
async fn publish(client: &Client, reader: &str, count: u32) -> u64 {
    client.publish(vec![reader.to_owned()], "text", count).await.unwrap().response
}

/// The HTTP API of one node. It cannot connect to the leader, so the node serves its feeds by itself.
struct Api {
    api: SimulatedApi,
    stop: watch::Sender<bool>,
}

impl Api {
    fn of(host: &Host) -> Self {
        let (api, stop) = host.http_api(Arc::new(NoNetwork), |_| ());
        Self { api, stop }
    }

    fn connect(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(16 << 10);
        tokio::spawn(self.api.clone().serve(Box::new(server)));
        client
    }

    async fn open(&self, path: &str, headers: &str, body: &str) -> Events<DuplexStream> {
        Events::open(self.connect(), &format!("/v1/feed/{path}"), headers, body).await.unwrap()
    }
}

/// Skips keep-alives, and positions without an event.
async fn next_tick(events: &mut Events<DuplexStream>) -> FeedEvent<Tick> {
    for _ in 0..10 {
        if let Some(event) = parse_event(&events.lines().await.unwrap().unwrap()) {
            return event;
        }
    }
    panic!("no event arrives");
}

#[tokio::test(start_paused = true)]
async fn stream_continues_at_another_node_after_its_last_event_id() {
    let (cluster, client) = start().await;
    // These are three pages.
    publish(&client, "ann", 2000).await;
    let first = Api::of(&cluster.hosts[&1]);
    let mut events = first.open("ticks", "", "").await;
    let mut position = String::new();
    for number in 1..=2001 {
        if number == 2001 {
            publish(&client, "ann", 1).await;
        }
        let tick = next_tick(&mut events).await;
        assert_eq!(tick.event.number, number);
        position = tick.position;
    }
    first.stop.send_replace(true);
    assert!(events.rest().await.unwrap().contains("event: end\n"));

    publish(&client, "ann", 1).await;
    let second = Api::of(&cluster.hosts[&2]);
    // The header wins over the argument, which a browser sends again as it was.
    let header = format!("Last-Event-ID: {position}\r\n");
    let mut events = second.open("ticks", &header, r#"{"after":"now"}"#).await;
    assert_eq!(next_tick(&mut events).await.event.number, 2002);
}

#[tokio::test(start_paused = true)]
async fn stream_from_now_names_its_position_before_any_event() {
    let (cluster, client) = start().await;
    publish(&client, "ann", 3).await;
    let newest = client.ticks(None).await.unwrap().answer.next;
    let api = Api::of(&cluster.hosts[&1]);
    let mut events = api.open("ticks?args=%7B%22after%22:+%22now%22%7D", "", "").await;
    assert_eq!(events.lines().await.unwrap().unwrap(), format!("id: {newest}\n\n"));
    assert_eq!(events.lines().await.unwrap().unwrap(), ":\n\n");
    publish(&client, "ann", 1).await;
    assert_eq!(next_tick(&mut events).await.event.number, 4);
}

#[tokio::test(start_paused = true)]
async fn event_source_is_told_to_reconnect_only_after_a_transient_refusal() {
    let (cluster, _client) = start().await;
    let (api, stop) =
        cluster.hosts[&1].http_api(Arc::new(NoNetwork), |options| options.live_queries_max = 1);
    let api = Api { api, stop };
    let open = async |path: &str| Events::open_as_event_source(api.connect(), path).await.unwrap();
    assert_eq!(open("/v1/feed/ticks?stale").await.status, 400);
    let mut first = open("/v1/feed/ticks").await;
    assert!(first.lines().await.unwrap().unwrap().starts_with("id: "));

    let mut refused = open("/v1/feed/ticks").await;
    assert_eq!(refused.status, 200);
    assert!(refused.head.contains("text/event-stream"), "{}", refused.head);
    let end = refused.next().await.unwrap();
    assert_eq!(end.kind, "end");
    assert_eq!(end.data["type"], "urn:quorate:too-many-live-queries");
    assert_eq!(api.open("ticks", "", "").await.status, 503);
}

#[tokio::test(start_paused = true)]
async fn user_follows_only_the_key_that_the_query_allows() {
    let (cluster, client) = start().await;
    let api = Api::of(&cluster.hosts[&1]);
    let mut events = api.open("inbox", ANN, r#"{"reader":"ann"}"#).await;
    publish(&client, "bob", 5).await;
    let number = publish(&client, "ann", 1).await;
    assert_eq!(next_tick(&mut events).await.event.number, number);
    assert_eq!(api.open("inbox", ANN, r#"{"reader":"bob"}"#).await.status, 403);
    assert_eq!(api.open("ticks", ANN, "").await.status, 403);
}

#[tokio::test(start_paused = true)]
async fn wrong_requests_and_foreign_positions_are_refused() {
    let (cluster, client) = start().await;
    let api = Api::of(&cluster.hosts[&1]);
    for (path, headers, body, slug) in [
        ("ticks", "Last-Event-ID: 5-5\r\n", "", "feed-other-history"),
        ("ticks", "", r#"{"after":"5-5"}"#, "feed-other-history"),
        ("ticks", "Last-Event-ID: 5\r\n", "", "application-error"),
        ("ticks", "", "[]", "invalid-request"),
        ("ticks?stale", "", "", "invalid-request"),
    ] {
        let problem = api.open(path, headers, body).await.problem().await.unwrap();
        assert_eq!(problem["type"], format!("urn:quorate:{slug}"), "{path} {headers} {body}");
    }
    let error = Follow(&client).ticks(Some("5-5".to_owned())).await.unwrap_err();
    assert_eq!(error.module_error().unwrap().code(), Error::FEED_OTHER_HISTORY);
}

#[tokio::test(start_paused = true)]
async fn follower_outlasts_a_cancelled_wait_and_a_change_of_the_leader() {
    let (cluster, client) = start().await;
    publish(&client, "ann", 2).await;
    let mut ticks = Follow(&client).ticks(Some("now".to_owned())).await.unwrap();
    publish(&client, "ann", 1).await;
    assert_eq!(ticks.next().await.unwrap().event.number, 3);
    timeout(Duration::from_secs(5), ticks.next()).await.unwrap_err();

    let leader = cluster.leader().await;
    cluster.make_leader(cluster.follower(leader)).await;
    let (tick, number) = tokio::join!(ticks.next(), publish(&client, "ann", 1));
    assert_eq!(tick.unwrap().event.number, number);
}
