//! Finds the parts of a module that change their meaning on several partitions (docs/build/partitions.md).
//!
//! A unique index, for example, then holds only within each partition. The author *confirms* that this is intended by
//! naming the part in `per_partition(..)`. With the feature `strict-keys`, a module with an unconfirmed part cannot be
//! partitioned.
//!
//! These parts need a confirmation:
//!
//! - functions for users, and handlers of messages, that have no partition key;
//! - unique indexes, and items (single stored values) that do not say what a split does with them;
//! - jobs that are not typed;
//! - `init` and schedules, which run once in each partition;
//! - numbers that the module chooses for its rows, which only the data shows (`split/chosen_numbers.rs`).

use crate::context::ReadContext;
use crate::error::{Error, Result};
use crate::functions::Function;
use crate::module::Module;
use crate::split::chosen_numbers;
use crate::store::division::Rule;
use crate::{ids, place};

/// Returns the unconfirmed parts, each as its kind and its name, such as `item total`.
pub(crate) fn unconfirmed<M: Module>() -> Vec<String> {
    // Only a `#[module]` with partition keys or messages can have partitions.
    let Some(definition) = M::__DEFINITION else { return Vec::new() };
    let Some(messaging) = M::__MESSAGING else { return Vec::new() };

    let mut parts = keyless_for_users("command", definition.commands);
    parts.extend(keyless_for_users("query", definition.queries));
    for handler in messaging.handlers {
        if handler.message.key.is_none() {
            parts.push(format!("message {}", handler.message.name));
        }
    }
    for collection in M::COLLECTIONS {
        for stored in collection.stored() {
            // The ids of jobs repeat in each partition. That matters for untyped jobs, whose workers pass the id to the
            // author's commands. The library handles the reports of typed jobs itself.
            let is_untyped_jobs = stored.kind() == "jobs" && collection.typed_jobs().is_none();
            // An item that says what a split does with it is meant to exist in each partition.
            let is_plain_item =
                stored.kind() == "item" && collection.declaration().rule == Rule::Undeclared;
            if is_plain_item || is_untyped_jobs || stored.is_unique_index() {
                parts.push(format!("{} {}", stored.kind(), stored.name()));
            }
        }
    }
    parts.extend(messaging.repeated_hooks.iter().map(|hook| (*hook).to_owned()));
    parts.retain(|part| !messaging.confirmed.contains(&part.as_str()));
    parts
}

/// Returns the functions that are open to users but have no partition key, so that a user could call them on any
/// partition. Public queries, which anybody may call, are not listed, because `is_open` is false for them.
fn keyless_for_users(kind: &str, functions: &[Function]) -> Vec<String> {
    let mut parts = Vec::new();
    for function in functions {
        let has_key = function.key.is_some() || function.is_keyed_by_user;
        if function.is_open && !has_key {
            parts.push(format!("{kind} {}", function.name));
        }
    }
    parts
}

/// As [`check`], for a module that is being activated on one of several partitions.
pub(crate) fn check_activation<M: Module>(cx: &ReadContext<'_>) -> Result<()> {
    // There is nothing to check unless the module has the feature `strict-keys`, and can have partitions.
    if const { !ids::follow_keys::<M>() } {
        return Ok(());
    }
    let Some(place) = place::stored(cx)?.filter(|place| place.count > 1) else { return Ok(()) };
    let mut parts = unconfirmed::<M>();
    parts.extend(chosen_numbers::parts::<M>(cx, place.count)?);
    refuse_any(&parts)
}

/// Fails if the module has strict keys, and would change its meaning on several partitions.
pub(crate) fn check<M: Module>() -> Result<()> {
    if const { !M::__HAS_STRICT_KEYS } {
        return Ok(());
    }
    refuse_any(&unconfirmed::<M>())
}

fn refuse_any(parts: &[String]) -> Result<()> {
    if parts.is_empty() {
        return Ok(());
    }
    let text = format!(
        "these parts change their meaning on partitions, and `per_partition` lacks them: {}",
        parts.join(", ")
    );
    Err(Error::reserved(Error::WRONG_PLACE, text))
}
