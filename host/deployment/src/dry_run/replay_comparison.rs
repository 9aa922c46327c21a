//! Shows whether a new module would answer differently from the active one. A *dry run* does this before a deployment:
//! it runs recent commands and queries with both modules, on copies of the state, and reports the differences.
//!
//! Past entries are used in two ways. An entry is *replayed* on the state that it first ran on, exactly as it was. A
//! command is *repeated* on the newest state, as if its client sent it again.
//!
//! `was` always names a result of the active module, and `would` one of the new module.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_admin_api::{AnswerDifference, ReplayReport};
use quorate_core::apply::{EntryResult, Output, Skip, apply_skipping};
use quorate_core::context::OperationId;
use quorate_core::entry::{CommandHeader, Entry, Operation, RequestNumbering};
use quorate_core::module::{MALFORMED_PAYLOAD, ModuleHash, PayloadKind, Trap};
use quorate_core::records::{Record as _, SessionProfile, SessionProgress, half_hash};
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::Fault;
use quorate_core::{keys, query};
use quorate_gateway::module_queries::{Asker, Queries, QueryRequest};
use quorate_protocol::v2::Outcome;
use quorate_protocol::{CreationKey, RequestId, SessionId};
use quorate_raft::NodeFailure;
use quorate_upgrade::{TRIAL_INDEX, TrialState as _};

use super::future_events::{self, FutureEvent};
use crate::check::candidate::CompiledCandidate;
use crate::check::scratch_state::ScratchState;
use crate::dry_run::answers::{
    Comparison, Difference, DifferenceKind, EntryComparison, PayloadText, is_event, is_request,
    unpaused_operations,
};
use crate::error::Error;

/// Maximum number of differing answers that the report shows. Further ones are only counted.
const DIFFERENCES_MAX: usize = 20;
/// Maximum number of answers with new fields that the report shows, and of fixed traps.
const EXAMPLES_MAX: usize = 5;
/// Bytes of a payload that the report shows.
const DISPLAYED_BYTES_MAX: usize = 256;

/// Two copies of one state: `old` with the active module, and `new` with the module that is tried out.
pub(super) struct ReplayComparison<'a> {
    compiled: &'a CompiledCandidate<'a>,
    old: ScratchState,
    new: ScratchState,
    /// Continues the real history once `old` lacks a dropped call, so that the hashes can still be compared.
    original: Option<ScratchState>,
    /// Compares the results of both modules. Its field `replaced` is the hash of the active module.
    comparison: Comparison,
    /// The log index that the next repeated command gets. Modules derive ids from it.
    next_index: u64,
}

/// The results of one entry in both copies.
struct BothResults {
    was: EntryResult,
    would: EntryResult,
}

impl<'a> ReplayComparison<'a> {
    /// `new` is a copy of the state to which the code of the new module was added. A copy is a read-only `base` plus
    /// writes in memory, so the same base alone gives the copy for the active module.
    pub(super) fn new(
        compiled: &'a CompiledCandidate<'a>,
        new: ScratchState,
    ) -> Result<Self, Fault> {
        let old = ScratchState::new(Arc::clone(&new.base));
        let comparison = Comparison::new(&old, &new, compiled.candidate.hash)?;
        let next_index = compiled.applied_end();
        Ok(Self { compiled, old, new, original: None, comparison, next_index })
    }

    /// Applies `entry` with both modules, but does not store the writes.
    fn run_both(&self, index: u64, entry: &Entry, skips: &[Skip]) -> Result<BothResults, Fault> {
        let modules = &*self.compiled.modules;
        let run = |copy: &ScratchState, entry: &Entry| {
            apply_skipping(&copy.view(), modules, index, &entry.encode(), skips, None)
        };
        // A command with an idempotency key names a module, and is refused if a different module is active. So
        // `address` rewrites such commands to name the new module.
        let mut addressed = entry.clone();
        self.comparison.address(&mut addressed);
        Ok(BothResults { was: run(&self.old, entry)?, would: run(&self.new, &addressed)? })
    }

    fn store(&self, results: BothResults) {
        self.old.write(results.was.writes);
        self.new.write(results.would.writes);
    }

    /// Reports the differences in `results`, which come from [`Self::run_both`]. Then stores the writes of all calls
    /// that are not dropped. `name` describes the operation at a position.
    fn compare_and_store(
        &self,
        entry: &Entry,
        mut results: BothResults,
        name: impl Fn(u32) -> String,
        report: &mut ReplayReport,
    ) -> Result<(), Fault> {
        let mut rounds = EntryComparison::new(&[]);
        loop {
            let differences = self.comparison.differences(entry, &results.was, &results.would);
            for difference in rounds.select(differences) {
                self.report_difference(&name(difference.position), &difference, report);
            }
            if rounds.is_complete() {
                self.store(results);
                return Ok(());
            }
            results = self.run_both(results.was.index, entry, &rounds.skips())?;
        }
    }

