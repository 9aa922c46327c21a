//! Dry runs: what a module would do if it were activated now. Nothing enters the log.
//!
//! A dry run works on copies of the state in memory. First it activates the module on the newest
//! state, with its migration. The module then decodes all values (`data_check`). The active
//! and the new module also execute recent commands and queries, and their answers are compared
//! ([`ReplayComparison`]).

mod changed_data;
mod check;
mod check_task;
mod client_changes;
mod data_check;
mod full_check;
mod moving_view;
mod replay;
mod scratch_state;

use std::sync::Arc;
use std::time::Duration;

use quorate_admin_api::{DryRunReport, MigrationOutcome, MigrationReport, Mode, Transition};
use quorate_core::data_check::DataCheck;
use quorate_core::entry::{DataPolicy, Operation};
use quorate_core::limits::Limits;
use quorate_core::module::{
    Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::records::{ActiveModule, MigrationDirection, NotActivated};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_core::{keys, query, stored_modules};
use quorate_engine::Engine;
use quorate_runtime::drive::Instant;
use quorate_trial::{Activation, TRIAL_INDEX, TrialState as _};
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::task::yield_now;

use super::activation::{ActivationMethod, hook};
use super::error::{ActivationFailure, Error};
use super::log::{FailedActivation, ModuleLog};
use super::manager::{ManagerDeps, ModuleManager};
pub(super) use check::Checks;
use replay::ReplayComparison;
use scratch_state::ScratchState;

/// Limits on a migration in a dry run. The copy of the state is in memory.
const MIGRATION_TIME_MAX: Duration = Duration::from_secs(20);
const MIGRATION_BYTES_MAX: u64 = 256 << 20;
/// Keys that are counted before the clock is read again.
const KEYS_PER_TIME_CHECK: u64 = 4096;
/// Stack of the dry run's thread. The apply thread has the same.
const STACK_BYTES: usize = 16 << 20;

/// Is closed if the client has gone, and the dry run then stops.
type Caller = oneshot::Sender<()>;

/// Follows the progress of a dry run or a check, and can stop it.
trait Watcher: Sync {
    /// Gets the number of values or steps since the last call. Returns false if the work is no longer wanted.
    fn goes_on(&self, progress: u64) -> bool;
}

impl Watcher for Caller {
    fn goes_on(&self, _: u64) -> bool {
        !self.is_closed()
    }
}

impl ModuleManager {
    /// Tries out a module on copies of the state. One dry run at a time. Cancel-safe: a cancelled
    /// one stops at the next migration step or entry. The check of the data ends after `check_time`.
    ///
    /// # Errors
    /// Those that [`ModuleManager::activate`] returns before it proposes anything,
    /// [`Error::Migrating`] during a migration, and [`Error::Busy`] during another dry run.
    pub async fn dry_run(
        &self,
        code: Vec<u8>,
        mode: Mode,
        argument: Vec<u8>,
        check_time: Duration,
    ) -> Result<DryRunReport, Error> {
        let turn = Arc::clone(&self.dry_run_turn).try_lock_owned();
        let turn = turn.map_err(|_| Error::Busy)?;
        self.confirm_leader().await?;
        let limits = query::limits(&*self.deps.state.view())?;
        let (code, manifest) = self.check_admission(code, &limits).await?;
        let hash = stored_modules::hash_of(&code);
        let active = self.active_module()?;
        let (method, transition) = if active.as_ref().is_some_and(|active| active.hash == hash) {
            (ActivationMethod::Change, Transition::None)
        } else {
            let method = self.activation_method(mode, active.as_ref(), &manifest)?;
            (method, transition(method, active.as_ref(), &manifest))
        };
        let mut report = self.describe(hash, &code, &manifest, active.as_ref(), transition)?;
        let expected = active.as_ref().map(|active| active.hash);
        let operation = method.operation(expected, hash, argument);
        let check_time = Some(check_time);
        let candidate = DryRunCandidate { hash, code, operation, active, limits, check_time };
        let deps = Arc::clone(&self.deps);
        self.on_own_thread(turn, move |caller| async move {
            DryRun::run(&deps, &candidate, &mut report, &caller).await.map(|()| report)
        })
        .await
    }

    /// Runs module code without blocking the node. Holds `turn` until the thread ends.
    async fn on_own_thread<T: Send + 'static, F>(
        &self,
        turn: OwnedMutexGuard<()>,
        work: impl FnOnce(Caller) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let ((caller, _waiting), (reply, replied)) = (oneshot::channel(), oneshot::channel());
        let work = work(caller);
        let run = async move {
            let _turn = turn;
            // The client may have gone.
            let _ = reply.send(work.await);
        };
        let thread = self.deps.driver.thread("quorate-dry-run", STACK_BYTES, run);
        let thread =
            thread.map_err(|error| Fault::new(format!("cannot start a thread: {error}")))?;
        let result = replied.await.unwrap_or(Err(Error::Busy));
        thread.ended().await;
        result
    }

    fn describe(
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
        })
    }
}

