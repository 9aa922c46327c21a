//! Carries out an operator's *correction*: the change of one row, or another attempt at a failed job
//! (specified in host/core/src/correction.rs).
//!
//! A correction writes through the collection, as the author's code would. So the indexes stay right, and the row is
//! stored in its newest version. A correction names the stored value that the operator has *seen*, and fails if the row
//! has a different one.
//!
//! The operator writes a key as text, which does not show its type: `17` can be a string or an integer of any width.
//! So the host sends each possible encoding of the text, a *meaning*, and this file chooses one.
//!
//! The compiler copies each generic function for each type of row. To keep modules small, most checks are not generic,
//! and work on bytes and JSON.

use quorate_layout::tables::split_version;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::dropped_fields::fields_of;
use crate::codec::{Codec, Malformed, Raw};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::functions::Payload;
use crate::ids;
use crate::module::Module;
use crate::split::placement;
use crate::store::corrected_sums;
use crate::store::jobs::job_records::Removal;
use crate::store::jobs::job_scheduler::{Delivery, JobScheduler};
use crate::store::migration::stored::key_types;
use crate::store::migration::stored_type::quoted;
use crate::store::sealed::Sealed as _;
use crate::store::table::index_entry::delete_entry;
use crate::store::table::row_versions::RowVersions;
use crate::store::table::{duplicates, leftovers};
use crate::store::{Collection, Item, Job, JobState, Jobs, Key, Map, Name, Set, Table, TypedJobs};

/// The response to a correction. Older libraries ignore the call, and respond with nothing.
const CONFIRMATION: &[u8] = b"corrected";
/// The value of [`KeyMeaning::types`] if the operator has given the key as raw bytes, which may have any types.
const ANY_TYPES: &str = "any";

/// The input of a correction.
#[derive(Debug)]
pub struct Correction<'a> {
    pub(crate) action: Action,
    pub(crate) collection: String,
    /// The key as the operator has written it, or the id of a job.
    pub(crate) key: String,
    /// The JSON of the new row, or of the changed fields.
    pub(crate) value: String,
    /// The stored value that the operator has seen. `None` if the operator has seen no row.
    pub(crate) seen: Option<&'a [u8]>,
    /// The partition key of a new row. It counts only if the collection declares no owner.
    pub(crate) partition_key: Option<String>,
    /// The possible encodings of `key`. The most likely one comes first.
    pub(crate) meanings: Vec<KeyMeaning<'a>>,
    /// The index entries of the seen row, if the host has looked them up. Entries of other rows may be among them.
    pub(crate) entries: Option<Vec<&'a [u8]>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Adds a row, or replaces its whole value.
    Set,
    /// Replaces some fields of a row.
    Patch,
    Delete,
    /// Gives a failed job one more attempt.
    Retry,
}

/// One way to encode the operator's text as a key, such as `17` as a `u32`.
#[derive(Debug)]
pub(crate) struct KeyMeaning<'a> {
    /// The types of the key's fields, as [`key_types`] names them.
    pub(crate) types: String,
    pub(crate) bytes: &'a [u8],
}

/// A collection that can carry out corrections, without its type parameters.
pub trait Correctable<M: Module> {
    /// Checks the correction, and writes the row or starts the job.
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()>;

    /// Returns `None` if the module forbids all corrections. Nothing refers to the code for corrections then, so the
    /// compiler leaves it out.
    fn if_allowed(&self) -> Option<&dyn Correctable<M>>
    where
        Self: Sized,
    {
        if M::ALLOWS_EDITS { Some(self) } else { None }
    }
}

/// Decodes a stored row, and encodes it again. This gives it the newest version, and the current names of its fields.
type Rewrite<'a> = &'a dyn Fn(&[u8]) -> Result<Vec<u8>>;

/// The rows of a table, map, set or item, without their types.
struct UntypedRows<'a> {
    name: Name,
    versions: RowVersions,
    /// Returns the types of the fields of an encoded key, or `None` if it is not a key of these rows.
    key_types: fn(&[u8]) -> Option<String>,
    rewrite: Rewrite<'a>,
}

/// A change of a row whose key and JSON are not decoded yet.
struct UntypedChange {
    stored_key: Vec<u8>,
    /// `None` deletes the row.
    json: Option<String>,
}

struct StoredRow {
    key: Vec<u8>,
    value: Vec<u8>,
}

