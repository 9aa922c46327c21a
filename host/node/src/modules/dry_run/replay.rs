//! Replays recent commands and queries during a dry run, with the active and with the new module.
//!
//! - Commands since the newest flush run on the state of that flush. The active module must
//!   reproduce the hashes of the state, or it is not deterministic.
//! - Commands from before the flush, and recent queries, run on the newest state. So do later commands
//!   if the first part is not possible.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{AnswerDifference, ReplayReport};
use quorate_core::apply::EntryResult;
use quorate_core::entry::{CommandHeader, Entry, Operation, RequestNumbering};
use quorate_core::keys;
use quorate_core::module::{ModuleHash, Trap};
use quorate_core::query;
use quorate_core::records::{Record as _, SessionProfile, SessionProgress, half_hash};
use quorate_core::result::OperationResult;
use quorate_core::state::{Fault, StateView};
use quorate_engine::PayloadKind;
use quorate_gateway::module_queries::{Asker, Queries};
use quorate_protocol::v2::Outcome;
use quorate_protocol::{CreationKey, RequestId, SessionId};
use quorate_raft::NodeFailure;
use quorate_storage::log::EntryKind;
use quorate_trial::{
    Comparison, Difference, PayloadText, TRIAL_INDEX, TrialState as _, is_request,
};

use super::DryRun;
use super::scratch_state::ScratchState;
use crate::modules::error::Error;

/// Time for the commands since the flush, and again for those before it.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(10);
/// Entries from before the flush whose commands are repeated.
const REPEATED_ENTRIES_MAX: u64 = 256;
/// Entries that are searched for these, because a busy relay can write most of the log.
const SEARCHED_ENTRIES_MAX: u64 = 16 * REPEATED_ENTRIES_MAX;
/// Differences in the report. Others are only counted.
const DIFFERENCES_MAX: usize = 20;
/// Answers with new fields in the report.
const EXTENSIONS_MAX: usize = 5;
/// Bytes of a payload in the report.
const DISPLAYED_BYTES_MAX: usize = 256;

