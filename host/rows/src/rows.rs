//! Reads the rows of a collection, in the order of their keys or through an index, and splits them into cells.
//!
//! An index finds a row by a value that it computes from the row, its *field*. The stored key of an index *entry* is
//! the name of the index, a zero byte, the field, and the key of the row.
//!
//! A *cell* is one member of the row's JSON object. Rows are shown as the module reads them, or else as stored.

use std::collections::BTreeMap;

use quorate_admin_api::{Excerpt, RowContent, RowInfo, RowPage, RowSelection, SHORT_CHARS};
use quorate_core::state::{Fault, Order};
use quorate_layout::tables::{VersionedRow, split_version};
use quorate_upgrade::declared::Declared;
use serde_json::value::RawValue;

use crate::application::{key_types, rows_prefix, undeclared};
use crate::pages::{Page, PageRequest, Span, past};
use crate::{
    Application, KeyTypes, NO_COLLECTION, ReadError, RowReader, collection_prefix, show_key,
    show_value,
};

impl Application {
    pub fn rows(
        &self,
        selection: &RowSelection,
        reader: &mut RowReader<'_>,
    ) -> Result<RowPage, ReadError> {
        let name = &selection.collection;
        // The call refuses an invalid name. The prefix itself is not needed.
        collection_prefix(name).map_err(ReadError::Invalid)?;
        if name == NO_COLLECTION {
            let text = "only /v1/data/entries has the keys that belong to no collection";
            return Err(ReadError::Invalid(text.to_owned()));
        }
        let table = self.find(name).cloned().unwrap_or_else(|| undeclared(name));
        let order = if selection.descending { Order::Descending } else { Order::Ascending };
        let request =
            PageRequest { after: selection.after.as_deref(), limit: selection.limit, order };
        let page = match &selection.index {
            Some(index) => {
                let index = self.readable_index(name, index)?;
                self.rows_by_index(&table, index, selection, &request, reader)?
            }
            None => {
                let span = selected_span(&table, selection)?;
                span.page(&*self.state, &request, |key, value| {
                    Ok([row_info(&table, key, value, reader)?])
                })?
            }
        };
        Ok(RowPage { rows: page.items, next: page.next })
    }

    /// Finds an index of `table`. Refuses a *staged* one, which is still being filled.
    fn readable_index(&self, table: &str, name: &str) -> Result<&Declared, ReadError> {
        let unknown = || ReadError::Invalid(format!("the module names no index {name} of {table}"));
        let index = self.find(name).ok_or_else(unknown)?;
        let options = index.index.as_ref().filter(|options| options.table == table);
        let Some(options) = options else { return Err(unknown()) };
        if options.staged {
            let text = format!("the index {name} is staged, so it may lack rows");
            return Err(ReadError::Invalid(text));
        }
        Ok(index)
    }

    fn rows_by_index(
        &self,
        table: &Declared,
        index: &Declared,
        selection: &RowSelection,
        request: &PageRequest<'_>,
        reader: &mut RowReader<'_>,
    ) -> Result<Page<RowInfo>, ReadError> {
        let field_types = required_types(index)?;
        let field_start = rows_prefix(index).len();
        let no_row = || Fault::new(format!("an entry of the index {} has no row", index.name));
        selected_span(index, selection)?.page(&*self.state, request, |entry, _| {
            let mut rest = &entry[field_start..];
            let field = field_types.decode(&mut rest).ok_or_else(no_row)?;
            // After the field, only the key of the row is left.
            let key = [&rows_prefix(table)[..], rest].concat();
            let value = self.state.get(&key)?.ok_or_else(no_row)?;
            Ok([RowInfo { field: Some(field), ..row_info(table, &key, &value, reader)? }])
        })
    }
}

fn required_types(declared: &Declared) -> Result<KeyTypes, ReadError> {
    let name = &declared.name;
    key_types(declared).ok_or_else(|| {
        ReadError::Invalid(format!("the module does not say how the keys of {name} are encoded"))
    })
}

/// Returns the range of the replicated state that has the selected keys of a collection or an index.
fn selected_span(declared: &Declared, selection: &RowSelection) -> Result<Span, ReadError> {
    let RowSelection { eq, prefix, from, to, .. } = selection;
    let is_range = from.is_some() || to.is_some();
    let state_key = |encoded: Result<Vec<u8>, String>| match encoded {
        Ok(encoded) => Ok([rows_prefix(declared), encoded].concat()),
        Err(problem) => Err(ReadError::Invalid(problem)),
    };
    match (eq, prefix) {
        // `eq` is a prefix too: the value may have only the first parts of a tuple, and in an index, the key of the row
        // follows it.
        (Some(value), None) if !is_range => {
            Ok(Span::with_prefix(state_key(required_types(declared)?.encode(value))?))
        }
        (None, Some(start)) if !is_range => {
            Ok(Span::with_prefix(state_key(required_types(declared)?.encode_prefix(start))?))
        }
        (None, None) => {
            let mut span = Span::with_prefix(rows_prefix(declared));
            if let Some(first) = from {
                span.start = state_key(required_types(declared)?.encode(first))?;
            }
            if let Some(last) = to {
                // `to` is inclusive, so the span ends after all keys that begin with it.
                span.end = past(&state_key(required_types(declared)?.encode(last))?);
            }
            Ok(span)
        }
        _ => Err(ReadError::Invalid("choose one of eq, prefix, and from with to".to_owned())),
    }
}

fn row_info(
    table: &Declared,
    state_key: &[u8],
    stored: &[u8],
    reader: &mut RowReader<'_>,
) -> Result<RowInfo, Fault> {
    // The first byte of a state key only marks it as data of the module.
    let (_collection, key) = show_key(&state_key[1..]);
    let reading = reader.read(&state_key[1..], stored)?;
    let value = reading.rewritten.as_deref().unwrap_or(stored);
    let encoded_key = &state_key[rows_prefix(table).len()..];
    // From version 2 of a table on, a row begins with its version, such as `v2 `. At version 1, such bytes are data.
    let has_versions = table.version > 1;
    let VersionedRow { version, json: content } =
        if has_versions { split_version(value) } else { VersionedRow { version: 1, json: value } };
    Ok(RowInfo {
        key,
        key_parts: key_types(table).and_then(|types| types.decode_whole(encoded_key)),
        field: None,
        version,
        bytes: stored.len(),
        content: row_content(table, content),
        unreadable: reading.failure,
    })
}

fn row_content(table: &Declared, content: &[u8]) -> RowContent {
    if !table.columns.is_empty()
        && let Ok(fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(content)
    {
        let mut cells = BTreeMap::new();
        for (name, json) in fields {
            cells.insert(name, Excerpt::new(json.get(), SHORT_CHARS));
        }
        return RowContent::Cells { cells };
    }
    let (format, text) = show_value(content);
    RowContent::Value { value: Excerpt::new(&text, SHORT_CHARS), format }
}
