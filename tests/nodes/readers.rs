//! Tests that a follower serves the readers of its HTTP API from its own data.
//!
//! The three nodes are in memory, and time is virtual. Unless a test opens streams, the API has no connection to the
//! leader's client port.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::Transport;
use quorate_core::access::{AccessChange, RevokedKey};
use quorate_core::state::Fault;
use quorate_core::{levels, query};
use quorate_gateway::answer_budget::AnswerBudget;
use quorate_gateway::client_socket::Caller;
use quorate_http::{ApiOptions, SimulatedApi};
use quorate_raft::rpc::Kind;
use quorate_tests::DEADLINE;
use quorate_tests::events::Events;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream, Lines};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::backups::call;
use crate::levels::cluster_at;
use crate::live::{self, NoNetwork};
use crate::memory::{Cluster, Host, ToNodes, done, set, wait_until};

const KEY_A: &str = r#"{"key":"a"}"#;

struct Follower<'a> {
    host: &'a Host,
    api: SimulatedApi,
    /// Dropping this stops the API.
    _stop: watch::Sender<bool>,
}

impl<'a> Follower<'a> {
    async fn of(cluster: &'a Cluster) -> Self {
        Self::with(cluster, Arc::new(NoNetwork), |_| ()).await
    }

    async fn with(
        cluster: &'a Cluster,
        transport: Arc<dyn Transport>,
        change: impl FnOnce(&mut ApiOptions),
    ) -> Self {
        let host = &cluster.hosts[&cluster.follower(cluster.leader().await)];
        let (api, stop) = host.http_api(transport, change);
        Self { host, api, _stop: stop }
    }

    fn connect(&self) -> DuplexStream {
        let (client, server) = tokio::io::duplex(16 << 10);
        tokio::spawn(self.api.clone().serve(Box::new(server)));
        client
    }

    /// Returns the JSON of the answer, or of the problem.
    async fn post(&self, path: &str, headers: &str, body: &str) -> Value {
        let response = Events::open(self.connect(), path, headers, body).await.unwrap();
        response.problem().await.unwrap()
    }

    /// Asks kv for the key `a`.
    async fn get(&self) -> Value {
        self.post("/v1/query/get", "", KEY_A).await
    }

    /// Opens a stream for the key `a`. HTTP/1.0 has no chunks, so its lines arrive as they are.
    async fn open_stream(&self, path: &str) -> EventLines {
        let mut connection = self.connect();
        let head =
            format!("POST {path} HTTP/1.0\r\nhost: localhost\r\ncontent-length: {}", KEY_A.len());
        connection.write_all(format!("{head}\r\n\r\n{KEY_A}").as_bytes()).await.unwrap();
        EventLines(BufReader::new(connection).lines())
    }
}

struct EventLines(Lines<BufReader<DuplexStream>>);

impl EventLines {
    async fn next_data(&mut self) -> Value {
        let reading = async {
            loop {
                let line = self.0.next_line().await.unwrap().expect("the stream goes on");
                if let Some(data) = line.strip_prefix("data: ") {
                    return serde_json::from_str(data).unwrap();
                }
            }
        };
        timeout(DEADLINE, reading).await.expect("an event arrives")
    }
}

