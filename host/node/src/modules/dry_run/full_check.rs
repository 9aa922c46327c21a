//! Checks before an activation that the new module would lose no data, while commands keep changing that data.
//!
//! For example, an operator deploys a new module to a busy cluster with a million rows. Commands cannot wait while all
//! rows are read, so the check works in these steps, on a thread of its own:
//!
//! 1. The *full pass* tries the activation on a copy of the state (the *trial*), and lets both modules read all rows.
//!    The operator sees its findings, the *verdict*.
//! 2. The check waits until the leader wants to propose the real activation.
//! 3. Commands have changed perhaps 5,000 keys meanwhile. A *round* checks only these. The next round checks the 100
//!    keys that have changed during the first one, so the rounds get shorter.
//! 4. During the last round, the gateway holds back all proposals. The check passes this *hold* on to the activation,
//!    which is proposed first. So the new module gets exactly the data that was checked.
//!
//! If a round finds a problem, the check goes back to step 1, because only a full pass gives a verdict. [`Recheck`] has
//! the cases in which steps 3 and 4 cannot work key by key.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::{CheckStage, DataCheckReport, ExpectedPause};
use quorate_core::data_check::DataCheck;
use quorate_core::records::{Migration, NotActivated};
use quorate_core::state::{Order, StateView, Value, Visit};
use quorate_core::{keys, query};
use quorate_gateway::{ProposalHold, ProposalRefused};
use quorate_upgrade::background;
use quorate_upgrade::{Activation, TrialState as _};
use tokio::task::yield_now;

use super::changed_data::{ChangedData, ChangedView};
use super::check_task::{CheckTask, Clearance, Verdict};
use super::data_check::RowEffect;
use super::moving_view::MovingView;
use super::{DryRun, DryRunCandidate, KEYS_PER_STOP_CHECK, ScratchState, Watcher};
use crate::modules::manager::ManagerDeps;
use crate::modules::{ActivationFailure, Error};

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
/// Interval at which a waiting check collects the changed keys, and looks whether it can go on.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a full pass.
struct FullPass {
    verdict: Verdict,
    recheck: Recheck,
}

/// Says how a round covers the writes that came after the full pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recheck {
    /// The activation leaves the rows as they are, so each changed row can be checked alone.
    /// `compares_indexes` also checks that the indexes match the rows.
    ChangedKeys { compares_indexes: bool },
    /// The activation has a migration, which may read any key. The data is small enough to try it all again.
    Everything,
    /// The activation failed in its first step. The round confirms that it still does.
    Failure,
    /// There are no rounds and no hold, so later writes stay unchecked. Either the module exports no function that
    /// checks its data, or its migration is too long to try again.
    Nothing,
}

impl Recheck {
    /// Adapts to a round that has failed, although the next full pass has found nothing.
    ///
    /// The likely cause is an index that does not match its rows: a round reads the real data, while a full pass reads
    /// the copy, in which the activation has repaired the index. So the next round ignores the indexes.
    fn after_failed_round(self) -> Self {
        match self {
            Self::ChangedKeys { .. } => Self::ChangedKeys { compares_indexes: false },
            other => other,
        }
    }
}

/// The result of a round.
enum Round {
    Passed {
        changed_keys: usize,
    },
    /// The round has found a problem, or the changed keys are not known.
    NeedsFullPass,
}

/// The result of the activation on a copy of the state.
enum Trial {
    Succeeded { copy: ScratchState, pause: ExpectedPause },
    Failed { why: NotActivated, steps: u32 },
}

pub(super) struct FullCheck<'a> {
    deps: &'a ManagerDeps,
    task: &'a CheckTask,
    changed: Mutex<ChangedData<'a>>,
    /// The disk was not low on space when the check started.
    disk_had_room: bool,
}

/// The dry run calls `should_continue` regularly while the modules read. The check uses these calls to collect the
/// changed keys too, because the apply thread has room for only a few seconds of them.
impl Watcher for FullCheck<'_> {
    fn should_continue(&self, progress: u64) -> bool {
        self.task.add_progress(progress);
        self.changed.lock().collect();
        // The check itself can fill the disk: freed pages are not reused while the trial of a migration holds its view.
        let has_filled_disk = self.disk_had_room && self.deps.reserve.is_low();
        !has_filled_disk
            && self.task.is_wanted(self.deps.driver.now())
            && self.deps.gateway.is_serving()
    }
}

