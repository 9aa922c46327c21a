//! Checks before an activation that the new module would lose no data, while commands keep changing that data.
//!
//! For example, an operator deploys a new module to a busy cluster with a million rows. Commands cannot wait while all
//! rows are read, so the check works in these steps, on a thread of its own:
//!
//! 1. The *full pass* tries the activation on a copy of the state (the *trial*), and checks the rows there.
//!    The operator sees its findings, the *verdict*. If an index differs, a second trial measures its rebuild.
//! 2. The check waits until the leader wants to propose the real activation.
//! 3. Commands have changed perhaps 5,000 keys meanwhile. A *round* checks only these. The next round checks the 100
//!    keys that have changed during the first one, so the rounds get shorter.
//! 4. During the last round, the gateway holds back all proposals. The check passes this *hold* on to the activation,
//!    which is proposed first. So the new module gets exactly the data that was checked.
//!
//! If a round has an objection that the request does not accept, the activation is refused. If it finds something that
//! concerns the other rows too, the check goes back to step 1. [`Recheck`] has the cases in which steps 3 and 4 cannot
//! work key by key.

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{CheckStage, DataCheckReport, ExpectedPause};
use quorate_core::records::{Migration, NotActivated};
use quorate_core::result::Response;
use quorate_core::state::{Order, StateView, Visit};
use quorate_core::{keys, query};
use quorate_gateway::{ProposalHold, ProposalRefused};
use quorate_upgrade::{Activation, Rebuild, Reversed, Scope, WrittenCollections, background};
use tokio::task::yield_now;

use super::candidate::{Candidate, CompiledCandidate, Watcher};
use super::check_task::CheckTask;
use super::data_check::CheckedData;
use super::history::PastData;
use super::scratch_state::ScratchState;
use crate::activation::{Permit, hook};
use crate::manager::ManagerDeps;
use crate::verdict::DataVerdict;
use crate::{ActivationFailure, Error, FailedActivation, Terms};

/// The check fails after this many full passes.
const FULL_PASSES_MAX: u32 = 10;
/// The check tries to catch up with the commands in this many rounds.
const ROUNDS_MAX: u32 = 10;
/// After a round that took at most this long, the next one is the last: commands wait while it runs.
const SHORT_ROUND: Duration = Duration::from_millis(100);
/// After a round with at most this many changed keys, the next one is also the last.
const SMALL_ROUND_KEYS: usize = 200;
/// The longest round for which commands are made to wait. If the rounds stay longer, the check fails.
const LONGEST_LAST_ROUND: Duration = Duration::from_secs(1);
/// The last round repeats a whole migration only if the module has at most this many keys, and if the trial took at
/// most [`LONGEST_LAST_ROUND`].
const SMALL_DATA_KEYS: u64 = 1000;
/// Interval at which a waiting check looks whether it can go on.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a full pass, which the rounds keep up to date.
struct FullPass {
    verdict: DataVerdict,
    recheck: Recheck,
    /// The newest state that is checked.
    checked: Arc<PastData>,
    written: WrittenCollections,
    rebuild: Rebuild,
    reversed: Reversed,
}

/// Says how a round covers the writes that came after the full pass.
#[derive(Debug)]
enum Recheck {
    /// The activation leaves the rows as they are, so each changed row can be checked alone.
    ChangedKeys,
    /// The activation has a migration, which may read any key. The data is small enough to try it all again.
    Everything,
    /// The migration is too long to try again. The rounds try it only on the changed rows.
    Unmigrated,
    /// The operator must accept that the module cannot check its data. So there are no rounds and no hold.
    Nothing,
}

/// The result of a round.
enum Round {
    Passed {
        changed_keys: usize,
    },
    /// The round has found something that concerns all rows, or the changed keys are not known.
    NeedsFullPass,
}

/// The result of the activation on a copy of the state.
enum Trial {
    Succeeded(TriedCopy),
    Failed { why: NotActivated },
}

