//! Converts the rows below the header of a table.

use std::borrow::Cow;
use std::io::BufRead;

use quorate_protocol::text::without_byte_order_mark;

use super::columns::Column;
use super::csv::{Cell, CsvReader, LineEnd, Quotes, Record};
use super::field_path::{FlatValue, nest};
use super::nulls::Nulls;
use super::numbers::looks_like_rounded_id;
use super::problem::{Problem, shorten};
use super::table::{Header, Table, filled_cells, title_of};
use super::value_type::{FieldType, ValueType};
use super::values::ValueReader;
use super::{EmptyRows, Row};
use crate::Result;
use crate::import::input::unreadable;

pub(super) struct TableRows<'a> {
    table: Table<'a>,
    header: &'a Header,
    records: CsvReader<Box<dyn BufRead + Send + 'a>>,
    nulls: Nulls<'a>,
    /// The header as `records` has read it.
    titles: Vec<Cell>,
    /// The number of titles that are not blank.
    title_count: usize,
}

/// A problem that keeps the cells of a record from being read, with the column that shows it.
type Damage = (Option<usize>, Problem);

impl<'a> TableRows<'a> {
    pub(super) fn new(
        table: Table<'a>,
        header: &'a Header,
        input: Box<dyn BufRead + Send + 'a>,
    ) -> Self {
        let mut records = CsvReader::new(input, header.dialect, header.record.line);
        // A header such as `id, name` shows that a space follows each delimiter.
        let later_titles = &header.record.cells[1..];
        records.is_padded = !later_titles.is_empty()
            && later_titles.iter().all(|title| !title.is_quoted && title.bytes.starts_with(b" "));
        Self {
            table,
            header,
            records,
            nulls: Nulls::new(&table.options.nulls, header.dialect, &header.record.cells),
            titles: table.options.header.iter().flat_map(|_| header.record.cells.clone()).collect(),
            title_count: filled_cells(&header.record),
        }
    }

    /// Leaves the problems of the row in `values`.
    pub(super) fn next_row(&mut self, values: &mut ValueReader<'_>) -> Result<Option<Row>> {
        let Table { name, options, .. } = self.table;
        let unreadable = |error| unreadable(name, &error);
        if self.titles.is_empty() {
            self.records.skip_bytes(self.header.offset).map_err(unreadable)?;
            let header = self.records.next_record().map_err(unreadable)?;
            self.titles = header.map(|header| header.cells).unwrap_or_default();
        }
        while let Some(mut record) = self.records.next_record().map_err(unreadable)? {
            let filled = filled_cells(&record);
            let skips_empty = options.empty_rows == Some(EmptyRows::Skip);
            let hides_rows = record.damage.is_some() && self.records.line > record.line + 1;
            if (options.skipped_lines.contains(&record.line) && !hides_rows)
                || (filled == 0 && (skips_empty || !self.takes_empty(&record, values)))
            {
                continue;
            }
            let width = self.header.record.cells.len();
            let is_sparse = width > 2 && 2 * filled <= self.title_count;
            values.evidence.has_row_like_header |= record.cells.len() == width;
            values.number = record.line;
            values.column = None;
            if filled == 0 && options.empty_rows.is_none() {
                values.note(String::new(), Problem::EmptyRow);
            }
            let json = match self.check_shape(&mut record, values) {
                Ok(()) => self.convert(&mut record.cells, values),
                Err((column, problem)) => {
                    values.column = column;
                    values.note(shown(&record.cells[column.unwrap_or(0)]), problem);
                    String::new()
                }
            };
            return Ok(Some(Row { number: record.line, json, is_sparse, hides_rows }));
        }
        Ok(None)
    }

    /// Returns false if a record without values can only be a gap. psql writes a row of NULLs like a gap of a spreadsheet.
    fn takes_empty(&self, record: &Record, values: &ValueReader<'_>) -> bool {
        let fields = self.table.fields;
        self.header.fits(record)
            && self.header.columns.iter().zip(&record.cells).all(|(column, cell)| {
                let Column::Field(path) = column else { return true };
                let FieldType { id, ty, .. } = path.field(fields);
                path.takes_null(fields)
                    || !self.nulls.is_null(cell, ty, &values.evidence.notations[*id])
            })
    }

