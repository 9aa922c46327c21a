//! The pause between two attempts to run a command or query.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::payloads::RequestError;
use crate::place::NamedPlace;

/// The pause doubles from the first value to the second.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Once the node stops, the attempts have at most this much time left.
pub(crate) const STOP_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Backoff<'a> {
    cluster: &'a Cluster,
    place: NamedPlace,
    next: Duration,
}

impl<'a> Backoff<'a> {
    pub(crate) fn new(cluster: &'a Cluster, place: NamedPlace) -> Self {
        Self { cluster, place, next: BACKOFF_MIN }
    }

    /// Waits after a failed attempt, for longer if the leader has `asked` for that. A new leader, or the next phase of a
    /// split, ends the pause at once. Fails if no further attempt makes sense.
    pub(crate) async fn wait(&mut self, asked: Duration) -> Result<(), RequestError> {
        let cluster = self.cluster;
        // This check follows an attempt, because the leader may have a majority that this node cannot reach.
        if let Some(reason) = cluster.lost_majority() {
            return Err(RequestError::NotNow(reason));
        }
        let leader = cluster.consensus.leadership().leader;
        let mut splits = cluster.apply_status.watch_splits();
        let delay = self.next.max(asked.min(BACKOFF_MAX));
        self.next = tokio::select! {
            biased;
            () = cluster.driver.sleep(delay) => (self.next * 2).min(BACKOFF_MAX),
            () = cluster.wait_for_new_leader(leader) => BACKOFF_MIN,
            Ok(()) = splits.changed() => BACKOFF_MIN,
        };
        // The cluster may have lost its place meanwhile, as a new partition does when its split is undone.
        if self.place.expected.is_some() {
            self.place.check(cluster).map_err(RequestError::Refused)?;
        }
        Ok(())
    }
}
