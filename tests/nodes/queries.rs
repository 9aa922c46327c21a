//! Tests three special cases of queries: the leader was replaced, too many queries run, and a query waits for the next
//! log entry.
//!
//! The nodes are in memory with the module kv, and time is virtual. Clients number their commands by hand, as in
//! `call(1, ..)`.

use crate::memory;

use std::sync::Arc;
use std::time::Duration;

use memory::{ClientConnection, Cluster, Host, KV, done, get, set, value};
use quorate_core::query;
use quorate_core::stored_modules;
use quorate_engine::{Config, Engine};
use quorate_protocol::v2::{ClientMessage, Consistency, Outcome};
use quorate_storage::memory_disk::MemoryDisk;
use tokio::time::{Instant, sleep};

const CONSISTENCIES: [Consistency; 2] = [Consistency::Linearizable, Consistency::Stale];

/// Reads the key `a` of the module kv.
pub(crate) async fn query(client: &mut ClientConnection, consistency: Consistency) -> Outcome {
    client.send(ClientMessage::Query { correlation: 1, consistency, payload: get("a") }).await;
    client.answer().await.1
}

/// A leader answers a query only after a majority has confirmed that it still leads. Answers that the followers sent
/// before the query must not count, or a replaced leader would return old data.
#[tokio::test(start_paused = true)]
async fn late_acknowledgements_do_not_confirm_a_replaced_leader() {
    // Virtual time in which the nodes handle a message.
    const STEP: Duration = Duration::from_millis(50);
    let cluster = Cluster::start().await;
    let old = cluster.leader().await;
    let followers = || cluster.hosts.keys().copied().filter(|node| *node != old);
    let (writer, credentials) = cluster.create_session().await;
    let mut reader = cluster.connect().await;
    // The reader's session has a timeout of an hour, so it outlasts the election. The bytes just identify this request.
    reader.create_with([2; 16], 3_600_000).await;
    sleep(STEP).await;

    // The followers store a command, but their answers stay under way until a new leader has overwritten the value.
    followers().for_each(|node| cluster.network.delay_answers(node, old));
    writer.command(1, set("a", "old")).await;
    sleep(STEP).await;
    cluster.network.isolate(old);
    let mut writer = cluster.hosts[&cluster.new_leader(old).await].connect().await;
    writer.resume(&credentials).await;
    assert_eq!(writer.call(2, set("a", "new")).await, done());

    // The old answers arrive while a query waits for the old leader to be confirmed.
    let deliver = async {
        for node in followers() {
            sleep(STEP).await;
            cluster.network.deliver_answers(node, old);
        }
    };
    let (outcome, ()) = tokio::join!(query(&mut reader, Consistency::Linearizable), deliver);
    assert_eq!(outcome, Outcome::NotLeader { leader: None });
}

#[tokio::test(start_paused = true)]
async fn query_beyond_the_limit_is_overloaded_and_commands_continue() {
    let config = Config { queries_max: 1, ..Config::default() };
    let engine = Arc::new(Engine::new(config).unwrap());
    let host = Host::start_with(MemoryDisk::new(), |setup| {
        setup.environment.engine = Arc::clone(&engine);
        setup.environment.modules = Arc::clone(&engine) as _;
    });
    let host = host.await.unwrap();
    let mut client = host.connect().await;
    client.create().await;
    assert_eq!(client.call(1, set("a", "1")).await, done());
    let limits = query::limits(&*host.group.state().view()).unwrap();
    // Take the only slot for a query.
    let running = engine.query_runner(stored_modules::hash_of(KV), &limits.module);
    for consistency in CONSISTENCIES {
        let outcome = query(&mut client, consistency).await;
        assert_eq!(outcome, Outcome::Overloaded { retry_after_ms: 50 });
    }
    let metrics = host.metrics.encode();
    let counted = r#"{kind="query",outcome="overloaded"} 2"#;
    assert!(metrics.contains(counted), "{metrics}");
    assert_eq!(client.call(2, set("a", "2")).await, done());

    drop(running.unwrap());
    for consistency in CONSISTENCIES {
        assert_eq!(query(&mut client, consistency).await, value("2"));
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_query_ends_with_the_next_entry_and_also_without_one() {
    let cluster = Cluster::start().await;
    let (mut writer, _) = cluster.create_session().await;
    let mut reader = cluster.connect().await;
    let host = &cluster.hosts[&cluster.leader().await];
    let applied = || host.group.state().view().applied_index();
    // The query `quorate.after` is a long poll for the entry after `index`. The node answers it without the module.
    // This closure sends it, and returns the virtual milliseconds until the answer.
    let mut wait = async |index: u64| {
        let began = Instant::now();
        let consistency = Consistency::Linearizable;
        let payload = format!(r#"{{"quorate.after":{index}}}"#).into_bytes();
        reader.send(ClientMessage::Query { correlation: 1, consistency, payload }).await;
        assert_eq!(reader.answer().await.1, Outcome::Success { payload: b"null".to_vec() });
        began.elapsed().as_millis()
    };

    // In an idle cluster, the query times out after about half a second. With any other index than the newest one, it
    // ends at once.
    sleep(Duration::from_secs(3)).await;
    assert!((500..=700).contains(&wait(applied()).await));
    assert!(wait(applied() - 1).await < 50 && wait(u64::MAX).await < 50);

    // A command ends the wait.
    let write = async {
        sleep(Duration::from_millis(220)).await;
        assert_eq!(writer.call(1, set("a", "1")).await, done());
    };
    let (waited, ()) = tokio::join!(wait(applied()), write);
    assert!((220..270).contains(&waited), "{waited}");
}
