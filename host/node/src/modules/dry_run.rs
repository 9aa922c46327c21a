//! Dry runs: what a module would do if it were activated now. Nothing enters the log.
//!
//! A dry run works on copies of the state in memory. First it activates the module on the newest
//! state, with its migration. The module then decodes all values ([`DataCheckReport`]). The active
//! and the new module also execute recent commands and queries, and their answers are compared
//! ([`ReplayComparison`]).

mod added_fields;
mod data_check;
mod replay;
mod scratch_state;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::apply::{EntryResult, apply};
use quorate_core::entry::{DataPolicy, Entry, Operation};
use quorate_core::keys;
use quorate_core::limits::Limits;
use quorate_core::module::{
    Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection, Modules,
};
use quorate_core::query;
use quorate_core::records::{
    ActiveModule, MigrationDirection, ModuleRecord, NotActivated, Record as _,
};
use quorate_core::result::OperationResult;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_core::stored_modules;
use quorate_engine::Engine;
use quorate_runtime::drive::Instant;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::activation::{ActivationMethod, Mode, hook};
use super::error::ActivationFailure;
use super::log::{FailedActivation, ModuleLog};
use super::manager::ManagerDeps;
use super::{Error, ModuleManager};
use crate::text;
pub use data_check::DataCheckReport;
use replay::ReplayComparison;
use scratch_state::ScratchState;

/// Limits on a migration. The copy of the state is in memory.
const MIGRATION_TIME_MAX: Duration = Duration::from_secs(20);
const MIGRATION_BYTES_MAX: u64 = 256 << 20;
/// Keys that are counted before the clock is read again.
const KEYS_PER_TIME_CHECK: u64 = 4096;
/// Stack of the dry run's thread. The apply thread has the same.
const STACK_BYTES: usize = 16 << 20;
/// Index of the activation and the queries of a dry run. No entry of the log has it.
pub(super) const INDEX: u64 = u64::MAX - 1;

/// The result of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self", rename_all = "kebab-case")]
pub struct DryRunReport {
    pub hash: String,
    pub name: String,
    pub version: String,
    pub state_version: u32,
    /// Length of the module.
    pub bytes: u64,
    pub chunks: u32,
    /// Chunks that are not stored yet.
    pub chunks_missing: u32,
    /// Hash of the active module.
    pub active: Option<String>,
    /// Version of the active module.
    pub active_version: Option<String>,
    /// `none` (the module is active already), `install`, `unchanged` (the state version is the
    /// same), `migrate`, `migrate-down` or `reinstall`.
    pub transition: String,
    pub migration: Option<MigrationReport>,
    /// Null if the migration failed, or if the module has no function for the check.
    pub data_check: Option<DataCheckReport>,
    pub replay: Option<ReplayReport>,
}

/// The result of the migration, or of `quorate_init`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct MigrationReport {
    /// The newest entry of the state.
    #[serde(with = "text")]
    pub as_of: u64,
    /// `success`, or the slug of the reason for the failure.
    pub outcome: String,
    /// The reason for the failure, and its place in the module.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    pub milliseconds: f64,
    #[serde(with = "text")]
    pub fuel: u64,
    #[serde(with = "text")]
    pub fuel_max: u64,
    /// Keys that the module looked up or scanned.
    #[serde(with = "text")]
    pub keys_read: u64,
    #[serde(with = "text")]
    pub keys_written: u64,
    #[serde(with = "text")]
    pub keys_deleted: u64,
    /// Size of the module's data. Null, like the next three, if counting took too long.
    #[serde(with = "text::option")]
    pub keys_before: Option<u64>,
    #[serde(with = "text::option")]
    pub bytes_before: Option<u64>,
    #[serde(with = "text::option")]
    pub keys_after: Option<u64>,
    #[serde(with = "text::option")]
    pub bytes_after: Option<u64>,
}

