//! Runs queries in the active module.
//!
//! Queries run in batches, on a thread that may block. All queries of a [`QueryBatch`] see the same view of the data.
//! The node also keeps a sample of recent queries, which the dry run of a deployment repeats in the new module. The
//! node answers two queries of Quorate's own tools itself: one describes the cluster, and the other converts a payload
//! to or from JSON.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::context::{Access, CallContext};
use quorate_core::function::{FunctionKind, FunctionName, OTHER};
use quorate_core::module::{CallResult, Export, ModuleHash, ModuleReturn, Modules, Trap};
use quorate_core::pauses::{PAUSED, PAUSED_MESSAGE, Pauses};
use quorate_core::query::{self, QueryTarget};
use quorate_core::read_set::{ReadSet, RecordingView, time_key};
use quorate_core::split::{self, Role};
use quorate_core::state::{Fault, StateView};
use quorate_core::user::VISITOR;
use quorate_engine::{Engine, QueryError};
use quorate_layout::calls::{DESCRIBE_QUERY, is_reserved};
use quorate_protocol::SessionId;
use quorate_protocol::v2::Outcome;
use quorate_raft::NodeFailure;
use quorate_raft::local_node::LocalNode;
use quorate_raft::machine::CallFailure;
use quorate_runtime::drive::Instant;
use quorate_schema::conversion_query::ConversionQuery;
use quorate_storage::state::StateStore;

use crate::monitor::{
    CallEnd, CallEntry, CallMonitor, CallOrigin, EndedCall, FunctionId, ModuleFunctions,
    RequestName, TracedCall,
};
use crate::{conversion_query, description};

/// The node advances the engine's *epoch*, the clock for the deadlines of queries, at this interval.
pub const EPOCH_TICK: Duration = Duration::from_millis(100);
/// A query or conversion that runs for this many epochs (2 s) is ended.
pub(crate) const DEADLINE_TICKS: u64 = 20;
/// The backoff that a client is asked for when too many queries run.
const RETRY_AFTER_MS: u32 = 50;
/// The number of recent queries that are kept for dry runs.
const RECENT_MAX: usize = 64;
/// A query with more bytes is not kept for dry runs.
const RECENT_BYTES_MAX: usize = 4096;
/// A sample is enough, so a batch adds only its first queries to the recent ones.
const RECENT_PER_BATCH: usize = 4;

/// The sender of a call, as the module sees it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Asker {
    /// A client, with its name if it has one.
    Client(Option<String>),
    /// A user, as JSON.
    User(Arc<str>),
    /// A person who has not signed in. Use this only for a query that the schema of the answering module marks as
    /// public: a module without public queries does not know about visitors.
    Visitor,
}

impl Asker {
    /// Returns the name of a client, or else the kind of sender. So the list of clients bounds the number of labels.
    pub fn label(&self) -> &str {
        match self {
            Self::Client(Some(name)) => name,
            Self::Client(None) => "(anonymous)",
            Self::User(_) => "(users)",
            Self::Visitor => "(visitors)",
        }
    }

    /// Returns the id of a user in quotes, without the claims.
    pub(crate) fn user_id(&self) -> Option<String> {
        let Self::User(json) = self else { return None };
        Some(serde_json::from_str::<serde_json::Value>(json).ok()?.get("id")?.to_string())
    }
}

/// The request that a query belongs to.
#[derive(Debug, Default)]
pub struct QueryRequest {
    pub session: Option<SessionId>,
    pub name: Option<RequestName>,
    pub traced: Option<Box<TracedCall>>,
    pub arrived_at: Option<Instant>,
}

pub(crate) fn paused_outcome() -> Outcome {
    Outcome::ApplicationError { code: PAUSED, payload: PAUSED_MESSAGE.into() }
}

/// Says whether a batch records the keys that its queries read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recording {
    Off,
    On,
}

