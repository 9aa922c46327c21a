//! The link between a node's HTTP API and the leader's gateway: all its connections, which share one *window* of credit
//! in each direction. The receiver grants the window from its own memory.
//!
//! | direction | takes credit | the credit returns |
//! |---|---|---|
//! | to the leader | a command above 1 KiB | with its response |
//! | to the follower | a large response, and each event | with [`LinkMessage::Credit`], once the follower has room |
//!
//! A command whose response is expected to be large waits at the leader until the link has credit, and an event waits in
//! its outbox. So a slow or frozen node costs the leader one window, whatever the number of its readers.
//!
//! The follower has each outbox in its own data. So an event above 1 KiB crosses the link without its payload.
//!
//! A connection joins its link with an [offer](crate::negotiation), which the leader answers with a
//! [`LinkMessage::Grant`]. The follower then sends its own grant. A carrier does that on [`LINK_CHANNEL`], for all its
//! channels. A node of release 0.2.0 knows no offer, and only the socket limits what it is sent.
//!
//! This file has the gateway's side. The other one is `host/http/src/link/credit.rs`.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_raft::types::NodeId;

use crate::answer_budget::{HeldBytes, Reader, SMALL_BYTES};
use crate::client_socket::{Caller, ConnectionId};
use crate::clients::Clients;

/// The channel of a carrier that has the messages of the link.
pub const LINK_CHANNEL: u16 = 0;

/// The signature, version and tag of `ServerMessage::ServerRequest`.
const EVENT_HEADER: &[u8] = b"zraft\x02\x07";
const GRANT_HEADER: &[u8] = b"link\x01";
const CREDIT_HEADER: &[u8] = b"link\x02";

/// A frame that only nodes exchange: a header, and big-endian numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkMessage {
    /// The sender is `node`, and takes `window` bytes at a time.
    Grant { node: NodeId, window: u32 },
    /// Returns the credit for the oldest `frames` that this connection has [taken credit](takes_credit) for.
    Credit { frames: u32 },
}

impl LinkMessage {
    pub fn grant(node: NodeId, window: usize) -> Self {
        Self::Grant { node, window: u32::try_from(window).unwrap_or(u32::MAX) }
    }

    pub fn encode(self) -> Vec<u8> {
        match self {
            Self::Grant { node, window } => {
                [GRANT_HEADER, &node.to_be_bytes()[..], &window.to_be_bytes()[..]].concat()
            }
            Self::Credit { frames } => [CREDIT_HEADER, &frames.to_be_bytes()[..]].concat(),
        }
    }

    pub fn decode(frame: &[u8]) -> Option<Self> {
        if let Some(frames) = frame.strip_prefix(CREDIT_HEADER) {
            return Some(Self::Credit { frames: u32::from_be_bytes(frames.try_into().ok()?) });
        }
        let (node, window) = frame.strip_prefix(GRANT_HEADER)?.split_first_chunk()?;
        let window = u32::from_be_bytes(window.try_into().ok()?);
        Some(Self::Grant { node: NodeId::from_be_bytes(*node), window })
    }
}

/// Returns true if a frame from the leader takes credit. Both sides count by this rule.
pub fn takes_credit(frame: &[u8]) -> bool {
    frame.len() > SMALL_BYTES || frame.starts_with(EVENT_HEADER)
}

/// A connection's share of a link. Its credit returns when the connection ends.
#[derive(Debug)]
pub(super) struct LinkCredit {
    /// The account that all connections of the link share.
    follower: Reader,
    window: usize,
    /// The oldest frame comes first.
    unreturned: Mutex<VecDeque<HeldBytes>>,
}

impl LinkCredit {
    /// A connection that owes nothing may always go on. So a dead connection that holds the whole window only slows the
    /// others down.
    pub(super) fn is_available(&self) -> bool {
        self.unreturned.lock().is_empty() || self.follower.held_bytes() < self.window
    }

    pub(super) fn count(&self, frame: &[u8]) {
        if takes_credit(frame) {
            self.unreturned.lock().push_back(self.follower.hold(frame.len()));
        }
    }

    /// Returns false if the follower returns credit that was never taken.
    fn take_back(&self, frames: usize) -> bool {
        let mut unreturned = self.unreturned.lock();
        let is_owed = frames <= unreturned.len();
        if is_owed {
            unreturned.drain(..frames);
        }
        is_owed
    }
}

