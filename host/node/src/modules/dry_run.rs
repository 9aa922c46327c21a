//! Tries a new module, the *candidate*, on copies of the state before it is activated. Nothing enters the log.
//!
//! Suppose that version 1 is active, and an operator asks for a *dry run* of version 2. Within a limited time, the node
//! does the following, and reports the results:
//!
//! 1. It activates version 2 on a copy in memory, which runs the migration (`trial_migration`).
//! 2. It lets version 2 decode the migrated data, looks for rows that would be lost, and runs the invariants (`data_check`).
//! 3. It *replays* the entries since the last flush with both versions, on copies of the flushed state (`replay`).
//! 4. It *repeats* recent commands and queries with both versions, on the newest state, and compares the answers.
//!
//! The check before a real deployment (`check`, `full_check`) also uses [`DryRun`], but has no time limit for the data.

mod check;
mod check_task;
mod client_changes;
mod data_check;
mod full_check;
mod future_events;
mod replay;
mod replay_comparison;
mod scratch_state;
mod trial_migration;

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{CheckStage, DryRunReport, MigrationReport, Mode, Transition};
use quorate_core::entry::{DataPolicy, Operation};
use quorate_core::limits::Limits;
use quorate_core::module::{Manifest, ModuleHash, Modules, WithInstances};
use quorate_core::records::{ActiveModule, MigrationDirection};
use quorate_core::state::{Fault, StateView};
use quorate_core::{query, stored_modules};
use quorate_engine::{Engine, THREAD_STACK_BYTES};
use quorate_upgrade::{Findings, Rebuild, Scope, TrialState as _, WrittenCollections};
use tokio::sync::{OwnedMutexGuard, oneshot};

use super::activation::ActivationMethod;
use super::error::Error;
use super::log::ModuleLog;
use super::manager::{ManagerDeps, ModuleManager};
pub(super) use check::Checks;
use client_changes::ModuleVersion;
use data_check::{CheckedData, report_of};
use replay_comparison::ReplayComparison;
use scratch_state::ScratchState;

/// Time for each migration of a dry run.
const MIGRATION_TIME_MAX: Duration = Duration::from_secs(20);
/// A long scan checks after this many keys whether it should stop.
const KEYS_PER_STOP_CHECK: u64 = 4096;

/// Follows the progress of a dry run or a check, and can stop it.
trait Watcher: Send + Sync {
    /// `progress` is the number of values or steps since the last call. Returns false if the work is no longer wanted.
    fn should_continue(&self, progress: u64) -> bool;

    fn begin_stage(&self, _stage: CheckStage, _total: u64) {}
}

/// Stops the work when its request is cancelled. Nothing is ever sent: the request only holds the receiver.
struct RequestWatcher(oneshot::Sender<()>);

impl Watcher for RequestWatcher {
    fn should_continue(&self, _progress: u64) -> bool {
        !self.0.is_closed()
    }
}

impl ModuleManager {
    /// Tries out a module on copies of the state. Only one dry run runs at a time.
    ///
    /// The module has `check_time` to decode the data, and the comparison of the rows has the same time again.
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
        }
        let mut report =
            self.initial_report(hash, &code, &manifest, active.as_ref(), transition)?;
        let mut replaced = None;
        if let Some(active) = active
            .clone()
            .filter(|active| active.hash != hash && active.manifest.name == manifest.name)
        {
            replaced = Some((self.code(active.hash).await?, active));
        }
        let candidate = DryRunCandidate {
            hash,
            code,
            operation: method.operation(active_hash, hash, argument),
            active,
            limits,
            check_time: Some(check_time),
        };
        let deps = Arc::clone(&self.deps);
        self.on_own_thread(guard, move |watcher| async move {
            let dry_run = DryRun::new(&deps, &candidate, Arc::new(watcher)).await?;
            dry_run.fill_report(&mut report).await?;
            if let Some((code, active)) = &replaced {
                let old = ModuleVersion { hash: active.hash, manifest: &active.manifest, code };
                let new = ModuleVersion { hash, manifest: &manifest, code: &candidate.code };
                let keeps_data = method == ActivationMethod::Change;
                let changes = dry_run.compare_modules(old, new, keeps_data)?;
                report.changes = changes.for_clients;
                report.closes_way_back = changes.closes_way_back;
            }
            Ok(report)
        })
        .await
    }

    /// Runs `work` on a new thread, so that module code does not block the node. The lock `guard` is held until the
    /// thread ends, even if this future is dropped earlier.
    async fn on_own_thread<T: Send + 'static, F>(
        &self,
        guard: OwnedMutexGuard<()>,
        work: impl FnOnce(RequestWatcher) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        // Dropping this future drops `_request_is_alive`, which the watcher notices.
        let (watched, _request_is_alive) = oneshot::channel();
        let (result_sender, result_receiver) = oneshot::channel();
        let work = work(RequestWatcher(watched));
        let run = async move {
            let _guard = guard;
            // Sending fails if the request was cancelled.
            let _ = result_sender.send(work.await);
        };
        let thread = self.deps.driver.thread("quorate-dry-run", THREAD_STACK_BYTES, run);
        let thread =
            thread.map_err(|error| Fault::new(format!("cannot start a thread: {error}")))?;
        // The sender is dropped without a result only if the thread ends early.
        let result = result_receiver.await.unwrap_or(Err(Error::Busy));
        thread.ended().await;
        result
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

