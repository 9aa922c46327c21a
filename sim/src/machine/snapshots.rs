//! Reads snapshots of a cluster, and writes snapshots of the simulation.
//!
//! The *core level* in the data is the version of the replicated behaviour (`quorate_core::levels`). A simulation
//! always runs at the newest level, so it raises the level of an older snapshot.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use quorate_core::entry::Operation;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::memory::InMemoryState;
use quorate_core::records::{FeatureLevels, Record as _, Timer};
use quorate_core::result::OperationResult;
use quorate_core::snapshot::{
    CHUNK_BYTES_MAX, SnapshotDecodeError, SnapshotDecoder, SnapshotEncoder, SnapshotHeader,
    SnapshotSource,
};
use quorate_core::split::restored::Decision;
use quorate_core::split::{self, Role, SplitAction, SplitOperation};
use quorate_core::{levels, query};

use super::SimMachine;
use super::clients::unexpected;
use crate::failure::{Problem, StartError};

/// The cluster id in the snapshots that a simulation writes.
const SIMULATED_CLUSTER: [u8; 16] = [0; 16];

/// The content of a snapshot that was read.
pub(crate) struct Restored {
    pub(crate) state: InMemoryState,
    /// Log index of the last applied entry.
    pub(crate) index: u64,
    /// Set if a simulation wrote the snapshot.
    is_simulated: bool,
}

/// Reads and checks a snapshot.
pub(crate) fn restore(source: impl SnapshotSource) -> Result<Restored, SnapshotDecodeError> {
    let (mut reader, header) = SnapshotDecoder::open(source)?;
    let mut state = BTreeMap::new();
    while let Some(record) = reader.next_record()? {
        state.insert(record.key.to_vec(), record.value.into());
    }
    let is_simulated = header.cluster == SIMULATED_CLUSTER;
    Ok(Restored { state: InMemoryState(state), index: header.index, is_simulated })
}

fn newest_levels() -> FeatureLevels {
    FeatureLevels { core: levels::NEWEST, ..FeatureLevels::default() }
}

/// Marks the data as being at the newest level. Unlike the operation `RaiseLevels`, this converts no stored records.
pub(super) fn at_newest_level(mut state: InMemoryState) -> InMemoryState {
    state.0.insert(keys::LEVELS.to_vec(), newest_levels().to_bytes().into());
    state
}

/// Returns true if all timers can be read in the format of core level 2 and later. That format adds the kind of a timer
/// to its name, and `first_due_us` to its record. Only retries change `due_us`, so it is never the earlier of the two.
fn has_newer_timers(state: &InMemoryState) -> bool {
    let (start, end) = keys::timers_by_name();
    state.0.range(start..end).all(|(key, value)| {
        // The key is a prefix of one byte, and the name of the timer.
        TimerEvent::from_name(&key[1..]).is_some()
            && Timer::from_bytes(value).is_ok_and(|timer| timer.first_due_us <= timer.due_us)
    })
}

/// Writes a snapshot of `state`, whose last applied entry is `index`.
fn encode(state: &InMemoryState, index: u64) -> std::io::Result<Vec<u8>> {
    let header = SnapshotHeader {
        cluster: SIMULATED_CLUSTER,
        term: 1,
        index,
        membership: Vec::new(),
        keys: state.0.len() as u64,
    };
    let mut writer = SnapshotEncoder::new(Vec::new(), &header, CHUNK_BYTES_MAX)?;
    for (key, value) in &state.0 {
        writer.record(key, value)?;
    }
    Ok(writer.finish()?.0)
}

impl SimMachine {
    /// Replaces the data, the log index and the time of the simulation by those of a snapshot.
    pub(crate) fn restore(&mut self, restored: Restored) -> Result<(), StartError> {
        let meta = query::meta(&restored.state)?;
        // The genesis mark is stored once a cluster has its limits and its first module.
        if query::genesis_mark(&restored.state)?.is_none() {
            let text = "its cluster has no module".to_owned();
            return Err(StartError::Snapshot(text));
        }
        self.limits = query::limits(&restored.state)?;
        // `RaiseLevels` below converts the timers of a snapshot from level 1. But the simulator of release 0.1.1 wrote
        // the newer format without recording a level. Skip `RaiseLevels` for such a snapshot, because a second
        // conversion would damage its timers.
        let mut state = restored.state;
        if restored.is_simulated && has_newer_timers(&state) {
            state = at_newest_level(state);
        }
        let is_older = query::levels(&state)?.core < levels::NEWEST;
        self.state = Arc::new(state);
        self.index = restored.index;
        self.now_us = meta.time_us;
        self.restart_validation();
        self.rules.forget_models();
        if is_older {
            self.apply(Operation::RaiseLevels(newest_levels()))?;
        }
        Ok(())
    }