    /// Replays an entry of the log. `recorded_hash` is the hash that the node's state had after this entry, if it is
    /// known. Sets `report.diverged_at` if the active module does not reproduce that hash.
    pub(super) fn replay(
        &mut self,
        index: u64,
        entry: &Entry,
        recorded_hash: Option<[u8; 32]>,
        report: &mut ReplayReport,
    ) -> Result<(), Error> {
        let results = self.run_both(index, entry, &[])?;
        let BothResults { was, would } = &results;
        let drops_a_call = self
            .comparison
            .differences(entry, was, would)
            .any(|found| found.kind.has_one_failure());
        if drops_a_call && self.original.is_none() {
            let shared = self.old.view();
            self.old = ScratchState::new(Arc::clone(&shared));
            self.original = Some(ScratchState::new(shared));
        }
        let hash = match &self.original {
            Some(original) => original.apply(&*self.compiled.modules, index, entry, &[])?.hash,
            None => was.hash,
        };
        if let Some(recorded_hash) = recorded_hash {
            if recorded_hash != hash {
                report.diverged_at = Some(index);
                return Ok(());
            }
            report.compared_hashes += 1;
        }
        count_replayed(entry, was, would, report);
        Ok(self.compare_and_store(
            entry,
            results,
            |position| format!("{index}:{position}"),
            report,
        )?)
    }

    /// Repeats an earlier command or event of a session. The operation runs as a new one, in an entry of its own.
    pub(super) fn repeat(
        &mut self,
        OperationId { index, position }: OperationId,
        operation: Operation,
        report: &mut ReplayReport,
    ) -> Result<(), Fault> {
        if !is_request(&operation) && !is_event(&operation) {
            return Ok(());
        }
        let Some(repeated) = self.as_new_operation(operation)? else { return Ok(()) };
        let is_command = is_request(&repeated) && !matches!(repeated, Operation::CreateSession(_));
        let entry = self.new_entry(repeated);
        if is_command && self.calls_withdrawn_function(index, &entry)? {
            return Ok(());
        }
        report.repeated += u64::from(is_command);
        self.compare_new_entry(&format!("{index}:{position}"), &entry, report)
    }

    pub(super) fn future_events(&self) -> Result<Vec<FutureEvent>, Fault> {
        future_events::sample(&self.old)
    }

    /// Returns a sample of the timers that only the new module has set, as for a changed schedule.
    pub(super) fn new_timers(&self) -> Result<Vec<FutureEvent>, Fault> {
        let old = future_events::timers(&self.old)?;
        let mut new = future_events::timers(&self.new)?;
        new.retain(|timer| !old.contains(timer));
        Ok(new)
    }

    /// Reports only a failure, because the active module has nothing to compare with.
    pub(super) fn try_new_timer(
        &mut self,
        timer: FutureEvent,
        report: &mut ReplayReport,
    ) -> Result<(), Fault> {
        let entry = self.new_entry(timer.operation);
        let results = self.run_both(self.next_index, &entry, &[])?;
        self.next_index += 1;
        for difference in self.comparison.differences(&entry, &results.was, &results.would) {
            if difference.would.outputs.iter().any(|output| matches!(output, Output::HookFailed(_)))
            {
                self.report_difference(&timer.description, &difference, report);
            }
        }
        self.store(results);
        Ok(())
    }

    pub(super) fn compare_future_event(
        &mut self,
        event: FutureEvent,
        report: &mut ReplayReport,
    ) -> Result<(), Fault> {
        let entry = self.new_entry(event.operation);
        self.compare_new_entry(&event.description, &entry, report)
    }

    /// Reports the sessions that the activation has ended. Call this before any operation is repeated.
    pub(super) fn report_ended_sessions(&self, report: &mut ReplayReport) -> Result<(), Fault> {
        for (session, _) in query::session_summaries(&self.old)? {
            if query::session(&self.new, session)?.is_none() {
                add_difference(report, DifferenceKind::Content, || AnswerDifference {
                    to: format!("session {session}"),
                    was: "open".to_owned(),
                    would: "closed by the deployment".to_owned(),
                });
            }
        }
        Ok(())
    }