impl<'a> FullCheck<'a> {
    /// Runs steps 1 to 4, and publishes each verdict in `task`. `Ok` allows the activation. It contains the hold,
    /// unless the later writes cannot be checked ([`Recheck::Nothing`]).
    pub(super) async fn run(
        deps: &'a ManagerDeps,
        task: &'a CheckTask,
        candidate: &DryRunCandidate,
    ) -> Clearance {
        let changed = Mutex::new(ChangedData::new(deps));
        let check = Self { deps, task, changed, disk_had_room: !deps.reserve.is_low() };
        let dry_run = DryRun::new(deps, candidate, &check).await?;
        for earlier_passes in 0..FULL_PASSES_MAX {
            let FullPass { verdict, recheck } = check.full_pass(&dry_run).await?;
            task.publish(verdict.clone());
            check.wait_for_activation().await?;
            // `accepted` has the field paths whose changes the operator allows, with `--accept`.
            verdict.require_pass(&task.accepted())?;
            if recheck == Recheck::Nothing {
                return Ok(None);
            }
            let recheck = if earlier_passes == 0 { recheck } else { recheck.after_failed_round() };
            if let Some(hold) = check.check_later_writes(&dry_run, recheck).await? {
                return Ok(Some(hold));
            }
        }
        Err(Error::CheckUnfinished("commands keep changing what it has checked"))
    }

    /// Adds values, rows or steps to the progress that operators see. Fails if the check should stop.
    fn report_progress(&self, count: u64) -> Result<(), Error> {
        if self.should_continue(count) { Ok(()) } else { Err(Error::Busy) }
    }

    /// Fails if the check should stop. Like each report of progress, this also collects the changed keys.
    fn require_wanted(&self) -> Result<(), Error> {
        self.report_progress(0)
    }

    /// Step 1: tries the activation on a copy of the newest state, and checks all data of that copy.
    async fn full_pass(&self, dry_run: &DryRun<'_>) -> Result<FullPass, Error> {
        loop {
            let view = Arc::new(MovingView::new(self.changed.lock().restart()));
            let has_work = has_background_work(&*view)?;
            match self.try_activation(dry_run, view.clone()).await? {
                Trial::Succeeded { copy, pause } => {
                    // The copy reads through `view`, and adds the writes of the trial. An old view keeps the database
                    // from reusing freed pages, so let `view` follow the newest state. That is safe only if the trial
                    // has written no rows or indexes, which would no longer match that state.
                    if !copy.has_changed_collections() {
                        self.changed.lock().keep_moving(&view);
                    }
                    return self.check_copy(dry_run, &copy, pause).await;
                }
                // The active module is still converting rows or filling indexes, which is its *background work*. The
                // new module refuses to begin before that has ended. Wait, and try again.
                Trial::Failed { why, .. } if has_work && background::is_too_early(&why) => {
                    drop(view);
                    self.wait_for_background_work(dry_run).await?;
                }
                // Let the real activation go ahead. It fails in its first step too, so it changes no data, and it
                // records the reason on all nodes.
                Trial::Failed { steps: 1, .. } => {
                    let verdict = Verdict { data: None, pause: ExpectedPause::default() };
                    return Ok(FullPass { verdict, recheck: Recheck::Failure });
                }
                // The activation has failed in a later step. The real one would make commands wait for its steps, and
                // then be undone, so refuse it here.
                Trial::Failed { why, .. } => {
                    let message = dry_run.explain_failure(&why);
                    return Err(Error::NotActivated(ActivationFailure {
                        code: why.slug(),
                        message,
                    }));
                }
            }
        }
    }

