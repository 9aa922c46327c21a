//! Reads and sets the place that a cluster has stored.

use std::time::{Duration, SystemTime};

use quorate_admin_api::{EntrySelection, PlaceInfo, ServiceInfo};
use quorate_schema::Schema;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::admin_api::AdminClient;
use super::keyed::{KeyedConnection, KeyedOutcome, digest};
use super::leader::{LeaderClient, UnconfirmedPolicy, ask_leader};
use super::partitions::wrong_place;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::services::Place;

/// The name of the reserved command.
const PLACE: &str = "quorate.place";
/// The library keeps this collection until the data depends on the number of partitions.
const UNUSED: &str = "quorate.unused";
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Returns the stored place and the stuck pairs. Works with any module, and with none.
pub(crate) async fn service_info(mut leader: LeaderClient<'_>) -> Result<ServiceInfo> {
    let get = async |admin: AdminClient| admin.service().await;
    match leader.request(UnconfirmedPolicy::Retry, get).await {
        // Such a release has no services.
        Err(error) if error.slug() == Slug::NodeTooOld => Ok(ServiceInfo::default()),
        info => info,
    }
}

/// Fails if a cluster has stored another place than the file of services gives it.
pub(crate) fn check_stored(listed: &Place, stored: &PlaceInfo) -> Result<(), String> {
    let PlaceInfo { service, partition, count } = stored;
    if (service, partition, count) == (&listed.service, &listed.partition, &listed.count) {
        return Ok(());
    }
    Err(format!("the cluster is partition {partition} of {count} of {service}"))
}

/// Fails unless a module with this schema can run in several partitions.
pub(crate) fn check_partitionable(schema: Option<&Schema>) -> Result<()> {
    let problem = match schema.filter(|schema| schema.takes_a_place()) {
        None => "the module has no key, message or outbox, so it cannot be a partition".to_owned(),
        Some(schema) => match schema.misrouted_message() {
            Some(name) => format!("the outbox self/{name} must name the same key as its handler"),
            None => return Ok(()),
        },
    };
    Err(CliError::input(problem).hint("docs/build/messages.md shows how to name a key"))
}

/// Returns true if a cluster without a place can still become one of several partitions.
pub(crate) async fn is_unused(cluster: &GlobalArgs) -> Result<bool> {
    let get = async |admin: AdminClient| admin.collections(false).await;
    Ok(first_value(UNUSED, cluster).await?.is_some()
        || ask_leader(cluster, UnconfirmedPolicy::Retry, get).await?.data.collections.is_empty())
}

async fn first_value(collection: &str, cluster: &GlobalArgs) -> Result<Option<String>> {
    let selection = EntrySelection { collection: collection.to_owned(), ..Default::default() };
    let get = async |admin: AdminClient| admin.entries(&selection).await;
    match ask_leader(cluster, UnconfirmedPolicy::Retry, get).await {
        Ok(found) => Ok(found.data.entries.into_iter().next().map(|entry| entry.value)),
        // Such a release has no places.
        Err(error) if error.slug() == Slug::NodeTooOld => Ok(None),
        Err(error) => Err(error),
    }
}

/// Gives a cluster its place. The active module must have a key, a message or an outbox. Repeating this changes
/// nothing. It needs no session, which the module might refuse.
pub(crate) async fn set_place(cluster: &GlobalArgs, place: &Place) -> Result<()> {
    let Place { service, partition, count } = place;
    let command = json!({ PLACE: { "service": service, "partition": partition, "count": count } });
    let deadline = Instant::now() + cluster.timeout;
    let mut failures = 0;
    loop {
        let attempt = async {
            let mut leader = KeyedConnection::open(cluster, failures, deadline).await?;
            // The cluster would answer an old idempotency key from its memory, also after a reinstallation.
            let key = digest(&format!("{place} {:?}", SystemTime::now()));
            let frame = leader.frame(key, key, command.to_string().into_bytes())?;
            leader.send(frame, deadline).await
        };
        match Box::pin(attempt).await {
            Ok(KeyedOutcome::Applied(_)) => return Ok(()),
            Ok(KeyedOutcome::Refused(error)) => {
                return Err(wrong_place(format!("cannot set the place: {}", error.message())));
            }
            Err(error)
                if error.exit() != Exit::UNREACHABLE
                    || Instant::now() + RETRY_PAUSE >= deadline =>
            {
                return Err(error.about("cannot set the place"));
            }
            Err(_) => failures += 1,
        }
        sleep(RETRY_PAUSE).await;
    }
}