    fn new_entry(&self, operation: Operation) -> Entry {
        // The replicated clock never goes back, so an entry with the time 0 only advances it by a microsecond.
        let time_us = match operation {
            Operation::FireTimer { due_us, .. } => due_us,
            _ => 0,
        };
        Entry { time_us, seed: self.compiled.deps.driver.random(), operations: vec![operation] }
    }

    /// Runs an entry that the log does not have. `name` stands for its operation in the report.
    fn compare_new_entry(
        &mut self,
        name: &str,
        entry: &Entry,
        report: &mut ReplayReport,
    ) -> Result<(), Fault> {
        let results = self.run_both(self.next_index, entry, &[])?;
        self.next_index += 1;
        report.events += count_events(entry, &results.was);
        self.compare_and_store(entry, results, |_| name.to_owned(), report)
    }

    /// Returns true if a command from the entry `index` was sent to an earlier module, and the active module cannot
    /// decode it. That is usual after a rollback, and it is no difference if the new module has the function again.
    fn calls_withdrawn_function(&self, index: u64, repeated: &Entry) -> Result<bool, Fault> {
        if index >= self.compiled.active_since() {
            return Ok(false);
        }
        // Use a third copy, because `old` and `new` must get the same commands.
        let copy = ScratchState::new(self.old.view());
        let applied = copy.apply(&*self.compiled.modules, self.next_index, repeated, &[])?;
        let [OperationResult::Responded { response, .. }] = &applied.results[..] else {
            return Ok(false);
        };
        Ok(matches!(response, Response::ApplicationError { code: MALFORMED_PAYLOAD, .. }))
    }

    /// Gives a command a new number or idempotency key. Otherwise the state machine would recognise it as a retry, and
    /// not execute it. Returns `None` for an operation that is not repeated.
    fn as_new_operation(&self, mut operation: Operation) -> Result<Option<Operation>, Fault> {
        Ok(match operation {
            Operation::Command { header: CommandHeader { session, .. }, payload } => {
                let SessionProgress { generation, last_executed, .. } =
                    self.ensure_session(session)?;
                // Make it the session's next command, with no earlier one pending.
                let request = RequestId(last_executed.0.saturating_add(1));
                let header =
                    CommandHeader { session, generation, request, lowest_pending: request };
                Some(Operation::Command { header, payload })
            }
            Operation::KeyedCommand { ref mut header, .. }
            | Operation::UserCommand { ref mut header, .. } => {
                if let Some(session) = header.session {
                    self.ensure_session(session)?;
                }
                // No two repeated commands have the same index, so their keys differ too.
                header.key = half_hash(&self.next_index.to_be_bytes());
                // The command may be older than the active module, which would then refuse it.
                header.module = self.comparison.replaced;
                // Drop the command's number in its sequence or chain, so that it need not follow an earlier command.
                header.position = None;
                header.link = None;
                Some(operation)
            }
            // A session that has ended is created again, because its commands may need its client and capabilities.
            Operation::CreateSession(new) if query::session(&self.old, new.session)?.is_none() => {
                Some(Operation::CreateSession(new))
            }
            Operation::CloseSession { session, ref mut generation }
            | Operation::ExpireSession { session, ref mut generation } => {
                let Some((_, progress)) = query::session(&self.old, session)? else {
                    return Ok(None);
                };
                *generation = progress.generation;
                Some(operation)
            }
            Operation::Acknowledge { session, .. } => {
                query::session(&self.old, session)?.map(|(_, progress)| Operation::Acknowledge {
                    session,
                    generation: progress.generation,
                    up_to: progress.last_request,
                })
            }
            _ => None,
        })
    }

