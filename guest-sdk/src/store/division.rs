//! Lets a split divide the collections into two halves, without knowing their types (`split.rs`). An author declares
//! how to divide each collection with the methods in `owners.rs`.
//!
//! For example, a table of accounts is divided by customer. The split asks three things for each account:
//!
//! - Who is its *owner*? The answer leads to a partition key, here the customer, whose hash decides the half.
//! - Which *amount* does it add to a *summed item*, such as the total of all balances? Each half gets its own sum.
//! - How does a half *adopt* it? The half stores the row, and all that derives from it, such as index entries.
//!
//! Each `key` in this file is a stored key, which begins with the collection's name. Each `value` is a stored value.

use std::fmt::Debug;

use quorate_layout::jobs::{KEY, RESULT, WAITING};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, Json, Malformed, to_json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::ids;
use crate::isolation::isolated;
use crate::module::Module;
use crate::split::{Owner, cannot_split};
use crate::store::jobs::job_records::Removal;
use crate::store::sealed::Sealed;
use crate::store::table::index_entry::EntryChanges;
use crate::store::table::table_record;
use crate::store::{Job, JobState, Jobs, Key, Map, Name, Set, Store, Table, Timers};
use crate::wire::{self, Reader};

/// The author's declaration of what a split does with a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    Undeclared,
    /// The key of each entry begins with its partition key.
    ByKey,
    /// The author's function, from `owned_by`, returns the owner of each entry.
    ByFunction,
    /// Both halves get a copy.
    Shared,
    /// Only the half that stays in the old cluster gets the entries.
    Stays,
    /// For an item: each half gets the sum of the amounts of its own rows.
    Summed,
}

