//! The pairs of senders, as metrics.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_guest::__private::protocol::{OutboxStatus, Pair};
use quorate_guest::Place;

/// The last answer of each sender. `None` if it gave none.
pub(super) type Outboxes = BTreeMap<Place, Option<OutboxStatus>>;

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
