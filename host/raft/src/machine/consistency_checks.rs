//! Consistency checks: nodes compare what their files contain.
//!
//! The state hash of each entry covers what was applied, not what the disk returns. So from time to
//! time an entry names a range of keys. Each node computes a digest of that range in its file, as
//! of that entry, and asks the others for theirs.
//!
//! A range is *disputed* if the digests differ, and none has a majority. The node does not serve clients until a
//! majority has confirmed its data in all of that range.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use quorate_storage::state::FlushedView;
use tokio::sync::{Notify, oneshot, watch};

use super::super::membership::Voters;
use super::super::types::NodeId;

/// Digests of older checks are forgotten.
const KEPT_MAX: usize = 16;

/// Start and end of a range of keys. The end is not included; an empty end means the end of all
/// keys.
pub type KeyRange = (Vec<u8>, Vec<u8>);

/// A node's digest for a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Digest {
    /// The node has not computed it yet.
    Unknown,
    /// The node never had a file as of that entry, for example because it installed a snapshot.
    Lost,
    Of([u8; 32]),
}

/// Result of the last comparison.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConsistencyStatus {
    /// No check was compared yet.
    #[default]
    Nothing,
    /// No difference is known, or this node agrees with a majority of all voters.
    Agrees { index: u64 },
    /// Nodes differ, and no majority of all voters agrees. No node serves clients.
    Undecided { index: u64 },
    /// The node differs from a majority of all voters, and stops.
    Differs { index: u64 },
}

/// The last consistency checks of this node.
#[derive(Debug, Default)]
pub struct ConsistencyChecks {
    checks: Mutex<BTreeMap<u64, Check>>,
    /// The newest check without a digest.
    pending: Mutex<Option<PendingCheck>>,
    wake: Notify,
    settled: watch::Sender<Option<u64>>,
    status: watch::Sender<ConsistencyStatus>,
    disputed: Mutex<Option<KeyRange>>,
}

#[derive(Debug)]
struct Check {
    range: KeyRange,
    digest: Digest,
}

/// A check whose digest must be computed.
#[derive(Debug)]
pub struct PendingCheck {
    pub index: u64,
    pub range: KeyRange,
    /// Receives the file as of the entry, when it is flushed.
    pub flushed: oneshot::Receiver<FlushedView>,
}

impl ConsistencyChecks {
    /// Begins the check at the entry `index`. `flushed` is `None` if this node will have no file as
    /// of that entry.
    pub(super) fn begin(
        &self,
        index: u64,
        range: KeyRange,
        flushed: Option<oneshot::Receiver<FlushedView>>,
    ) {
        let digest = if flushed.is_some() { Digest::Unknown } else { Digest::Lost };
        let mut checks = self.checks.lock();
        checks.insert(index, Check { range: range.clone(), digest });
        while checks.len() > KEPT_MAX {
            checks.pop_first();
        }
        drop(checks);
        let Some(flushed) = flushed else {
            self.settled.send_replace(Some(index));
            return;
        };
        // Only the newest check is compared, so it replaces one that has not begun.
        let earlier = self.pending.lock().replace(PendingCheck { index, range, flushed });
        if let Some(earlier) = earlier {
            self.settle(earlier.index, Digest::Lost);
        }
        self.wake.notify_one();
    }

    /// Waits for the next check whose digest must be computed. Cancel-safe.
    pub async fn next(&self) -> PendingCheck {
        loop {
            if let Some(pending) = self.pending.lock().take() {
                return pending;
            }
            self.wake.notified().await;
        }
    }

    /// Stores this node's digest for a check.
    pub fn settle(&self, index: u64, digest: Digest) {
        if let Some(check) = self.checks.lock().get_mut(&index) {
            check.digest = digest;
        }
        self.settled.send_if_modified(|newest| {
            let is_newer = newest.is_none_or(|newest| newest < index);
            if is_newer {
                *newest = Some(index);
            }
            is_newer
        });
    }

    /// Returns this node's digest for a check. `applied` is the index of the last applied entry.
    pub fn digest(&self, index: u64, applied: u64) -> Digest {
        match self.checks.lock().get(&index) {
            Some(check) => check.digest,
            None if applied >= index => Digest::Lost,
            None => Digest::Unknown,
        }
    }

    /// Returns the index of the last check that has begun.
    pub fn newest(&self) -> Option<u64> {
        self.checks.lock().keys().next_back().copied()
    }

    /// Returns the range of a check, unless it is forgotten.
    pub fn range(&self, index: u64) -> Option<KeyRange> {
        self.checks.lock().get(&index).map(|check| check.range.clone())
    }

