//! Forwards the requests of the console's page to one cluster.
//!
//! | path | answer |
//! |---|---|
//! | `/status` | the report of `quorate cluster status` |
//! | `/command` | the module's response to the JSON in the body. The header `Idempotency-Key` names the command |
//! | `/query` | the module's answer to the JSON in the body |
//! | `/nodes/ID/PATH` | the response of that node's admin API to `/PATH` |
//! | `/nodes/leader/PATH` | the same, from whichever node leads |

use std::cell::RefCell;
use std::path::{Path, absolute};

use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use quorate_admin_api::{ApiError, CorrectionAction, CorrectionRequest};
use quorate_layout::place::Place;
use quorate_operator::corrections::MadeCorrection;
use quorate_operator::health::ClusterWatch;
use quorate_operator::{
    CallKind, CallOptions, Cluster, IdempotencyKey, Partitions, RequestError, UserPayload,
};
use quorate_protocol::v2::Member;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::{Duration, Instant};

use super::answer::{Answer, JSON};
use crate::cluster_choice::ListedCluster;
use crate::error::{CliError, ErrorKind, Result, Slug};

/// Time for a node to answer. Activating a module can take this long.
const NODE_TIME_MAX: Duration = Duration::from_secs(60);
/// Time for the status of all nodes. Meanwhile the page shows the previous one. A silent node uses up this time, and
/// the answer must still arrive before the previous status expires (`HEALTHY_MS_MAX` in `cluster.js`).
const STATUS_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) struct ClusterProxy {
    /// The position in its service, such as `bank 2 of 4`. `None` for a cluster that is in no services file.
    place: Option<Place>,
    /// The start of the commands that the page suggests. See [`command_line`].
    command_line: String,
    /// Remembers the members between requests, so that the cluster stays reachable if the named nodes fail. It is an
    /// error if the identity for this cluster cannot be read. All its requests then fail with this error.
    watch: Result<ClusterWatch>,
    /// The members, as of the last request for `/status`.
    members: RefCell<Vec<Member>>,
}

impl ClusterProxy {
    pub(super) fn listed(listed: ListedCluster, services_file: &Path) -> Self {
        let ListedCluster { place, cluster, .. } = listed;
        let mut flags =
            vec![("--services", full_path(services_file)), ("--service", place.service.clone())];
        if place.count > 1 {
            flags.push(("--partition", place.partition.to_string()));
        }
        Self {
            place: Some(place),
            command_line: command_line(flags, cluster.as_ref().ok()),
            watch: cluster.map(ClusterWatch::new),
            members: RefCell::default(),
        }
    }

    pub(super) fn unlisted(cluster: Cluster) -> Self {
        let flag = match cluster.tunnel() {
            Some(address) => ("--via", address.to_owned()),
            None => ("--endpoints", cluster.endpoints().join(",")),
        };
        Self {
            place: None,
            command_line: command_line(vec![flag], Some(&cluster)),
            watch: Ok(ClusterWatch::new(cluster)),
            members: RefCell::default(),
        }
    }

    /// Returns the name in the menu. It is empty for a cluster that is in no services file.
    pub(super) fn name(&self) -> String {
        self.place.as_ref().map(Place::label).unwrap_or_default()
    }

    pub(super) fn cluster(&self) -> Result<Cluster> {
        Ok(self.watch.as_ref().map_err(CliError::clone)?.cluster())
    }

    /// Finds the members, so that the page has contact even if the named nodes fail before it is opened.
    pub(super) async fn find_members(&self) {
        let Ok(watch) = &self.watch else { return };
        if let Err(error) = watch.find_members().await {
            // The first request for `/status` tries again, and the page shows its error.
            tracing::debug!(error = %error.message(), "no node has named the members");
        }
    }

    pub(super) async fn answer(&self, head: &Parts, body: Bytes) -> Result<Answer> {
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let watch = self.watch.as_ref().map_err(CliError::clone)?;
        let cluster = &watch.cluster();
        if let Some(node_and_path) = path.strip_prefix("/nodes/") {
            return self.ask_node(cluster, node_and_path, &head.method, body).await;
        }
        match path {
            "/status" => self.status(watch).await,
            "/command" => call(cluster, CallKind::Command, &command_options(head)?, &body).await,
            "/query" => call(cluster, CallKind::Query, &CallOptions::default(), &body).await,
            _ => Err(CliError::input(format!("there is no {path}"))),
        }
    }

    /// Changes one row, or has a failed job tried again. `all` are the console's clusters.
    ///
    /// A new row goes to the partition of its owner, unless the operator has chosen this one with a partition key.
    pub(super) async fn correct(&self, body: &[u8], all: &[Self]) -> Result<Answer> {
        let request: CorrectionRequest = serde_json::from_slice(body)
            .map_err(|error| CliError::input(format!("this is not a correction: {error}")))?;
        let is_new_row = request.action == CorrectionAction::Set
            && request.key.is_some()
            && request.seen.is_none();
        let service: Vec<_> = all
            .iter()
            .filter(|other| other.service() == self.service())
            .map(Self::cluster)
            .collect();
        if !is_new_row || request.partition_key.is_some() || service.len() == 1 {
            return Ok(Answer::json(&json!(self.cluster()?.correct(&request).await?)));
        }
        let partitions = Partitions::new(service);
        // A partition that has the row already refuses the correction, or recognises it as a repeat.
        let row = partitions.find_row(&request).await?;
        let MadeCorrection { cluster, corrected } =
            partitions.correct(&request, row.as_ref()).await?;
        let mut answer = json!(corrected);
        answer["partition"] = json!(cluster.place().map(|place| place.partition));
        Ok(Answer::json(&answer))
    }

