//! `/v1/service`: shows the *place* of this cluster, such as partition 2 of 4 of the service `bank`, and the messages
//! to other clusters that are stuck.
//!
//! A module can send messages to other services. They wait in its outbox until a relay process delivers them. For each
//! receiving partition, the SDK keeps one record, a *pair*. The node reads these records itself
//! (docs/internals/module-abi.md). It cannot ask the active module, which may be a version without messages.

use std::time::Duration;

use axum::Json;
use quorate_admin_api::ServiceInfo;
use quorate_core::query;
use quorate_core::state::{Fault, StateView, Visit};
use quorate_gateway::reserved::{STRANDED, scan_collection, stored_place};
use quorate_schema::Schema;
use serde::Deserialize;

use super::error::Reply;
use super::request::{Freshness, Params};
use super::state::Admin;

/// The collection in which the SDK keeps the pairs.
const PAIRS: &[u8] = b"quorate.pairs";
/// A pair is stuck if a message has waited for longer than this, for example because no relay runs.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The sender's record of its messages to one partition.
#[derive(Deserialize)]
struct StoredPair {
    service: String,
    /// 0 for messages that are not routed yet.
    partition: u32,
    /// Number of messages that are not delivered yet.
    waiting: u64,
    /// The time of the oldest waiting message, in microseconds since 1970.
    since: u64,
    /// The reason why the delivery has stopped.
    stopped: Option<String>,
}

pub(super) async fn show(
    admin: Admin,
    Params(Freshness { stale }): Params<Freshness>,
) -> Reply<ServiceInfo> {
    let view = admin.current_group(stale).await?.state().view();
    let now_us = admin.driver.wall_us();
    let read = move || service_info(&*query::visible_state(view)?, now_us);
    Ok(Json(admin.driver.blocking(read).await?))
}

fn service_info(state: &dyn StateView, now_us: u64) -> Result<ServiceInfo, Fault> {
    let pairs = read_pairs(state)?;
    let mut stuck_pairs: Vec<_> = pairs.iter().filter_map(|pair| pair.problem(now_us)).collect();
    let has_waiting_messages = pairs.iter().any(|pair| pair.waiting > 0);
    let may_have_problem = has_waiting_messages || !stuck_pairs.is_empty();
    if may_have_problem && !active_module_has_outbox(state)? {
        // An earlier module has left these pairs behind, and the active one has no outbox. So no relay can update them
        // any more, and their problems are out of date. Report only that the waiting messages cannot be delivered.
        stuck_pairs.clear();
        if has_waiting_messages {
            stuck_pairs.push(STRANDED.to_owned());
        }
    }
    Ok(ServiceInfo { place: stored_place(state)?, stuck_pairs })
}

fn read_pairs(state: &dyn StateView) -> Result<Vec<StoredPair>, Fault> {
    let mut pairs = Vec::new();
    scan_collection(state, PAIRS, |json| {
        // A module without the SDK may write other bytes here.
        if let Ok(pair) = serde_json::from_slice::<StoredPair>(json) {
            pairs.push(pair);
        }
        Visit::More
    })?;
    Ok(pairs)
}

/// Expensive: reads the whole code of the active module.
fn active_module_has_outbox(state: &dyn StateView) -> Result<bool, Fault> {
    let schema = Schema::stored(state, None)?;
    Ok(schema.is_some_and(|schema| schema.document()["outboxes"].is_object()))
}

impl StoredPair {
    /// Returns a sentence for operators if the pair is stuck.
    fn problem(&self, now_us: u64) -> Option<String> {
        let Self { service, partition, waiting, since, stopped } = self;
        let receiver =
            if *partition == 0 { service.clone() } else { format!("{service} {partition}") };
        if let Some(why) = stopped {
            return Some(format!(
                "the messages to {receiver} have stopped, and {waiting} wait: {why}"
            ));
        }
        let age = Duration::from_micros(now_us.saturating_sub(*since));
        if *waiting == 0 || age <= WAIT_MAX {
            return None;
        }
        let seconds = age.as_secs();
        Some(format!(
            "the messages to {receiver} have waited for {seconds} s: check the relay and the receiver"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pair_is_stuck_if_it_has_stopped_or_a_message_is_old() {
        // `waiting` messages, the oldest from `since` in microseconds. The time now is 100 s.
        let problem = |waiting, since, stopped: Option<&str>| {
            let service = "billing".to_owned();
            let stopped = stopped.map(str::to_owned);
            StoredPair { service, partition: 2, waiting, since, stopped }.problem(100_000_000)
        };
        assert_eq!(problem(0, 0, None), None);
        assert_eq!(problem(1, 40_000_000, None), None);
        assert_eq!(problem(1, 200_000_000, None), None);
        let old = problem(1, 39_000_000, None).unwrap();
        assert!(old.starts_with("the messages to billing 2 have waited for 61 s"), "{old}");
        let stopped = problem(0, 0, Some("a trap")).unwrap();
        assert_eq!(stopped, "the messages to billing 2 have stopped, and 0 wait: a trap");
    }
}
