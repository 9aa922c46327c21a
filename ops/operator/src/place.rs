//! The place of a cluster: its service, and its number among the partitions, such as `bank 2 of 4`.
//!
//! The *services file* tells the CLI the clusters of each service, in their order. So it *lists* a place for
//! each cluster, and the module's library *stores* one in the data. If the two differ, calls would reach the wrong
//! partition, so they are refused.

use std::time::SystemTime;

use quorate_admin_api::{EntrySelection, ServiceInfo};
use quorate_layout::messages::Command;
use quorate_layout::names::UNUSED;
use quorate_layout::place::{ExpectedPlace, Place};
use tokio::time::Instant;

use crate::keyed::{KeyedCommand, KeyedOutcome, KeyedSender, digest};
use crate::leader::LeaderClient;
use crate::{
    AdminClient, CliError, Cluster, Discovery, Result, Slug, UnconfirmedPolicy, UserPayload,
};

/// The size of a service, as one of its clusters sees it.
pub(crate) struct ServiceSize {
    pub(crate) partition_count: u32,
    /// True while a split makes commands wait. The count may then double at any moment.
    pub(crate) is_frozen: bool,
}

impl Cluster {
    /// Asks the leader, or else another node, how many partitions the service has. A cluster without a stored place
    /// counts as the only partition.
    pub(crate) async fn service_size(&self, deadline: Instant) -> Result<ServiceSize> {
        let endpoints = self.discover(deadline).await?.session_endpoints();
        let description = self.describe(endpoints, deadline).await?.description;
        Ok(ServiceSize {
            partition_count: description.place.map_or(1, |place| place.count),
            is_frozen: description.frozen,
        })
    }

    /// Returns the stored place, unless it comes from a split. Endpoints from before a split stand for all the data.
    ///
    /// # Errors
    /// If the cluster does not describe itself.
    pub async fn unsplit_place(&self, deadline: Instant) -> Result<Option<Place>> {
        let description = self.describe(self.endpoints().to_vec(), deadline).await?.description;
        Ok(description.place.filter(|_| description.unsplit))
    }

    /// Returns the part of the listed place that nodes check: its numbers, without the name of the service.
    pub(crate) fn expected_place(&self) -> Option<ExpectedPlace> {
        self.place().map(Place::expected)
    }

    /// Fails if the cluster has stored the name of a different service. Nodes compare only the numbers.
    fn check_service_name(&self, stored: Option<&Place>) -> Result<()> {
        match (self.place(), stored) {
            (Some(listed), Some(stored)) if listed.service != stored.service => Err(wrong_place(
                format!("the cluster belongs to {}, not to {}", stored.service, listed.service),
            )),
            _ => Ok(()),
        }
    }

    /// Returns true if a cluster without a place can still become one of several partitions. That is so if it has
    /// the marker [`UNUSED`], or no collections at all.
    pub(crate) async fn is_unused(&self) -> Result<bool> {
        let marker = EntrySelection { collection: UNUSED.to_owned(), ..Default::default() };
        let get_marker = async |node: AdminClient| node.entries(&marker).await;
        if !self.ask_leader(UnconfirmedPolicy::Retry, get_marker).await?.data.entries.is_empty() {
            return Ok(true);
        }
        let stale = false;
        let get_collections = async |node: AdminClient| node.collections(stale).await;
        let found = self.ask_leader(UnconfirmedPolicy::Retry, get_collections).await?;
        Ok(found.data.collections.is_empty())
    }

