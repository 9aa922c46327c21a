//! Runs queries in the active module.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::context::{Access, CallContext};
use quorate_core::module::{Export, ModuleHash, ModuleReturn, Modules, Trap};
use quorate_core::query::{self, QueryTarget};
use quorate_core::read_set::{ReadSet, RecordingView};
use quorate_core::state::{Fault, StateView};
use quorate_core::user::VISITOR;
use quorate_engine::{Engine, QueryError};
use quorate_protocol::SessionId;
use quorate_protocol::v2::Outcome;

use quorate_raft::NodeFailure;
use quorate_raft::local_node::LocalNode;

use crate::function_metrics::{FunctionMetrics, ModuleSeries};
use crate::place::{DESCRIBE_QUERY, Description};

/// The node advances the epoch of the query engine at this interval.
pub const EPOCH_TICK: Duration = Duration::from_millis(100);
/// A query or conversion that runs for this many epochs (2 s) is ended.
pub(crate) const DEADLINE_TICKS: u64 = 20;
/// Pause that a client is asked for when too many queries run.
const RETRY_AFTER_MS: u32 = 50;
/// Recent queries that are kept for dry runs, and the longest of them.
const RECENT_MAX: usize = 64;
const RECENT_BYTES_MAX: usize = 4096;
/// A sample is enough, so a batch adds only its first queries to the recent ones.
const RECENT_PER_BATCH: usize = 4;
/// The beginning of the queries of relays and of the CLI, which would crowd out those of the application.
const RESERVED_QUERY: &[u8] = br#"{"quorate."#;

/// The sender of a query, as the module sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Asker {
    /// A client, with its name if it has one.
    Client(Option<String>),
    /// A user, as JSON.
    User(Arc<str>),
    /// Only for a query that the schema of the answering module calls public. Other modules do not know visitors.
    Visitor,
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Queries {
    engine: Arc<Engine>,
    failure: Arc<NodeFailure>,
    recent: Arc<Mutex<VecDeque<Vec<u8>>>>,
    /// `None` in a dry run.
    node: Option<LocalNode>,
    /// `None` in a dry run.
    function_metrics: Option<FunctionMetrics>,
}

impl Queries {
    /// Runs queries in `engine`. A fault goes to `failure` and stops the node.
    pub fn new(engine: Arc<Engine>, failure: Arc<NodeFailure>) -> Self {
        Self { engine, failure, recent: Arc::default(), node: None, function_metrics: None }
    }

    /// Answers [`DESCRIBE_QUERY`] for the cluster of this node.
    #[must_use]
    pub fn describing(self, node: LocalNode) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Counts each query that runs.
    #[must_use]
    pub fn counted_in(self, metrics: FunctionMetrics) -> Self {
        Self { function_metrics: Some(metrics), ..self }
    }

    /// Returns the payloads of recent queries, without duplicates.
    pub fn recent(&self) -> Vec<Vec<u8>> {
        self.recent.lock().iter().cloned().collect()
    }

    fn remember(&self, payload: &[u8]) {
        if payload.starts_with(RESERVED_QUERY) {
            return;
        }
        // A query must not wait for this lock.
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
        let instance = self.begin(view, index, time_us, false);
        QueryBatch { runner: self, instance, answered: 0 }
    }

    /// Begins a batch whose queries record their reads, for [`QueryBatch::take_reads`]. Blocks.
    pub(crate) fn recording_over(&self, view: &Arc<dyn StateView>, index: u64) -> QueryBatch<'_> {
        QueryBatch { runner: self, instance: self.begin(view, index, 0, true), answered: 0 }
    }

    fn load(&self, view: &Arc<dyn StateView>, module: ModuleHash) -> Result<(), Fault> {
        if !self.engine.is_loaded(module) {
            query::load_module(&**view, &*self.engine, module)?;
        }
        Ok(())
    }

    fn failed(&self, fault: Fault) -> Outcome {
        self.failure.set(fault);
        Outcome::Unknown
    }

    fn begin(
        &self,
        view: &Arc<dyn StateView>,
        index: u64,
        time_us: u64,
        records_reads: bool,
    ) -> Result<QueryInstance<'_>, Outcome> {
        let begun = QueryTarget::of(&**view, index, time_us).and_then(|target| {
            if let Some(target) = &target {
                self.load(view, target.module)?;
            }
            Ok(target)
        });
        let target = begun.map_err(|fault| self.failed(fault))?;
        let target = target.ok_or(Outcome::NoModule)?;
        let series = self.function_metrics.as_ref().map(|it| it.load(&**view, target.module));
        let queries = self.engine.query_runner(target.module, &target.limits.module);
        let queries = queries.map_err(|error| match error {
            QueryError::Fault(fault) => self.failed(fault),
            _ => Outcome::Overloaded { retry_after_ms: RETRY_AFTER_MS },
        })?;
        let view = query::visible_state(Arc::clone(view));
        let view = view.map_err(|fault| self.failed(fault))?;
        // Outside of the visible state, so that it records the module's keys during a migration too.
        let recorder = records_reads.then(|| Arc::new(RecordingView::new(Arc::clone(&view))));
        let view = recorder.clone().map_or(view, |recorder| recorder as Arc<dyn StateView>);
        let context =
            CallContext::new(Arc::clone(&view), Access::Reads, target.limits.module.clone());
        Ok(QueryInstance { view, context, recorder, target, queries, series })
    }
}