    /// Unless it fails, the record has a cell for each column afterwards.
    fn check_shape(&self, record: &mut Record, values: &mut ValueReader<'_>) -> Result<(), Damage> {
        let dialect = self.header.dialect;
        let options = self.table.options;
        match record.damage.take() {
            Some((column, Problem::UnclosedQuote))
                if values.evidence.escaping.may_lack_quotes(dialect) =>
            {
                return Err((Some(column), Problem::StrayQuote));
            }
            Some((column, problem)) => return Err((Some(column), problem)),
            None => values.evidence.escaping.observe(record, dialect.delimiter),
        }
        if dialect.has_escapes
            && dialect.quotes.is_none()
            && let Some(column) = record.cells.iter().position(|cell| cell.is_quoted)
        {
            return Err((Some(column), Problem::AmbiguousQuotes));
        }
        // MySQL does not escape the CR in a text.
        let ends_with_cr = |record: &Record| record.line_end == Some(LineEnd::Cr);
        let last = record.cells.len() - 1;
        if ends_with_cr(record)
            && !ends_with_cr(&self.header.record)
            && !record.cells[last].is_quoted
            && options.backslashes.is_none()
        {
            return Err((Some(last), Problem::LoneCr));
        }
        self.check_length(record, values)?;
        self.refuse_header(record)?;

        // Give the last cell its CR back, if that is a part of its text.
        let last = record.cells.len() - 1;
        let path = self.header.columns[last].path();
        let is_text = path.is_some_and(|path| path.field(self.table.fields).ty.is_text());
        let keeps_cr = values.evidence.escaping.keeps_cr(record, dialect);
        if !record.cells[last].is_quoted && is_text && keeps_cr.map_err(|cr| (Some(last), cr))? {
            record.cells[last].bytes.push(b'\r');
        }
        Ok(())
    }

    /// Some programs end each row with a delimiter, but not the header, or the other way round. A single row with a
    /// further cell is refused, because its cells may be shifted.
    fn check_length(
        &self,
        record: &mut Record,
        values: &mut ValueReader<'_>,
    ) -> Result<(), Damage> {
        let Table { fields, options, .. } = self.table;
        let columns = &self.header.columns;
        let count = record.cells.len();
        if self.header.fits(record) {
            record.cells.resize(columns.len(), Cell::default());
            return Ok(());
        }
        if options.backslashes.is_none()
            && let Some(column) = record.cells.iter().position(|cell| cell.bytes.ends_with(b"\\"))
        {
            return Err((Some(column), Problem::AmbiguousBackslash));
        }
        let missing = columns.get(count..).unwrap_or_default();
        let differs_by_delimiters = record.cells.iter().skip(columns.len()).all(Cell::is_blank)
            && self.header.record.cells.iter().skip(count).all(Cell::is_blank)
            && !values.evidence.has_row_like_header;
        let is_fillable = missing
            .iter()
            .filter_map(Column::path)
            .all(|path| path.takes_null(fields) || path.field(fields).ty.has_empty_text());
        match (differs_by_delimiters, missing) {
            (true, _) => {}
            (false, [_, ..]) if options.fills_short_rows => {}
            (false, [_, ..]) if is_fillable => return Err((None, Problem::ShortRow)),
            (false, _) => return Err((None, Problem::Length(count, columns.len()))),
        }
        record.cells.resize(columns.len(), Cell::default());
        Ok(())
    }

    /// Refuses the header of a second file that was appended, and the dashes with which sqlcmd and SQL*Plus underline it.
    fn refuse_header(&self, record: &Record) -> Result<(), Damage> {
        let is_dashes = |cell: &Cell| {
            cell.is_bare()
                && !cell.is_blank()
                && cell.bytes.trim_ascii().iter().all(|byte| *byte == b'-')
        };
        let is_underline = record.line == self.header.record.line + 1
            && record.cells.iter().take(self.titles.len()).all(is_dashes)
            && record.cells.iter().any(|cell| cell.bytes.len() > 1);
        if is_underline || self.repeats_header(record) {
            return Err((None, Problem::NoRow("a header or its underline")));
        }
        Ok(())
    }

    /// The header of an appended file may begin with a byte order mark.
    fn repeats_header(&self, record: &Record) -> bool {
        let Some((first_title, later_titles)) = self.titles.split_first() else { return false };
        if !record.cells[1..].starts_with(later_titles) {
            return false;
        }
        let first = &record.cells[0];
        let unmarked = Cell { bytes: without_byte_order_mark(&first.bytes).to_vec(), ..*first };
        let is_marked = unmarked.bytes.len() < first.bytes.len();
        first == first_title || (is_marked && title_of(&unmarked) == title_of(first_title))
    }

