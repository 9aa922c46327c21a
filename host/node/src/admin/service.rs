//! `/v1/service`: the place of the cluster, and its stuck pairs.
//!
//! The node reads the records of the library itself (docs/internals/module-abi.md), because the active module may be
//! one without messages.

use std::time::Duration;

use axum::Json;
use quorate_admin_api::{PlaceInfo, ServiceInfo};
use quorate_core::query;
use quorate_core::state::{Fault, StateView, Visit};
use quorate_gateway::place::{STRANDED, StoredPlace, scan_collection};
use quorate_schema::Schema;
use serde::Deserialize;

use super::error::Reply;
use super::request::{Freshness, Params};
use super::state::Admin;

const PAIRS: &[u8] = b"quorate.pairs";
/// A pair is stuck if a message has waited for longer, as when no relay runs.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The sender's record of its messages to one partition.
#[derive(Deserialize)]
struct StoredPair {
    service: String,
    /// 0 for messages that are not routed yet.
    partition: u32,
    waiting: u64,
    /// The time of the oldest waiting message, in microseconds since 1970.
    since: u64,
    stopped: Option<String>,
}

pub(super) async fn show(
    admin: Admin,
    Params(Freshness { stale }): Params<Freshness>,
) -> Reply<ServiceInfo> {
    let view = admin.current_group(stale).await?.state().view();
    let now_us = admin.driver.wall_us();
    Ok(Json(admin.driver.blocking(move || read(&*query::visible_state(view)?, now_us)).await?))
}

fn read(state: &dyn StateView, now_us: u64) -> Result<ServiceInfo, Fault> {
    let mut pairs: Vec<StoredPair> = Vec::new();
    scan_collection(state, PAIRS, |json| {
        // A module without the library may write other bytes here.
        pairs.extend(serde_json::from_slice(json).ok());
        Visit::More
    })?;
    let mut stuck_pairs: Vec<_> = pairs.iter().filter_map(|pair| pair.problem(now_us)).collect();
    let is_waiting = pairs.iter().any(|pair| pair.waiting > 0);
    if (is_waiting || !stuck_pairs.is_empty()) && !has_outbox(state)? {
        // No relay can update these records, so only waiting messages still matter.
        stuck_pairs = Vec::from_iter(is_waiting.then(|| STRANDED.to_owned()));
    }
    let place = StoredPlace::read(state)?
        .map(|StoredPlace { service, partition, count }| PlaceInfo { service, partition, count });
    Ok(ServiceInfo { place, stuck_pairs })
}

/// Reads the whole code of the active module.
fn has_outbox(state: &dyn StateView) -> Result<bool, Fault> {
    Ok(Schema::stored(state, None)?.is_some_and(|it| it.document()["outboxes"].is_object()))
}

impl StoredPair {
    fn problem(&self, now_us: u64) -> Option<String> {
        let Self { service, partition, waiting, since, stopped } = self;
        let to = if *partition == 0 { service.clone() } else { format!("{service} {partition}") };
        if let Some(why) = stopped {
            return Some(format!("the messages to {to} have stopped, and {waiting} wait: {why}"));
        }
        let age = Duration::from_micros(now_us.saturating_sub(*since));
        (*waiting > 0 && age > WAIT_MAX).then(|| {
            let age = age.as_secs();
            format!(
                "the messages to {to} have waited for {age} s: check the relay and the receiver"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pair_is_stuck_if_it_has_stopped_or_a_message_is_old() {
        let problem = |waiting, since, stopped: Option<&str>| {
            let (service, stopped) = ("billing".to_owned(), stopped.map(str::to_owned));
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
