//! Gives each request an id and a span, and logs the calls that fail without an answer of the module.

mod request_span;

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};
use quorate_core::function::FunctionKind;
use quorate_gateway::monitor::{
    CallEnd, CallEntry, CallOrigin, EndedCall, RequestName, TracedCall,
};
use quorate_protocol::v2::{ParentSpan, TraceId};
use quorate_runtime::drive::Instant;

use self::request_span::RequestSpan;
use crate::api::Api;
use crate::problem::Problem;
use crate::routes::{ApiPath, Route};
use crate::sender::Sender;

pub(crate) const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-request-id");

#[derive(Debug, Clone)]
pub(crate) struct Trace {
    pub(crate) id: TraceId,
    pub(crate) began: Instant,
    /// `None` if this node exports no spans, or the request has no calls.
    pub(crate) span: Option<Arc<RequestSpan>>,
}

impl Trace {
    pub(crate) fn begin(api: &Api, head: &Parts, route: Option<Route>) -> Self {
        let driver = &api.driver;
        let generate =
            || TraceId::new(&hex::encode(driver.random::<16>())).expect("digits are visible");
        let id = id_in(&head.headers).unwrap_or_else(generate);
        let began = driver.now();
        Self { id, began, span: RequestSpan::start(api, head, route, began) }
    }

    /// Returns the parent for the spans of the request's calls.
    pub(crate) fn parent(&self) -> Option<ParentSpan> {
        self.span.as_ref().map(|span| span.as_parent)
    }

    pub(crate) fn traced_call(&self) -> Option<Box<TracedCall>> {
        self.parent().map(|parent| Box::new(TracedCall { parent: Some(parent) }))
    }

    /// Logs the failure of the call at `path`, unless the node that has run the module has done so.
    pub(crate) fn log_failure(
        &self,
        api: &Api,
        sender: Option<&Sender>,
        path: &str,
        problem: &Problem,
    ) {
        if problem.is_answer_of_module() {
            return;
        }
        let Some(path) = ApiPath::parse(path) else { return };
        let kind = match path.route {
            Route::Call | Route::Calls => FunctionKind::Command,
            Route::Query | Route::Live | Route::Feed => FunctionKind::Query,
            _ => return,
        };
        let name = path.decoded_name().ok().flatten().unwrap_or_default();
        self.log(api, sender, kind, &name, problem.slug());
    }

    /// Logs that the caller of the function `name` gets the error `slug`.
    pub(crate) fn log(
        &self,
        api: &Api,
        sender: Option<&Sender>,
        kind: FunctionKind,
        name: &str,
        slug: &str,
    ) {
        let Some(monitor) =
            api.started().ok().and_then(|started| started.cluster.queries.monitor())
        else {
            return;
        };
        let Some(functions) = monitor.functions.newest() else { return };
        let request = Some(RequestName::Http(self.id.clone()));
        let call = EndedCall {
            module: functions.module,
            function: functions.named(kind, name),
            origin: &CallOrigin {
                asker: sender.map(Sender::asker),
                request,
                traced: None,
                arrived_at: self.began,
            },
            entry: CallEntry::None,
            end: CallEnd::Unanswered { slug },
        };
        monitor.record(&call, api.driver.now());
    }
}

fn id_in(headers: &HeaderMap) -> Option<TraceId> {
    let text = |name: &str| headers.get(name)?.to_str().ok();
    let of_trace = text("traceparent").and_then(read_traceparent).map(|fields| fields.trace_id);
    TraceId::new(of_trace.or_else(|| text(REQUEST_ID_HEADER.as_str()))?)
}

/// Returns the caller's span.
fn parent_in(headers: &HeaderMap) -> Option<ParentSpan> {
    let fields = read_traceparent(headers.get("traceparent")?.to_str().ok()?)?;
    Some(ParentSpan {
        trace_id: u128::from_str_radix(fields.trace_id, 16).ok()?.to_be_bytes(),
        span_id: u64::from_str_radix(fields.parent_id, 16).ok()?.to_be_bytes(),
        is_sampled: u8::from_str_radix(fields.flags, 16).ok()? & 1 != 0,
    })
}

/// Each field is hexadecimal.
struct TraceparentFields<'a> {
    trace_id: &'a str,
    parent_id: &'a str,
    flags: &'a str,
}

/// Reads a `traceparent` of W3C Trace Context. A version after 00 may have further fields.
fn read_traceparent(traceparent: &str) -> Option<TraceparentFields<'_>> {
    let mut fields = traceparent.split('-');
    let mut next = |digits: usize| {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))
    };
    let is_set = |field: &&str| field.bytes().any(|digit| digit != b'0');
    let version = next(2).filter(|version| *version != "ff")?;
    let trace_id = next(32).filter(is_set)?;
    let parent_id = next(16).filter(is_set)?;
    let flags = next(2)?;
    if version == "00" && fields.next().is_some() {
        return None;
    }
    Some(TraceparentFields { trace_id, parent_id, flags })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef";

    fn id_of(traceparent: &str, request_id: &str) -> Option<TraceId> {
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", traceparent.parse().unwrap());
        headers.insert(REQUEST_ID_HEADER, request_id.as_bytes().try_into().unwrap());
        id_in(&headers)
    }

    #[test]
    fn only_the_lowest_flag_says_whether_the_caller_samples() {
        for (flags, is_sampled) in [("00", false), ("01", true), ("02", false), ("ff", true)] {
            let value = format!("00-{ID}-00000000000000b7-{flags}");
            let mut headers = HeaderMap::new();
            headers.insert("traceparent", value.parse().unwrap());
            let parent = parent_in(&headers).unwrap();
            assert_eq!(hex::encode(parent.trace_id), ID);
            assert_eq!(hex::encode(parent.span_id), "00000000000000b7");
            assert_eq!(parent.is_sampled, is_sampled, "{flags}");
        }
    }

    #[test]
    fn valid_traceparent_goes_before_a_valid_request_id() {
        let valid = format!("00-{ID}-00000000000000b7-01");
        assert_eq!(id_of(&valid, "mine"), TraceId::new(ID));
        assert_eq!(id_of(&format!("01{}-more", &valid[2..]), "mine"), TraceId::new(ID));
        for invalid in [
            format!("{valid}-more"),
            format!("ff{}", &valid[2..]),
            valid.to_uppercase(),
            valid.replace("b7", "00"),
            valid.replace(ID, &"0".repeat(32)),
        ] {
            assert_eq!(id_of(&invalid, "mine"), TraceId::new("mine"), "{invalid}");
        }
        for invalid in ["", "x user=ann", "größe", &"x".repeat(129)] {
            assert_eq!(id_of("", invalid), None, "{invalid}");
        }
    }
}
