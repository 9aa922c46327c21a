//! Converts between the JSON of clients and the payloads of the module. The active module does the work.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use quorate_core::module::ModuleHash;
use quorate_core::query;
use quorate_core::state::StateView;
use quorate_engine::PayloadKind;
use quorate_gateway::query_runner::ConversionError;
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use serde_json::value::RawValue;

use crate::calls::too_large;
use crate::cluster::Cluster;
use crate::leader_client::EncodeError;
use crate::problem::Problem;

/// Pause before a busy node is asked again for the JSON of a payload.
const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// JSON of a command or query.
#[derive(Debug, Clone)]
pub(crate) struct RequestJson {
    pub(crate) kind: PayloadKind,
    /// Name from the path, if it has one.
    pub(crate) name: Option<String>,
    pub(crate) json: Arc<str>,
}

impl RequestJson {
    /// Reads the body of a request. With a name in the path, the body has only the fields.
    pub(crate) fn read(
        kind: PayloadKind,
        name: Option<String>,
        body: &[u8],
    ) -> Result<Self, Problem> {
        let fields = if body.is_empty() {
            None
        } else {
            let json: &RawValue = serde_json::from_slice(body)
                .map_err(|error| Problem::invalid(format!("the body is not JSON: {error}")))?;
            Some(json.get())
        };
        let json = match (&name, fields) {
            (None, fields) => fields.unwrap_or("null").to_owned(),
            (Some(name), None) => serde_json::Value::from(name.as_str()).to_string(),
            (Some(name), Some(fields)) => {
                format!("{{{}:{fields}}}", serde_json::Value::from(name.as_str()))
            }
        };
        Ok(Self { kind, name, json: json.into() })
    }
}

impl Cluster {
    /// Encodes a request for the active module. Also returns the hash of this module.
    pub(crate) async fn encode(
        &self,
        request: &RequestJson,
    ) -> Result<(ModuleHash, Vec<u8>), EncodeError> {
        let view: Arc<dyn StateView> = self.view_with_newest_module().await;
        let (queries, RequestJson { kind, json, .. }) = (self.queries.clone(), request.clone());
        let converted = self.driver.blocking(move || {
            let module = query::active_module(&*view)?.ok_or(ConversionError::NoModule)?;
            Ok((module.hash, queries.from_json(&view, kind, &json)?))
        });
        let converted = converted.await.map_err(|error| match error {
            ConversionError::Refused(reason) => EncodeError::Refused(request.refused(&reason)),
            ConversionError::NotOffered => {
                let title = "the module has no JSON";
                let status = StatusCode::NOT_IMPLEMENTED;
                EncodeError::Refused(Problem::new(status, "no-json", title, error))
            }
            error => EncodeError::NotNow(error.to_string()),
        })?;
        let bytes = converted.1.len();
        if bytes > COMMAND_BYTES_MAX {
            let detail = format!("{bytes} bytes, at most {COMMAND_BYTES_MAX} are allowed");
            return Err(EncodeError::Refused(too_large(detail)));
        }
        Ok(converted)
    }

    /// Returns the JSON of a payload from the module that was active at log entry `index`. `None` stands
    /// for the active module. Waits if the node is busy.
    pub(crate) async fn decode(
        &self,
        kind: PayloadKind,
        payload: Vec<u8>,
        index: Option<u64>,
    ) -> Result<String, ConversionError> {
        let view = self.view_with_newest_module().await;
        // This node may not have applied the entry yet. Then the module is still the active one, except
        // for a repeated command just after an upgrade.
        let index = index.filter(|index| *index <= view.applied_index());
        let view: Arc<dyn StateView> = view;
        loop {
            let (queries, view, payload) = (self.queries.clone(), view.clone(), payload.clone());
            let convert = move || queries.to_json(&view, kind, &payload, index);
            match self.driver.blocking(convert).await {
                Err(ConversionError::Busy) => self.driver.sleep(BUSY_PAUSE).await,
                result => return result,
            }
        }
    }

    /// Returns the name and version of the active module.
    pub(crate) fn module(&self) -> Option<String> {
        let manifest = query::active_module(&*self.state.view()).ok()??.manifest;
        Some(format!("{} {}", manifest.name, manifest.version))
    }
}

impl RequestJson {
    fn refused(&self, reason: &str) -> Problem {
        // serde's message for a Rust module.
        let unknown = self.name.as_ref().map(|name| format!("unknown variant `{name}`"));
        if unknown.is_some_and(|unknown| reason.contains(&unknown)) {
            let (slug, title) = match self.kind {
                PayloadKind::Query => ("unknown-query", "the module has no such query"),
                _ => ("unknown-command", "the module has no such command"),
            };
            return Problem::new(StatusCode::NOT_FOUND, slug, title, reason);
        }
        let title = "the module does not take this";
        Problem::new(StatusCode::BAD_REQUEST, "invalid-payload", title, reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_in_the_path_is_the_variant() {
        let json = |name: Option<&str>, body: &str| {
            let name = name.map(str::to_owned);
            let request = RequestJson::read(PayloadKind::Command, name, body.as_bytes());
            request.map(|request| request.json.to_string()).ok()
        };
        assert_eq!(json(Some("add"), "5").as_deref(), Some(r#"{"add":5}"#));
        assert_eq!(json(Some("reset"), "").as_deref(), Some(r#""reset""#));
        assert_eq!(json(Some("a\"b"), "{}").as_deref(), Some(r#"{"a\"b":{}}"#));
        assert_eq!(json(None, r#" {"add":5} "#).as_deref(), Some(r#"{"add":5}"#));
        assert_eq!(json(None, "").as_deref(), Some("null"));
        assert_eq!(json(Some("add"), "5}, {"), None);
    }
}
