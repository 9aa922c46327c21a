//! Inputs and responses of the three module calls of a split. As everywhere in the module's interface, integers are
//! little-endian.
//!
//! A split divides the data into two *halves*: one stays in this cluster, and one moves to a new cluster. In this file,
//! an *entry* is a key of the module's data with its value, and not a log entry.
//!
//! 1. *Describe split* asks if the module can be split, which of its keys no half needs, and which items are summed.
//! 2. *Find owners* asks which half gets an entry or a timer.
//! 3. *Adopt* lets the module write entries into a half, together with their indexes and totals.
//!
//! # The bytes
//!
//! The running cluster is the *source*. If it is partition `p` of `n`, the staying half is `p` of `2n`, and the moving
//! half is `p + n` of `2n`. The calls go to `quorate_apply`, without a session, and a *tag* in the input says which
//! call it is. Tags 22 and 23 see the data of the source, and tag 24 that of one half. A *prefix*, *key*, *value* or
//! *note* has its length before it, as a u32.
//!
//! A note is bytes that the module passes from *find owners* to *adopt*. The *followed rows* are those that the module
//! has looked up to find an owner, such as the order of an invoice.
//!
//! ```text
//! 22 describe split
//!    input     nothing
//!    response  the byte 1 | count u32 | prefixes that no half needs | count u32 | keys of the summed items
//! 23 find owners
//!    input     p u32 | n u32 | count u32 | for each: kind u8 (1 entry, 2 timer) | key
//!    response  for each: side u8 (1 stays, 2 moves, 3 both) | flags u8 | note | [followed rows]
//!              flag 1: the other half must be told
//!              flag 2: the followed rows are present: side u8 (1 or 2) | count u32 | keys
//! 24 adopt
//!    input     count u32 | for each: kind u8 (1 put, 2 delete, 3 elsewhere) | key | value | note
//!    response  nothing
//! ```
//!
//! Any other successful response to tag 22 means that the module's library cannot split. Errors have the code
//! `0xffff0019`, which the libraries call `NO_OWNER`.
//!
//! # The order of the calls
//!
//! First the host stores in each half its new *place* (which partition it is), and `true` under the key
//! `quorate.halved\0`. It then asks about each entry and timer, and asks again after each change:
//!
//! - A half that gets the entry receives a *put*.
//! - The other half receives *elsewhere*, with the note but no value, if it must be told or if the entry has changed.
//! - If the entry is gone, both halves receive a *delete*, without a note.
//!
//! So adopting must give the same data in any order, and when it is repeated.
//!
//! The host remembers the side of the [`FollowedRows`], and fails the split if one of them later belongs to the other
//! half. A *summed item* is an integer in JSON, which counts as 0 if it is absent. Whenever both halves are up to date,
//! the host checks that their values add up to that of the source.
//!
//! `guest-sdk/src/split.rs` specifies how the libraries for Rust and TypeScript answer.

use super::SplitPlan;
use super::carried::CarriedKey;
use crate::codec::{enum_records, list_records, struct_records};
use crate::keys;
use crate::records::read;
use crate::state::{Fault, StateView};

/// First byte of the response of a module that can be split.
const CAN_SPLIT: u8 = 1;
const KIND_ENTRY: u8 = 1;
const KIND_TIMER: u8 = 2;
// The flags in an answer of *find owners*.
const TELLS_OTHER_HALF: u8 = 1;
const FOLLOWS_ROWS: u8 = 2;

/// The response to *describe split*. A source stores it until the split ends.
#[derive(Debug, Default)]
pub(crate) struct Description {
    /// The prefixes of the module's keys that the split does not carry.
    pub(crate) skipped_prefixes: Vec<Vec<u8>>,
    /// The module's keys of its [summed items](super::sums).
    pub(crate) summed_keys: Vec<Vec<u8>>,
}

impl Description {
    pub(crate) fn stored(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(read(state, keys::SPLIT_DESCRIPTION)?.unwrap_or_default())
    }
}

/// The half that gets an entry or a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Stays = 1,
    Moves = 2,
    Both = 3,
}

/// The module's answer for one entry or timer.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) side: Side,
    /// Set if the half that does not get the entry must learn of it.
    pub(crate) tells_other_half: bool,
    /// Bytes that the module passes from *find owners* to *adopt*, such as the hash of the owner. `core` ignores them.
    pub(crate) note: Vec<u8>,
    /// `None` unless the entry or timer is a [follower](super::followers).
    pub(crate) followed: Option<FollowedRows>,
}