impl DryRun<'_> {
    /// Replays the log since the newest flush.
    pub(super) async fn replay_since_flush(&self) -> Result<ReplayReport, Error> {
        let flushed = self.deps.state.flushed();
        let from = flushed.position().map_or(0, |position| position.index + 1);
        let mut report = ReplayReport { from, to: from.saturating_sub(1), ..Default::default() };
        report.stopped_because = self.replay_from(flushed, from, &mut report).await?;
        report.complete = report.stopped_because.is_none() && report.diverged_at.is_none();
        Ok(report)
    }

    /// Returns the index of the first entry that this node has not applied.
    fn applied_end(&self) -> u64 {
        self.deps.state.applied().map_or(0, |position| position.index + 1)
    }

    /// Returns the reason if not all commands were replayed.
    async fn replay_from(
        &self,
        flushed: Arc<dyn StateView>,
        from: u64,
        report: &mut ReplayReport,
    ) -> Result<Option<String>, Error> {
        let end = self.applied_end();
        let active_since = self.candidate.active.as_ref().map_or(0, |active| active.index);
        if active_since >= from {
            let why = "the active module is newer than the last flush";
            return Ok(Some(format!("{why}: it became active at entry {active_since}")));
        }
        if self.deps.skips.newest(u64::MAX).is_some_and(|skipped| skipped >= from) {
            return Ok(Some("operations were skipped since the last flush".to_owned()));
        }
        let comparison = match self.at_flush(flushed).await? {
            Ok(comparison) => comparison,
            Err(why) => return Ok(Some(format!("on the state of the last flush, {why}"))),
        };
        let deadline = self.deps.driver.now() + REPLAY_TIME_MAX;
        let hashes = self.deps.apply_status.hashes();
        let mut next = from;
        while next < end {
            let entries = self.deps.log.read_piece(next..end).await;
            let entries = entries.map_err(|error| Fault::new(error.to_string()))?;
            if entries.is_empty() {
                return Ok(Some(format!("the log was purged up to entry {next}")));
            }
            for entry in entries {
                if self.is_cancelled() {
                    return Err(Error::Busy);
                }
                if self.deps.driver.now() >= deadline {
                    return Ok(Some(format!("it took longer than {REPLAY_TIME_MAX:?}")));
                }
                let index = entry.position.index;
                if entry.kind == EntryKind::Normal {
                    // The copies have different modules, so this would have different effects.
                    if Entry::may_activate_module(&entry.content) {
                        return Ok(Some(format!("a deployment was tried at entry {index}")));
                    }
                    let known = hashes.binary_search_by_key(&index, |(index, _)| *index);
                    let hash = known.ok().and_then(|at| hashes.get(at)).map(|(_, hash)| *hash);
                    if !comparison.replay(index, decode(&entry.content)?, hash, report)? {
                        return Ok(None);
                    }
                }
                report.to = index;
                next = index + 1;
            }
        }
        Ok(None)
    }

    /// Repeats commands from before the flush, and recent queries, on the newest state.
    pub(super) async fn repeat_on(
        &self,
        mut newest: ReplayComparison<'_>,
        report: &mut ReplayReport,
    ) -> Result<(), Error> {
        let deadline = self.deps.driver.now() + REPLAY_TIME_MAX;
        let is_over = || self.deps.driver.now() >= deadline || self.is_cancelled();
        let end = if report.complete { report.from } else { self.applied_end() };
        // A skipped operation would panic again.
        let after_skips = self.deps.skips.newest(u64::MAX).map_or(0, |index| index + 1);
        let oldest = report.from.saturating_sub(SEARCHED_ENTRIES_MAX);
        let oldest = oldest.max(after_skips).max(self.deps.log.bounds().first);
        let mut next = self.start_of_sample(oldest..report.from).await?;
        while next < end && !is_over() {
            let entries = self.deps.log.read_piece(next..end).await;
            let entries = entries.map_err(|error| Fault::new(error.to_string()))?;
            let Some(last) = entries.last() else { break };
            next = last.position.index + 1;
            for entry in entries {
                if entry.kind == EntryKind::Normal && !is_over() {
                    let index = entry.position.index;
                    newest.repeat_commands(index, decode(&entry.content)?, report)?;
                }
            }
        }
        for query in self.deps.queries.recent() {
            if !is_over() {
                newest.compare_query(&query, report);
            }
        }
        Ok(())
    }

    /// Returns the index from which `searched` has [`REPEATED_ENTRIES_MAX`] entries with requests, or else its start.
    async fn start_of_sample(&self, searched: Range<u64>) -> Result<u64, Fault> {
        let (mut end, mut with_requests) = (searched.end, Vec::new());
        while end > searched.start {
            let start = end.saturating_sub(REPEATED_ENTRIES_MAX).max(searched.start);
            let mut next = start;
            while next < end {
                let entries = self.deps.log.read_piece(next..end).await;
                let entries = entries.map_err(|error| Fault::new(error.to_string()))?;
                // The log was purged meanwhile.
                let Some(last) = entries.last() else { return Ok(end) };
                next = last.position.index + 1;
                for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
                    if decode(&entry.content)?.operations.iter().any(is_request) {
                        with_requests.push(entry.position.index);
                    }
                }
            }
            with_requests.sort_unstable();
            if let Some(first) = with_requests.iter().nth_back(REPEATED_ENTRIES_MAX as usize - 1) {
                return Ok(*first);
            }
            end = start;
        }
        Ok(searched.start)
    }
}

fn decode(entry: &[u8]) -> Result<Entry, Fault> {
    Entry::decode(entry).map_err(|error| Fault::new(error.to_string()))
}

/// Two copies of one state: `old` with the active module, `new` with the module that is tried out.
pub(super) struct ReplayComparison<'a> {
    dry_run: &'a DryRun<'a>,
    old: ScratchState,
    new: ScratchState,
    comparison: Comparison,
    /// Log index for the next repeated operation. Modules make ids from it.
    next_index: u64,
}