/// Begins batches of queries, and keeps the sample of recent ones. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Queries {
    engine: Arc<Engine>,
    failure: Arc<NodeFailure>,
    recent: Arc<Mutex<VecDeque<Vec<u8>>>>,
    /// Has the id of the cluster. Without it, as in a dry run, the two queries of Quorate's tools go to the module.
    node: Option<LocalNode>,
    /// `None` in a dry run, which counts nothing and ignores pauses.
    monitor: Option<CallMonitor>,
}

impl Queries {
    /// Runs queries in `engine`. A fault goes to `failure` and stops the node.
    pub fn new(engine: Arc<Engine>, failure: Arc<NodeFailure>) -> Self {
        Self { engine, failure, recent: Arc::default(), node: None, monitor: None }
    }

    /// Lets the node answer the two queries of Quorate's tools itself: [`DESCRIBE_QUERY`] and [`ConversionQuery`].
    #[must_use]
    pub fn describing(self, node: LocalNode) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Counts each query that runs in the metrics of its function.
    #[must_use]
    pub fn counted_in(self, monitor: CallMonitor) -> Self {
        Self { monitor: Some(monitor), ..self }
    }

    pub fn monitor(&self) -> Option<&CallMonitor> {
        self.monitor.as_ref()
    }

    /// Returns the function that a query for `module` calls.
    pub async fn function_of(
        &self,
        state: &StateStore,
        module: ModuleHash,
        payload: &[u8],
    ) -> FunctionId {
        match self.monitor() {
            Some(monitor) => {
                monitor.functions.load_on_thread(state, module).await.of_query(payload).id
            }
            None => FunctionId::of(&FunctionName::new(FunctionKind::Query, OTHER)),
        }
    }

    /// Returns the payloads of recent queries, without duplicates.
    pub fn recent(&self) -> Vec<Vec<u8>> {
        self.recent.lock().iter().cloned().collect()
    }

    fn remember(&self, payload: &[u8]) {
        // Reserved queries come from Quorate's own tools, and would crowd out those of the application.
        if is_reserved(payload) {
            return;
        }
        // A query must not wait for this lock. If another thread holds it, the sample does without this query.
        let Some(mut recent) = self.recent.try_lock() else { return };
        if payload.len() <= RECENT_BYTES_MAX && !recent.iter().any(|known| known == payload) {
            if recent.len() == RECENT_MAX {
                recent.pop_front();
            }
            recent.push_back(payload.to_vec());
        }
    }

