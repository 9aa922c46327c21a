//! The positions of a node in its log are in order: purged, flushed, applied, committed, and the last entry.

use quorate_storage::LogPosition;
use quorate_storage::log::LogStore;
use quorate_storage::state::StateStore;

use super::CheckResult;

/// Log indexes of one node, at one moment. `None` is before the first entry.
#[derive(Debug, Clone, Copy)]
pub struct LogPositions {
    purged: Option<u64>,
    /// The last entry whose effects are in `state.redb`.
    flushed: Option<u64>,
    applied: Option<u64>,
    committed: Option<u64>,
    /// The last entry in `raft.redb`.
    durable: Option<u64>,
    last: Option<u64>,
    /// The snapshot that has replaced `state.redb`, until a flush changes that file.
    installed: Option<u64>,
}

impl LogPositions {
    pub fn of(log: &LogStore, state: &StateStore) -> Self {
        let index = |position: Option<LogPosition>| position.map(|position| position.index);
        let durable_end = quorate_storage::LogDurability::durable_end(log);
        Self {
            purged: index(log.bounds().purged),
            flushed: index(state.durable_applied()),
            applied: index(state.applied()),
            committed: index(log.committed()),
            durable: durable_end.and_then(|end| end.checked_sub(1)),
            last: index(log.bounds().last),
            installed: index(state.installed()),
        }
    }

    pub fn check(self, id: u64) -> CheckResult {
        let Self { purged, flushed, applied, committed, durable, last, installed } = self;
        let rules = [
            (purged <= flushed, "only flushed entries are purged"),
            (flushed <= applied, "only applied entries are flushed"),
            // The log learns of no commit by a snapshot, and may forget the last ones in a crash.
            (applied <= committed.max(flushed), "only committed entries are applied"),
            // A snapshot puts the state ahead of the log, until the purge that follows it.
            (committed <= last.max(installed), "the log has each committed entry"),
            (flushed <= durable.max(installed), "only entries on disk are flushed"),
        ];
        match rules.into_iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err(format!("log positions: {rule}, but node {id} has {self:?}")),
            None => Ok(()),
        }
    }
}