/// A copy of the state in which the new module is active.
struct TriedCopy {
    state: ScratchState,
    written: WrittenCollections,
    pause: ExpectedPause,
}

pub(super) struct FullCheck<'a> {
    deps: &'a ManagerDeps,
    task: &'a CheckTask,
    watcher: Arc<TaskWatcher>,
}

/// Shows the progress of a check in its task, and stops the check once it is no longer wanted.
struct TaskWatcher {
    deps: Arc<ManagerDeps>,
    task: Arc<CheckTask>,
    /// The disk was not low on space when the check started.
    disk_had_room: bool,
}

impl Watcher for TaskWatcher {
    fn should_continue(&self, progress: u64) -> bool {
        self.task.add_progress(progress);
        // The check itself can fill the disk: freed pages are not reused while the trial of a migration holds its view.
        let has_filled_disk = self.disk_had_room && self.deps.reserve.is_low();
        !has_filled_disk
            && self.task.is_wanted(self.deps.driver.now())
            && self.deps.gateway.is_serving()
    }

    fn begin_stage(&self, stage: CheckStage, total: u64) {
        self.task.begin_stage(stage, Some(total));
    }
}

impl<'a> FullCheck<'a> {
    /// Runs steps 1 to 4, and publishes each verdict in `task`.
    pub(super) async fn run(
        deps: &'a Arc<ManagerDeps>,
        task: &'a Arc<CheckTask>,
        candidate: &Candidate,
    ) -> Result<Permit, Error> {
        let watcher = Arc::new(TaskWatcher {
            deps: Arc::clone(deps),
            task: Arc::clone(task),
            disk_had_room: !deps.reserve.is_low(),
        });
        let compiled = CompiledCandidate::new(deps, candidate, watcher.clone()).await?;
        let check = Self { deps, task, watcher };
        let mut rebuild = Rebuild::NONE;
        let mut reversed = Reversed::new();
        for _ in 0..FULL_PASSES_MAX {
            let mut pass = check.full_pass(&compiled, rebuild, &reversed).await?;
            task.publish(pass.verdict.clone());
            let terms = check.wait_for_activation().await?;
            task.changes.require_consent(&pass.verdict, &terms)?;
            if matches!(pass.recheck, Recheck::Nothing) {
                return Ok(Permit::UNCHECKED);
            }
            if let Some(hold) = check.check_later_writes(&compiled, &mut pass, &terms).await? {
                task.publish(pass.verdict.clone());
                let warnings =
                    pass.verdict.report.map(|report| report.remarks()).unwrap_or_default();
                let verification = pass.verdict.verification;
                return Ok(Permit {
                    hold: Some(hold),
                    rebuild: pass.rebuild,
                    warnings,
                    verification,
                });
            }
            rebuild = pass.rebuild;
            reversed = pass.reversed;
        }
        Err(Error::CheckUnfinished("commands keep changing what it has checked"))
    }

    /// Adds values, rows or steps to the progress that operators see. Fails if the check should stop.
    fn report_progress(&self, count: u64) -> Result<(), Error> {
        if self.watcher.should_continue(count) { Ok(()) } else { Err(Error::Busy) }
    }

    /// Fails if the check should stop.
    fn require_wanted(&self) -> Result<(), Error> {
        self.report_progress(0)
    }

    /// Step 1: tries the activation on a copy of the newest state, and checks the data of that copy. `rebuild` has the
    /// indexes that are already known to differ, and `reversed` the collections that are known to need the way back.
    async fn full_pass(
        &self,
        compiled: &CompiledCandidate<'_>,
        rebuild: Rebuild,
        reversed: &Reversed,
    ) -> Result<FullPass, Error> {
        loop {
            let checked = self.deps.history.remember();
            let has_work = has_background_work(&*checked)?;
            let why = match self.try_activation(compiled, checked.clone(), &rebuild).await? {
                Trial::Succeeded(copy) => {
                    let steps = copy.pause.steps;
                    // This drops the copy, whose file the next copies need.
                    let pass = self.check_copy(compiled, checked, copy, rebuild, reversed).await?;
                    self.compare_step_lengths(compiled, steps)?;
                    return Ok(pass);
                }
                Trial::Failed { why } => why,
            };
            // The active module is still converting rows or filling indexes, which is its *background work*. The new
            // module refuses to begin before that has ended. Wait, and try again.
            if has_work && background::is_too_early(&why) {
                drop(checked);
                self.wait_for_background_work(compiled).await?;
                continue;
            }
            let refusal = refusal(compiled, &why);
            return Err(self.trapping_row(compiled, &why)?.map_or(refusal, Error::NotActivated));
        }
    }

