//! Reads a CSV file as a table: finds its header and its delimiter, and gives each column to a field of the command.

use std::io::{self, BufRead};

use quorate_protocol::text::without_byte_order_mark;

use super::csv::{Cell, CsvError, CsvReader, Record, line_ends};
use super::problem::Problem;
use super::value_type::{FieldType, find_field};
use super::values::{JsonObject, ValueReader, WrongValue};
use super::{COLUMN_HINT, EmptyRows, RowOptions, refusal, wrong_value};
use crate::import::input::{UTF_8_HINT, unreadable};
use crate::{CliError, Result};

/// If several fit the header equally well, the first one counts.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be among these first lines.
const HEADER_LINE_MAX: usize = 100;

#[derive(Debug)]
pub(super) struct Header {
    /// The position in the text, in bytes.
    pub(super) offset: usize,
    delimiter: u8,
    record: Record,
    columns: Vec<Column>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    /// Has the index of its field.
    Field(usize),
    LeftOut,
    /// Spreadsheets add such columns beside a table. They must be empty.
    Unnamed,
}

/// The file, and the command that gets its rows.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) name: &'a str,
    pub(super) fields: &'a [FieldType],
    pub(super) options: &'a RowOptions,
}

impl<'a> Table<'a> {
    /// Takes the first line of `start` that is a valid header. The lines above it are a title.
    pub(super) fn find_header(self, start: &[u8]) -> Result<Header> {
        // The line that names the most fields is most likely meant as the header, so its error is the one to report.
        let mut most_known = 0;
        let mut error = self.no_header();
        let offsets = [0].into_iter().chain(line_ends(start));
        for (line, offset) in (1..=HEADER_LINE_MAX).zip(offsets) {
            for delimiter in DELIMITERS {
                let mut reader = CsvReader::new(&start[offset..], delimiter, line);
                let Ok(Some(record)) = reader.next_record() else { continue };
                let known = self.count_known(&record);
                if known <= most_known {
                    continue;
                }
                match self.columns(&record) {
                    Ok(columns) => {
                        let header = Header { offset, delimiter, record, columns };
                        self.check_title(&start[..offset], &header)?;
                        if !start[..offset].trim_ascii().is_empty() {
                            tracing::warn!("skipping the title above line {line} of {}", self.name);
                        }
                        return Ok(header);
                    }
                    Err(wrong_header) => {
                        most_known = known;
                        error = wrong_header;
                    }
                }
            }
        }
        Err(error)
    }

    fn no_header(self) -> CliError {
        let names: Vec<_> = self.fields.iter().map(|typed| &*typed.field.name).collect();
        let Self { name, options, .. } = self;
        let command = &options.command;
        let text =
            format!("{name} has no header with the fields of `{command}`: {}", names.join(", "));
        refusal(text, COLUMN_HINT)
    }

    fn count_known(self, record: &Record) -> usize {
        let mut known: Vec<_> = record.cells.iter().filter_map(|cell| self.column(cell)).collect();
        known.retain(|column| *column != Column::Unnamed);
        known.len()
    }

    /// Returns `None` if the command has no such field.
    fn column(self, title: &Cell) -> Option<Column> {
        let title = title_of(title);
        match self.options.field_for(title) {
            None => Some(Column::LeftOut),
            Some(name) if name.is_empty() => Some(Column::Unnamed),
            Some(name) => find_field(self.fields, &name).map(Column::Field),
        }
    }

    fn columns(self, header: &Record) -> Result<Vec<Column>> {
        let location = format!("line {} of {}", header.line, self.name);
        let command = &self.options.command;
        let mut columns = Vec::new();
        for cell in &header.cells {
            if str::from_utf8(&cell.bytes).is_err() {
                return Err(refusal(format!("{location} is not UTF-8"), UTF_8_HINT));
            }
            let problem = match self.column(cell) {
                None => format!("`{command}` has no field for the column {:?}", title_of(cell)),
                Some(column @ Column::Field(index)) if columns.contains(&column) => {
                    format!("two columns are for the field `{}`", self.fields[index].field.name)
                }
                Some(column) => {
                    columns.push(column);
                    continue;
                }
            };
            return Err(refusal(format!("{location}: {problem}"), COLUMN_HINT));
        }
        for (index, FieldType { field, .. }) in self.fields.iter().enumerate() {
            if field.is_required && !columns.contains(&Column::Field(index)) {
                let text = format!(
                    "{location}: no column is for the field `{}` of `{command}`",
                    field.name
                );
                return Err(refusal(text, COLUMN_HINT));
            }
        }
        Ok(columns)
    }