    /// Returns a receiver of the newest check whose digest is computed or lost.
    pub fn settled(&self) -> watch::Receiver<Option<u64>> {
        self.settled.subscribe()
    }

    pub fn status(&self) -> watch::Receiver<ConsistencyStatus> {
        self.status.subscribe()
    }

    /// Stores the result of a comparison. [`ConsistencyStatus::Differs`] is final.
    pub fn conclude(&self, status: ConsistencyStatus) {
        self.status.send_if_modified(|known| {
            if matches!(known, ConsistencyStatus::Differs { .. }) {
                return false;
            }
            std::mem::replace(known, status) != status
        });
    }

    pub fn disputed(&self) -> Option<KeyRange> {
        self.disputed.lock().clone()
    }

    /// Notes that no majority has agreed on `range` at the entry `index`. Returns the whole disputed range, if it has grown.
    pub fn dispute(&self, index: u64, range: KeyRange) -> Option<KeyRange> {
        let earlier = self.disputed();
        let whole = match earlier.clone() {
            Some(earlier) => hull(earlier, range),
            None => range,
        };
        *self.disputed.lock() = Some(whole.clone());
        self.conclude(ConsistencyStatus::Undecided { index });
        if earlier.as_ref() == Some(&whole) { None } else { Some(whole) }
    }

    /// Notes that a majority has this node's digest for the check at `index`. Returns true if that has ended a dispute.
    pub fn confirm(&self, index: u64) -> bool {
        let disputed = self.disputed();
        let was_disputed = disputed.is_some();
        let rest = match (disputed, self.range(index)) {
            (Some(disputed), Some(confirmed)) => unconfirmed_part(disputed, confirmed),
            (disputed, _) => disputed,
        };
        if rest.is_some() {
            *self.disputed.lock() = rest;
            return false;
        }
        *self.disputed.lock() = None;
        self.conclude(ConsistencyStatus::Agrees { index });
        was_disputed
    }

    /// Returns true if no majority agrees, or this node differs from it.
    pub fn forbids_serving(&self) -> bool {
        !matches!(
            *self.status.borrow(),
            ConsistencyStatus::Nothing | ConsistencyStatus::Agrees { .. }
        )
    }
}

/// Returns the smallest range that contains both.
fn hull((start, end): KeyRange, (other_start, other_end): KeyRange) -> KeyRange {
    let end = if end.is_empty() || other_end.is_empty() { Vec::new() } else { end.max(other_end) };
    (start.min(other_start), end)
}

/// Cuts the `confirmed` range off the start of the `disputed` one, since checks go through the keys in order.
fn unconfirmed_part(disputed: KeyRange, confirmed: KeyRange) -> Option<KeyRange> {
    let (start, end) = disputed;
    let (confirmed_start, confirmed_end) = confirmed;
    if confirmed_start > start {
        return Some((start, end));
    }
    if confirmed_end.is_empty() || (!end.is_empty() && end <= confirmed_end) {
        return None;
    }
    Some((start.max(confirmed_end), end))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A majority of all voters has this digest.
    Right([u8; 32]),
    /// All known digests are equal, but they are no majority.
    Consistent {
        /// All voters have answered.
        is_complete: bool,
    },
    /// Digests differ, and none has a majority.
    Undecided,
}

