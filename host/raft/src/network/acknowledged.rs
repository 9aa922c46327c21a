//! Remembers what each peer has acknowledged, to detect a data directory that was restored from an
//! older copy.
//!
//! Such a copy has the right identity, but lacks votes and entries. If the node took part with it,
//! the cluster could elect a leader that lacks acknowledged entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::super::rpc::NodeName;
use super::super::types::NodeId;

/// The acknowledgements of the peers. Cheap to clone. All clones are the same.
#[derive(Debug, Clone, Default)]
pub struct Acknowledged(Arc<Mutex<Peers>>);

/// By node and incarnation.
type Peers = BTreeMap<(NodeId, [u8; 16]), DurableLogEnd>;

/// The part of a log that a node has on disk: a vote in this term, and this many entries. In a
/// later term, a node may have fewer entries, because a new leader may remove some.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DurableLogEnd {
    pub term: u64,
    /// Index after the last entry.
    pub entries: u64,
}

impl DurableLogEnd {
    /// Returns true if a log that ends here lacks something that was `acknowledged`.
    pub fn lacks(self, acknowledged: Self) -> bool {
        self < acknowledged
    }
}

impl Acknowledged {
    /// Records an acknowledgement.
    pub fn note(&self, peer: NodeName, held: DurableLogEnd) {
        let mut peers = self.peers();
        let newest = peers.entry((peer.node, peer.incarnation)).or_default();
        *newest = held.max(*newest);
    }

    /// Returns the highest acknowledgement of a peer since this process started.
    pub fn by(&self, peer: NodeName) -> DurableLogEnd {
        let peers = self.peers();
        let held = peers.get(&(peer.node, peer.incarnation));
        held.copied().unwrap_or_default()
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(term: u64, entries: u64) -> DurableLogEnd {
        DurableLogEnd { term, entries }
    }

    #[test]
    fn a_later_term_may_have_fewer_entries() {
        let peer = NodeName::default();
        let acknowledged = Acknowledged::default();
        assert_eq!(acknowledged.by(peer), held(0, 0));
        for (term, entries) in [(2, 9), (2, 5), (1, 30)] {
            acknowledged.note(peer, held(term, entries));
        }
        assert_eq!(acknowledged.by(peer), held(2, 9));
        acknowledged.note(peer, held(3, 0));
        assert_eq!(acknowledged.by(peer), held(3, 0));
        assert!(held(2, 9).lacks(held(3, 0)));
        assert!(held(2, 8).lacks(held(2, 9)));
        assert!(!held(3, 1).lacks(held(2, 9)));
        assert!(!held(2, 9).lacks(held(2, 9)));
    }
}
