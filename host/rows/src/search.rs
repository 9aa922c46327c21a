//! [`RowSearch`]: finds the rows that an operator selects, by their keys or through an index, and with a filter. The
//! console, `quorate data list` and `quorate data export` all use it.
//!
//! An index finds a row by a value that it computes from the row, its *field*. The stored key of an index *entry* is
//! the name of the index, a zero byte, the field, and the key of the row.

use std::sync::Arc;

use quorate_admin_api::{RowSelection, SkippedRows};
use quorate_core::keys::module_entry;
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_upgrade::declared::Declared;

use crate::application::{key_types, rows_prefix, undeclared, valid_names};
use crate::filter::Filter;
use crate::pages::{Found, Span};
use crate::reading::{cursor_of, key_of_cursor};
use crate::{
    Application, DeclaredKeys, KeyTypes, NO_COLLECTION, ReadError, RowReader, collection_of,
    collection_prefix, show_key,
};

/// A search in one state. It can pause after any key, so its caller limits the work.
#[derive(Debug)]
pub struct RowSearch {
    state: Arc<dyn StateView>,
    keys: DeclaredKeys,
    table: Declared,
    index: Option<SearchedIndex>,
    filter: Option<Filter>,
    order: Order,
    /// The keys of the table, or of the index, that are not examined yet.
    rest: Span,
    pub skipped: Option<SkippedRows>,
}

#[derive(Debug)]
struct SearchedIndex {
    name: String,
    field_types: KeyTypes,
    /// The offset of the field in the state key of an entry.
    field_start: usize,
}

#[derive(Debug)]
pub struct FoundRow {
    pub(crate) state_key: Vec<u8>,
    /// The row as it is stored.
    pub value: Value,
    /// The parts of the field by which an index has found the row.
    pub(crate) field: Option<Vec<String>>,
}

impl FoundRow {
    /// Returns the stored key.
    pub fn key(&self) -> &[u8] {
        as_stored(&self.state_key)
    }
}

/// Removes the first byte of a state key, which only marks it as data of the module.
fn as_stored(state_key: &[u8]) -> &[u8] {
    &state_key[1..]
}

impl Application {
    /// Begins a search, in which `after` is the text of a key. Refuses a collection that is neither declared nor stored,
    /// because an empty result would hide a misspelled name.
    pub fn search(&self, selection: &RowSelection) -> Result<RowSearch, ReadError> {
        let name = &selection.collection;
        if self.find(name).is_none() && name != NO_COLLECTION {
            let all_keys = Span::with_prefix(rows_prefix(&undeclared(name)));
            if all_keys.first(&*self.state, Order::Ascending)?.is_none() {
                let declared = self.declarations().filter(|declared| declared.has_rows());
                let names = declared.map(|declared| declared.name.clone());
                let valid = valid_names("declared collections", names);
                return Err(ReadError::Invalid(format!("there is no collection {name}; {valid}")));
            }
        }
        let mut search = RowSearch::new(self, selection)?;
        if let Some(cursor) = &selection.after {
            let last_key = search.parse_cursor_text(cursor)?;
            search.skip_through(&last_key);
        }
        Ok(search)
    }

    /// Finds an index of `table`. Refuses a *staged* one, which may be incomplete.
    fn readable_index(&self, table: &str, name: &str) -> Result<&Declared, ReadError> {
        let indexes = self.declarations().filter(|declared| {
            declared.index.as_ref().is_some_and(|options| options.table == table)
        });
        let indexes: Vec<&Declared> = indexes.collect();
        let Some(index) = indexes.iter().copied().find(|index| index.name == name) else {
            let valid = valid_names("indexes", indexes.iter().map(|index| index.name.clone()));
            return Err(ReadError::Invalid(format!("{table} has no index {name}; {valid}")));
        };
        if index.index.as_ref().is_some_and(|options| options.staged) {
            let text = format!("the index {name} is staged, so it may lack rows");
            return Err(ReadError::Invalid(text));
        }
        Ok(index)
    }
}

impl RowSearch {
    /// Ignores `after` and `limit`.
    pub(crate) fn new(
        application: &Application,
        selection: &RowSelection,
    ) -> Result<Self, ReadError> {
        let name = &selection.collection;
        // The call refuses an invalid name. The prefix itself is not needed.
        collection_prefix(name).map_err(ReadError::Invalid)?;
        if name == NO_COLLECTION {
            let text = "the keys that belong to no collection can only be listed";
            return Err(ReadError::Invalid(text.to_owned()));
        }
        let table = application.find(name).cloned().unwrap_or_else(|| undeclared(name));
        let mut scanned = &table;
        let mut index = None;
        if let Some(index_name) = &selection.index {
            scanned = application.readable_index(name, index_name)?;
            index = Some(SearchedIndex {
                name: index_name.clone(),
                field_types: required_types(scanned).map_err(ReadError::Invalid)?,
                field_start: rows_prefix(scanned).len(),
            });
        }
        let rest = selected_span(scanned, selection).map_err(ReadError::Invalid)?;
        let filter = selection.filter.as_deref().map(|text| Filter::new(application, name, text));
        Ok(Self {
            state: Arc::clone(&application.state),
            keys: application.declared_keys(),
            table,
            index,
            filter: filter.transpose().map_err(ReadError::Invalid)?,
            order: if selection.descending { Order::Descending } else { Order::Ascending },
            rest,
            skipped: None,
        })
    }