    /// Refuses a migration whose result depends on where its steps end. Its trial has taken `steps`.
    fn compare_step_lengths(
        &self,
        compiled: &CompiledCandidate<'_>,
        steps: u32,
    ) -> Result<(), Error> {
        let make_room = |copy: &ScratchState| self.move_to_disk_if_large(copy);
        match compiled.compare_step_lengths(steps, make_room)? {
            Some(why) => Err(refusal(compiled, &why)),
            None => Ok(()),
        }
    }

    /// Searches for the row at which the filling of an index has trapped. With a migration, the rows may be unreadable
    /// for another reason.
    fn trapping_row(
        &self,
        compiled: &CompiledCandidate<'_>,
        why: &NotActivated,
    ) -> Result<Option<ActivationFailure>, Error> {
        let (NotActivated::Failed(Response::Trapped(_)), Some(active)) =
            (why, &compiled.candidate.active)
        else {
            return Ok(None);
        };
        let copy = ScratchState::new(self.deps.state.view());
        let manifest = query::load_module(&copy, &*compiled.modules, compiled.candidate.hash)?;
        if manifest.state_version != active.manifest.state_version {
            return Ok(None);
        }
        let written = WrittenCollections::default();
        let data = CheckedData {
            copy: &copy,
            written: &written,
            scope: Scope::Deployment,
            rebuild: &Rebuild::Unproven,
            reversed: &Reversed::new(),
        };
        let unreadable = compiled.check_data(data)?.and_then(|findings| findings.unreadable);
        Ok(unreadable.map(|row| ActivationFailure {
            code: why.slug(),
            message: format!("it cannot fill its indexes: {}", row.error),
        }))
    }

    /// Runs the activation on a copy of `view`, up to the step after which commands would run again.
    async fn try_activation(
        &self,
        compiled: &CompiledCandidate<'_>,
        view: Arc<dyn StateView>,
        rebuild: &Rebuild,
    ) -> Result<Trial, Error> {
        self.task.begin_stage(CheckStage::Trying, None);
        let operation = compiled.operation(&view, rebuild)?;
        let copy = compiled.copy_with_module(view);
        let started_at = self.deps.driver.now();
        let mut activation = Activation::new(&copy, operation)?;
        loop {
            let has_next_step = activation.step(&*compiled.modules, self.deps.driver.random())?;
            let has_ended = !has_next_step || activation.failure.is_some();
            if has_ended || !commands_must_wait(&copy)? {
                break;
            }
            self.report_progress(1)?;
            self.move_to_disk_if_large(&copy)?;
            yield_now().await;
        }
        let Activation { steps, failure, is_refused, written, .. } = activation;
        // The state machine refuses an activation while it migrates the data to a different module.
        if is_refused {
            return Err(Error::Migrating);
        }
        let took = self.deps.driver.now().saturating_duration_since(started_at);
        let pause = ExpectedPause { milliseconds: took.as_millis() as u64, steps };
        Ok(match failure {
            Some(why) => Trial::Failed { why },
            None => Trial::Succeeded(TriedCopy { state: copy, written, pause }),
        })
    }

    /// Moves the writes of a large trial from memory to the disk.
    fn move_to_disk_if_large(&self, copy: &ScratchState) -> Result<(), Error> {
        if !copy.is_large() {
            return Ok(());
        }
        if self.deps.reserve.is_low() {
            let reason = "the disk has no room for the trial of the migration";
            return Err(Error::CheckUnfinished(reason));
        }
        Ok(copy.move_to_disk(&self.deps.disk)?)
    }

