//! Checks that a client has reached the partition that it meant to reach.
//!
//! A service can be divided into partitions, each a cluster of its own. The [`Place`] of a cluster is its position in
//! the service, such as partition 2 of 4. A client has a list of the partitions, and can tell each cluster which place
//! it expects there.
//!
//! The module itself refuses a partition key that belongs to a different partition. But some calls have no such key,
//! for example a sum over all partitions. Without this check, they would silently give a wrong result if the client's
//! list were too short, or in the wrong order.

use std::fmt;
use std::str::FromStr;

use quorate_schema::{PARTITIONS_MAX, Place};

/// The capability in which a new session names the place that its client expects, such as `2 of 4`.
pub const PLACE_CAPABILITY: &str = "quorate.place";
/// The prefix of the message that rejects a session for its place. It is part of the protocol: clients match on it.
pub const WRONG_PLACE: &str = "wrong-place: ";

/// The position of a cluster in a client's list of partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpectedPlace {
    /// From 1 to `count`.
    pub partition: u32,
    pub count: u32,
}

impl ExpectedPlace {
    /// Compares the client's expectation with the place that the cluster has stored. A cluster without a place counts
    /// as the only partition of its service.
    ///
    /// # Errors
    /// The reason, for the client.
    pub fn check(self, stored: Option<&Place>) -> Result<(), String> {
        let mismatch = |actual: &str| {
            Err(format!("the client takes this cluster for partition {self}, but it {actual}"))
        };
        match stored {
            None if self.count == 1 => Ok(()),
            None => mismatch("has no place yet"),
            Some(place) if place.partition == self.partition && place.count == self.count => Ok(()),
            Some(place) => {
                mismatch(&format!("is partition {} of {}", place.partition, place.count))
            }
        }
    }

    /// Reads `2 of 4`. Returns `None` for a place that no service can have.
    fn parse(text: &str) -> Option<Self> {
        let (partition, count) = text.split_once(" of ")?;
        let partition: u32 = partition.parse().ok()?;
        let count: u32 = count.parse().ok()?;
        if count > PARTITIONS_MAX || !(1..=count).contains(&partition) {
            return None;
        }
        Some(Self { partition, count })
    }
}

impl fmt::Display for ExpectedPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.partition, self.count)
    }
}

impl FromStr for ExpectedPlace {
    /// The end of a sentence. The caller puts the name of the header or capability in front of it.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| {
            format!("is not a place such as `2 of 4`, with at most {PARTITIONS_MAX} partitions")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_possible_places_are_read() {
        assert_eq!("64 of 64".parse(), Ok(ExpectedPlace { partition: 64, count: 64 }));
        for text in ["", "2", "2/4", "0 of 4", "5 of 4", "1 of 0", "1 of 65", "1 of 2, 1 of 2"] {
            assert!(text.parse::<ExpectedPlace>().is_err(), "{text}");
        }
    }
}
