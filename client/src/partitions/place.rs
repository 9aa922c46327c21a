//! The *place* of a cluster in its service, such as partition 2 of 4, and the places that a split makes of it.

use quorate_layout::names::PLACE_CAPABILITY;
use quorate_layout::place::{ExpectedPlace, PARTITIONS_MAX, WRONG_PLACE};

use crate::{ClientBuilder, ConnectError, SessionEndReason};

impl SessionEndReason {
    /// Returns the explanation, for people, if the cluster has refused the session because it is not the partition that
    /// the client expects. The list of partitions is wrong then, or the partition has been split.
    pub fn wrong_place(&self) -> Option<&str> {
        match self {
            // The protocol has no reason for this case, and defines this prefix instead.
            Self::Refused { message, .. } => message.strip_prefix(WRONG_PLACE),
            _ => None,
        }
    }
}

/// Makes the cluster refuse the session unless it has this place.
pub(crate) fn expecting(place: ExpectedPlace, builder: ClientBuilder) -> ClientBuilder {
    builder.capability(PLACE_CAPABILITY, place.to_string())
}

/// Returns the two places to try if the cluster has refused `place`, because it has probably been split. Returns `None`
/// for any other end of a session, and if doubling would exceed `count_max` partitions.
pub(crate) fn halves_after(
    place: ExpectedPlace,
    end: &SessionEndReason,
    count_max: u32,
) -> Option<[ExpectedPlace; 2]> {
    if end.wrong_place().is_none() || 2 * place.count > count_max {
        return None;
    }
    Some(place.halves())
}

/// Returns `count` if a service can have that many partitions.
pub(crate) fn check_partition_count(count: usize) -> Result<u32, ConnectError> {
    match u32::try_from(count) {
        Ok(valid) if (1..=PARTITIONS_MAX).contains(&valid) => Ok(valid),
        _ => Err(ConnectError::InvalidPartitionCount { count }),
    }
}
