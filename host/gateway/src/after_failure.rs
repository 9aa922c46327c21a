//! The client port of a node whose consensus has ended, but whose process still runs.
//!
//! The CLI learns the admin addresses at this port. It needs them to show why a node has failed, and to save the data
//! of nodes whose files are lost. So the port still names the members, and closes a connection at any other request.

use quorate_protocol::v2::ClientMessage;
use quorate_raft::Leadership;
use tokio::sync::mpsc;

use crate::client_socket::ClientSocketEvent;
use crate::clients::Clients;

pub(super) async fn name_members(
    mut clients: Clients,
    mut events: mpsc::Receiver<ClientSocketEvent>,
) {
    clients.leadership = Leadership::default();
    // These clients may wait here for a leader, and must try another node.
    for (id, _) in clients.connections.iter() {
        clients.deps.client_socket.close(id);
    }
    while let Some(event) = events.recv().await {
        match event {
            ClientSocketEvent::Connected { id, remote, caller } => {
                clients.connections.insert(id, remote, caller, clients.deps.driver.now());
            }
            ClientSocketEvent::Message { id, frame } => match ClientMessage::decode(&frame) {
                Ok(ClientMessage::TopologyRequest { nonce }) => clients.answer_topology(id, nonce),
                _ => clients.deps.client_socket.close(id),
            },
            ClientSocketEvent::Disconnected { id } | ClientSocketEvent::CarrierLost { id } => {
                clients.connections.remove(id);
            }
        }
    }
}
