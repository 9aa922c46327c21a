//! Shows a page of the rows that a [`RowSearch`] finds: split into cells for the console, or as entries for the CLI.
//!
//! A *cell* is one member of the row's JSON object. Rows are shown as the module reads them, or else as stored.

use std::collections::BTreeMap;

use quorate_admin_api::{
    Excerpt, Matches, RowContent, RowInfo, RowPage, RowSelection, SHORT_CHARS,
};
use quorate_core::state::{Fault, Visit};
use quorate_layout::tables::{VersionedRow, split_version};
use quorate_upgrade::declared::Declared;
use serde_json::value::RawValue;

use crate::application::{key_types, rows_prefix};
use crate::pages::{checked_limit, parse_cursor};
use crate::{
    Application, FoundRow, ReadError, RowReader, RowSearch, show_key, show_row, show_value,
};

impl Application {
    /// Returns the next rows as cells. With a filter, the page ends early once `is_time_up`.
    pub fn rows(
        &self,
        selection: &RowSelection,
        reader: &mut RowReader<'_>,
        is_time_up: impl Fn() -> bool,
    ) -> Result<RowPage, ReadError> {
        if selection.count {
            return Err(ReadError::Invalid("only /v1/data/search counts rows".to_owned()));
        }
        let limit = checked_limit(selection.limit)?;
        let mut search = RowSearch::new(self, selection)?;
        if let Some(cursor) = &selection.after {
            search.skip_through(&parse_cursor(cursor)?);
        }
        let table = search.table().clone();
        let mut rows = Vec::new();
        // Without a filter, the limit bounds the work.
        let is_time_up = || selection.filter.is_some() && is_time_up();
        let last_key = search.run(reader, is_time_up, |row, reader| {
            rows.push(row_info(&table, row, reader)?);
            Ok(if rows.len() < limit { Visit::More } else { Visit::Stop })
        })?;
        Ok(RowPage { rows, next: last_key.map(hex::encode), skipped: search.skipped })
    }

    /// Returns the next rows as entries, or only their number. The page ends early once `is_time_up`.
    pub fn matching_entries(
        &self,
        selection: &RowSelection,
        reader: &mut RowReader<'_>,
        is_time_up: impl Fn() -> bool,
    ) -> Result<Matches, ReadError> {
        let limit = checked_limit(selection.limit)?;
        let mut search = self.search(selection)?;
        let keys = self.declared_keys();
        let mut entries = Vec::new();
        let mut count = 0;
        let last_key = search.run(reader, is_time_up, |row, reader| {
            count += 1;
            if !selection.count {
                let reading = reader.read(row.key(), &row.value)?;
                entries.push(show_row(&keys, row.key(), &row.value, reading).shortened());
            }
            Ok(if entries.len() < limit { Visit::More } else { Visit::Stop })
        })?;
        Ok(Matches {
            entries,
            count: if selection.count { Some(count) } else { None },
            next: last_key.map(|key| search.cursor_text(&key)),
            skipped: search.skipped,
        })
    }
}

fn row_info(table: &Declared, row: FoundRow, reader: &mut RowReader<'_>) -> Result<RowInfo, Fault> {
    let (_collection, key) = show_key(row.key());
    let stored: &[u8] = &row.value;
    let reading = reader.read(row.key(), stored)?;
    let value = reading.rewritten.as_deref().unwrap_or(stored);
    let encoded_key = &row.state_key[rows_prefix(table).len()..];
    // From version 2 of a table on, a row begins with its version, such as `v2 `. At version 1, such bytes are data.
    let has_versions = table.version > 1;
    let VersionedRow { version, json: content } =
        if has_versions { split_version(value) } else { VersionedRow { version: 1, json: value } };
    Ok(RowInfo {
        key,
        key_parts: key_types(table).and_then(|types| types.decode_whole(encoded_key)),
        field: row.field,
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
