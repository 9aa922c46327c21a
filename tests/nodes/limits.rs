//! Tests changes of the cluster's limits while it serves.
//!
//! The nodes are in memory with the module kv, and time is virtual. `call(1, ..)` sends the command with request id 1.
//! Sizes are in bytes, and timeouts in milliseconds.

use crate::memory;

use std::collections::BTreeMap;

use memory::{Cluster, Host, admin_address, done, set, wait_until};
use quorate_admin_api::LimitChanges;
use quorate_core::limits::Limits;
use quorate_core::query;
use quorate_protocol::v2::Outcome;

fn limits(host: &Host) -> Limits {
    query::limits(&*host.group.state().view()).unwrap()
}

fn changes(set: &[(&str, u64)]) -> LimitChanges {
    let set: BTreeMap<_, _> =
        set.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect();
    LimitChanges { set }
}

#[tokio::test(start_paused = true)]
async fn new_limits_apply_to_all_nodes() {
    let cluster = Cluster::start().await;
    let host = &cluster.hosts[&cluster.leader().await];
    let (mut client, _) = cluster.create_session().await;
    assert_eq!(client.call(1, set("a", &"v".repeat(2000))).await, done());
    // Two concurrent changes are both kept.
    let (first, second) = tokio::join!(
        host.group.set_limits(changes(&[("command-max", 1024), ("sessions-max", 7)])),
        host.group.set_limits(changes(&[("session-timeout-max", 60_000)])),
    );
    assert_ne!(first.unwrap().index, second.unwrap().index);
    let outcome = client.call(2, set("a", &"v".repeat(2000))).await;
    assert_eq!(outcome, Outcome::TooLarge { bytes_max: 1024 });
    // The refused command has not used up its request id.
    assert_eq!(client.call(2, set("a", "short")).await, done());
    cluster.wait_until_equal().await;
    for host in cluster.hosts.values() {
        let limits = limits(host);
        assert_eq!(limits.command_bytes_max, 1024);
        assert_eq!(limits.sessions_max, 7);
        assert_eq!(limits.session_timeout_max_ms, 60_000);
        // A limit that no change has named keeps its value.
        assert_eq!(limits.session_timeout_ms, memory::limits().session_timeout_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_limits_change_nothing() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let host = &cluster.hosts[&leader];
    let before = limits(host);
    let last = host.last_entry();
    for (changes, code) in [
        (changes(&[("sessions", 7)]), "limit-unknown"),
        (changes(&[("sessions-max", 7), ("command-max", 0)]), "limit-invalid"),
        // The minimum would exceed the default timeout.
        (changes(&[("session-timeout-min", 60_000)]), "limit-invalid"),
        // Not a whole number of WebAssembly pages.
        (changes(&[("memory-max", (1 << 20) + 1)]), "limit-invalid"),
    ] {
        let error = host.group.set_limits(changes).await.unwrap_err();
        assert_eq!(error.code(), code);
    }
    assert_eq!(host.last_entry(), last, "an entry was proposed");
    // The active module is larger than this limit. Unlike the mistakes above, that is found when the entry is applied.
    let error = host.group.set_limits(changes(&[("module-max", 1024)])).await.unwrap_err();
    assert_eq!(error.code(), "limits-refused");
    let follower = &cluster.hosts[&cluster.follower(leader)];
    let error = follower.group.set_limits(changes(&[("sessions-max", 7)])).await.unwrap_err();
    assert_eq!((error.code(), error.leader()), ("not-leader", Some(&*admin_address(leader))));
    wait_until("all nodes have the old limits", || {
        cluster.hosts.values().all(|host| limits(host) == before)
    })
    .await;
}
