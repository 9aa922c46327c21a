//! Channels: many connections of the session protocol within one ZeroMQ connection, their carrier.
//!
//! A connection serves one session, and each stream of the HTTP API has a session. With channels, thousands
//! of streams take only a few of the leader's connections. The gateway sees each channel as a connection.
//!
//! A new socket is a *candidate* if its other side is a node, or is not authenticated. If its first message is the
//! [offer of channels](crate::negotiation), it becomes a *carrier*, and all its later messages are [`ChannelFrame`]s.
//! Any other first message makes it an ordinary connection for good.
//!
//! This file has the gateway's side. The side that opens channels is `host/http/src/link/carriers.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::client_socket::{Caller, ClientSocket, ClientSocketEvent, ConnectionId};
use crate::negotiation::{CHANNELS_ACCEPTED, offer_channels};

/// Maximum number of open channels of one carrier.
pub const CHANNELS_MAX: usize = 64;

/// A message of a carrier: a tag, the number of a channel, and data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelFrame<'a> {
    /// Sent only to the gateway. The number must be higher than that of every earlier channel of the carrier.
    Open(u16),
    Data(u16, &'a [u8]),
    /// Sent to the gateway, this ends a channel. The gateway cannot end one by itself: it sends this frame to ask the
    /// other side to do so.
    Close(u16),
}

impl<'a> ChannelFrame<'a> {
    pub fn encode(self) -> Vec<u8> {
        let (tag, channel, data) = match self {
            Self::Open(channel) => (0, channel, &[][..]),
            Self::Data(channel, data) => (1, channel, data),
            Self::Close(channel) => (2, channel, &[][..]),
        };
        [&[tag][..], &channel.to_be_bytes(), data].concat()
    }

    pub fn decode(frame: &'a [u8]) -> Option<Self> {
        let (&[tag, high, low], data) = frame.split_first_chunk()?;
        let channel = u16::from_be_bytes([high, low]);
        match (tag, data) {
            (0, []) => Some(Self::Open(channel)),
            (1, data) => Some(Self::Data(channel, data)),
            (2, []) => Some(Self::Close(channel)),
            _ => None,
        }
    }
}

/// Adds channels to the sending side of the node's sockets.
#[derive(Debug)]
pub(crate) struct ChannelSocket(pub(crate) Arc<dyn ClientSocket>);

impl ClientSocket for ChannelSocket {
    fn send(&self, id: ConnectionId, frame: Bytes) {
        let ConnectionId::Channel { socket, channel } = id else { return self.0.send(id, frame) };
        let frame = ChannelFrame::Data(channel, &frame).encode();
        self.0.send(ConnectionId::Socket(socket), frame.into());
    }

    fn close(&self, id: ConnectionId) {
        let ConnectionId::Channel { socket, channel } = id else { return self.0.close(id) };
        self.0.send(ConnectionId::Socket(socket), ChannelFrame::Close(channel).encode().into());
    }

    fn shut_down(&self) -> BoxFuture<'_, ()> {
        self.0.shut_down()
    }
}

#[derive(Debug, PartialEq, Eq)]
enum CarrierAction {
    /// Accept the socket's offer of channels.
    Accept,
    /// Close the socket, because it has sent an invalid frame.
    Close,
}

/// Turns the events of sockets into those of connections. A socket is one connection, or a carrier of many.
#[derive(Debug, Default)]
pub(crate) struct Demultiplexer {
    /// Sockets that may become carriers with their first message.
    candidates: BTreeMap<u64, Carrier>,
    carriers: BTreeMap<u64, Carrier>,
    /// The events of connections, which the gateway takes after each [`Self::push`].
    pub(crate) events: VecDeque<ClientSocketEvent>,
}

/// The state of a carrier. A candidate has it too, without any channels.
#[derive(Debug, Default)]
struct Carrier {
    /// The address of the other side.
    remote: String,
    /// `None` if the other side is not authenticated.
    caller: Option<Caller>,
    /// The numbers of the open channels.
    open: BTreeSet<u16>,
    /// The number of the channel that was opened last.
    newest: Option<u16>,
}

impl Demultiplexer {
    /// Handles an event of `sockets`, and answers an offer of channels.
    pub(crate) fn push(&mut self, event: ClientSocketEvent, sockets: &dyn ClientSocket) {
        match event {
            ClientSocketEvent::Connected { id: ConnectionId::Socket(socket), remote, caller } => {
                self.connected(socket, remote, caller);
            }
            ClientSocketEvent::Message { id: ConnectionId::Socket(socket), frame } => {
                let id = ConnectionId::Socket(socket);
                match self.received(socket, frame) {
                    Some(CarrierAction::Accept) => sockets.send(id, CHANNELS_ACCEPTED.into()),
                    Some(CarrierAction::Close) => sockets.close(id),
                    None => {}
                }
            }
            ClientSocketEvent::Disconnected { id: ConnectionId::Socket(socket) } => {
                self.disconnected(socket);
            }
            in_memory => self.events.push_back(in_memory),
        }
    }

    /// Handles a new socket. The gateway first sees it as an ordinary connection, even if it is a candidate.
    fn connected(&mut self, socket: u64, remote: String, caller: Option<Caller>) {
        if caller.as_ref().is_none_or(Caller::is_node) {
            let candidate =
                Carrier { remote: remote.clone(), caller: caller.clone(), ..Carrier::default() };
            self.candidates.insert(socket, candidate);
        }
        let id = ConnectionId::Socket(socket);
        self.events.push_back(ClientSocketEvent::Connected { id, remote, caller });
    }

