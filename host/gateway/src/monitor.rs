//! Accounts for each call of the module: in the metrics, in the verdict "busy", in a span if it is traced, and with a
//! log line if it has failed or was slow.
//!
//! Every node applies an entry, but only the node that has proposed it counts its calls. So followers count only their
//! own queries, and a replay of the log counts nothing.

mod functions;
mod limits;
mod lines;
mod spans;
mod unseen_failures;
mod usage;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::context::OperationId;
use quorate_core::entry::Operation;
use quorate_core::keys::TimerEvent;
use quorate_core::module::{ModuleHash, Trap};
use quorate_core::pauses::PAUSED;
use quorate_core::records::half_hash;
use quorate_core::result::{OperationResult, Response};
use quorate_engine::{Diagnostic, DiagnosticOrigin, Engine, LogLevel, printable};
use quorate_protocol::SessionId;
use quorate_protocol::v2::TraceId;
use quorate_raft::machine::{CallFailure, OperationRun};
use quorate_raft::types::AppliedEntry;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::metrics::{CallOutcome, Metrics};
use quorate_runtime::spans::Tracer;

pub use self::functions::{Function, FunctionId, Functions, ModuleFunctions};
pub use self::spans::TracedCall;
use self::unseen_failures::UnseenFailures;
pub use self::usage::HighLoad;
use self::usage::Usage;
use crate::module_queries::Asker;

/// A call is slow if the module runs for this long.
const SLOW_RUN: Duration = Duration::from_millis(100);
/// A call is also slow if it waits for this long.
const SLOW_WAIT: Duration = Duration::from_secs(1);

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct CallMonitor {
    pub functions: Arc<Functions>,
    /// `None` if this node exports no spans.
    pub tracer: Option<Tracer>,
    engine: Arc<Engine>,
    driver: Driver,
    usage: Arc<Mutex<Usage>>,
    failures: Arc<Mutex<UnseenFailures>>,
}

/// The sender of a call, and the means to find the call in the log.
#[derive(Debug, Clone)]
pub struct CallOrigin {
    /// `None` for a call that no client has sent, such as that of a timer.
    pub asker: Option<Asker>,
    pub request: Option<RequestName>,
    pub traced: Option<Box<TracedCall>>,
    pub arrived_at: Instant,
}

#[derive(Debug, Clone)]
pub enum RequestName {
    Http(TraceId),
    /// A call over ZeroMQ. A command in a session has its request id, and any other call has its correlation number.
    Numbered(Option<SessionId>, u64),
    /// A query of version 1 of the protocol, which has no number.
    Session(SessionId),
    Timer(TimerDigest),
}

/// Tells the timers of one name apart in the log. The key itself may be a token or the address of a person.
#[derive(Debug, Clone, Copy)]
pub struct TimerDigest([u8; 16]);

impl TimerDigest {
    pub fn of(key: &[u8]) -> Self {
        Self(half_hash(key))
    }
}

impl fmt::Display for TimerDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("timer=")?;
        self.0[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl RequestName {
    pub(crate) fn of_timer(operation: &Operation) -> Option<Self> {
        let Operation::FireTimer { name, .. } = operation else { return None };
        Some(match TimerEvent::from_name(name)? {
            TimerEvent::Module(key) => Self::Timer(TimerDigest::of(key)),
            TimerEvent::SessionEnd(session) | TimerEvent::Acknowledgement(session) => {
                Self::Session(session)
            }
        })
    }
}

/// A call that has ended.
#[derive(Debug)]
pub struct EndedCall<'a> {
    pub module: ModuleHash,
    pub function: &'a Function,
    pub origin: &'a CallOrigin,
    pub entry: CallEntry,
    pub end: CallEnd<'a>,
}

#[derive(Debug, Clone, Copy)]
pub enum CallEntry {
    Operation(OperationId),
    /// A query has seen the entries up to this one.
    Read(u64),
    /// The call is not known to have reached the log.
    None,
}

#[derive(Debug, Clone, Copy)]
pub enum CallEnd<'a> {
    Ran {
        took: Duration,
        fuel: u64,
        failure: Option<CallFailure>,
    },
    /// The caller got this error instead of an answer of the module.
    Unanswered {
        slug: &'a str,
    },
}

