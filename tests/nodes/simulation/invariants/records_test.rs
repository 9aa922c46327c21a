//! Shows that the simulation finds a mistake which all nodes make alike.

use quorate_core::records::{Record as _, StateMeta};
use quorate_core::{keys, query};

use super::Invariants;
use crate::memory::{Network, wait_until};
use crate::simulation::cluster::Cluster;
use crate::simulation::randomness::generator;
use crate::simulation::trace::Trace;

#[tokio::test(start_paused = true)]
async fn same_wrong_counter_on_all_nodes_is_a_violation() {
    let trace = Trace::new();
    let network = Network::random(generator(1, 1), Box::new(|_, _| ()));
    let mut cluster = Cluster::new(1, 3, network, trace.clone(), Invariants::new(trace.clone()));
    cluster.start_all().await;
    wait_until("all nodes have applied the genesis, and the same entries", || {
        let states: Vec<_> = cluster.running().map(|(_, group)| group.state()).collect();
        let has_genesis = query::genesis_mark(&*states[0].view()).unwrap().is_some();
        has_genesis && states.iter().all(|state| state.applied() == states[0].applied())
    })
    .await;
    assert_eq!(trace.violations(), [""; 0]);

    for (_, group) in cluster.running() {
        let state = group.state();
        let meta = StateMeta { sessions: 1, ..query::meta(&*state.view()).unwrap() };
        let write = (keys::META.to_vec(), Some(meta.to_bytes().into()));
        state.commit(state.applied().unwrap(), [write], None);
    }
    // The entry of a new leader makes each node look at its state.
    cluster.transfer_leadership(cluster.leader().unwrap()).await;
    wait_until("a violation is reported", || !trace.violations().is_empty()).await;

    let violation = &trace.violations()[0];
    println!("{violation}");
    assert!(violation.starts_with("records: "), "{violation}");
    assert!(violation.contains("the metadata counts the sessions"), "{violation}");
}