    /// Replaces the data by that of a snapshot file, and deploys the module that was active over it.
    pub(crate) fn deploy_over_snapshot(&mut self, path: &Path) -> Result<(), StartError> {
        let code = self.active_code()?;
        self.clients.clear();
        self.restore(crate::builder::read_snapshot(path)?)?;
        self.load_active()?;
        self.tolerate_broken_invariants()?;
        self.end_restored_split()?;
        self.upgrade(&code, &[])
    }

    /// Ends the split in which a snapshot was taken, as a restore does. A target that is ready switches, because it
    /// cannot ask partition 1, and an undo would leave it empty.
    pub(crate) fn end_restored_split(&mut self) -> Result<(), Problem> {
        while let Some(split) = split::current(&*self.state)? {
            let operation = if split.is_tidying() {
                SplitOperation { id: split.plan.id, action: SplitAction::Tidy }
            } else if split.role == Role::Target && split.awaits_decision() {
                Decision::Switch.operation(&split)
            } else {
                Decision::Undo.operation(&split)
            };
            match self.apply(Operation::Split(operation))?.result() {
                OperationResult::Done => {}
                other => return Err(unexpected("the end of a restored split", &other)),
            }
        }
        Ok(())
    }

    /// Continues with an earlier snapshot of this simulation, at the current time.
    pub(crate) fn go_back(&mut self, snapshot: &[u8]) -> Result<(), StartError> {
        let restored =
            restore(snapshot).map_err(|error| StartError::Snapshot(error.to_string()))?;
        let now_us = self.now_us;
        self.clients.clear();
        self.restore(restored)?;
        self.now_us = now_us;
        Ok(self.end_restored_split()?)
    }

    /// Returns a snapshot of the data, in the format of `quorate snapshot save`.
    ///
    /// # Errors
    /// [`Problem::Inconsistent`] if restoring the snapshot gives different data.
    pub fn snapshot(&self) -> Result<Vec<u8>, Problem> {
        self.snapshot_and_state().map(|(bytes, _)| bytes)
    }

    /// Writes and restores a snapshot, and returns the restored data.
    pub(super) fn restored_from_snapshot(&self) -> Result<InMemoryState, Problem> {
        self.snapshot_and_state().map(|(_, state)| state)
    }

    fn snapshot_and_state(&self) -> Result<(Vec<u8>, InMemoryState), Problem> {
        let bytes = encode(&self.state, self.index).map_err(unwritable)?;
        let state = read_back(&bytes, &self.state)?;
        Ok((bytes, state))
    }
}

/// Reads a snapshot of `state`. Checks that it contains exactly this data, and that writing the data again gives the
/// same bytes.
fn read_back(bytes: &[u8], state: &InMemoryState) -> Result<InMemoryState, Problem> {
    let restored =
        restore(bytes).map_err(|error| bad_snapshot(format!("cannot be read: {error}")))?;
    let again = encode(&restored.state, restored.index).map_err(unwritable)?;
    if again != bytes || restored.state != *state {
        return Err(bad_snapshot("does not contain the data that it was made of".to_owned()));
    }
    Ok(restored.state)
}

fn bad_snapshot(what: String) -> Problem {
    Problem::Inconsistent(format!("a snapshot {what}"))
}

fn unwritable(error: std::io::Error) -> Problem {
    bad_snapshot(format!("cannot be written: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(values: &[(&str, &str)]) -> InMemoryState {
        let pair = |(key, value): &(&str, &str)| (key.as_bytes().to_vec(), value.as_bytes().into());
        InMemoryState(values.iter().map(pair).collect())
    }

    /// Writes the same snapshot as `encode(state, 7)`, but with a different term.
    fn encode_of_term_2(state: &InMemoryState) -> Vec<u8> {
        let header = SnapshotHeader {
            cluster: SIMULATED_CLUSTER,
            term: 2,
            index: 7,
            membership: Vec::new(),
            keys: state.0.len() as u64,
        };
        let mut writer = SnapshotEncoder::new(Vec::new(), &header, CHUNK_BYTES_MAX).unwrap();
        for (key, value) in &state.0 {
            writer.record(key, value).unwrap();
        }
        writer.finish().unwrap().0
    }

    #[test]
    fn snapshot_with_other_data_or_other_bytes_is_detected() {
        let held = state(&[("a", "1"), ("b", "2")]);
        let read = read_back(&encode(&held, 7).unwrap(), &held);
        assert_eq!(read, Ok(held.clone()));
        let wrong_data =
            Err(bad_snapshot("does not contain the data that it was made of".to_owned()));
        for other in [
            state(&[("a", "1")]),
            state(&[("a", "1"), ("b", "2"), ("c", "")]),
            state(&[("a", "1"), ("b", "3")]),
            state(&[("a", "1"), ("bb", "2")]),
        ] {
            let read = read_back(&encode(&other, 7).unwrap(), &held);
            assert_eq!(read, wrong_data);
        }
        // The data is equal, but a new snapshot has different bytes.
        let read = read_back(&encode_of_term_2(&held), &held);
        assert_eq!(read, wrong_data);
    }
}