/// Compares the answers of the active (`was`) and the new module (`would`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", rename_all = "kebab-case")]
pub struct ReplayReport {
    /// The first entry after the newest flush.
    #[serde(with = "text")]
    pub from: u64,
    /// The last entry that was replayed. Less than `from` if there was none.
    #[serde(with = "text")]
    pub to: u64,
    /// Number of these entries that have operations.
    pub entries: u64,
    /// Number of their commands.
    pub commands: u64,
    /// Entries at which the replay had the same hash as the state.
    pub compared_hashes: u64,
    /// The first entry at which the hash differed. This node or the active module is not
    /// deterministic.
    #[serde(with = "text::option")]
    pub diverged_at: Option<u64>,
    /// All commands since the flush were replayed, and their hashes were the same.
    pub complete: bool,
    /// The reason for leaving out commands since the flush.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_because: Option<String>,
    /// Commands from before the flush that were repeated on the newest state.
    pub repeated: u64,
    /// Recent queries that were repeated on the newest state.
    pub queries: u64,
    /// Number of different answers.
    pub differing: u64,
    /// The first of them.
    pub differences: Vec<AnswerDifference>,
    /// Number of answers that only have new fields. They do not count as different.
    #[serde(default)]
    pub extended: u64,
    /// The first of them.
    #[serde(default)]
    pub extensions: Vec<AnswerDifference>,
    #[serde(with = "text")]
    pub fuel_was: u64,
    #[serde(with = "text")]
    pub fuel_would: u64,
    pub traps_was: u64,
    pub traps_would: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct AnswerDifference {
    /// A command as INDEX:POSITION in the log, or a query as the module displays it.
    pub to: String,
    /// The answer of the active module, as that module displays it, or else in hexadecimal.
    pub was: String,
    /// The answer of the new module.
    pub would: String,
}

/// Receives the report. It is closed if the client has gone, and the dry run then stops.
type Reply = oneshot::Sender<Result<DryRunReport, Error>>;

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
        if active.as_ref().is_some_and(|active| active.hash == hash) {
            return self.describe(hash, &code, &manifest, active.as_ref(), "none");
        }
        let method = self.activation_method(mode, active.as_ref(), &manifest)?;
        let transition = transition(method, active.as_ref(), &manifest);
        let mut report = self.describe(hash, &code, &manifest, active.as_ref(), transition)?;
        let expected = active.as_ref().map(|active| active.hash);
        let operation = method.operation(expected, hash, argument);
        let candidate = DryRunCandidate { hash, code, operation, active, limits, check_time };
        let (reply, replied) = oneshot::channel();
        let deps = Arc::clone(&self.deps);
        let run = async move {
            // The next dry run must wait for the end of this thread.
            let _turn = turn;
            let result = DryRun::run(&deps, &candidate, &mut report, &reply).await;
            // The client may have gone.
            let _ = reply.send(result.map(|()| report));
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
        transition: &str,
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
            transition: transition.to_owned(),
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
) -> &'static str {
    match (method, active) {
        (ActivationMethod::Reinstall(DataPolicy::Delete), _) => "reinstall",
        (ActivationMethod::Reinstall(DataPolicy::RequireEmpty), _) | (_, None) => "install",
        (_, Some(active)) => match MigrationDirection::between(&active.manifest, next) {
            Ok(Some(MigrationDirection::Up)) => "migrate",
            Ok(Some(MigrationDirection::Down)) => "migrate-down",
            _ => "unchanged",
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
    /// Time for the module to decode all data.
    pub(super) check_time: Duration,
}

pub(super) struct DryRun<'a> {
    pub(super) deps: &'a ManagerDeps,
    pub(super) candidate: &'a DryRunCandidate,
    reply: &'a Reply,
    /// End of the time for the migration.
    deadline: Instant,
    pub(super) modules: IsolatedModules,
}

/// The result of an activation on a copy of the state.
enum TrialActivation {
    /// Succeeded or failed.
    Ended(Box<EntryResult>),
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
        reply: &Reply,
    ) -> Result<(), Error> {
        let dry_run = DryRun::new(deps, candidate, reply).await?;
        let view = deps.state.view();
        let index = view.applied_index();
        let (migration, newest) = dry_run.migrate(view, index).await?;
        let has_migrated = migration.outcome == "success";
        report.migration = Some(migration);
        if !has_migrated {
            return Ok(());
        }
        // The replay migrates again, so it must run before a long check uses up the time for that.
        if candidate.active.is_some() {
            report.replay = Some(dry_run.replay_since_flush().await?);
        }
        report.data_check = dry_run.check_data(newest.new_state()).await?;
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
        reply: &'a Reply,
    ) -> Result<Self, Error> {
        let log = ModuleLog::new(deps.driver.clone());
        let modules = IsolatedModules { engine: Arc::clone(&deps.engine), log };
        let (engine, limits) = (Arc::clone(&deps.engine), candidate.limits.module.clone());
        let (hash, code) = (candidate.hash, candidate.code.clone());
        let compile = move || engine.load_ahead(hash, &code, &limits);
        deps.driver.background(compile).await??;
        let deadline = deps.driver.now() + MIGRATION_TIME_MAX;
        Ok(Self { deps, candidate, reply, deadline, modules })
    }

