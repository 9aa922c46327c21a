//! New clusters that begin with the data of a source. The tests of `core` have the rules for each phase.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::split::{Phase, Role, SplitAction, SplitOperation};
use quorate_node::repair::new_cluster::{Survivor, restore};
use quorate_runtime::drive::Driver;
use quorate_storage::memory_disk::MemoryDisk;
use serde_json::json;
use tokio::time::sleep;

use super::fixture::{Api, Bank, TARGET_URL, phase_of, plan};
use super::{STAYING, WHOLE};
use crate::forks::save_snapshot;
use crate::memory::{Host, NODES, Network, NodeSetup, wait_until};
use crate::modules::leader;

/// Starts node 1 alone, and does not wait until it serves.
async fn start(disk: MemoryDisk, network: &Network) -> Host {
    NodeSetup::with_kv(1, 1, disk, network).start().await.unwrap()
}

async fn start_copy(bank: &Bank, network: &Network) -> Host {
    let snapshot = save_snapshot(leader(&bank.source).await).await;
    let disk = MemoryDisk::new();
    restore(Arc::new(disk.clone()), &Driver::simulation(1001, 0), 1, snapshot.as_slice())
        .await
        .unwrap();
    start(disk, network).await
}

#[tokio::test(start_paused = true)]
async fn copy_never_names_the_address_of_the_original() {
    let bank = Bank::begin_split().await;
    let original = Api::of(&bank.source).await;
    assert_eq!(original.json("/v1/call/add", WHOLE).await, 1);
    bank.finish().await;

    let network = Network::default();
    let copy = start_copy(&bank, &network).await;
    // The copy answers requests before its first leader has dropped the address.
    copy.driver.slow_apply(Duration::from_millis(200));
    let api = Api::at(&copy, &network);
    let mut refusal = api.json("/v1/query/get", WHOLE).await;
    for _ in 0..100 {
        if refusal["status"] == 503 {
            sleep(Duration::from_millis(50)).await;
            refusal = api.json("/v1/query/get", WHOLE).await;
        }
    }
    assert_eq!(refusal["splits"], json!([{ "partition": 2, "count": 2, "http": [] }]));
    assert!(refusal["detail"].as_str().unwrap().contains("quorate service announce"), "{refusal}");

    copy.ready().await;
    let action = SplitAction::Announce { http: vec!["https://staging".to_owned()] };
    assert!(copy.group.propose_split(SplitOperation { id: plan().id, action }).await.unwrap());
    assert_eq!(api.json("/v1/query/get", WHOLE).await["splits"][0]["http"][0], "https://staging");
    assert_eq!(original.json("/v1/query/get", WHOLE).await["splits"][0]["http"][0], TARGET_URL);
}

#[tokio::test(start_paused = true)]
async fn repaired_source_undoes_its_split_and_tells_later_clients_to_restart() {
    let mut bank = Bank::begin_split().await;
    assert_eq!(Api::of(&bank.source).await.json("/v1/call/add", WHOLE).await, 1);
    bank.advance_to(Role::Target, Phase::Ready).await;
    bank.source.wait_until_equal().await;
    let mut disks = Vec::new();
    for node in 1..=NODES {
        disks.push(bank.source.stop_node(node).await);
    }
    let disk = disks.remove(0);
    let survivor = Survivor::inspect(Arc::new(disk.clone()), Driver::simulation(1000, 0)).await;
    survivor.unwrap().begin_cluster().await.unwrap();

    let network = Network::default();
    let host = start(disk, &network).await;
    host.ready().await;
    let own_address = || host.group.consensus().client_address(1).unwrap();
    wait_until("the node has stored its address", || !own_address().is_empty()).await;
    let api = Api::at(&host, &network);
    assert_eq!(api.json("/v1/call/add", WHOLE).await, 2);
    wait_until("the leader has tidied", || phase_of(&host).is_none()).await;
    let refusal = api.json("/v1/call/add", STAYING).await;
    assert_eq!(refusal["applied"], "no");
    assert!(refusal["detail"].as_str().unwrap().contains("restart the client"), "{refusal}");
}