/// Compares the digests of the voters. The digest of this node counts only if it is a voter, but a
/// difference is noticed in any case.
pub fn judge(voters: &Voters, known: &BTreeMap<NodeId, Digest>, own: Digest) -> Verdict {
    let of = |voter: &NodeId| known.get(voter).copied().unwrap_or(Digest::Unknown);
    let all = voters.all();
    let digests = all.iter().map(of).chain([own]).filter_map(|digest| match digest {
        Digest::Of(digest) => Some(digest),
        Digest::Unknown | Digest::Lost => None,
    });
    let digests: BTreeSet<[u8; 32]> = digests.collect();
    let right = |digest: &&[u8; 32]| voters.is_quorum(|voter| of(voter) == Digest::Of(**digest));
    if let Some(digest) = digests.iter().find(right) {
        return Verdict::Right(*digest);
    }
    if digests.len() > 1 {
        return Verdict::Undecided;
    }
    Verdict::Consistent { is_complete: all.iter().all(|voter| of(voter) != Digest::Unknown) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Digest = Digest::Of([1; 32]);
    const B: Digest = Digest::Of([2; 32]);
    const C: Digest = Digest::Of([3; 32]);

    fn verdict(known: &[Digest], own: usize) -> Verdict {
        let voters = Voters::new(vec![(0..known.len() as NodeId).collect()]);
        let by_node = (0..).zip(known.iter().copied()).collect();
        judge(&voters, &by_node, known[own])
    }

    #[test]
    fn digest_of_a_majority_of_voters_is_right() {
        let right = Verdict::Right([1; 32]);
        for known in
            [[A, A, A], [A, A, B], [B, A, A], [A, Digest::Lost, A], [A, A, Digest::Unknown]]
        {
            for own in 0..3 {
                assert_eq!(verdict(&known, own), right);
            }
        }
        assert_eq!(verdict(&[A, A, A, B, B], 4), right);
        assert_eq!(verdict(&[A], 0), right);
    }

    #[test]
    fn lost_digests_do_not_count_and_half_is_no_majority() {
        for known in [
            vec![A, B, Digest::Lost],
            vec![A, B, Digest::Unknown],
            vec![A, B, C],
            vec![A, A, B, B],
            vec![A, A, B, Digest::Lost],
            vec![A, A, Digest::Unknown, B, Digest::Unknown],
        ] {
            assert_eq!(verdict(&known, 0), Verdict::Undecided, "{known:?}");
        }
    }

    #[test]
    fn equal_digests_without_a_majority_are_consistent() {
        let consistent = |is_complete| Verdict::Consistent { is_complete };
        let lost = Digest::Lost;
        assert_eq!(verdict(&[A, lost, lost], 0), consistent(true));
        assert_eq!(verdict(&[A, Digest::Unknown, lost], 0), consistent(false));
        assert_eq!(verdict(&[lost, lost, lost], 0), consistent(true));
    }

    #[test]
    fn learner_is_compared_but_does_not_count() {
        let voters = Voters::new(vec![[1, 2, 3].into()]);
        let known = [(1, A), (2, A), (9, B)].into();
        assert_eq!(judge(&voters, &known, B), Verdict::Right([1; 32]));
        let known = [(1, A), (9, B)].into();
        assert_eq!(judge(&voters, &known, B), Verdict::Undecided);
    }

    #[test]
    fn a_newer_check_replaces_one_that_waits() {
        let checks = ConsistencyChecks::default();
        let range = || (Vec::new(), Vec::new());
        let (_first, view) = oneshot::channel();
        checks.begin(5, range(), Some(view));
        assert_eq!(checks.digest(5, 5), Digest::Unknown);
        assert_eq!(checks.digest(6, 5), Digest::Unknown);
        let (_second, view) = oneshot::channel();
        checks.begin(7, range(), Some(view));
        assert_eq!(checks.digest(5, 7), Digest::Lost);
        checks.settle(7, A);
        assert_eq!(checks.digest(7, 7), A);
        assert_eq!(*checks.settled().borrow(), Some(7));
        // The node installed a snapshot.
        assert_eq!(checks.digest(6, 7), Digest::Lost);
        for index in 10..40 {
            checks.begin(index, range(), None);
        }
        assert_eq!(checks.digest(7, 40), Digest::Lost);
    }

    #[test]
    fn dispute_lasts_until_all_of_its_range_is_confirmed() {
        let range = |start: &str, end: &str| -> KeyRange { (start.into(), end.into()) };
        let checks = ConsistencyChecks::default();
        assert_eq!(checks.dispute(1, range("c", "e")), Some(range("c", "e")));
        assert_eq!(checks.dispute(2, range("d", "e")), None);
        assert_eq!(checks.dispute(3, range("e", "g")), Some(range("c", "g")));
        for (index, confirmed) in [(4, range("g", "")), (5, range("", "b")), (6, range("b", "f"))] {
            checks.begin(index, confirmed, None);
            assert!(!checks.confirm(index));
            assert!(checks.forbids_serving());
        }
        assert_eq!(checks.disputed(), Some(range("f", "g")));
        checks.begin(7, range("f", "h"), None);
        assert!(checks.confirm(7));
        assert!(!checks.forbids_serving());
    }

    #[test]
    fn a_difference_is_final() {
        let checks = ConsistencyChecks::default();
        assert!(!checks.forbids_serving());
        checks.conclude(ConsistencyStatus::Undecided { index: 1 });
        assert!(checks.forbids_serving());
        checks.conclude(ConsistencyStatus::Agrees { index: 2 });
        assert!(!checks.forbids_serving());
        checks.conclude(ConsistencyStatus::Differs { index: 3 });
        checks.conclude(ConsistencyStatus::Agrees { index: 4 });
        assert_eq!(*checks.status().borrow(), ConsistencyStatus::Differs { index: 3 });
    }
}
