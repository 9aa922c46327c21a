//! Runs the node's ZeroMQ listener as an echo server, for `curve.py` and `curve.js`. These scripts connect with libzmq
//! and CURVE, the encryption of ZeroMQ.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use quorate_tests::succeed;
use quorate_zmtp::curve::{PublicKey, SecretKey};
use quorate_zmtp::{Config, ConnectionEvent, ServerSecurity, Spawner, ZmtpServer};
use tokio::sync::{mpsc, watch};

use super::environment::Environment;

/// Runs a script that sends messages and expects them back. Its arguments are the endpoint, the public
/// key of the server, and both keys of the client.
pub(crate) async fn drive(environment: Environment, driver: &str) {
    let server_key = SecretKey::generate();
    let client_key = SecretKey::generate();
    // The server's ZMTP greeting differs if the server accepts plain connections too.
    for accepts_plain in [false, true] {
        let (_security, receiver) = watch::channel(Arc::new(ServerSecurity {
            keys: vec![server_key.clone()],
            clients: BTreeSet::from([client_key.public_key()]),
            accepts_plain,
        }));
        let address = "127.0.0.1:0".parse().unwrap();
        let (server, events) =
            ZmtpServer::bind(address, Config::default(), receiver, Spawner::current()).unwrap();
        let mut command = environment.command();
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cluster/interop");
        command
            .arg(folder.join(driver))
            .arg(format!("tcp://{}", server.local_address()))
            .arg(server_key.public_key().to_string())
            .arg(client_key.public_key().to_string())
            .arg(client_key.to_string());
        let script = tokio::task::spawn_blocking(move || succeed(&mut command));
        let echo = tokio::spawn(echo_messages(server.clone(), events));
        script.await.unwrap();
        server.shutdown().await;
        // The client used one connection.
        assert_eq!(echo.await.unwrap(), [Some(client_key.public_key())]);
    }
}

/// Sends each message back, until the server shuts down. Returns the client's key for each connection.
async fn echo_messages(
    server: ZmtpServer,
    mut events: mpsc::Receiver<ConnectionEvent>,
) -> Vec<Option<PublicKey>> {
    let mut keys = Vec::new();
    while let Some(event) = events.recv().await {
        match event {
            ConnectionEvent::Connected { key, .. } => keys.push(key),
            ConnectionEvent::Message { id, payload } => server.send(id, payload).unwrap(),
            ConnectionEvent::Disconnected { .. } => {}
        }
    }
    keys
}
