//! Finds two mistakes with ids that only the rows show, because the schema does not say what an owner function returns.
//!
//! - A refund names the number of its order with `Owner::key` instead of `Owner::row`. It would go where the hash of
//!   that number leads, and the order to its customer.
//! - A payment follows the order with the same id, and a function names the payments with `id_of`. An order that is
//!   paid after the split would have no forward among the payments, so that function would miss its payment.

use quorate_layout::place::{key_hash, partition_of_hash};

use super::forwards::{Id, IdOf};
use super::no_owner;
use super::owner::{Origin, Owner};
use super::placement::has_id_of;
use crate::context::ReadContext;
use crate::error::Result;
use crate::host::KEY_BYTES_MAX;
use crate::module::Module;
use crate::store::division::{Division, Owned};

/// Two ids of each type, so that one of them differs from any given id.
const SAMPLE_IDS: [&str; 4] =
    ["1", "2", "00000000-0000-4000-8000-000000000001", "00000000-0000-4000-8000-000000000002"];

/// A collection whose keys are ids, or which a function names with `id_of`.
struct Keyed {
    rows: &'static dyn Owned,
    has_ids: bool,
    has_integers: bool,
    is_called: bool,
}

pub(super) struct MistakenIds {
    /// The number of partitions after the split.
    count: u32,
    collections: Vec<Keyed>,
    /// True if a function says `id_of = none`. An owner that equals an id may then be such a key, like a customer number.
    has_plain_keys: bool,
    /// True if a function has the user as its partition key. Any string may then be a user.
    has_user_keys: bool,
}

impl MistakenIds {
    pub(super) fn new<M: Module>(count: u32) -> Self {
        let mut collections = Vec::new();
        for collection in M::COLLECTIONS {
            let Division::Rows(rows) = collection.division() else { continue };
            let has_ids = rows.id_type().is_some();
            let is_called = has_id_of::<M>(IdOf::Collection(rows.declaration().name()));
            if has_ids || is_called {
                let has_integers = rows.partition_key_type() == Some("integer");
                collections.push(Keyed { rows, has_ids, has_integers, is_called });
            }
        }
        let has_user_keys = M::__DEFINITION.is_some_and(|definition| {
            definition.commands.iter().chain(definition.queries).any(|call| call.is_keyed_by_user)
        });
        Self { count, collections, has_plain_keys: has_id_of::<M>(IdOf::Nothing), has_user_keys }
    }

    /// Fails if `owner` is the id of a row that goes to the other half, and no call has it as an ordinary partition
    /// key. For the owner of a row, `collection` is the name of that row's collection.
    pub(super) fn check_owner<M: Module>(
        &self,
        cx: &ReadContext<'_>,
        owner: &Owner,
        collection: Option<&str>,
    ) -> Result<()> {
        let Some((text, is_integer)) = owner.named_key() else { return Ok(()) };
        if self.has_plain_keys || (self.has_user_keys && !is_integer) {
            return Ok(());
        }
        let partition = partition_of_hash(key_hash(text), self.count);
        let mut separated = Vec::new();
        for keyed in self.collections.iter().filter(|keyed| keyed.has_integers == is_integer) {
            if !keyed.has_ids {
                // Calls for this collection go by the hash of the key, as the entry does.
                return Ok(());
            }
            let key = keyed.rows.stored_key_of(text).filter(|key| key.len() <= KEY_BYTES_MAX);
            let Some(key) = key else { continue };
            let trail = Owner::of_stored_key(key).follow::<M>(cx)?;
            let Some(hash) = trail.hash.filter(|_| trail.origin == Origin::Row) else { continue };
            let name = keyed.rows.declaration().name();
            let is_beside_entry = partition_of_hash(hash, self.count) == partition;
            if is_beside_entry && keyed.is_called {
                return Ok(());
            }
            if !is_beside_entry && collection != Some(name) {
                separated.push(name);
            }
        }
        if separated.is_empty() {
            return Ok(());
        }
        let names = separated.join(" or ");
        Err(no_owner(format!(
            "its owner {text} is an id of {names}, whose row goes to the other partition: return `Owner::row`, or, if the owner is no id, give a function with such a key `id_of = none`"
        )))
    }

    /// Fails if a function names `rows` with `id_of`, although they follow other rows with the same ids.
    pub(super) fn check_row<M: Module>(
        &self,
        rows: &dyn Owned,
        key: &[u8],
        value: &[u8],
        owner: &Owner,
    ) -> Result<()> {
        let name = rows.declaration().name();
        let is_called = |keyed: &Keyed| keyed.is_called && keyed.rows.declaration().name() == name;
        if !self.collections.iter().any(is_called) {
            return Ok(());
        }
        let Some(followed) = followed_by_same_id::<M>(rows, key, owner) else { return Ok(()) };
        // Invoice 7 may belong to order 7 by chance. It does not if its owner changes with its id.
        let mut samples = SAMPLE_IDS.iter().filter_map(|id| rows.stored_key_of(id));
        let Some(other_key) = samples.find(|sample| sample != key) else { return Ok(()) };
        if followed_by_same_id::<M>(rows, &other_key, &rows.owner(&other_key, value)?).is_none() {
            return Ok(());
        }
        Err(no_owner(format!(
            "it has the id of the row of {followed} that it follows, so calls would miss such rows that are added later: name {followed} instead of {name} with `id_of`, and deploy with `--break-clients`"
        )))
    }
}

/// Returns the collection of the row that `owner` follows, if that row has the same id as the one under `key`.
fn followed_by_same_id<M: Module>(
    rows: &dyn Owned,
    key: &[u8],
    owner: &Owner,
) -> Option<&'static str> {
    let (followed, followed_key) = owner.followed_row::<M>()?;
    let is_same = Id::of_row(followed, followed_key)?.hash == Id::of_row(rows, key)?.hash;
    is_same.then(|| followed.declaration().name())
}