    /// Returns true if the client has gone.
    pub(super) fn is_cancelled(&self) -> bool {
        self.reply.is_closed()
    }

    /// Activates the module on a copy of `view`, whose newest entry is `index`. Also returns the
    /// state with the active and with the new module.
    ///
    /// # Errors
    /// [`Error::Migrating`] if the state is being migrated to another module.
    async fn migrate(
        &self,
        view: Arc<dyn StateView>,
        index: u64,
    ) -> Result<(MigrationReport, ReplayComparison<'_>), Error> {
        let copy = self.copy_with_module(Arc::clone(&view));
        let states = ReplayComparison::new(self, Arc::clone(&view), Arc::clone(&copy))?;
        let started = self.deps.driver.now();
        let activation = self.activate(&copy).await?;
        let took = self.deps.driver.now().saturating_duration_since(started);
        let mut report = MigrationReport {
            as_of: index,
            outcome: "success".to_owned(),
            milliseconds: took.as_secs_f64() * 1e3,
            fuel_max: self.candidate.limits.module.fuel_per_command,
            keys_read: copy.keys_read(),
            ..MigrationReport::default()
        };
        match activation {
            TrialActivation::Ended(applied) => {
                report.fuel = applied.stats.fuel;
                if let Some(OperationResult::NotActivated(why)) = applied.results.first() {
                    why.slug().clone_into(&mut report.outcome);
                    report.message = Some(self.explain(why));
                }
                self.measure(&*view, &copy, &mut report)?;
            }
            TrialActivation::Unfinished { steps, bytes } => {
                "module-dry-run-unfinished".clone_into(&mut report.outcome);
                let message = format!("it did not end in {steps} steps, which wrote {bytes} bytes");
                report.message = Some(message);
            }
            TrialActivation::Migrating => return Err(Error::Migrating),
        }
        Ok((report, states))
    }

