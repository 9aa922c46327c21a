//! The HTTP address that `quorate dev` prints. It belongs to no node, so it outlives each of them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_node::StartError;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::cluster::Running;
use crate::error::Result;
use crate::local_node::errors::start_error;

/// Time for which a connection waits while no node runs.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause after an error, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Forwards each connection to a running node, until the runtime ends.
pub(super) async fn listen(address: SocketAddr, running: Running) -> Result<()> {
    let listener = TcpListener::bind(address).await.map_err(|error| {
        let reason = format!("{address}: {error}");
        start_error(&StartError::Bind { what: "HTTP clients", reason }, None)
    })?;
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                // The client sees an error as a closed connection.
                Ok((client, _)) => drop(tokio::spawn(forward(client, running.clone()))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    Ok(())
}

async fn forward(mut client: TcpStream, running: Running) -> io::Result<()> {
    let mut node = TcpStream::connect(timeout(WAIT_MAX, running.first()).await?.http).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut node).await.map(drop)
}
