//! Tries a new module, the *candidate*, on copies of the state before it is activated. Nothing enters the log.
//!
//! Suppose that version 1 is active, and an operator asks for a *dry run* of version 2. Within a limited time, the node
//! does the following, and reports the results:
//!
//! 1. It activates version 2 on a copy in memory, which runs the migration (`trial_migration`).
//! 2. It lets version 2 decode the migrated data, looks for rows that would be lost, and runs the invariants (`check`).
//! 3. It *replays* the entries since the last flush with both versions, on copies of the flushed state (`replay`).
//! 4. It *repeats* recent commands and queries with both versions, on the newest state, and compares the answers.
//!
//! Steps 1 and 2 are those of the check before a real deployment, which has no time limit for the data.

pub mod answers;
mod future_events;
mod recent_queries;
mod replay;
mod replay_comparison;
mod trial_migration;

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{DryRunReport, ExpectedPause, MigrationReport, Mode, Transition};
use quorate_core::entry::DataPolicy;
use quorate_core::module::{Manifest, ModuleHash};
use quorate_core::records::{ActiveModule, MigrationDirection};
use quorate_core::{query, stored_modules};
use quorate_upgrade::{Findings, Rebuild, Reversed, Scope, TrialState as _, WrittenCollections};

use self::replay_comparison::ReplayComparison;
use crate::activation::ActivationMethod;
use crate::check::candidate::{Candidate, CompiledCandidate};
use crate::check::data_check::CheckedData;
use crate::check::scratch_state::ScratchState;
use crate::course::Course;
use crate::verdict::DataVerdict;
use crate::{Error, ModuleManager, Terms};

/// Time for each migration of a dry run.
const MIGRATION_TIME_MAX: Duration = Duration::from_secs(20);
/// The comparison of calls ends this long after the start at the latest, so that the report reaches its caller. The
/// admin server closes a connection after six minutes.
const DRY_RUN_TIME_MAX: Duration = Duration::from_secs(330);
/// A long scan checks after this many keys whether it should stop.
const KEYS_PER_STOP_CHECK: u64 = 4096;

impl ModuleManager {
    /// Tries out a module on copies of the state. Only one dry run runs at a time.
    ///
    /// Each stage of the check of the data has `check_time`, and so has the comparison of calls.
    /// `argument` goes to the module's `init` or `migrate`. Cancel-safe: a cancelled dry run stops at the next
    /// migration step or entry.
    ///
    /// # Errors
    /// Those that [`ModuleManager::activate`] returns before it proposes anything, [`Error::Migrating`] during a
    /// migration, [`Error::Splitting`] during a split, and [`Error::Busy`] during another dry run.
    pub async fn dry_run(
        &self,
        code: Vec<u8>,
        mode: Mode,
        argument: Vec<u8>,
        check_time: Duration,
        terms: Terms,
    ) -> Result<DryRunReport, Error> {
        let guard = Arc::clone(&self.dry_run_turn).try_lock_owned().map_err(|_| Error::Busy)?;
        self.confirm_leader().await?;
        self.refuse_during_split()?;
        let limits = query::limits(&*self.deps.state.view())?;
        let (code, manifest) = self.check_admission(code, &limits).await?;
        let hash = stored_modules::hash_of(&code);
        let active = self.active_module()?;
        let active_hash = active.as_ref().map(|active| active.hash);

        // If the module is active already, there is no activation to try, and `Transition::None` says so.
        let mut method = ActivationMethod::Change;
        let mut transition = Transition::None;
        if active_hash != Some(hash) {
            method = self.activation_method(mode, active.as_ref(), &manifest)?;
            transition = transition_of(method, active.as_ref(), &manifest);
        } else if mode == Mode::Reinstall {
            return Err(Error::ReinstallOfActive);
        }
        let mut report =
            self.initial_report(hash, &code, &manifest, active.as_ref(), transition)?;
        let keeps_data = method == ActivationMethod::Change;
        let course =
            Course::of(&*self.deps.state.view(), hash, terms.is_deployment || !keeps_data)?;
        let candidate = Candidate {
            hash,
            code,
            manifest,
            keeps_data,
            course,
            operation: method.operation(active_hash, hash, argument.clone()),
            argument,
            active,
            limits,
            check_time: Some(check_time),
        };
        let recent_queries = self.recent_queries().await;
        let deps = Arc::clone(&self.deps);
        self.on_own_thread(guard, move |watcher| async move {
            let compiled = CompiledCandidate::new(&deps, &candidate, Arc::new(watcher)).await?;
            let mut data = compiled.fill_report(&mut report, check_time, &recent_queries).await?;
            if let Some(migration) = &mut report.migration {
                migration.pause = data.verification.add_to(migration.pause, &terms);
            }
            let changes = compiled.compare_modules()?;
            let objections = changes.verdict(&data, &terms);
            if let Some(check) = &mut data.report {
                check.set_changes(&objections, &terms.accepted);
            }
            report.objections = objections;
            report.data_check = data.report;
            report.changes = changes.for_clients;
            report.closes_way_back = changes.closes_way_back;
            Ok(report)
        })
        .await
    }