    fn service(&self) -> Option<&str> {
        self.place.as_ref().map(|place| place.service.as_str())
    }

    async fn status(&self, watch: &ClusterWatch) -> Result<Answer> {
        let deadline = Instant::now() + watch.cluster().timeout().min(STATUS_TIME_MAX);
        let report = watch.health(deadline).await?;
        self.members.replace(report.addresses());
        let mut status = json!(report);
        status["cli"] = json!(self.command_line);
        if let Some(place) = &self.place {
            status["service"] = place.label().into();
            status["partitions"] = json!(place.count);
        }
        Ok(Answer::json(&status))
    }

    /// `node_and_path` is the part `ID/PATH` of the request's path.
    async fn ask_node(
        &self,
        cluster: &Cluster,
        node_and_path: &str,
        method: &Method,
        body: Bytes,
    ) -> Result<Answer> {
        let path_start = node_and_path.find('/').unwrap_or(node_and_path.len());
        let (node, path) = node_and_path.split_at(path_start);
        let deadline = Instant::now() + NODE_TIME_MAX;
        let response = if node == "leader" {
            cluster.forward_to_leader(method, path, &body, deadline).await?
        } else {
            let client = cluster.node(&self.admin_address(node)?, deadline);
            client.request(method.clone(), path, body).await
        };
        match response {
            Ok(body) if path == "/metrics" => Ok(Answer::ok("text/plain", body)),
            Ok(body) => Ok(Answer::ok(JSON, body)),
            Err(RequestError::Refused(status, error)) => {
                let json = serde_json::to_string(&ApiError { error });
                Ok(Answer::error(status, json.expect("strings can be written as JSON")))
            }
            Err(error @ RequestError::NoAnswer(_)) if method != Method::GET => {
                let text = format!("node {node} does not answer: {error}");
                Err(CliError::new(ErrorKind::Unknown, Slug::OutcomeUnknown, text))
            }
            Err(error) => {
                Err(CliError::unreachable(format!("node {node} does not answer: {error}")))
            }
        }
    }

    fn admin_address(&self, node: &str) -> Result<String> {
        let members = self.members.borrow();
        match members.iter().find(|member| member.node.to_string() == node) {
            Some(member) => Ok(member.admin.clone()),
            None => Err(CliError::input(format!("there is no node {node}"))),
        }
    }
}

/// Only the page knows whether a request repeats an earlier one, so a command without its key is refused.
fn command_options(head: &Parts) -> Result<CallOptions> {
    let key = head.headers.get("idempotency-key").and_then(|key| key.to_str().ok());
    let key = key.ok_or_else(|| CliError::input("a command needs an idempotency key"))?;
    Ok(CallOptions { idempotency_key: IdempotencyKey::given(key)?, ..CallOptions::default() })
}

/// Sends a command or query, as `quorate call` and `quorate query` do.
async fn call(
    cluster: &Cluster,
    kind: CallKind,
    options: &CallOptions,
    body: &[u8],
) -> Result<Answer> {
    let deadline = cluster.deadline();
    let json: Box<RawValue> = serde_json::from_slice(body)
        .map_err(|error| CliError::input(format!("this is not JSON: {error}")))?;
    let discovery = cluster.discover(deadline).await?;
    match discovery.call(kind, UserPayload::Json(json), options, deadline).await {
        Ok(reply) => {
            let index = reply.index.to_string();
            Ok(Answer::json(&json!({ "index": index, "answer": reply.payload.text() })))
        }
        Err(error) => {
            // The page looks up the cause in the module's log.
            let mut answer: Value = error.json().parse().expect("an error is valid JSON");
            answer["error"]["log-search"] = json!(error.log_search());
            Ok(Answer::error(StatusCode::BAD_GATEWAY, answer.to_string()))
        }
    }
}

/// Returns `quorate` with the `flags` that choose a cluster, and with the identity for it. The user may paste this into
/// any shell, so it relies on no default, environment variable or working directory.
fn command_line(mut flags: Vec<(&str, String)>, cluster: Option<&Cluster>) -> String {
    if let Some(identity) = cluster.and_then(Cluster::identity) {
        flags.push(("--identity", full_path(identity.directory())));
    }
    let mut line = "quorate".to_owned();
    for (flag, value) in flags {
        line += &format!(" {flag} {}", shlex::try_quote(&value).unwrap_or_default());
    }
    line
}

fn full_path(path: &Path) -> String {
    absolute(path).as_deref().unwrap_or(path).display().to_string()
}