    /// Begins a batch of queries over `view`, whose newest entry is `index`, at replicated time
    /// `time_us`. Blocks.
    pub fn over(&self, view: &Arc<dyn StateView>, index: u64, time_us: u64) -> QueryBatch<'_> {
        let instance = self.begin(view, index, time_us, Recording::Off);
        QueryBatch { queries: self, instance, answered: 0 }
    }

    /// Begins a batch for live queries, which record the keys that they read, for [`QueryBatch::take_reads`]. Blocks.
    pub(crate) fn recording_over(
        &self,
        view: &Arc<dyn StateView>,
        index: u64,
        time_us: u64,
    ) -> QueryBatch<'_> {
        let mut instance = self.begin(view, index, time_us, Recording::On);
        if let Ok(instance) = &mut instance {
            instance.active.set_live();
        }
        QueryBatch { queries: self, instance, answered: 0 }
    }

    /// Finds the module that answers queries over `view`, and compiles it if necessary. Returns `None` if no module
    /// is active.
    fn load_active(
        &self,
        view: &dyn StateView,
        index: u64,
        time_us: u64,
    ) -> Result<Option<QueryTarget>, Fault> {
        let Some(active) = QueryTarget::of(view, index, time_us)? else { return Ok(None) };
        if !self.engine.is_loaded(active.module) {
            query::load_module(view, &*self.engine, active.module)?;
        }
        Ok(Some(active))
    }

    /// Stops the node, and returns the outcome for the query that ran into the fault.
    fn stop_node(&self, fault: Fault) -> Outcome {
        self.failure.set(fault);
        Outcome::Unknown
    }

    /// Prepares the module for a batch. An error is the outcome of every query of the batch.
    fn begin(
        &self,
        view: &Arc<dyn StateView>,
        index: u64,
        time_us: u64,
        recording: Recording,
    ) -> Result<QueryInstance<'_>, Outcome> {
        let active =
            self.load_active(&**view, index, time_us).map_err(|fault| self.stop_node(fault))?;
        let active = active.ok_or(Outcome::NoModule)?;
        let functions =
            self.monitor().map(|monitor| monitor.functions.load(&**view, active.module));
        let pauses = Pauses::read(&**view).map_err(|fault| self.stop_node(fault))?;
        if !pauses.0.is_empty() && functions.as_ref().is_some_and(|functions| !functions.has_names)
        {
            // Any query might be a paused one.
            return Err(Outcome::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
        let runner = self.engine.query_runner(active.module, &active.limits.module);
        let runner = runner.map_err(|error| match error {
            QueryError::Fault(fault) => self.stop_node(fault),
            _ => Outcome::Overloaded { retry_after_ms: RETRY_AFTER_MS },
        })?;
        let running_split = split::current(&**view).map_err(|fault| self.stop_node(fault))?;
        // The new cluster of a split is still receiving its data.
        let lacks_data = running_split.is_some_and(|split| split.role == Role::Target);
        // While a migration runs, queries see the data from before it.
        let visible = query::visible_state(Arc::clone(view));
        let visible = visible.map_err(|fault| self.stop_node(fault))?;
        // The recorder must be the outer layer. Then it records the keys that the module asks for, and not those under
        // which a migration keeps the old values.
        let recorder = match recording {
            Recording::On => Some(Arc::new(RecordingView::new(Arc::clone(&visible)))),
            Recording::Off => None,
        };
        let view: Arc<dyn StateView> = match &recorder {
            Some(recorder) => Arc::<RecordingView>::clone(recorder),
            None => visible,
        };
        let context =
            CallContext::new(Arc::clone(&view), Access::Reads, active.limits.module.clone());
        Ok(QueryInstance {
            view,
            applied_index: index,
            lacks_data,
            context,
            recorder,
            active,
            runner,
            functions,
            pauses,
        })
    }
}

/// Queries over one view of the state.
#[derive(Debug)]
pub struct QueryBatch<'a> {
    queries: &'a Queries,
    /// If the module could not be prepared, the error is the outcome of every query.
    instance: Result<QueryInstance<'a>, Outcome>,
    /// Number of queries so far.
    answered: usize,
}

/// The module that answers a batch, with all that it needs for a call.
#[derive(Debug)]
struct QueryInstance<'a> {
    view: Arc<dyn StateView>,
    /// The newest entry in `view`.
    applied_index: u64,
    /// True for a new partition before the switch of its split. Its data may be incomplete or out of date.
    lacks_data: bool,
    context: CallContext,
    recorder: Option<Arc<RecordingView>>,
    /// The active module and its limits. It also builds the input of a call.
    active: QueryTarget,
    runner: quorate_engine::QueryRunner<'a>,
    /// `None` without a monitor.
    functions: Option<Arc<ModuleFunctions>>,
    pauses: Pauses,
}

impl QueryBatch<'_> {
    /// Runs one query. Blocks.
    pub fn answer(&mut self, request: QueryRequest, asker: &Asker, payload: &[u8]) -> Outcome {
        let queries = self.queries;
        let is_from_client = matches!(asker, Asker::Client(_));
        // Keep only the queries of clients, and not those of users or visitors. A dry run repeats queries without their
        // sender, and shows them to the operator.
        if is_from_client && self.answered < RECENT_PER_BATCH {
            queries.remember(payload);
        }
        self.answered += 1;
        let instance = match &mut self.instance {
            Ok(instance) => instance,
            Err(outcome) => return outcome.clone(),
        };
        if is_from_client && let Some(outcome) = instance.answer_tool_query(queries, payload) {
            return outcome.unwrap_or_else(|fault| queries.stop_node(fault));
        }
        if instance.lacks_data {
            // As during a migration, the client should try again later.
            return Outcome::Migrating;
        }
        instance
            .answer(queries, request, asker, payload)
            .unwrap_or_else(|fault| queries.stop_node(fault))
    }

    /// Returns the module that answers. `None` if no query can run now.
    pub(crate) fn module(&self) -> Option<ModuleHash> {
        Some(self.instance.as_ref().ok()?.active.module)
    }

    /// Returns the keys that queries have read since the last call. A read of the time counts as one of [`time_key`].
    pub(crate) fn take_reads(&self) -> ReadSet {
        let Ok(QueryInstance { recorder: Some(recorder), runner, .. }) = &self.instance else {
            return ReadSet::default();
        };
        // The time is part of the input, so only the module can tell whether it has used it.
        if !runner.reports_time() {
            recorder.note_key(&time_key());
        }
        recorder.take()
    }
}

