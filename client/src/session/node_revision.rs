//! Asks the node of each connection for its revision, once any call has had a [parent span](crate::parent_span).
//!
//! Calls wait for the answer, so that the first one keeps its trace too. That costs one round trip for each connection.

use quorate_protocol::v2::Revision;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeRevision {
    /// No call has had a parent span.
    Unneeded,
    MustAsk,
    Asked,
    Known(Revision),
}

impl NodeRevision {
    pub(super) fn traced_call_added(&mut self) {
        if *self == Self::Unneeded {
            *self = Self::MustAsk;
        }
    }

    /// Forgets the answer, because the new connection may lead to an older node.
    pub(super) fn connected(&mut self) {
        if *self != Self::Unneeded {
            *self = Self::MustAsk;
        }
    }

    /// Returns the revision that the node certainly has.
    pub(super) fn at_least(self) -> Revision {
        match self {
            Self::Known(revision) => revision,
            Self::Unneeded | Self::MustAsk | Self::Asked => Revision::FIRST,
        }
    }
}