/// The kind of a collection, as far as a split cares.
#[derive(Debug)]
pub enum Division<'a, M: Module> {
    /// No half needs the entries: they end with their sessions, or are messages that are delivered first.
    Skipped,
    Sequence,
    Item,
    /// A map, set or table.
    Rows(&'a dyn OwnedRows<M>),
    Jobs(&'a dyn OwnedJobs<M>),
    Timers(&'a dyn Owned),
}

/// These constructors return `Skipped` if the module cannot be split, so that the linker drops the code for splits. A
/// module can be split if it has partitions and the feature `strict-keys`, which `ids::follow_keys` tests.
impl<'a, M: Module> Division<'a, M> {
    pub(super) fn of_rows(rows: &'a impl OwnedRows<M>) -> Self {
        if const { ids::follow_keys::<M>() } { Self::Rows(rows) } else { Self::Skipped }
    }

    pub(super) fn of_jobs(jobs: &'a impl OwnedJobs<M>) -> Self {
        if const { ids::follow_keys::<M>() } { Self::Jobs(jobs) } else { Self::Skipped }
    }

    pub(super) fn of_timers(timers: &'a impl Owned) -> Self {
        if const { ids::follow_keys::<M>() } { Self::Timers(timers) } else { Self::Skipped }
    }
}

/// Rows or timers, each of which has a key and an owner.
pub trait Owned: Sealed + Debug {
    /// Returns the type with which the keys begin, if it is `string`, `integer` or `uuid`.
    fn partition_key_type(&self) -> Option<&'static str>;

    /// Returns the first part of a key as the text of a partition key, if it has one of these types.
    fn partition_key(&self, key: &[u8]) -> Option<String>;

    /// For a map or table: returns the stored key that consists of this partition key, if it has the right type.
    fn stored_key_of(&self, text: &str) -> Option<Vec<u8>> {
        let _ = text;
        None
    }

    /// Calls the function of `owned_by`, if there is one.
    fn call_owner(&self, key: &[u8], value: &[u8]) -> Result<Option<Owner>>;

    /// Returns the type of the keys (`string`, `integer` or `uuid`) if they are *ids*: keys with a single part, which
    /// does not decide the partition of the row.
    ///
    /// For example, order 7 goes to the half of its customer, but a call that names only the 7 may reach the other
    /// half. The split then stores a pointer from 7 to the customer (`split/forwards.rs`).
    fn id_type(&self) -> Option<&'static str> {
        None
    }

    /// Returns true for rows whose keys a sequence could give out.
    fn has_numbered_rows(&self) -> bool {
        false
    }

    /// Returns true for a table that declares [`Table::numbered`].
    fn is_numbered(&self) -> bool {
        false
    }

    fn is_timers(&self) -> bool {
        false
    }

    /// Returns the owner of a row or timer, under the rule `ByKey` or `ByFunction`.
    fn owner(&self, key: &[u8], value: &[u8]) -> Result<Owner> {
        if self.declaration().rule == Rule::ByKey {
            let text = self.partition_key(key).ok_or_else(|| wrong_key(self.declaration().name))?;
            return Ok(Owner::of_text(text));
        }
        self.call_owner(key, value)?.ok_or_else(|| cannot_split("it has no owner"))
    }
}

/// What a row adds to a summed item.
#[derive(Debug)]
pub struct Amount {
    pub(crate) item: &'static str,
    pub(crate) value: i128,
}

/// A map, set or table.
pub trait OwnedRows<M: Module>: Owned {
    /// Returns the names of the items to which the rows add.
    fn summed_items(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Returns what a row adds to each summed item.
    fn amounts(&self, key: &[u8], value: &[u8]) -> Result<Vec<Amount>> {
        let _ = (key, value);
        Ok(Vec::new())
    }

    /// Stores a row in a half, or removes the row if `new` is `None`. The bytes of `new` are stored unchanged. `old` is
    /// the value that the half has so far. Only a table needs it, to remove the old index entries.
    fn adopt(
        &self,
        cx: &mut Context<'_, M>,
        key: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<()> {
        let _ = old;
        write(cx, key, new)
    }
}

/// `Jobs` or `TypedJobs`. They store a record for each job, one record with counters (the *totals*), and records for
/// bookkeeping, such as the list of workers (`job_records.rs`).
pub trait OwnedJobs<M: Module>: Sealed + Debug {
    /// Returns the prefixes of the records that a split skips, which are all except the jobs and their totals.
    fn skipped_prefixes(&self) -> Vec<Vec<u8>>;

    /// Returns true for the key of the collection's counters, and false for the key of a job.
    fn is_key_of_totals(&self, key: &[u8]) -> bool;

    /// Calls the function of `owned_by`.
    fn owner(&self, value: &[u8]) -> Result<Owner>;

    /// Encodes the records that travel with a job: its idempotency key, and a result that waits for the module. The
    /// host passes this *note* to `adopt_job`.
    fn note(&self, cx: &ReadContext<'_>, key: &[u8]) -> Result<Vec<u8>>;

    /// Replaces or removes a job.
    fn adopt_job(
        &self,
        cx: &mut Context<'_, M>,
        key: &[u8],
        value: Option<&[u8]>,
        note: &[u8],
    ) -> Result<()>;

    /// Copies the counters that a half cannot compute from its own jobs: the number of submitted jobs and, if it is the
    /// staying half, the number of finished ones.
    fn adopt_totals(&self, cx: &mut Context<'_, M>, value: &[u8], is_staying: bool) -> Result<()>;
}

/// A [`Map`] or a [`Table`]. Other data can name one of its rows as its owner, and then goes to the same half.
pub trait HasRows<K>: Sealed {
    #[doc(hidden)]
    fn stored_key(&self, key: &K) -> Vec<u8>;
}

/// Returns true if a table is converting its rows, or filling an index.
pub(crate) fn has_background_work(store: Store<'_>, table: &'static str) -> Result<bool> {
    Ok(table_record::read(store, Name(table))?.is_some_and(|record| record.has_work()))
}

impl<K: Key, V, C: Codec<V>> Owned for Map<K, V, C> {
    fn partition_key_type(&self) -> Option<&'static str> {
        partition_key_type::<K>()
    }

    fn partition_key(&self, key: &[u8]) -> Option<String> {
        ids::partition_key_in::<K>(without_name(key))
    }

    fn call_owner(&self, key: &[u8], value: &[u8]) -> Result<Option<Owner>> {
        let Some(owner) = self.owner else { return Ok(None) };
        let key = self.name().decode_key::<K>(key)?;
        let row = self.decode(value)?;
        Ok(Some(isolated(|| owner(&key, &row))))
    }

    fn stored_key_of(&self, text: &str) -> Option<Vec<u8>> {
        Some([self.name().prefix(), ids::encode_partition_key::<K>(text)?].concat())
    }

    fn id_type(&self) -> Option<&'static str> {
        // A key with several parts cannot be the partition key of a call.
        let has_ids = self.declaration.rule == Rule::ByFunction && K::__types().len() == 1;
        if has_ids { partition_key_type::<K>() } else { None }
    }

    fn has_numbered_rows(&self) -> bool {
        is_number::<K>()
    }
}

impl<K: Key, V, C: Codec<V>> Map<K, V, C> {
    fn names_of_sums(&self) -> Vec<&'static str> {
        self.sums.iter().flatten().map(|sum| sum.item).collect()
    }

    fn amounts_of(&self, key: &[u8], value: &[u8]) -> Result<Vec<Amount>> {
        if self.sums.iter().all(Option::is_none) {
            return Ok(Vec::new());
        }
        let key = self.name().decode_key::<K>(key)?;
        let row = self.decode(value)?;
        let amounts = self.sums.iter().flatten().map(|sum| {
            let value = isolated(|| (sum.amount)(&key, &row));
            Amount { item: sum.item, value }
        });
        Ok(amounts.collect())
    }
}

impl<K: Key, V, C: Codec<V>, M: Module> OwnedRows<M> for Map<K, V, C> {
    fn summed_items(&self) -> Vec<&'static str> {
        self.names_of_sums()
    }

    fn amounts(&self, key: &[u8], value: &[u8]) -> Result<Vec<Amount>> {
        self.amounts_of(key, value)
    }
}

impl<K: Key, V, C> HasRows<K> for Map<K, V, C> {
    fn stored_key(&self, key: &K) -> Vec<u8> {
        self.name().key(key)
    }
}

impl<K: Key, V, C: Codec<V>> Owned for Table<K, V, C> {
    fn partition_key_type(&self) -> Option<&'static str> {
        self.entries.partition_key_type()
    }

    fn partition_key(&self, key: &[u8]) -> Option<String> {
        self.entries.partition_key(key)
    }

    fn call_owner(&self, key: &[u8], value: &[u8]) -> Result<Option<Owner>> {
        self.entries.call_owner(key, value)
    }

    fn stored_key_of(&self, text: &str) -> Option<Vec<u8>> {
        self.entries.stored_key_of(text)
    }

    fn id_type(&self) -> Option<&'static str> {
        self.entries.id_type()
    }

    fn is_numbered(&self) -> bool {
        self.is_numbered
    }

    fn has_numbered_rows(&self) -> bool {
        is_number::<K>()
    }
}

