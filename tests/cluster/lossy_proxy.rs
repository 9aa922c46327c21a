//! A TCP proxy that loses the responses of a node.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

use quorate_client::Client;
use quorate_protocol::NodeId;
use quorate_tests::{Cluster, wait_until};

/// Starts a proxy, and returns its address. It cuts a connection in place of a part of a response that `passes` refuses.
pub(crate) fn start(
    node: SocketAddr,
    passes: impl Fn(&[u8]) -> bool + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(node) else { continue };
            let passes = passes.clone();
            thread::spawn(move || forward(&client, &server, passes));
        }
    });
    address
}

/// Forwards one connection. A failure only means that one side has closed it.
fn forward(mut client: &TcpStream, mut server: &TcpStream, passes: impl Fn(&[u8]) -> bool) {
    thread::scope(|scope| {
        scope.spawn(move || {
            let _ = io::copy(&mut client, &mut server);
            let _ = server.shutdown(Shutdown::Both);
        });
        let mut buffer = [0; 16_384];
        while let Ok(length @ 1..) = server.read(&mut buffer) {
            let bytes = &buffer[..length];
            if !passes(bytes) || client.write_all(bytes).is_err() {
                break;
            }
        }
        let _ = client.shutdown(Shutdown::Both);
    });
}

/// Restarts the only node of a cluster, so that it names `proxy` as its client endpoint. Clients connect to the
/// endpoint that the leader advertises, and would otherwise bypass the proxy.
pub(crate) async fn advertise(cluster: &mut Cluster, node: NodeId, proxy: &str) {
    let wrapper = ["env".to_owned(), format!("QUORATE_LISTEN__ADVERTISE_CLIENT={proxy}")];
    cluster.kill_node(node).unwrap();
    cluster.restart_node_under(node, &wrapper).unwrap();
    cluster.wait_until_ready(node).await.unwrap();
    wait_until("the node advertises the proxy", async || {
        Client::builder([proxy]).topology().await.unwrap().members[0].client == proxy
    })
    .await;
}
