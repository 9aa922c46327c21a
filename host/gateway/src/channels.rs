//! Channels: many connections of the session protocol within one ZeroMQ connection, their carrier.
//!
//! A connection serves one session, and each stream of the HTTP API has a session. With channels, thousands
//! of streams take only a few of the leader's connections. The gateway sees each channel as a connection.
//!
//! The first message of a carrier is [`offer`], and the answer is [`ACCEPTED`]. An older node answers with
//! its topology. All later messages are [`ChannelFrame`]s.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_protocol::Nonce;
use quorate_protocol::v2::ClientMessage;

use crate::client_socket::{Caller, ClientSocketEvent, ConnectionId};

/// Open channels of one carrier.
pub const CHANNELS_MAX: usize = 64;
/// Answer to [`offer`].
pub const ACCEPTED: &[u8] = b"channels";
/// Marks the id of a channel. The rest of the id is that of the carrier, and the number of the channel.
const CHANNEL_BIT: u64 = 1 << 63;

/// Returns the first message of a carrier.
pub fn offer() -> Vec<u8> {
    let nonce = Nonce::new(i64::from_be_bytes(*b"channels")).expect("the nonce is not 0");
    ClientMessage::TopologyRequest { nonce }.encode().expect("the message has no large field")
}

/// A message of a carrier: a tag, the number of a channel, and data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChannelFrame<'a> {
    /// Only to the gateway. The number is higher than all before.
    Open(u16),
    Data(u16, &'a [u8]),
    /// To the gateway, the last frame of a channel. From the gateway, a request for that frame.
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

fn channel_id(carrier: ConnectionId, channel: u16) -> ConnectionId {
    ConnectionId(CHANNEL_BIT | carrier.0 << u16::BITS | u64::from(channel))
}

/// Returns the carrier and the number of a channel, or `None` for another connection.
pub(crate) fn locate(id: ConnectionId) -> Option<(ConnectionId, u16)> {
    let carrier = ConnectionId((id.0 & !CHANNEL_BIT) >> u16::BITS);
    (id.0 & CHANNEL_BIT != 0).then_some((carrier, id.0 as u16))
}

/// Something that the listener must do.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CarrierAction {
    /// Send [`ACCEPTED`].
    Accept(ConnectionId),
    /// Close a carrier that has broken the rules.
    Close(ConnectionId),
}

/// Turns the events of carriers into those of their channels.
#[derive(Debug, Default)]
pub(crate) struct Carriers {
    /// Connections that may become carriers with their first message.
    candidates: BTreeMap<ConnectionId, Carrier>,
    carriers: BTreeMap<ConnectionId, Carrier>,
}

#[derive(Debug, Default)]
struct Carrier {
    remote: String,
    caller: Option<Caller>,
    open: BTreeSet<u16>,
    newest: Option<u16>,
}

impl Carriers {
    /// Adds the events for the gateway to `events`.
    pub(crate) fn handle(
        &mut self,
        event: ClientSocketEvent,
        events: &mut Vec<ClientSocketEvent>,
    ) -> Option<CarrierAction> {
        match &event {
            ClientSocketEvent::Connected { id, remote, caller } => {
                if caller.as_ref().is_none_or(Caller::is_node) {
                    let (remote, caller) = (remote.clone(), caller.clone());
                    self.candidates.insert(*id, Carrier { remote, caller, ..Carrier::default() });
                }
            }
            ClientSocketEvent::Message { id, frame } => {
                if let Some(carrier) = self.carriers.get_mut(id) {
                    let is_valid = carrier.receive(*id, frame, events);
                    return (!is_valid).then_some(CarrierAction::Close(*id));
                }
                if let Some(carrier) = self.candidates.remove(id).filter(|_| *frame == offer()) {
                    self.carriers.insert(*id, carrier);
                    return Some(CarrierAction::Accept(*id));
                }
            }
            ClientSocketEvent::Disconnected { id } => {
                self.candidates.remove(id);
                let open = self.carriers.remove(id).into_iter().flat_map(|carrier| carrier.open);
                let ids = open.map(|channel| channel_id(*id, channel));
                events.extend(ids.map(|id| ClientSocketEvent::Disconnected { id }));
            }
        }
        events.push(event);
        None
    }
}

