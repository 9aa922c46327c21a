//! Records OpenTelemetry spans, with the times of the node's [`Driver`].
//!
//! Spans leave the cluster, so they must never have a payload, a key, the id of a user or a text of the module.

use std::borrow::Cow;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use opentelemetry::trace::SpanKind;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanId, Status, TraceContextExt as _, TraceFlags, TraceId,
    TraceState, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use quorate_protocol::v2::ParentSpan;

use crate::drive::{Driver, Instant};

/// Starts spans. A node has a tracer only if it exports them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tracer {
    tracer: SdkTracer,
    driver: Driver,
}

/// A span ends at the latest when it is dropped. Ending it only puts it into a queue, and never blocks.
#[derive(Debug)]
pub struct Span {
    span: opentelemetry_sdk::trace::Span,
    clock: WallClock,
}

/// A reading of both clocks. A span and its children share it, so that they fit together even if the wall clock jumps.
#[derive(Debug, Clone, Copy)]
struct WallClock {
    monotonic: Instant,
    wall: SystemTime,
}

impl WallClock {
    fn time_of(self, instant: Instant) -> SystemTime {
        self.wall + instant.saturating_duration_since(self.monotonic)
            - self.monotonic.saturating_duration_since(instant)
    }
}

impl Tracer {
    pub fn new(provider: &SdkTracerProvider, driver: Driver) -> Self {
        Self { tracer: provider.tracer("quorate"), driver }
    }

    /// Starts a span, which the sampler may decide not to record. Without a `parent`, the span begins a new trace.
    pub fn start(
        &self,
        name: impl Into<Cow<'static, str>>,
        kind: SpanKind,
        parent: Option<ParentSpan>,
        began: Instant,
    ) -> Span {
        let wall = UNIX_EPOCH + Duration::from_micros(self.driver.wall_us());
        let clock = WallClock { monotonic: self.driver.now(), wall };
        let context = match parent.map(remote_span).filter(SpanContext::is_valid) {
            Some(parent) => Context::new().with_remote_span_context(parent),
            None => Context::new(),
        };
        let builder =
            SpanBuilder::from_name(name).with_kind(kind).with_start_time(clock.time_of(began));
        Span { span: builder.start_with_context(&self.tracer, &context), clock }
    }

    /// Records a child of `parent` that has ended already.
    pub fn add_child(&self, parent: &Span, name: &'static str, time: Range<Instant>) {
        let context = Context::new().with_remote_span_context(parent.span.span_context().clone());
        SpanBuilder::from_name(name)
            .with_start_time(parent.clock.time_of(time.start))
            .start_with_context(&self.tracer, &context)
            .end_with_timestamp(parent.clock.time_of(time.end));
    }
}

fn remote_span(parent: ParentSpan) -> SpanContext {
    let is_remote = true;
    SpanContext::new(
        TraceId::from_bytes(parent.trace_id),
        SpanId::from_bytes(parent.span_id),
        TraceFlags::default().with_sampled(parent.is_sampled),
        is_remote,
        TraceState::NONE,
    )
}

impl Span {
    pub fn is_sampled(&self) -> bool {
        self.span.is_recording()
    }

    /// Returns this span as the parent of others. It also passes on the decision not to sample.
    pub fn as_parent(&self) -> ParentSpan {
        let context = self.span.span_context();
        ParentSpan {
            trace_id: context.trace_id().to_bytes(),
            span_id: context.span_id().to_bytes(),
            is_sampled: context.is_sampled(),
        }
    }

    pub fn set_name(&mut self, name: String) {
        self.span.update_name(name);
    }

    pub fn set_text(&mut self, key: &'static str, text: impl Into<Cow<'static, str>>) {
        let text: Cow<'static, str> = text.into();
        self.span.set_attribute(KeyValue::new(key, text));
    }

    pub fn set_number(&mut self, key: &'static str, number: u64) {
        self.span.set_attribute(KeyValue::new(key, i64::try_from(number).unwrap_or(i64::MAX)));
    }

    /// Marks the span as failed. `slug` is the kind of the error, and never its message.
    pub fn fail(&mut self, slug: &str) {
        self.set_text("error.type", slug.to_owned());
        self.span.set_status(Status::error(slug.to_owned()));
    }

    pub fn end(mut self, ended: Instant) {
        self.span.end_with_timestamp(self.clock.time_of(ended));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::{Sampler, SpanData, SpanExporter};
    use parking_lot::Mutex;

    use super::*;

    const PARENT: ParentSpan = ParentSpan { trace_id: [7; 16], span_id: [5; 8], is_sampled: true };
    const SECOND: Duration = Duration::from_secs(1);

    #[derive(Debug, Clone, Default)]
    struct Exported(Arc<Mutex<Vec<SpanData>>>);

    impl SpanExporter for Exported {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.0.lock().extend(batch);
            Ok(())
        }
    }

    /// The wall clock of this tracer shows 100 s.
    fn tracer(exported: &Exported) -> Tracer {
        let provider = SdkTracerProvider::builder()
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::AlwaysOn)))
            .with_simple_exporter(exported.clone())
            .build();
        Tracer::new(&provider, Driver::simulation(0, 100_000_000))
    }

    #[tokio::test(start_paused = true)]
    async fn child_stays_within_its_parent_if_the_wall_clock_jumps() {
        let exported = Exported::default();
        let tracer = tracer(&exported);
        let began = tracer.driver.now();
        tokio::time::advance(3 * SECOND).await;
        let span = tracer.start("call", SpanKind::Server, Some(PARENT), began);
        tracer.driver.shift_wall_clock(-50_000_000);
        tracer.add_child(&span, "run", began + SECOND..began + 2 * SECOND);
        span.end(began + 4 * SECOND);

        let spans = exported.0.lock();
        let [run, call] = &spans[..] else { panic!("{spans:?}") };
        assert_eq!(call.parent_span_id.to_bytes(), PARENT.span_id);
        assert_eq!(run.parent_span_id, call.span_context.span_id());
        assert_eq!(run.span_context.trace_id().to_bytes(), PARENT.trace_id);
        let times = [call.start_time, run.start_time, run.end_time, call.end_time];
        let seconds = times.map(|time| time.duration_since(UNIX_EPOCH).unwrap().as_secs());
        assert_eq!(seconds, [100, 101, 102, 104]);
    }

    #[tokio::test(start_paused = true)]
    async fn decision_not_to_sample_is_passed_on() {
        let exported = Exported::default();
        let tracer = tracer(&exported);
        let parent = ParentSpan { is_sampled: false, ..PARENT };
        let span = tracer.start("call", SpanKind::Server, Some(parent), tracer.driver.now());
        let passed_on = span.as_parent();
        drop(span);
        assert_eq!((passed_on.trace_id, passed_on.is_sampled), (PARENT.trace_id, false));
        assert!(exported.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn parent_of_zeros_counts_as_none() {
        let tracer = tracer(&Exported::default());
        let zeros = ParentSpan { trace_id: [0; 16], span_id: [0; 8], is_sampled: false };
        let span = tracer.start("call", SpanKind::Server, Some(zeros), tracer.driver.now());
        assert!(span.is_sampled());
        assert_ne!(span.as_parent().trace_id, zeros.trace_id);
    }
}
