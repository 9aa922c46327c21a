//! Repeats a `quorate call` whose response has been lost.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate_tests::{Cluster, Settings};

use super::{assert_fails, run, stdout};
use crate::lossy_proxy::advertise;

const ADD: &str = r#"{"add":5}"#;

/// Starts a proxy to a client endpoint, and returns its own endpoint. While `is_lossy`, it passes [`ADD`] on, but then
/// closes the client's connection.
fn start_proxy(endpoint: &str, is_lossy: Arc<AtomicBool>) -> String {
    let address = endpoint.trim_start_matches("tcp://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = format!("tcp://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(node) = TcpStream::connect(&address) else { continue };
            let is_lossy = is_lossy.load(Ordering::Relaxed);
            thread::spawn(move || forward(client, node, is_lossy));
        }
    });
    proxy
}

fn forward(mut client: TcpStream, mut node: TcpStream, is_lossy: bool) -> io::Result<()> {
    let mut from_node = node.try_clone()?;
    let mut to_client = client.try_clone()?;
    // This keeps the connection to the node open until the response has come.
    thread::spawn(move || io::copy(&mut from_node, &mut to_client));
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = client.read(&mut buffer) {
        if is_lossy && String::from_utf8_lossy(&buffer[..length]).contains(ADD) {
            client.shutdown(Shutdown::Both)?;
            return node.write_all(&buffer[..length]);
        }
        node.write_all(&buffer[..length])?;
    }
    node.shutdown(Shutdown::Both)
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_outcome_names_the_key_with_which_the_repeat_has_no_effect() {
    let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.wait_for_leader().await.unwrap();

    let is_lossy = Arc::new(AtomicBool::new(true));
    let proxy = start_proxy(&cluster.endpoint(node), Arc::clone(&is_lossy));
    advertise(&mut cluster, node, &proxy).await;

    let mut call =
        cluster.quorate_command(&["call", ADD, "--timeout", "4s", "--endpoints", &proxy]);
    let errors = assert_fails(&call.output().unwrap(), 4, "outcome-unknown");
    let (_, key) = errors.split_once("--idempotency-key ").expect(&errors);
    assert_eq!(stdout(&run(&cluster, &["query", "null"])), "5\n");

    is_lossy.store(false, Ordering::Relaxed);
    assert_eq!(stdout(&run(&cluster, &["call", ADD, "--idempotency-key", key.trim()])), "5\n");
}
