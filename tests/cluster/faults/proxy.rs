//! Nodes that reach each other through a TCP proxy without half-close, which is the default of nginx.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use quorate_tests::{Cluster, Settings, succeed};

/// With this latency, an answer never arrives before the end of its request.
const LATENCY: Duration = Duration::from_millis(10);

/// Starts a proxy in front of `node`, and returns its address. It closes both directions of a connection as soon as
/// one ends, and asks `may_pass` before it forwards any bytes.
pub(crate) fn proxy(
    node: SocketAddr,
    may_pass: impl Fn() -> bool + Copy + Send + Sync + 'static,
) -> anyhow::Result<SocketAddr> {
    let copy = move |mut from: &TcpStream, mut to: &TcpStream| {
        let mut bytes = vec![0; 1 << 20];
        while let Ok(length @ 1..) = from.read(&mut bytes) {
            if !may_pass() || to.write_all(&bytes[..length]).is_err() {
                break;
            }
        }
        for stream in [from, to] {
            // Fails if the other direction was first.
            let _ = stream.shutdown(Shutdown::Both);
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let Ok(called) = TcpStream::connect(node) else { continue };
            thread::spawn(move || {
                thread::scope(|scope| {
                    scope.spawn(|| copy(&caller, &called));
                    copy(&called, &caller);
                });
            });
        }
    });
    Ok(address)
}

fn distant_proxy(node: SocketAddr) -> anyhow::Result<SocketAddr> {
    proxy(node, || {
        thread::sleep(LATENCY);
        true
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn former_leader_catches_up_through_a_proxy() {
    let settings = Settings { relay: Some(distant_proxy), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let former = cluster.wait_for_leader().await.unwrap();
    cluster.kill_node(former).unwrap();
    cluster.wait_for_new_leader(former).await.unwrap();
    // The new leader probes the follower's log with eight entries, and then ends that stream. Each call adds three.
    for _ in 0..4 {
        succeed(&mut cluster.quorate_command(&[
            "call",
            "set",
            "key=a",
            "value=b",
            "--timeout=60s",
        ]));
    }
    cluster.restart_node(former).unwrap();
    cluster.wait_until_ready(former).await.unwrap();
    cluster.equal_hash().await.unwrap();
}