impl Carrier {
    /// Returns false if the frame breaks the rules.
    fn receive(
        &mut self,
        carrier: ConnectionId,
        frame: &Bytes,
        events: &mut Vec<ClientSocketEvent>,
    ) -> bool {
        let id = |channel| channel_id(carrier, channel);
        let event = match ChannelFrame::decode(frame) {
            Some(ChannelFrame::Open(channel))
                if Some(channel) > self.newest && self.open.len() < CHANNELS_MAX =>
            {
                if self.newest.replace(channel).is_none() {
                    // The gateway would close the carrier as a silent connection.
                    events.push(ClientSocketEvent::Disconnected { id: carrier });
                }
                self.open.insert(channel);
                let (remote, caller) = (self.remote.clone(), self.caller.clone());
                ClientSocketEvent::Connected { id: id(channel), remote, caller }
            }
            Some(ChannelFrame::Data(channel, data)) if self.open.contains(&channel) => {
                ClientSocketEvent::Message { id: id(channel), frame: frame.slice_ref(data) }
            }
            Some(ChannelFrame::Close(channel)) if self.open.contains(&channel) => {
                self.open.remove(&channel);
                ClientSocketEvent::Disconnected { id: id(channel) }
            }
            _ => return false,
        };
        events.push(event);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ConnectionId = ConnectionId(7);

    fn connected(caller: Option<Caller>) -> Carriers {
        let mut carriers = Carriers::default();
        let event = ClientSocketEvent::Connected { id: ID, remote: String::new(), caller };
        carriers.handle(event, &mut Vec::new());
        carriers
    }

    fn message(frame: Vec<u8>) -> ClientSocketEvent {
        ClientSocketEvent::Message { id: ID, frame: frame.into() }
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
        let (mut carriers, mut events) = (connected(Some(Caller::node())), Vec::new());
        assert_eq!(carriers.handle(message(offer()), &mut events), Some(CarrierAction::Accept(ID)));
        for frame in [ChannelFrame::Open(0), ChannelFrame::Open(1), ChannelFrame::Close(0)] {
            assert_eq!(carriers.handle(message(frame.encode()), &mut events), None);
        }
        events.clear();
        carriers.handle(ClientSocketEvent::Disconnected { id: ID }, &mut events);
        let ended = events.iter().filter_map(|event| match event {
            ClientSocketEvent::Disconnected { id } => locate(*id),
            _ => None,
        });
        assert_eq!(ended.collect::<Vec<_>>(), [(ID, 1)]);
    }

    #[test]
    fn carrier_that_breaks_a_rule_is_closed() {
        let all = CHANNELS_MAX as u16;
        for (open, frame) in [
            (all, ChannelFrame::Open(all).encode()),
            (1, ChannelFrame::Open(0).encode()),
            (1, ChannelFrame::Data(1, b"x").encode()),
            (1, ChannelFrame::Close(1).encode()),
            (1, vec![9]),
        ] {
            let (mut carriers, mut events) = (connected(None), Vec::new());
            carriers.handle(message(offer()), &mut events);
            for frame in (0..open).map(ChannelFrame::Open) {
                assert_eq!(carriers.handle(message(frame.encode()), &mut events), None);
            }
            assert_eq!(
                carriers.handle(message(frame), &mut events),
                Some(CarrierAction::Close(ID))
            );
        }
    }

    #[test]
    fn authenticated_client_gets_no_channels() {
        let client = Caller { name: "billing".to_owned(), ..Caller::node() };
        let mut events = Vec::new();
        assert_eq!(connected(Some(client)).handle(message(offer()), &mut events), None);
        assert!(matches!(events[..], [ClientSocketEvent::Message { id: ID, .. }]));
    }
}
