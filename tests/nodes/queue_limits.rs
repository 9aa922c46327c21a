//! Limits on waiting commands and queries, for each session and for all sessions together.
//!
//! In some tests, the leader is isolated, so that it answers nothing. The nodes are in memory with the module kv.
//! A *flooding* client sends as much as it may, and a *quiet* one sends little.
//! `settle` waits until the node has handled all earlier messages, and fails if it has refused one.
//!
//! `command` and `call` take the number of the command in its session. The *correlation* of a query is an id that its
//! answer repeats. `create_with` takes a creation key, which differs for each session, and a timeout.

use crate::memory;

use memory::{ClientConnection, Cluster, Host, done, get, linearizable_query, set};
use quorate_protocol::RequestId;
use quorate_protocol::limits::SESSION_PENDING_MAX;
use quorate_protocol::v2::{ClientMessage, Outcome, ServerMessage};
use quorate_storage::memory_disk::MemoryDisk;

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn commands_of_all_sessions_are_limited_in_bytes() {
    // Each session is within its limit. Together, the commands exceed the limit of 128 MiB.
    const SESSIONS: usize = 48;
    const COMMANDS: u64 = 4;
    let value = "v".repeat(900_000);
    let (host, mut quiet) = Host::with_client().await;
    quiet.create().await;
    let mut flooding = Vec::new();
    for _ in 0..SESSIONS {
        let mut client = host.connect().await;
        client.create().await;
        flooding.push(client);
    }
    // The test and the node share one thread. So the node applies nothing while the test sends, and
    // the queues fill up.
    for client in &flooding {
        for request in 1..=COMMANDS {
            client.command(request, set("flooded", &value)).await;
        }
    }
    // The flood does not keep a quiet session out.
    assert_eq!(quiet.call(1, set("quiet", "1")).await, done());

    let mut applied = Vec::new();
    let mut refused = Vec::new();
    for client in &mut flooding {
        let mut outcomes = Vec::new();
        for _ in 1..=COMMANDS {
            outcomes.push(client.response().await);
        }
        // A refusal overtakes the responses to earlier commands, so compare request ids, not the order of arrival.
        let (accepted, overloaded): (Vec<_>, Vec<_>) =
            outcomes.into_iter().partition(|(_, outcome)| *outcome == done());
        assert!(
            overloaded.iter().all(|(_, outcome)| matches!(outcome, Outcome::Overloaded { .. })),
            "{overloaded:?}"
        );
        let precedes_refusals = |id: &u64| overloaded.iter().all(|(other, _)| id < other);
        assert!(accepted.iter().all(|(id, _)| precedes_refusals(id)), "a command was skipped");
        applied.extend(accepted);
        refused.extend(overloaded);
    }
    assert!(!applied.is_empty() && !refused.is_empty());

    // The queues are empty again.
    // So the last session can send its commands again, with the same numbers, and none is refused.
    let client = flooding.last_mut().unwrap();
    for request in 1..=COMMANDS {
        client.command(request, set("flooded", &value)).await;
    }
    for request in 1..=COMMANDS {
        assert_eq!(client.response().await, (request, done()));
    }
}

#[tokio::test(start_paused = true)]
async fn queries_of_all_sessions_are_limited_in_bytes() {
    // Each session is within its limit. Together, the queries exceed the limit of 64 MiB.
    const SESSIONS: usize = 24;
    const QUERIES: u64 = 4;
    let query = |correlation, key: &str| linearizable_query(correlation, get(key));
    let long = "k".repeat(900_000);
    let host = Host::start(MemoryDisk::new()).await;
    let mut flooding = Vec::new();
    for _ in 0..SESSIONS {
        let mut client = host.connect().await;
        client.create().await;
        flooding.push(client);
    }
    for client in &flooding {
        for correlation in 1..=QUERIES {
            client.send(query(correlation, &long)).await;
        }
    }
    let mut refused = 0;
    for client in &mut flooding {
        let mut answered = Vec::new();
        for _ in 1..=QUERIES {
            let (correlation, outcome) = client.answer().await;
            if is_overloaded(&outcome) {
                refused += 1;
            }
            answered.push(correlation);
        }
        answered.sort_unstable();
        assert_eq!(answered, [1, 2, 3, 4]);
    }
    // 64 MiB have room for 74 queries of 900,000 bytes.
    assert_eq!(refused, SESSIONS * QUERIES as usize - 74);

    // The queues are empty again.
    let client = &mut flooding[0];
    client.send(query(5, "a")).await;
    assert!(matches!(
        client.next().await,
        ServerMessage::QueryResponse { correlation: 5, outcome: Outcome::Success { .. }, .. }
    ));
}

/// The timeout of sessions, which outlasts each test.
const SESSION_MS: u32 = 600_000;
/// Maximum number of waiting commands of a session, and also of its waiting queries.
const PENDING_MAX: u64 = SESSION_PENDING_MAX as u64;