    /// Waits until the background work of each table has ended, or is stuck at a row.
    async fn wait_for_background_work(
        &self,
        compiled: &CompiledCandidate<'_>,
    ) -> Result<(), Error> {
        loop {
            let view: Arc<dyn StateView> = self.deps.state.view();
            if !has_background_work(&*view)? {
                return Ok(());
            }
            self.report_background_work(compiled, view)?;
            self.deps.driver.sleep(IDLE_INTERVAL).await;
        }
    }

    /// Shows operators how far the background work has come in `view`. Fails if the check should stop.
    fn report_background_work(
        &self,
        compiled: &CompiledCandidate<'_>,
        view: Arc<dyn StateView>,
    ) -> Result<(), Error> {
        let tables = background::activities(&view, &*compiled.modules)?;
        drop(view);
        let mut rows_done = 0;
        let mut totals: Vec<Option<u64>> = Vec::new();
        for work in tables.iter().flat_map(|table| &table.work) {
            if !work.failing {
                rows_done += work.done;
                totals.push(work.known_total());
            }
        }
        // The sum is unknown if the total of any table is.
        let rows_total: Option<u64> = totals.into_iter().sum();
        // Beginning the stage again resets its progress to 0, so adding `rows_done` sets it to that number.
        self.task.begin_stage(CheckStage::Waiting, rows_total);
        self.report_progress(rows_done)
    }

    /// Checks the data of a copy of `checked`, whose trial has rebuilt the indexes in `rebuild`.
    async fn check_copy(
        &self,
        compiled: &CompiledCandidate<'_>,
        checked: Arc<PastData>,
        copy: TriedCopy,
        rebuild: Rebuild,
        reversed: &Reversed,
    ) -> Result<FullPass, Error> {
        let TriedCopy { state, written, mut pause } = copy;
        checked.release_view();
        let accepted = self.deps.history.accepted_by(compiled.candidate.hash);
        let changes = accepted.as_ref().and_then(|accepted| accepted.data.changes());
        let scope = match (accepted, &changes) {
            (Some(accepted), Some(since)) => {
                Scope::Rollback { since, had_background_work: accepted.had_background_work }
            }
            _ => Scope::Deployment,
        };
        let data =
            CheckedData { copy: &state, written: &written, scope, rebuild: &rebuild, reversed };
        let is_small = is_small(&state)?;
        if !is_small {
            let objections = compiled.with_check(data, |check| check.compare_types())?;
            let report = Some(DataCheckReport::default());
            self.task.publish_early(DataVerdict {
                report,
                objections,
                pause,
                ..DataVerdict::default()
            });
        }
        let Some(findings) = compiled.check_data(data)? else {
            let verdict = compiled.data_verdict(None, &*checked, pause)?;
            // Without an objection there is no data, but a command can write some before the activation.
            let recheck =
                if verdict.objections.is_empty() { Recheck::Everything } else { Recheck::Nothing };
            return Ok(FullPass {
                verdict,
                recheck,
                checked,
                written,
                rebuild: Rebuild::Unproven,
                reversed: Reversed::new(),
            });
        };
        // Only one copy at a time can move to the disk.
        drop(state);
        if findings.needs_new_trial && findings.unreadable.is_none() {
            pause = match self
                .try_activation(compiled, self.deps.state.view(), &findings.rebuild)
                .await?
            {
                Trial::Succeeded(copy) => copy.pause,
                Trial::Failed { why } => return Err(refusal(compiled, &why)),
            };
        }

        let verdict = compiled.data_verdict(Some(&findings), &*checked, pause)?;
        let recheck = if !findings.comparison.migrates {
            Recheck::ChangedKeys
        } else if is_small && Duration::from_millis(pause.milliseconds) <= LONGEST_LAST_ROUND {
            Recheck::Everything
        } else {
            Recheck::Unmigrated
        };
        let reversed = reversed | &findings.comparison.reversed;
        Ok(FullPass { verdict, recheck, checked, written, rebuild: findings.rebuild, reversed })
    }

