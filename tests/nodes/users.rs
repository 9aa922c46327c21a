//! Tests the commands and queries that a node sends to the leader for a *user*, whose login token it has checked.
//!
//! Each test connects to the leader in the role of that node. In the test module `till`, the command `c` increments a
//! number, the query `c` reads it, and the query `w` returns the user. `till(true)` is the module with the exports that
//! serve users, and `till(false)` lacks them. `start(true)` starts a cluster with `till(true)`.

use std::time::Duration;

use quorate_admin_api::Mode;
use quorate_core::stored_modules::hash_of;
use quorate_core::user::idempotency_key;
use quorate_gateway::client_socket::Caller;
use quorate_protocol::v2::{KeyLifetime, Outcome, ServerMessage, SessionCloseReason, UserMessage};
use quorate_tests::tally::with_version;
use quorate_tests::till::till;

use crate::backups::deploy;
use crate::live::start;
use crate::memory::ClientConnection;
use crate::modules::leader;

/// Returns the user as the module sees it.
fn user_json(id: &str) -> String {
    format!(r#"{{"id":"{id}","claims":{{}}}}"#)
}

/// Returns the command `letter` of the user `id`, with an idempotency key made of the byte `key`. The correlation is an
/// arbitrary number, which the response repeats.
pub(crate) fn command(id: &str, key: u8, letter: &str) -> UserMessage {
    UserMessage::Command {
        correlation: 7,
        key: idempotency_key([key; 16], id),
        lifetime: KeyLifetime::Hours,
        fingerprint: [0; 16],
        module: hash_of(&till(true)).0,
        user: user_json(id),
        payload: format!("{letter:?}").into_bytes(),
    }
}

fn query(id: &str, letter: &str) -> UserMessage {
    UserMessage::Query {
        correlation: 7,
        user: user_json(id),
        payload: format!("{letter:?}").into_bytes(),
    }
}

/// Sends a command or a query, and returns its outcome. The leader answers both kinds with a `QueryResponse`.
pub(crate) async fn send(node: &mut ClientConnection, message: UserMessage) -> Outcome {
    node.send_frame(message.encode().unwrap()).await;
    match node.next().await {
        ServerMessage::QueryResponse { correlation: 7, outcome, .. } => outcome,
        other => panic!("not a response: {other:?}"),
    }
}

fn success(json: &str) -> Outcome {
    Outcome::Success { payload: json.into() }
}

#[tokio::test(start_paused = true)]
async fn only_nodes_name_users() {
    let cluster = start(true).await;
    // An anonymous client, and an authenticated one that has the rights of a node but a different name.
    let client = Caller { name: "shop".to_owned(), ..Caller::node() };
    for caller in [None, Some(client)] {
        for message in [command("ann", 1, "c"), query("ann", "c")] {
            let mut client = cluster.connect_with(caller.clone()).await;
            client.send_frame(message.encode().unwrap()).await;
            let reason = SessionCloseReason::ProtocolError;
            assert_eq!(client.next().await, ServerMessage::SessionClosed { reason, leader: None });
            assert_eq!(client.frame().await, None);
        }
    }
    let mut node = cluster.connect_as(Caller::node()).await;
    assert_eq!(send(&mut node, query("ann", "c")).await, success("0"));
    assert_eq!(send(&mut node, query("ann", "w")).await, success(&user_json("ann")));
}

#[tokio::test(start_paused = true)]
async fn module_without_the_exports_runs_nothing_for_users() {
    let cluster = start(true).await;
    deploy(&cluster, &till(false)).await;
    let mut node = cluster.connect_as(Caller::node()).await;
    let mut message = command("ann", 1, "c");
    if let UserMessage::Command { module, .. } = &mut message {
        *module = hash_of(&till(false)).0;
    }
    for message in [message, query("ann", "c")] {
        // 13 is the trap `no-such-export`.
        assert_eq!(send(&mut node, message).await, Outcome::Trapped { code: 13 });
    }
}

#[tokio::test(start_paused = true)]
async fn dry_run_repeats_the_commands_of_users_and_not_their_queries() {
    let cluster = start(true).await;
    let mut node = cluster.connect_as(Caller::node()).await;
    assert_eq!(send(&mut node, command("ann", 1, "c")).await, success("1"));
    assert_eq!(send(&mut node, query("ann", "c")).await, success("1"));
    let manager = leader(&cluster).await.group.modules();
    // A dry run repeats recent calls with another module, and counts the answers that differ. A module without the
    // exports for users answers the command differently.
    for (module, differing) in [(with_version(&till(true), "3.0.0"), 0), (till(false), 1)] {
        let report = manager
            .dry_run(module, Mode::Auto, Vec::new(), Duration::from_secs(10), Default::default())
            .await;
        let replay = report.unwrap().replay.unwrap();
        // The report has two counts: `repeated` for the commands before the node's last flush, and `commands` for those
        // after it. The one command of this test may be in either.
        let found = (replay.commands + replay.repeated, replay.differing, replay.queries);
        assert_eq!(found, (1, differing, 0), "{replay:?}");
    }
}
