//! Reads the queries of a request to `/v1/live`, and subscribes to them, so that they run again when the data changes.
//!
//! A request has a single query in its path, as in `/v1/live/get`. Or its body is an object with several queries, each
//! under a *label* that the client has chosen: `{"a":{"get":"x"},"b":"count"}`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::module::{ModuleHash, PayloadKind};
use quorate_gateway::live_queries::{LiveQuery, Share, Subscription};
use quorate_protocol::v2::TraceId;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::api::Api;
use crate::cluster::Cluster;
use crate::payloads::{Encoded, RequestError, RequestJson};
use crate::place::NamedPlace;
use crate::problem::Problem;
use crate::sender::Sender;

const QUERIES_MAX: usize = 64;
/// Time for which `subscribe` retries to *encode* the queries, that is, to convert their JSON to the module's payloads.
const SUBSCRIBE_TIME_MAX: Duration = Duration::from_secs(5);
const SUBSCRIBE_BACKOFF: Duration = Duration::from_millis(100);

pub(super) struct Query {
    /// The label as a JSON string, with its quotes. `None` for the query in a path.
    pub(super) label: Option<String>,
    pub(super) request: RequestJson,
    /// Hash of the answer or problem that was sent last.
    pub(super) sent_hash: Option<[u8; 16]>,
}

impl Query {
    fn new(label: Option<String>, request: RequestJson) -> Self {
        Self { label, request, sent_hash: None }
    }
}

/// `name` is the name of the query in the path, if there is one.
pub(super) fn read_queries(
    sender: &Sender,
    name: Option<&str>,
    body: &[u8],
    place: NamedPlace,
) -> Result<Vec<Query>, Problem> {
    if name.is_some() {
        let request =
            RequestJson::read(PayloadKind::Query, name, body)?.sent_by(sender).sent_to(place);
        return Ok(vec![Query::new(None, request)]);
    }
    let body = quorate_protocol::text::without_byte_order_mark(body);
    let labelled: BTreeMap<String, &RawValue> = serde_json::from_slice(body).map_err(|error| {
        Problem::invalid(format!("the body is not an object with a query for each name: {error}"))
    })?;
    let count = labelled.len();
    if !(1..=QUERIES_MAX).contains(&count) {
        return Err(Problem::invalid(format!(
            "a stream has 1 to {QUERIES_MAX} queries, not {count}"
        )));
    }
    let mut queries = Vec::with_capacity(count);
    for (label, json) in labelled {
        let request = RequestJson::read(PayloadKind::Query, None, json.get().as_bytes())?;
        let quoted_label = Value::from(label).to_string();
        queries.push(Query::new(Some(quoted_label), request.sent_by(sender).sent_to(place)));
    }
    Ok(queries)
}

pub(super) struct Subscribed {
    /// The subscription to the queries that the active module accepts. It identifies each by its position in the list
    /// of the stream's queries.
    pub(super) subscription: Subscription,
    /// The queries that the active module has refused.
    pub(super) refusals: Vec<Refusal>,
}

pub(super) struct Refusal {
    /// The position of the query in the stream.
    pub(super) position: usize,
    pub(super) problem: Problem,
}

/// Encodes the queries for the active module, and subscribes to those that it accepts. Retries for a few seconds.
/// `share` is the sender's budget of memory and time for live queries.
pub(super) async fn subscribe(
    api: &Api,
    sender: &Sender,
    request: &TraceId,
    share: &Share,
    queries: &[Query],
) -> Result<Subscribed, Problem> {
    let cluster = &api.started()?.cluster;
    let deadline = api.driver.now() + SUBSCRIBE_TIME_MAX;
    loop {
        match try_subscribe(cluster, sender, request, share, queries).await {
            Ok(subscribed) => return Ok(subscribed),
            Err(reason) if api.driver.now() > deadline => return Err(api.gave_up(&reason)),
            Err(_) => api.driver.sleep(SUBSCRIBE_BACKOFF).await,
        }
    }
}

/// Makes one attempt. An error is the reason why subscribing is not possible right now.
async fn try_subscribe(
    cluster: &Cluster,
    sender: &Sender,
    request: &TraceId,
    share: &Share,
    queries: &[Query],
) -> Result<Subscribed, String> {
    let activation = current_activation(cluster)?;
    let mut accepted = Vec::new();
    let mut refusals = Vec::new();
    for (position, query) in queries.iter().enumerate() {
        match cluster.encode(&query.request).await {
            Ok(Encoded { module, payload }) => {
                let function = cluster.queries.function_of(&cluster.state, module, &payload).await;
                accepted.push(LiveQuery { number: position, function, payload });
            }
            Err(RequestError::Refused(problem)) => refusals.push(Refusal { position, problem }),
            Err(RequestError::NotNow(reason)) => return Err(reason),
        }
    }
    // All payloads must come from the same module.
    if current_activation(cluster)? != activation {
        return Err("the module has changed".to_owned());
    }
    let subscription = cluster.live_queries.subscribe(
        sender.asker(),
        request.clone(),
        share.clone(),
        activation.module,
        accepted,
    );
    Ok(Subscribed { subscription, refusals })
}

#[derive(PartialEq, Eq)]
struct Activation {
    module: ModuleHash,
    /// The log entry of the activation. It reveals a module that was replaced, and then activated again.
    index: u64,
}

fn current_activation(cluster: &Cluster) -> Result<Activation, String> {
    let view = cluster.state.view();
    let active = cluster.converter.active_module(&view).map_err(|error| error.to_string())?;
    Ok(Activation { module: active.module.hash, index: active.module.index })
}