    /// Refuses a title that looks like a row, as after a table was sorted together with its header.
    fn check_title(self, title: &[u8], header: &Header) -> Result<()> {
        let header_line = header.record.line;
        let mut reader = CsvReader::new(title, header.delimiter, 1);
        loop {
            let problem = match reader.next_record() {
                Ok(None) => return Ok(()),
                Ok(Some(record)) if !self.looks_like_row(&record, header) => continue,
                Ok(Some(record)) => {
                    format!("line {} of {} looks like a row", record.line, self.name)
                }
                // The header may be the text of a cell.
                Err(_) => format!("{} has an unclosed quote", self.name),
            };
            let text = format!("{problem}, above the header in line {header_line}");
            return Err(refusal(text, "move it below the header, or delete it"));
        }
    }

    fn looks_like_row(self, record: &Record, header: &Header) -> bool {
        let filled = filled_cells(record);
        if record.cells.len() != header.columns.len() || filled == 0 {
            return false;
        }
        let has_required_fields = header.columns.iter().zip(&record.cells).all(|(column, cell)| {
            let Column::Field(index) = column else { return true };
            !self.fields[*index].field.is_required || !cell.bytes.trim_ascii().is_empty()
        });
        let is_valid =
            has_required_fields && self.rows(header, io::empty()).convert(record).is_ok();
        is_valid || filled > 1.max(filled_cells(&header.record) / 2)
    }

    /// `input` begins with the header.
    pub(super) fn rows<R: BufRead>(self, header: &'a Header, input: R) -> TableRows<'a, R> {
        let mut records = CsvReader::new(input, header.delimiter, header.record.line);
        // A header such as `id, name` shows that a space follows each delimiter.
        let later_titles = &header.record.cells[1..];
        records.is_padded = !later_titles.is_empty()
            && later_titles.iter().all(|title| !title.is_quoted && title.bytes.starts_with(b" "));
        TableRows {
            table: self,
            header,
            records,
            values: ValueReader::new(self.options, header.delimiter == b','),
            titles: Vec::new(),
            first_empty_cells: vec![None; header.columns.len()],
        }
    }
}

fn title_of(cell: &Cell) -> String {
    // After `, `, the parser has not recognised the quotes.
    String::from_utf8_lossy(&cell.bytes).trim().trim_matches('"').to_owned()
}

fn filled_cells(record: &Record) -> usize {
    record.cells.iter().filter(|cell| !cell.bytes.trim_ascii().is_empty()).count()
}

pub(super) struct TableRows<'a, R> {
    table: Table<'a>,
    header: &'a Header,
    records: CsvReader<R>,
    values: ValueReader<'a>,
    /// The header as `records` has read it.
    titles: Vec<Cell>,
    /// For each column of strings without a null, whether its first empty cell had quotes.
    first_empty_cells: Vec<Option<bool>>,
}