/// A checked change of a row.
struct RowChange<V> {
    stored_key: Vec<u8>,
    /// `None` deletes the row.
    value: Option<V>,
}

/// Returns true if operators may correct a collection.
pub(crate) fn allows_edits<M: Module>(collection: &dyn Collection<M>) -> bool {
    collection.declaration().allows_edits && collection.correctable().is_some()
}

/// Passes a correction to its collection, and returns the response.
pub(crate) fn run<M: Module>(
    cx: &mut Context<'_, M>,
    correction: &Correction<'_>,
) -> Result<Vec<u8>> {
    let name = &correction.collection;
    let forbidden_by_author = || forbidden(format!("the module forbids corrections of {name}"));
    if !M::ALLOWS_EDITS {
        return Err(forbidden_by_author());
    }
    for collection in M::COLLECTIONS.iter().filter(|collection| collection.name() == name) {
        // A collection of another kind, such as a sequence, gets the error after the loop.
        let Some(correctable) = collection.correctable() else { continue };
        if !allows_edits(*collection) {
            return Err(forbidden_by_author());
        }
        let stored_name = collection.declaration().name;
        let old = find_row(cx, stored_name, correction);
        correctable.correct(cx, correction)?;
        if const { ids::follow_keys::<M>() } {
            if let Some(old) = old {
                corrected_sums::keep(cx, *collection, &old.key, Some(&old.value))?;
            } else if let Some(new) = find_row(cx, stored_name, correction) {
                corrected_sums::keep(cx, *collection, &new.key, None)?;
            }
        }
        return Ok(CONFIRMATION.to_vec());
    }
    Err(forbidden(format!("{name} is not a table, map, set, item or list of jobs of the module")))
}

impl<K: Key, V, C: Codec<V>, M: Module> Correctable<M> for Table<K, V, C> {
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()> {
        let RowChange { stored_key, value } = check_change(cx, &self.entries, correction)?;
        if correction.entries.is_some() || self.indexes.is_empty() {
            // If the new row is refused below, the host undoes this removal.
            self.remove_unread(cx, &stored_key, correction.entries.as_deref().unwrap_or_default())?;
            if value.is_none() {
                return Ok(());
            }
        }
        let key = self.entries.name().decode_key(&stored_key)?;
        let Some(value) = value else { return self.replace(cx, &key, None) };
        self.check_unique_for_operator(cx, &key, &value)?;
        self.replace(cx, &key, Some(&value))?;
        check_partition(cx, &stored_key, correction)
    }
}

impl<K: Key, V, C: Codec<V>> Table<K, V, C> {
    /// Removes a row without decoding it, and those of `entries` that point to it.
    fn remove_unread<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        stored_key: &[u8],
        entries: &[&[u8]],
    ) -> Result<()> {
        let row_key = self.entries.name().strip(stored_key).unwrap_or_default();
        for index in self.indexes {
            let name = Name(index.name());
            // Writes leave an index alone while its totals are being cleared.
            if index.totals_kind().is_some() && leftovers::is_clearing(cx.store(), name.0) {
                continue;
            }
            for entry in entries.iter().filter(|entry| index.row_key(entry) == Some(row_key)) {
                delete_entry(cx.store_mut().host, name, index.totals_kind(), entry);
                if index.is_staged()
                    && index.is_unique()
                    && let Some(note) = duplicates::note_key(&entry[..entry.len() - row_key.len()])
                {
                    duplicates::update_note(cx, &note)?;
                }
            }
        }
        cx.store_mut().delete(stored_key)
    }

    /// Fails if another row has the same field in a unique index, and names that row. The error of [`Table::insert`]
    /// does not name it, because clients see that error.
    fn check_unique_for_operator(&self, cx: &ReadContext<'_>, key: &K, value: &V) -> Result<()> {
        let name = self.entries.name();
        let stored_key = name.key(key);
        let row_key = name.strip(&stored_key).unwrap_or_default();
        for index in self.indexes {
            for entry in index.entries(row_key, value) {
                // `insert` reports any other problem of the entry.
                let Ok(Some(duplicate)) = entry.refused_duplicate(cx.store()) else { continue };
                let Some(other_key) = index.row_key(&duplicate) else { continue };
                let other_row = self.row_text(&[name.prefix().as_slice(), other_key].concat());
                let text = format!("the row {other_row} has the same field in {}", entry.index);
                return Err(Error::reserved(Error::NOT_UNIQUE, text));
            }
        }
        Ok(())
    }
}

