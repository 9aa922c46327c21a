//! Reads the data of a module as tables of rows, in the form in which the module reads them.

use std::collections::BTreeMap;

use quorate_core::keys;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_engine::Engine;
use quorate_layout::key::stored_key;
use quorate_layout::names::RESERVED_PREFIX;
use quorate_rows::{KeyTypes, RowReader, collection_of, show_key};
use quorate_schema::Type;
use quorate_upgrade::declared::Declared;

use crate::Result;

/// The table for the keys of all collections that the module does not declare.
const UNDECLARED: &str = "_undeclared";
/// A page of a load ends after it has passed this many keys, or has this many bytes.
pub(crate) const PAGE_KEYS_MAX: usize = 4096;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Describes the rows of one collection.
#[derive(Debug, Clone, PartialEq)]
pub struct Table {
    pub name: String,
    /// The bytes before the key of a row, in a key of the module.
    prefix: Vec<u8>,
    /// The name of the type of each part of a key.
    pub key_types: Vec<String>,
    key_form: KeyForm,
    pub value: ValueForm,
    /// As in [`Declared`].
    pub lists_current_names_first: bool,
}

#[derive(Debug, Clone, PartialEq)]
enum KeyForm {
    Typed(KeyTypes),
    /// The types are unknown, so the key is one string, as `quorate data` shows it.
    Guessed,
    /// The name of a collection, and a guessed key.
    Undeclared,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ValueForm {
    /// The rows of a set have only keys.
    Missing,
    Json(Type),
    Bytes,
}

#[derive(Debug)]
pub struct Row {
    /// The encoded key, without the prefix of its table.
    pub key: Vec<u8>,
    /// As the module reads it, or as it is stored if it is unreadable.
    pub value: Vec<u8>,
    /// The cause, if the module cannot read the row.
    pub unreadable: Option<String>,
}

/// Changes of one table. No key occurs twice.
#[derive(Debug)]
pub struct Page<'a> {
    pub table: &'a Table,
    pub rows: Vec<Row>,
    pub deleted: Vec<Vec<u8>>,
    /// In a load, `rows` are all rows of this range.
    pub range: Option<KeyRange>,
}

#[derive(Debug)]
pub struct KeyRange {
    pub start: Vec<u8>,
    /// The first key after the range. `None` for the last range of a table.
    pub end: Option<Vec<u8>>,
}

/// Rows of one table that the module has not read yet.
#[derive(Debug)]
pub(crate) struct StoredRows {
    /// The position of the collection in the module's description. `None` if the module has no values to read.
    position: Option<usize>,
    /// The keys, as in [`Row::key`], and the values.
    rows: Vec<(Vec<u8>, Value)>,
}

/// A page of a load, before the module has read it.
#[derive(Debug)]
pub(crate) struct StoredPage {
    pub(crate) rows: StoredRows,
    pub(crate) range: KeyRange,
}

impl StoredRows {
    /// `module` must be that of the [`TableReader`] which has found the rows. Blocks.
    pub(crate) fn read(self, module: &mut RowReader<'_>) -> Result<Vec<Row>, Fault> {
        let stored: Vec<&[u8]> = self.rows.iter().map(|(_, value)| &value[..]).collect();
        let values = match self.position {
            Some(position) => module.values(position, &stored)?,
            None => stored.iter().map(|value| Ok(value.to_vec())).collect(),
        };
        let mut rows = Vec::with_capacity(values.len());
        for ((key, stored), read) in self.rows.into_iter().zip(values) {
            rows.push(match read {
                Ok(value) => Row { key, value, unreadable: None },
                Err(cause) => Row { key, value: stored.to_vec(), unreadable: Some(cause) },
            });
        }
        Ok(rows)
    }
}

impl Table {
    pub(crate) fn of(declared: &Declared) -> Self {
        let (key_types, key_form) = match &declared.key {
            Some(names) if let Some(types) = KeyTypes::new(names) => {
                (names.clone(), KeyForm::Typed(types))
            }
            _ => (vec!["string".to_owned()], KeyForm::Guessed),
        };
        let value = match (declared.kind.as_str(), declared.codec.as_str()) {
            ("set" | "topics", _) => ValueForm::Missing,
            (_, "json") => ValueForm::Json(declared.row_type_with_formats()),
            _ => ValueForm::Bytes,
        };
        let prefix = stored_key(&declared.name, &declared.row_marker);
        Self {
            name: declared.name.clone(),
            prefix,
            key_types,
            key_form,
            value,
            lists_current_names_first: declared.lists_current_names_first,
        }
    }

    fn undeclared(name: String) -> Self {
        Self {
            name,
            prefix: Vec::new(),
            key_types: vec!["string".to_owned(); 2],
            key_form: KeyForm::Undeclared,
            value: ValueForm::Bytes,
            lists_current_names_first: false,
        }
    }

