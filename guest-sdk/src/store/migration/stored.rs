//! Tells the host how this module reads stored data (specified in host/upgrade/src/description.rs).
//!
//! Before a deployment, the host asks the active and the new module the same three questions. It
//! compares the answers, to find data that the new module would lose or misread:
//!
//! - [`describe`]: which collections are there, and with which types?
//! - [`rewrite_values`]: what becomes of these values if they are decoded and encoded again?
//! - [`show_key`]: what are the types and values of this key's fields?
//!
//! The admin API also uses the first answer, to show the collections to operators.
//!
//! To learn the fields of a key, this file decodes the key, while each basic type reports itself through [`key_field`].

use std::cell::{Cell, RefCell};
use std::fmt::Debug;

use quorate_layout::tables::with_version;

use crate::codec::{Codec, Raw};
use crate::module::Module;
use crate::split::placement::called_by_id;
use crate::state_versions::StateVersions;
use crate::store::correction::allows_edits;
use crate::store::migration::stored_type::quoted;
use crate::store::table::row_versions::RowVersions;
use crate::store::{Key, Name, TableIndex};

/// The length that stands for an unreadable value in the response of [`rewrite_values`].
const UNREADABLE: u32 = u32::MAX;

/// A decoded field of a key.
struct KeyField {
    /// The name of its type, such as `u32`.
    kind: &'static str,
    text: String,
}

thread_local! {
    /// True while [`fields_of`] decodes a key.
    static IS_RECORDING: Cell<bool> = const { Cell::new(false) };
    /// The fields of that key. [`Key::decode`] has no parameter through which it could report them.
    static KEY_FIELDS: RefCell<Vec<KeyField>> = const { RefCell::new(Vec::new()) };
}

/// Describes one collection, index, or named set of timers. Function pointers stand in for its key and value types, so
/// that the descriptions of all collections fit into one list.
#[derive(Debug, Clone, Copy)]
pub struct Stored {
    name: &'static str,
    /// The kind in the description, such as `map` or `timers`.
    kind: &'static str,
    /// Some collections, such as jobs, store bookkeeping entries beside their rows. The stored key of a row then has
    /// this byte between the collection's name and the row's key.
    row_marker: Option<u8>,
    /// Returns the fields of an encoded key, or `None` if it has a different type.
    decode_key: fn(&[u8]) -> Option<Vec<KeyField>>,
    /// Returns the declared types of a key's fields. For an index, the key is the value by which it finds a row.
    key_types: fn() -> Vec<String>,
    /// Only an index has this.
    index: Option<IndexOptions>,
    /// Returns the name of the codec and the description of the type. `None` for raw bytes.
    describe_value: fn() -> Option<(&'static str, String)>,
    /// Returns the JSON that says which strings of a value are dates, for example.
    formats: fn() -> String,
    /// Decodes a value, and encodes it again.
    rewrite: fn(&[u8]) -> Option<Vec<u8>>,
    /// The versions that a stored row can have, and the upgrades between them.
    versions: RowVersions,
    /// True for jobs that an operator may not try again.
    forbids_retries: bool,
}

#[derive(Debug, Clone, Copy)]
struct IndexOptions {
    table: &'static str,
    is_unique: bool,
    /// True if the index is filled in the background after a deployment.
    is_staged: bool,
}

impl IndexOptions {
    /// Returns the field of the description, with a comma before it.
    fn describe(self) -> String {
        let Self { is_unique, is_staged, .. } = self;
        let table = quoted(self.table);
        format!(r#","index":{{"table":{table},"unique":{is_unique},"staged":{is_staged}}}"#)
    }
}

impl Stored {
    pub(in crate::store) fn new<K: Key, V, C: Codec<V>>(
        name: &'static str,
        kind: &'static str,
    ) -> Self {
        let rewrite = |bytes: &[u8]| {
            let value = C::__decode_stored(bytes.into()).ok()?;
            C::encode(&value).ok()
        };
        Self {
            name,
            kind,
            row_marker: None,
            decode_key: fields_of::<K>,
            key_types: K::__types,
            index: None,
            describe_value: C::__describe,
            formats: C::__formats,
            rewrite,
            versions: RowVersions::PLAIN,
            forbids_retries: false,
        }
    }

    /// As [`Stored::new`], for a collection without values.
    pub(in crate::store) fn of_keys<K: Key>(name: &'static str, kind: &'static str) -> Self {
        Self::new::<K, (), Raw>(name, kind)
    }