    /// Step 2: waits until an activation asks for the permission to be proposed, and returns its terms.
    async fn wait_for_activation(&self) -> Result<Terms, Error> {
        loop {
            if let Some(terms) = self.task.waiting_activation() {
                return Ok(terms);
            }
            self.require_wanted()?;
            tokio::select! {
                biased;
                () = self.task.activation_wanted.notified() => {}
                () = self.deps.driver.sleep(IDLE_INTERVAL) => {}
            }
        }
    }

    /// Steps 3 and 4. Returns the hold under which the last round has passed, or `None` if a full pass is needed.
    async fn check_later_writes(
        &self,
        compiled: &CompiledCandidate<'_>,
        pass: &mut FullPass,
        terms: &Terms,
    ) -> Result<Option<ProposalHold>, Error> {
        // Only a check of single keys gets shorter from round to round. The other kinds have just the last round.
        if matches!(pass.recheck, Recheck::ChangedKeys | Recheck::Unmigrated) {
            let has_caught_up = self.catch_up(compiled, pass, terms).await?;
            if !has_caught_up {
                return Ok(None);
            }
        }
        let hold = self.deps.gateway.hold().await.map_err(|refused| match refused {
            ProposalRefused::NotLeader => self.deps.consensus.not_leader().into(),
            _ => Error::Busy,
        })?;
        match self.round(compiled, pass, terms).await? {
            Round::Passed { .. } => Ok(Some(hold)),
            Round::NeedsFullPass => Ok(None),
        }
    }

    /// Step 3: runs rounds until one is so short that commands can wait for the next. Returns false if a round does
    /// not pass.
    async fn catch_up(
        &self,
        compiled: &CompiledCandidate<'_>,
        pass: &mut FullPass,
        terms: &Terms,
    ) -> Result<bool, Error> {
        let mut took = Duration::ZERO;
        let mut counted_rounds = 0;
        while counted_rounds < ROUNDS_MAX {
            let started_at = self.deps.driver.now();
            let Round::Passed { changed_keys } = self.round(compiled, pass, terms).await? else {
                return Ok(false);
            };
            took = self.deps.driver.now().saturating_duration_since(started_at);
            if took <= SHORT_ROUND
                || (changed_keys <= SMALL_ROUND_KEYS && took <= LONGEST_LAST_ROUND)
            {
                return Ok(true);
            }
            // Background work may write faster than the check reads, but it ends. So those rounds do not count.
            if !has_background_work(&*self.deps.state.view())? {
                counted_rounds += 1;
            }
        }
        if took > LONGEST_LAST_ROUND {
            return Err(Error::CheckUnfinished("commands write faster than it reads"));
        }
        // The rounds have not become short, but commands can still wait for one of this length.
        Ok(true)
    }

    /// Checks the writes since the previous round, or since the start of the full pass.
    async fn round(
        &self,
        compiled: &CompiledCandidate<'_>,
        pass: &mut FullPass,
        terms: &Terms,
    ) -> Result<Round, Error> {
        if !matches!(pass.recheck, Recheck::Everything) {
            return self.check_changed_keys(compiled, pass, terms);
        }
        let has_passed = self.repeat_trial(compiled, pass, terms).await?;
        Ok(if has_passed { Round::Passed { changed_keys: 0 } } else { Round::NeedsFullPass })
    }

