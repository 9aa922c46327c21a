//! Formats the metrics of `quorate relay` for Prometheus.
//!
//! The relay carries messages between clusters. Each cluster is a *sender*, whose messages wait in its *outbox*. A
//! *pair* is one sender and one receiving partition. A sender that has not answered has `None` as its outbox.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_layout::messages::Pair;
use quorate_layout::place::Place;
use quorate_operator::relay::Outboxes;

/// A gauge that has a value for each pair.
struct PairGauge {
    name: &'static str,
    help: &'static str,
    value: fn(&Pair) -> u64,
}

const PAIR_GAUGES: [PairGauge; 3] = [
    PairGauge {
        name: "waiting_messages",
        help: "Messages that wait in the sender.",
        value: |pair| pair.waiting,
    },
    PairGauge {
        name: "oldest_seconds",
        help: "Age of the oldest waiting message.",
        value: |pair| age_of_oldest_message(pair).as_secs(),
    },
    PairGauge {
        name: "pair_stopped",
        help: "1 if the pair cannot go on.",
        value: |pair| u64::from(pair.stopped.is_some()),
    },
];

pub(super) fn metrics(outboxes: &Outboxes) -> String {
    let mut text = header("sender_up", "1 if the cluster has answered the last query.");
    for (sender, outbox) in outboxes {
        text += &sample("sender_up", &sender_labels(sender), u64::from(outbox.is_some()));
    }
    for gauge in &PAIR_GAUGES {
        text += &header(gauge.name, gauge.help);
        for (sender, outbox) in outboxes {
            let Some(outbox) = outbox else { continue };
            for pair in &outbox.pairs {
                text += &sample(gauge.name, &pair_labels(sender, pair), (gauge.value)(pair));
            }
        }
    }
    text
}

fn header(name: &str, help: &str) -> String {
    format!("# HELP quorate_relay_{name} {help}\n# TYPE quorate_relay_{name} gauge\n")
}

fn sample(name: &str, labels: &str, value: u64) -> String {
    format!("quorate_relay_{name}{{{labels}}} {value}\n")
}

fn sender_labels(sender: &Place) -> String {
    format!("from_service={:?},from_partition=\"{}\"", sender.service, sender.partition)
}

fn pair_labels(sender: &Place, pair: &Pair) -> String {
    let from = sender_labels(sender);
    format!("{from},to_service={:?},to_partition=\"{}\"", pair.service, pair.partition)
}

/// Returns zero if no message waits.
fn age_of_oldest_message(pair: &Pair) -> Duration {
    if pair.waiting == 0 {
        return Duration::ZERO;
    }
    let sent = UNIX_EPOCH + Duration::from_micros(pair.since);
    SystemTime::now().duration_since(sent).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use quorate_layout::messages::OutboxStatus;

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
            text.lines().filter(|line| line.contains(r#"from_partition="2""#)).collect();
        assert_eq!(
            silent,
            [r#"quorate_relay_sender_up{from_service="orders",from_partition="2"} 0"#]
        );
    }
}
