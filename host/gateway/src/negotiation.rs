//! Both sides of the negotiations with which a connection may begin.
//!
//! Each offer is a topology request with a special nonce. A node that does not know the offer answers with its
//! topology, and so declines.
//!
//! | the client offers | its nonce | the node accepts with |
//! |---|---|---|
//! | its [`Revision`] | `client` and the revision | a topology whose nonce is `server` and its own revision |
//! | [channels](crate::channels) | `channels` | the frame [`CHANNELS_ACCEPTED`] |

use quorate_protocol::Nonce;
use quorate_protocol::v2::{ClientMessage, Revision};

pub const CHANNELS_ACCEPTED: &[u8] = b"channels";

/// Returns the frame that announces the revision of this node.
pub fn offer_revision() -> Vec<u8> {
    Revision::NEWEST.announcement().encode().expect("the message has no large field")
}

/// If `nonce` announces the revision of a client, returns this revision and the nonce for the answer.
pub(crate) fn accept_revision(nonce: Nonce) -> Option<(Revision, Nonce)> {
    Some((Revision::of_client(nonce)?, Revision::NEWEST.answer()))
}

/// Returns the frame that offers channels. It counts only as the first frame of a connection.
pub fn offer_channels() -> Vec<u8> {
    let nonce = Nonce::new(i64::from_be_bytes(*b"channels")).expect("the nonce is not 0");
    ClientMessage::TopologyRequest { nonce }.encode().expect("the message has no large field")
}
