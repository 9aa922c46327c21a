//! The first step of a dry run: activates the new module on a copy of the state, and measures its migration.
//!
//! The copy is in memory, so the migration has limits on its time and on the bytes that it writes. The copy keeps
//! these writes apart from its `base`, which is the state before the activation. This activation is called the *trial*.

use quorate_admin_api::{ExpectedPause, MigrationOutcome, MigrationReport};
use quorate_core::records::NotActivated;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_core::{keys, step};
use quorate_upgrade::{Activation, Rebuild, TrialState as _, WrittenCollections};
use tokio::task::yield_now;

use super::{KEYS_PER_STOP_CHECK, MIGRATION_TIME_MAX};
use crate::Error;
use crate::check::candidate::CompiledCandidate;
use crate::check::full_check::commands_must_wait;
use crate::check::scratch_state::ScratchState;

/// A dry run gives up on a migration that has written more than this.
const MIGRATION_BYTES_MAX: u64 = 256 << 20;

/// The result of an activation on a copy of the state.
pub(super) enum TrialActivation {
    /// The activation has succeeded or failed. `fuel` is the sum over all steps, and `step_fuel` their maximum.
    Ended {
        fuel: u64,
        step_fuel: u64,
        pause: ExpectedPause,
        failure: Option<NotActivated>,
        written: WrittenCollections,
    },
    /// The migration exceeded a limit.
    Unfinished { steps: u32, bytes: u64, fuel: u64, step_fuel: u64 },
    /// The state is being migrated to another module.
    Migrating,
}

impl CompiledCandidate<'_> {
    /// Activates the candidate on `copy`, and fills `report`. Returns `None` if the activation fails.
    ///
    /// # Errors
    /// [`Error::Migrating`] if the state is being migrated to another module.
    pub(super) async fn migrate(
        &self,
        copy: &ScratchState,
        rebuild: &Rebuild,
        report: &mut MigrationReport,
    ) -> Result<Option<WrittenCollections>, Error> {
        let started_at = self.deps.driver.now();
        let activation = self.activate(copy, rebuild).await?;
        let took = self.deps.driver.now().saturating_duration_since(started_at);
        report.milliseconds = took.as_secs_f64() * 1e3;
        report.fuel_max = step::limits(&self.candidate.limits.module).fuel_per_command;
        report.keys_read = copy.keys_read();
        match activation {
            TrialActivation::Ended { fuel, step_fuel, pause, failure, written } => {
                report.fuel = fuel;
                report.step_fuel = step_fuel;
                report.pause = pause;
                self.measure(copy, report)?;
                let failure = match failure {
                    // The trial has fitted into memory. A second trial differs only by the indexes that it rebuilds.
                    None if *rebuild == Rebuild::NONE => {
                        self.compare_step_lengths(pause.steps, |_| Ok(()))?
                    }
                    failure => failure,
                };
                let Some(why) = failure else {
                    report.outcome = MigrationOutcome::Success;
                    return Ok(Some(written));
                };
                report.outcome = MigrationOutcome::Failed(why.slug().to_owned());
                report.message = Some(self.explain_failure(&why));
            }
            TrialActivation::Unfinished { steps, bytes, fuel, step_fuel } => {
                report.fuel = fuel;
                report.step_fuel = step_fuel;
                report.outcome = MigrationOutcome::Failed("module-dry-run-unfinished".to_owned());
                report.message = Some(describe_unfinished(steps, bytes));
            }
            TrialActivation::Migrating => return Err(Error::Migrating),
        }
        Ok(None)
    }

    /// Activates the candidate on `copy`, unless its migration exceeds a limit. Fails with [`Error::Busy`] if the
    /// dry run is cancelled.
    pub(super) async fn activate(
        &self,
        copy: &ScratchState,
        rebuild: &Rebuild,
    ) -> Result<TrialActivation, Error> {
        let deadline = self.deps.driver.now() + MIGRATION_TIME_MAX;
        let mut activation = Activation::new(copy, self.operation(&copy.view(), rebuild)?)?;
        let started_at = self.deps.driver.now();
        let pause_after = |steps| {
            let took = self.deps.driver.now().saturating_duration_since(started_at);
            ExpectedPause { milliseconds: took.as_millis() as u64, steps }
        };
        let mut pause = None;
        while activation.step(&*self.modules, self.deps.driver.random())? {
            // Commands run again while the last steps clean up.
            if pause.is_none() && !commands_must_wait(copy)? {
                pause = Some(pause_after(activation.steps));
            }
            if self.is_cancelled() {
                return Err(Error::Busy);
            }
            let bytes = copy.bytes_written();
            if self.deps.driver.now() >= deadline || bytes > MIGRATION_BYTES_MAX {
                let Activation { steps, fuel, step_fuel, .. } = activation;
                return Ok(TrialActivation::Unfinished { steps, bytes, fuel, step_fuel });
            }
            yield_now().await;
        }
        // The activation is refused only while a migration to a different module is in progress.
        if activation.is_refused {
            return Ok(TrialActivation::Migrating);
        }
        let Activation { steps, fuel, step_fuel, failure, written, .. } = activation;
        let pause = pause.unwrap_or_else(|| pause_after(steps));
        Ok(TrialActivation::Ended { fuel, step_fuel, pause, failure, written })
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
        let deadline = self.deps.driver.now() + MIGRATION_TIME_MAX;
        let mut size = DataSize::default();
        let mut must_stop = false;
        let (start, end) = keys::module_data();
        let mut visit = |key: &[u8], value: &Value| {
            size.add(key, value);
            if size.keys % KEYS_PER_STOP_CHECK == 0 {
                must_stop = self.deps.driver.now() >= deadline || self.is_cancelled();
            }
            if must_stop { Visit::Stop } else { Visit::More }
        };
        view.scan(&start, Some(&end), Order::Ascending, &mut visit)?;
        Ok(if must_stop { None } else { Some(size) })
    }
}

/// Names the limit at which a migration was stopped, after `steps` that wrote `bytes`.
fn describe_unfinished(steps: u32, bytes: u64) -> String {
    let limit = if bytes > MIGRATION_BYTES_MAX {
        format!("{} MiB of writes", MIGRATION_BYTES_MAX >> 20)
    } else {
        format!("{} s", MIGRATION_TIME_MAX.as_secs())
    };
    format!(
        "a dry run stops a migration after {limit}; this one had run {steps} steps, which wrote {bytes} bytes"
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_migration_names_the_limit_that_it_has_reached() {
        assert!(describe_unfinished(266, 1000).contains("after 20 s;"));
        assert!(describe_unfinished(9, 300 << 20).contains("after 256 MiB of writes;"));
    }
}
