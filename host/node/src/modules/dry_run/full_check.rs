//! Checks all data before an activation, while commands run.
//!
//! The check tries the activation on one view, and lets the modules read all of it. It then checks the keys that
//! commands have changed meanwhile, in rounds that get shorter. During the last round the gateway holds back its
//! proposals, so the data that has passed is the data that the new module gets. If a round finds something, the whole
//! check begins again, and gives the verdict.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_admin_api::{CheckStage, DataCheckReport, ExpectedPause};
use quorate_core::data_check::DataCheck;
use quorate_core::records::{Migration, NotActivated};
use quorate_core::state::{Order, StateView, Value, Visit};
use quorate_core::{keys, query};
use quorate_gateway::ProposalRefused;
use quorate_trial::{Activation, TrialState as _};
use quorate_upgrade::background;
use tokio::task::yield_now;

use super::changed_data::{ChangedData, ChangedView};
use super::check_task::{CheckTask, Clearance, Verdict};
use super::moving_view::MovingView;
use super::{DryRun, DryRunCandidate, KEYS_PER_TIME_CHECK, ScratchState, Watcher};
use crate::modules::manager::ManagerDeps;
use crate::modules::{ActivationFailure, Error};

/// The check gives up if it had to begin this often, or if it has not caught up after this many rounds.
const ATTEMPTS_MAX: u32 = 10;
/// After a round that is this short or small, the next one can run while commands wait.
const SHORT_ROUND: Duration = Duration::from_millis(100);
const SMALL_ROUND_KEYS: usize = 200;
/// If the rounds do not get that short, commands may wait for one of this length.
const LONGEST_LAST_ROUND: Duration = Duration::from_secs(1);
/// A quick migration of at most this many values is tried again while commands wait.
const SMALL_DATA_VALUES: u64 = 1000;
/// Interval at which an idle check collects the changed keys, or looks at the background work.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

/// The work that covers the writes after the checked view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recheck {
    /// The activation leaves the rows as they are, so each one can be checked alone.
    ChangedKeys { compares_indexes: bool },
    /// A migration may read anything, and the data is small.
    Everything,
    /// The activation must still fail.
    Failure,
    /// The module has no check, or its migration is too long for a second trial.
    Nothing,
}

enum Trial {
    Succeeded { copy: ScratchState, pause: ExpectedPause },
    Failed { why: NotActivated, steps: u32 },
}

pub(super) struct FullCheck<'a> {
    deps: &'a ManagerDeps,
    task: &'a CheckTask,
    changed: Mutex<ChangedData<'a>>,
    had_room: bool,
}

impl Watcher for FullCheck<'_> {
    fn goes_on(&self, progress: u64) -> bool {
        self.task.advance(progress);
        self.changed.lock().collect();
        // The pages that commands free are not used again while the trial of a migration holds its view.
        let has_filled_disk = self.had_room && self.deps.reserve.is_low();
        !has_filled_disk
            && self.task.is_wanted(self.deps.driver.now())
            && self.deps.gateway.is_serving()
    }
}

impl<'a> FullCheck<'a> {
    /// Publishes a verdict in `task`, and returns when an activation has asked for its clearance.
    pub(super) async fn run(
        deps: &'a ManagerDeps,
        task: &'a CheckTask,
        candidate: &DryRunCandidate,
    ) -> Clearance {
        let changed = Mutex::new(ChangedData::new(deps));
        let check = Self { deps, task, changed, had_room: !deps.reserve.is_low() };
        let dry_run = DryRun::new(deps, candidate, &check).await?;
        for attempt in 0..ATTEMPTS_MAX {
            let (verdict, mut recheck) = check.check_newest_view(&dry_run).await?;
            task.publish(verdict.clone());
            check.wait_for_activation().await?;
            verdict.require_pass(&task.accepted())?;
            // The check has passed again, so the preparation repairs the index that the last round has found.
            if let (1.., Recheck::ChangedKeys { compares_indexes }) = (attempt, &mut recheck) {
                *compares_indexes = false;
            }
            if recheck == Recheck::Nothing {
                return Ok(None);
            }
            if check.catch_up(&dry_run, recheck).await? {
                let hold = deps.gateway.hold().await.map_err(|refused| match refused {
                    ProposalRefused::NotLeader => deps.consensus.not_leader().into(),
                    _ => Error::Busy,
                })?;
                if check.round(&dry_run, recheck).await?.is_some() {
                    return Ok(Some(hold));
                }
            }
        }
        Err(Error::CheckUnfinished("commands keep changing what it has checked"))
    }

