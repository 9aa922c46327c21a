//! The check of the data before an activation, while clients write.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::stored_modules::hash_of;
use quorate_gateway::ProposalRefused;
use quorate_node::modules::{ActivationRequest, ModuleManager};
use quorate_protocol::v2::Outcome;
use quorate_tests::tally::Tally;

use crate::memory::{ClientConnection, Cluster};
use crate::modules::{at_leader, leader, request};

/// The active module writes values of 8 bytes.
async fn start(value_bytes: u32) -> (Cluster, ClientConnection, ActivationRequest) {
    let cluster = Cluster::start_with(|_, setup| setup.use_tally()).await;
    let (client, _) = cluster.create_session().await;
    let code = Tally { value_bytes: Some(value_bytes), padding: 10, ..Tally::new(1, 1) }.wasm();
    let activation = request(hash_of(&code));
    at_leader(&cluster).await.upload(code).await.unwrap();
    (cluster, client, activation)
}

async fn assert_passes(manager: &ModuleManager, activation: &ActivationRequest) {
    let data = manager.check(activation, true, &[]).await.unwrap().data.unwrap();
    assert!(data.complete && data.error.is_none(), "{data:?}");
}

#[tokio::test(start_paused = true)]
async fn value_that_arrives_after_the_check_refuses_the_activation() {
    let (cluster, mut client, activation) = start(16).await;
    let manager = at_leader(&cluster).await;
    assert_passes(&manager, &activation).await;
    client.call(1, b"a".to_vec()).await;
    let error = manager.check_and_activate(&activation, &[]).await.unwrap_err();
    assert_eq!(error.code(), "module-data-unreadable");
    assert!(matches!(client.call(2, b"a".to_vec()).await, Outcome::Success { .. }));
}

#[tokio::test(start_paused = true)]
async fn hold_keeps_commands_behind_its_operation_and_ends_by_itself() {
    let (cluster, mut client, activation) = start(8).await;
    let host = leader(&cluster).await;
    let gateway = host.group.gateway();
    let remove = Operation::RemoveModule { hash: activation.hash };
    for (request, seconds, ends_in_time) in [(1, 1, true), (2, 11, false)] {
        let hold = gateway.hold().await.unwrap();
        let last_entry = host.last_entry();
        let propose = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            hold.propose(remove.clone()).await.map(|proposed| proposed.index)
        };
        let (proposed, outcome) = tokio::join!(propose, client.call(request, b"a".to_vec()));
        assert_eq!(
            proposed,
            if ends_in_time { Ok(last_entry + 1) } else { Err(ProposalRefused::Busy) }
        );
        assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn readable_values_that_arrive_during_the_check_pass() {
    let (cluster, mut client, activation) = start(8).await;
    let manager = at_leader(&cluster).await;
    assert_passes(&manager, &activation).await;
    let write = async {
        for number in 1..10 {
            let outcome = client.call(number, number.to_string().into_bytes()).await;
            assert!(matches!(outcome, Outcome::Success { .. }), "{outcome:?}");
        }
    };
    let (activated, ()) = tokio::join!(manager.check_and_activate(&activation, &[]), write);
    assert_eq!(activated.unwrap().hash, activation.hash);
    assert_eq!(manager.check_progress(), None);
}

#[tokio::test(start_paused = true)]
async fn next_leader_checks_the_data_again() {
    let (mut cluster, mut client, activation) = start(16).await;
    assert_passes(&at_leader(&cluster).await, &activation).await;
    client.call(1, b"a".to_vec()).await;
    let old_leader = cluster.leader().await;
    let disk = cluster.stop_node(old_leader).await;
    cluster.start_node(old_leader, disk).await;
    let error = at_leader(&cluster).await.check_and_activate(&activation, &[]).await.unwrap_err();
    assert_eq!(error.code(), "module-data-unreadable");
}

#[tokio::test(start_paused = true)]
async fn skipped_check_lets_the_activation_through() {
    let (cluster, mut client, activation) = start(16).await;
    client.call(1, b"a".to_vec()).await;
    let manager = at_leader(&cluster).await;
    assert_eq!(manager.check(&activation, false, &[]).await.unwrap().data, None);
    manager.check_and_activate(&activation, &[]).await.unwrap();
}
