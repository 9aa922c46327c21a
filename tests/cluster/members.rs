//! Adds, removes, moves and replaces the nodes of a cluster while a client writes. None of its commands may fail.
//!
//! Each node runs on a simulated server of its own (`network.rs`). `Network::create(5, 1)` creates five servers, and
//! starts a node on the first one. It returns `None` if this machine cannot simulate servers, and the test is skipped.

use std::thread;

use quorate_client::blocking;
use quorate_tests::kv;

use super::network::{Network, START, STOP, address};

/// Size of the data while nodes are replaced, in megabytes.
const DATA_VARIABLE: &str = "QUORATE_DATA_MB";
const DATA_MB: u64 = 10;

#[test]
#[ignore = "soak"]
fn cluster_grows_shrinks_and_moves_while_a_client_writes() {
    let Some(network) = Network::create(5, 1) else { return };
    thread::scope(|scope| {
        // The client writes until `running` is dropped. `measure` runs a change, and prints how long commands waited.
        let (running, writing) = network.writer.start(scope, &network);
        network.measure("grow from 1 to 3 nodes", || {
            network.join(2);
            network.join(3);
            network.wait_for_voters(&["1", "2", "3"]);
        });
        network.measure("grow from 3 to 5 nodes", || {
            network.join(4);
            network.join(5);
            network.wait_for_voters(&["1", "2", "3", "4", "5"]);
        });
        network.measure("remove the leader and another node", || {
            network.quorate("cluster lead 5");
            network.quorate("cluster remove 5");
            network.quorate("cluster remove 4");
            network.wait_for_voters(&["1", "2", "3"]);
        });
        // The removed nodes exit by themselves.
        for removed in [4, 5] {
            network.run(removed, "while pgrep quorate; do sleep 0.1; done");
        }
        network.measure("move all nodes at once", || move_all_nodes(&network));
        drop(running);
        writing.join().unwrap();
    });
}

/// Stops the nodes 1 to 3, and starts them at new addresses. Server N gets the address of N + 10, in its network
/// interface and in its configuration.
fn move_all_nodes(network: &Network) {
    let peer = |server: usize| format!("{server} = \"tcp://{}:7401\"\n", address(server + 10));
    let peers: String = (1..=3).map(peer).collect();
    for server in 1..=3 {
        let old = address(server);
        let new = address(server + 10);
        // `sed` removes the old list of peers, and replaces the node's own address.
        let move_server = format!(
            "{STOP}
             ip address del {old}/24 dev eth0; ip address add {new}/24 dev eth0
             sed -i '/^.cluster.peers/d; /^[1-5] = /d; s/{old}:/{new}:/' quorate.toml
             echo '[cluster.peers]\n{peers}' >> quorate.toml"
        );
        network.run(server, &move_server);
    }
    for server in 1..=3 {
        network.run(server, START);
    }
    network.wait_for_voters(&["1", "2", "3"]);
}

#[test]
#[ignore = "soak"]
fn dead_node_is_replaced_while_a_client_writes() {
    let Some(network) = Network::create(4, 3) else { return };
    let megabytes = std::env::var(DATA_VARIABLE).map_or(DATA_MB, |text| text.parse().unwrap());
    thread::scope(|scope| {
        // A client moves its thread into the network of the servers, so it needs a thread of its own.
        scope.spawn(|| fill(&network.client(), megabytes)).join().unwrap();
        let (running, writing) = network.writer.start(scope, &network);
        // Node 3 must not be the leader, because the replacement of a follower is expected to cause no election.
        network.quorate("cluster lead 1");
        let term = network.quorate("cluster status")["nodes"][0]["term"].clone();
        network.run(3, "pkill -KILL quorate");
        std::fs::remove_dir_all(network.folder.path().join("orders/seat-3")).unwrap();
        network.measure(&format!("replace a dead node with {megabytes} MB"), || {
            network.start_in_seat(4, 3);
            network.wait_for_voters(&["1", "2", "1003"]);
        });
        let status = network.quorate("cluster status");
        assert_eq!(status["nodes"][0]["term"], term, "there was an election");
        drop(running);
        writing.join().unwrap();
    });
}

/// Writes values of a megabyte.
fn fill(client: &blocking::Client, megabytes: u64) {
    for number in 0..megabytes {
        let value = format!("{number}").repeat(1_000_000 / number.to_string().len());
        client.call_bytes(kv::set(&format!("key-{number}"), &value)).unwrap();
    }
}