/// The rows that the module has looked up to find an owner. For example, an invoice follows its order, and the order
/// names its customer. The last of these rows may not exist.
#[derive(Debug)]
pub(crate) struct FollowedRows {
    /// The half of the owner that was found.
    pub(crate) side: Side,
    pub(crate) keys: Vec<Vec<u8>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdoptionKind {
    Put = 1,
    Delete = 2,
    /// The entry exists, and the other half has it.
    Elsewhere = 3,
}

/// Tells the module in one half what has become of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Adoption {
    pub(crate) kind: AdoptionKind,
    pub(crate) key: Vec<u8>,
    /// Empty unless this is a put.
    pub(crate) value: Vec<u8>,
    /// The entry's [`Owner::note`]. Empty for a delete.
    pub(crate) note: Vec<u8>,
}

// The state contains a description, and parcels contain adoptions.
struct_records! {
    Description { skipped_prefixes, summed_keys }
    Adoption { kind, key, value, note }
}
enum_records! {
    AdoptionKind, "kind of adoption" { Put = 1, Delete = 2, Elsewhere = 3 }
}
list_records! { Adoption }

/// Reads the response to *describe split*. Returns `None` if the module's library cannot split.
pub(crate) fn read_description(mut response: &[u8]) -> Option<Description> {
    if take_byte(&mut response)? != CAN_SPLIT {
        return None;
    }
    let skipped_prefixes = take_list(&mut response)?;
    let summed_keys = take_list(&mut response)?;
    if response.is_empty() { Some(Description { skipped_prefixes, summed_keys }) } else { None }
}

/// Returns the input of *find owners*. Each key is that of an entry or a timer.
pub(crate) fn owners_input(plan: &SplitPlan, keys: &[CarriedKey<'_>]) -> Vec<u8> {
    let mut input = Vec::new();
    input.extend_from_slice(&plan.partition.to_le_bytes());
    input.extend_from_slice(&plan.count.to_le_bytes());
    write_length(&mut input, keys.len());
    for key in keys {
        let is_timer = matches!(key, CarriedKey::Timer(_));
        input.push(if is_timer { KIND_TIMER } else { KIND_ENTRY });
        write_bytes(&mut input, key.bytes());
    }
    input
}

/// Reads the response to *find owners*. Returns `None` unless it has exactly `count` owners.
pub(crate) fn read_owners(mut response: &[u8], count: usize) -> Option<Vec<Owner>> {
    let owners: Option<Vec<_>> = (0..count).map(|_| take_owner(&mut response)).collect();
    owners.filter(|_| response.is_empty())
}

fn take_owner(response: &mut &[u8]) -> Option<Owner> {
    let side = take_side(response)?;
    let flags = take_byte(response)?;
    let note = take_bytes(response)?;
    let followed = if flags & FOLLOWS_ROWS == 0 {
        None
    } else {
        Some(FollowedRows { side: take_side(response)?, keys: take_list(response)? })
    };
    Some(Owner { side, tells_other_half: flags & TELLS_OTHER_HALF != 0, note, followed })
}

fn take_side(response: &mut &[u8]) -> Option<Side> {
    match take_byte(response)? {
        1 => Some(Side::Stays),
        2 => Some(Side::Moves),
        3 => Some(Side::Both),
        _ => None,
    }
}

pub(crate) fn adoption_input(adoptions: &[Adoption]) -> Vec<u8> {
    let mut input = Vec::new();
    write_length(&mut input, adoptions.len());
    for Adoption { kind, key, value, note } in adoptions {
        input.push(*kind as u8);
        write_bytes(&mut input, key);
        write_bytes(&mut input, value);
        write_bytes(&mut input, note);
    }
    input
}

/// All lengths are far below 4 GiB.
fn write_length(input: &mut Vec<u8>, length: usize) {
    input.extend_from_slice(&(length as u32).to_le_bytes());
}

fn write_bytes(input: &mut Vec<u8>, bytes: &[u8]) {
    write_length(input, bytes.len());
    input.extend_from_slice(bytes);
}

fn take_byte(response: &mut &[u8]) -> Option<u8> {
    let (byte, rest) = response.split_first()?;
    *response = rest;
    Some(*byte)
}

fn take_u32(response: &mut &[u8]) -> Option<u32> {
    let (number, rest) = response.split_first_chunk()?;
    *response = rest;
    Some(u32::from_le_bytes(*number))
}

fn take_list(response: &mut &[u8]) -> Option<Vec<Vec<u8>>> {
    let count = take_u32(response)?;
    (0..count).map(|_| take_bytes(response)).collect()
}

fn take_bytes(response: &mut &[u8]) -> Option<Vec<u8>> {
    let length = take_u32(response)? as usize;
    let (bytes, rest) = response.split_at_checked(length)?;
    *response = rest;
    Some(bytes.to_vec())
}