    pub(crate) fn table(&self) -> &Declared {
        &self.table
    }

    /// Continues the search after this state key.
    pub(crate) fn skip_through(&mut self, state_key: &[u8]) {
        self.rest.skip_through(state_key, self.order);
    }

    /// Passes the next matching rows to `visit`, until it stops or `is_time_up`. Examines at least one key.
    ///
    /// Returns the last state key that was examined, or `None` if the search is complete.
    pub fn run(
        &mut self,
        reader: &mut RowReader<'_>,
        is_time_up: impl Fn() -> bool,
        mut visit: impl FnMut(FoundRow, &mut RowReader<'_>) -> Result<Visit, Fault>,
    ) -> Result<Option<Vec<u8>>, Fault> {
        loop {
            let batch = self.rest.first_batch(&*self.state, self.order)?;
            if batch.is_empty() {
                return Ok(None);
            }
            for Found { key, value } in batch {
                self.skip_through(&key);
                let row = self.row_at(&key, value)?;
                let next_step =
                    if self.accepts(&row, reader)? { visit(row, reader)? } else { Visit::More };
                if next_step == Visit::Stop || is_time_up() {
                    let has_more = self.rest.first(&*self.state, self.order)?.is_some();
                    return Ok(if has_more { Some(key) } else { None });
                }
            }
        }
    }

    /// Returns the row for a key of the table or of the index.
    fn row_at(&self, state_key: &[u8], value: Value) -> Result<FoundRow, Fault> {
        let Some(index) = &self.index else {
            return Ok(FoundRow { state_key: state_key.to_vec(), value, field: None });
        };
        let no_row = || Fault::new(format!("an entry of the index {} has no row", index.name));
        let mut rest = &state_key[index.field_start..];
        let field = index.field_types.decode(&mut rest).ok_or_else(no_row)?;
        // After the field, only the key of the row is left.
        let state_key = [&rows_prefix(&self.table)[..], rest].concat();
        let value = self.state.get(&state_key)?.ok_or_else(no_row)?;
        Ok(FoundRow { state_key, value, field: Some(field) })
    }

    /// Applies the filter, and notes a row that it cannot check.
    fn accepts(&mut self, row: &FoundRow, reader: &mut RowReader<'_>) -> Result<bool, Fault> {
        let Some(filter) = &self.filter else { return Ok(true) };
        if let Some(is_match) = filter.check(&row.value, reader)? {
            return Ok(is_match);
        }
        match &mut self.skipped {
            Some(skipped) => skipped.rows += 1,
            None => {
                let first_key = self.keys.show(row.key()).unwrap_or_else(|| show_key(row.key()).1);
                self.skipped = Some(SkippedRows { rows: 1, first_key });
            }
        }
        Ok(false)
    }

    /// Shows a state key that [`Self::run`] has returned, as `quorate data list` would.
    pub(crate) fn cursor_text(&self, state_key: &[u8]) -> String {
        let stored = as_stored(state_key);
        let typed = self.keys.show(stored);
        typed.unwrap_or_else(|| cursor_of(&self.keys, collection_of(stored), stored))
    }

    /// The reverse of [`Self::cursor_text`].
    fn parse_cursor_text(&self, text: &str) -> Result<Vec<u8>, ReadError> {
        let name = self.index.as_ref().map_or(&self.table.name, |index| &index.name);
        // The key of a row is not a position in an index. Taking it for one would skip or repeat rows.
        let is_valid =
            |stored: &Vec<u8>| self.index.is_none() || !self.keys.has_wrong_types(stored);
        match key_of_cursor(&self.keys, name, text).filter(is_valid) {
            Some(stored) => Ok(module_entry(&stored)),
            None => Err(ReadError::Invalid(format!(
                "{text} is not a key of {name}; continue after the key that the previous page names"
            ))),
        }
    }
}

fn required_types(declared: &Declared) -> Result<KeyTypes, String> {
    key_types(declared).ok_or_else(|| {
        format!("the module does not say how the keys of {} are encoded", declared.name)
    })
}

/// Returns the range of the replicated state that has the selected keys of a collection or an index.
fn selected_span(declared: &Declared, selection: &RowSelection) -> Result<Span, String> {
    let RowSelection { eq, prefix, from, to, .. } = selection;
    let is_range = from.is_some() || to.is_some();
    let head = rows_prefix(declared);
    let explain = |problem: String| {
        let types = declared.key.as_deref().unwrap_or_default().join(",");
        format!("{problem}; {} is sorted by ({types})", declared.name)
    };
    let span_of_value =
        |text: &str| required_types(declared)?.span_of_value(&head, text).map_err(explain);
    match (eq, prefix) {
        (Some(value), None) if !is_range => span_of_value(value),
        (None, Some(start)) if !is_range => {
            required_types(declared)?.span_of_prefix(&head, start).map_err(explain)
        }
        (None, None) => {
            let mut span = Span::with_prefix(head.clone());
            if let Some(first) = from {
                span.start = span_of_value(first)?.start;
            }
            if let Some(last) = to {
                span.end = span_of_value(last)?.end;
            }
            Ok(span)
        }
        _ => Err("choose one of eq, prefix, and from with to".to_owned()),
    }
}