impl Clients {
    /// Returns `None` unless the connection, or its carrier, has joined a link.
    pub(super) fn link_of(&self, id: ConnectionId) -> Option<&LinkCredit> {
        let id = match id {
            ConnectionId::Channel { socket, .. } => {
                ConnectionId::Channel { socket, channel: LINK_CHANNEL }
            }
            ConnectionId::Socket(_) | ConnectionId::Memory(_) => id,
        };
        self.connections.get(id)?.link.as_ref()
    }

    /// Returns true if a connection may get an event, or a large response, of this size.
    pub(super) fn has_room(&self, id: ConnectionId, bytes: usize) -> bool {
        match self.link_of(id) {
            // The follower finds the room for its own readers.
            Some(link) => link.is_available() && self.deps.answer_budget.may_start(id, 0),
            None => self.deps.answer_budget.may_start(id, bytes),
        }
    }

    /// Returns true if a connection may run a command whose response has the `expected` size.
    pub(super) fn has_room_for_response(&self, id: ConnectionId, expected: usize) -> bool {
        if expected > SMALL_BYTES {
            return self.has_room(id, expected);
        }
        self.deps.answer_budget.may_start(id, expected)
    }

    /// Without authentication, a node looks like any other client.
    pub(super) fn may_be_node(&self, id: ConnectionId) -> bool {
        let connection = self.connections.get(id);
        connection.is_some_and(|connection| connection.caller.as_ref().is_none_or(Caller::is_node))
    }

    pub(super) fn grant_window(&self, id: ConnectionId) {
        let node = self.deps.local_node.name().node;
        let grant = LinkMessage::grant(node, self.deps.answer_budget.window());
        self.deps.client_socket.send(id, grant.encode().into());
    }

    /// Returns false if the message breaks the rules.
    pub(super) fn handle_link_message(&mut self, id: ConnectionId, message: LinkMessage) -> bool {
        let may_be_node = self.may_be_node(id);
        let Some(connection) = self.connections.get_mut(id) else { return false };
        match message {
            LinkMessage::Grant { node, window } if may_be_node && connection.link.is_none() => {
                let budget = &self.deps.answer_budget;
                connection.link = Some(LinkCredit {
                    follower: budget.follower(node),
                    // Unsent frames take the memory of this node too.
                    window: budget.window().min(window as usize),
                    unreturned: Mutex::default(),
                });
                true
            }
            LinkMessage::Grant { .. } => false,
            LinkMessage::Credit { frames } => {
                connection.link.as_ref().is_some_and(|link| link.take_back(frames as usize))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::RequestId;
    use quorate_protocol::v2::ServerMessage;

    use super::*;
    use crate::answer_budget::AnswerBudget;

    const WINDOW: usize = 1 << 20;

    #[test]
    fn messages_keep_their_bytes() {
        for (message, bytes) in [
            (LinkMessage::grant(2, 258), &b"link\x01\0\0\0\0\0\0\0\x02\0\0\x01\x02"[..]),
            (LinkMessage::Credit { frames: 3 }, &b"link\x02\0\0\0\x03"[..]),
        ] {
            assert_eq!(message.encode(), bytes);
            assert_eq!(LinkMessage::decode(bytes), Some(message));
            assert_eq!(LinkMessage::decode(&bytes[..bytes.len() - 1]), None);
        }
    }

    #[test]
    fn short_event_takes_credit_but_a_keep_alive_does_not() {
        let request = RequestId(1);
        let event = ServerMessage::ServerRequest { request, created_at: 0, payload: Vec::new() };
        assert!(takes_credit(&event.encode().unwrap()));
        assert!(!takes_credit(
            &ServerMessage::KeepAliveResponse { timestamp: 1 }.encode().unwrap()
        ));
    }

    #[test]
    fn connections_of_one_node_share_its_window() {
        let budget = AnswerBudget::new(64 << 20);
        let [first, second, of_other_node] = [2, 2, 3].map(|node| LinkCredit {
            follower: budget.follower(node),
            window: WINDOW,
            unreturned: Mutex::default(),
        });
        first.count(&vec![0; WINDOW]);
        assert!(!first.is_available() && second.is_available());
        second.count(EVENT_HEADER);
        of_other_node.count(EVENT_HEADER);
        assert!(!second.is_available() && of_other_node.is_available());
        assert!(!second.take_back(2));
        drop(first);
        assert!(second.is_available());
    }
}
