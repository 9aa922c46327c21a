//! Checks that a module can be split, before anything changes. One error tells the author all causes.
//!
//! A split must know which half gets each piece of data, so the author declares a [`Rule`] for each collection. Take a
//! bank with a table `accounts`, and an *item* (a single stored value) `total`:
//!
//! - `accounts` has the rule `ByKey`: the hash of an account's key decides its half. The key is the account's *owner*.
//! - `total` has the rule `Summed`: each half adds it up from its own accounts. For that, `accounts` must declare with
//!   `adds_to` what each row adds to `total`.

use quorate_layout::key::{collection_in, collection_prefix};

use super::cannot_split;
use super::parts::{Part, SKIPPED_RECORDS};
use crate::context::ReadContext;
use crate::error::{Error, Result};
use crate::host::Order;
use crate::ids::Bucket;
use crate::module::Module;
use crate::split::chosen_numbers;
use crate::store::division::{Division, Owned, Rule, has_background_work};
use crate::store::table::removed_indexes;
use crate::{per_partition, place, wire};

/// The first byte of the response. It tells this response from the empty one of a library that is too old for splits.
const CAN_SPLIT: u8 = 1;
/// Maximum length of the name of a collection.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of unknown collections that the error names.
const UNKNOWN_NAMES_MAX: usize = 10;

/// Runs the check, and describes the data for the host. The response has the prefixes of the keys that a split need not
/// copy, and the keys of the summed items. For those, the host checks that the two halves add up to the old value.
pub(super) fn describe<M: Module>(cx: &ReadContext<'_>) -> Result<Vec<u8>> {
    if let Some(index) = removed_indexes::list::<M>(cx.store()).first() {
        return Err(removed_indexes::still_clearing(index));
    }
    let skipped = skipped_prefixes::<M>();
    let buckets = Bucket::count(place::stored(cx)?.map_or(1, |place| place.count));
    let problems = [
        ("these have no owner", names_where::<M>(lacks_owner)),
        (
            "these are owned by their key, but it does not begin with a string, an integer or a UUID",
            names_where::<M>(lacks_partition_key),
        ),
        ("these items need both `summed` and an `adds_to`", unmatched_sums::<M>()),
        (
            // A unique index, for example, holds only within each partition. The author confirms that this is intended
            // by naming it in `per_partition`.
            "these parts change their meaning on partitions (an item that is a total needs `summed`), and `per_partition` lacks them",
            per_partition::unconfirmed::<M>(),
        ),
        (
            "the module chooses these numbers itself, so two partitions could choose the same one: let a sequence draw them for a `numbered` table, or, if that cannot happen, name them in `per_partition`",
            chosen_numbers::parts::<M>(cx, buckets)?,
        ),
        (
            "the data has these collections or indexes, which the module neither declares nor names in `dropped`",
            unknown_names::<M>(cx, &skipped)?,
        ),
    ];
    let mut causes = Vec::new();
    for (problem, names) in problems {
        if !names.is_empty() {
            causes.push(format!("{problem}: {}", names.join(", ")));
        }
    }
    if !causes.is_empty() {
        return Err(cannot_split(causes.join("; ")));
    }
    check_background_work::<M>(cx)?;

    let summed_keys: Vec<_> =
        summed_items::<M>().iter().map(|name| collection_prefix(name)).collect();
    let mut response = vec![CAN_SPLIT];
    push_list(&mut response, &skipped);
    push_list(&mut response, &summed_keys);
    Ok(response)
}

/// Appends the number of keys, and then each key with its length.
pub(super) fn push_list(response: &mut Vec<u8>, keys: &[Vec<u8>]) {
    response.extend((keys.len() as u32).to_le_bytes());
    for key in keys {
        wire::push_bytes(response, key);
    }
}

fn summed_items<M: Module>() -> Vec<String> {
    names_where::<M>(|_, rule| rule == Rule::Summed)
}

