//! Checks that a client has reached the partition that it meant to reach.
//!
//! A service can be divided into partitions, each a cluster of its own. The place of a cluster is its position in
//! the service, such as partition 2 of 4. A client has a list of the partitions, and can tell each cluster which place
//! it expects there.
//!
//! The module itself refuses a partition key that belongs to a different partition. But some calls have no such key,
//! for example a sum over all partitions. Without this check, they would silently give a wrong result if the client's
//! list were too short, or in the wrong order.
//!
//! A split turns `2 of 4` into `2 of 8` and `6 of 8`. A client that names no place may still believe that it reaches all
//! the data. So a partition that comes from a split serves only clients that name its place. Any other partition opens
//! sessions only for such clients, because a session can send any call.

use quorate_core::library::stored_place;
use quorate_core::split::{Phase, Role};
use quorate_core::state::{Fault, StateView};
use quorate_layout::place::{ExpectedPlace, Place};
use quorate_raft::machine::known_splits::KnownSplits;

/// The reason for refusing a client that names no place.
const NO_PLACE_NAMED: &str = "the service has been split, so this cluster has only a part of its data; use a \
                              client of all partitions, such as `PartitionedClient` or `quorate --service`";

/// The same for a service that has had several partitions from its beginning.
const ONE_OF_SEVERAL: &str = "this cluster is one of several partitions, so it has only a part of the data; use a \
                              client of all partitions, such as `PartitionedClient` or `quorate --service`, \
                              or over HTTP send the header Quorate-Place";

/// Is added to the reason for a client that expects a split which this cluster does not know.
const RESTART_ADVICE: &str = "if the service was restored to a time before a split, restart the client with the \
                              partitions of that time";

/// The reason why a client cannot be served at the place that it expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlaceRefusal {
    /// Has the explanation for the client.
    Wrong(String),
    /// A split is about to give the cluster this place, so the client should try again. The client may have learned the
    /// new place from another partition, which has switched already.
    NotYet,
}

/// Checks that a client may use the cluster in its current state. `expected` is `None` if the client names no place.
///
/// # Errors
/// The outer error if the state cannot be read. The inner error is the reason for the client.
pub fn check_stored(
    expected: Option<ExpectedPlace>,
    state: &dyn StateView,
) -> Result<Result<(), PlaceRefusal>, Fault> {
    let Some(expected) = expected else {
        // A client without a place is refused if the cluster has ever been split. So check at the largest possible
        // index.
        let after_all_splits = u64::MAX;
        let splits = KnownSplits::read(state)?;
        let mut checked = check_not_split(None, &splits, after_all_splits);
        if checked.is_ok() && splits.is_one_of_several {
            checked = Err(ONE_OF_SEVERAL.to_owned());
        }
        return Ok(checked.map_err(PlaceRefusal::Wrong));
    };
    let stored = stored_place(state)?;
    let Err(why) = expected.check(stored.as_ref()) else { return Ok(Ok(())) };
    if is_about_to_switch_to(expected, state)? {
        return Ok(Err(PlaceRefusal::NotYet));
    }
    if could_be_split_into(stored.as_ref(), expected) {
        return Ok(Err(PlaceRefusal::Wrong(format!("{why}; {RESTART_ADVICE}"))));
    }
    Ok(Err(PlaceRefusal::Wrong(why)))
}

/// Returns true if splits could give the cluster the place `later`. A cluster without a place counts as `1 of 1`.
fn could_be_split_into(stored: Option<&Place>, later: ExpectedPlace) -> bool {
    let partition = stored.map_or(1, |place| place.partition);
    let count = stored.map_or(1, |place| place.count);
    let is_doubled = later.count.is_multiple_of(count) && (later.count / count).is_power_of_two();
    later.partition == partition && is_doubled
}

/// Returns true if this cluster is the source of a split, and needs only its switch to have `place`.
fn is_about_to_switch_to(place: ExpectedPlace, state: &dyn StateView) -> Result<bool, Fault> {
    let Some(split) = quorate_core::split::current(state)? else { return Ok(false) };
    let next = ExpectedPlace { partition: split.plan.partition, count: 2 * split.plan.count };
    Ok(split.role == Role::Source && split.phase == Phase::Ready && place == next)
}

/// Checks that a result from the log entry `index` covers all the keys that the client expects.
///
/// For example, the client expects `2 of 4`, and a split makes the cluster `2 of 8` at entry 10. From that entry on,
/// the cluster has only half of these keys, and the check fails. For a client that names no place, it fails after any
/// split.
///
/// # Errors
/// The reason, for the client.
pub fn check_not_split(
    expected: Option<ExpectedPlace>,
    splits: &KnownSplits,
    index: u64,
) -> Result<(), String> {
    let Some(count) = splits.count_at(index) else { return Ok(()) };
    match expected {
        None => Err(NO_PLACE_NAMED.to_owned()),
        Some(expected) if expected.count < count => Err(format!(
            "the client takes this cluster for partition {expected}, but the service has been split \
             into {count} partitions"
        )),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::module::ModuleHash;
    use quorate_core::split::{PastSplit, SplitPlan};
    use quorate_raft::machine::known_splits::RunningSplit;

    use super::*;

    /// Returns a split of partition 1 of `count`, whose switch is the entry `index`.
    fn past_split(count: u32, index: u64) -> PastSplit {
        let plan = SplitPlan {
            id: [1; 16],
            service: "bank".to_owned(),
            partition: 1,
            count,
            module: ModuleHash([2; 32]),
            http: Vec::new(),
        };
        PastSplit { plan, role: Role::Source, index, attempt: 1 }
    }

    /// `place` may be "none", which does not parse, and so stands for a client that names no place.
    fn is_served(place: &str, splits: &KnownSplits, index: u64) -> bool {
        check_not_split(place.parse().ok(), splits, index).is_ok()
    }

    #[test]
    fn answer_from_the_switch_on_needs_the_new_place() {
        // The cluster becomes `1 of 2` at entry 10, and `1 of 4` at entry 20.
        let splits = KnownSplits {
            running: None,
            past: vec![past_split(1, 10), past_split(2, 20)],
            ..KnownSplits::default()
        };
        for (place, first_refused_index) in [("none", 10), ("1 of 1", 10), ("1 of 2", 20)] {
            assert!(is_served(place, &splits, first_refused_index - 1), "{place}");
            assert!(!is_served(place, &splits, first_refused_index), "{place}");
        }
        // A client of the newest place also gets results from before the splits. A repeated command needs this,
        // because its stored response may be that old.
        assert!([5, 15, 25].into_iter().all(|index| is_served("1 of 4", &splits, index)));
    }

    #[test]
    fn target_needs_its_place_before_the_switch() {
        let splits = |role| KnownSplits {
            running: Some(RunningSplit { role, phase: Phase::Ready, attempt: 1, count: 1 }),
            ..KnownSplits::default()
        };
        // Until its switch, a source has all the data. A target never has more than its half, so it counts as split
        // from the start.
        assert!(is_served("none", &splits(Role::Source), 1));
        assert!(!is_served("none", &splits(Role::Target), 1));
        assert!(is_served("2 of 2", &splits(Role::Target), 1));
    }
}
