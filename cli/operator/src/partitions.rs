//! Finds the partition of a call, and works with several partitions in one command.

use std::collections::BTreeMap;

use quorate_client::{CallError, StaleQueryError};
use quorate_gateway::place::{DESCRIBE_QUERY, Description, ExpectedPlace, StoredPlace};
use quorate_guest::partition_of;
use quorate_schema::{Kind, Schema};
use quorate_zmtp::tcp::first_success;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use super::identity;
use super::session::{attempt_timeout, failed_call};
use super::topology::{discover, discover_members};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::by_name::{CallKind, active_schema, described_schema};
use crate::terminal::output::print_result;

/// Runs `work` with the identity of a cluster. An error names the partition, if the service has several.
pub(crate) async fn on_cluster<T>(
    cluster: &GlobalArgs,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let work = Box::pin(work);
    let Some(place) = cluster.place().filter(|place| place.count > 1) else { return work.await };
    let result = async { identity::scope(cluster, work)?.await }.await;
    result.map_err(|error| error.about(&place.to_string()))
}

/// Asks the first node that answers for its description, and also returns its log index. This needs neither the admin
/// API nor a leader.
pub(crate) async fn describe(
    endpoints: Vec<String>,
    deadline: Instant,
) -> Result<(Description, u64)> {
    let query = identity::client(endpoints)
        .attempt_timeout(attempt_timeout(deadline))
        .query_stale_bytes(DESCRIBE_QUERY.to_vec());
    // A node that does not know the query passes it to the module.
    let too_old = || {
        CliError::new(Exit::REFUSED, Slug::NodeTooOld, "the node is too old to describe its module")
    };
    match timeout_at(deadline, query).await.ok() {
        Some(Ok(answer)) => {
            let description = serde_json::from_slice(&answer.answer).map_err(|_| too_old())?;
            Ok((description, answer.applied_index.get()))
        }
        Some(Err(StaleQueryError::Refused(CallError::Rejected { .. }))) => Err(too_old()),
        Some(Err(StaleQueryError::Refused(error))) => Err(failed_call(error)),
        failure => {
            let why = failure.and_then(std::result::Result::err).map(|error| error.to_string());
            let why = why.unwrap_or_else(|| "no node answers in time".to_owned());
            Err(CliError::new(Exit::UNREACHABLE, Slug::Unreachable, why))
        }
    }
}

/// Checks the place of a cluster for calls without a session. The leader checks that of a session.
pub(crate) async fn check_place(cluster: &GlobalArgs, deadline: Instant) -> Result<()> {
    let Some(expected) = expected_place(cluster) else { return Ok(()) };
    let topology = discover_members(cluster, deadline).await?;
    let check = async |endpoints| match describe(endpoints, deadline).await {
        Err(error) if error.slug() == Slug::NodeTooOld && expected.count == 1 => Ok(()),
        found => {
            let stored = found?.0.place;
            expected.check(stored.as_ref()).map_err(wrong_place)?;
            check_service(cluster, stored)
        }
    };
    match check(topology.all_endpoints(cluster.endpoints())).await {
        // The node may lag behind the leader.
        Err(error) if error.slug() == Slug::WrongPlace => {
            check(discover(cluster, deadline).await?.session_endpoints(cluster.endpoints())).await
        }
        result => result,
    }
}

/// Refuses a cluster that has stored the name of another service. Nodes compare only the number and the count.
pub(super) fn check_service(cluster: &GlobalArgs, stored: Option<StoredPlace>) -> Result<()> {
    match (cluster.place(), stored) {
        (Some(listed), Some(StoredPlace { service, .. })) if listed.service != service => {
            Err(wrong_place(format!("the cluster belongs to {service}, not to {}", listed.service)))
        }
        _ => Ok(()),
    }
}

/// Returns the position of a cluster in the file of services.
pub(super) fn expected_place(cluster: &GlobalArgs) -> Option<ExpectedPlace> {
    cluster.place().map(|place| ExpectedPlace { partition: place.partition, count: place.count })
}

pub(crate) fn wrong_place(text: impl Into<String>) -> CliError {
    CliError::new(Exit::REFUSED, Slug::WrongPlace, text).hint(
        "the file of services must list all partitions, in their order; a new service gets its places\n\
         from `quorate --service NAME module deploy`",
    )
}

/// Gets the schema of the chosen cluster or service.
pub(crate) async fn service_schema(options: &GlobalArgs, deadline: Instant) -> Result<Schema> {
    match &options.clusters()?[..] {
        [_] => active_schema(&discover_members(options, deadline).await?, deadline).await,
        partitions => any_schema(partitions, deadline).await,
    }
}

/// Gets the schema of the active module from the first partition that answers.
pub(crate) async fn any_schema(clusters: &[GlobalArgs], deadline: Instant) -> Result<Schema> {
    let attempts = clusters.iter().map(|cluster| {
        on_cluster(cluster, async move {
            described_schema(&discover_members(cluster, deadline).await?, deadline).await
        })
    });
    first_success(attempts).await.expect("a service has a partition")
}

