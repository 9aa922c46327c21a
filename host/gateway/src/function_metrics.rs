//! Metrics for each *function* of the module, that is, for each of its commands and queries: the number of calls by
//! outcome, and their duration.
//!
//! Each function has its own Prometheus series. The names come only from the module's schema, so callers cannot create
//! series. The series are created when a module becomes active, and removed when the active module lacks the function.
//!
//! Every node applies a command, but only the node that has proposed it counts it. So followers count nothing, and
//! neither does a replay of the log.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use quorate_core::entry::Operation;
use quorate_core::module::{Export, ModuleHash, ModuleReturn, Modules as _, PayloadKind};
use quorate_core::query;
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{Fault, StateView};
use quorate_engine::{Conversion, Engine, QueryError};
use quorate_protocol::v2::Outcome;
use quorate_raft::types::AppliedEntry;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{CallOutcome, FunctionSeries, Metrics};
use quorate_schema::{FunctionNames, Schema};
use quorate_storage::state::StateStore;

use crate::module_queries::DEADLINE_TICKS;

/// The label of all payloads that call no function of the schema.
const OTHER: &str = "(other)";
/// Interval at which the node checks for a change of the active module.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the series of the module's functions, and counts their calls. Cheap to clone.
#[derive(Debug, Clone)]
pub struct FunctionMetrics(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    engine: Arc<Engine>,
    driver: Driver,
    metrics: Arc<Metrics>,
    /// The series of the active module. Those of earlier modules stay until `remove_inactive` runs.
    modules: RwLock<Vec<Arc<ModuleSeries>>>,
}

/// The series of all functions of one module.
#[derive(Debug)]
pub(crate) struct ModuleSeries {
    module: ModuleHash,
    driver: Driver,
    commands: SeriesByName,
    queries: SeriesByName,
}

/// The names of all functions of one module.
#[derive(Default)]
struct ModuleNames {
    commands: FunctionNames,
    queries: FunctionNames,
}

/// The series of all commands, or of all queries, of one module.
#[derive(Debug)]
struct SeriesByName {
    names: FunctionNames,
    /// In the order of `names`. An additional last element is for [`OTHER`].
    series: Vec<FunctionSeries>,
}

impl FunctionMetrics {
    pub fn new(engine: Arc<Engine>, driver: Driver, metrics: Arc<Metrics>) -> Self {
        Self(Arc::new(Shared { engine, driver, metrics, modules: RwLock::default() }))
    }

