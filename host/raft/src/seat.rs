//! A seat is a stable slot in a cluster, such as "pod 2". Its node gets a new id with each new data
//! directory: seat 2 has the ids 2, 1002, 2002 and so on. So the seat of an id is known without any state.

use super::types::NodeId;

/// Seats count from 1.
pub const SEAT_MAX: u64 = 999;
/// Distance between two ids of a seat.
const STRIDE: u64 = SEAT_MAX + 1;

pub fn seat_of(node: NodeId) -> u64 {
    node % STRIDE
}

/// Returns the lowest id of a seat that is not below `unused`.
pub fn next_id(seat: u64, unused: NodeId) -> NodeId {
    unused + (seat + STRIDE - seat_of(unused)) % STRIDE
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