impl CallEnd<'_> {
    pub(crate) const PAUSED: Self = Self::Unanswered { slug: "paused" };

    /// Returns `None` for an operation with nothing to report, such as a repeat that got its stored response.
    fn of_operation(result: &OperationResult, run: Option<&OperationRun>) -> Option<Self> {
        use OperationResult::{Paused, Responded};
        let Some(run) = run else {
            let is_paused = matches!(
                result,
                Paused
                    | Responded { response: Response::ApplicationError { code: PAUSED, .. }, .. }
            );
            return if is_paused { Some(Self::PAUSED) } else { None };
        };
        let failure = match result {
            // A command that closes a session also runs a hook, whose failure is not that of the command.
            Responded { response: Response::Success(_), .. } => None,
            Responded { response: Response::Trapped(trap), .. } => {
                Some(CallFailure::Trapped(*trap))
            }
            // An activation tries exports and inputs that a module need not know.
            OperationResult::Activated { .. } | OperationResult::Stepped { .. } => None,
            _ => run.failure.filter(|failure| *failure != CallFailure::Trapped(Trap::NoSuchExport)),
        };
        Some(Self::Ran { took: run.took, fuel: run.fuel, failure })
    }
}

impl CallMonitor {
    pub fn new(
        engine: Arc<Engine>,
        driver: Driver,
        metrics: Arc<Metrics>,
        tracer: Option<Tracer>,
    ) -> Self {
        let functions = Functions::new(Arc::clone(&engine), driver.clone(), Arc::clone(&metrics));
        let usage = Usage::new(metrics, driver.now());
        Self {
            functions: Arc::new(functions),
            tracer,
            engine,
            driver,
            usage: Arc::new(Mutex::new(usage)),
            failures: Arc::default(),
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.driver.now()
    }

    /// Returns the cause if calls wait because the module takes so much time.
    pub fn busy(&self) -> Option<HighLoad> {
        self.high_load().filter(HighLoad::is_busy)
    }

    pub fn high_load(&self) -> Option<HighLoad> {
        self.usage.lock().high_load(self.now())
    }

    /// Returns a sentence for each recent trap, limit that the module has hit, and error of a timer.
    pub fn unseen_failures(&self) -> Vec<String> {
        self.failures.lock().describe(self.now())
    }

    /// Forgets the failures of the previous module.
    pub(crate) fn forget_failures(&self) {
        *self.failures.lock() = UnseenFailures::default();
    }

    /// Forgets the recent calls, which say nothing about a new module, or about the time after a pause.
    pub(crate) fn forget_recent(&self) {
        self.usage.lock().forget_recent(self.now());
    }

    pub fn record(&self, call: &EndedCall<'_>, now: Instant) {
        let mut waited = now.saturating_duration_since(call.origin.arrived_at);
        if let CallEnd::Ran { took, failure, .. } = call.end {
            waited = waited.saturating_sub(took);
            let outcome = match failure {
                None => CallOutcome::Success,
                Some(CallFailure::ApplicationError { .. }) => CallOutcome::ApplicationError,
                Some(CallFailure::Trapped(_)) => CallOutcome::Trapped,
            };
            call.function.series.count(outcome, took);
            self.usage.lock().add(call, took, waited, now);
            if let Some(failure) = failure {
                self.failures.lock().add(&call.function.name, failure, now);
            }
        }
        if let Some(line) = lines::line_for(call, waited) {
            let operation = match call.entry {
                CallEntry::Operation(operation) => Some(operation),
                CallEntry::Read(_) | CallEntry::None => None,
            };
            self.engine
                .diagnostics()
                .report(DiagnosticOrigin { module: call.module, operation }, line);
        }
    }

    /// Records the calls of an entry that this node has proposed. `origins` has an element for each operation.
    pub(crate) fn record_entry(
        &self,
        functions: &ModuleFunctions,
        operations: &[Operation],
        origins: &[CallOrigin],
        entry: &AppliedEntry,
    ) {
        let now = self.now();
        let module = entry.module_times.module.unwrap_or(functions.module);
        let mut runs = entry.module_times.operations.iter().peekable();
        for (position, result) in entry.applied.results.iter().enumerate() {
            let id = OperationId { index: entry.applied.index, position: position as u32 };
            let run = runs.next_if(|run| run.position == id.position);
            if let Some(end) = CallEnd::of_operation(result, run)
                && let Some(function) = functions.of_operation(&operations[position])
            {
                let origin = &origins[position];
                let entry = CallEntry::Operation(id);
                self.record(&EndedCall { module, function: &function, origin, entry, end }, now);
            }
        }
        let index = entry.applied.index;
        for &(position, limit) in &entry.applied.stats.limits_hit {
            let Some(function) = functions.of_operation(&operations[position as usize]) else {
                continue;
            };
            self.failures.lock().add_limit(&function.name, limit, now);
            let text = format!("{} {}: entry={index}", function.name, limits::describe(limit));
            let line =
                Diagnostic::Call { level: LogLevel::Error, text: printable(text.as_bytes()) };
            let origin =
                DiagnosticOrigin { module, operation: Some(OperationId { index, position }) };
            self.engine.diagnostics().report(origin, line);
        }
    }
}
