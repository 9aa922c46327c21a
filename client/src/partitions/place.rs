//! The *place* of a cluster in its service, such as partition 2 of 4, and the places that a split makes of it.

use quorate_layout::names::PLACE_CAPABILITY;
use quorate_layout::place::{ExpectedPlace, PARTITIONS_MAX, WRONG_PLACE};

use crate::{ClientBuilder, ConnectError, SessionEndReason};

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
    let SessionEndReason::Refused { message, .. } = end else { return None };
    if !message.starts_with(WRONG_PLACE) || 2 * place.count > count_max {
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
