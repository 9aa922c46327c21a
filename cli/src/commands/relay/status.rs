//! Collects the metrics of `quorate relay` for Prometheus.
//!
//! The relay carries messages between clusters. Each cluster is a *sender*, whose messages wait in its *outbox*. A
//! *pair* is one sender and one receiving partition. A sender that has not answered has `None` as its outbox.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_layout::messages::Pair;
use quorate_operator::relay::Outboxes;

use crate::metrics_page::MetricsPage;

pub(super) fn metrics(outboxes: &Outboxes) -> MetricsPage {
    let mut page = MetricsPage::new("quorate_relay");
    for (sender, outbox) in outboxes {
        let from = [
            ("from_service", sender.service.clone()),
            ("from_partition", sender.partition.to_string()),
        ];
        page.set_labels(from.to_vec());
        let help = "1 if the cluster has answered the last query.";
        page.gauge("sender_up", help, outbox.is_some().into());

        for pair in outbox.iter().flat_map(|outbox| &outbox.pairs) {
            let to = [
                ("to_service", pair.service.clone()),
                ("to_partition", pair.partition.to_string()),
            ];
            page.set_labels([from.clone(), to].concat());
            page.gauge("waiting_messages", "Messages that wait in the sender.", pair.waiting);
            let age = age_of_oldest_message(pair).as_secs();
            page.gauge("oldest_seconds", "Age of the oldest waiting message.", age);
            page.gauge(
                "pair_stopped",
                "1 if the pair cannot go on.",
                pair.stopped.is_some().into(),
            );
        }
    }
    page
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
    use quorate_layout::place::Place;

    use super::*;

    fn pair() -> Pair {
        Pair { service: "billing".to_owned(), partition: 2, ..Pair::default() }
    }

    #[test]
    fn silent_sender_has_no_metrics_of_pairs() {
        let place = |partition| Place { service: "orders".to_owned(), partition, count: 2 };
        let status = OutboxStatus { place: None, pairs: vec![Pair { waiting: 3, ..pair() }] };
        let text = metrics(&[(place(1), Some(status)), (place(2), None)].into()).text();
        assert!(text.contains(r#"from_partition="1",to_service="billing",to_partition="2"} 3"#));
        let silent: Vec<_> =
            text.lines().filter(|line| line.contains(r#"from_partition="2""#)).collect();
        assert_eq!(
            silent,
            [r#"quorate_relay_sender_up{from_service="orders",from_partition="2"} 0"#]
        );
    }
}
