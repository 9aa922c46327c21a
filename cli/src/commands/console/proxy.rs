//! Passes the requests of the page on to one cluster.

use std::cell::RefCell;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use quorate_admin_api::ApiError;
use quorate_protocol::v2::Member;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::time::{Duration, Instant};

use super::{Answer, json_answer};
use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::identity;
use crate::client::session::Session;
use crate::client::topology::discover;
use crate::commands::cluster::status::ClusterReport;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::UserPayload;
use crate::payload::by_name::CallKind;

/// Time for a node to answer. Activating a module can take this long.
const NODE_TIME_MAX: Duration = Duration::from_secs(60);
/// Time for the status of all nodes. Meanwhile the page shows the previous one.
const STATUS_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) struct ClusterProxy {
    options: GlobalArgs,
    /// The members, as of the last time that the page asked for them.
    members: RefCell<Vec<Member>>,
}

impl ClusterProxy {
    pub(super) fn new(options: GlobalArgs) -> Self {
        Self { options, members: RefCell::default() }
    }

    /// Returns the name in the menu. It is empty for a cluster that is in no file of services.
    pub(super) fn name(&self) -> String {
        self.options.place().map(|place| place.to_string()).unwrap_or_default()
    }

    /// Answers a request, with the identity for this cluster.
    pub(super) async fn answer(&self, path: &str, method: Method, body: Bytes) -> Result<Answer> {
        let answer = async {
            if let Some(path) = path.strip_prefix("/nodes/") {
                return self.ask_node(path, method, body).await;
            }
            Ok(json_answer(&match path {
                "/status" => self.status().await?,
                "/command" => self.call(&body, CallKind::Command).await?,
                "/query" => self.call(&body, CallKind::Query).await?,
                _ => return Err(CliError::input(format!("there is no {path}"))),
            }))
        };
        identity::scope(&self.options, Box::pin(answer))?.await
    }

    /// Returns the report of `quorate cluster status`.
    async fn status(&self) -> Result<serde_json::Value> {
        let deadline = Instant::now() + self.options.timeout.min(STATUS_TIME_MAX);
        let report = ClusterReport::ask(&self.options, deadline).await?;
        self.members.replace(report.addresses());
        let mut status = json!(report);
        if let Some(place) = self.options.place() {
            let mut flags = format!("--service {}", place.service);
            if place.count > 1 {
                flags += &format!(" --partition {}", place.partition);
            }
            status["service"] = place.to_string().into();
            status["service-flags"] = flags.into();
        }
        Ok(status)
    }

    /// Passes a request on to the admin API of a node. `path` begins with its id.
    async fn ask_node(&self, path: &str, method: Method, body: Bytes) -> Result<Answer> {
        let (node, path) = path.split_at(path.find('/').unwrap_or(path.len()));
        let admin = self
            .members
            .borrow()
            .iter()
            .find_map(|member| (member.node.to_string() == node).then(|| member.admin.clone()));
        let admin = admin.ok_or_else(|| CliError::input(format!("there is no node {node}")))?;
        let client = AdminClient::new(&admin, Instant::now() + NODE_TIME_MAX);
        match client.request(method, path, body).await {
            Ok(body) if path == "/metrics" => Ok((StatusCode::OK, "text/plain", body)),
            Ok(body) => Ok((StatusCode::OK, "application/json", body)),
            Err(RequestError::Refused(status, error)) => {
                let body = serde_json::to_vec(&ApiError { error }).expect("texts become JSON");
                Ok((status, "application/json", body.into()))
            }
            Err(error) => Err(CliError::new(
                Exit::UNREACHABLE,
                Slug::Unreachable,
                format!("node {node} does not answer at {admin}: {error}"),
            )),
        }
    }

    /// Sends a command or query in a session of its own. The body is its JSON.
    async fn call(&self, body: &[u8], kind: CallKind) -> Result<serde_json::Value> {
        let deadline = Instant::now() + self.options.timeout;
        let json: Box<RawValue> = serde_json::from_slice(body)
            .map_err(|error| CliError::input(format!("this is not JSON: {error}")))?;
        let topology = discover(&self.options, deadline).await?;
        let session = Session::open(&self.options, &topology, deadline, |builder| builder).await?;
        let payload = UserPayload::Json(json);
        let payload = session.converter.to_bytes(kind.payload_kind(), payload, deadline).await?;
        let (index, answer) = session.run(kind, payload, true, deadline).await?;
        Ok(json!({ "index": index.to_string(), "answer": answer.text() }))
    }
}
