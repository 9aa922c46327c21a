//! Chooses the recent commands and queries that a dry run executes with both the active and the new module.
//! A *dry run* tries a new module on a copy of the state, and reports what its activation would do.
//!
//! Besides its newest state, a node has one older state: that of its last flush. So there are two parts:
//!
//! - The entries since the flush are *replayed* on the state of that flush, exactly as they first ran. The active
//!   module must reproduce the recorded hashes of the state, or it is not deterministic.
//! - Commands from before the flush cannot be replayed, because the state on which they ran is gone. They are
//!   *repeated* on the newest state, as if clients sent them again. Recent queries run on that state too. If the replay
//!   was incomplete, the commands since the flush are also repeated.
//!
//! A timer or the end of a session may be rare, and a timer that has fired cannot be repeated. So at last, a sample of
//! the waiting timers fires, and a sample of the live sessions expires.
//!
//! [`ReplayComparison`] executes all these, and compares the answers, requests and failures. If a chosen call is not
//! compared, as when the time is over, the report says so in `left_out`, and the dry run fails.

use std::ops::Range;
use std::sync::Arc;

use quorate_admin_api::ReplayReport;
use quorate_core::context::OperationId;
use quorate_core::entry::{Entry, Operation};
use quorate_core::state::{Fault, StateView};
use quorate_runtime::drive::Instant;
use quorate_storage::log::{EntryKind, LogEntry};
use quorate_upgrade::Rebuild;

use super::ReplayComparison;
use super::future_events::FutureEvent;
use super::trial_migration::TrialActivation;
use crate::check::candidate::CompiledCandidate;
use crate::check::scratch_state::ScratchState;
use crate::dry_run::answers::{is_request, unpaused_operations};
use crate::error::Error;

/// Number of older commands that are repeated because the active module has trapped at them.
const REPEATED_TRAPS_MAX: usize = 8;
/// Number of entries from before the flush whose commands are repeated.
const REPEATED_ENTRIES_MAX: u64 = 256;
/// Maximum number of entries that are searched for commands to repeat. It is larger than the limit above, because many
/// entries may have nothing to repeat, such as those that only deliver messages from other clusters.
const SEARCHED_ENTRIES_MAX: u64 = 16 * REPEATED_ENTRIES_MAX;

