//! The first HTTP port and the first client port of a cluster of `quorate dev`.
//!
//! Programs use these two by default. Each leads to a running node, so it keeps working when the user stops one of
//! them. The HTTP port hands its connections to that node, and the client port is a TCP proxy.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_node::StartError;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::running::RunningNodes;
use crate::error::Result;
use crate::local_node::errors::start_error;

/// Time for which an HTTP connection waits while no node runs.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Backoff after an error, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) enum SharedPort {
    Http(RunningNodes),
    /// Has the address to forward to, unless all nodes are stopped.
    Client(watch::Receiver<Option<SocketAddr>>),
}

impl SharedPort {
    /// Forwards each connection to a running node, until the runtime ends.
    pub(super) async fn listen(self, address: SocketAddr) -> Result<()> {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            let what = match self {
                Self::Http(_) => "HTTP clients",
                Self::Client(_) => "clients",
            };
            start_error(&StartError::Bind { what, reason: format!("{address}: {error}") }, None)
        })?;
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((client, remote)) => {
                        // Nobody awaits the task. If it fails, the client sees a closed connection.
                        tokio::spawn(self.clone().forward(client, remote));
                    }
                    Err(_) => sleep(ACCEPT_BACKOFF).await,
                }
            }
        });
        Ok(())
    }

    async fn forward(self, mut client: TcpStream, remote: SocketAddr) -> io::Result<()> {
        let address = match self {
            Self::Http(running) => {
                let node = timeout(WAIT_MAX, running.oldest()).await?;
                node.http.send(client, remote).await;
                return Ok(());
            }
            Self::Client(address) => address.borrow().ok_or(io::ErrorKind::NotConnected)?,
        };
        let mut node = TcpStream::connect(address).await?;
        client.set_nodelay(true)?;
        node.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut client, &mut node).await?;
        Ok(())
    }
}