impl<R: BufRead> TableRows<'_, R> {
    /// Returns the line of the next row, and the row as a JSON object.
    pub(super) fn next_row(&mut self) -> Result<Option<(usize, String)>> {
        while let Some(record) =
            self.records.next_record().map_err(|error| self.csv_error(error))?
        {
            if self.titles.is_empty() {
                self.titles = record.cells;
            } else if !self.is_gap(&record)? {
                return Ok(Some((record.line, self.convert(&record)?)));
            }
        }
        Ok(None)
    }

    fn location(&self, line: usize) -> String {
        format!("line {line} of {}", self.table.name)
    }

    fn csv_error(&self, error: CsvError) -> CliError {
        match error {
            CsvError::Io(error) => unreadable(self.table.name, &error),
            CsvError::Quote { line, column } => refusal(
                format!(
                    "{}, column {column}: the cell does not end with its closing quote",
                    self.location(line)
                ),
                "in a cell with quotes, write each quote of the text twice",
            ),
            CsvError::TooLong { line } => {
                CliError::input(format!("{} is too long for a command", self.location(line)))
            }
        }
    }

    /// Returns true for an empty row of a spreadsheet. psql writes a row of NULLs in the same way.
    fn is_gap(&self, record: &Record) -> Result<bool> {
        if filled_cells(record) > 0 {
            return Ok(false);
        }
        let may_be_row = record.cells.len() == self.header.columns.len()
            && self.header.columns.iter().zip(&record.cells).all(|(column, cell)| {
                let Column::Field(index) = column else { return true };
                let FieldType { field, ty } = &self.table.fields[*index];
                ty.has_null()
                    || !field.is_required
                    || (ty.has_empty_text() && *cell != Cell::default())
            });
        match self.table.options.empty_rows {
            _ if !may_be_row => Ok(true),
            Some(choice) => Ok(choice == EmptyRows::Skip),
            None => Err(refusal(
                format!(
                    "{} is empty, but `{}` would take it",
                    self.location(record.line),
                    self.table.options.command
                ),
                "add `--empty-rows skip` or `--empty-rows import`",
            )),
        }
    }

    fn convert(&mut self, record: &Record) -> Result<String> {
        let header = self.header;
        if record.cells.len() != header.columns.len() {
            let text = format!(
                "{} has {} columns, but the header has {}",
                self.location(record.line),
                record.cells.len(),
                header.columns.len()
            );
            return Err(refusal(text, "a cell that contains the delimiter needs quotes"));
        }
        if self.repeats_header(record) {
            let text = format!("{} repeats the header", self.location(record.line));
            return Err(refusal(text, "delete the line, or put a cell in quotes if it is a row"));
        }
        let mut object = JsonObject::default();
        for (index, cell) in record.cells.iter().enumerate() {
            self.add_cell(&mut object, index, cell).map_err(|wrong| {
                let title = title_of(&header.record.cells[index]);
                wrong_value(
                    &format!("{}, column {} ({title:?})", self.location(record.line), index + 1),
                    &wrong,
                )
            })?;
        }
        Ok(object.finish())
    }

    /// Returns true for the header of a second file that was appended, which may begin with a byte order mark.
    fn repeats_header(&self, record: &Record) -> bool {
        let Some((first_title, later_titles)) = self.titles.split_first() else { return false };
        if record.cells[1..] != *later_titles {
            return false;
        }
        let first = &record.cells[0];
        let unmarked = Cell { bytes: without_byte_order_mark(&first.bytes).to_vec(), ..*first };
        let is_marked = unmarked.bytes.len() < first.bytes.len();
        first == first_title || (is_marked && title_of(&unmarked) == title_of(first_title))
    }

    fn add_cell(
        &mut self,
        object: &mut JsonObject,
        column: usize,
        cell: &Cell,
    ) -> Result<(), WrongValue> {
        let wrong = |problem| WrongValue::in_text(&String::from_utf8_lossy(&cell.bytes), problem);
        let FieldType { field, ty } = match self.header.columns[column] {
            Column::Field(index) => &self.table.fields[index],
            Column::Unnamed if !cell.bytes.trim_ascii().is_empty() => {
                return Err(wrong(Problem::Expected("in a column with a name")));
            }
            Column::Unnamed | Column::LeftOut => return Ok(()),
        };
        let text = str::from_utf8(&cell.bytes).map_err(|_| wrong(Problem::NotUtf8))?;
        if text == r"\N" && !cell.is_quoted && self.header.delimiter == b'\t' {
            return Err(wrong(Problem::EscapedNull));
        }
        // psql writes NULL as nothing, and the empty string as `""`.
        let is_null = if ty.has_empty_text() {
            text.is_empty() && !cell.is_quoted
        } else {
            text.trim().is_empty()
        };
        if is_null && ty.has_null() {
            object.push(&field.name, "null");
        } else if is_null && !field.is_required {
            // The field is left out.
        } else if is_null && !ty.has_empty_text() {
            return Err(wrong(Problem::Null));
        } else {
            // A spreadsheet writes the empty string as nothing. But a file with both forms means two things by them.
            if text.is_empty()
                && *self.first_empty_cells[column].get_or_insert(cell.is_quoted) != cell.is_quoted
            {
                return Err(wrong(Problem::NullAndEmpty));
            }
            object.push(&field.name, &self.values.text(ty, text)?);
        }
        Ok(())
    }
}
