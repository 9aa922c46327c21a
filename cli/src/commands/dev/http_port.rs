//! The HTTP address that `quorate dev` prints. It is a TCP proxy in front of the nodes, so it keeps working when the
//! user stops one of them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_node::StartError;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::running::RunningNodes;
use crate::error::Result;
use crate::local_node::errors::start_error;

/// Time for which a connection waits while no node runs.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Backoff after an error, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Forwards each connection to a running node, until the runtime ends.
pub(super) async fn listen(address: SocketAddr, running: RunningNodes) -> Result<()> {
    let listener = TcpListener::bind(address).await.map_err(|error| {
        let reason = format!("{address}: {error}");
        start_error(&StartError::Bind { what: "HTTP clients", reason }, None)
    })?;
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    // Nobody awaits the task. If it fails, the client sees a closed connection.
                    tokio::spawn(forward(client, running.clone()));
                }
                Err(_) => sleep(ACCEPT_BACKOFF).await,
            }
        }
    });
    Ok(())
}

async fn forward(mut client: TcpStream, running: RunningNodes) -> io::Result<()> {
    let addresses = timeout(WAIT_MAX, running.oldest()).await?;
    let mut node = TcpStream::connect(addresses.http).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut node).await?;
    Ok(())
}
