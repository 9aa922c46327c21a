//! The span of a command or query, with its children `wait`, `commit` and `run`.
//!
//! A span is built only when its call has ended, from the times that the metrics need anyway. It has nothing that the
//! caller or the module has written, apart from the name of the function in the schema.

use std::ops::Range;

use quorate_core::entry::Operation;
use quorate_core::module::ModuleHash;
use quorate_core::result::{OperationResult, Response};
use quorate_protocol::v2::ParentSpan;
use quorate_raft::ProposeError;
use quorate_raft::machine::CallFailure;
use quorate_raft::types::AppliedEntry;
use quorate_runtime::drive::Instant;
use quorate_runtime::spans::{Span, SpanKind, Tracer};

use super::{CallEnd, CallEntry, CallMonitor, CallOrigin, EndedCall, Function};
use crate::entry_results::command_outcome;
use crate::wire::outcome_slug;

const OUTCOME: &str = "quorate.outcome";
const ENTRY: &str = "quorate.entry";

/// Marks a call that gets a span if the sampler agrees. It travels in a box, so that other calls pay only for a pointer.
#[derive(Debug, Clone)]
pub struct TracedCall {
    /// Without a parent, the call begins a new trace.
    pub parent: Option<ParentSpan>,
}

impl CallMonitor {
    /// Returns `None` if this node exports no spans.
    pub(crate) fn traced_call(&self, parent: Option<ParentSpan>) -> Option<Box<TracedCall>> {
        self.tracer.as_ref().map(|_| Box::new(TracedCall { parent }))
    }

    /// Records the span of a query that has had its turn during `time`.
    pub(crate) fn trace_query(&self, call: &EndedCall<'_>, time: Range<Instant>) {
        let Some(tracer) = &self.tracer else { return };
        let Some(mut span) = CallSpan::start(tracer, call.module, call.function, call.origin)
        else {
            return;
        };
        span.add_child("wait", call.origin.arrived_at..time.start);
        if let CallEntry::Read(index) = call.entry {
            span.span.set_number(ENTRY, index);
        }
        span.set_end(call.end, time.start);
        span.span.end(time.end);
    }

    /// Records the spans of the commands in an entry that this node has proposed while `active` was its module.
    pub(crate) fn trace_entry(
        &self,
        active: ModuleHash,
        operations: &[Operation],
        origins: &[CallOrigin],
        submitted_at: Instant,
        result: &Result<AppliedEntry, ProposeError>,
    ) {
        let Some(tracer) = &self.tracer else { return };
        let now = self.now();
        let module = result.as_ref().ok().and_then(|entry| entry.module_times.module);
        let functions = self.functions.known(module.unwrap_or(active));
        for (position, (operation, origin)) in operations.iter().zip(origins).enumerate() {
            if origin.traced.is_some()
                && let Some(function) = functions.of_operation(operation)
                && let Some(mut span) = CallSpan::start(tracer, functions.module, &function, origin)
            {
                span.add_child("wait", origin.arrived_at..submitted_at);
                match result {
                    Ok(entry) => {
                        span.add_child("commit", submitted_at..entry.ended);
                        span.set_result(entry, position);
                    }
                    // A different leader may still commit the entry.
                    Err(ProposeError::Discarded | ProposeError::Stopped(_)) => {
                        span.add_child("commit", submitted_at..now);
                        span.fail("unknown");
                    }
                    Err(ProposeError::NotLeader | ProposeError::Level { .. }) => {
                        span.fail("not-proposed");
                    }
                }
                span.span.end(now);
            }
        }
    }
}

/// The span of a sampled call.
struct CallSpan<'a> {
    tracer: &'a Tracer,
    span: Span,
}

impl<'a> CallSpan<'a> {
    /// Returns `None` unless the call is traced and sampled.
    fn start(
        tracer: &'a Tracer,
        module: ModuleHash,
        function: &Function,
        origin: &CallOrigin,
    ) -> Option<Self> {
        let parent = origin.traced.as_ref()?.parent;
        // Most calls are not sampled, so format the full name only afterwards.
        let kind = function.name.kind.slug();
        let mut span = tracer.start(kind, SpanKind::Server, parent, origin.arrived_at);
        if !span.is_sampled() {
            return None;
        }
        span.set_name(function.name.to_string());
        span.set_text("quorate.function", function.name.name.clone());
        span.set_text("quorate.module", module.to_string());
        Some(Self { tracer, span })
    }

    fn add_child(&self, name: &'static str, time: Range<Instant>) {
        self.tracer.add_child(&self.span, name, time);
    }

    /// Describes the result of the command at `position`.
    fn set_result(&mut self, entry: &AppliedEntry, position: usize) {
        let result = &entry.applied.results[position];
        let runs = &entry.module_times.operations;
        let found = runs.binary_search_by_key(&(position as u32), |run| run.position);
        let run = found.ok().map(|found| &runs[found]);
        // A repeat may share an entry with its original, and then has the same index, but no run.
        if let OperationResult::Responded { index, response } = result
            && run.is_none()
            && (*index != entry.applied.index || matches!(response, Response::Success(_)))
        {
            // The entry to replay is that of the original.
            self.span.set_number(ENTRY, *index);
            return self.span.set_text(OUTCOME, "repeat");
        }
        self.span.set_number(ENTRY, entry.applied.index);
        self.span.set_number("quorate.operation", position as u64);
        match CallEnd::of_operation(result, run) {
            Some(end) => self.set_end(end, run.map_or(entry.began, |run| run.began)),
            None => self.fail(outcome_slug(&command_outcome(result).1)),
        }
    }

    /// Sets the outcome. If the module has run, from the time `began`, also adds that run.
    fn set_end(&mut self, end: CallEnd<'_>, began: Instant) {
        match end {
            CallEnd::Ran { took, fuel, failure } => {
                self.add_child("run", began..began + took);
                self.span.set_number("quorate.fuel", fuel);
                match failure {
                    None => self.span.set_text(OUTCOME, "success"),
                    Some(CallFailure::ApplicationError { .. }) => self.fail("application-error"),
                    Some(CallFailure::Trapped(trap)) => {
                        self.span.set_text(OUTCOME, "trapped");
                        self.span.fail(trap.slug());
                    }
                }
            }
            CallEnd::Unanswered { slug } => self.fail(slug),
        }
    }

    fn fail(&mut self, outcome: &str) {
        self.span.set_text(OUTCOME, outcome.to_owned());
        self.span.fail(outcome);
    }
}