    /// Tries the activation again on the newest state. Returns true if it succeeds, and loses no data.
    async fn repeat_trial(
        &self,
        compiled: &CompiledCandidate<'_>,
        pass: &mut FullPass,
        terms: &Terms,
    ) -> Result<bool, Error> {
        let newest = self.deps.history.remember();
        let Trial::Succeeded(copy) =
            self.try_activation(compiled, newest.clone(), &pass.rebuild).await?
        else {
            return Ok(false);
        };
        let steps = copy.pause.steps;
        // The new rows may be the first that a step's end divides.
        let has_more_steps = steps > pass.verdict.pause.steps;
        *pass =
            self.check_copy(compiled, newest, copy, pass.rebuild.clone(), &pass.reversed).await?;
        if has_more_steps {
            self.compare_step_lengths(compiled, steps)?;
        }
        Ok(self.task.passes(&pass.verdict, terms))
    }

    fn check_changed_keys(
        &self,
        compiled: &CompiledCandidate<'_>,
        pass: &mut FullPass,
        terms: &Terms,
    ) -> Result<Round, Error> {
        let newest = self.deps.history.remember();
        newest.release_view();
        let Some(changes) = pass.checked.changes() else { return Ok(Round::NeedsFullPass) };
        let scope = match pass.recheck {
            Recheck::Unmigrated => Scope::BeforeMigration(&changes),
            _ => Scope::LaterWrites(&changes),
        };
        let copy = ScratchState::new(newest.clone());
        let data = CheckedData {
            copy: &copy,
            written: &pass.written,
            scope,
            rebuild: &pass.rebuild,
            reversed: &pass.reversed,
        };
        let Some(findings) = compiled.check_data(data)? else { return Ok(Round::NeedsFullPass) };
        let verdict = compiled.data_verdict(Some(&findings), &*newest, pass.verdict.pause)?;
        // If a collection needs the way back only now, that must also return its other rows.
        let is_newly_reversed = !findings.comparison.reversed.is_subset(&pass.reversed);
        pass.checked = newest;
        pass.rebuild = findings.rebuild;
        pass.reversed.extend(findings.comparison.reversed);
        pass.written.advance(&findings.comparison.late_writes);
        let is_checked = findings.unreadable.is_none() && findings.is_complete;
        if !is_checked || findings.needs_new_trial || is_newly_reversed {
            return Ok(Round::NeedsFullPass);
        }
        // A name may have become ambiguous, so the consent must cover the earlier objections and the new ones together.
        pass.verdict.extend(verdict);
        self.task.changes.require_consent(&pass.verdict, terms)?;
        // `keys` lacks the keys of collections that were empty before.
        Ok(Round::Passed { changed_keys: changes.keys.len().max(findings.values as usize) })
    }
}

/// A failed trial never goes into the log: with another time or seed it might succeed there, without any check. So this
/// node records the failure, with the lines of the trial.
fn refusal(compiled: &CompiledCandidate<'_>, why: &NotActivated) -> Error {
    let CompiledCandidate { deps, candidate, module_log, .. } = compiled;
    let failed = FailedActivation {
        index: deps.state.view().applied_index(),
        module: candidate.hash,
        code: why.slug(),
        message: why.explain(hook(&candidate.operation)),
        lines: Vec::new(),
    };
    deps.module_log.add_failed_trial(
        failed,
        candidate.active.as_ref().map(|active| active.hash),
        module_log,
    );
    deps.metrics.count_upgrade_outcome(why.slug());
    Error::NotActivated(ActivationFailure {
        code: why.slug(),
        message: compiled.explain_failure(why),
    })
}

fn is_small(state: &dyn StateView) -> Result<bool, Error> {
    let mut count = 0;
    let (start, end) = keys::module_data();
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, _| {
        count += 1;
        if count > SMALL_DATA_KEYS { Visit::Stop } else { Visit::More }
    })?;
    Ok(count <= SMALL_DATA_KEYS)
}

/// Returns true if `copy` is in a step of a migration during which no command runs.
pub(crate) fn commands_must_wait(copy: &ScratchState) -> Result<bool, Error> {
    Ok(query::migration(copy)?.as_ref().is_some_and(Migration::holds_events))
}

/// Returns true if the active module has background work that is not stuck.
fn has_background_work(state: &dyn StateView) -> Result<bool, Error> {
    Ok(background::timers(state)?.iter().any(|timer| !timer.has_failed))
}
