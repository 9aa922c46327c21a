//! The keys that an earlier release accepted. A configuration that sets one is refused with the step to take.

use super::Problem;

/// Each key with its table, and the step.
pub(super) const WITHDRAWN_KEYS: [(&str, &str); 2] = [
    (
        "cluster.join",
        "delete it, and list the members in [cluster.peers]. A node with data keeps its id. A new node joins with \
         node.seat; see \"Move to seats\" in the manual",
    ),
    ("raft.checkpoint-interval", "rename it to raft.consistency-check-interval"),
];

/// Returns the refusal of a withdrawn key that is set at `place`.
pub(super) fn refusal(key: &str, step: &str, place: String) -> Problem {
    Problem {
        message: format!("{key} is no longer a setting"),
        place: Some(place),
        hint: Some(step.to_owned()),
    }
}
