//! Finds the partition key that decides where a split puts an *entry*: a row, a timer or a job.
//!
//! The module's author gives each entry an [`Owner`]. That is either a partition key, or a row that the entry
//! *follows*. For example, a reminder follows its order, and the order names its customer as the partition key.

use quorate_layout::key::collection_in;
use quorate_layout::place::key_hash;
use serde::Serialize;

use super::cannot_split;
use super::forwards::Id;
use super::parts::Part;
use crate::context::ReadContext;
use crate::error::Result;
use crate::isolation::Kept;
use crate::module::Module;
use crate::place;
use crate::store::division::{HasRows, OwnedRows, Rule};
use crate::wire::Reader;

/// Maximum number of rows between an entry and its partition key.
const FOLLOWED_ROWS_MAX: usize = 4;

/// Says to which partition a row, a timer or a job goes when its service is split.
///
/// ```
/// # use quorate_guest::prelude::*;
/// use quorate_guest::Owner;
///
/// #[derive(Serialize, Deserialize)]
/// struct Order {
///     customer: String,
/// }
///
/// const ORDERS: Map<u64, Order> =
///     Map::new("orders").owned_by(|_, order: &Order| Owner::key(&order.customer));
/// const REMINDERS: Timers<u64> =
///     Timers::new("reminders").owned_by(|order| Owner::row(&ORDERS, order));
/// ```
#[derive(Debug)]
pub struct Owner(Target);

#[derive(Debug)]
enum Target {
    /// The text of a partition key. `Owner::key` cannot fail, so an error waits here until the split uses the owner.
    Key { text: Result<String>, may_be_id: bool },
    /// The stored key of a row.
    Row(Vec<u8>),
}

impl Owner {
    /// The data belongs to this partition key: a string, an integer or a UUID. Any other type fails the split.
    ///
    /// A split also fails if the key equals the id of a row that goes to another partition. Use [`Owner::row`] if it
    /// is that id, and otherwise [`Owner::plain_key`].
    pub fn key(key: impl Serialize) -> Self {
        Self(Target::Key { text: place::key_text(&key), may_be_id: true })
    }

    /// As [`Owner::key`], and declares that the key is not the id of a row, even if it equals one. For example,
    /// customer 7 has nothing to do with order 7.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// use quorate_guest::Owner;
    ///
    /// /// The customer number of each order.
    /// const ORDERS: Map<u64, u32> =
    ///     Map::new("orders").owned_by(|_, customer: &u32| Owner::plain_key(customer));
    /// ```
    pub fn plain_key(key: impl Serialize) -> Self {
        Self(Target::Key { text: place::key_text(&key), may_be_id: false })
    }

    /// The data goes with this row of a [`Map`](crate::Map) or [`Table`](crate::Table), which may follow another row
    /// in turn, through at most four rows.
    ///
    /// If the row does not exist, the row's key serves as the partition key. If a command creates the row during the
    /// split, and the new row belongs to the other partition, the split is undone. You can then run it again.
    pub fn row<K>(rows: &impl HasRows<K>, key: &K) -> Self {
        Self(Target::Row(rows.stored_key(key)))
    }

    pub(crate) fn of_text(key: String) -> Self {
        Self(Target::Key { text: Ok(key), may_be_id: false })
    }

    pub(super) fn of_stored_key(key: Vec<u8>) -> Self {
        Self(Target::Row(key))
    }

    /// Returns the text of the partition key that was given to [`Owner::key`].
    pub(super) fn possible_id(&self) -> Option<&str> {
        let Target::Key { text: Ok(text), may_be_id: true } = &self.0 else { return None };
        Some(text)
    }

    /// Returns the collection and the stored key of the row that was given to [`Owner::row`].
    pub(super) fn followed_row<M: Module>(&self) -> Option<(&'static dyn OwnedRows<M>, &[u8])> {
        let Target::Row(key) = &self.0 else { return None };
        Some((followed_rows::<M>(key).ok()?, key))
    }

    /// Follows rows until one names a partition key, or is missing.
    pub(crate) fn follow<M: Module>(self, cx: &ReadContext<'_>) -> Result<Trail> {
        let mut target = self.0;
        let mut origin = Origin::Key;
        let mut ids = Vec::new();
        let mut row_keys = Vec::new();
        for _ in 0..=FOLLOWED_ROWS_MAX {
            let key = match target {
                Target::Key { text, .. } => {
                    return Ok(Trail { hash: Some(key_hash(&text?)), origin, ids, row_keys });
                }
                Target::Row(key) => key,
            };
            let rows = followed_rows::<M>(&key)?;
            ids.extend(Id::of_row(rows, &key));
            row_keys.push(key.clone());
            let Some(value) = cx.store().get(&key)? else {
                let hash = rows.partition_key(&key).as_deref().map(key_hash);
                return Ok(Trail { hash, origin: Origin::MissingRow, ids, row_keys });
            };
            target = rows.owner(&key, &value)?.0;
            origin = Origin::Row;
        }
        Err(cannot_split(format!("its owner leads through more than {FOLLOWED_ROWS_MAX} rows")))
    }
}

impl Kept for Owner {
    fn pack(&self, out: &mut Vec<u8>) {
        let is_row = matches!(self.0, Target::Row(_));
        is_row.pack(out);
        match &self.0 {
            Target::Row(key) => key.pack(out),
            Target::Key { text, may_be_id } => {
                text.pack(out);
                may_be_id.pack(out);
            }
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        let is_row = bool::unpack(reader)?;
        Some(Self(if is_row {
            Target::Row(Kept::unpack(reader)?)
        } else {
            Target::Key { text: Kept::unpack(reader)?, may_be_id: Kept::unpack(reader)? }
        }))
    }
}

/// The source of the partition key that decides where an entry goes. `note.rs` encodes it with these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The entry names its partition key itself.
    Key = 1,
    /// A row that the entry follows names the partition key.
    Row = 2,
    /// The entry follows a row that does not exist, so the hash is that of the row's key.
    MissingRow = 3,
}

/// The result of following an owner.
pub(crate) struct Trail {
    /// The hash of the partition key. `None` if a followed row is missing, and its key cannot be a partition key.
    pub(crate) hash: Option<u32>,
    pub(super) origin: Origin,
    /// The ids of the followed rows, such as the id of an order. A call may have such an id as its partition key, and
    /// must still reach the entry after the split (`forwards.rs`).
    pub(super) ids: Vec<Id>,
    /// The stored keys of the followed rows, including a missing one.
    pub(super) row_keys: Vec<Vec<u8>>,
}

/// Returns the collection of the row with this stored key. Fails unless its rows have owners.
fn followed_rows<M: Module>(key: &[u8]) -> Result<&'static dyn OwnedRows<M>> {
    if let Ok(Part::Rows(rows)) = Part::<M>::of(key)
        && matches!(rows.declaration().rule, Rule::ByKey | Rule::ByFunction)
    {
        return Ok(rows);
    }
    let name = collection_in(key).escape_ascii();
    Err(cannot_split(format!("it follows a row of {name}, whose rows have no owner")))
}