impl<K: Key, V, C: Codec<V>, M: Module> OwnedRows<M> for Table<K, V, C> {
    fn summed_items(&self) -> Vec<&'static str> {
        self.entries.names_of_sums()
    }

    fn amounts(&self, key: &[u8], value: &[u8]) -> Result<Vec<Amount>> {
        self.entries.amounts_of(key, value)
    }

    fn adopt(
        &self,
        cx: &mut Context<'_, M>,
        key: &[u8],
        old: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<()> {
        let old_row = old.map(|value| self.entries.decode(value)).transpose()?;
        let new_row = new.map(|value| self.entries.decode(value)).transpose()?;
        let row_key = without_name(key);
        // Rows arrive in any order, so two of them can share a unique field for a while. The indexes must accept that.
        let mut changes = EntryChanges::unchecked();
        for index in self.indexes {
            changes.add(cx.store(), *index, row_key, old_row.as_ref(), new_row.as_ref())?;
        }
        write(cx, key, new)?;
        changes.apply(cx)
    }
}

impl<K: Key, V, C> HasRows<K> for Table<K, V, C> {
    fn stored_key(&self, key: &K) -> Vec<u8> {
        self.entries.stored_key(key)
    }
}

impl<K: Key> Owned for Set<K> {
    fn has_numbered_rows(&self) -> bool {
        is_number::<K>()
    }

    fn partition_key_type(&self) -> Option<&'static str> {
        partition_key_type::<K>()
    }

    fn partition_key(&self, key: &[u8]) -> Option<String> {
        ids::partition_key_in::<K>(without_name(key))
    }

    fn call_owner(&self, key: &[u8], _: &[u8]) -> Result<Option<Owner>> {
        let Some(owner) = self.owner else { return Ok(None) };
        let key = self.map.name().decode_key::<K>(key)?;
        Ok(Some(isolated(|| owner(&key))))
    }
}

impl<K: Key, M: Module> OwnedRows<M> for Set<K> {}

impl<K: Key> Owned for Timers<K> {
    fn is_timers(&self) -> bool {
        true
    }

    fn partition_key_type(&self) -> Option<&'static str> {
        partition_key_type::<K>()
    }

    fn partition_key(&self, key: &[u8]) -> Option<String> {
        ids::partition_key_in::<K>(without_name(key))
    }

    fn call_owner(&self, key: &[u8], _: &[u8]) -> Result<Option<Owner>> {
        if self.owner.is_none() {
            return Ok(None);
        }
        // The collection may have been renamed since the timer was set, so skip the name without checking it.
        let key = K::decode(&mut without_name(key));
        Ok(self.owner_of(&key.ok_or_else(|| wrong_key(self.declaration.name))?))
    }
}