    /// Runs the activation on a copy of `view`, up to the step after which commands would run again.
    async fn try_activation(
        &self,
        dry_run: &DryRun<'_>,
        view: Arc<dyn StateView>,
    ) -> Result<Trial, Error> {
        self.task.begin_stage(CheckStage::Trying, None);
        let copy = dry_run.copy_with_module(view);
        let started_at = self.deps.driver.now();
        let mut activation = Activation::new(&copy, dry_run.candidate.operation.clone())?;
        loop {
            let has_next_step = activation.step(&*dry_run.modules, self.deps.driver.random())?;
            let has_ended = !has_next_step || activation.failure.is_some();
            if has_ended || !commands_must_wait(&copy)? {
                break;
            }
            self.report_progress(1)?;
            self.move_to_disk_if_large(&copy)?;
            yield_now().await;
        }
        let Activation { steps, failure, is_refused, .. } = activation;
        // The state machine refuses an activation while it migrates the data to a different module.
        if is_refused {
            return Err(Error::Migrating);
        }
        let took = self.deps.driver.now().saturating_duration_since(started_at);
        let pause = ExpectedPause { milliseconds: took.as_millis() as u64, steps };
        Ok(match failure {
            Some(why) => Trial::Failed { why, steps },
            None => Trial::Succeeded { copy, pause },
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
    async fn wait_for_background_work(&self, dry_run: &DryRun<'_>) -> Result<(), Error> {
        loop {
            let view: Arc<dyn StateView> = self.deps.state.view();
            if !has_background_work(&*view)? {
                return Ok(());
            }
            self.report_background_work(dry_run, view)?;
            self.deps.driver.sleep(IDLE_INTERVAL).await;
        }
    }

    /// Shows operators how far the background work has come in `view`. Fails if the check should stop.
    fn report_background_work(
        &self,
        dry_run: &DryRun<'_>,
        view: Arc<dyn StateView>,
    ) -> Result<(), Error> {
        let tables = background::activities(&view, &*dry_run.modules)?;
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

    /// Decodes and compares all data of `copy`, in which the new module is active. `pause` is what that activation
    /// took.
    async fn check_copy(
        &self,
        dry_run: &DryRun<'_>,
        copy: &ScratchState,
        pause: ExpectedPause,
    ) -> Result<FullPass, Error> {
        let count = self.count_keys(copy)?;
        self.task.begin_stage(CheckStage::Decoding, Some(count.all));
        let Some(mut report) = dry_run.check_data(copy.view(), DataCheck::default()).await? else {
            let verdict = Verdict { data: None, pause };
            return Ok(FullPass { verdict, recheck: Recheck::Nothing });
        };
        self.task.begin_stage(CheckStage::Comparing, Some(count.with_value));
        let row_effect = dry_run.compare_data(copy, None, &mut report)?;
        self.require_wanted()?;

        let is_small = count.all <= SMALL_DATA_KEYS;
        let is_quick = Duration::from_millis(pause.milliseconds) <= LONGEST_LAST_ROUND;
        let recheck = match row_effect {
            RowEffect::Unchanged => {
                // The trial has changed no row, so if it has changed a collection, it has filled or repaired an index.
                // The rounds read the real data, where that has not happened yet, so they must ignore the indexes.
                let has_written_index = copy.has_changed_collections();
                Recheck::ChangedKeys { compares_indexes: !has_written_index }
            }
            RowEffect::Migrated if is_small && is_quick => Recheck::Everything,
            RowEffect::Migrated => {
                let warning = "the rows that commands write after the start of the check are migrated unchecked";
                report.warnings.push(warning.to_owned());
                Recheck::Nothing
            }
        };
        Ok(FullPass { verdict: Verdict { data: Some(report), pause }, recheck })
    }

    /// Counts the keys of the module. Stops early if the check should stop.
    fn count_keys(&self, copy: &ScratchState) -> Result<KeyCount, Error> {
        let mut count = KeyCount::default();
        let (start, end) = keys::module_data();
        copy.scan(&start, Some(&end), Order::Ascending, &mut |_, value: &Value| {
            count.all += 1;
            if !value.is_empty() {
                count.with_value += 1;
            }
            let must_stop = count.all % KEYS_PER_STOP_CHECK == 0 && !self.should_continue(0);
            if must_stop { Visit::Stop } else { Visit::More }
        })?;
        Ok(count)
    }

    /// Step 2: waits until an activation asks for the permission to be proposed.
    async fn wait_for_activation(&self) -> Result<(), Error> {
        while !self.task.has_waiting_activation() {
            self.require_wanted()?;
            tokio::select! {
                biased;
                () = self.task.activation_wanted.notified() => {}
                () = self.deps.driver.sleep(IDLE_INTERVAL) => {}
            }
        }
        Ok(())
    }

    /// Steps 3 and 4. Returns the hold under which the last round has passed, or `None` if a full pass is needed.
    async fn check_later_writes(
        &self,
        dry_run: &DryRun<'_>,
        recheck: Recheck,
    ) -> Result<Option<ProposalHold>, Error> {
        // Only a check of single keys gets shorter from round to round. The other kinds have just the last round.
        if matches!(recheck, Recheck::ChangedKeys { .. }) {
            let has_caught_up = self.catch_up(dry_run, recheck).await?;
            if !has_caught_up {
                return Ok(None);
            }
        }
        let hold = self.deps.gateway.hold().await.map_err(|refused| match refused {
            ProposalRefused::NotLeader => self.deps.consensus.not_leader().into(),
            _ => Error::Busy,
        })?;
        match self.round(dry_run, recheck).await? {
            Round::Passed { .. } => Ok(Some(hold)),
            Round::NeedsFullPass => Ok(None),
        }
    }

    /// Step 3: runs rounds until one is so short that commands can wait for the next. Returns false if a round does
    /// not pass.
    async fn catch_up(&self, dry_run: &DryRun<'_>, recheck: Recheck) -> Result<bool, Error> {
        let mut took = Duration::ZERO;
        let mut counted_rounds = 0;
        while counted_rounds < ROUNDS_MAX {
            let started_at = self.deps.driver.now();
            let Round::Passed { changed_keys } = self.round(dry_run, recheck).await? else {
                return Ok(false);
            };
            took = self.deps.driver.now().saturating_duration_since(started_at);
            if took <= SHORT_ROUND || changed_keys <= SMALL_ROUND_KEYS {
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
    async fn round(&self, dry_run: &DryRun<'_>, recheck: Recheck) -> Result<Round, Error> {
        let Some(changed) = self.changed.lock().take_changes() else {
            return Ok(Round::NeedsFullPass);
        };
        let changed_keys = changed.keys.len();
        let has_passed = if let Recheck::ChangedKeys { compares_indexes } = recheck {
            let data = self.check_changed_keys(dry_run, changed, compares_indexes).await?;
            let verdict = Verdict { data, pause: ExpectedPause::default() };
            verdict.passes(&self.task.accepted())
        } else {
            self.repeat_trial(dry_run, changed.whole, recheck).await?
        };
        Ok(if has_passed { Round::Passed { changed_keys } } else { Round::NeedsFullPass })
    }

    /// The round for [`Recheck::Everything`] and [`Recheck::Failure`]: tries the activation again, on `newest`. Returns
    /// true if the real activation would lose no data.
    async fn repeat_trial(
        &self,
        dry_run: &DryRun<'_>,
        newest: Arc<dyn StateView>,
        recheck: Recheck,
    ) -> Result<bool, Error> {
        Ok(match self.try_activation(dry_run, newest).await? {
            // The real activation would fail in its first step too, and change no data.
            Trial::Failed { steps: 1, .. } => true,
            Trial::Succeeded { copy, pause } if recheck == Recheck::Everything => {
                let pass = self.check_copy(dry_run, &copy, pause).await?;
                pass.verdict.passes(&self.task.accepted())
            }
            // The trial has ended differently than in the full pass.
            _ => false,
        })
    }

    /// Decodes and compares the changed keys. Returns `None` if the module has no function for the check.
    async fn check_changed_keys(
        &self,
        dry_run: &DryRun<'_>,
        changed: ChangedView,
        compares_indexes: bool,
    ) -> Result<Option<DataCheckReport>, Error> {
        self.task.begin_stage(CheckStage::CatchingUp, None);
        let changed = Arc::new(changed);
        // `is_unprepared` tells the module that its indexes are not filled yet, so that it does not compare them.
        let check = DataCheck { is_unprepared: !compares_indexes, ..DataCheck::default() };
        let Some(mut report) = dry_run.check_data(changed.clone(), check).await? else {
            return Ok(None);
        };
        let copy = ScratchState::new(changed.whole.clone());
        dry_run.compare_data(&copy, Some(&*changed), &mut report)?;
        self.require_wanted()?;
        Ok(Some(report))
    }
}

/// Returns true if `copy` is in a step of a migration during which no command runs.
fn commands_must_wait(copy: &ScratchState) -> Result<bool, Error> {
    Ok(query::migration(copy)?.as_ref().is_some_and(Migration::holds_events))
}

/// Returns true if the active module has background work that is not stuck.
fn has_background_work(state: &dyn StateView) -> Result<bool, Error> {
    Ok(background::timers(state)?.iter().any(|timer| !timer.has_failed))
}

#[derive(Default)]
struct KeyCount {
    all: u64,
    /// Leaves out the entries of indexes and sets, whose value is empty.
    with_value: u64,
}