    fn received(&mut self, socket: u64, frame: Bytes) -> Option<CarrierAction> {
        if let Some(carrier) = self.carriers.get_mut(&socket) {
            return carrier.received(socket, &frame, &mut self.events);
        }
        // Only the first message counts, so the socket stops being a candidate in any case.
        if let Some(carrier) = self.candidates.remove(&socket)
            && frame == offer_channels()
        {
            self.carriers.insert(socket, carrier);
            return Some(CarrierAction::Accept);
        }
        self.events
            .push_back(ClientSocketEvent::Message { id: ConnectionId::Socket(socket), frame });
        None
    }

    fn disconnected(&mut self, socket: u64) {
        self.candidates.remove(&socket);
        if let Some(carrier) = self.carriers.remove(&socket) {
            for channel in carrier.open {
                let id = ConnectionId::Channel { socket, channel };
                self.events.push_back(ClientSocketEvent::CarrierLost { id });
            }
        }
        self.events.push_back(ClientSocketEvent::Disconnected { id: ConnectionId::Socket(socket) });
    }
}

impl Carrier {
    fn may_open(&self, channel: u16) -> bool {
        let is_new = self.newest.is_none_or(|newest| channel > newest);
        is_new && self.open.len() < CHANNELS_MAX
    }

    /// Adds the event for a frame to `events`. Returns [`CarrierAction::Close`] if the frame breaks a rule.
    fn received(
        &mut self,
        socket: u64,
        frame: &Bytes,
        events: &mut VecDeque<ClientSocketEvent>,
    ) -> Option<CarrierAction> {
        let id = |channel| ConnectionId::Channel { socket, channel };
        let event = match ChannelFrame::decode(frame) {
            Some(ChannelFrame::Open(channel)) if self.may_open(channel) => {
                if self.newest.is_none() {
                    // This is the carrier's first channel. So far, the gateway knows the socket as an ordinary
                    // connection. Make the gateway forget that connection, or it would close the socket as idle.
                    events.push_back(ClientSocketEvent::Disconnected {
                        id: ConnectionId::Socket(socket),
                    });
                }
                self.newest = Some(channel);
                self.open.insert(channel);
                ClientSocketEvent::Connected {
                    id: id(channel),
                    remote: self.remote.clone(),
                    caller: self.caller.clone(),
                }
            }
            Some(ChannelFrame::Data(channel, data)) if self.open.contains(&channel) => {
                ClientSocketEvent::Message { id: id(channel), frame: frame.slice_ref(data) }
            }
            Some(ChannelFrame::Close(channel)) if self.open.contains(&channel) => {
                self.open.remove(&channel);
                ClientSocketEvent::Disconnected { id: id(channel) }
            }
            _ => return Some(CarrierAction::Close),
        };
        events.push_back(event);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOCKET: u64 = 7;

    /// Returns a carrier whose first `open` channels are open.
    fn carrier(caller: Option<Caller>, open: u16) -> Demultiplexer {
        let mut sockets = Demultiplexer::default();
        sockets.connected(SOCKET, String::new(), caller);
        assert_eq!(sockets.received(SOCKET, offer_channels().into()), Some(CarrierAction::Accept));
        for frame in (0..open).map(ChannelFrame::Open) {
            assert_eq!(sockets.received(SOCKET, frame.encode().into()), None);
        }
        sockets
    }

    #[test]
    fn frames_keep_their_bytes() {
        for (frame, bytes) in [
            (ChannelFrame::Open(258), &[0, 1, 2][..]),
            (ChannelFrame::Data(3, &[9]), &[1, 0, 3, 9]),
            (ChannelFrame::Close(3), &[2, 0, 3]),
        ] {
            assert_eq!(frame.encode(), bytes);
            assert_eq!(ChannelFrame::decode(bytes), Some(frame));
        }
    }

    #[test]
    fn channels_end_with_their_carrier() {
        let mut sockets = carrier(Some(Caller::node()), 2);
        assert_eq!(sockets.received(SOCKET, ChannelFrame::Close(0).encode().into()), None);
        sockets.events.clear();
        sockets.disconnected(SOCKET);
        // Only the channel that is still open is lost. The second event is the end of the socket itself.
        let events = Vec::from(sockets.events);
        let [ClientSocketEvent::CarrierLost { id }, _socket] = &events[..] else {
            panic!("{events:?}");
        };
        assert_eq!(*id, ConnectionId::Channel { socket: SOCKET, channel: 1 });
    }

    #[test]
    fn carrier_that_breaks_a_rule_is_closed() {
        let all = CHANNELS_MAX as u16;
        // The cases are one channel too many, a reused number, two frames for a channel that is not open, and garbage.
        for (open, frame) in [
            (all, ChannelFrame::Open(all).encode()),
            (1, ChannelFrame::Open(0).encode()),
            (1, ChannelFrame::Data(1, b"x").encode()),
            (1, ChannelFrame::Close(1).encode()),
            (1, vec![9]),
        ] {
            let action = carrier(None, open).received(SOCKET, frame.into());
            assert_eq!(action, Some(CarrierAction::Close));
        }
    }

    #[test]
    fn authenticated_client_gets_no_channels() {
        let client = Caller { name: "billing".to_owned(), ..Caller::node() };
        let mut sockets = Demultiplexer::default();
        sockets.connected(SOCKET, String::new(), Some(client));
        assert_eq!(sockets.received(SOCKET, offer_channels().into()), None);
        assert!(matches!(Vec::from(sockets.events)[..], [_, ClientSocketEvent::Message { .. }]));
    }
}