impl CompiledCandidate<'_> {
    /// Replays the log since the last flush of the state to disk.
    pub(super) async fn replay_since_flush(
        &self,
        rebuild: &Rebuild,
        deadline: Instant,
    ) -> Result<ReplayReport, Error> {
        let flushed = self.deps.state.flushed();
        let from = flushed.position().map_or(0, |position| position.index + 1);
        // `to` is the last replayed entry, so it is less than `from` until there is one.
        let mut report = ReplayReport { from, to: from.saturating_sub(1), ..Default::default() };
        report.stopped_because = self.replay_on(flushed, rebuild, deadline, &mut report).await?;
        report.complete = report.stopped_because.is_none() && report.diverged_at.is_none();
        Ok(report)
    }

    /// Returns the index of the first entry that this node has not applied.
    pub(super) fn applied_end(&self) -> u64 {
        self.deps.state.applied().map_or(0, |position| position.index + 1)
    }

    /// Returns the index of the entry that has activated the active module.
    pub(super) fn active_since(&self) -> u64 {
        self.candidate.active.as_ref().map_or(0, |active| active.index)
    }

    /// Replays the entries from `report.from` on. Returns the reason if the replay could not start or finish.
    async fn replay_on(
        &self,
        flushed: Arc<dyn StateView>,
        rebuild: &Rebuild,
        deadline: Instant,
        report: &mut ReplayReport,
    ) -> Result<Option<String>, Error> {
        let indexes = report.from..self.applied_end();
        let active_since = self.active_since();
        // If the active module was activated after the flush, the flushed state does not run that module yet.
        if active_since >= indexes.start {
            let why = "the active module is newer than the last flush";
            return Ok(Some(format!("{why}: it became active at entry {active_since}")));
        }
        // An operator skips an operation because it has panicked. The replay skips nothing, so it would panic there.
        if self.newest_skipped_index().is_some_and(|skipped| skipped >= indexes.start) {
            return Ok(Some("operations were skipped since the last flush".to_owned()));
        }
        let copy = self.copy_with_module(flushed);
        if let Some(why) = self.activate_for_replay(&copy, rebuild).await? {
            return Ok(Some(format!("on the state of the last flush, {why}")));
        }
        let mut comparison = ReplayComparison::new(self, copy)?;
        // The timers that the activation sets are tried later, on the newest state.
        let of_activation = comparison.new_timers()?;
        let stopped_because =
            self.replay_entries(&mut comparison, indexes, deadline, report).await?;
        let mut timers = comparison.new_timers()?;
        timers.retain(|timer| !of_activation.contains(timer));
        self.try_timers(timers, &mut comparison, deadline, report)?;
        Ok(stopped_because)
    }

    fn try_timers(
        &self,
        timers: Vec<FutureEvent>,
        comparison: &mut ReplayComparison<'_>,
        deadline: Instant,
        report: &mut ReplayReport,
    ) -> Result<(), Error> {
        for timer in timers {
            if self.has_time(deadline, report) {
                comparison.try_new_timer(timer, report)?;
            }
        }
        Ok(())
    }

    /// Activates the new module on `copy`. Returns the reason if that is not possible.
    async fn activate_for_replay(
        &self,
        copy: &ScratchState,
        rebuild: &Rebuild,
    ) -> Result<Option<String>, Error> {
        let why = match self.activate(copy, rebuild).await? {
            TrialActivation::Ended { failure: None, .. } => return Ok(None),
            TrialActivation::Ended { failure: Some(why), .. } => {
                format!("the activation fails: {}", self.explain_failure(&why))
            }
            TrialActivation::Unfinished { .. } => "the migration takes too long".to_owned(),
            TrialActivation::Migrating => "another migration is running".to_owned(),
        };
        Ok(Some(why))
    }

    /// Returns the reason if the replay stops early. A wrong hash also ends the replay, but is recorded in
    /// `report.diverged_at`.
    async fn replay_entries(
        &self,
        comparison: &mut ReplayComparison<'_>,
        indexes: Range<u64>,
        deadline: Instant,
        report: &mut ReplayReport,
    ) -> Result<Option<String>, Error> {
        let recorded_hashes = self.deps.apply_status.hashes();
        let mut next = indexes.start;
        while next < indexes.end {
            let entries = self.read_some_entries(next..indexes.end).await?;
            if entries.is_empty() {
                return Ok(Some(format!("the log was purged up to entry {next}")));
            }
            for entry in entries {
                if self.is_cancelled() {
                    // The result is no longer wanted. The error only serves to end the dry run.
                    return Err(Error::Busy);
                }
                if !self.has_time(deadline, report) {
                    return Ok(Some("the time was over".to_owned()));
                }
                let index = entry.position.index;
                // Only a normal entry has operations. The other kinds are Raft's own, such as a change of members.
                if entry.kind == EntryKind::Normal {
                    // The replay runs on two copies of the state: one with the active module, and one with the new
                    // module. An activation would have a different effect on each.
                    if Entry::may_activate_module(&entry.content) {
                        return Ok(Some(format!("a deployment was tried at entry {index}")));
                    }
                    let recorded_hash = hash_at(&recorded_hashes, index);
                    comparison.replay(index, &decode(&entry.content)?, recorded_hash, report)?;
                    if report.diverged_at.is_some() {
                        return Ok(None);
                    }
                }
                report.to = index;
                next = index + 1;
            }
        }
        Ok(None)
    }

    /// Repeats commands from before the flush, and recent queries. `report` has the result of the replay.
    pub(super) async fn repeat_on_newest_state(
        &self,
        mut comparison: ReplayComparison<'_>,
        recent_queries: &[Vec<u8>],
        deadline: Instant,
        report: &mut ReplayReport,
    ) -> Result<(), Error> {
        // A reinstall is meant to delete timers, and to end sessions.
        let keeps_data = !matches!(self.candidate.operation, Operation::Reinstall { .. });
        if keeps_data {
            comparison.report_ended_sessions(report)?;
        }
        self.repeat_recent_operations(&mut comparison, deadline, report).await?;
        for query in recent_queries {
            if self.has_time(deadline, report) {
                comparison.compare_query(query, report);
            }
        }
        if keeps_data {
            let new_timers = comparison.new_timers()?;
            for event in comparison.future_events()? {
                if self.has_time(deadline, report) {
                    comparison.compare_future_event(event, report)?;
                }
            }
            self.try_timers(new_timers, &mut comparison, deadline, report)?;
        }
        Ok(())
    }

    /// Returns true if another call may be compared. Otherwise says in the report that calls were left out.
    fn has_time(&self, deadline: Instant, report: &mut ReplayReport) -> bool {
        let has_time = self.deps.driver.now() < deadline && !self.is_cancelled();
        if !has_time {
            report.left_out = Some("there was no time to compare all recent calls".to_owned());
        }
        has_time
    }

    async fn repeat_recent_operations(
        &self,
        comparison: &mut ReplayComparison<'_>,
        deadline: Instant,
        report: &mut ReplayReport,
    ) -> Result<(), Error> {
        // `report.from` is the first entry after the flush. A complete replay has covered everything from there on.
        // Otherwise those entries are repeated too.
        let end = if report.complete { report.from } else { self.applied_end() };
        let mut next = self.first_repeated_index(report.from).await?;
        for id in self.traps_before(next) {
            if let Some(operation) = self.read_operation(id).await?
                && self.has_time(deadline, report)
            {
                comparison.repeat(id, operation, report)?;
            }
        }
        while next < end {
            let entries = self.read_some_entries(next..end).await?;
            let Some(last) = entries.last() else {
                report.left_out = Some("the log was purged during the dry run".to_owned());
                break;
            };
            next = last.position.index + 1;
            for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
                let index = entry.position.index;
                let entry = decode(&entry.content)?;
                for (position, operation) in unpaused_operations(&entry) {
                    if !self.has_time(deadline, report) {
                        return Ok(());
                    }
                    comparison.repeat(
                        OperationId { index, position },
                        operation.clone(),
                        report,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Returns the newest operations before the entry `end` at which the active module has trapped. The new module often
    /// corrects exactly these, and other traffic soon pushes them out of the recent entries.
    fn traps_before(&self, end: u64) -> Vec<OperationId> {
        let Some(active) = &self.candidate.active else { return Vec::new() };
        let indexes = self.oldest_repeatable_index()..end;
        let mut traps = self.deps.module_log.trapped_operations(active.hash);
        traps.retain(|id| indexes.contains(&id.index));
        traps.split_off(traps.len().saturating_sub(REPEATED_TRAPS_MAX))
    }

    /// Returns `None` if the log no longer has the operation.
    async fn read_operation(&self, id: OperationId) -> Result<Option<Operation>, Fault> {
        match self.read_some_entries(id.index..id.index + 1).await?.first() {
            Some(entry) if entry.kind == EntryKind::Normal => {
                Ok(decode(&entry.content)?.operations.into_iter().nth(id.position as usize))
            }
            _ => Ok(None),
        }
    }

    /// Returns the index at which the last [`REPEATED_ENTRIES_MAX`] entries with client requests before `end` begin. If
    /// there are fewer, returns the oldest index that was searched.
    async fn first_repeated_index(&self, end: u64) -> Result<u64, Fault> {
        const WANTED: usize = REPEATED_ENTRIES_MAX as usize;
        let oldest = end.saturating_sub(SEARCHED_ENTRIES_MAX).max(self.oldest_repeatable_index());
        let mut found = Vec::new();
        // The log can only be read forwards, so the search goes back one window at a time.
        let mut window_end = end;
        while window_end > oldest {
            let window_start = window_end.saturating_sub(REPEATED_ENTRIES_MAX).max(oldest);
            let window = window_start..window_end;
            let Some(in_window) = self.find_entries_with_requests(window).await? else {
                // The log was purged within this window, so begin after the window.
                return Ok(window_end);
            };
            found.extend(in_window);
            if found.len() >= WANTED {
                found.sort_unstable();
                return Ok(found[found.len() - WANTED]);
            }
            window_end = window_start;
        }
        Ok(oldest)
    }

    fn oldest_repeatable_index(&self) -> u64 {
        // Do not go back to an operation that an operator has skipped. It has panicked once, and would panic again.
        let after_skips = self.newest_skipped_index().map_or(0, |index| index + 1);
        let first_in_log = self.deps.log.bounds().first;
        after_skips.max(first_in_log)
    }

    /// Returns the indexes of the entries in `window` that have a *request*: a command of a client, or the creation of
    /// a session. Returns `None` if the log was purged meanwhile.
    async fn find_entries_with_requests(
        &self,
        window: Range<u64>,
    ) -> Result<Option<Vec<u64>>, Fault> {
        let mut indexes = Vec::new();
        let mut next = window.start;
        while next < window.end {
            let entries = self.read_some_entries(next..window.end).await?;
            let Some(last) = entries.last() else { return Ok(None) };
            next = last.position.index + 1;
            for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
                if decode(&entry.content)?.operations.iter().any(is_request) {
                    indexes.push(entry.position.index);
                }
            }
        }
        Ok(Some(indexes))
    }

    /// Returns the index of the newest entry in which `quorate repair skip` has skipped an operation.
    fn newest_skipped_index(&self) -> Option<u64> {
        let up_to_index = u64::MAX;
        self.deps.skips.newest(up_to_index)
    }

    /// Reads the first entries of `indexes`. Returns none if they were purged.
    async fn read_some_entries(&self, indexes: Range<u64>) -> Result<Vec<LogEntry>, Fault> {
        self.deps.log.read_piece(indexes).await.map_err(|error| Fault::new(error.to_string()))
    }
}

/// Returns the hash of the state after entry `index`. `hashes` is sorted by index.
fn hash_at(hashes: &[(u64, [u8; 32])], index: u64) -> Option<[u8; 32]> {
    let position = hashes.binary_search_by_key(&index, |(index, _)| *index).ok()?;
    let (_, hash) = hashes[position];
    Some(hash)
}

fn decode(entry: &[u8]) -> Result<Entry, Fault> {
    Entry::decode(entry).map_err(|error| Fault::new(error.to_string()))
}
