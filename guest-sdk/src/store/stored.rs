//! Tells a deployment what the module stores, and how it reads that (docs/internals/module-abi.md, "Stored types").

use std::cell::Cell;
use std::fmt::Debug;

use crate::codec::time::as_stored;
use crate::codec::{Codec, Raw};
use crate::module::Module;
use crate::state_versions::StateVersions;
use crate::store::row_versions::{RowVersions, with_version};
use crate::store::stored_type::quoted;
use crate::store::{Key, Name};

/// The type and the text of each field of a key.
type KeyFields = Vec<(&'static str, String)>;

thread_local! {
    /// Is set while [`fields_of`] decodes a key.
    static KEY_FIELDS: Cell<Option<KeyFields>> = const { Cell::new(None) };
}

/// The types of a collection, an index, or a kind of timers.
#[derive(Debug, Clone, Copy)]
pub struct Stored {
    name: &'static str,
    kind: &'static str,
    /// The byte between the name and the key of a row, if the collection also has other entries.
    rows: Option<u8>,
    key: fn(&[u8]) -> Option<KeyFields>,
    value: fn() -> Option<(&'static str, String)>,
    rewrite: fn(&[u8]) -> Option<Vec<u8>>,
    versions: RowVersions,
}

impl Stored {
    pub(super) fn new<K: Key, V, C: Codec<V>>(name: &'static str, kind: &'static str) -> Self {
        let rewrite = |bytes: &[u8]| C::encode(&as_stored(|| C::decode(bytes)).ok()?).ok();
        let versions = RowVersions::PLAIN;
        Self {
            name,
            kind,
            rows: None,
            key: fields_of::<K>,
            value: C::__describe,
            rewrite,
            versions,
        }
    }

    pub(super) fn of_keys<K: Key>(name: &'static str, kind: &'static str) -> Self {
        Self::new::<K, (), Raw>(name, kind)
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn has_entries(&self) -> bool {
        self.kind != "timers"
    }

    pub(super) fn has_timers(&self) -> bool {
        matches!(self.kind, "timers" | "jobs")
    }

    pub(super) fn with_rows(self, first_byte: u8) -> Self {
        Self { rows: Some(first_byte), ..self }
    }

    pub(super) fn with_versions(self, versions: RowVersions) -> Self {
        Self { versions, ..self }
    }

    /// Returns a value as this module would store it, if it can read the value.
    fn rewritten(&self, value: &[u8], runs_upgrades: bool) -> Option<Vec<u8>> {
        if !runs_upgrades && let Some(upgrade) = self.versions.next_upgrade(value) {
            return upgrade.rewrite_old(value);
        }
        let upgraded = self.versions.upgraded(Name(self.name), value).ok()?;
        Some(with_version(self.versions.newest(), (self.rewrite)(&upgraded)?))
    }

    fn describe(&self) -> String {
        let (codec, value) = (self.value)().unwrap_or_else(|| ("raw", quoted("bytes")));
        let rows = self.rows.map(|byte| byte.to_string()).unwrap_or_default();
        let (name, kind) = (quoted(self.name), self.kind);
        let versions = self.versions.describe();
        format!(
            r#"{{"name":{name},"kind":"{kind}","rows":[{rows}],"codec":"{codec}","value":{value}{versions}}}"#
        )
    }

    /// Returns the decoded key of a stored row, for a message.
    pub(super) fn row_text(&self, stored: &[u8]) -> Option<String> {
        let key = Name(self.name).strip(stored)?.strip_prefix(self.rows.as_slice())?;
        Some(joined((self.key)(key)?.iter().map(|(_, text)| &**text)))
    }
}

/// Decodes a field of a key, and notes its type. A key type of the module shows the types that it is built from.
#[inline]
pub(crate) fn key_field<T: Debug>(
    kind: &'static str,
    decode: impl FnOnce() -> Option<T>,
) -> Option<T> {
    #[cold]
    fn note(mut fields: KeyFields, kind: &'static str, field: Option<&dyn Debug>) {
        fields.extend(field.map(|field| (kind, format!("{field:?}"))));
        KEY_FIELDS.set(Some(fields));
    }
    // The fields that `decode` reads are not noted.
    let fields = KEY_FIELDS.take();
    let field = decode();
    if let Some(fields) = fields {
        note(fields, kind, field.as_ref().map(|field| field as _));
    }
    field
}

fn fields_of<K: Key>(mut key: &[u8]) -> Option<KeyFields> {
    let escaped = key.escape_ascii().to_string();
    KEY_FIELDS.set(Some(Vec::new()));
    let is_decoded = K::decode(&mut key).is_some() && key.is_empty();
    let mut fields = KEY_FIELDS.take().filter(|_| is_decoded)?;
    if fields.is_empty() && !escaped.is_empty() {
        fields.push(("an own type", escaped));
    }
    Some(fields)
}

fn joined<'a>(fields: impl Iterator<Item = &'a str>) -> String {
    match &fields.collect::<Vec<_>>()[..] {
        fields @ [_, _, ..] => format!("({})", fields.join(", ")),
        fields => fields.concat(),
    }
}

fn all<M: Module>() -> Vec<Stored> {
    M::COLLECTIONS.iter().flat_map(|collection| collection.stored()).collect()
}

pub(crate) fn describe<M: Module>() -> Vec<u8> {
    let collections: Vec<_> = all::<M>().iter().map(Stored::describe).collect();
    let dropped: Vec<_> = M::DROPPED.iter().map(|place| quoted(place)).collect();
    let (collections, dropped) = (collections.join(","), dropped.join(","));
    // Only `#[module]` does these two things.
    let lists_timers = M::__DEFINITION.is_some();
    let refuses_jumps = M::__DEFINITION.is_some();
    let upgrades_from = const { StateVersions::of::<M>().upgrades_from().start };
    format!(
        r#"{{"language":"rust","collections":[{collections}],"dropped":[{dropped}],"lists-timers":{lists_timers},"refuses-jumps":{refuses_jumps},"upgrades-from":{upgrades_from}}}"#
    )
    .into_bytes()
}

pub(crate) fn rewrite_values<M: Module>(
    position: u32,
    values: &[&[u8]],
    runs_upgrades: bool,
) -> Vec<u8> {
    let stored = all::<M>()[position as usize];
    let mut response = Vec::new();
    for value in values.iter().map(|value| stored.rewritten(value, runs_upgrades)) {
        response.extend(value.as_ref().map_or(u32::MAX, |it| it.len() as u32).to_le_bytes());
        response.extend(value.unwrap_or_default());
    }
    response
}

pub(crate) fn show_key<M: Module>(position: u32, key: &[u8]) -> Vec<u8> {
    let Some(fields) = (all::<M>()[position as usize].key)(key) else { return Vec::new() };
    let types = joined(fields.iter().map(|(kind, _)| *kind));
    format!("{types}\0{}", joined(fields.iter().map(|(_, text)| &**text))).into_bytes()
}
