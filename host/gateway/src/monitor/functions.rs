//! Finds the function that an operation or a query calls, and keeps the Prometheus series of each function.
//!
//! The names of commands and queries come only from the module's schema, so callers cannot create series. These series
//! are created when a module becomes active, and removed when the active module lacks the function.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_core::entry::Operation;
use quorate_core::function::{ACKNOWLEDGEMENT, FunctionKind, FunctionName, OTHER, SESSION_END};
use quorate_core::module::{Export, ModuleHash, ModuleReturn, Modules as _, PayloadKind, Trap};
use quorate_core::pauses::Pauses;
use quorate_core::query;
use quorate_core::state::{Fault, StateView};
use quorate_engine::{Conversion, Engine, QueryError};
use quorate_layout::calls::relay_function;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::{FunctionSeries, Metrics};
use quorate_schema::{FunctionNames, Schema};
use quorate_storage::state::StateStore;

use crate::module_queries::DEADLINE_TICKS;
use crate::source::short_hash;

/// Interval at which the node checks for a change of the active module.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// A module chooses the names of its timers while it runs. Beyond this many, they count as [`SURPLUS`].
const UNLISTED_MAX: usize = 128;
const SURPLUS: &str = "(surplus)";

/// A short stand-in for a [`FunctionName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FunctionId(u64);

impl FunctionId {
    pub fn of(name: &FunctionName) -> Self {
        Self(short_hash(name))
    }
}

#[derive(Debug)]
pub struct Function {
    pub id: FunctionId,
    pub name: FunctionName,
    pub(super) series: FunctionSeries,
}

impl Function {
    fn new(metrics: &Metrics, name: FunctionName) -> Arc<Self> {
        let series = metrics.function(name.kind.slug(), &name.name);
        Arc::new(Self { id: FunctionId::of(&name), name, series })
    }
}

/// The functions of the modules that this node has run.
#[derive(Debug)]
pub struct Functions {
    engine: Arc<Engine>,
    driver: Driver,
    metrics: Arc<Metrics>,
    /// Earlier modules stay until `remove_inactive` runs.
    modules: RwLock<Vec<Arc<ModuleFunctions>>>,
    unlisted: Arc<UnlistedFunctions>,
}

#[derive(Debug)]
pub struct ModuleFunctions {
    pub module: ModuleHash,
    /// False until the schema has been read. All commands and queries count as [`OTHER`] until then.
    pub has_names: bool,
    commands: ListedFunctions,
    queries: ListedFunctions,
    unlisted: Arc<UnlistedFunctions>,
}

#[derive(Default)]
struct ModuleNames {
    commands: FunctionNames,
    queries: FunctionNames,
}

/// All commands, or all queries, in a schema.
#[derive(Debug)]
struct ListedFunctions {
    names: FunctionNames,
    /// In the order of `names`.
    functions: Vec<Arc<Function>>,
    other: Arc<Function>,
}

/// The functions that no schema has, such as timers and hooks. Each is added at its first call.
#[derive(Debug)]
struct UnlistedFunctions {
    metrics: Arc<Metrics>,
    known: Mutex<BTreeMap<FunctionName, Arc<Function>>>,
}

impl Functions {
    pub(super) fn new(engine: Arc<Engine>, driver: Driver, metrics: Arc<Metrics>) -> Self {
        let unlisted = UnlistedFunctions { metrics: Arc::clone(&metrics), known: Mutex::default() };
        Self { engine, driver, metrics, modules: RwLock::default(), unlisted: Arc::new(unlisted) }
    }