    /// Returns the JSON of a row that has a cell for each column.
    pub(super) fn convert(&self, cells: &mut [Cell], values: &mut ValueReader<'_>) -> String {
        let fields = self.table.fields;
        let header = self.header;
        let is_doubtful = self.table.may_have_text_format(header.dialect.delimiter)
            && !values.evidence.escaping.proves_quotes(header.dialect);
        let mut flat_values = Vec::with_capacity(cells.len());
        for (column, cell) in cells.iter_mut().enumerate() {
            values.column = Some(column);
            match &header.columns[column] {
                Column::Field(path) => {
                    let FieldType { id, ty, .. } = path.field(fields);
                    // A string, or a date such as 2024-03-01, shows nothing about the other cells.
                    let is_iso_date = matches!(cell.bytes[..], [_, _, _, _, b'-', _, _, b'-', ..]);
                    if values.is_survey && (is_iso_date || ty.is_text()) {
                        values.evidence.notations[*id].has_value = true;
                        continue;
                    }
                    let notation = &values.evidence.notations[*id];
                    if let Ok(Cow::Owned(text)) =
                        str::from_utf8(&cell.bytes).map(|text| notation.rewrite(text))
                    {
                        cell.bytes = text.into_bytes();
                    }
                    let is_null = self.nulls.is_null(cell, ty, notation);
                    let is_unnamed = is_null && notation.is_null("", ty).is_none();
                    if is_doubtful && is_unnamed && ty.has_empty_text() && path.takes_null(fields) {
                        values.note(shown(cell), Problem::AmbiguousEmpty);
                    }
                    flat_values.push(FlatValue::new(path, column, is_null));
                }
                Column::Unnamed if !cell.is_blank() => {
                    values.note(shown(cell), Problem::UnnamedColumn(format!("#{}", column + 1)))
                }
                _ => {}
            }
        }
        nest(fields, &flat_values, &mut |flat, typed| {
            let cell = &cells[flat.column];
            values.column = Some(flat.column);
            let read = |values: &mut ValueReader<'_>| self.value(flat, cell, typed, values);
            values.field(typed, || shown(cell), read)
        })
    }

    fn value(
        &self,
        flat: FlatValue<'_>,
        cell: &Cell,
        FieldType { id, ty, .. }: &FieldType,
        values: &mut ValueReader<'_>,
    ) -> Result<String, Problem> {
        let Table { options, fields, .. } = self.table;
        if flat.is_null || cell.bytes.is_empty() {
            // A spreadsheet writes the empty string as nothing. It has no bytes, so there a database has written a null.
            let takes_blank = (ty.is_text() || ty.has_choice("")) && cell.bytes.is_empty();
            let is_empty_text = takes_blank || (!flat.is_null && ty.has_empty_text());
            return if is_empty_text { Ok(r#""""#.to_owned()) } else { Err(Problem::Null) };
        }
        let not_text = if ty.is_bytes() { Problem::RawBytes } else { Problem::NotUtf8 };
        let text = str::from_utf8(&cell.bytes).map_err(|_| not_text)?;
        // bcp, which never quotes, writes the empty string as a NUL.
        let is_nul = text == "\0" && cell.is_bare() && ty.has_empty_text();
        let text = match options.quotes {
            None if is_nul => return Err(Problem::LoneNul),
            Some(Quotes::Text) if is_nul => "",
            _ => text,
        };
        let escaping = values.evidence.escaping;
        if options.backslashes.is_none() {
            escaping.check_backslashes(cell, self.header.dialect)?;
        }
        if ty.is_text() || matches!(ty, ValueType::Json) {
            escaping.check_quotes(cell, self.header.dialect)?;
        }
        if ty.is_text() && !options.allows_exponents && looks_like_rounded_id(text) {
            return Err(Problem::Exponent);
        }
        let takes_null =
            self.header.columns[flat.column].path().is_some_and(|path| path.takes_null(fields));
        let json = values.cell(ty, text, takes_null)?;
        // The word `null` has the same meaning in JSON.
        if json != "null" && values.evidence.notations[*id].is_null(text, ty).is_none() {
            self.nulls.check_word(cell, ty, takes_null)?;
        }
        Ok(json)
    }
}

pub(super) fn shown(cell: &Cell) -> String {
    format!("{:?}", shorten(&String::from_utf8_lossy(&cell.bytes)))
}
