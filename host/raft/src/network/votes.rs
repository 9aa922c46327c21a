//! Records which voters answer while this node is a candidate.
//!
//! The task `election_log` takes the answers, to log why there is no leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::super::types::NodeId;
use super::{LinkError, PeerError};

/// The last answer of each voter to a vote request. Clones share the answers.
#[derive(Debug, Clone, Default)]
pub struct Votes(Arc<Mutex<Answers>>);

/// `Ok` if the voter has answered, even with a no.
type Answers = BTreeMap<NodeId, Result<(), PeerError>>;

impl Votes {
    /// Records that a voter is asked. It counts as silent until it answers.
    pub(super) fn asks(&self, voter: NodeId) {
        self.answers().insert(voter, Err(PeerError::Late));
    }

    pub(super) fn answered<T>(&self, voter: NodeId, answer: &Result<T, LinkError>) {
        let answer = answer.as_ref().map(drop).map_err(|error| error.clone().into());
        self.answers().insert(voter, answer);
    }

    /// Takes the answers since the last call.
    pub fn take(&self) -> Answers {
        std::mem::take(&mut *self.answers())
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.0.lock()
    }
}