/// The kinds of records in the note of a job: its idempotency key, and its result.
const NOTED_KINDS: [u8; 2] = [KEY, RESULT];

impl<J> Jobs<J> {
    fn id_in(&self, key: &[u8]) -> Result<u64> {
        let (_kind, id) = self.records.name.decode_key::<(u8, u64)>(key)?;
        Ok(id)
    }
}

impl<J: Serialize + DeserializeOwned, M: Module> OwnedJobs<M> for Jobs<J> {
    fn skipped_prefixes(&self) -> Vec<Vec<u8>> {
        // After the name, each key has a byte for its kind of record. This range has all kinds except the job itself.
        (WAITING..=RESULT).map(|kind| self.records.name.key(&kind)).collect()
    }

    fn is_key_of_totals(&self, key: &[u8]) -> bool {
        without_name(key).is_empty()
    }

    fn owner(&self, value: &[u8]) -> Result<Owner> {
        let owner = self.owner.ok_or_else(|| cannot_split("it has no owner"))?;
        let job = self.records.name.decode_value::<Job<J>, Json>(value)?;
        Ok(isolated(|| owner(&job.payload)))
    }

    fn note(&self, cx: &ReadContext<'_>, key: &[u8]) -> Result<Vec<u8>> {
        let id = self.id_in(key)?;
        let mut note = Vec::new();
        for kind in NOTED_KINDS {
            // Neither record can be empty, so empty bytes stand for a missing record.
            let record = cx.store().get(&self.records.name.key(&(kind, id)))?;
            wire::push_bytes(&mut note, &record.unwrap_or_default());
        }
        Ok(note)
    }

    fn adopt_job(
        &self,
        cx: &mut Context<'_, M>,
        key: &[u8],
        value: Option<&[u8]>,
        note: &[u8],
    ) -> Result<()> {
        let name = self.records.name;
        let id = self.id_in(key)?;
        // An earlier step may have brought this job already. Remove it, without counting it as finished.
        if let Some(old) = self.records.job(cx, id)? {
            self.records.delete(cx, &old, Removal::Cancelled)?;
        }
        let Some(value) = value else { return Ok(()) };

        let mut job = name.decode_value::<Job<J>, Json>(value)?;
        if job.state == JobState::Running {
            // The split ends all sessions, so no half will have this worker. The job must wait for a new one.
            job.state = JobState::Waiting;
            job.worker = None;
            self.records.adopt(cx, &job, &to_json(&job)?)?;
        } else {
            self.records.adopt(cx, &job, value)?;
        }
        let mut reader = Reader::new(note);
        for kind in NOTED_KINDS {
            // Skip empty bytes, which stand for a missing record.
            if let Some(record @ [_, ..]) = reader.bytes() {
                cx.store_mut().put(&name.key(&(kind, id)), record)?;
            }
        }
        Ok(())
    }

    fn adopt_totals(&self, cx: &mut Context<'_, M>, value: &[u8], is_staying: bool) -> Result<()> {
        self.records.adopt_totals(cx, value, is_staying)
    }
}

fn write<M: Module>(cx: &mut Context<'_, M>, key: &[u8], value: Option<&[u8]>) -> Result<()> {
    match value {
        Some(value) => cx.store_mut().put(key, value),
        None => cx.store_mut().delete(key),
    }
}

/// Returns what follows the name and its zero byte.
fn without_name(key: &[u8]) -> &[u8] {
    key.splitn(2, |byte| *byte == 0).nth(1).unwrap_or_default()
}

fn wrong_key(name: Name) -> Error {
    Error::malformed_state(name.0, &Malformed::new("a key of another type"))
}

fn is_number<K: Key>() -> bool {
    K::__types().len() == 1 && partition_key_type::<K>() == Some("integer")
}

/// Returns the type of the first part of a key, as the schema names it, if that part can be a partition key.
fn partition_key_type<K: Key>() -> Option<&'static str> {
    match K::__types().first()?.as_str() {
        "string" => Some("string"),
        #[cfg(feature = "uuid")]
        "uuid" => Some("uuid"),
        "u8" | "u16" | "u32" | "u64" | "u128" => Some("integer"),
        "i8" | "i16" | "i32" | "i64" | "i128" => Some("integer"),
        _ => None,
    }
}
