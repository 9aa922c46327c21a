//! Converts between the JSON of clients and the payloads of the module. The active module does the work.
//!
//! A command or query has the JSON of an enum variant: `{"add":5}`, or `"reset"` if it has no fields. A client may put
//! the name into the path instead, as in `/v1/call/add` with the body `5`.

mod refusals;
mod time_units;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use quorate_core::module::{Export, ModuleHash, PayloadKind};
use quorate_core::records::Activation;
use quorate_core::stored_modules;
use quorate_gateway::converter::ConversionError;
use quorate_layout::calls::is_reserved;
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_schema::Schema;
use quorate_storage::state::AppliedView;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::api::Api;
use crate::cluster::Cluster;
use crate::place::NamedPlace;
use crate::problem::Problem;
use crate::sender::Sender;
use crate::visitors::Visitors;

/// Backoff before a busy node tries again to convert a payload to JSON.
const BUSY_BACKOFF: Duration = Duration::from_millis(100);

/// A request cannot be encoded, or has got no answer.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// A later attempt may succeed. The string is the reason.
    NotNow(String),
    /// The request is wrong, or must go to a different node.
    Refused(Problem),
}

impl RequestError {
    /// Returns the problem for a request that will not be tried again.
    pub(crate) fn into_problem(self, api: &Api) -> Problem {
        match self {
            Self::NotNow(reason) => api.gave_up(&reason),
            Self::Refused(problem) => problem,
        }
    }
}

/// The payload of a command or query.
pub(crate) struct Encoded {
    /// The module that has encoded the payload. A different module may misread it.
    pub(crate) module: ModuleHash,
    pub(crate) payload: Vec<u8>,
}

/// JSON of a command or query.
#[derive(Debug, Clone)]
pub(crate) struct RequestJson {
    /// Says whether this is a command or a query.
    pub(crate) kind: PayloadKind,
    /// Name from the path, if it has one.
    pub(crate) name: Option<String>,
    pub(crate) json: String,
    /// A request without fields can be spelt `"name"` or `{"name":{}}`, and a module may accept only one of them. This
    /// is the spelling that `json` does not have.
    other_json: Option<String>,
    /// True if the sender is a person, signed in (a user) or not (a visitor), and not a program of the operator.
    is_from_person: bool,
    /// True if the sender has said which partition it expects.
    pub(crate) names_place: bool,
    /// The limits that all visitors share. Set if the sender is a visitor.
    visitors: Option<Arc<Visitors>>,
}

impl RequestJson {
    /// Reads the body of a request. With a name in the path, the body has only the fields.
    pub(crate) fn read(
        kind: PayloadKind,
        name: Option<&str>,
        body: &[u8],
    ) -> Result<Self, Problem> {
        let body = quorate_protocol::text::without_byte_order_mark(body);
        let fields = if body.is_empty() {
            None
        } else {
            let json: &RawValue = serde_json::from_slice(body)
                .map_err(|error| Problem::invalid(format!("the body is not JSON: {error}")))?;
            Some(json.get())
        };
        // Only these requests have a second spelling:
        //
        // name    body     json            other_json
        // reset   empty    "reset"         {"reset":{}}
        // reset   {}       {"reset":{}}    "reset"
        // none    {}       {}              null
        let other_json = match fields {
            None if name.is_some() => Some(join(name, Some("{}"))),
            Some(fields) if is_empty_object(fields) => Some(join(name, None)),
            _ => None,
        };
        let json = join(name, fields);
        Ok(Self {
            kind,
            name: name.map(str::to_owned),
            json,
            other_json,
            is_from_person: false,
            names_place: false,
            visitors: None,
        })
    }

    /// Records the kind of the sender, which decides what the request may do and which errors it gets.
    pub(crate) fn sent_by(self, sender: &Sender) -> Self {
        Self { is_from_person: !sender.is_client(), visitors: sender.visitors().cloned(), ..self }
    }

    pub(crate) fn sent_to(self, place: NamedPlace) -> Self {
        Self { names_place: place.expected.is_some(), ..self }
    }

    /// Returns the export that a module needs to accept this request from a user or visitor.
    fn user_export(&self) -> Export {
        if self.kind == PayloadKind::Query { Export::UserQuery } else { Export::UserCommand }
    }