    pub(in crate::store) fn of_index<K, V>(
        table: &'static str,
        index: &dyn TableIndex<K, V>,
    ) -> Self {
        let options =
            IndexOptions { table, is_unique: index.is_unique(), is_staged: index.is_staged() };
        Self {
            key_types: index.field_types(),
            index: Some(options),
            ..Self::of_keys::<()>(index.name(), "index")
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    pub(crate) fn kind(&self) -> &'static str {
        self.kind
    }

    pub(crate) fn is_unique_index(&self) -> bool {
        self.index.is_some_and(|index| index.is_unique)
    }

    /// Returns true if this kind of collection stores entries, whose keys begin with its name.
    pub(in crate::store) fn has_entries(&self) -> bool {
        self.kind != "timers"
    }

    /// Returns true if this kind of collection sets timers, whose keys begin with its name.
    pub(in crate::store) fn has_timers(&self) -> bool {
        matches!(self.kind, "timers" | "jobs")
    }

    /// Says that the keys of the rows begin with this byte, and that all other entries are bookkeeping.
    pub(in crate::store) fn with_rows(self, first_byte: u8) -> Self {
        Self { row_marker: Some(first_byte), ..self }
    }

    pub(in crate::store) fn forbidding_retries(self, forbids_retries: bool) -> Self {
        Self { forbids_retries, ..self }
    }

    pub(in crate::store) fn with_versions(self, versions: RowVersions) -> Self {
        Self { versions, ..self }
    }

    /// Returns a value as this module would store it, in the newest version. Returns `None` if it cannot read the value.
    fn rewritten(&self, value: &[u8]) -> Option<Vec<u8>> {
        let upgraded = self.versions.upgraded(Name(self.name), value).ok()?;
        Some(with_version(self.versions.newest(), (self.rewrite)(&upgraded)?))
    }

    /// Returns the JSON of this collection in the description. `allows_edits` says whether operators may correct it.
    fn describe(&self, allows_edits: bool) -> String {
        let (codec, value) = (self.describe_value)().unwrap_or_else(|| ("raw", quoted("bytes")));
        let rows = self.row_marker.map(|byte| byte.to_string()).unwrap_or_default();
        let name = quoted(self.name);
        let kind = self.kind;
        let formats = (self.formats)();
        let versions = self.versions.describe();
        let key: Vec<_> = (self.key_types)().iter().map(|name| quoted(name)).collect();
        let key = key.join(",");
        let index = self.index.map(IndexOptions::describe).unwrap_or_default();
        let retries = if self.forbids_retries { r#","retries":false"# } else { "" };
        format!(
            r#"{{"name":{name},"kind":"{kind}","rows":[{rows}],"codec":"{codec}","key":[{key}],"edits":{allows_edits},"value":{value},"formats":{formats}{versions}{index}{retries}}}"#
        )
    }

    /// Returns the decoded key of a stored row, for a message.
    pub(crate) fn row_text(&self, stored: &[u8]) -> Option<String> {
        let key = Name(self.name).strip(stored)?.strip_prefix(self.row_marker.as_slice())?;
        let fields = (self.decode_key)(key)?;
        Some(joined(fields.iter().map(|field| field.text.as_str())))
    }
}

/// Runs `decode` for one field of a key. While [`fields_of`] runs, also records the field as one of
/// the type `kind`. An author's own key type thus shows the basic types that it is built from.
#[inline(always)]
pub(crate) fn key_field<T: Debug>(
    kind: &'static str,
    decode: impl FnOnce() -> Option<T>,
) -> Option<T> {
    #[cold]
    fn record<T: Debug>(kind: &'static str, decode: impl FnOnce() -> Option<T>) -> Option<T> {
        // Pause the recording, so that a timestamp is not also recorded as the `u64` in it.
        IS_RECORDING.set(false);
        let field = decode();
        IS_RECORDING.set(true);
        let text = format!("{:?}", field.as_ref()?);
        KEY_FIELDS.with_borrow_mut(|fields| fields.push(KeyField { kind, text }));
        field
    }
    if IS_RECORDING.get() { record(kind, decode) } else { decode() }
}

/// Decodes a key as a `K`, and returns its fields. Returns `None` if it is not a `K`.
fn fields_of<K: Key>(mut key: &[u8]) -> Option<Vec<KeyField>> {
    let escaped = key.escape_ascii().to_string();
    KEY_FIELDS.set(Vec::new());
    IS_RECORDING.set(true);
    let is_decoded = K::decode(&mut key).is_some() && key.is_empty();
    IS_RECORDING.set(false);
    let mut fields = KEY_FIELDS.take();
    if !is_decoded {
        return None;
    }
    if fields.is_empty() && !escaped.is_empty() {
        // The author's type has decoded the bytes without any basic type, so they count as one field. The host compares
        // the text in `kind` between two modules, so it must stay the same in all releases.
        fields.push(KeyField { kind: "an own type", text: escaped });
    }
    Some(fields)
}

/// Decodes a key for an operator's correction, and returns the types of its fields, such as `string,u32`. Returns
/// `None` if the key is not a `K`. A timestamp counts as a `u64`, because operators write it as one.
pub fn key_types<K: Key>(key: &[u8]) -> Option<String> {
    Some(types_for_operators(&fields_of::<K>(key)?))
}

#[inline(never)]
fn types_for_operators(fields: &[KeyField]) -> String {
    let kind = |field: &KeyField| if field.kind == "timestamp" { "u64" } else { field.kind };
    fields.iter().map(kind).collect::<Vec<_>>().join(",")
}

/// Shows several fields as a tuple, and a single one as it is.
fn joined<'a>(fields: impl Iterator<Item = &'a str>) -> String {
    match &fields.collect::<Vec<_>>()[..] {
        fields @ [_, _, ..] => format!("({})", fields.join(", ")),
        fields => fields.concat(),
    }
}

/// Returns the collections, indexes and timers of the module, in the order in which [`describe`] lists them.
pub(in crate::store) fn all<M: Module>() -> Vec<Stored> {
    let mut all = Vec::new();
    for collection in M::COLLECTIONS {
        all.extend(collection.stored());
    }
    all
}

/// Returns the JSON that describes all collections of the module.
pub(crate) fn describe<M: Module>() -> Vec<u8> {
    let mut collections = Vec::new();
    for collection in M::COLLECTIONS {
        for stored in collection.stored() {
            let is_index = stored.index.is_some();
            collections.push(stored.describe(!is_index && allows_edits::<M>(*collection)));
        }
    }
    let collections = collections.join(",");
    // The collections, timers and fields whose data the author allows a deployment to lose.
    let dropped: Vec<_> = M::DROPPED.iter().map(|path| quoted(path)).collect();
    let dropped = dropped.join(",");
    let called_by_id: Vec<_> = called_by_id::<M>().into_iter().map(quoted).collect();
    let called_by_id = called_by_id.join(",");
    // Only a module that is written with `#[module]` has a `__DEFINITION`. Such a module lists all its timers. It also
    // refuses to *jump* over a migration, such as from state version 1 to 3 without the migration to 2.
    let lists_timers = M::__DEFINITION.is_some();
    let refuses_jumps = M::__DEFINITION.is_some();
    // The oldest state version whose data needs no migration, but only upgrades of single rows.
    let upgrades_from = const { StateVersions::of::<M>().upgrades_from().start };
    let migrations = M::__MIGRATION_LIST;
    let repeatable = format!(r#"{{"from":{:?},"to":{:?}}}"#, M::MIGRATES_FROM, M::MIGRATES_DOWN_TO);
    format!(
        r#"{{"language":"rust","collections":[{collections}],"dropped":[{dropped}],"called-by-id":[{called_by_id}],"lists-timers":{lists_timers},"refuses-jumps":{refuses_jumps},"lists-entries":true,"upgrades-from":{upgrades_from},"migrations":{migrations},"repeatable":{repeatable}}}"#
    )
    .into_bytes()
}

/// Returns a JSON array that describes these collections.
pub(super) fn describe_list(list: &[Stored]) -> Vec<u8> {
    let collections: Vec<_> = list.iter().map(|stored| stored.describe(false)).collect();
    format!("[{}]", collections.join(",")).into_bytes()
}

/// Decodes and encodes values of the collection at `position` in the list of [`describe`]. The response
/// has the length and the bytes of each result, or [`UNREADABLE`].
pub(crate) fn rewrite_values<M: Module>(position: u32, values: &[&[u8]]) -> Vec<u8> {
    let stored = all::<M>()[position as usize];
    let mut response = Vec::new();
    for value in values {
        match stored.rewritten(value) {
            Some(rewritten) => {
                response.extend((rewritten.len() as u32).to_le_bytes());
                response.extend(rewritten);
            }
            None => response.extend(UNREADABLE.to_le_bytes()),
        }
    }
    response
}

/// Decodes a key of the collection at `position`. The response has the types of its fields, a zero
/// byte, and their values. It is empty if the key has a different type.
pub(crate) fn show_key<M: Module>(position: u32, key: &[u8]) -> Vec<u8> {
    key_text(&all::<M>()[position as usize], key)
}

fn key_text(stored: &Stored, key: &[u8]) -> Vec<u8> {
    let Some(fields) = (stored.decode_key)(key) else { return Vec::new() };
    let types = joined(fields.iter().map(|field| field.kind));
    let values = joined(fields.iter().map(|field| field.text.as_str()));
    format!("{types}\0{values}").into_bytes()
}