fn transition(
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
pub(super) struct DryRunCandidate {
    pub(super) hash: ModuleHash,
    code: Vec<u8>,
    /// The operation that would activate the module.
    operation: Operation,
    pub(super) active: Option<ActiveModule>,
    pub(super) limits: Limits,
    /// Time for the module to decode all data, and again for comparing the rows. `None` is no limit.
    pub(super) check_time: Option<Duration>,
}

pub(super) struct DryRun<'a> {
    pub(super) deps: &'a ManagerDeps,
    pub(super) candidate: &'a DryRunCandidate,
    watcher: &'a dyn Watcher,
    /// End of the time for the migration.
    deadline: Instant,
    pub(super) modules: IsolatedModules,
}

/// The result of an activation on a copy of the state.
enum TrialActivation {
    /// `fuel` is that of all steps.
    Ended { fuel: u64, failure: Option<NotActivated> },
    /// The migration exceeded a limit.
    Unfinished { steps: u32, bytes: u64 },
    /// The state is being migrated to another module.
    Migrating,
}

impl<'a> DryRun<'a> {
    async fn run(
        deps: &ManagerDeps,
        candidate: &DryRunCandidate,
        report: &mut DryRunReport,
        caller: &Caller,
    ) -> Result<(), Error> {
        let dry_run = DryRun::new(deps, candidate, caller).await?;
        let view = deps.state.view();
        if report.transition == Transition::None {
            // Nothing prepares the data for the active module, so this check finds its stale indexes.
            if query::migration(&*view)?.is_some() {
                return Err(Error::Migrating);
            }
            report.data_check = dry_run.check_data(view, DataCheck::default()).await?;
            return Ok(());
        }
        let index = view.applied_index();
        let copy = dry_run.copy_with_module(view);
        let (migration, newest) = dry_run.migrate(&copy, index).await?;
        let has_migrated = migration.outcome == MigrationOutcome::Success;
        report.migration = Some(migration);
        if !has_migrated {
            return Ok(());
        }
        // The replay migrates again, so it must run before a long check uses up the time for that.
        if candidate.active.is_some() {
            report.replay = Some(dry_run.replay_since_flush().await?);
        }
        report.data_check = dry_run.check_data(copy.view(), DataCheck::default()).await?;
        if let Some(check) = &mut report.data_check
            && matches!(candidate.operation, Operation::Activate { .. })
        {
            dry_run.compare_data(&copy, None, check)?;
        }
        if let Some(replay) = &mut report.replay
            && replay.diverged_at.is_none()
        {
            dry_run.repeat_on(newest, replay).await?;
        }
        Ok(())
    }

    /// Compiles the module in the background.
    async fn new(
        deps: &'a ManagerDeps,
        candidate: &'a DryRunCandidate,
        watcher: &'a dyn Watcher,
    ) -> Result<Self, Error> {
        let log = ModuleLog::new(deps.driver.clone());
        let modules = IsolatedModules { engine: Arc::clone(&deps.engine), log };
        let (engine, limits) = (Arc::clone(&deps.engine), candidate.limits.module.clone());
        let (hash, code) = (candidate.hash, candidate.code.clone());
        let compile = move || engine.load_ahead(hash, &code, &limits);
        deps.driver.background(compile).await??;
        let deadline = deps.driver.now() + MIGRATION_TIME_MAX;
        Ok(Self { deps, candidate, watcher, deadline, modules })
    }

    /// Returns true if the client has gone.
    pub(super) fn is_cancelled(&self) -> bool {
        !self.watcher.goes_on(0)
    }

    /// Activates the module on `copy`, whose newest entry is `index`. Also returns the
    /// state with the active and with the new module.
    ///
    /// # Errors
    /// [`Error::Migrating`] if the state is being migrated to another module.
    async fn migrate(
        &self,
        copy: &ScratchState,
        index: u64,
    ) -> Result<(MigrationReport, ReplayComparison<'_>), Error> {
        let states = ReplayComparison::new(self, copy.clone())?;
        let started = self.deps.driver.now();
        let activation = self.activate(copy).await?;
        let took = self.deps.driver.now().saturating_duration_since(started);
        let mut report = MigrationReport {
            as_of: index,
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
                    report.message = Some(self.explain(why));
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
        Ok((report, states))
    }

    /// Returns the state of the newest flush with the active and with the new module, or the reason
    /// why the new one cannot be activated there.
    async fn at_flush(
        &self,
        flushed: Arc<dyn StateView>,
    ) -> Result<Result<ReplayComparison<'_>, String>, Error> {
        let copy = self.copy_with_module(flushed);
        Ok(match self.activate(&copy).await? {
            TrialActivation::Ended { failure: None, .. } => Ok(ReplayComparison::new(self, copy)?),
            TrialActivation::Ended { failure: Some(why), .. } => {
                Err(format!("the activation fails: {}", self.explain(&why)))
            }
            TrialActivation::Unfinished { .. } => Err("the migration takes too long".to_owned()),
            TrialActivation::Migrating => Err("another migration is running".to_owned()),
        })
    }