/// The module that is tried out.
struct DryRunCandidate {
    hash: ModuleHash,
    code: Vec<u8>,
    /// The operation that would activate the module.
    operation: Operation,
    /// The module that it would replace.
    active: Option<ActiveModule>,
    limits: Limits,
    /// Time for the module to decode all data, and again for comparing the rows. `None` is no limit.
    check_time: Option<Duration>,
}

/// A compiled candidate, ready to run on copies of the state. The submodules add the steps of a dry run or a check.
struct DryRun<'a> {
    deps: &'a ManagerDeps,
    candidate: &'a DryRunCandidate,
    watcher: Arc<dyn Watcher>,
    /// The node's compiled modules. Their instances write to `module_log`.
    modules: Box<dyn Modules>,
    /// A log of its own, which keeps the lines and traps of this run out of the node's module log.
    module_log: ModuleLog,
}

/// A copy of the state in which the candidate is active.
struct MigratedCopy<'a> {
    copy: ScratchState,
    written: WrittenCollections,
    comparison: ReplayComparison<'a>,
}

impl<'a> DryRun<'a> {
    /// Compiles the candidate.
    async fn new(
        deps: &'a ManagerDeps,
        candidate: &'a DryRunCandidate,
        watcher: Arc<dyn Watcher>,
    ) -> Result<Self, Error> {
        let engine = Arc::clone(&deps.engine);
        let hash = candidate.hash;
        let code = candidate.code.clone();
        let limits = candidate.limits.module.clone();
        deps.driver.blocking(move || engine.load_ahead(hash, &code, &limits)).await??;

        let module_log = ModuleLog::new(deps.driver.clone());
        Ok(Self {
            deps,
            candidate,
            watcher,
            modules: modules_logging_to(Arc::clone(&deps.engine), module_log.clone()),
            module_log,
        })
    }

    /// Runs the steps of a dry run, and adds their results to `report`.
    async fn fill_report(&self, report: &mut DryRunReport) -> Result<(), Error> {
        let view = self.deps.state.view();
        if report.transition == Transition::None {
            // The candidate is active already, so it only reads its data.
            if query::migration(&*view)?.is_some() {
                return Err(Error::Migrating);
            }
            let findings =
                self.check_everything(&ScratchState::new(view), &WrittenCollections::default())?;
            report.data_check = findings.as_ref().map(report_of);
            return Ok(());
        }
        drop(view);

        let Some(mut migrated) = self.migrate_newest(&Rebuild::NONE, report).await? else {
            return Ok(());
        };
        let findings = self.check_everything(&migrated.copy, &migrated.written)?;
        report.data_check = findings.as_ref().map(report_of);
        let mut rebuild = Rebuild::NONE;
        if let Some(findings) = findings.filter(|findings| findings.needs_new_trial) {
            rebuild = findings.rebuild;
            let Some(with_indexes) = self.migrate_newest(&rebuild, report).await? else {
                return Ok(());
            };
            migrated = with_indexes;
        }
        if self.candidate.active.is_none() {
            return Ok(());
        }

        let replay = report.replay.insert(self.replay_since_flush(&rebuild).await?);
        // Repeat recent commands and queries, unless the replay has *diverged*: the active module has not arrived at
        // the same state as when the entries first ran. It is then not deterministic, so a difference proves nothing.
        if replay.diverged_at.is_none() {
            self.repeat_on_newest_state(migrated.comparison, replay).await?;
        }
        Ok(())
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
        let keeps_data = matches!(self.candidate.operation, Operation::Activate { .. });
        let without_past = ScratchState::new(copy.view());
        let copy = if keeps_data { copy } else { &without_past };
        self.check_data(CheckedData {
            copy,
            written,
            scope: Scope::Everything,
            rebuild: &Rebuild::NONE,
        })
    }

    /// Returns true if the result is no longer wanted.
    fn is_cancelled(&self) -> bool {
        !self.watcher.should_continue(0)
    }

    /// Returns a writable copy of `base`, in which the candidate is stored.
    fn copy_with_module(&self, base: Arc<dyn StateView>) -> ScratchState {
        let copy = ScratchState::new(base);
        copy.store_module(self.candidate.hash, &self.candidate.code);
        copy
    }
}

/// Returns the modules of `engine`, with instances that write their lines and traps to `log`.
pub(super) fn modules_logging_to(engine: Arc<Engine>, log: ModuleLog) -> Box<dyn Modules> {
    Box::new(WithInstances::new(Arc::clone(&engine), move |hash, limits| {
        engine.instantiate_with_diagnostics(hash, limits, Arc::new(log.clone()))
    }))
}