#[tokio::test(start_paused = true)]
async fn query_at_a_slow_follower_sees_each_acknowledged_command() {
    // The command `c` of the module till increments the number that the query `c` reads.
    let cluster = live::start(true).await;
    let follower = Follower::of(&cluster).await;
    let slow = Duration::from_millis(100);
    follower.host.driver.slow_apply_between(slow..=slow);
    for (count, sender) in (1..).zip(["", "Authorization: Bearer dev:ann\r\n"]) {
        call(&cluster, br#""c""#).await;
        assert_eq!(follower.post("/v1/query/c", sender, "").await, count, "{sender}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_queries_share_their_calls_to_the_leader() {
    const QUERIES: u32 = 128;
    let cluster = Cluster::start().await;
    call(&cluster, &set("a", "1")).await;
    let follower = Follower::of(&cluster).await;
    let level = || query::levels(&*follower.host.group.state().view()).unwrap().core;
    wait_until("the cluster has the level", || level() >= levels::TIMED_READS).await;
    let calls = || [Kind::TimedRead, Kind::Time].map(|kind| cluster.network.calls(kind));

    assert_eq!(follower.get().await["value"], "1");
    assert_eq!(calls(), [1, 0]);
    let answers = join_all((0..QUERIES).map(|_| follower.get())).await;
    assert!(answers.iter().all(|answer| answer["value"] == "1"));
    assert!(calls()[0] <= QUERIES / 10, "{:?}", calls());
}

#[tokio::test(start_paused = true)]
async fn follower_serves_queries_under_a_leader_of_the_last_release() {
    let cluster = cluster_at(levels::COMMON).await;
    cluster.network.refuse_calls(Kind::TimedRead);
    call(&cluster, &set("a", "1")).await;
    let follower = Follower::of(&cluster).await;
    for queries in 1..=2 {
        assert_eq!(follower.get().await["value"], "1");
        assert_eq!(cluster.network.calls(Kind::Time), queries);
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_follower_says_so_and_still_gives_stale_answers() {
    let cluster = Cluster::start().await;
    call(&cluster, &set("a", "old")).await;
    cluster.wait_until_equal().await;
    let follower = Follower::of(&cluster).await;
    let slow = Duration::from_secs(60);
    follower.host.driver.slow_apply_between(slow..=slow);
    call(&cluster, &set("a", "new")).await;

    // The first query shows the node that it lags.
    for time_max in [Duration::from_secs(2), Duration::from_millis(300)] {
        let began = Instant::now();
        let problem = follower.get().await;
        assert_eq!(problem["type"], "urn:quorate:unavailable");
        assert_eq!(problem["detail"], "this node is behind the leader; use another node");
        assert!(began.elapsed() < time_max);
    }
    assert_eq!(follower.post("/v1/query/get?stale", "", KEY_A).await["value"], "old");
}

#[tokio::test(start_paused = true)]
async fn failed_follower_refuses_each_request_at_once() {
    let cluster = Cluster::start().await;
    let follower = Follower::of(&cluster).await;
    follower.host.group.failure().set(Fault::new("the test says so"));
    let began = Instant::now();
    for path in ["/v1/call/get", "/v1/query/get", "/v1/live/get", "/v1/stream/watch"] {
        let problem = follower.post(path, "", KEY_A).await;
        assert_eq!([&problem["type"], &problem["applied"]], ["urn:quorate:unavailable", "no"]);
    }
    assert!(began.elapsed() < Duration::from_millis(100));
}

#[tokio::test(start_paused = true)]
async fn follower_obeys_a_revocation_that_its_list_of_clients_still_lacks() {
    const KEY: [u8; 32] = [1; 32];
    let cluster = Cluster::start().await;
    call(&cluster, &set("a", "1")).await;
    let name = "billing".to_owned();
    let caller = Caller { name: name.clone(), key: Some(KEY), may_command: false, may_query: true };
    let follower = Follower::with(&cluster, Arc::new(NoNetwork), |options| {
        options.clients = Arc::new(move |_| Ok(Some(caller.clone())));
    })
    .await;
    assert_eq!(follower.get().await["value"], "1");

    let revoke = vec![RevokedKey { name, key: KEY }];
    let change = AccessChange { replaces: 0, cluster_key: [0; 32], add: Vec::new(), revoke };
    let leader = &cluster.hosts[&cluster.leader().await];
    Box::pin(leader.group.change_access(change)).await.unwrap();
    assert_eq!(follower.get().await["status"], 403);
}

#[tokio::test(start_paused = true)]
async fn streams_that_read_late_share_one_copy_of_a_large_value() {
    const STREAMS: usize = 30;
    // A copy for each stream would take three times this memory.
    const MEMORY: usize = 2 << 20;
    let large = "x".repeat(200_000);
    for (path, pointer) in [("/v1/stream/watch", "/value/value"), ("/v1/live/get", "/value")] {
        let cluster =
            Cluster::start_with(|_, setup| setup.settings.tuning.live_query_bytes = MEMORY).await;
        let (mut client, _) = cluster.create_session().await;
        assert_eq!(client.call(1, set("a", "short")).await, done());
        let transport = Arc::new(ToNodes(cluster.network.clone()));
        let follower = Follower::with(&cluster, transport, |options| {
            options.answer_budget = AnswerBudget::new(MEMORY);
        })
        .await;
        let mut streams = Vec::new();
        for _ in 0..STREAMS {
            let mut stream = follower.open_stream(path).await;
            assert_eq!(stream.next_data().await.pointer(pointer).unwrap(), "short", "{path}");
            streams.push(stream);
        }

        assert_eq!(client.call(2, set("a", &large)).await, done());
        for stream in &mut streams {
            let data = stream.next_data().await;
            assert!(data.pointer(pointer).is_some_and(|value| *value == large), "{path}");
        }
    }
}