    /// Once a second, creates the series of the active module, and removes all others. Never returns.
    ///
    /// Creating a series at its first call would be too late: Prometheus counts an increase only if it has seen the
    /// counter before, at zero.
    pub async fn follow_active_module(self: Arc<Self>, state: StateStore) {
        loop {
            if let Some(active) = self.remove_inactive(&state)
                && self.engine.is_loaded(active)
            {
                self.load_on_thread(&state, active).await;
            }
            self.driver.sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Returns the functions of a compiled module, and reads their names if necessary.
    pub async fn load_on_thread(
        self: &Arc<Self>,
        state: &StateStore,
        module: ModuleHash,
    ) -> Arc<ModuleFunctions> {
        if let Some(functions) = self.cached(module) {
            return functions;
        }
        let this = Arc::clone(self);
        let view = state.view();
        self.driver.blocking(move || this.load(&*view, module)).await
    }

    /// Like [`Self::load_on_thread`], but blocks. If the names cannot be read, the next call tries again.
    pub(crate) fn load(&self, view: &dyn StateView, module: ModuleHash) -> Arc<ModuleFunctions> {
        if let Some(functions) = self.cached(module) {
            return functions;
        }
        let names = self.read_names(view, module).inspect_err(|error| {
            tracing::debug!(%error, %module, "the names of the functions are not known yet");
        });
        // Modules that have a function of the same name share its series. So hold the lock from creating the series
        // until this module is in the list. Otherwise `remove_inactive` could run in between, and remove a series that
        // this module shares with an inactive one.
        let mut modules = self.modules.write();
        let functions = self.with_names(module, names.ok());
        // Another thread may have loaded the same module meanwhile.
        if functions.has_names && modules.iter().all(|known| known.module != module) {
            modules.push(Arc::clone(&functions));
        }
        functions
    }

    /// Returns the functions of a module as far as they are known now.
    pub(crate) fn known(&self, module: ModuleHash) -> Arc<ModuleFunctions> {
        self.cached(module).unwrap_or_else(|| self.with_names(module, None))
    }

    /// Returns the functions that were loaded last. Just after a deployment, they may be those of the previous module.
    pub fn newest(&self) -> Option<Arc<ModuleFunctions>> {
        self.modules.read().last().cloned()
    }

    fn with_names(&self, module: ModuleHash, names: Option<ModuleNames>) -> Arc<ModuleFunctions> {
        let has_names = names.is_some();
        let ModuleNames { commands, queries } = names.unwrap_or_default();
        Arc::new(ModuleFunctions {
            module,
            has_names,
            commands: ListedFunctions::new(&self.metrics, FunctionKind::Command, commands),
            queries: ListedFunctions::new(&self.metrics, FunctionKind::Query, queries),
            unlisted: Arc::clone(&self.unlisted),
        })
    }

    fn cached(&self, module: ModuleHash) -> Option<Arc<ModuleFunctions>> {
        self.modules.read().iter().find(|known| known.module == module).cloned()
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
                let outcome = self.engine.convert(&conversion, DEADLINE_TICKS)?.outcome;
                has_trapped = outcome.is_err();
                match outcome {
                    Ok(ModuleReturn::Success(payload)) => Ok(Some(payload)),
                    // The host may just be overloaded. Incomplete names would let paused functions run.
                    Err(Trap::Deadline) => Err(Fault::new("an example took too long").into()),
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
        let mut modules = self.modules.write();
        let active = query::active_module(&*state.view()).ok().flatten()?.hash;
        let Some(of_active) = modules.iter().find(|known| known.module == active).cloned() else {
            // The functions of the active module are not known yet, so all series stay.
            return Some(active);
        };
        for inactive in modules.extract_if(.., |known| known.module != active) {
            for function in inactive.listed() {
                if of_active.listed().all(|used| used.id != function.id) {
                    self.metrics.remove_function(&function.series);
                }
            }
        }
        Some(active)
    }
}

impl ModuleFunctions {
    /// Returns `None` for an operation that never calls the module.
    pub(crate) fn of_operation(&self, operation: &Operation) -> Option<Arc<Function>> {
        use FunctionKind::{Background, Command, Hook};
        let unlisted = |kind, name| self.unlisted.get(FunctionName::new(kind, name));
        Some(match operation {
            Operation::Command { payload, .. }
            | Operation::KeyedCommand { payload, .. }
            | Operation::UserCommand { payload, .. } => self.of_payload(&self.commands, payload),
            Operation::OperatorCommand { .. } => unlisted(Command, "quorate.correction"),
            Operation::FireTimer { name, .. } => self.of_timer(name),
            Operation::CreateSession(_) => unlisted(Hook, "session-start"),
            Operation::CloseSession { .. } | Operation::ExpireSession { .. } => {
                unlisted(Hook, SESSION_END)
            }
            Operation::Acknowledge { .. } => unlisted(Hook, ACKNOWLEDGEMENT),
            Operation::Activate { .. }
            | Operation::ActivateDescribed { .. }
            | Operation::ActivateVerified { .. }
            | Operation::Reinstall { .. }
            | Operation::MigrationStep { .. } => unlisted(Background, "deployment"),
            Operation::Split(_) => unlisted(Background, "split"),
            _ => return None,
        })
    }

    fn of_timer(&self, event: &[u8]) -> Arc<Function> {
        let mut function = FunctionName::of_timer(event);
        if !self.unlisted.has_room_for(&function) {
            function.name = SURPLUS.to_owned();
        }
        self.unlisted.get(function)
    }

    pub fn of_query(&self, payload: &[u8]) -> Arc<Function> {
        self.of_payload(&self.queries, payload)
    }

    fn of_payload(&self, listed: &ListedFunctions, payload: &[u8]) -> Arc<Function> {
        if let Some(name) = relay_function(payload) {
            return self.unlisted.get(FunctionName::new(listed.other.name.kind, name));
        }
        let position = listed.names.position(payload);
        Arc::clone(position.map_or(&listed.other, |position| &listed.functions[position]))
    }

    /// Returns true if a command or query is paused, also under an earlier name that is now its alias.
    pub(crate) fn is_paused(&self, function: &FunctionName, pauses: &Pauses) -> bool {
        let names = &self.of_kind(function.kind).names;
        let mut paused = pauses.0.iter().map(|pause| &pause.function);
        paused.any(|paused| {
            paused.kind == function.kind && names.resolve(&paused.name) == function.name
        })
    }

    fn of_kind(&self, kind: FunctionKind) -> &ListedFunctions {
        if kind == FunctionKind::Query { &self.queries } else { &self.commands }
    }

    /// Returns the command or query with this name, or else [`OTHER`].
    pub fn named(&self, kind: FunctionKind, name: &str) -> &Function {
        let listed = self.of_kind(kind);
        listed.functions.iter().find(|function| function.name.name == name).unwrap_or(&listed.other)
    }

    /// Returns the commands and queries in the schema, and the other functions that have run on this node.
    pub fn names(&self) -> Vec<FunctionName> {
        let mut names: Vec<_> = self.listed().map(|function| function.name.clone()).collect();
        names.extend(
            self.unlisted.known.lock().keys().filter(|known| known.name != SURPLUS).cloned(),
        );
        names
    }

    fn listed(&self) -> impl Iterator<Item = &Arc<Function>> {
        self.commands.functions.iter().chain(&self.queries.functions)
    }
}

impl ListedFunctions {
    fn new(metrics: &Metrics, kind: FunctionKind, names: FunctionNames) -> Self {
        let function = |name: &str| Function::new(metrics, FunctionName::new(kind, name));
        let functions = names.names().iter().map(|name| function(name)).collect();
        Self { names, functions, other: function(OTHER) }
    }
}

impl UnlistedFunctions {
    fn get(&self, name: FunctionName) -> Arc<Function> {
        let new = |name: &FunctionName| Function::new(&self.metrics, name.clone());
        Arc::clone(self.known.lock().entry(name).or_insert_with_key(new))
    }

    fn has_room_for(&self, name: &FunctionName) -> bool {
        let known = self.known.lock();
        known.len() < UNLISTED_MAX || known.contains_key(name)
    }
}
