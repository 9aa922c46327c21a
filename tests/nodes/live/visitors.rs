//! Tests the queries and live queries of visitors, who have not signed in.
//!
//! A follower answers these queries by itself, so its HTTP API here has no connection to the leader.
//!
//! The module is till, whose functions are single letters. The command `c` increments a number, and the query `c` reads
//! it. The query `d` reads another number, `w` returns the user, and `l` returns a long answer.
//!
//! The flag of `start` and `till` says whether users may call the module. Visitors never may, until a test deploys
//! `public_till`. That version opens the queries `c`, `w` and `l` to them, but not `d`.
//!
//! `api.watch` opens a live query, and returns its stream and its first answer. `live.rs` has these helpers.

use std::time::Duration;

use quorate_gateway::live_queries::{End, Share};
use quorate_gateway::module_queries::Asker;
use quorate_tests::till::{public_till, till};
use serde_json::Value;
use tokio::time::sleep;

use super::{ANN, Api, VISITORS_MAX, call, ending, follower, start, subscribe_as};
use crate::backups::deploy;
use crate::memory::wait_until;

/// The header of a visitor. With `ANN`, a request comes from a user, and without a header from a client.
const VISITOR: &str = "Authorization: Bearer visitor\r\n";
/// The size of the answer to the query `l` in `public_till`, which does not matter here.
const LONG_BYTES: usize = 64;

#[tokio::test(start_paused = true)]
async fn visitors_share_a_run_and_take_no_place_of_others() {
    let cluster = start(true).await;
    deploy(&cluster, &public_till(LONG_BYTES)).await;
    let host = follower(&cluster).await;
    let api = Api::of(host);

    // Open as many streams as visitors may have.
    let mut streams = Vec::new();
    for count in 0..VISITORS_MAX {
        // Increment the number after three visitors. Later ones join the same query, and must see 1 at once, not 0.
        if count == 3 {
            call(&cluster, "c").await;
        }
        let (events, first) = api.watch("c", VISITOR).await;
        assert_eq!(first, u8::from(count >= 3));
        streams.push(events);
    }

    // The next visitor is refused, but a user and a client are not.
    let refused = api.open("/v1/live/c", VISITOR, "").await.problem().await.unwrap();
    assert_eq!(refused["type"], "urn:quorate:too-many-visitors");
    assert_eq!(api.watch("w", ANN).await.1["id"], "ann");
    assert_eq!(api.watch("d", "").await.1, 0, "without a token, this node serves a client");

    // The first three visitors leave. The others still get the next change, from a single run of the query.
    streams.drain(..3);
    let runs = host.metrics.live_query_runs.get();
    call(&cluster, "c").await;
    for events in &mut streams {
        assert_eq!(events.next().await.unwrap().data, 2);
    }
    assert_eq!(host.metrics.live_query_runs.get(), runs + 1);

    drop(streams);
    wait_until("all live queries have ended", || host.metrics.live_queries.get() == 0).await;
    assert_eq!(api.watch("c", VISITOR).await.1, 2);
}

#[tokio::test(start_paused = true)]
async fn only_a_module_that_says_so_is_open_to_visitors() {
    let cluster = start(true).await;
    let api = Api::of(follower(&cluster).await);
    for path in ["/v1/query/w", "/v1/live/w"] {
        assert_eq!(api.open(path, VISITOR, "").await.status, 401, "open only to users");
    }

    deploy(&cluster, &public_till(LONG_BYTES)).await;
    call(&cluster, "c").await;
    // `problem` reads any JSON body, which here is the answer.
    assert_eq!(api.open("/v1/query/c", VISITOR, "").await.problem().await.unwrap(), 1);
    let (mut events, first) = api.watch("w", VISITOR).await;
    assert_eq!(first, Value::Null);

    // A module without public queries takes the access away again.
    deploy(&cluster, &till(false)).await;
    assert_eq!(ending(&events.next().await.unwrap()), ("problem", Some(401)));
    assert_eq!(api.open("/v1/query/c", VISITOR, "").await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn node_that_is_cut_off_gives_visitors_only_stale_answers() {
    let cluster = start(true).await;
    deploy(&cluster, &public_till(LONG_BYTES)).await;
    let node = cluster.follower(cluster.leader().await);
    let api = Api::of(&cluster.hosts[&node]);
    assert_eq!(api.open("/v1/query/c", VISITOR, "").await.status, 200);
    cluster.network.isolate(node);
    assert_eq!(api.open("/v1/query/c", VISITOR, "").await.status, 503);
    assert_eq!(api.open("/v1/query/c?stale", VISITOR, "").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn visitors_have_their_own_memory() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    let live = host.group.live_queries();
    let now = host.driver.now();
    host.group.read_index().catch_up().await;

    // Use up the 64 MiB of memory for visitors: reserve 1 MiB for one query of a new visitor, until that fails. A
    // `Share` accounts for the memory of one subscriber.
    let reserve = || live.reserve(&Share::of_visitor(now), 1 << 20, 1);
    let all: Vec<_> = std::iter::from_fn(reserve).take(100).collect();
    assert_eq!(all.len(), 64);

    // The answer to `l` has 64 KiB in `till`. That now ends the subscription of a visitor, but not that of a client.
    // The test subscribes directly at the node, so it does not matter that `till` has no public queries.
    let subscribe =
        |asker, share| subscribe_as(host, asker, share, std::iter::once("l".to_owned()));
    let visitor = subscribe(Asker::Visitor, Share::of_visitor(now));
    let client = subscribe(Asker::Client(None), Share::of_client(now));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(visitor.next().await.unwrap_err(), End::NoMemory);
    assert_eq!(client.next().await.unwrap().answers.len(), 1);
}
