//! Payloads of commands and queries. Users write them as JSON, which the active module converts, or
//! as bytes.

pub(crate) mod by_name;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use quorate_node::admin::{
    ARGUMENT_BYTES_MAX, ConversionRequest, ConversionResponse, ErrorCode, PayloadKind, hex, unhex,
};
use quorate_node::compat::VIEW_PATH;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::args::PayloadArgs;
use crate::client::http::{self, NodeError, RequestError};
use crate::client::topology::DiscoveredTopology;
use crate::error::{CliError, Slug, is_too_old};
use crate::payload::by_name::begin_with_name;
use crate::terminal::input::{self, read_file, read_text};
use crate::terminal::output::Exit;

const INPUT_BYTES_MAX: u64 = 4 << 20;
/// Pause before the nodes are asked again, if a node is still loading its module.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A payload in the form in which users write and read it.
#[derive(Debug)]
pub(crate) enum UserPayload {
    Json(Box<RawValue>),
    /// Shown in hexadecimal.
    Bytes(Vec<u8>),
}

impl UserPayload {
    /// Reads the payload that the arguments give. Returns `None` if they begin with a name: the
    /// schema of the module is then necessary.
    pub(crate) fn read(args: &PayloadArgs) -> Result<Option<Self>, Box<CliError>> {
        if let Some(bytes) = &args.hex {
            return Ok(Some(Self::Bytes(bytes.0.clone())));
        }
        if let Some(path) = &args.file {
            return read_file(path, INPUT_BYTES_MAX).map(Self::Bytes).map(Some);
        }
        let json = match &args.arguments[..] {
            arguments if begin_with_name(arguments) => return Ok(None),
            [json] => json,
            [_, second, ..] => {
                let text = format!("one JSON payload is enough, but there is also `{second}`");
                return Err(CliError::input(text).hint("quote JSON for the shell, with '...'"));
            }
            [] => return Ok(None),
        };
        let path = if json == "-" { Some(json.as_str()) } else { json.strip_prefix('@') };
        let (text, name) = match path.map(Path::new) {
            Some(path) => (read_text(path, INPUT_BYTES_MAX)?, input::name(path)),
            None => (json.to_owned(), "the argument".to_owned()),
        };
        serde_json::from_str(&text).map(Self::Json).map(Some).map_err(|error| {
            CliError::input(format!("{name} is not JSON: {error}")).hint(
                "quote JSON for the shell: quorate call '{\"set\":{\"key\":\"a\",\"value\":\"1\"}}'",
            )
        })
    }

    /// Formats the payload for text output.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Json(json) => json.get().to_owned(),
            Self::Bytes(bytes) => hex(bytes),
        }
    }

    pub(crate) fn json(&self) -> Option<&RawValue> {
        match self {
            Self::Json(json) => Some(json),
            Self::Bytes(_) => None,
        }
    }

    pub(crate) fn hex(&self) -> Option<String> {
        match self {
            Self::Json(_) => None,
            Self::Bytes(bytes) => Some(hex(bytes)),
        }
    }
}

/// Reads an argument for a module: text, or the bytes of a file after `@`.
pub(crate) fn read_module_argument(argument: Option<&str>) -> Result<Vec<u8>, Box<CliError>> {
    let argument = argument.unwrap_or_default();
    match argument.strip_prefix('@') {
        Some(path) => read_file(Path::new(path), ARGUMENT_BYTES_MAX as u64),
        None if argument.len() > ARGUMENT_BYTES_MAX => {
            let max = ARGUMENT_BYTES_MAX >> 10;
            Err(CliError::input(format!("the argument is longer than {max} KiB")))
        }
        None => Ok(argument.as_bytes().to_vec()),
    }
}

/// Converts payloads to JSON and back, with the module of the first node that answers.
#[derive(Debug)]
pub(crate) struct PayloadConverter {
    admins: Vec<String>,
}

impl PayloadConverter {
    pub(crate) fn new(topology: &DiscoveredTopology) -> Self {
        Self { admins: topology.admins() }
    }

    pub(crate) async fn to_bytes(
        &self,
        kind: PayloadKind,
        payload: UserPayload,
        deadline: Instant,
    ) -> Result<Vec<u8>, Box<CliError>> {
        let json = match payload {
            UserPayload::Bytes(bytes) => return Ok(bytes),
            UserPayload::Json(json) => json,
        };
        let request = ConversionRequest { kind, json: Some(json), payload: None, index: None };
        let response = self.convert(&request, deadline).await?;
        response.payload.as_deref().and_then(unhex).ok_or_else(incomplete_response)
    }

