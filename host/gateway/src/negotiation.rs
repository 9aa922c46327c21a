//! Negotiates the optional features of the session protocol at the start of a connection. This file has the side that
//! offers a feature, and the side that accepts it.
//!
//! A released message never changes, so an offer is an ordinary request for the topology (the members and the leader)
//! with a special *nonce*, the eight bytes that the answer repeats. An older node does not know this nonce. It answers
//! with its topology, and so declines.
//!
//! A *revision* numbers the additions to the protocol. In the table, the nonces are ASCII text.
//!
//! | the client offers | its nonce | the node accepts with |
//! |---|---|---|
//! | its [`Revision`] | `client` and the revision | a topology whose nonce is `server` and its own revision |
//! | [channels](crate::channels) | `channels` | the frame [`CHANNELS_ACCEPTED`] |
//! | to join its [link](crate::links) | `windowed` | a [grant](crate::links::LinkMessage::Grant) |

use quorate_protocol::Nonce;
use quorate_protocol::v2::{ClientMessage, Revision};

pub const CHANNELS_ACCEPTED: &[u8] = b"channels";

/// Returns the frame with which this node, as the client of another node, offers its revision.
pub fn offer_revision() -> Vec<u8> {
    Revision::NEWEST.announcement().encode().expect("the message has no large field")
}

/// A client's offer of its revision, as the node has accepted it.
pub(crate) struct AcceptedRevision {
    pub(crate) client_revision: Revision,
    /// The nonce for the topology in the answer. It tells the client the revision of this node.
    pub(crate) answer_nonce: Nonce,
}

/// Returns `None` if `nonce` belongs to an ordinary request for the topology.
pub(crate) fn accept_revision(nonce: Nonce) -> Option<AcceptedRevision> {
    let client_revision = Revision::of_client(nonce)?;
    Some(AcceptedRevision { client_revision, answer_nonce: Revision::NEWEST.answer() })
}

/// Returns the frame that offers channels. It counts only as the first frame of a connection.
pub fn offer_channels() -> Vec<u8> {
    offer(nonce_of(*b"channels"))
}

pub fn offer_link() -> Vec<u8> {
    offer(link_nonce())
}

pub(crate) fn link_nonce() -> Nonce {
    nonce_of(*b"windowed")
}

fn nonce_of(text: [u8; 8]) -> Nonce {
    Nonce::new(i64::from_be_bytes(text)).expect("the nonce is not 0")
}

fn offer(nonce: Nonce) -> Vec<u8> {
    ClientMessage::TopologyRequest { nonce }.encode().expect("the message has no large field")
}