fn is_overloaded(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Overloaded { .. })
}

/// Creates `count` sessions, each on its own connection.
async fn sessions(host: &Host, count: u8) -> Vec<ClientConnection> {
    let mut clients = Vec::new();
    for number in 1..=count {
        let mut client = host.connect().await;
        client.create_with([number; 16], SESSION_MS).await;
        clients.push(client);
    }
    clients
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn commands_of_a_session_are_limited_in_number() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let mut clients = sessions(&cluster.hosts[&leader], 2).await;
    let [client, other] = &mut clients[..] else { unreachable!("two sessions") };
    cluster.network.isolate(leader);
    for request in 1..=PENDING_MAX {
        client.command(request, set("a", "1")).await;
    }
    // No command was refused.
    client.settle().await;
    for request in [1, 2] {
        client.command(PENDING_MAX + request, set("a", "2")).await;
        let (refused, outcome) = client.response().await;
        assert_eq!(refused, PENDING_MAX + request);
        assert!(is_overloaded(&outcome), "{outcome:?}");
    }
    // Other sessions are not affected.
    other.command(1, set("b", "1")).await;
    other.settle().await;

    cluster.network.heal();
    for request in 1..=PENDING_MAX {
        assert_eq!(client.response().await, (request, done()));
    }
    assert_eq!(other.response().await, (1, done()));
    // The queue is empty again. `lowest_pending` lets the cluster drop the stored responses, which are limited too.
    client
        .send(ClientMessage::Command {
            request: RequestId(PENDING_MAX + 1),
            lowest_pending: RequestId(PENDING_MAX + 1),
            payload: set("a", "2"),
        })
        .await;
    assert_eq!(client.response().await, (PENDING_MAX + 1, done()));
    cluster.wait_until_equal().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn commands_of_all_sessions_are_limited_in_number() {
    // Number of sessions that together reach the common limit of 262,144 commands.
    const FLOODING: u64 = 262_144 / PENDING_MAX;
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    let mut flooding = sessions(host, FLOODING as u8).await;
    let mut quiet = host.connect().await;
    quiet.create_with([0xff; 16], SESSION_MS).await;
    cluster.network.isolate(leader);
    for (number, client) in flooding.iter_mut().enumerate() {
        // The last session leaves space for one command.
        let count = if number as u64 == FLOODING - 1 { PENDING_MAX - 1 } else { PENDING_MAX };
        for request in 1..=count {
            client.command(request, set("a", "1")).await;
        }
        client.settle().await;
    }
    // Above the common limit, each session may still have 16 commands.
    for request in 1..=16 {
        quiet.command(request, set("b", "1")).await;
    }
    quiet.settle().await;
    quiet.command(17, set("b", "1")).await;
    let (refused, outcome) = quiet.response().await;
    assert!(refused == 17 && is_overloaded(&outcome), "{outcome:?}");
    // The quiet session has taken the space that the last flooding one had left.
    let last = flooding.last_mut().unwrap();
    last.command(PENDING_MAX, set("a", "1")).await;
    let (refused, outcome) = last.response().await;
    assert!(refused == PENDING_MAX && is_overloaded(&outcome));

    // Commands of closed connections are dropped, so there is space again.
    for client in flooding {
        client.disconnect().await;
    }
    for request in 17..=64 {
        quiet.command(request, set("b", "1")).await;
    }
    quiet.settle().await;
    cluster.network.heal();
    for request in 1..=64 {
        assert_eq!(quiet.response().await, (request, done()));
    }
    cluster.wait_until_equal().await;
}

fn query(correlation: u64) -> ClientMessage {
    linearizable_query(correlation, get("a"))
}

#[tokio::test(start_paused = true)]
#[ignore = "soak"]
async fn queries_are_limited_in_number() {
    // Number of sessions that together reach the common limit of 65,536 queries.
    const FLOODING: u64 = 65_536 / PENDING_MAX;
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    let mut flooding = sessions(host, FLOODING as u8).await;
    let mut other = host.connect().await;
    other.create_with([0xff; 16], SESSION_MS).await;
    cluster.network.isolate(leader);
    for (number, client) in flooding.iter_mut().enumerate() {
        // The last session leaves space for one query.
        let count = if number as u64 == FLOODING - 1 { PENDING_MAX - 1 } else { PENDING_MAX };
        for correlation in 1..=count {
            client.send(query(correlation)).await;
        }
        client.settle().await;
    }
    // This session has reached its own limit. All sessions together may have one more query.
    flooding[0].send(query(PENDING_MAX + 1)).await;
    let (refused, outcome) = flooding[0].answer().await;
    assert!(refused == PENDING_MAX + 1 && is_overloaded(&outcome));
    // The other session sends that query, and its next one is refused.
    other.send(query(1)).await;
    other.settle().await;
    other.send(query(2)).await;
    let (refused, outcome) = other.answer().await;
    assert!(refused == 2 && is_overloaded(&outcome), "{outcome:?}");
}