/// Returns the index among `count` partitions of the one that a command or query belongs to.
pub(crate) fn index_of(schema: &Schema, kind: CallKind, json: &str, count: usize) -> Result<usize> {
    let hint = match kind {
        CallKind::Command => format!("choose one with --partition N, from 1 to {count}"),
        CallKind::Query => {
            format!("choose one with --partition N, from 1 to {count}, or add --all-partitions")
        }
    };
    let key = key_of(schema, kind, json)
        .map_err(|why| CliError::input(format!("cannot choose a partition: {why}")).hint(hint))?;
    Ok(partition_of(&key, count as u32) as usize - 1)
}

/// Returns the text of a string, or the digits of an integer. The JSON is not parsed, which would round long integers.
fn key_of(schema: &Schema, kind: CallKind, json: &str) -> Result<String, String> {
    let fields = |json| serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok();
    let name = match fields(json) {
        Some(fields) => fields.into_keys().next(),
        None => serde_json::from_str(json).ok(),
    };
    let (kind, noun, operations) = match kind {
        CallKind::Command => (Kind::Command, "command", schema.commands()),
        CallKind::Query => (Kind::Query, "query", schema.queries()),
    };
    let path = schema.path_to_key(kind, name.as_deref()).ok_or_else(|| match &name {
        Some(name) if operations.iter().any(|it| it.has_name(name)) => {
            format!("the {noun} `{name}` has no key")
        }
        _ if operations.is_empty() => format!("the {noun} has no key"),
        _ => format!("{} has no such {noun}", schema.name),
    })?;
    let key = path.iter().try_fold(json.trim(), |json, name| Some(fields(json)?.get(name)?.get()));
    let text = |key: &str| {
        let is_integer = key.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
        if is_integer { Some(key.to_owned()) } else { serde_json::from_str(key).ok() }
    };
    key.and_then(text).ok_or_else(|| {
        format!("the key `{}` is missing, or is no string or integer", path.join("."))
    })
}

/// The results of all partitions, in their order.
#[derive(Serialize)]
struct PartitionsOutput<'a, T> {
    partitions: Vec<PartitionOutput<'a, T>>,
}

#[derive(Serialize)]
struct PartitionOutput<'a, T> {
    partition: u32,
    #[serde(flatten)]
    result: &'a T,
}

/// Prints the result of each partition. `text` gets its number and its result.
pub(crate) fn print_partitions<T: Serialize>(
    results: &[T],
    text: impl Fn(u32, &T) -> String,
    options: &GlobalArgs,
) -> Result {
    let partitions =
        (1..).zip(results).map(|(partition, result)| PartitionOutput { partition, result });
    let text = |output: &PartitionsOutput<'_, T>| {
        let lines = output.partitions.iter().map(|it| text(it.partition, it.result));
        lines.collect::<Vec<_>>().join("\n")
    };
    print_result(&PartitionsOutput { partitions: partitions.collect() }, text, options)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nodes_and_the_library_agree_on_the_key_of_the_place() {
        assert_eq!(quorate_gateway::place::PLACE_KEY, quorate_guest::__private::PLACE_KEY);
    }

    #[test]
    fn key_is_found_by_the_schema() {
        let function = |name: &str, key: serde_json::Value| {
            json!({
                "type": "object", "properties": { name: true }, "required": [name], "x-key": key,
                "x-aliases": [format!("old-{name}")],
            })
        };
        let commands = [
            function("pay", json!(["order", "id"])),
            function("open", json!([])),
            json!({ "const": "sweep" }),
        ];
        let schema = json!({
            "name": "bank", "version": "1.0.0", "command": { "oneOf": commands }, "response": true,
            "query": { "type": "string", "x-key": [] }, "answer": true, "request": true,
        });
        let schema = Schema::parse(schema.to_string().as_bytes()).unwrap();
        let invalid = "the key `pay.order.id` is missing, or is no string or integer";
        for (json, expected) in [
            (r#"{ "pay": {"order": {"id": -7 }} }"#, Ok("-7")),
            (r#"{"pay":{"order":{"id":100000000000000000001}}}"#, Ok("100000000000000000001")),
            (r#"{"old-open":"\u00e9"}"#, Ok("é")),
            (r#"{"pay":{"order":{"id":1.5}}}"#, Err(invalid)),
            (r#"{"pay":{}}"#, Err(invalid)),
            (r#""sweep""#, Err("the command `sweep` has no key")),
            (r#"{"close":1}"#, Err("bank has no such command")),
        ] {
            let key = key_of(&schema, CallKind::Command, json);
            assert_eq!(key.as_deref().map_err(String::as_str), expected, "{json}");
        }
        assert_eq!(index_of(&schema, CallKind::Query, "\"alice\"\n", 4), Ok(2));
    }
}