impl<K: Key, V, C: Codec<V>, M: Module> Correctable<M> for Map<K, V, C> {
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()> {
        let RowChange { stored_key, value } = check_change(cx, self, correction)?;
        let Some(value) = value else { return cx.store_mut().delete(&stored_key) };
        self.put(cx, &stored_key, &value)?;
        check_partition(cx, &stored_key, correction)
    }
}

/// An item is stored like a map whose only key has no bytes.
impl<V, C: Codec<V>, M: Module> Correctable<M> for Item<V, C> {
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()> {
        Map::<(), V, C>::declared(self.declaration).correct(cx, correction)
    }
}

/// A set is stored like a map whose values have no bytes.
impl<K: Key, M: Module> Correctable<M> for Set<K> {
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()> {
        Map::<K, (), Raw>::declared(self.declaration()).correct(cx, correction)
    }
}

impl<J, M> Correctable<M> for Jobs<J>
where
    J: Serialize + DeserializeOwned,
    M: Module<Request: From<Job<J>>>,
{
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()> {
        correct_job(self.scheduler(cx), correction)
    }
}

impl<J: Payload, R: Payload, M: Module> Correctable<M> for TypedJobs<J, R> {
    fn correct(&self, cx: &mut Context<'_, M>, correction: &Correction<'_>) -> Result<()> {
        correct_job(self.scheduler(cx), correction)
    }
}

/// Checks a correction of one of these rows, and returns what to write.
fn check_change<K: Key, V, C: Codec<V>>(
    cx: &ReadContext<'_>,
    rows: &Map<K, V, C>,
    correction: &Correction<'_>,
) -> Result<RowChange<V>> {
    let untyped = UntypedRows {
        name: rows.name(),
        versions: rows.versions,
        key_types: key_types::<K>,
        rewrite: &|stored: &[u8]| C::encode(&rows.decode(stored)?),
    };
    let UntypedChange { stored_key, json } = check_untyped_change(cx, &untyped, correction)?;
    // The codec decodes the operator's JSON. A codec without support for JSON refuses it, so such rows can only be
    // deleted.
    let value = json.map(|json| C::__from_operator(&json)).transpose();
    let value = value.map_err(|malformed| Error::malformed_payload("value", &malformed))?;
    Ok(RowChange { stored_key, value })
}

/// Makes the checks that are the same for all types.
#[inline(never)]
fn check_untyped_change(
    cx: &ReadContext<'_>,
    rows: &UntypedRows<'_>,
    correction: &Correction<'_>,
) -> Result<UntypedChange> {
    let name = rows.name;
    if correction.action == Action::Retry {
        return Err(forbidden(format!("{} has no jobs", name.0)));
    }
    let row = find_row(cx, name, correction);
    check_unchanged(name, rows.versions, row.as_ref(), correction.seen)?;

    let stored_key = match &row {
        Some(row) => row.key.clone(),
        None if correction.action == Action::Set => new_key(name, correction, rows.key_types)?,
        None => return Err(name.no_row()),
    };
    let json = match (correction.action, &row) {
        (Action::Delete, _) => None,
        (Action::Patch, Some(row)) => {
            let old_json = (rows.rewrite)(&row.value)?;
            Some(patched(name, &old_json, &correction.value)?)
        }
        _ => Some(correction.value.clone()),
    };
    Ok(UntypedChange { stored_key, json })
}

/// Returns the row of the first meaning that has one, as `quorate data get` does.
fn find_row(cx: &ReadContext<'_>, name: Name, correction: &Correction<'_>) -> Option<StoredRow> {
    correction.meanings.iter().find_map(|meaning| {
        let key = [name.prefix().as_slice(), meaning.bytes].concat();
        // Reading fails only for a key that is too long, and no row has such a key.
        let value = cx.store().get(&key).ok()??;
        Some(StoredRow { key, value })
    })
}

