//! Runs the manual's Rust code, and runs the examples of the client's documentation against a real node.
//!
//! The node runs in the process of the example, because cargo builds no program for the doctests of a library.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use quorate_client::Client;
use quorate_node::config::{BindAddress, Config, Endpoint, Peers};
use quorate_node::{Node, THREAD_STACK_BYTES};
use quorate_runtime::drive::Driver;
pub use quorate_tests::kv;
use quorate_tests::{DEADLINE, free_ports};
use tokio::runtime::Builder;
use tokio::time::timeout;

/// Runs a documentation example against a cluster of one node with the module `kv`.
///
/// The example gets a connected client and the cluster's client endpoints.
///
/// # Panics
/// Panics if the node does not start or the example fails.
pub fn run_example(example: impl AsyncFnOnce(Client, Vec<String>) -> Result<(), Box<dyn Error>>) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let runtime =
        Builder::new_multi_thread().thread_stack_size(THREAD_STACK_BYTES).enable_all().build();
    runtime.expect("tokio starts").block_on(async {
        let driver = Driver::node().expect("the system has random bytes");
        let node = Node::start(config(data.path()), driver, None).await.expect("the node starts");
        timeout(DEADLINE, node.ready()).await.expect("the node becomes ready");
        let endpoints = vec![format!("tcp://{}", node.client_address())];
        let client = Client::builder(endpoints.clone()).connect().await.expect("a session");
        example(client, endpoints).await.expect("the example succeeds");
        node.shutdown().await.expect("the node had no fault");
    });
}

fn config(data: &Path) -> Config {
    let first_port = free_ports();
    let address = |offset| SocketAddr::from((Ipv4Addr::LOCALHOST, first_port + offset));
    let mut config = Config::default();
    config.node.id = Some(1);
    config.node.data_dir = data.join("node");
    config.listen.client = BindAddress(address(0));
    config.listen.raft = BindAddress(address(1));
    config.listen.admin = address(2);
    config.cluster.form = true;
    config.cluster.peers = Peers(BTreeMap::from([(1, Endpoint::from(address(1)))]));
    config
}

/// Has a documentation test for each block of Rust in the manual. `build.rs` writes them.
#[cfg(doctest)]
mod manual {
    include!(concat!(env!("OUT_DIR"), "/manual.rs"));
}
