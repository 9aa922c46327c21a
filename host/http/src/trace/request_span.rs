//! The span of a request with commands or queries. It has the route, but no other part of the path, and no header.

use std::sync::Arc;

use axum::http::Method;
use axum::http::request::Parts;
use axum::response::Response;
use parking_lot::Mutex;
use quorate_protocol::v2::ParentSpan;
use quorate_runtime::drive::{Driver, Instant};
use quorate_runtime::spans::{Span, SpanKind};

use super::parent_in;
use crate::api::Api;
use crate::problem::Problem;
use crate::routes::Route;

/// Ends when it is dropped. So the span of a batch covers all its calls, although the response begins earlier.
#[derive(Debug)]
pub(crate) struct RequestSpan {
    pub(super) as_parent: ParentSpan,
    /// `None` if the request is not sampled.
    span: Mutex<Option<Span>>,
    driver: Driver,
}

impl RequestSpan {
    pub(super) fn start(
        api: &Api,
        head: &Parts,
        route: Option<Route>,
        began: Instant,
    ) -> Option<Arc<Self>> {
        let tracer = api.tracer()?;
        if head.method != Method::POST {
            return None;
        }
        let name = match route? {
            Route::Call => "POST /v1/call",
            Route::Query => "POST /v1/query",
            Route::Calls => "POST /v1/calls",
            _ => return None,
        };
        let mut span = tracer.start(name, SpanKind::Server, parent_in(&head.headers), began);
        span.set_text("http.request.method", "POST");
        span.set_text("http.route", name.trim_start_matches("POST "));
        let as_parent = span.as_parent();
        let span = if span.is_sampled() { Some(span) } else { None };
        Some(Arc::new(Self { as_parent, span: Mutex::new(span), driver: api.driver.clone() }))
    }

    pub(crate) fn set_response(&self, response: &Response) {
        let mut span = self.span.lock();
        let Some(span) = span.as_mut() else { return };
        let status = response.status();
        span.set_number("http.response.status_code", status.as_u16().into());
        // The call's own span has the outcome of the module.
        if let Some(problem) = response.extensions().get::<Problem>()
            && !problem.is_answer_of_module()
        {
            span.set_text("quorate.outcome", problem.slug().to_owned());
        }
        // By OpenTelemetry's conventions, a status below 500 is not a failure of the server.
        if status.is_server_error() {
            span.fail(status.as_str());
        }
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        if let Some(span) = self.span.get_mut().take() {
            span.end(self.driver.now());
        }
    }
}