    /// Converts a payload to JSON, with the module that was active at log entry `index`. `None`
    /// stands for the active module.
    pub(crate) async fn to_json(
        &self,
        kind: PayloadKind,
        payload: &[u8],
        index: Option<u64>,
        deadline: Instant,
    ) -> Result<Box<RawValue>, Box<CliError>> {
        let request = ConversionRequest { kind, json: None, payload: Some(hex(payload)), index };
        self.convert(&request, deadline).await?.json.ok_or_else(incomplete_response)
    }

    /// Converts an answer for the user: to JSON if `is_json`, else to hexadecimal. `index` is the
    /// log entry of the answer. If the conversion fails, logs a warning and returns the bytes,
    /// because the call itself has succeeded.
    pub(crate) async fn to_user(
        &self,
        is_json: bool,
        kind: PayloadKind,
        payload: Vec<u8>,
        index: u64,
        deadline: Instant,
    ) -> UserPayload {
        if !is_json {
            return UserPayload::Bytes(payload);
        }
        match self.to_json(kind, &payload, Some(index), deadline).await {
            Ok(json) => UserPayload::Json(json),
            Err(error) => {
                tracing::warn!("cannot show the answer as JSON: {}", error.text(false).trim_end());
                UserPayload::Bytes(payload)
            }
        }
    }

    async fn convert(
        &self,
        request: &ConversionRequest,
        deadline: Instant,
    ) -> Result<ConversionResponse, Box<CliError>> {
        let hint = format!("{}; --hex and --file work without them", http::ADMIN_HINT);
        let is_starting = AtomicBool::new(false);
        loop {
            let post = async |admin: &str, deadline| {
                let mut answer = http::post(admin, "/v1/payloads/convert", request, deadline).await;
                if matches!(&answer, Err(RequestError::Refused(_, error)) if is_too_old(error)) {
                    answer = http::post(admin, VIEW_PATH, request, deadline).await;
                }
                match answer {
                    Err(RequestError::Refused(_, error))
                        if error.known_code() == Some(ErrorCode::NoModule) =>
                    {
                        is_starting.store(true, Ordering::Relaxed);
                        Err(NodeError::TryNext(error.message))
                    }
                    answer => answer.map_err(conversion_error),
                }
            };
            let answer: Result<ConversionResponse, _> =
                http::first_answer(&self.admins, deadline, &hint, post).await;
            let is_unanswered = matches!(&answer, Err(error) if error.slug() == Slug::Unreachable);
            if !is_unanswered || !is_starting.load(Ordering::Relaxed) {
                return answer;
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                let text = "no module is active yet";
                return Err(CliError::new(Exit::REFUSED, Slug::NoModule, text));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn conversion_error(error: RequestError) -> NodeError {
    NodeError::Final(match error {
        RequestError::Refused(status, error)
            if status.is_client_error()
                && status != StatusCode::FORBIDDEN
                && !is_too_old(&error) =>
        {
            CliError::input(error.message)
        }
        RequestError::Refused(_, error) if error.known_code() == Some(ErrorCode::NoJson) => {
            CliError::new(Exit::USAGE, Slug::NoJson, error.message)
                .hint("give the payload as bytes, with --hex or --file")
        }
        other => return other.into(),
    })
}

fn incomplete_response() -> Box<CliError> {
    CliError::host("the response of a node lacks the converted payload")
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    const STARTING: (u16, &str) = (503, r#"{"error":{"code":"no-module","message":"not yet"}}"#);
    const CONVERTED: (u16, &str) = (200, r#"{"json":7}"#);

    /// Starts an admin API that sends these responses in turn. Returns its address.
    fn start_node(responses: &'static [(u16, &'static str)]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("the port is bound").to_string();
        std::thread::spawn(move || {
            for (status, body) in responses.iter().cycle() {
                let (mut stream, _) = listener.accept().expect("a client connects");
                // The request ends with its JSON.
                BufReader::new(&stream).read_until(b'}', &mut Vec::new()).expect("it arrives");
                let length = body.len();
                let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
                stream.write_all(text.as_bytes()).expect("the client waits");
            }
        });
        address
    }

    async fn convert_at(admins: Vec<String>) -> Result<String, Box<CliError>> {
        let converter = PayloadConverter { admins };
        let deadline = Instant::now() + Duration::from_secs(8);
        let json = converter.to_json(PayloadKind::Request, &[7], None, deadline).await?;
        Ok(json.get().to_owned())
    }

    #[tokio::test]
    async fn next_node_converts_while_the_first_one_starts() {
        let admins = vec![start_node(&[STARTING]), start_node(&[CONVERTED])];
        assert_eq!(convert_at(admins).await, Ok("7".to_owned()));
    }

    #[tokio::test]
    async fn conversion_waits_until_a_node_has_a_module() {
        let admins = vec![start_node(&[STARTING, CONVERTED])];
        assert_eq!(convert_at(admins).await, Ok("7".to_owned()));
    }
}