    /// Returns the text of each part of a row's key, or `None` if the key does not have the declared types.
    pub fn key_parts(&self, key: &[u8]) -> Option<Vec<String>> {
        match &self.key_form {
            KeyForm::Typed(types) => types.decode_whole(key),
            KeyForm::Guessed => Some(vec![show_key(&stored_key(&self.name, key)).1]),
            KeyForm::Undeclared => Some(<[String; 2]>::from(show_key(key)).into()),
        }
    }
}

/// Reads the tables of one partition, until it gets another module.
#[derive(Debug)]
pub(crate) struct TableReader<'a> {
    pub(crate) tables: Vec<Table>,
    /// A message, if the module lacks one of the chosen collections.
    pub(crate) missing: Option<String>,
    /// For the name of each declared collection or index, its position in the module's description.
    declared: BTreeMap<String, usize>,
    module: RowReader<'a>,
}

impl<'a> TableReader<'a> {
    /// `chosen` has the names of the wanted tables, or none for all.
    pub(crate) fn new(
        state: &dyn StateView,
        engine: &'a Engine,
        chosen: &[String],
    ) -> Result<Self> {
        let module = RowReader::new(state, engine)?;
        let mut tables = Vec::new();
        let mut declared = BTreeMap::new();
        for (position, collection) in module.declared().unwrap_or_default().iter().enumerate() {
            // Timers have no keys in the data, and may have the name of a collection.
            if collection.kind != "timers" {
                declared.insert(collection.name.clone(), position);
            }
            if collection.has_rows() {
                tables.push(Table::of(collection));
            }
        }
        let mut name = UNDECLARED.to_owned();
        while declared.contains_key(&name) {
            name.push('_');
        }
        tables.push(Table::undeclared(name));
        tables.sort_by(|first, second| first.name.cmp(&second.name));

        let names: Vec<_> = tables.iter().map(|table| table.name.as_str()).collect();
        let unknown = chosen.iter().find(|name| !names.contains(&name.as_str()));
        let missing = unknown
            .map(|name| format!("the module has no collection {name:?}, but only {names:?}"));
        tables.retain(|table| chosen.is_empty() || chosen.contains(&table.name));
        Ok(Self { tables, missing, declared, module })
    }

    /// Finds the page of a load that begins at the key `start`. `table` is one of `self.tables`.
    pub(crate) fn page(
        &self,
        state: &dyn StateView,
        table: &Table,
        start: Vec<u8>,
    ) -> Result<StoredPage, Fault> {
        let prefix = &table.prefix;
        let first = keys::module_entry(&[&prefix[..], &start].concat());
        let mut found = Vec::new();
        let mut end = None;
        let mut passed_keys = 0;
        let mut bytes = 0;
        state.scan(&first, Some(&keys::module_data().1), Order::Ascending, &mut |key, value| {
            let module_key = keys::module_key_of(key).unwrap_or_default();
            let Some(key) = module_key.strip_prefix(&prefix[..]) else { return Visit::Stop };
            if passed_keys >= PAGE_KEYS_MAX || bytes >= PAGE_BYTES_MAX {
                end = Some(key.to_vec());
                return Visit::Stop;
            }
            passed_keys += 1;
            if self.is_row_of(table, module_key) {
                bytes += key.len() + value.len();
                found.push((key.to_vec(), value.clone()));
            }
            Visit::More
        })?;
        Ok(StoredPage { rows: self.stored_rows(table, found), range: KeyRange { start, end } })
    }

    /// Picks the changes of one table from changed keys of the module, and their new values. `table` is a position
    /// in `self.tables`.
    pub(crate) fn changes(
        &mut self,
        table: usize,
        values: &[(Vec<u8>, Option<Value>)],
    ) -> Result<Page<'_>, Fault> {
        let table = &self.tables[table];
        let mut found = Vec::new();
        let mut deleted = Vec::new();
        for (module_key, value) in values {
            if self.is_row_of(table, module_key) {
                let key = module_key[table.prefix.len()..].to_vec();
                match value {
                    Some(value) => found.push((key, value.clone())),
                    None => deleted.push(key),
                }
            }
        }
        let rows = self.stored_rows(table, found).read(&mut self.module)?;
        Ok(Page { table, rows, deleted, range: None })
    }

    fn is_row_of(&self, table: &Table, module_key: &[u8]) -> bool {
        if table.key_form != KeyForm::Undeclared {
            return module_key.starts_with(&table.prefix);
        }
        let name = collection_of(module_key);
        !self.declared.contains_key(name) && !name.starts_with(RESERVED_PREFIX)
    }

    fn stored_rows(&self, table: &Table, rows: Vec<(Vec<u8>, Value)>) -> StoredRows {
        let position = self.declared.get(&table.name).copied();
        StoredRows { position: position.filter(|_| table.value != ValueForm::Missing), rows }
    }
}
