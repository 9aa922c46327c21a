//! A seat is a stable slot in a cluster, such as "pod 2". Its node gets a new id with each new data
//! directory: seat 2 has the ids 2, 1002, 2002 and so on. So the seat of an id is known without any state.

use std::time::Duration;

use crate::records::{MembershipPlan, PlannedMember};

/// Seats count from 1.
pub const SEAT_MAX: u64 = 999;
/// Distance between two ids of a seat.
const STRIDE: u64 = SEAT_MAX + 1;
/// The `join_key` that marks a member of the membership plan as one in a seat.
pub const SEAT_KEY: [u8; 32] = [0xff; 32];
/// The value of `PlannedMember::replaces` for a member that replaces no node.
pub const NOBODY: u64 = 0;
/// Time in which a node must take the seat that was reserved for it.
pub const RESERVATION_TIME: Duration = Duration::from_secs(3600);

pub fn seat_of(node: u64) -> u64 {
    node % STRIDE
}

/// Returns the lowest id of a seat that is not below `unused`, the first id that the cluster has not given out.
pub fn next_id(seat: u64, unused: u64) -> u64 {
    unused + (seat + STRIDE - seat_of(unused)) % STRIDE
}

/// Adds the next id of a seat to the plan, and returns it. The node `replaces` leaves as soon as the new one can vote.
/// The reservation expires at `until_us`.
pub fn reserve(plan: &mut MembershipPlan, seat: u64, replaces: u64, until_us: u64) -> u64 {
    let node = next_id(seat, plan.next_node);
    plan.members
        .insert(node, PlannedMember { join_key: SEAT_KEY, join_until_us: until_us, replaces });
    plan.next_node = node + 1;
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_id_is_the_first_unused_one_of_the_seat() {
        for seat in [1, 2, 4, SEAT_MAX] {
            for unused in 1..3 * STRIDE {
                let first = (unused..unused + STRIDE).find(|node| seat_of(*node) == seat);
                assert_eq!(Some(next_id(seat, unused)), first);
            }
        }
    }
}