/// Fails unless the row is as the operator has seen it. An upgrade in the background does not count as a change.
fn check_unchanged(
    name: Name,
    versions: RowVersions,
    row: Option<&StoredRow>,
    seen: Option<&[u8]>,
) -> Result<()> {
    // True if the stored row has a newer version than the seen one, and both are equal in the newest version.
    let is_upgrade_of = |stored: &[u8], seen: &[u8]| {
        split_version(seen).version < split_version(stored).version
            && versions.upgraded(name, seen).is_ok_and(|upgraded| {
                versions.upgraded(name, stored).is_ok_and(|current| current == upgraded)
            })
    };
    let problem = match (row, seen) {
        (None, None) => return Ok(()),
        (Some(row), Some(seen)) if row.value == seen || is_upgrade_of(&row.value, seen) => {
            return Ok(());
        }
        (Some(_), Some(_)) => "the row has changed since it was read",
        (Some(_), None) => "a row with this key exists already",
        (None, Some(_)) => "the row was deleted since it was read",
    };
    Err(Error::reserved(Error::VALUE_CHANGED, problem))
}

/// Returns the stored key for a new row: the first meaning that has the types of the collection's keys.
fn new_key(
    name: Name,
    correction: &Correction<'_>,
    types_of: fn(&[u8]) -> Option<String>,
) -> Result<Vec<u8>> {
    for meaning in &correction.meanings {
        let Some(types) = types_of(meaning.bytes) else { continue };
        if meaning.types == types || meaning.types == ANY_TYPES {
            return Ok([name.prefix().as_slice(), meaning.bytes].concat());
        }
    }
    let problem = match correction.key.as_str() {
        "" => format!("a row of {} needs a key", name.0),
        key => format!("`{key}` does not have the type of the keys of {}", name.0),
    };
    Err(Error::malformed_payload("key", &Malformed::new(problem)))
}

/// Fails unless the row that a correction has just written belongs to this partition. The host then undoes the write.
fn check_partition<M: Module>(
    cx: &Context<'_, M>,
    stored_key: &[u8],
    correction: &Correction<'_>,
) -> Result<()> {
    // `__MESSAGING` is set only if the module has partition keys, messages or outboxes. Each partition has its own value
    // of an item, whose stored key is just its name and a zero byte.
    let is_item = stored_key.len() == correction.collection.len() + 1;
    if const { M::__MESSAGING.is_none() } || is_item {
        return Ok(());
    }
    if correction.seen.is_some() {
        placement::check_changed_row::<M>(cx, stored_key)
    } else {
        placement::check_new_row::<M>(cx, stored_key, correction.partition_key.as_deref())
    }
}

/// Returns the JSON of a row in which the fields of `patch` replace the old ones. Numbers keep their digits.
fn patched(name: Name, row: &[u8], patch: &str) -> Result<String> {
    let refused = |problem: String| Error::malformed_payload("patch", &Malformed::new(problem));
    let mut fields = fields_of(row)
        .ok_or_else(|| refused(format!("this value of {} is not a JSON object", name.0)))?;
    let changes =
        fields_of(patch.as_bytes()).ok_or_else(|| refused("expected a JSON object".to_owned()))?;
    for (field, value) in &changes {
        fields.insert(field.clone(), *value);
    }
    let mut members = Vec::new();
    for (field, value) in &fields {
        members.push(format!("{}:{}", quoted(field), value.get()));
    }
    Ok(format!("{{{}}}", members.join(",")))
}

/// Gives a failed job one more attempt, or deletes it.
fn correct_job<J, M, D>(
    mut scheduler: JobScheduler<'_, '_, J, M, D>,
    correction: &Correction<'_>,
) -> Result<()>
where
    J: Serialize + DeserializeOwned,
    M: Module,
    D: Delivery<J, M>,
{
    let records = scheduler.records;
    let name = records.name.0;
    if !matches!(correction.action, Action::Retry | Action::Delete) {
        return Err(forbidden(format!("the jobs of {name} can only be retried or discarded")));
    }
    let no_job = || Error::reserved(Error::NO_ROW, format!("{name} has no job {}", correction.key));
    let id: u64 = correction.key.parse().map_err(|_| no_job())?;
    let job = records.job(scheduler.cx, id)?.ok_or_else(no_job)?;
    if job.state != JobState::Failed {
        let text = format!("job {id} has not failed, or is being tried again already");
        return Err(Error::reserved(Error::VALUE_CHANGED, text));
    }
    if correction.action == Action::Delete {
        return scheduler.delete(&job, Removal::Cancelled);
    }
    scheduler.retry_failed(job)
}

fn forbidden(text: String) -> Error {
    Error::reserved(Error::FORBIDDEN, text)
}