impl<'a> ReplayComparison<'a> {
    pub(super) fn new(dry_run: &'a DryRun<'a>, new: ScratchState) -> Result<Self, Fault> {
        let old = ScratchState::new(Arc::clone(&new.base));
        let comparison = Comparison::new(&old, &new, dry_run.candidate.hash)?;
        Ok(Self { dry_run, old, new, comparison, next_index: dry_run.applied_end() })
    }

    /// Applies an entry to both copies.
    fn apply(&self, index: u64, entry: &mut Entry) -> Result<[EntryResult; 2], Fault> {
        let was = self.old.apply(&self.dry_run.modules, index, entry, &[])?;
        self.comparison.address(entry);
        Ok([was, self.new.apply(&self.dry_run.modules, index, entry, &[])?])
    }

    /// Replays an entry of the log. `hash` is the hash of the state after this entry, if it is known.
    /// Returns false if the active module did not reproduce it.
    fn replay(
        &self,
        index: u64,
        mut entry: Entry,
        hash: Option<[u8; 32]>,
        report: &mut ReplayReport,
    ) -> Result<bool, Error> {
        let [was, would] = self.apply(index, &mut entry)?;
        if hash.is_some_and(|hash| hash != was.hash) {
            report.diverged_at = Some(index);
            return Ok(false);
        }
        report.compared_hashes += u64::from(hash.is_some());
        report.entries += 1;
        report.fuel_was += was.stats.fuel;
        report.fuel_would += would.stats.fuel;
        report.traps_was += was.stats.traps.len() as u64;
        report.traps_would += would.stats.traps.len() as u64;
        let commands = entry.operations.iter().zip(&was.results).filter(|(operation, result)| {
            is_request(operation) && matches!(result, OperationResult::Responded { .. })
        });
        report.commands += commands.count() as u64;
        for difference in self.comparison.differences(&entry, &was.results, &would.results) {
            self.add_difference(index, &difference, report);
        }
        Ok(true)
    }

    /// Repeats the commands of an earlier entry, each as a new command.
    fn repeat_commands(
        &mut self,
        index: u64,
        entry: Entry,
        report: &mut ReplayReport,
    ) -> Result<(), Error> {
        for (position, operation) in (0..).zip(entry.operations).filter(|(_, it)| is_request(it)) {
            let Some(again) = self.as_new(operation)? else { continue };
            report.repeated += u64::from(!matches!(again, Operation::CreateSession(_)));
            // With time 0, the replicated clock advances by a microsecond.
            let seed = self.dry_run.deps.driver.random();
            let mut entry = Entry { time_us: 0, seed, operations: vec![again] };
            let [was, would] = self.apply(self.next_index, &mut entry)?;
            self.next_index += 1;
            for difference in self.comparison.differences(&entry, &was.results, &would.results) {
                self.add_difference(index, &Difference { position, ..difference }, report);
            }
        }
        Ok(())
    }

    /// Changes a command, so that it is executed again. Returns `None` for other operations, except for the
    /// creation of a session that has ended: its commands may need its client and its capabilities.
    fn as_new(&self, mut operation: Operation) -> Result<Option<Operation>, Fault> {
        Ok(match operation {
            Operation::Command { header: CommandHeader { session, .. }, payload } => {
                let SessionProgress { generation, last_executed, .. } = self.revive(session)?;
                let request = RequestId(last_executed.0.saturating_add(1));
                let header =
                    CommandHeader { session, generation, request, lowest_pending: request };
                Some(Operation::Command { header, payload })
            }
            Operation::KeyedCommand { ref mut header, .. }
            | Operation::UserCommand { ref mut header, .. } => {
                header.session.map(|session| self.revive(session)).transpose()?;
                header.key = half_hash(&self.next_index.to_be_bytes());
                (header.module, header.position) = (self.comparison.replaced, None);
                Some(operation)
            }
            Operation::CreateSession(new) if query::session(&self.old, new.session)?.is_none() => {
                Some(Operation::CreateSession(new))
            }
            _ => None,
        })
    }

