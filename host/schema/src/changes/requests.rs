//! Checks the requests that a module sends to sessions.
//!
//! Requests have stricter rules than results. They arrive in order, so a single unreadable request holds up all later
//! ones. They also keep their bytes while they wait, so clients of the new module receive requests of the old module.

use quorate_core::module::PayloadKind::Request;

use super::direction::Direction;
use super::round_trip::RoundTrip;
use super::{Changes, Finding, Impact};
use crate::Type;

const WAITING: &str = "waiting request";

/// Checks that the clients of each version can read the requests of the other version. `impact` is that of an unknown
/// variant, and of an unreadable waiting request.
pub(super) fn compare(
    old_to_new: &Direction<'_>,
    new_to_old: &Direction<'_>,
    impact: Impact,
    changes: &mut Changes,
) {
    let mut found = Changes::default();
    new_to_old.compare_payloads(Request, &mut found);
    // A deployment cannot know whether the running clients skip an unknown variant.
    for change in found.list.iter_mut().filter(|change| change.impact == Impact::MayBreak) {
        change.impact = impact;
    }
    changes.list.append(&mut found.list);
    compare_waiting(old_to_new, &mut found);
    for change in found.list.iter_mut().filter(|change| change.impact == Impact::Breaks) {
        change.impact = impact;
    }
    changes.list.append(&mut found.list);
}

fn compare_waiting(direction: &Direction<'_>, changes: &mut Changes) {
    let old = direction.sender;
    let new = direction.receiver;
    // A module without requests declares them as null.
    if *old.payload_type(Request) == Type::Null {
        return;
    }
    let old_kinds = old.operations_of(Request);
    let new_kinds = new.operations_of(Request);
    if old_kinds.is_empty() || new_kinds.is_empty() {
        let from_schemas =
            direction.comparison.check(old.payload_type(Request), new.payload_type(Request));
        changes.add(WAITING, "", judge(direction, old.payload_type(Request), from_schemas));
        return;
    }
    for kind in old_kinds {
        let Some(kept) = new_kinds.iter().find(|new_kind| new_kind.name == kind.name) else {
            // The running clients still know this kind, so a rollback can withdraw it.
            changes.add(WAITING, kind.name, Finding::may_break("is unknown to new clients"));
            continue;
        };
        let contents = kind.argument.zip(kept.argument);
        let from_schemas = contents.and_then(|(old, new)| direction.comparison.check(old, new));
        changes.add(WAITING, kind.name, judge(direction, &kind.variant.ty, from_schemas));
    }
}

/// Judges whether the new version reads the old requests of the type `sent`.
///
/// The schema of a request describes how the module writes it, and so shows a field with a default as required.
/// Therefore only the round trip can prove a break.
fn judge(direction: &Direction<'_>, sent: &Type, from_schemas: Option<Finding>) -> Option<Finding> {
    let round_trip = RoundTrip::run(direction, Request, sent);
    if let Some(reason) = round_trip.refusal {
        return Some(Finding::breaks(format!("cannot be read by new clients: {reason}")));
    }
    if let Some(misreading) = round_trip.misreading {
        return Some(Finding::breaks(misreading));
    }
    if round_trip.is_complete && !round_trip.exceeds_schema {
        return None;
    }
    from_schemas.map(|finding| Finding::may_break(format!("keeps its old form: {}", finding.text)))
}
