//! Tests queries and live queries whose answers depend on the time. The three nodes are in memory.

use std::sync::Arc;
use std::time::Duration;

use quorate_gateway::genesis::Genesis;
use tokio::time::{Instant, sleep};

use super::{Api, follower};
use crate::memory::{Cluster, limits};

/// Returns a module whose query `t` answers with the last digit of the time in tens of seconds. Any other query answers
/// with 0. With `reports_time`, the module tells the node when a live query reads the time.
///
/// The input begins with the time, has the flags at byte 54, and the payload at byte 62. The result is at address 0.
fn module(reports_time: bool) -> Vec<u8> {
    let source = format!(
        r#"(module
        (import "quorate" "store_get" (func $get (param i32 i32 i32 i32) (result i64)))
        (memory (export "memory") 8 8)
        (data (i32.const 16) "quorate.time\00")
        (func (export "quorate_abi_v1"))
        (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
        (func (export "quorate_apply") (param i32 i32) (result i64) (i64.const 1))
        (func (export "quorate_query") (param $input i32) (param i32) (result i64) (local $digit i64)
          (if (i32.eq (i32.load8_u offset=63 (local.get $input)) (i32.const 0x74)) (then
            (if (i32.and (i32.load8_u offset=54 (local.get $input)) (i32.const {reporting_flag}))
              (then (drop (call $get (i32.const 16) (i32.const 13) (i32.const 0) (i32.const 0)))))
            (local.set $digit
              (i64.rem_u (i64.div_u (i64.load (local.get $input)) (i64.const 10000000)) (i64.const 10)))))
          (i64.store8 (i32.const 1) (i64.add (local.get $digit) (i64.const 0x30)))
          (i64.const 2))
        (@custom "quorate_manifest"
          "{{\"name\":\"clock\",\"version\":\"1.0.0\",\"abi\":1,\"state-version\":1,\"codec\":\"json\",\"reports-time\":{reports_time}}}"))"#,
        reporting_flag = if reports_time { 16 } else { 0 },
    );
    wat::parse_str(source).unwrap()
}

async fn start(reports_time: bool) -> Cluster {
    let cluster = Cluster::start_with(move |_, setup| {
        setup.environment.genesis = Arc::new(Genesis::new(limits(), module(reports_time)));
    })
    .await;
    cluster.create_session().await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn answer_follows_the_clusters_time_on_a_follower_with_a_wrong_clock() {
    for reports_time in [true, false] {
        let cluster = start(reports_time).await;
        let leader = &cluster.hosts[&cluster.leader().await];
        let digit_now = || leader.driver.wall_us() / 10_000_000 % 10;
        let host = follower(&cluster).await;
        host.driver.shift_wall_clock(50_000_000);
        // The time of the newest entry is long past.
        sleep(Duration::from_secs(30)).await;
        let api = Api::of(host);
        let (mut events, first) = api.watch("t", "").await;
        assert_eq!(first, digit_now());
        for _ in 0..3 {
            let began = Instant::now();
            assert_eq!(events.next().await.unwrap().data, digit_now());
            assert!(began.elapsed() < Duration::from_secs(12));
            let late_us = leader.driver.wall_us() % 10_000_000;
            assert!(late_us < 1_500_000, "{late_us} µs");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn query_sees_the_clusters_time_on_a_follower_with_a_wrong_clock() {
    for path in ["/v1/query/t", "/v1/query/t?stale"] {
        let cluster = start(true).await;
        let leader = &cluster.hosts[&cluster.leader().await];
        let host = follower(&cluster).await;
        host.driver.shift_wall_clock(50_000_000);
        // The time of the newest entry is long past.
        sleep(Duration::from_secs(30)).await;
        let api = Api::of(host);
        // `problem` reads any JSON body, which here is the answer.
        let answer = api.open(path, "", "").await.problem().await.unwrap();
        assert_eq!(answer, leader.driver.wall_us() / 10_000_000 % 10, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_is_idle_unless_a_query_has_read_the_time() {
    let cluster = start(true).await;
    let host = follower(&cluster).await;
    let api = Api::of(host);
    let runs_in_ten_seconds = async || {
        let before = host.metrics.live_query_runs.get();
        sleep(Duration::from_secs(10)).await;
        host.metrics.live_query_runs.get() - before
    };
    let _timeless = api.watch("c", "").await;
    assert_eq!(runs_in_ten_seconds().await, 0);
    let _timed = api.watch("t", "").await;
    assert!((9..=10).contains(&runs_in_ten_seconds().await));
}
