//! The pairs of senders, as metrics and as the problems of `quorate service list`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_guest::__private::protocol::{OutboxStatus, Pair, UNROUTED};
use quorate_guest::Place;
use tokio::time::{Instant, timeout_at};

use crate::client::identity;
use crate::client::place::has_waiting_messages;
use crate::client::topology::discover;
use crate::error::{CliError, Result};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::by_name::active_schema;
use crate::terminal::escape::one_line;

/// A pair is stuck if a message has waited for longer, as when no relay runs.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A rollback can leave messages behind.
pub(super) const STRANDED: &str =
    "messages wait, but the active module has no outbox: deploy the one that sent them";

/// The last answer of each sender. `None` if it gave none.
pub(super) type Outboxes = BTreeMap<Place, Option<OutboxStatus>>;

/// Asks a cluster for its pairs, and describes those that are stuck.
pub(crate) async fn stuck_pairs(options: &GlobalArgs, deadline: Instant) -> Result<Vec<String>> {
    let topology = discover(options, deadline).await?;
    match active_schema(&topology, deadline).await {
        Ok(schema) if schema.document()["outboxes"].is_object() => {}
        Err(error) if error.exit() == Exit::UNREACHABLE => return Err(error),
        _ if has_waiting_messages(options).await? => return Ok(vec![STRANDED.to_owned()]),
        _ => return Ok(Vec::new()),
    }
    // A stale query needs no session, which the module might refuse. The leader is asked first.
    let client = identity::client(topology.session_endpoints(options.endpoints()));
    let query = client.query_stale_bytes(br#"{"quorate.outbox":null}"#.to_vec());
    let failed = |why: String| CliError::host(format!("cannot read the outboxes: {why}"));
    let answer = timeout_at(deadline, query).await.map_err(|error| failed(error.to_string()))?;
    let answer = answer.map_err(|error| failed(error.to_string()))?.answer;
    let status: OutboxStatus =
        serde_json::from_slice(&answer).map_err(|error| failed(error.to_string()))?;
    Ok(status.pairs.iter().filter_map(problem).collect())
}

fn problem(pair: &Pair) -> Option<String> {
    let Pair { service, partition, waiting, stopped, .. } = pair;
    let to =
        if *partition == UNROUTED { service.clone() } else { format!("{service} {partition}") };
    let age = age(pair);
    let text = match stopped {
        Some(why) => format!("the messages to {to} have stopped, and {waiting} wait: {why}"),
        None if age > WAIT_MAX => format!(
            "the messages to {to} have waited for {} s: check the relay and the receiver",
            age.as_secs()
        ),
        None => return None,
    };
    Some(one_line(&text))
}

/// Returns the time for which the oldest message has waited.
fn age(pair: &Pair) -> Duration {
    let sent = UNIX_EPOCH + Duration::from_micros(pair.since);
    SystemTime::now().duration_since(sent).ok().filter(|_| pair.waiting > 0).unwrap_or_default()
}

pub(super) fn metrics(outboxes: &Outboxes) -> String {
    let header = |name: &str, help: &str| {
        format!("# HELP quorate_relay_{name} {help}\n# TYPE quorate_relay_{name} gauge\n")
    };
    let sender = |place: &Place| {
        format!("from_service={:?},from_partition=\"{}\"", place.service, place.partition)
    };
    let mut text = header("sender_up", "1 if the cluster has answered the last query.");
    for (place, status) in outboxes {
        let value = u8::from(status.is_some());
        text += &format!("quorate_relay_sender_up{{{}}} {value}\n", sender(place));
    }
    let mut add = |name: &str, help: &str, value: fn(&Pair) -> u64| {
        text += &header(name, help);
        for (place, status) in outboxes {
            for pair in status.iter().flat_map(|status| &status.pairs) {
                let to =
                    format!("to_service={:?},to_partition=\"{}\"", pair.service, pair.partition);
                text +=
                    &format!("quorate_relay_{name}{{{},{to}}} {}\n", sender(place), value(pair));
            }
        }
    };
    add("waiting_messages", "Messages that wait in the sender.", |pair| pair.waiting);
    add("oldest_seconds", "Age of the oldest waiting message.", |pair| age(pair).as_secs());
    add("pair_stopped", "1 if the pair cannot go on.", |pair| pair.stopped.is_some().into());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> Pair {
        Pair { service: "billing".to_owned(), partition: 2, ..Pair::default() }
    }

    #[test]
    fn pair_is_stuck_if_it_has_stopped_or_a_message_is_old() {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
        assert_eq!(problem(&pair()), None);
        assert_eq!(problem(&Pair { waiting: 1, since: now, ..pair() }), None);
        let old = problem(&Pair { waiting: 1, since: 1, ..pair() }).unwrap();
        assert!(old.starts_with("the messages to billing 2 have waited"), "{old}");
        let stopped = problem(&Pair { stopped: Some("a trap".to_owned()), ..pair() }).unwrap();
        assert_eq!(stopped, "the messages to billing 2 have stopped, and 0 wait: a trap");
    }

    #[test]
    fn silent_sender_has_no_metrics_of_pairs() {
        let place = |partition| Place { service: "orders".to_owned(), partition, count: 2 };
        let status = OutboxStatus { place: None, pairs: vec![Pair { waiting: 3, ..pair() }] };
        let text = metrics(&[(place(1), Some(status)), (place(2), None)].into());
        assert!(text.contains(r#"from_partition="1",to_service="billing",to_partition="2"} 3"#));
        let silent: Vec<_> =
            text.lines().filter(|it| it.contains(r#"from_partition="2""#)).collect();
        assert_eq!(
            silent,
            [r#"quorate_relay_sender_up{from_service="orders",from_partition="2"} 0"#]
        );
    }
}