    /// Once a second, creates the series of the active module, and removes all others. Never returns.
    ///
    /// Creating a series at its first call would be too late: Prometheus counts an increase only if it has seen the
    /// counter before, at zero.
    pub async fn follow_active_module(self, state: StateStore) {
        loop {
            if let Some(active) = self.remove_inactive(&state)
                && self.0.engine.is_loaded(active)
            {
                self.load_on_thread(&state, active).await;
            }
            self.0.driver.sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Counts the commands of an entry that this node has proposed. A repeated command does not count, because it gets
    /// the stored response, and the module does not run.
    pub(crate) async fn count_commands(
        &self,
        state: &StateStore,
        operations: &[Operation],
        entry: &AppliedEntry,
    ) {
        // `module_times` says which module ran for the entry, if any, and how long it took for each operation.
        let Some(module) = entry.module_times.module else { return };
        if !operations.iter().any(|operation| command_payload(operation).is_some()) {
            return;
        }
        let series = self.load_on_thread(state, module).await;
        for (position, took) in &entry.module_times.operations {
            let position = *position as usize;
            if let Some(payload) = operations.get(position).and_then(command_payload)
                && let Some(OperationResult::Responded { response, .. }) =
                    entry.applied.results.get(position)
            {
                let outcome = match response {
                    Response::Success(_) | Response::Void => CallOutcome::Success,
                    Response::ApplicationError { .. } => CallOutcome::ApplicationError,
                    Response::Trapped(_) => CallOutcome::Trapped,
                };
                series.commands.of(payload).count(outcome, *took);
            }
        }
    }

    /// Like [`Self::load`], but does not block the calling task.
    async fn load_on_thread(&self, state: &StateStore, module: ModuleHash) -> Arc<ModuleSeries> {
        if let Some(series) = self.cached(module) {
            return series;
        }
        let this = self.clone();
        let view = state.view();
        self.0.driver.blocking(move || this.load(&*view, module)).await
    }

    /// Returns the series of a compiled module. Blocks the first time, to read the names of its functions.
    ///
    /// If they cannot be read, all calls count as [`OTHER`], and the next call of this method tries again.
    pub(crate) fn load(&self, view: &dyn StateView, module: ModuleHash) -> Arc<ModuleSeries> {
        if let Some(series) = self.cached(module) {
            return series;
        }
        let names = self.read_names(view, module).inspect_err(|error| {
            tracing::debug!(%error, %module, "the names of the functions are not known yet");
        });
        let has_names = names.is_ok();
        let ModuleNames { commands, queries } = names.unwrap_or_default();
        // Modules that have a function of the same name share its series. So hold the lock from creating the series
        // until this module is in the list. Otherwise `remove_inactive` could run in between, and remove a series that
        // this module shares with an inactive one.
        let mut modules = self.0.modules.write();
        let series = Arc::new(ModuleSeries {
            module,
            driver: self.0.driver.clone(),
            commands: SeriesByName::new(&self.0.metrics, "command", commands),
            queries: SeriesByName::new(&self.0.metrics, "query", queries),
        });
        // Another thread may have loaded the same module meanwhile.
        if has_names && modules.iter().all(|known| known.module != module) {
            modules.push(Arc::clone(&series));
        }
        series
    }

    fn cached(&self, module: ModuleHash) -> Option<Arc<ModuleSeries>> {
        self.0.modules.read().iter().find(|known| known.module == module).cloned()
    }

    /// Reads the names of the functions from the schema. Fails unless `module` is active in `view`. Blocks.
    ///
    /// Payloads need not be JSON. To learn which bytes stand for which function, [`FunctionNames`] may ask the module
    /// to encode examples.
    fn read_names(
        &self,
        view: &dyn StateView,
        module: ModuleHash,
    ) -> Result<ModuleNames, QueryError> {
        let active = query::active_module(view)?.filter(|active| active.hash == module);
        let manifest = active.ok_or_else(|| Fault::new("a different module is active"))?.manifest;
        let Some(schema) = Schema::stored(view, None)? else { return Ok(ModuleNames::default()) };
        let limits = query::limits(view)?.module;
        let names_of = |kind: PayloadKind| {
            // Stop after the first trap. Each trap may take seconds, and leaves a line in the log of the module.
            let mut has_trapped = false;
            let encode_example = |json: &str| -> Result<Option<Vec<u8>>, QueryError> {
                if has_trapped {
                    return Ok(None);
                }
                let export = Export::PayloadFromJson;
                let conversion = Conversion::new(module, &limits, export, kind, json.as_bytes());
                let outcome = self.0.engine.convert(&conversion, DEADLINE_TICKS)?.outcome;
                has_trapped = outcome.is_err();
                match outcome {
                    Ok(ModuleReturn::Success(payload)) => Ok(Some(payload)),
                    _ => Ok(None),
                }
            };
            FunctionNames::new(&schema, kind, &manifest.codec, encode_example)
        };
        let commands = names_of(PayloadKind::Command)?;
        let queries = names_of(PayloadKind::Query)?;
        Ok(ModuleNames { commands, queries })
    }

    /// Removes the series of earlier modules, and returns the active module. A function that the active module also
    /// has keeps its counts.
    fn remove_inactive(&self, state: &StateStore) -> Option<ModuleHash> {
        // Lock before taking the view. Otherwise a newer module could join the list in between, and would be removed
        // as inactive.
        let mut modules = self.0.modules.write();
        let active = query::active_module(&*state.view()).ok().flatten()?.hash;
        let Some(of_active) = modules.iter().find(|known| known.module == active).cloned() else {
            // The functions of the active module are not known yet, so all series stay.
            return Some(active);
        };
        for inactive in modules.extract_if(.., |known| known.module != active) {
            for series in inactive.all() {
                let is_still_used = of_active.all().any(|used| used.label == series.label);
                if !is_still_used {
                    self.0.metrics.remove_function(series);
                }
            }
        }
        Some(active)
    }
}

impl ModuleSeries {
    pub(crate) fn now(&self) -> Instant {
        self.driver.now()
    }

    /// Counts a query that has just ended, unless it was refused before the module ran.
    pub(crate) fn count_query(&self, payload: &[u8], outcome: &Outcome, began: Instant) {
        let outcome = match outcome {
            Outcome::Success { .. } => CallOutcome::Success,
            Outcome::ApplicationError { .. } => CallOutcome::ApplicationError,
            Outcome::Trapped { .. } => CallOutcome::Trapped,
            _ => return,
        };
        self.queries.of(payload).count(outcome, self.now().saturating_duration_since(began));
    }

    fn all(&self) -> impl Iterator<Item = &FunctionSeries> {
        self.commands.series.iter().chain(&self.queries.series)
    }
}

impl SeriesByName {
    fn new(metrics: &Metrics, kind: &'static str, names: FunctionNames) -> Self {
        let labels = names.names().iter().map(String::as_str).chain([OTHER]);
        let series = labels.map(|name| metrics.function(kind, name)).collect();
        Self { names, series }
    }

    /// Returns the series of the function that `payload` calls.
    fn of(&self, payload: &[u8]) -> &FunctionSeries {
        let position_of_other = self.series.len() - 1;
        &self.series[self.names.position(payload).unwrap_or(position_of_other)]
    }
}

fn command_payload(operation: &Operation) -> Option<&[u8]> {
    match operation {
        Operation::Command { payload, .. }
        | Operation::KeyedCommand { payload, .. }
        | Operation::UserCommand { payload, .. } => Some(payload),
        _ => None,
    }
}
