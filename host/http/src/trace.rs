//! Gives each request an id, and logs the calls that fail without an answer of the module.

use axum::http::{HeaderMap, HeaderName};
use quorate_core::function::FunctionKind;
use quorate_gateway::monitor::{CallEnd, CallEntry, CallOrigin, EndedCall, RequestName};
use quorate_protocol::v2::TraceId;
use quorate_runtime::drive::{Driver, Instant};

use crate::api::Api;
use crate::problem::Problem;
use crate::routes::{ApiPath, Route};
use crate::sender::Sender;

pub(crate) const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-request-id");

#[derive(Debug, Clone)]
pub(crate) struct Trace {
    pub(crate) id: TraceId,
    pub(crate) began: Instant,
}

impl Trace {
    pub(crate) fn begin(headers: &HeaderMap, driver: &Driver) -> Self {
        let generate =
            || TraceId::new(&hex::encode(driver.random::<16>())).expect("digits are visible");
        Self { id: id_in(headers).unwrap_or_else(generate), began: driver.now() }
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
            Route::Query | Route::Live => FunctionKind::Query,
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
    let of_trace = text("traceparent").and_then(trace_id_in);
    TraceId::new(of_trace.or_else(|| text(REQUEST_ID_HEADER.as_str()))?)
}

/// Reads a `traceparent` of W3C Trace Context. A version after 00 may have further fields.
fn trace_id_in(traceparent: &str) -> Option<&str> {
    let mut fields = traceparent.split('-');
    let mut next = |digits: usize| {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))
    };
    let is_set = |field: &&str| field.bytes().any(|digit| digit != b'0');
    let version = next(2).filter(|version| *version != "ff")?;
    let trace_id = next(32).filter(is_set)?;
    let _parent_id = next(16).filter(is_set)?;
    let _flags = next(2)?;
    if version == "00" && fields.next().is_some() { None } else { Some(trace_id) }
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
