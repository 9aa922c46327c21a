//! The *place* of a cluster in its service, such as partition 2 of 4, and the places that a split makes of it.

use quorate_layout::place::PARTITIONS_MAX;

use crate::{ClientBuilder, ConnectError, SessionEndReason};

/// The name of a capability, that is, of a named value that a client gives its session. The value is the place that the
/// client expects. A cluster with a different place refuses the session.
const PLACE_CAPABILITY: &str = "quorate.place";
/// The prefix of that refusal. It is part of the protocol.
const WRONG_PLACE: &str = "wrong-place: ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    /// From 1 to `count`.
    pub(crate) partition: u32,
    pub(crate) count: u32,
}

impl Place {
    /// Returns all places of a service with `count` partitions.
    pub(crate) fn all(count: u32) -> impl Iterator<Item = Self> {
        (1..=count).map(move |partition| Self { partition, count })
    }

    /// Makes the cluster refuse the session unless it has this place.
    pub(crate) fn expected_by(self, builder: ClientBuilder) -> ClientBuilder {
        builder.capability(PLACE_CAPABILITY, format!("{} of {}", self.partition, self.count))
    }

    /// Returns the two places to try if the cluster has refused this one, because it has probably been split. Returns
    /// `None` for any other end of a session, and if doubling would exceed `count_max` partitions.
    pub(crate) fn halves_after(self, end: &SessionEndReason, count_max: u32) -> Option<[Self; 2]> {
        let SessionEndReason::Refused { message, .. } = end else { return None };
        let count = 2 * self.count;
        if !message.starts_with(WRONG_PLACE) || count > count_max {
            return None;
        }
        let staying = Self { partition: self.partition, count };
        let moving = Self { partition: self.partition + self.count, count };
        Some([staying, moving])
    }
}

/// Returns `count` if a service can have that many partitions.
pub(crate) fn check_partition_count(count: usize) -> Result<u32, ConnectError> {
    match u32::try_from(count) {
        Ok(valid) if (1..=PARTITIONS_MAX).contains(&valid) => Ok(valid),
        _ => Err(ConnectError::InvalidPartitionCount { count }),
    }
}

/// Returns the smallest number of partitions from which doubling leads to `count_max`: 1 for 8, and 3 for 12.
pub(crate) fn smallest_count(count_max: u32) -> u32 {
    let mut count = count_max;
    while count > 0 && count.is_multiple_of(2) {
        count /= 2;
    }
    count
}