impl QueryInstance<'_> {
    /// Answers the two queries of Quorate's own tools. Returns `None` if the query is for the module.
    fn answer_tool_query(
        &self,
        queries: &Queries,
        payload: &[u8],
    ) -> Option<Result<Outcome, Fault>> {
        let node = queries.node.as_ref()?;
        if payload == DESCRIBE_QUERY {
            return Some(description::answer(&*self.view, node.cluster()));
        }
        let conversion = ConversionQuery::decode(payload)?;
        Some(conversion_query::answer(
            &conversion,
            &queries.engine,
            &*self.view,
            self.applied_index,
            &self.active,
        ))
    }

    /// Runs a query unless it is paused, and records the call.
    fn answer(
        &mut self,
        queries: &Queries,
        request: QueryRequest,
        asker: &Asker,
        payload: &[u8],
    ) -> Result<Outcome, Fault> {
        let Some((monitor, functions)) = queries.monitor().zip(self.functions.as_ref()) else {
            return self.run(request.session, asker, payload).map(outcome_of);
        };
        let function = functions.of_query(payload);
        let began = monitor.now();
        let ran = if functions.is_paused(&function.name, &self.pauses) {
            None
        } else {
            Some(self.run(request.session, asker, payload)?)
        };
        let now = monitor.now();
        let end = match &ran {
            Some(ran) => CallEnd::Ran {
                took: now - began,
                fuel: ran.fuel,
                failure: CallFailure::of(&ran.outcome),
            },
            None => CallEnd::PAUSED,
        };
        let origin = &CallOrigin {
            asker: Some(asker.clone()),
            request: request.name,
            traced: request.traced,
            arrived_at: request.arrived_at.unwrap_or(began),
        };
        let entry = CallEntry::Read(self.applied_index);
        let call =
            EndedCall { module: self.active.module, function: &function, origin, entry, end };
        monitor.record(&call, now);
        monitor.trace_query(&call, began..now);
        Ok(ran.map_or_else(paused_outcome, outcome_of))
    }

    fn run(
        &mut self,
        session: Option<SessionId>,
        asker: &Asker,
        payload: &[u8],
    ) -> Result<CallResult, Fault> {
        let (export, client, input) = match asker {
            Asker::Client(name) => {
                (Export::Query, name.clone(), self.active.input(session, payload))
            }
            Asker::User(user) => (Export::UserQuery, None, self.active.user_input(user, payload)),
            Asker::Visitor => (Export::UserQuery, None, self.active.user_input(VISITOR, payload)),
        };
        // A query writes nothing, so this only resets the counters of the previous query.
        self.context.roll_back();
        self.context.set_client(client);
        self.runner.call_export(export, &input, &mut self.context, DEADLINE_TICKS)
    }
}

fn outcome_of(ran: CallResult) -> Outcome {
    match ran.outcome {
        Ok(ModuleReturn::Success(payload)) => Outcome::Success { payload },
        Ok(ModuleReturn::ApplicationError { code, payload }) => {
            Outcome::ApplicationError { code, payload }
        }
        // Only a migration may ask for another step.
        Ok(ModuleReturn::NextStep(_)) => Outcome::Trapped { code: Trap::BadOutcome as u8 },
        Err(trap) => Outcome::Trapped { code: trap as u8 },
    }
}