    /// Stores a place. The active module must have a partition key, or send or receive messages. Repeating this
    /// changes nothing. It needs no session, which the module might refuse.
    pub(crate) async fn store_place(&self, place: &Place) -> Result<()> {
        let json = serde_json::to_vec(&Command::Place(place.clone())).expect("a place has JSON");
        // Each call needs a new idempotency key. For an old key, the cluster would return the stored response without
        // running the command, even after a reinstallation of the module has deleted the place.
        let unique = digest(&format!("{place} {:?}", SystemTime::now()));
        let command = KeyedCommand {
            idempotency_key: unique,
            // The fingerprint tells apart two commands with the same idempotency key. This key has only one command.
            fingerprint: unique,
            payload: UserPayload::Bytes(json),
            partition_count: None,
        };
        let before_sending = || Ok(());
        match KeyedSender::new(self).send(&command, before_sending).await {
            Ok(KeyedOutcome::Applied(_)) => Ok(()),
            Ok(KeyedOutcome::Refused(error)) => {
                Err(wrong_place(format!("cannot set the place: {}", error.message())))
            }
            Err(error) => Err(error.about("cannot set the place")),
        }
    }
}

impl Discovery {
    /// Compares the listed place with the stored one: both its service and its numbers. For calls without a session.
    pub(crate) async fn check_place(&self, deadline: Instant) -> Result<()> {
        let cluster = &self.cluster;
        let Some(expected) = cluster.expected_place() else {
            return match cluster.describe(self.all_endpoints(), deadline).await {
                Ok(described) => check_is_whole_service(described.description.place.as_ref()),
                Err(error) if error.is_unreachable() || error.slug() == Slug::NodeTooOld => {
                    Err(error)
                }
                // The call itself reports any other refusal.
                Err(_) => Ok(()),
            };
        };
        let check_at = async |endpoints| {
            let stored = cluster.describe(endpoints, deadline).await?.description.place;
            expected.check(stored.as_ref()).map_err(wrong_place)?;
            cluster.check_service_name(stored.as_ref())
        };
        // First ask any node, whether it leads or not.
        match check_at(self.all_endpoints()).await {
            // The node that answered may not have applied the place yet. Ask again, and begin with the leader.
            Err(error) if error.slug() == Slug::WrongPlace => {
                check_at(cluster.discover(deadline).await?.session_endpoints()).await
            }
            result => result,
        }
    }

    /// Checks only the name of the service. The leader checks the numbers when the session is opened.
    pub(crate) async fn check_service(&self, deadline: Instant) -> Result<()> {
        if self.cluster.place().is_none() {
            return Ok(());
        }
        match self.cluster.describe(self.session_endpoints(), deadline).await {
            Ok(described) => self.cluster.check_service_name(described.description.place.as_ref()),
            // The caller opens a session next, which reports the error if no node answers.
            Err(_) => Ok(()),
        }
    }
}

/// Fails if a cluster that was chosen by its endpoints has only a part of its service's data.
///
/// # Errors
/// If the `stored` place is one of several.
pub fn check_is_whole_service(stored: Option<&Place>) -> Result<()> {
    let Some(place) = stored.filter(|place| place.count > 1) else { return Ok(()) };
    let Place { service, partition, .. } = place;
    Err(wrong_place(format!("the cluster is {place}, and has only a part of the data")).hint(
        format!("use --service {service}; to read only this part, add --partition {partition}"),
    ))
}

/// Returns the stored place, and the messages to other partitions that are stuck. The cluster need not have a module.
pub(crate) async fn service_info(mut leader: LeaderClient) -> Result<ServiceInfo> {
    leader.request(UnconfirmedPolicy::Retry, async |node| node.service().await).await
}

/// Fails with the reason if the stored place differs from the listed one.
pub(crate) fn check_stored(listed: &Place, stored: &Place) -> Result<(), String> {
    if listed == stored {
        return Ok(());
    }
    let Place { service, partition, count } = stored;
    Err(format!("the cluster is partition {partition} of {count} of {service}"))
}

pub(crate) fn wrong_place(text: impl Into<String>) -> CliError {
    CliError::refused(Slug::WrongPlace, text).hint(
        "name the service with --service; its file must list all partitions, in their order.\n\
         A new service gets its places from `quorate --service NAME module deploy`",
    )
}
