//! Converts payloads between JSON and bytes. The active module does this, on a node.
//!
//! An operator asks the admin API. The identity of a mere client cannot use that API, so it asks at the client port
//! (`converter/for_client.rs`).

mod for_client;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::StatusCode;
use quorate_admin_api::{ConversionRequest, ConversionResponse, ErrorBody, ErrorCode};
use quorate_client::Topology;
use quorate_core::json_spelling::check_unique_fields;
use quorate_core::module::PayloadKind;
use quorate_protocol::v2::Consistency;
use quorate_schema::may_break_strict_times;
use serde_json::value::RawValue;
use tokio::time::Instant;

use self::for_client::ClientConverter;
use crate::any_node::{ADMIN_HINT, NodeError};
use crate::compat::is_too_old;
use crate::description::Described;
use crate::leader::no_leader;
use crate::retry::{Failed, repeat};
use crate::waiting::Wait;
use crate::{
    AdminClient, CliError, Cluster, Discovery, ErrorKind, RequestError, Result, Slug, UserPayload,
};

/// The nodes are not asked again if they would have less than this time to answer.
const ROUND_TIME_MIN: Duration = Duration::from_millis(500);

/// Converts payloads to JSON and back, with the module of the first node that answers.
#[derive(Debug)]
pub struct PayloadConverter {
    cluster: Cluster,
    /// The nodes that are asked.
    topology: Topology,
    /// The client endpoints, the leader's first.
    endpoints: Vec<String>,
    /// True if a time passes although the module's strict times would refuse it.
    allows_1970: bool,
    /// Says whether a node must catch up with a majority before it converts.
    consistency: Consistency,
    /// Set only if the identity cannot use the admin API.
    for_client: Option<ClientConverter>,
}

impl Discovery {
    /// Returns a converter that needs no leader. A node that lags may convert with an old module.
    pub fn converter(&self) -> PayloadConverter {
        self.converter_with(Consistency::Stale)
    }

    /// Returns a converter for calls that go to the leader. It never uses a module that was replaced before this call.
    pub fn current_converter(&self) -> PayloadConverter {
        self.converter_with(Consistency::Linearizable)
    }

    fn converter_with(&self, consistency: Consistency) -> PayloadConverter {
        let for_client = if self.cluster.can_use_admin_api() {
            None
        } else {
            Some(ClientConverter::new(self.cluster.clone(), self.session_endpoints(), consistency))
        };
        PayloadConverter {
            cluster: self.cluster.clone(),
            topology: self.topology.clone(),
            endpoints: self.session_endpoints(),
            allows_1970: false,
            consistency,
            for_client,
        }
    }
}

impl PayloadConverter {
    pub(crate) fn allowing_1970(self, allows_1970: bool) -> Self {
        Self { allows_1970, ..self }
    }

    /// Encodes a command or query. Fails if it breaks the module's strict times.
    pub async fn to_bytes(
        &self,
        kind: PayloadKind,
        payload: UserPayload,
        deadline: Instant,
    ) -> Result<Vec<u8>> {
        self.check_times(kind, &payload, deadline).await?;
        let json = match payload {
            UserPayload::Bytes(bytes) => return Ok(bytes),
            UserPayload::Json(json) => json,
        };
        // A node checks this too, but a client's JSON may need no conversion.
        check_unique_fields(json.get().as_bytes()).map_err(CliError::input)?;
        if let Some(converter) = &self.for_client {
            return converter.to_bytes(kind, &json, deadline).await;
        }
        let request = ConversionRequest { kind, json: Some(json), payload: None, index: None };
        let response = self.convert(&request, deadline).await?;
        response
            .payload
            .as_deref()
            .and_then(|text| hex::decode(text).ok())
            .ok_or_else(incomplete_response)
    }