    /// Returns the error for a failed conversion of this request.
    fn conversion_failed(&self, error: ConversionError, schema: Option<&Schema>) -> RequestError {
        match error {
            ConversionError::Refused(reason) => {
                RequestError::Refused(self.refused(&reason, schema))
            }
            ConversionError::NotOffered => {
                let title = "the module has no JSON";
                let status = StatusCode::NOT_IMPLEMENTED;
                RequestError::Refused(Problem::new(status, "no-json", title, error))
            }
            error => RequestError::NotNow(error.to_string()),
        }
    }
}

/// Puts the name from the path and the fields from the body together.
fn join(name: Option<&str>, fields: Option<&str>) -> String {
    let Some(name) = name else { return fields.unwrap_or("null").to_owned() };
    let quoted_name = Value::from(name).to_string();
    match fields {
        Some(fields) => ["{", &quoted_name, ":", fields, "}"].concat(),
        None => quoted_name,
    }
}

fn is_empty_object(json: &str) -> bool {
    let inside = json.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    inside.is_some_and(|inside| inside.trim().is_empty())
}

/// Replaces line breaks with spaces. This changes no value, because JSON escapes the line breaks within strings.
pub(crate) fn on_one_line(json: &str) -> Cow<'_, str> {
    let json = json.trim();
    if json.contains('\n') || json.contains('\r') {
        json.replace(['\n', '\r'], " ").into()
    } else {
        json.into()
    }
}

impl Cluster {
    /// Like [`Cluster::encode`], but for a command, which goes to the leader. This node may still have an older module,
    /// which refuses a request that the leader's module accepts. So after a refusal, the node waits until it has the
    /// leader's module, and tries again.
    pub(crate) async fn encode_for_leader(
        &self,
        request: &RequestJson,
    ) -> Result<Encoded, RequestError> {
        let encoded = match self.encode(request).await {
            Err(RequestError::Refused(_)) => {
                let has_caught_up = Box::pin(self.catch_up()).await;
                if !has_caught_up {
                    let reason = "this node's module does not take the request, and no leader confirms that \
                                  it is the newest";
                    return Err(RequestError::NotNow(reason.to_owned()));
                }
                self.encode(request).await?
            }
            encoded => encoded?,
        };
        self.check_partition_key_for_leader(encoded.module, request).await?;
        Ok(encoded)
    }

    /// Encodes a request for the module that is active on this node.
    pub(crate) async fn encode(&self, request: &RequestJson) -> Result<Encoded, RequestError> {
        let view = self.view_with_newest_module().await;
        // A visitor may send only public queries. `admit` checks that, and returns a lock that is held until this
        // function ends, so that the requests of all visitors are converted one at a time.
        let _visitors_lock = match &request.visitors {
            Some(visitors) => Some(Box::pin(visitors.admit(self, &view, &request.json)).await?),
            None => None,
        };
        let mut converted = self.converter.to_payload(&view, request.kind, &request.json).await;
        if let Err(ConversionError::Refused(_)) = &converted
            && let Some(json) = &request.other_json
        {
            // If the module refuses the other spelling too, keep the first refusal.
            match self.converter.to_payload(&view, request.kind, json).await {
                Err(ConversionError::Refused(_)) => {}
                other => converted = other,
            }
        }
        // A module without the export for users is closed to them. Report this before any other error, so that a user
        // learns nothing about such a module. The command does not reach the log either.
        if request.is_from_person && self.converter.lacks_export(&view, request.user_export()) {
            return Err(RequestError::Refused(Problem::closed_to_users()));
        }
        let (module, payload) = match converted {
            Ok(converted) => converted,
            Err(error) => return Err(Box::pin(self.explain(&view, request, error)).await),
        };
        let bytes = payload.len();
        if bytes > COMMAND_BYTES_MAX {
            let detail = format!("{bytes} bytes, at most {COMMAND_BYTES_MAX} are allowed");
            return Err(RequestError::Refused(Problem::too_large(detail)));
        }
        self.check_partition_key(&view, module, request).await?;
        self.check_time_units(&view, module, request).await?;
        Ok(Encoded { module, payload })
    }

