//! Lets a long-running command, such as `quorate relay`, follow the splits of a service.
//!
//! The *services file* lists the clusters of each service, and can list more than a service uses. These *spares* become
//! partitions when `quorate service split` doubles the service. Partition 1 always knows the present number of
//! partitions.

use std::future::pending;
use std::time::Duration;

use quorate_layout::place::Place;
use tokio::time::sleep;

use crate::{Cluster, Result};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns true if doubling `count` any number of times, or not at all, gives `goal`.
pub fn doubles_to(count: u32, goal: u32) -> bool {
    count > 0 && goal.is_multiple_of(count) && (goal / count).is_power_of_two()
}

/// All listed clusters of one service, and the number of those that are known to be in use.
#[derive(Debug)]
pub struct GrowingService {
    listed: Vec<Cluster>,
    /// The *place* of partition 1: its position in the service, such as `bank 1 of 4`. Its `count` is the number of
    /// partitions in use.
    first_place: Place,
}

impl GrowingService {
    /// `listed` has the partitions in their order, and then the spares.
    ///
    /// # Panics
    /// If there is no cluster, or if the first one has no place.
    pub fn new(listed: Vec<Cluster>) -> Self {
        let first_place = listed[0].place().expect("a listed cluster has a place").clone();
        Self { listed, first_place }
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

    /// Asks partition 1 once, if there are spares. Returns true if the service has grown. Cancel-safe.
    pub async fn update(&mut self) -> bool {
        if !self.has_spares() {
            return false;
        }
        // Ignore an error here. The command's own requests to partition 1 fail too, and report it.
        let Ok(Some(stored)) = self.stored_place().await else { return false };
        let is_same_partition = stored.service == self.first_place.service && stored.partition == 1;
        // A node that lags may still name a smaller count.
        let has_grown = stored.count > self.first_place.count;
        let is_listed = stored.count as usize <= self.listed.len();
        if is_same_partition && has_grown && is_listed {
            self.first_place = stored;
            return true;
        }
        false
    }

    /// Returns when the service has more partitions than before. Without spares, it never returns. Cancel-safe.
    pub async fn wait_for_split(&mut self) {
        if !self.has_spares() {
            return pending().await;
        }
        while !self.update().await {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn has_spares(&self) -> bool {
        (self.first_place.count as usize) < self.listed.len()
    }

    /// Asks partition 1 for the place that it has stored in its data.
    async fn stored_place(&self) -> Result<Option<Place>> {
        let first = &self.listed[0];
        let deadline = first.deadline();
        let endpoints = first.discover(deadline).await?.session_endpoints();
        Ok(first.describe(endpoints, deadline).await?.description.place)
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