    fn ensure_wanted(&self, progress: u64) -> Result<(), Error> {
        if self.goes_on(progress) { Ok(()) } else { Err(Error::Busy) }
    }

    async fn wait_for_activation(&self) -> Result<(), Error> {
        while !self.task.has_waiting_activation() {
            self.ensure_wanted(0)?;
            tokio::select! {
                biased;
                () = self.task.activation_wanted.notified() => {}
                () = self.deps.driver.sleep(IDLE_PAUSE) => {}
            }
        }
        Ok(())
    }

    async fn check_newest_view(&self, dry_run: &DryRun<'_>) -> Result<(Verdict, Recheck), Error> {
        loop {
            let view = Arc::new(MovingView::new(self.changed.lock().begin()));
            let has_work = has_running_work(&*view)?;
            match self.try_activation(dry_run, view.clone()).await? {
                Trial::Succeeded { copy, pause } => {
                    // Rows that the trial has written fit only to the state from which it made them.
                    if !copy.has_changed_collections() {
                        self.changed.lock().keep_moving(&view);
                    }
                    return self.check_copy(dry_run, &copy, pause).await;
                }
                Trial::Failed { why, .. } if has_work && background::is_too_early(&why) => {
                    drop(view);
                    self.wait_for_background_work(dry_run).await?;
                }
                // The real activation fails as quickly, and all nodes then know the reason.
                Trial::Failed { steps: 1, .. } => {
                    return Ok((
                        Verdict { data: None, pause: ExpectedPause::default() },
                        Recheck::Failure,
                    ));
                }
                Trial::Failed { why, .. } => {
                    let failure =
                        ActivationFailure { code: why.slug(), message: dry_run.explain(&why) };
                    return Err(Error::NotActivated(failure));
                }
            }
        }
    }

    /// Runs the activation on a copy, up to the step after which commands would run again.
    async fn try_activation(
        &self,
        dry_run: &DryRun<'_>,
        view: Arc<dyn StateView>,
    ) -> Result<Trial, Error> {
        self.task.begin_stage(CheckStage::Trying, None);
        let copy = dry_run.copy_with_module(view);
        let began = self.deps.driver.now();
        let mut activation = Activation::new(&copy, dry_run.candidate.operation.clone())?;
        while activation.step(&dry_run.modules, self.deps.driver.random())?
            && activation.failure.is_none()
            && query::migration(&copy)?.as_ref().is_some_and(Migration::holds_events)
        {
            self.ensure_wanted(1)?;
            if copy.is_large() {
                if self.deps.reserve.is_low() {
                    return Err(Error::CheckUnfinished(
                        "the disk has no room for the trial of the migration",
                    ));
                }
                copy.move_to_disk(&self.deps.disk)?;
            }
            yield_now().await;
        }
        let Activation { steps, failure, is_refused, .. } = activation;
        if is_refused {
            return Err(Error::Migrating);
        }
        let took = self.deps.driver.now().saturating_duration_since(began);
        let pause = ExpectedPause { milliseconds: took.as_millis() as u64, steps };
        Ok(match failure {
            Some(why) => Trial::Failed { why, steps },
            None => Trial::Succeeded { copy, pause },
        })
    }

    /// Waits until the work of each table has ended, or is stuck at a row.
    async fn wait_for_background_work(&self, dry_run: &DryRun<'_>) -> Result<(), Error> {
        loop {
            let view: Arc<dyn StateView> = self.deps.state.view();
            if !has_running_work(&*view)? {
                return Ok(());
            }
            let tables = background::activities(&view, &dry_run.modules)?;
            drop(view);
            let running: Vec<_> =
                tables.iter().flat_map(|table| &table.work).filter(|work| !work.failing).collect();
            let total = running.iter().map(|work| work.done + work.rows_left()).sum();
            self.task.begin_stage(CheckStage::Waiting, Some(total));
            self.ensure_wanted(running.iter().map(|work| work.done).sum())?;
            self.deps.driver.sleep(IDLE_PAUSE).await;
        }
    }

