//! The first step of a dry run: activates the new module on a copy of the state, and measures its migration.
//!
//! The copy is in memory, so the migration has limits on its time and on the bytes that it writes. The copy keeps
//! these writes apart from its `base`, which is the state before the activation. This activation is called the *trial*.

use quorate_admin_api::{MigrationOutcome, MigrationReport};
use quorate_core::keys;
use quorate_core::records::NotActivated;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_upgrade::{Activation, TRIAL_INDEX};
use tokio::task::yield_now;

use super::{DryRun, KEYS_PER_STOP_CHECK, ScratchState};
use crate::modules::activation::hook;
use crate::modules::{ActivationFailure, Error, FailedActivation};

/// A dry run gives up on a migration that has written more than this.
const MIGRATION_BYTES_MAX: u64 = 256 << 20;

/// The result of an activation on a copy of the state.
pub(super) enum TrialActivation {
    /// The activation has succeeded or failed. `fuel` is the sum over all steps.
    Ended { fuel: u64, failure: Option<NotActivated> },
    /// The migration exceeded a limit.
    Unfinished { steps: u32, bytes: u64 },
    /// The state is being migrated to another module.
    Migrating,
}

impl DryRun<'_> {
    /// Activates the *candidate*, the new module, on `copy`, and reports on the migration. `applied_index` is the last
    /// entry that `copy` has applied.
    ///
    /// # Errors
    /// [`Error::Migrating`] if the state is being migrated to another module.
    pub(super) async fn migrate(
        &self,
        copy: &ScratchState,
        applied_index: u64,
    ) -> Result<MigrationReport, Error> {
        let started_at = self.deps.driver.now();
        let activation = self.activate(copy).await?;
        let took = self.deps.driver.now().saturating_duration_since(started_at);
        let mut report = MigrationReport {
            as_of: applied_index,
            outcome: MigrationOutcome::Success,
            milliseconds: took.as_secs_f64() * 1e3,
            fuel_max: self.candidate.limits.module.fuel_per_command,
            keys_read: copy.keys_read(),
            ..MigrationReport::default()
        };
        match activation {
            TrialActivation::Ended { fuel, failure } => {
                report.fuel = fuel;
                if let Some(why) = &failure {
                    report.outcome = MigrationOutcome::Failed(why.slug().to_owned());
                    report.message = Some(self.explain_failure(why));
                }
                self.measure(copy, &mut report)?;
            }
            TrialActivation::Unfinished { steps, bytes } => {
                report.outcome = MigrationOutcome::Failed("module-dry-run-unfinished".to_owned());
                let message = format!("it did not end in {steps} steps, which wrote {bytes} bytes");
                report.message = Some(message);
            }
            TrialActivation::Migrating => return Err(Error::Migrating),
        }
        Ok(report)
    }

    /// Activates the candidate on `copy`, unless its migration exceeds a limit. Fails with [`Error::Busy`] if the
    /// dry run is cancelled.
    pub(super) async fn activate(&self, copy: &ScratchState) -> Result<TrialActivation, Error> {
        let mut activation = Activation::new(copy, self.candidate.operation.clone())?;
        while activation.step(&*self.modules, self.deps.driver.random())? {
            if self.is_cancelled() {
                return Err(Error::Busy);
            }
            let bytes = copy.bytes_written();
            if self.is_migration_time_over() || bytes > MIGRATION_BYTES_MAX {
                return Ok(TrialActivation::Unfinished { steps: activation.steps, bytes });
            }
            yield_now().await;
        }
        // The activation is refused only while a migration to a different module is in progress.
        if activation.is_refused {
            return Ok(TrialActivation::Migrating);
        }
        Ok(TrialActivation::Ended { fuel: activation.fuel, failure: activation.failure })
    }

    fn is_migration_time_over(&self) -> bool {
        self.deps.driver.now() >= self.migration_deadline
    }

    /// Adds the writes of the migration to `report`, and the size of the module's data before and after it.
    fn measure(&self, copy: &ScratchState, report: &mut MigrationReport) -> Result<(), Error> {
        // An overwritten key counts in both sums: its old value is removed, and its new value is added.
        let mut added = DataSize::default();
        let mut removed = DataSize::default();
        for (key, new_value) in copy.module_writes() {
            match &new_value {
                Some(new_value) => {
                    report.keys_written += 1;
                    added.add(&key, new_value);
                }
                None => report.keys_deleted += 1,
            }
            if let Some(old_value) = copy.base.get(&key)? {
                removed.add(&key, &old_value);
            }
        }
        if let Some(before) = self.data_size(&*copy.base)? {
            report.keys_before = Some(before.keys);
            report.bytes_before = Some(before.bytes);
            report.keys_after = Some(before.keys + added.keys - removed.keys);
            report.bytes_after = Some(before.bytes + added.bytes - removed.bytes);
        }
        Ok(())
    }

    /// Counts the module's data. Returns `None` if the time is over, or the dry run is cancelled.
    fn data_size(&self, view: &dyn StateView) -> Result<Option<DataSize>, Fault> {
        let mut size = DataSize::default();
        let mut must_stop = false;
        let (start, end) = keys::module_data();
        let mut visit = |key: &[u8], value: &Value| {
            size.add(key, value);
            if size.keys % KEYS_PER_STOP_CHECK == 0 {
                must_stop = self.is_migration_time_over() || self.is_cancelled();
            }
            if must_stop { Visit::Stop } else { Visit::More }
        };
        view.scan(&start, Some(&end), Order::Ascending, &mut visit)?;
        Ok(if must_stop { None } else { Some(size) })
    }

    /// Returns the message for a failed activation, with the panics and traps that the trial has logged.
    pub(super) fn explain_failure(&self, why: &NotActivated) -> String {
        // Build the record that a real activation would leave, so that `with_cause` can fill its `lines` with the
        // panics and traps. The result uses only these lines, so the field `message` can stay empty.
        let failed = FailedActivation {
            index: TRIAL_INDEX,
            module: self.candidate.hash,
            code: why.slug(),
            message: String::new(),
            lines: Vec::new(),
        };
        // In a rollback, the active module runs the migration, so its panics count too.
        let active = self.candidate.active.as_ref().map(|active| active.hash);
        // The trial has a log of its own, so all its lines count.
        let since_line = 0;
        let failed = self.module_log.with_cause(failed, active, since_line);
        // `hook` names the part of the module that has run: its initialisation or its migration.
        ActivationFailure::new(why, hook(&self.candidate.operation), Some(failed)).message
    }
}

#[derive(Default)]
struct DataSize {
    keys: u64,
    bytes: u64,
}

impl DataSize {
    fn add(&mut self, key: &[u8], value: &Value) {
        self.keys += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }
}