    /// Returns the progress of a session. If the session has ended, creates an empty one with its id in both copies.
    fn ensure_session(&self, session: SessionId) -> Result<SessionProgress, Fault> {
        if let Some((_, progress)) = query::session(&self.old, session)? {
            return Ok(progress);
        }
        let progress = SessionProgress::new(RequestNumbering::Consecutive);
        let profile = SessionProfile {
            created_us: 0,
            timeout_ms: self.compiled.candidate.limits.session_timeout_ms,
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

    /// Runs a query on both copies, and reports a different answer.
    pub(super) fn compare_query(&self, payload: &[u8], report: &mut ReplayReport) {
        // A fault in a dry run must not stop the node, so these queries get a `NodeFailure` of their own.
        let queries =
            Queries::new(Arc::clone(&self.compiled.deps.engine), Arc::<NodeFailure>::default());
        let answer_on = |state: &ScratchState| {
            let view = state.view();
            // `TRIAL_INDEX` is a log index that no real entry has, and the time 0 stands for that of the last entry.
            // The query has no session, and its client has no name.
            queries.over(&view, TRIAL_INDEX, 0).answer(
                QueryRequest::default(),
                &Asker::Client(None),
                payload,
            )
        };
        let was = answer_on(&self.old);
        // The active module lacks this query, for example after a rollback. The new module may add it.
        if matches!(was, Outcome::ApplicationError { code: MALFORMED_PAYLOAD, .. }) {
            return;
        }
        let would = answer_on(&self.new);
        let is_overloaded = |answer: &Outcome| matches!(answer, Outcome::Overloaded { .. });
        // This outcome depends on the load of the node, and says nothing about the modules.
        if is_overloaded(&was) || is_overloaded(&would) {
            report.left_out = Some("the node was too busy to repeat a query".to_owned());
            return;
        }
        report.queries += 1;
        if was == would {
            return;
        }
        let kind = match (&was, &would) {
            (Outcome::Success { payload: was }, Outcome::Success { payload: would })
                if self.comparison.is_extended(was, would) =>
            {
                DifferenceKind::NewFields
            }
            (Outcome::Trapped { .. }, Outcome::Success { .. }) => DifferenceKind::FixedTrap,
            _ => DifferenceKind::Content,
        };
        let old_text = self.payload_text(self.comparison.replaced);
        let new_text = self.payload_text(self.comparison.new);
        add_difference(report, kind, || AnswerDifference {
            to: old_text.payload(PayloadKind::Query, payload),
            was: show_answer(&was, &old_text),
            would: show_answer(&would, &new_text),
        });
    }

    fn report_difference(
        &self,
        name: &str,
        difference: &Difference<'_>,
        report: &mut ReplayReport,
    ) {
        add_difference(report, difference.kind, || AnswerDifference {
            to: name.to_owned(),
            was: self.payload_text(self.comparison.replaced).observation(&difference.was),
            would: self.payload_text(self.comparison.new).observation(&difference.would),
        });
    }

    /// Returns a printer that lets `module` convert its payloads to text.
    fn payload_text(&self, module: ModuleHash) -> PayloadText<'_> {
        let engine = &self.compiled.deps.engine;
        let limits = &self.compiled.candidate.limits.module;
        PayloadText { engine, module, limits, bytes_max: DISPLAYED_BYTES_MAX }
    }
}

/// Adds a replayed entry, with its fuel, traps and answered commands, to the totals of the report.
fn count_replayed(
    entry: &Entry,
    was: &EntryResult,
    would: &EntryResult,
    report: &mut ReplayReport,
) {
    report.entries += 1;
    report.events += count_events(entry, was);
    report.fuel_was += was.stats.fuel;
    report.fuel_would += would.stats.fuel;
    report.traps_was += was.stats.traps.len() as u64;
    report.traps_would += would.stats.traps.len() as u64;
    for (position, operation) in unpaused_operations(entry) {
        let result = &was.results[position as usize];
        if is_request(operation) && matches!(result, OperationResult::Responded { .. }) {
            report.commands += 1;
        }
    }
}

fn count_events(entry: &Entry, was: &EntryResult) -> u64 {
    let results = entry.operations.iter().zip(&was.results);
    let events = results.filter(|(operation, _)| is_event(operation));
    events.filter(|(_, result)| !matches!(result, OperationResult::Refused(_))).count() as u64
}

fn show_answer(answer: &Outcome, text: &PayloadText<'_>) -> String {
    match answer {
        Outcome::Success { payload } => text.payload(PayloadKind::Answer, payload),
        Outcome::ApplicationError { code, payload } => {
            format!("error {code}: {}", text.payload(PayloadKind::Error, payload))
        }
        Outcome::Trapped { code } => {
            format!("trapped: {}", Trap::from_code(*code).map_or("unknown", Trap::slug))
        }
        other => format!("{other:?}").chars().take(DISPLAYED_BYTES_MAX).collect(),
    }
}

/// Counts a difference, and describes it if the report's list for its kind has room.
fn add_difference(
    report: &mut ReplayReport,
    kind: DifferenceKind,
    describe: impl FnOnce() -> AnswerDifference,
) {
    let (shown, shown_max) = match kind {
        DifferenceKind::NewFields => {
            report.extended += 1;
            (&mut report.extensions, EXAMPLES_MAX)
        }
        DifferenceKind::FixedTrap => {
            report.differing += 1;
            report.fixed += 1;
            (&mut report.fixes, EXAMPLES_MAX)
        }
        DifferenceKind::Content | DifferenceKind::NewSuccess | DifferenceKind::NewFailure => {
            report.differing += 1;
            (&mut report.differences, DIFFERENCES_MAX)
        }
    };
    if shown.len() < shown_max {
        shown.push(describe());
    }
}