    async fn check_copy(
        &self,
        dry_run: &DryRun<'_>,
        copy: &ScratchState,
        pause: ExpectedPause,
    ) -> Result<(Verdict, Recheck), Error> {
        let size = self.count(copy)?;
        self.task.begin_stage(CheckStage::Decoding, Some(size.entries));
        let Some(mut report) = dry_run.check_data(copy.view(), DataCheck::default()).await? else {
            return Ok((Verdict { data: None, pause }, Recheck::Nothing));
        };
        self.task.begin_stage(CheckStage::Comparing, Some(size.values));
        let migrates = dry_run.compare_data(copy, None, &mut report)?;
        self.ensure_wanted(0)?;
        let is_quick = Duration::from_millis(pause.milliseconds) <= LONGEST_LAST_ROUND;
        let recheck = if !migrates {
            // The real preparation repairs the same indexes as the one on the copy.
            Recheck::ChangedKeys { compares_indexes: !copy.has_changed_collections() }
        } else if size.entries <= SMALL_DATA_VALUES && is_quick {
            Recheck::Everything
        } else {
            let warning = "the rows that commands write after the start of the check are migrated without one";
            report.warnings.push(warning.to_owned());
            Recheck::Nothing
        };
        Ok((Verdict { data: Some(report), pause }, recheck))
    }

    fn count(&self, copy: &ScratchState) -> Result<EntryCount, Error> {
        let mut count = EntryCount::default();
        let (start, end) = keys::module_data();
        copy.scan(&start, Some(&end), Order::Ascending, &mut |_, value: &Value| {
            count.entries += 1;
            count.values += u64::from(!value.is_empty());
            let goes_on = count.entries % KEYS_PER_TIME_CHECK != 0 || self.goes_on(0);
            if goes_on { Visit::More } else { Visit::Stop }
        })?;
        Ok(count)
    }

    /// Checks the changed keys until few are left. Returns false if the whole check must begin again.
    async fn catch_up(&self, dry_run: &DryRun<'_>, recheck: Recheck) -> Result<bool, Error> {
        if !matches!(recheck, Recheck::ChangedKeys { .. }) {
            return Ok(true);
        }
        let mut took = Duration::ZERO;
        let mut rounds = 0;
        while rounds < ATTEMPTS_MAX {
            let began = self.deps.driver.now();
            let Some(keys) = self.round(dry_run, recheck).await? else { return Ok(false) };
            took = self.deps.driver.now().saturating_duration_since(began);
            if took <= SHORT_ROUND || keys <= SMALL_ROUND_KEYS {
                return Ok(true);
            }
            // The background work may write faster than the check reads, but it ends.
            rounds += u32::from(!has_running_work(&*self.deps.state.view())?);
        }
        if took > LONGEST_LAST_ROUND {
            return Err(Error::CheckUnfinished("commands write faster than it reads"));
        }
        Ok(true)
    }

    /// Checks the newest view. Returns the number of changed keys, or `None` if the view has not passed.
    async fn round(&self, dry_run: &DryRun<'_>, recheck: Recheck) -> Result<Option<usize>, Error> {
        let Some(changed) = self.changed.lock().next() else { return Ok(None) };
        let keys = changed.keys.len();
        let whole = Arc::clone(&changed.whole);
        let verdict = match recheck {
            Recheck::ChangedKeys { compares_indexes } => {
                let data = self.check_changed_keys(dry_run, changed, compares_indexes).await?;
                Verdict { data, pause: ExpectedPause::default() }
            }
            _ => match (self.try_activation(dry_run, whole).await?, recheck) {
                (Trial::Failed { steps: 1, .. }, _) => return Ok(Some(keys)),
                (Trial::Succeeded { copy, pause }, Recheck::Everything) => {
                    self.check_copy(dry_run, &copy, pause).await?.0
                }
                _ => return Ok(None),
            },
        };
        Ok(verdict.require_pass(&self.task.accepted()).ok().map(|()| keys))
    }

    async fn check_changed_keys(
        &self,
        dry_run: &DryRun<'_>,
        changed: ChangedView,
        compares_indexes: bool,
    ) -> Result<Option<DataCheckReport>, Error> {
        self.task.begin_stage(CheckStage::CatchingUp, None);
        let changed = Arc::new(changed);
        let check = DataCheck { is_unprepared: !compares_indexes, ..DataCheck::default() };
        let Some(mut report) = dry_run.check_data(changed.clone(), check).await? else {
            return Ok(None);
        };
        dry_run.compare_data(
            &ScratchState::new(changed.whole.clone()),
            Some(&*changed),
            &mut report,
        )?;
        self.ensure_wanted(0)?;
        Ok(Some(report))
    }
}

fn has_running_work(state: &dyn StateView) -> Result<bool, Error> {
    Ok(background::timers(state)?.iter().any(|timer| !timer.has_failed))
}

#[derive(Default)]
struct EntryCount {
    entries: u64,
    /// The entries of indexes and sets have no value.
    values: u64,
}
