//! Finds changes in who may call a command or query.
//!
//! There are three kinds of callers: *clients* are the author's own programs, *users* have a token of
//! the login provider, and *visitors* have not signed in. Shutting one of them out breaks its calls.
//! Letting one of them in breaks nothing, but the CLI warns of it.

use serde_json::Value;

use super::{Finding, Impact};
use crate::types;

/// The callers that the JSON Schema of a command or query admits.
struct Callers {
    clients: bool,
    users: bool,
    visitors: bool,
}

impl Callers {
    fn of(schema: &Value) -> Self {
        Self {
            // Clients are admitted unless the schema says `"x-clients": false`.
            clients: schema["x-clients"] != false,
            users: types::is_open_to_users(schema),
            visitors: types::is_public(schema),
        }
    }
}

/// Compares the old and the new JSON Schema of a function. It can close to some callers and open to others at once.
pub(super) fn compare(old: &Value, new: &Value) -> Vec<Finding> {
    let old = Callers::of(old);
    let new = Callers::of(new);
    [closing(&old, &new), opening(&old, &new)].into_iter().flatten().collect()
}

/// Names the most important callers that are shut out.
fn closing(old: &Callers, new: &Callers) -> Option<Finding> {
    if old.clients && !new.clients {
        Some(Finding::breaks("is no longer open to clients"))
    } else if old.users && !new.users {
        Some(Finding::breaks("is no longer open to users"))
    } else if old.visitors && !new.visitors {
        Some(Finding::breaks("is no longer open to visitors"))
    } else {
        None
    }
}

/// Names the widest group of callers that is let in.
fn opening(old: &Callers, new: &Callers) -> Option<Finding> {
    if !old.visitors && new.visitors {
        Some(opened("is now open to visitors"))
    } else if !old.users && new.users {
        Some(opened("is now open to users"))
    } else {
        None
    }
}

/// Describes a new function, if users or visitors may call it.
pub(super) fn describe_new(schema: &Value) -> Option<Finding> {
    let callers = Callers::of(schema);
    if callers.visitors {
        Some(opened("is new, and open to visitors"))
    } else if callers.users {
        Some(opened("is new, and open to users"))
    } else {
        None
    }
}

/// Returns a finding that admits more callers.
fn opened(text: &str) -> Finding {
    Finding { impact: Impact::Safe, text: text.to_owned(), opens_access: true }
}