    /// Returns a report with the facts that are known without running the module.
    fn initial_report(
        &self,
        hash: ModuleHash,
        code: &[u8],
        manifest: &Manifest,
        active: Option<&ActiveModule>,
        transition: Transition,
    ) -> Result<DryRunReport, Error> {
        let chunks = u32::try_from(stored_modules::chunks(code).len()).unwrap_or(u32::MAX);
        let missing = stored_modules::missing_chunks(&*self.deps.state.view(), hash, chunks)?;
        Ok(DryRunReport {
            hash: hash.to_string(),
            name: manifest.name.clone(),
            version: manifest.version.clone(),
            state_version: manifest.state_version,
            bytes: code.len() as u64,
            chunks,
            chunks_missing: u32::try_from(missing.len()).unwrap_or(u32::MAX),
            active: active.map(|active| active.hash.to_string()),
            active_version: active.map(|active| active.manifest.version.clone()),
            transition,
            objections: Vec::new(),
            migration: None,
            data_check: None,
            replay: None,
            changes: Vec::new(),
            closes_way_back: Vec::new(),
        })
    }
}

/// Returns what the activation of `next` would do to the data.
fn transition_of(
    method: ActivationMethod,
    active: Option<&ActiveModule>,
    next: &Manifest,
) -> Transition {
    match (method, active) {
        (ActivationMethod::Reinstall(DataPolicy::Delete), _) => Transition::Reinstall,
        (ActivationMethod::Reinstall(DataPolicy::RequireEmpty), _) | (_, None) => {
            Transition::Install
        }
        (_, Some(active)) => match MigrationDirection::between(&active.manifest, next) {
            Ok(Some(MigrationDirection::Up)) => Transition::Migrate,
            Ok(Some(MigrationDirection::Down)) => Transition::MigrateDown,
            _ => Transition::Unchanged,
        },
    }
}

/// A copy of the state in which the candidate is active.
struct MigratedCopy<'a> {
    copy: ScratchState,
    written: WrittenCollections,
    comparison: ReplayComparison<'a>,
}

impl CompiledCandidate<'_> {
    /// Runs the steps of a dry run, and adds their results to `report`. Returns the result of the check of the data.
    async fn fill_report(
        &self,
        report: &mut DryRunReport,
        check_time: Duration,
        recent_queries: &[Vec<u8>],
    ) -> Result<DataVerdict, Error> {
        let latest_end = self.deps.driver.now() + DRY_RUN_TIME_MAX;
        let view = self.deps.state.view();
        if report.transition == Transition::None {
            // The candidate is active already, so it only reads its data.
            if query::migration(&*view)?.is_some() {
                return Err(Error::Migrating);
            }
            let copy = ScratchState::new(view);
            let findings = self.check_everything(&copy, &WrittenCollections::default())?;
            return Ok(self.data_verdict(findings.as_ref(), &copy, ExpectedPause::default())?);
        }
        drop(view);

        let Some(mut migrated) = self.migrate_newest(&Rebuild::NONE, report).await? else {
            return Ok(DataVerdict::default());
        };
        let findings = self.check_everything(&migrated.copy, &migrated.written)?;
        let mut verdict =
            self.data_verdict(findings.as_ref(), &*migrated.copy.base, ExpectedPause::default())?;
        let mut rebuild = Rebuild::NONE;
        if let Some(findings) = findings.filter(|findings| findings.needs_new_trial) {
            rebuild = findings.rebuild;
            let Some(with_indexes) = self.migrate_newest(&rebuild, report).await? else {
                return Ok(verdict);
            };
            migrated = with_indexes;
        }
        if self.candidate.active.is_none() {
            return Ok(verdict);
        }
        if let Some(migration) = report.migration.as_ref().filter(|_| self.candidate.keeps_data) {
            verdict.pause = migration.pause;
        }

        // The replay begins with a second migration, which takes about as long as the first.
        let migration_ms =
            report.migration.as_ref().map_or(0.0, |migration| migration.milliseconds);
        let time = check_time + Duration::from_secs_f64(migration_ms / 1e3);
        let deadline = latest_end.min(self.deps.driver.now() + time);
        let replay = report.replay.insert(self.replay_since_flush(&rebuild, deadline).await?);
        // Repeat recent commands and queries, unless the replay has *diverged*: the active module has not arrived at
        // the same state as when the entries first ran. It is then not deterministic, so a difference proves nothing.
        if replay.diverged_at.is_none() {
            self.repeat_on_newest_state(migrated.comparison, recent_queries, deadline, replay)
                .await?;
        }
        Ok(verdict)
    }

    /// Activates the candidate on a copy of the newest state. Returns `None` if that fails, and `report` says why.
    async fn migrate_newest(
        &self,
        rebuild: &Rebuild,
        report: &mut DryRunReport,
    ) -> Result<Option<MigratedCopy<'_>>, Error> {
        let view = self.deps.state.view();
        let mut migration =
            MigrationReport { as_of: view.applied_index(), ..MigrationReport::default() };
        let copy = self.copy_with_module(view);
        // Clones of `copy` share their writes, so the comparison will see the migrated data.
        let comparison = ReplayComparison::new(self, copy.clone())?;
        let written = self.migrate(&copy, rebuild, &mut migration).await?;
        report.migration = Some(migration);
        Ok(written.map(|written| MigratedCopy { copy, written, comparison }))
    }

    fn check_everything(
        &self,
        copy: &ScratchState,
        written: &WrittenCollections,
    ) -> Result<Option<Findings>, Error> {
        let without_past = ScratchState::new(copy.view());
        let copy = if self.candidate.keeps_data { copy } else { &without_past };
        self.check_data(CheckedData {
            copy,
            written,
            scope: Scope::Everything,
            rebuild: &Rebuild::NONE,
            reversed: &Reversed::new(),
        })
    }
}
