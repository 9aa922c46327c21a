//! The test module's answers to the three calls of a split: `describe`, `find_owners` and `adopt`. Each function
//! returns a *script*, the list of actions that the module then runs. `Action::Say` gives the response.
//!
//! A split divides the data into two *halves*: one stays in the cluster, and one moves to a new cluster. A real module
//! chooses a key's half by the hash of the key's *owner*, such as a customer. Here, the last byte of the key stands
//! for that hash. Some prefixes have a special meaning:
//!
//! - `both`: the key goes to both halves.
//! - `skip`: the key goes to neither half.
//! - `bad`: the key has no owner, so the call fails.
//! - `follower`: the module says that the key must be in the same half as [`FOLLOWED_ROW`]. Its own last byte still
//!   chooses the half, so a test can separate the two.
//!
//! Two keys are declared as *summed items*: integers whose values in the two halves must add up to the old value. The
//! scripts copy them like any other key. So [`RIGHT_SUM`], which goes to one half, adds up, and [`DOUBLED_SUM`], which
//! goes to both, does not.
//!
//! host/core/src/split/calls.rs describes the bytes of the inputs and responses.

use super::Action;

/// Fuel that `adopt` burns for each key.
pub(crate) const ADOPTION_FUEL: u64 = 10_000;
/// Error code for a key without an owner.
pub(crate) const NO_OWNER: u32 = 7;
/// A summed item that stays.
pub(crate) const RIGHT_SUM: &[u8] = b"sum\0";
/// A summed item of which each half gets the whole value.
pub(crate) const DOUBLED_SUM: &[u8] = b"both-sum\0";
/// A row that moves.
pub(crate) const FOLLOWED_ROW: &[u8] = b"orders\0\x01";

/// Flag in the answer for a key. It announces a list of the rows that must be in the same half as this key.
const FOLLOWS_ROWS: u8 = 2;
const SKIPPED_PREFIXES: [&[u8]; 2] = [b"quorate.", b"skip"];
// The *side* of a key: the half that gets it.
const STAYS: u8 = 1;
const MOVES: u8 = 2;
const BOTH: u8 = 3;
/// In the input of `adopt`, the kind of change that writes a key. All other kinds remove it.
const PUT: u8 = 1;

/// The rest of an input.
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken
    }

    fn number(&mut self) -> u32 {
        u32::from_le_bytes(self.take(4).try_into().unwrap())
    }

    fn bytes(&mut self) -> &'a [u8] {
        let length = self.number() as usize;
        self.take(length)
    }
}

/// Returns the partition of a key, from 1 to `count`.
pub(crate) fn partition_of(key: &[u8], count: u32) -> u32 {
    u32::from(*key.last().unwrap()) % count + 1
}

/// Answers that the module can be split (the byte 1). Two lists follow: the skipped prefixes, and the summed items.
pub(super) fn describe() -> Vec<Action> {
    let mut response = vec![1];
    for list in [SKIPPED_PREFIXES, [RIGHT_SUM, DOUBLED_SUM]] {
        response.extend((list.len() as u32).to_le_bytes());
        for key in list {
            response.extend((key.len() as u32).to_le_bytes());
            response.extend(key);
        }
    }
    vec![Action::Say(response)]
}

/// Answers for each key whether it stays, moves, or goes to both halves.
pub(super) fn find_owners(body: &[u8]) -> Vec<Action> {
    let mut input = Input(body);
    // The source is `partition` of `count`. After the split, it has the same number among twice as many partitions.
    let partition = input.number();
    let count = input.number();
    let mut response = Vec::new();
    for _ in 0..input.number() {
        let _kind = input.take(1);
        let key = input.bytes();
        if key.starts_with(b"bad") {
            return vec![Action::Fail(NO_OWNER)];
        }
        let side = if key.starts_with(b"both") {
            BOTH
        } else if partition_of(key, 2 * count) == partition {
            STAYS
        } else {
            MOVES
        };
        let is_follower = key.starts_with(b"follower");
        let flags = if is_follower { FOLLOWS_ROWS } else { 0 };
        // The four zeros are the length of the note, an optional field that this module leaves empty.
        response.extend([side, flags, 0, 0, 0, 0]);
        if is_follower {
            // The followed rows: their side, their number, and the key of the only one.
            response.push(side);
            response.extend(1_u32.to_le_bytes());
            response.extend((FOLLOWED_ROW.len() as u32).to_le_bytes());
            response.extend(FOLLOWED_ROW);
        }
    }
    vec![Action::Say(response)]
}

/// Writes the given keys into a half. A key that is deleted, or that belongs to the other half, is removed.
pub(super) fn adopt(body: &[u8]) -> Vec<Action> {
    let mut input = Input(body);
    let mut actions = Vec::new();
    for _ in 0..input.number() {
        let kind = input.take(1)[0];
        let key = input.bytes().to_vec();
        let value = input.bytes().to_vec();
        let _note = input.bytes();
        actions.push(Action::Burn(ADOPTION_FUEL));
        actions.push(if kind == PUT { Action::Put(key, value) } else { Action::Delete(key) });
    }
    actions
}