    /// Bytes are checked too, because most modules take JSON as their bytes.
    async fn check_times(
        &self,
        kind: PayloadKind,
        payload: &UserPayload,
        deadline: Instant,
    ) -> Result<()> {
        let Ok(json) = str::from_utf8(payload.as_bytes()) else { return Ok(()) };
        if self.allows_1970 || !may_break_strict_times(json) {
            return Ok(());
        }
        let described = self.cluster.describe(self.endpoints.clone(), deadline).await;
        match described.and_then(Described::into_schema) {
            Ok(schema) => schema.check_strict_times(kind, json).map_err(CliError::input),
            Err(error) if error.is_missing_schema() => Ok(()),
            // An identity without the right to query cannot read the schema.
            Err(error) if error.slug() == Slug::NotAllowed => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Converts a payload to JSON, with the module that was active at log entry `index`. `None`
    /// stands for the active module.
    pub async fn to_json(
        &self,
        kind: PayloadKind,
        payload: &[u8],
        index: Option<u64>,
        deadline: Instant,
    ) -> Result<Box<RawValue>> {
        if let Some(converter) = &self.for_client {
            return converter.to_json(kind, payload, index, deadline).await;
        }
        let request =
            ConversionRequest { kind, json: None, payload: Some(hex::encode(payload)), index };
        self.convert(&request, deadline).await?.json.ok_or_else(incomplete_response)
    }

    /// Prepares an answer for the user: as JSON if `wants_json`, and otherwise as bytes. `index` is the log entry of
    /// the answer. A failed conversion only logs a warning and returns the bytes, because the call itself has
    /// succeeded.
    pub async fn to_user(
        &self,
        wants_json: bool,
        kind: PayloadKind,
        payload: Vec<u8>,
        index: u64,
        deadline: Instant,
    ) -> UserPayload {
        if !wants_json {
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

    /// Asks the nodes in turn. If none converts, and at least one has no module yet or cannot catch up, tries again until
    /// `deadline`.
    async fn convert(
        &self,
        request: &ConversionRequest,
        deadline: Instant,
    ) -> Result<ConversionResponse> {
        let hint = format!("{ADMIN_HINT}; --hex and --file work without them");
        let wait = Wait::for_answer("a node to convert the JSON");
        let round = async |_| {
            // Atomic, because the closure that sets it must be `Fn`.
            let is_any_node_starting = AtomicBool::new(false);
            let is_any_node_behind = AtomicBool::new(false);
            let post = async |admin: AdminClient| match self.convert_at(&admin, request).await {
                Err(error) if error.is_refused_with(ErrorCode::NoModule) => {
                    is_any_node_starting.store(true, Ordering::Relaxed);
                    Err(NodeError::TryNext(error.to_string()))
                }
                Err(error) if is_behind(&error) => {
                    is_any_node_behind.store(true, Ordering::Relaxed);
                    Err(NodeError::TryNext(error.to_string()))
                }
                answer => answer.map_err(conversion_error),
            };
            let answer = self.cluster.ask_in_turn(&self.topology, deadline, &hint, post).await;
            answer.map_err(|error| {
                if error.slug() != Slug::Unreachable {
                    Failed::ForGood(error)
                } else if is_any_node_starting.load(Ordering::Relaxed) {
                    Failed::ForNow(CliError::refused(Slug::NoModule, "no module is active yet"))
                } else if is_any_node_behind.load(Ordering::Relaxed) {
                    Failed::ForNow(no_leader("no majority confirms which module is active"))
                } else {
                    Failed::ForGood(error)
                }
            })
        };
        repeat(wait, deadline - ROUND_TIME_MIN, round).await
    }

    async fn convert_at(
        &self,
        admin: &AdminClient,
        request: &ConversionRequest,
    ) -> Result<ConversionResponse, RequestError> {
        if self.consistency == Consistency::Linearizable {
            admin.catch_up().await?;
        }
        admin.convert(request).await
    }
}

fn is_behind(error: &RequestError) -> bool {
    error.is_refused_with(ErrorCode::NoLeader) || error.is_refused_with(ErrorCode::NotLeader)
}

/// Decides whether another node is asked. Every node would refuse an invalid payload, or a module without JSON.
fn conversion_error(error: RequestError) -> NodeError {
    match error {
        RequestError::Refused(status, error) if is_invalid_payload(status, &error) => {
            NodeError::Final(CliError::input(error.message))
        }
        RequestError::Refused(_, error) if error.known_code() == Some(ErrorCode::NoJson) => {
            NodeError::Final(no_json(error.message))
        }
        other => other.into(),
    }
}

/// A status 4xx blames the payload, unless the identity lacks a right, or the node is too old to know the route.
fn is_invalid_payload(status: StatusCode, error: &ErrorBody) -> bool {
    status.is_client_error() && status != StatusCode::FORBIDDEN && !is_too_old(error)
}

fn no_json(message: String) -> CliError {
    CliError::new(ErrorKind::Usage, Slug::NoJson, message)
        .hint("give the payload as bytes, with --hex or --file")
}

fn incomplete_response() -> CliError {
    CliError::host("the response of a node lacks the converted payload")
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write as _};
    use std::net::TcpListener;

    use quorate_protocol::NodeId;
    use quorate_protocol::v2::Member;

    use super::*;

    const STARTING: (u16, &str) = (503, r#"{"error":{"code":"no-module","message":"not yet"}}"#);
    const STOPPING: (u16, &str) = (503, r#"{"error":{"code":"not-running","message":"stops"}}"#);
    const CONVERTED: (u16, &str) = (200, r#"{"json":7}"#);
    const BEHIND: (u16, &str) = (503, r#"{"error":{"code":"no-leader","message":"may be old"}}"#);
    const CAUGHT_UP: (u16, &str) = (200, r#"{"place":null,"stuck-pairs":[]}"#);

    /// Starts an admin API that sends these responses in turn, each a status and a body. Returns its address.
    fn start_node(responses: &'static [(u16, &'static str)]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("the port is bound").to_string();
        std::thread::spawn(move || {
            for (status, body) in responses.iter().cycle() {
                let (mut stream, _) = listener.accept().expect("a client connects");
                read_request(BufReader::new(&stream));
                let length = body.len();
                let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
                stream.write_all(text.as_bytes()).expect("the client waits");
            }
        });
        address
    }

    fn read_request(mut request: impl BufRead) {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(request.read_line(&mut head).expect("the head arrives"), 0);
        }
        if head.starts_with("POST") {
            // The body is a flat JSON object, so the first `}` is its end.
            request.skip_until(b'}').expect("the body arrives");
        }
    }

    async fn convert_at(admins: Vec<String>) -> Result<String> {
        convert_with(Consistency::Stale, admins).await
    }

    async fn convert_with(consistency: Consistency, admins: Vec<String>) -> Result<String> {
        let cluster = Cluster::new(Vec::new(), Duration::from_secs(8));
        let deadline = cluster.deadline();
        let member = |(admin, id)| Member { node: NodeId(id), client: String::new(), admin };
        let members = admins.into_iter().zip(1..).map(member).collect();
        let converter = PayloadConverter {
            cluster,
            topology: Topology { leader: None, members },
            endpoints: Vec::new(),
            allows_1970: false,
            consistency,
            for_client: None,
        };
        let json = converter.to_json(PayloadKind::Request, &[7], None, deadline).await?;
        Ok(json.get().to_owned())
    }

    #[tokio::test]
    async fn next_node_converts_while_the_first_one_starts() {
        let admins = vec![start_node(&[STARTING]), start_node(&[CONVERTED])];
        assert_eq!(convert_at(admins).await, Ok("7".to_owned()));
    }

    #[tokio::test]
    async fn node_that_stops_without_a_module_is_reported_as_unreachable() {
        // The first response causes a second round. No node is starting in that round, so the wait ends.
        let admins = vec![start_node(&[STARTING, STOPPING])];
        assert_eq!(convert_at(admins).await.map_err(|error| error.slug()), Err(Slug::Unreachable));
    }

    #[tokio::test]
    async fn current_converter_waits_until_a_node_has_caught_up() {
        let admins = vec![start_node(&[BEHIND, CAUGHT_UP, CONVERTED])];
        assert_eq!(convert_with(Consistency::Linearizable, admins).await, Ok("7".to_owned()));
    }

    #[tokio::test]
    async fn conversion_waits_until_a_node_has_a_module() {
        let admins = vec![start_node(&[STARTING, CONVERTED])];
        assert_eq!(convert_at(admins).await, Ok("7".to_owned()));
    }
}