    /// Returns the error for a request that the active module in `view` has not converted.
    async fn explain(
        &self,
        view: &Arc<AppliedView>,
        request: &RequestJson,
        error: ConversionError,
    ) -> RequestError {
        let schema = match (&error, self.converter.active_module(view)) {
            (ConversionError::Refused(_), Ok(active)) => {
                self.schema_of(view, active.module.hash).await
            }
            _ => Ok(None),
        };
        match schema {
            Ok(schema) => request.conversion_failed(error, schema.as_deref()),
            Err(unreadable) => unreadable,
        }
    }

    /// Returns the JSON of a payload from the module that was active at log entry `index`, which this
    /// node has applied. `None` stands for the active module. Waits if the node is busy.
    pub(crate) async fn decode(
        &self,
        kind: PayloadKind,
        payload: Vec<u8>,
        index: Option<u64>,
    ) -> Result<String, ConversionError> {
        let view = match index {
            Some(_) => self.state.view(),
            None => self.view_with_newest_module().await,
        };
        loop {
            match self.converter.to_json(&view, kind, &payload, index).await {
                Err(ConversionError::Busy) => self.driver.sleep(BUSY_BACKOFF).await,
                result => return result,
            }
        }
    }

    /// Returns the JSON of a request to a session. An earlier module may have sent it, at the time `created_us`. That is
    /// `None` if this node has not applied the request yet, and so no later activation either.
    pub(crate) async fn decode_request(
        &self,
        payload: &[u8],
        created_us: Option<u64>,
    ) -> Result<String, ConversionError> {
        let decode_at = |index| self.decode(PayloadKind::Request, payload.to_vec(), index);
        // A typed job is of use only if the active module knows it.
        if is_reserved(payload) {
            return decode_at(None).await;
        }
        let view = self.view_with_newest_module().await;
        let is_json = self.converter.active_module(&view)?.module.manifest.codec == "json";
        drop(view);
        let as_json = serde_json::from_slice::<&RawValue>(payload).ok();
        let as_json = as_json.map(RawValue::get);
        if is_json && let Some(json) = as_json {
            // The active module fills in new fields. If it refuses the request, the reader may still know the old form.
            return match decode_at(None).await {
                Err(ConversionError::Refused(_)) => Ok(json.to_owned()),
                result => result,
            };
        }
        // Binary payloads have no names, so a different module could misread them without any error.
        let sender = created_us.map(|time_us| self.activation_of_sender(time_us)).transpose()?;
        match (sender, as_json) {
            // The cluster keeps only the senders of binary requests.
            (Some((_, sender)), Some(json)) if sender.manifest.codec == "json" => {
                Ok(json.to_owned())
            }
            (sender, _) => decode_at(sender.map(|(index, _)| index)).await,
        }
    }

    /// Returns the activation of the module that sent a request at this time, with its log index.
    fn activation_of_sender(&self, created_us: u64) -> Result<(u64, Activation), ConversionError> {
        let mut activations = stored_modules::activations(&*self.state.view())?;
        // A release before 0.1.5 may have forgotten the activation. The index 0 precedes all that are left.
        let position = stored_modules::position_of_sender(&activations, created_us);
        Ok(activations.swap_remove(position.ok_or(ConversionError::Forgotten(0))?))
    }

    /// Describes the active module, as in `counter 1.2.0`.
    pub(crate) fn module_name_and_version(&self) -> Option<String> {
        let active = self.converter.active_module(&self.state.view()).ok()?;
        let manifest = &active.module.manifest;
        Some(format!("{} {}", manifest.name, manifest.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_in_the_path_is_the_variant() {
        let json = |name: Option<&str>, body: &str| {
            let request = RequestJson::read(PayloadKind::Command, name, body.as_bytes());
            request.map(|request| request.json).ok()
        };
        assert_eq!(json(Some("add"), "5").as_deref(), Some(r#"{"add":5}"#));
        assert_eq!(json(Some("reset"), "").as_deref(), Some(r#""reset""#));
        assert_eq!(json(Some("a\"b"), "{}").as_deref(), Some(r#"{"a\"b":{}}"#));
        assert_eq!(json(None, r#" {"add":5} "#).as_deref(), Some(r#"{"add":5}"#));
        assert_eq!(json(None, "").as_deref(), Some("null"));
        assert_eq!(json(Some("add"), "5}, {"), None);
    }
}