/// Returns the prefixes of the keys that no half needs, because it builds them itself, or begins without them.
fn skipped_prefixes<M: Module>() -> Vec<Vec<u8>> {
    // `SKIPPED_RECORDS` names the library's own records, such as the totals of indexes and the queue of messages.
    let mut prefixes = Vec::from(SKIPPED_RECORDS.map(collection_prefix));
    for collection in M::COLLECTIONS {
        let division = collection.division();
        for stored in collection.stored() {
            if matches!(division, Division::Skipped) || stored.kind() == "index" {
                prefixes.push(collection_prefix(stored.name()));
            }
        }
        if let Division::Jobs(jobs) = division {
            prefixes.extend(jobs.skipped_prefixes());
        }
    }
    sorted(prefixes)
}

/// Returns the names of the collections for which `is_selected` is true. It gets their kind (`Division`) and rule.
fn names_where<M: Module>(is_selected: fn(Division<'_, M>, Rule) -> bool) -> Vec<String> {
    let mut names = Vec::new();
    for collection in M::COLLECTIONS {
        let declaration = collection.declaration();
        if is_selected(collection.division(), declaration.rule) {
            names.push(declaration.name().to_owned());
        }
    }
    sorted(names)
}

fn lacks_owner<M: Module>(division: Division<'_, M>, rule: Rule) -> bool {
    // Two kinds need no rule. No half gets a `Skipped` collection, such as one whose entries end with their sessions.
    // Both halves get a copy of a `Sequence`.
    let needs_owner = !matches!(division, Division::Skipped | Division::Sequence);
    needs_owner && rule == Rule::Undeclared
}

/// Returns true if a collection is owned by its key, but that key cannot be a partition key.
fn lacks_partition_key<M: Module>(division: Division<'_, M>, rule: Rule) -> bool {
    let owned: &dyn Owned = match division {
        Division::Rows(rows) => rows,
        Division::Timers(timers) => timers,
        _ => return false,
    };
    rule == Rule::ByKey && owned.partition_key_type().is_none()
}

/// Returns the `summed` items that no `adds_to` names, and the names in an `adds_to` that are not `summed`.
fn unmatched_sums<M: Module>() -> Vec<String> {
    let summed = summed_items::<M>();
    let mut added: Vec<String> = Vec::new();
    for collection in M::COLLECTIONS {
        if let Division::Rows(rows) = collection.division() {
            added.extend(rows.summed_items().into_iter().map(str::to_owned));
        }
    }
    let is_unmatched = |name: &&String| summed.contains(name) != added.contains(name);
    sorted(summed.iter().chain(&added).filter(is_unmatched).cloned().collect())
}

/// Reads the first key of each stored collection, and returns the names that the module does not know.
fn unknown_names<M: Module>(cx: &ReadContext<'_>, skipped: &[Vec<u8>]) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut start = Vec::new();
    while names.len() < UNKNOWN_NAMES_MAX {
        // An empty end means no upper bound. A scan returns its first entry even if that exceeds `max_bytes`.
        let max_bytes = 0;
        let first = cx.store().scan(&start, &[], Order::Ascending, 1, max_bytes)?;
        let Some((key, _)) = first.first() else { break };
        let name = collection_in(key);
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        let is_skipped = skipped.iter().any(|prefix| key.starts_with(prefix));
        // `Part::of` fails if the key belongs to nothing that the module or the library knows.
        if !is_skipped && Part::<M>::of(key).is_err() {
            names.push(name.escape_ascii().to_string());
        }
        // Jump past this collection: each of its keys has the byte 0 after the name.
        start = [name, &[1]].concat();
        // A key that the module wrote without a collection can have a name of more than `NAME_BYTES_MAX` bytes. That
        // name was cut off above, so the jump may not get past the key. Stop, or the scan would find it forever.
        let is_long_raw_key = start <= *key;
        if is_long_raw_key {
            break;
        }
    }
    Ok(names)
}

/// Fails while a table is converting its rows or filling an index. A timer records how far that work has come in the
/// source, and this position would be wrong for both halves.
fn check_background_work<M: Module>(cx: &ReadContext<'_>) -> Result<()> {
    for collection in M::COLLECTIONS {
        let name = collection.name();
        if has_background_work(cx.store(), name)? {
            let text = format!("the table {name} still has work in the background: wait for it");
            return Err(Error::reserved(Error::WORK_PENDING, text));
        }
    }
    Ok(())
}

/// Sorts a list. Also removes repeats, because a module may list a collection twice.
fn sorted<T: Ord>(mut list: Vec<T>) -> Vec<T> {
    list.sort_unstable();
    list.dedup();
    list
}