    /// Copies `base` and stores the module there.
    fn copy_with_module(&self, base: Arc<dyn StateView>) -> ScratchState {
        let copy = ScratchState::new(base);
        copy.store_module(self.candidate.hash, &self.candidate.code);
        copy
    }

    /// Activates the module in `copy`, unless its migration exceeds a limit.
    async fn activate(&self, copy: &ScratchState) -> Result<TrialActivation, Error> {
        let mut activation = Activation::new(copy, self.candidate.operation.clone())?;
        while activation.step(&self.modules, self.deps.driver.random())? {
            if self.is_cancelled() {
                return Err(Error::Busy);
            }
            let bytes = copy.bytes_written();
            if self.deps.driver.now() >= self.deadline || bytes > MIGRATION_BYTES_MAX {
                return Ok(TrialActivation::Unfinished { steps: activation.steps, bytes });
            }
            yield_now().await;
        }
        if activation.is_refused {
            return Ok(TrialActivation::Migrating);
        }
        Ok(TrialActivation::Ended { fuel: activation.fuel, failure: activation.failure })
    }

    /// Adds the writes of the migration, and the size of the module's data before and after.
    fn measure(&self, copy: &ScratchState, report: &mut MigrationReport) -> Result<(), Error> {
        let (mut added, mut removed) = (DataSize::default(), DataSize::default());
        for (key, value) in copy.module_writes() {
            match &value {
                Some(value) => {
                    report.keys_written += 1;
                    added.add(&key, value);
                }
                None => report.keys_deleted += 1,
            }
            if let Some(value) = copy.base.get(&key)? {
                removed.add(&key, &value);
            }
        }
        if let Some(size) = self.data_size(&*copy.base)? {
            report.keys_before = Some(size.keys);
            report.bytes_before = Some(size.bytes);
            report.keys_after = Some(size.keys + added.keys - removed.keys);
            report.bytes_after = Some(size.bytes + added.bytes - removed.bytes);
        }
        Ok(())
    }

    /// Counts the module's data. Returns `None` if the time is over.
    fn data_size(&self, view: &dyn StateView) -> Result<Option<DataSize>, Fault> {
        let mut size = DataSize::default();
        let mut is_over = false;
        let (start, end) = keys::module_data();
        let mut visit = |key: &[u8], value: &Value| {
            size.add(key, value);
            if size.keys % KEYS_PER_TIME_CHECK == 0 {
                is_over = self.deps.driver.now() >= self.deadline || self.is_cancelled();
            }
            if is_over { Visit::Stop } else { Visit::More }
        };
        view.scan(&start, Some(&end), Order::Ascending, &mut visit)?;
        Ok(Some(size).filter(|_| !is_over))
    }

    fn explain(&self, why: &NotActivated) -> String {
        let failed = FailedActivation {
            index: TRIAL_INDEX,
            module: self.candidate.hash,
            code: why.slug(),
            message: String::new(),
            lines: Vec::new(),
        };
        let active = self.candidate.active.as_ref().map(|active| active.hash);
        let failed = self.modules.log.with_cause(failed, active, 0);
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

/// The node's compiled modules with a log of their own. Lines and traps of a dry run are not those
/// of the cluster.
#[derive(Debug)]
pub(super) struct IsolatedModules {
    engine: Arc<Engine>,
    log: ModuleLog,
}

impl Modules for IsolatedModules {
    fn load(
        &self,
        hash: ModuleHash,
        code: &[u8],
        limits: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        self.engine.load(hash, code, limits)
    }

    fn is_loaded(&self, hash: ModuleHash) -> bool {
        self.engine.is_loaded(hash)
    }

    fn level_max(&self) -> u32 {
        self.engine.level_max()
    }

    fn instantiate(
        &self,
        hash: ModuleHash,
        limits: &ModuleLimits,
    ) -> Result<Box<dyn Instance>, Fault> {
        self.engine.instantiate_with_diagnostics(hash, limits, Arc::new(self.log.clone()))
    }
}
