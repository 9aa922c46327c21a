//! Lets the Rust client, and the HTTP API of a node, reach a cluster in memory without any latency.

use futures::future::BoxFuture;
use quorate_client::{NodeConnection, Transport, TransportError};
use tokio::sync::mpsc;

use super::{ClientConnection, NODES, Network, client_endpoint};

/// Connects to the client ports of a cluster in memory.
pub struct ToNodes(pub Network);

impl Transport for ToNodes {
    fn connect(
        &self,
        endpoint: String,
    ) -> BoxFuture<'static, Result<NodeConnection, TransportError>> {
        let node = (1..=NODES).find(|node| client_endpoint(*node) == endpoint).unwrap();
        let port = self.0.node(node).unwrap().clients;
        Box::pin(async move {
            let (outgoing, requests) = mpsc::channel(16);
            let (responses, incoming) = mpsc::channel(16);
            tokio::spawn(pass_frames(port.connect_as(None).await, requests, responses));
            Ok(NodeConnection { outgoing, incoming })
        })
    }
}

/// Passes frames in both directions, until one side closes the connection.
async fn pass_frames(
    mut node: ClientConnection,
    mut requests: mpsc::Receiver<Vec<u8>>,
    responses: mpsc::Sender<Vec<u8>>,
) {
    loop {
        tokio::select! {
            biased;
            request = requests.recv() => match request {
                Some(frame) => node.send_frame(frame).await,
                None => return node.disconnect().await,
            },
            response = node.frame() => match response {
                Some(frame) => drop(responses.send(frame.to_vec()).await),
                None => return,
            },
        }
    }
}