    /// Returns the state of the newest flush with the active and with the new module, or the reason
    /// why the new one cannot be activated there.
    pub(super) async fn at_flush(
        &self,
        flushed: Arc<dyn StateView>,
    ) -> Result<Result<ReplayComparison<'_>, String>, Error> {
        let copy = self.copy_with_module(Arc::clone(&flushed));
        let applied = match self.activate(&copy).await? {
            TrialActivation::Ended(applied) => applied,
            TrialActivation::Unfinished { .. } => {
                return Ok(Err("the migration takes too long".to_owned()));
            }
            TrialActivation::Migrating => {
                return Ok(Err("another migration is running".to_owned()));
            }
        };
        if let Some(OperationResult::NotActivated(why)) = applied.results.first() {
            return Ok(Err(format!("the activation fails: {}", self.explain(why))));
        }
        Ok(Ok(ReplayComparison::new(self, flushed, copy)?))
    }

    /// Copies `base` and stores the module there.
    fn copy_with_module(&self, base: Arc<dyn StateView>) -> Arc<ScratchState> {
        let copy = ScratchState::new(base);
        let DryRunCandidate { hash, code, .. } = self.candidate;
        let chunks = stored_modules::chunks(code);
        let total = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        let record = ModuleRecord { total, present: total, bytes: code.len() as u64 };
        copy.write([(keys::module(*hash), Some(record.to_bytes().into()))]);
        copy.write((0..).zip(chunks).map(|(number, chunk)| {
            let chunk: Value = chunk.into();
            (keys::module_chunk(*hash, number), Some(chunk))
        }));
        copy
    }

    /// Activates the module in `copy`, with all steps of its migration. The result has the fuel of
    /// all steps and the outcome of the last.
    async fn activate(&self, copy: &Arc<ScratchState>) -> Result<TrialActivation, Error> {
        let time_us = query::meta(&**copy)?.time_us;
        let mut applied = self.apply(copy, INDEX, &self.entry(self.candidate.operation.clone()))?;
        if let Some(OperationResult::Refused(_)) = applied.results.first() {
            return Ok(TrialActivation::Migrating);
        }
        let mut steps = 0;
        while let Some(number) = applied.migration_step {
            steps += 1;
            let bytes = copy.bytes_written();
            if self.is_cancelled() {
                return Err(Error::Busy);
            }
            if self.deps.driver.now() >= self.deadline || bytes > MIGRATION_BYTES_MAX {
                return Ok(TrialActivation::Unfinished { steps, bytes });
            }
            yield_now().await;
            let step = self.apply(copy, INDEX, &self.entry(Operation::MigrationStep { number }))?;
            applied.migration_step = step.migration_step;
            applied.stats.fuel += step.stats.fuel;
            let is_outcome = |result: &OperationResult| {
                matches!(
                    result,
                    OperationResult::Activated { .. } | OperationResult::NotActivated(_)
                )
            };
            if step.results.iter().any(is_outcome) {
                applied.results = step.results;
            }
        }
        // The active module does not get these entries, but both modules must see the same time.
        copy.change_meta(|meta| meta.time_us = time_us)?;
        Ok(TrialActivation::Ended(Box::new(applied)))
    }

    /// Returns an entry that is not in the log.
    pub(super) fn entry(&self, operation: Operation) -> Entry {
        // With time 0, the replicated clock advances by a microsecond.
        let seed = self.deps.driver.random();
        Entry { time_us: 0, seed, operations: vec![operation] }
    }

    pub(super) fn apply(
        &self,
        copy: &Arc<ScratchState>,
        index: u64,
        entry: &Entry,
    ) -> Result<EntryResult, Fault> {
        let base: Arc<dyn StateView> = copy.clone();
        let mut applied = apply(&base, &self.modules, index, &entry.encode())?;
        copy.write(std::mem::take(&mut applied.writes));
        Ok(applied)
    }

    /// Adds the writes of the migration, and the size of the module's data before and after.
    fn measure(
        &self,
        before: &dyn StateView,
        copy: &ScratchState,
        report: &mut MigrationReport,
    ) -> Result<(), Error> {
        let (mut added, mut removed) = (DataSize::default(), DataSize::default());
        for (key, value) in copy.module_writes() {
            match &value {
                Some(value) => {
                    report.keys_written += 1;
                    added.add(&key, value);
                }
                None => report.keys_deleted += 1,
            }
            if let Some(value) = before.get(&key)? {
                removed.add(&key, &value);
            }
        }
        if let Some(size) = self.data_size(before)? {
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
            index: INDEX,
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