/// Queries over one view of the state.
#[derive(Debug)]
pub struct QueryBatch<'a> {
    runner: &'a Queries,
    /// An error is the outcome of every query.
    instance: Result<QueryInstance<'a>, Outcome>,
    answered: usize,
}

#[derive(Debug)]
struct QueryInstance<'a> {
    view: Arc<dyn StateView>,
    context: CallContext,
    recorder: Option<Arc<RecordingView>>,
    target: QueryTarget,
    queries: quorate_engine::QueryRunner<'a>,
    series: Option<Arc<ModuleSeries>>,
}

impl QueryBatch<'_> {
    /// Runs one query. Blocks.
    pub fn answer(&mut self, session: Option<SessionId>, asker: &Asker, payload: &[u8]) -> Outcome {
        let runner = self.runner;
        // A dry run repeats queries without their sender, and shows them to the operator.
        if self.answered < RECENT_PER_BATCH && matches!(asker, Asker::Client(_)) {
            runner.remember(payload);
        }
        self.answered += 1;
        let answered = match (&mut self.instance, &runner.node, asker) {
            (Ok(instance), Some(node), Asker::Client(_)) if payload == DESCRIBE_QUERY => {
                Description::answer(&*instance.view, node.cluster())
            }
            (Ok(instance), ..) => instance.answer(session, asker, payload),
            (Err(outcome), ..) => Ok(outcome.clone()),
        };
        answered.unwrap_or_else(|fault| runner.failed(fault))
    }

    /// Returns the module that answers. `None` if no query can run now.
    pub(crate) fn module(&self) -> Option<ModuleHash> {
        Some(self.instance.as_ref().ok()?.target.module)
    }

    /// Returns the keys that queries have read since the last call.
    pub(crate) fn take_reads(&self) -> ReadSet {
        let recorder = self.instance.as_ref().ok().and_then(|it| it.recorder.as_ref());
        recorder.map(|recorder| recorder.take()).unwrap_or_default()
    }
}

impl QueryInstance<'_> {
    fn answer(
        &mut self,
        session: Option<SessionId>,
        asker: &Asker,
        payload: &[u8],
    ) -> Result<Outcome, Fault> {
        let began = self.series.as_ref().map(|series| (series, series.now()));
        let (export, client, input) = match asker {
            Asker::Client(name) => {
                (Export::Query, name.clone(), self.target.input(session, payload))
            }
            Asker::User(user) => (Export::UserQuery, None, self.target.user_input(user, payload)),
            Asker::Visitor => (Export::UserQuery, None, self.target.user_input(VISITOR, payload)),
        };
        self.context.roll_back();
        self.context.set_client(client);
        let ran = self.queries.call_export(export, &input, &mut self.context, DEADLINE_TICKS)?;
        let outcome = match ran.outcome {
            Ok(ModuleReturn::Success(payload)) => Outcome::Success { payload },
            Ok(ModuleReturn::ApplicationError { code, payload }) => {
                Outcome::ApplicationError { code, payload }
            }
            // Only a migration may ask for another step.
            Ok(ModuleReturn::NextStep(_)) => Outcome::Trapped { code: Trap::BadOutcome as u8 },
            Err(trap) => Outcome::Trapped { code: trap as u8 },
        };
        if let Some((series, began)) = began {
            series.count_query(payload, &outcome, began);
        }
        Ok(outcome)
    }
}
