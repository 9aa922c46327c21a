//! Finds out how many partitions a service has, and lets a long-running command, such as `quorate relay`, follow its
//! splits.
//!
//! The *services file* lists the clusters of each service, and can list more than a service uses. These *spares* become
//! partitions when `quorate service split` doubles the service. Partition 1 always knows the present number of
//! partitions. Nodes check the place of each call, so an outdated number leads to an error, and never to a wrong result.

use std::future::pending;
use std::time::Duration;

use quorate_core::state::StateView;
use quorate_gateway::reserved::stored_place;
use quorate_layout::place::Place;
use quorate_zmtp::tcp::first_success;
use tokio::time::{Instant, sleep};

use crate::place::service_info;
use crate::{CliError, Cluster, Result};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns true if doubling `count` any number of times, or not at all, gives `goal`.
pub fn doubles_to(count: u32, goal: u32) -> bool {
    count > 0 && goal.is_multiple_of(count) && (goal / count).is_power_of_two()
}

/// The number of partitions of a service, as its clusters know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionCount {
    Stored(u32),
    /// The first cluster has data but no place, because its module was deployed without `--service`.
    Undivided,
    /// No cluster knows the number, because the service is new or does not answer.
    Unknown,
}

impl PartitionCount {
    /// Asks partition 1. If it is slow or down, the other clusters are asked too, so that they stay usable without it.
    ///
    /// `clusters` have their listed places. `listed_count` also counts those whose identity cannot be read.
    pub async fn ask(clusters: &[Cluster], listed_count: u32) -> Self {
        let Some(first) = clusters.first() else { return Self::Unknown };
        // The other half of the time is for the command itself.
        let deadline = Instant::now() + first.timeout() / 2;
        let attempts = clusters
            .iter()
            .map(|cluster| Box::pin(async move { cluster.known_count(deadline).await.ok_or(()) }));
        match first_success(attempts).await {
            Some(Ok(Self::Stored(count))) if !doubles_to(count, listed_count) => Self::Unknown,
            Some(Ok(count)) => count,
            _ => Self::Unknown,
        }
    }

    /// Reads the number from a replayed state of partition 1.
    pub fn in_state(state: &dyn StateView) -> Result<u32> {
        let place = stored_place(state)
            .map_err(|fault| CliError::host(format!("cannot read the replayed data: {fault}")))?;
        Ok(place.map_or(1, |place| place.count))
    }

    pub fn known(self) -> Option<u32> {
        match self {
            Self::Stored(count) => Some(count),
            Self::Undivided => Some(1),
            Self::Unknown => None,
        }
    }
}

/// What one cluster says about its position in a service.
pub(crate) struct Standing {
    pub(crate) place: Option<Place>,
    is_undivided: bool,
    /// True if a split may not have switched here. A target has its place long before its switch.
    pub(crate) is_unsettled: bool,
}

impl Cluster {
    /// Returns `None` if this cluster does not answer, or if another one may know better.
    async fn known_count(&self, deadline: Instant) -> Option<PartitionCount> {
        let listed = self.place()?;
        let standing = self.standing(deadline).await.ok()?;
        let own_place = standing
            .place
            .filter(|place| place.service == listed.service && place.partition == listed.partition);
        match own_place {
            Some(place) if listed.partition == 1 || !standing.is_unsettled => {
                Some(PartitionCount::Stored(place.count))
            }
            _ if listed.partition > 1 => None,
            _ if standing.is_undivided => Some(PartitionCount::Undivided),
            _ => Some(PartitionCount::Unknown),
        }
    }

    /// Asks the leader, or else another node.
    pub(crate) async fn standing(&self, deadline: Instant) -> Result<Standing> {
        // Through a tunnel, a viewer reaches only the admin API.
        if self.check_client_access().is_err() {
            let info = service_info(self.leader(deadline)).await?;
            let is_unsettled = info.split.is_some();
            return Ok(Standing { place: info.place, is_undivided: false, is_unsettled });
        }
        let endpoints = self.discover(deadline).await?.session_endpoints();
        let description = self.describe(endpoints, deadline).await?.description;
        Ok(Standing {
            place: description.place,
            is_undivided: description.undivided,
            is_unsettled: description.frozen,
        })
    }
}

/// All listed clusters of one service, and the number of those that are known to be in use.
#[derive(Debug)]
pub struct GrowingService {
    listed: Vec<Cluster>,
    /// The *place* of partition 1: its position in the service, such as `bank 1 of 4`. Its `count` is the number of
    /// partitions in use.
    first_place: Place,
    /// False while the count is only that of the services file.
    is_confirmed: bool,
}

impl GrowingService {
    /// `listed` has the partitions in their order, and then the spares.
    ///
    /// # Panics
    /// If there is no cluster, or if the first one has no place.
    pub fn new(listed: Vec<Cluster>) -> Self {
        let first_place = listed[0].place().expect("a listed cluster has a place").clone();
        Self { listed, first_place, is_confirmed: false }
    }

    /// Returns the partitions, with their present places.
    pub fn in_use(&self) -> Vec<Cluster> {
        let mut clusters = Vec::new();
        for (partition, cluster) in (1..=self.first_place.count).zip(&self.listed) {
            let place = Place { partition, ..self.first_place.clone() };
            clusters.push(cluster.clone().with_place(place));
        }
        clusters
    }

    /// Asks for the number of partitions once, unless it is final. Returns true if it has changed. Cancel-safe.
    pub async fn update(&mut self) -> bool {
        if self.is_final() {
            return false;
        }
        // Silence is no error here. The command's own requests fail too, and report it.
        let asked = PartitionCount::ask(&self.listed, self.listed.len() as u32).await;
        let Some(count) = asked.known() else { return false };
        // A node that lags may still name a smaller count.
        if self.is_confirmed && count < self.first_place.count {
            return false;
        }
        self.is_confirmed = true;
        let has_changed = count != self.first_place.count;
        self.first_place.count = count;
        has_changed
    }

    /// Returns when the number of partitions has changed. Without spares, it never returns. Cancel-safe.
    pub async fn wait_for_split(&mut self) {
        while !self.update().await {
            if self.is_final() {
                return pending().await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns true if all listed clusters are known to be in use.
    fn is_final(&self) -> bool {
        let uses_all = self.first_place.count as usize == self.listed.len();
        self.listed.len() == 1 || (self.is_confirmed && uses_all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_doublings_lead_to_a_goal() {
        assert!(doubles_to(1, 1) && doubles_to(1, 64) && doubles_to(3, 12));
        assert!(!doubles_to(0, 4) && !doubles_to(1, 3) && !doubles_to(2, 6) && !doubles_to(4, 2));
    }
}
