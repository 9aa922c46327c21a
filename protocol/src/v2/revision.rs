//! Additions to version 2, and how a client and a node learn which ones the other side knows.

use super::{ClientMessage, Outcome};
use crate::Nonce;

/// First six bytes of the nonce with which a client announces its revision.
const CLIENT: [u8; 6] = *b"client";
/// First six bytes of the nonce with which a node answers that.
const NODE: [u8; 6] = *b"server";

/// A set of messages, fields and values of version 2. Each revision includes the earlier ones.
///
/// Each side sends only what the other side knows. A client may announce its revision as the first
/// message of a connection. The announcement is a [`ClientMessage::TopologyRequest`], so that a node
/// without revisions answers it, too.
///
/// ```
/// use quorate_protocol::v2::{ClientMessage, Revision};
/// let ClientMessage::TopologyRequest { nonce } = Revision::NEWEST.announcement() else { panic!() };
/// assert_eq!(Revision::of_client(nonce), Some(Revision::NEWEST));
/// assert_eq!(Revision::of_node(Revision::NEWEST.answer()), Revision::NEWEST);
/// // An older node repeats the nonce.
/// assert_eq!(Revision::of_node(nonce), Revision::FIRST);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u16);

impl Revision {
    /// Revision of a client or node that announces none.
    pub const FIRST: Self = Self(1);
    /// Revision from which a node accepts a [`ParentSpan`](super::ParentSpan).
    pub const PARENT_SPANS: Self = Self(4);
    /// Revision of this crate. Revision 2 adds [`Outcome::DiskFull`], 3 adds
    /// [`Outcome::TooManyKeys`], and 4 is [`Self::PARENT_SPANS`].
    pub const NEWEST: Self = Self(4);

    /// Returns the message with which a client announces this revision.
    #[must_use]
    pub fn announcement(self) -> ClientMessage {
        ClientMessage::TopologyRequest { nonce: self.nonce(CLIENT) }
    }

    /// Returns the revision that a client announces with this nonce, or `None` for an ordinary nonce.
    #[must_use]
    pub fn of_client(nonce: Nonce) -> Option<Self> {
        Self::from_nonce(nonce, CLIENT)
    }

    /// Returns the nonce with which a node of this revision answers an announcement.
    #[must_use]
    pub fn answer(self) -> Nonce {
        self.nonce(NODE)
    }

    /// Returns the revision of a node that has answered an announcement with this nonce.
    #[must_use]
    pub fn of_node(nonce: Nonce) -> Self {
        Self::from_nonce(nonce, NODE).unwrap_or(Self::FIRST)
    }

    /// Returns the outcome that a client of this revision gets in place of `outcome`.
    #[must_use]
    pub fn known_outcome(self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::DiskFull { retry_after_ms } if self < Self(2) => {
                Outcome::Overloaded { retry_after_ms }
            }
            Outcome::TooManyKeys { retry_after_ms } if self < Self(3) => {
                Outcome::Overloaded { retry_after_ms }
            }
            known => known,
        }
    }

    fn nonce(self, [a, b, c, d, e, f]: [u8; 6]) -> Nonce {
        let [high, low] = self.0.to_be_bytes();
        Nonce::new(i64::from_be_bytes([a, b, c, d, e, f, high, low])).expect("the prefix is not 0")
    }

    fn from_nonce(nonce: Nonce, prefix: [u8; 6]) -> Option<Self> {
        let [start @ .., high, low] = nonce.get().to_be_bytes();
        (start == prefix).then_some(Self(u16::from_be_bytes([high, low])))
    }
}
