//! `/v1/payloads/convert`: converts payloads to JSON and back. The active module does the work.
//!
//! A *payload* is a command, query or reply in the module's own encoding. The admin API carries it in hexadecimal.

use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::http::StatusCode;
use quorate_admin_api::{ConversionRequest, ConversionResponse, ErrorCode};
use quorate_core::module::PayloadKind;
use quorate_gateway::converter::{ConversionError, Converter};
use quorate_storage::state::AppliedView;
use serde_json::value::RawValue;

use super::error::{HttpError, Reply};
use super::request::BODY_BYTES_MAX;
use super::state::{Admin, AdminState};

pub(super) async fn convert(
    admin: Admin,
    body: Result<Bytes, BytesRejection>,
) -> Reply<ConversionResponse> {
    let body = body.map_err(|error| match error.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let message = format!("the body is longer than {} MiB", BODY_BYTES_MAX >> 20);
            HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::TooLarge, message)
        }
        _ => HttpError::invalid(error.body_text()),
    })?;
    let request: ConversionRequest = serde_json::from_slice(&body).map_err(HttpError::invalid)?;
    let converted = match Conversion::try_from(request)? {
        Conversion::FromJson { kind, json } => {
            let (converter, view) = converter(&admin).await?;
            let (_module_hash, payload) = converter.to_payload(&view, kind, &json).await?;
            ConversionResponse { json: None, payload: Some(hex::encode(payload)) }
        }
        Conversion::ToJson { kind, payload, index } => {
            if let (Some(index), Ok(group)) = (index, admin.group()) {
                // The payload comes from the log entry `index`. A client gets its response before the followers apply
                // that entry, so give this node a moment to apply it.
                group.apply_status().wait_briefly_for(index).await;
            }
            let (converter, view) = converter(&admin).await?;
            if let Some(index) = index.filter(|index| *index > view.applied_index()) {
                return Err(ConversionError::Behind(index).into());
            }
            let json = converter.to_json(&view, kind, &payload, index).await?;
            ConversionResponse { json: Some(module_json(json)?), payload: None }
        }
    };
    Ok(Json(converted))
}

/// A valid request. `index` is the log entry that the payload comes from, so that the module of that time decodes it.
#[derive(Debug)]
enum Conversion {
    FromJson { kind: PayloadKind, json: String },
    ToJson { kind: PayloadKind, payload: Vec<u8>, index: Option<u64> },
}

impl TryFrom<ConversionRequest> for Conversion {
    type Error = HttpError;

    fn try_from(request: ConversionRequest) -> Result<Self, HttpError> {
        let kind = request.kind;
        match (request.json, request.payload, request.index) {
            (Some(json), None, None) => {
                Ok(Self::FromJson { kind, json: Box::<str>::from(json).into() })
            }
            (None, Some(payload), index) => {
                let payload = hex::decode(payload)
                    .map_err(|_| HttpError::invalid("the payload is not hexadecimal"))?;
                Ok(Self::ToJson { kind, payload, index })
            }
            _ => Err(HttpError::invalid("give either `json`, or `payload` and perhaps `index`")),
        }
    }
}

/// Returns the converter, and a view of the state, from which the converter takes the module.
async fn converter(admin: &AdminState) -> Result<(Converter, Arc<AppliedView>), HttpError> {
    // A starting node reports that it has no module, because clients already know to wait after that error.
    let group = admin.group().map_err(|_| ConversionError::NoModule)?;
    // The leader may already run a new module. If this follower has received its activation, let it apply that first.
    group.apply_status().wait_for_activation().await;
    Ok((group.converter().clone(), group.state().view()))
}

/// Checks that a module has returned valid JSON. `ViewRefused` is the code for a module that has failed to convert.
fn module_json(json: String) -> Result<Box<RawValue>, HttpError> {
    RawValue::from_string(json).map_err(|error| {
        let message = format!("the module did not return valid JSON: {error}");
        HttpError::new(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::ViewRefused, message)
    })
}

impl From<ConversionError> for HttpError {
    fn from(error: ConversionError) -> Self {
        match error {
            ConversionError::NoModule => Self::unavailable(ErrorCode::NoModule, error),
            ConversionError::Behind(_) => {
                Self::unavailable(ErrorCode::Behind, error).hint("try again, or ask another node")
            }
            ConversionError::Forgotten(_) => {
                Self::new(StatusCode::GONE, ErrorCode::ModuleForgotten, error)
                    .hint("`quorate module list` shows the stored modules")
            }
            ConversionError::NotOffered => {
                Self::new(StatusCode::NOT_IMPLEMENTED, ErrorCode::NoJson, error)
                    .hint("give the payload as bytes, with `--hex` or `--file`")
            }
            ConversionError::Refused(_) => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::ViewRefused, error)
            }
            ConversionError::Busy => Self::unavailable(ErrorCode::Busy, error).hint("try again"),
            ConversionError::Fault(fault) => fault.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conversion(body: &str) -> Result<Conversion, HttpError> {
        let request: ConversionRequest = serde_json::from_str(body).map_err(HttpError::invalid)?;
        request.try_into()
    }

    #[test]
    fn json_is_passed_on_verbatim() {
        let request = conversion(r#"{"kind":"command","json":{"b":1,"a":1e400}}"#);
        let Ok(Conversion::FromJson { json, .. }) = request else {
            panic!("{request:?}");
        };
        // Parsing could reorder the keys, and would refuse or round the large numbers here and below.
        assert_eq!(json, r#"{"b":1,"a":1e400}"#);
        let json = module_json("18446744073709551616".to_owned()).ok();
        let response = serde_json::to_string(&ConversionResponse { json, payload: None });
        assert_eq!(response.ok().as_deref(), Some(r#"{"json":18446744073709551616}"#));
        let invalid = module_json("{".to_owned()).map_err(|error| error.code().to_owned());
        assert_eq!(invalid.err().as_deref(), Some("view-refused"));
    }

    /// `null` is a query of the built-in module `counter`, and the answer of many modules.
    #[test]
    fn null_is_a_payload() {
        let request = conversion(r#"{"kind":"query","json":null}"#);
        assert!(matches!(request, Ok(Conversion::FromJson { json, .. }) if json == "null"));
        let response = serde_json::from_str::<ConversionResponse>(r#"{"json":null}"#);
        let json = response.ok().and_then(|response| response.json);
        assert_eq!(json.as_deref().map(RawValue::get), Some("null"));
    }

    #[test]
    fn bad_requests_are_refused() {
        for body in [
            r#"{"kind":"command"}"#,
            r#"{"kind":"kommand","json":1}"#,
            r#"{"kind":"request","payload":"0"}"#,
            r#"{"kind":"request","payload":"0g"}"#,
            r#"{"kind":"command","json":1,"index":"7"}"#,
        ] {
            let refused = conversion(body).map_err(|error| error.code().to_owned());
            assert_eq!(refused.err().as_deref(), Some("invalid-request"), "{body}");
        }
    }
}
