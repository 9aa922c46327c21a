//! Counts the calls of each command and query of the module, with their outcomes and times.
//!
//! Every node applies a command, but only the node that has proposed it counts it. So neither followers nor a
//! replay count. Labels come only from the schema, so callers cannot create series.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use quorate_core::entry::Operation;
use quorate_core::module::{Export, ModuleHash, ModuleReturn, Modules as _};
use quorate_core::query;
use quorate_core::result::{OperationResult, Response};
use quorate_core::state::{Fault, StateView};
use quorate_engine::{Conversion, Engine, PayloadKind, QueryError};
use quorate_protocol::v2::Outcome;
use quorate_raft::types::AppliedEntry;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{CallOutcome, FunctionSeries, Metrics};
use quorate_schema::{FunctionNames, Kind, Schema};
use quorate_storage::state::StateStore;

use crate::module_queries::DEADLINE_TICKS;

/// The label of all payloads that call no function of the schema.
const OTHER: &str = "(other)";
const FOLLOW_PAUSE: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct FunctionMetrics(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    engine: Arc<Engine>,
    driver: Driver,
    metrics: Arc<Metrics>,
    /// The active module, and for a moment those before it.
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

#[derive(Debug)]
struct SeriesByName {
    names: FunctionNames,
    /// The metrics of each name, followed by those of [`OTHER`].
    series: Vec<FunctionSeries>,
}

impl FunctionMetrics {
    pub fn new(engine: Arc<Engine>, driver: Driver, metrics: Arc<Metrics>) -> Self {
        Self(Arc::new(Shared { engine, driver, metrics, modules: RwLock::default() }))
    }

    /// Creates the series of the active module, and removes all others. Never returns.
    ///
    /// Prometheus misses the first event of a counter unless it has seen the counter at zero.
    pub async fn follow_active_module(self, state: StateStore) {
        loop {
            if let Some(active) = self.remove_inactive(&state)
                && self.0.engine.is_loaded(active)
            {
                self.load_on_thread(&state, active).await;
            }
            self.0.driver.sleep(FOLLOW_PAUSE).await;
        }
    }

    /// Counts the commands that the module has run for an entry of this node. A repeat does not run it.
    pub(crate) async fn count_commands(
        &self,
        state: &StateStore,
        operations: &[Operation],
        entry: &AppliedEntry,
    ) {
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

    async fn load_on_thread(&self, state: &StateStore, module: ModuleHash) -> Arc<ModuleSeries> {
        if let Some(known) = self.known(module) {
            return known;
        }
        let (this, view) = (self.clone(), state.view());
        self.0.driver.blocking(move || this.load(&*view, module)).await
    }

    /// Returns the series of a compiled module. Blocks the first time.
    pub(crate) fn load(&self, view: &dyn StateView, module: ModuleHash) -> Arc<ModuleSeries> {
        if let Some(known) = self.known(module) {
            return known;
        }
        let names = self.read_names(view, module).inspect_err(|error| {
            tracing::debug!(%error, %module, "the names of the functions are not known yet");
        });
        let is_final = names.is_ok();
        let [commands, queries] = names.unwrap_or_default();
        // `remove_inactive` must not remove a series between its creation and this entry of the list.
        let mut modules = self.0.modules.write();
        let series = Arc::new(ModuleSeries {
            module,
            driver: self.0.driver.clone(),
            commands: SeriesByName::new(&self.0.metrics, "command", commands),
            queries: SeriesByName::new(&self.0.metrics, "query", queries),
        });
        if is_final && modules.iter().all(|known| known.module != module) {
            modules.push(Arc::clone(&series));
        }
        series
    }

    fn known(&self, module: ModuleHash) -> Option<Arc<ModuleSeries>> {
        self.0.modules.read().iter().find(|known| known.module == module).cloned()
    }

    /// Returns the names of the commands, and those of the queries.
    fn read_names(
        &self,
        view: &dyn StateView,
        module: ModuleHash,
    ) -> Result<[FunctionNames; 2], QueryError> {
        let active = query::active_module(view)?.filter(|active| active.hash == module);
        let manifest = active.ok_or_else(|| Fault::new("another module is active"))?.manifest;
        let Some(schema) = Schema::stored(view, None)? else { return Ok(Default::default()) };
        let limits = query::limits(view)?.module;
        let names = |kind, payload_kind| {
            // Each trap may take seconds, and leaves a line in the log of the module.
            let mut has_trapped = false;
            FunctionNames::new(&schema, kind, &manifest.codec, |json| {
                if has_trapped {
                    return Ok(None);
                }
                let (export, json) = (Export::PayloadFromJson, json.as_bytes());
                let conversion = Conversion::new(module, &limits, export, payload_kind, json);
                let outcome = self.0.engine.convert(&conversion, DEADLINE_TICKS)?.outcome;
                has_trapped = outcome.is_err();
                Ok::<_, QueryError>(match outcome {
                    Ok(ModuleReturn::Success(payload)) => Some(payload),
                    _ => None,
                })
            })
        };
        Ok([names(Kind::Command, PayloadKind::Command)?, names(Kind::Query, PayloadKind::Query)?])
    }

    /// Returns the active module. A function that it shares with an earlier module keeps its counts.
    fn remove_inactive(&self, state: &StateStore) -> Option<ModuleHash> {
        // Lock first: the list must have no module that is newer than the view.
        let mut modules = self.0.modules.write();
        let active = query::active_module(&*state.view()).ok()??.hash;
        if let Some(kept) = modules.iter().find(|known| known.module == active).cloned() {
            for old in modules.extract_if(.., |known| known.module != active) {
                let is_kept = |it: &FunctionSeries| kept.all().any(|kept| kept.label == it.label);
                old.all()
                    .filter(|it| !is_kept(it))
                    .for_each(|it| self.0.metrics.remove_function(it));
            }
        }
        Some(active)
    }
}

impl ModuleSeries {
    pub(crate) fn now(&self) -> Instant {
        self.driver.now()
    }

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
        Self { series: labels.map(|name| metrics.function(kind, name)).collect(), names }
    }

    fn of(&self, payload: &[u8]) -> &FunctionSeries {
        &self.series[self.names.position(payload).unwrap_or(self.series.len() - 1)]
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