    /// Returns the progress of a session. Creates the session in both copies if it has ended.
    fn revive(&self, session: SessionId) -> Result<SessionProgress, Fault> {
        if let Some((_, progress)) = query::session(&self.old, session)? {
            return Ok(progress);
        }
        let progress = SessionProgress::new(RequestNumbering::Consecutive);
        let profile = SessionProfile {
            created_us: 0,
            timeout_ms: self.dry_run.candidate.limits.session_timeout_ms,
            creation_key: CreationKey([0; 16]),
            secret_hash: [0; 32],
            capabilities: BTreeMap::new(),
        };
        for copy in [&self.old, &self.new] {
            copy.write([
                (keys::profile(session), Some(profile.to_bytes().into())),
                (keys::progress(session), Some(progress.to_bytes().into())),
            ]);
            copy.change_meta(|meta| meta.sessions += 1)?;
        }
        Ok(progress)
    }

    fn compare_query(&self, payload: &[u8], report: &mut ReplayReport) {
        // A fault of a dry run must not stop the node, so it goes to another `Failure`.
        let queries =
            Queries::new(Arc::clone(&self.dry_run.deps.engine), Arc::<NodeFailure>::default());
        let [was, would] = [self.old.view(), self.new.view()].map(|view| {
            queries.over(&view, TRIAL_INDEX, 0).answer(None, &Asker::Client(None), payload)
        });
        if [&was, &would].iter().any(|answer| matches!(answer, Outcome::Overloaded { .. })) {
            return;
        }
        report.queries += 1;
        let is_extended = match (&was, &would) {
            _ if was == would => return,
            (Outcome::Success { payload: was }, Outcome::Success { payload: would }) => {
                self.comparison.is_extended(was, would)
            }
            _ => false,
        };
        let (old, new) =
            (self.text_of(self.comparison.replaced), self.text_of(self.comparison.new));
        count_difference(report, is_extended, || AnswerDifference {
            to: old.payload(PayloadKind::Query, payload),
            was: show_answer(&was, &old),
            would: show_answer(&would, &new),
        });
    }

    fn add_difference(&self, index: u64, difference: &Difference<'_>, report: &mut ReplayReport) {
        count_difference(report, difference.is_extended, || AnswerDifference {
            to: format!("{index}:{}", difference.position),
            was: self.text_of(self.comparison.replaced).result(difference.was),
            would: self.text_of(self.comparison.new).result(difference.would),
        });
    }

    fn text_of(&self, module: ModuleHash) -> PayloadText<'_> {
        let (engine, limits) = (&self.dry_run.deps.engine, &self.dry_run.candidate.limits.module);
        PayloadText { engine, module, limits, bytes_max: DISPLAYED_BYTES_MAX }
    }
}

fn show_answer(answer: &Outcome, text: &PayloadText<'_>) -> String {
    match answer {
        Outcome::Success { payload } => text.payload(PayloadKind::Answer, payload),
        Outcome::ApplicationError { code, payload } => {
            format!("error {code}: {}", text.payload(PayloadKind::ApplicationError, payload))
        }
        Outcome::Trapped { code } => {
            format!("trapped: {}", Trap::from_code(*code).map_or("unknown", Trap::slug))
        }
        other => format!("{other:?}").chars().take(DISPLAYED_BYTES_MAX).collect(),
    }
}

/// Counts a difference, and shows it if it is among the first.
fn count_difference(
    report: &mut ReplayReport,
    is_extended: bool,
    show: impl FnOnce() -> AnswerDifference,
) {
    let (count, shown, shown_max) = if is_extended {
        (&mut report.extended, &mut report.extensions, EXTENSIONS_MAX)
    } else {
        (&mut report.differing, &mut report.differences, DIFFERENCES_MAX)
    };
    *count += 1;
    if shown.len() < shown_max {
        shown.push(show());
    }
}
