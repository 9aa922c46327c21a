//! Reads a CSV file as a table: finds its header and its delimiter.

use std::io;

use super::columns::{Column, Titles};
use super::csv::{Backslashes, Cell, CsvReader, Dialect, Quotes, Record};
use super::field_path::FieldPath;
use super::fix::{Fix, TITLE, words};
use super::problem::{Finding, Problem, shorten};
use super::report::UNCHECKED;
use super::table_rows::{TableRows, shown};
use super::value_type::FieldType;
use super::values::ValueReader;
use super::{Evidence, RowOptions, refusal};
use crate::import::input::line_ends;
use crate::{CliError, Result};

/// If several fit the header equally well, the first one counts.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header must be among these first lines.
const HEADER_LINE_MAX: usize = 100;
/// The most columns that options can add behind those of the header.
const EXTRA_COLUMNS_MAX: usize = 500;

#[derive(Debug)]
pub(super) struct Header {
    /// The position in the text, in bytes.
    pub(super) offset: usize,
    pub(super) dialect: Dialect,
    pub(super) record: Record,
    /// A column for each title, and then those that `--column` names by a higher number.
    pub(super) columns: Vec<Column>,
    /// The problems of the header, and of the lines above it.
    pub(super) findings: Vec<Finding>,
    /// True if the lines above the header have any text.
    pub(super) has_title: bool,
}

impl Header {
    /// Returns true if the record has a cell for each title, and a column for each cell.
    pub(super) fn fits(&self, record: &Record) -> bool {
        (self.record.cells.len()..=self.columns.len()).contains(&record.cells.len())
    }

    /// Returns a problem for each optional field that no column fills.
    pub(super) fn unfilled(&self, fields: &[FieldType]) -> impl Iterator<Item = Finding> {
        let used: Vec<_> = self.columns.iter().filter_map(Column::path).collect();
        let unused = FieldPath::unused(fields, &used).into_iter();
        unused.filter(|path| path.is_optional(fields)).map(|path| {
            let problem = Problem::MissingField(path.name(fields));
            Finding::of_line(self.record.line, None, String::new(), problem)
        })
    }
}

/// The file, and the command that gets its rows.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    pub(super) name: &'a str,
    pub(super) fields: &'a [FieldType],
    pub(super) options: &'a RowOptions,
}

impl Table<'_> {
    /// Takes the first line of `start` that is a valid header, or else the line that names the most fields. The lines
    /// above it are a title.
    pub(super) fn find_header(self, start: &[u8], evidence: &Evidence) -> Result<Header> {
        let start = self.options.header.as_ref().map_or(start, |header| header.as_bytes());
        let mut most_known = 0;
        let mut best: Option<Header> = None;
        let lines = (1..=HEADER_LINE_MAX).zip([0].into_iter().chain(line_ends(start)));
        'search: for (line, offset) in lines {
            for delimiter in DELIMITERS {
                if let Some((known, header)) = self.header_at(start, offset, line, delimiter)
                    && known > most_known
                {
                    most_known = known;
                    if best.insert(header).findings.is_empty() {
                        break 'search;
                    }
                }
            }
        }
        let mut header = best.ok_or_else(|| self.no_header(start))?;
        let has_placeholder = self.options.choice_for(TITLE).is_some();
        if has_placeholder && !header.record.cells.iter().any(|cell| title_of(cell) == TITLE) {
            let text = format!("{} has no column {TITLE}", self.name);
            return Err(refusal(
                text,
                "write the title of a column instead, or remove that option",
            ));
        }
        let above = self.check_title(&start[..header.offset], &header, evidence);
        header.findings.extend(above);
        Ok(header)
    }

    /// Reads a line as a header, and counts its known titles.
    fn header_at(
        self,
        start: &[u8],
        offset: usize,
        line: usize,
        delimiter: u8,
    ) -> Option<(usize, Header)> {
        let Self { fields, options, .. } = self;
        let has_escapes = options.backslashes == Some(Backslashes::Escape);
        let mut dialect = Dialect { delimiter, has_escapes, quotes: options.quotes };
        let record = CsvReader::new(&start[offset..], dialect, line).next_record().ok()??;
        // `name;` is no title, although it finds the field `name`.
        let first = &record.cells[0].bytes;
        let has_other_delimiter = record.cells.len() == 1
            && [first.first(), first.last()].iter().flatten().any(|byte| DELIMITERS.contains(byte));
        let is_skipped = options.header.is_none() && options.skipped_lines.contains(&line);
        if record.damage.is_some() || has_other_delimiter || is_skipped {
            return None;
        }
        // A quote is no part of a name.
        if record.cells.iter().any(|title| title.is_quoted) {
            dialect.quotes = Some(Quotes::Enclose);
        }
        let mut titles: Vec<_> = record.cells.iter().map(title_of).collect();
        let is_known = |title: &&String| {
            options.choice_for(title).is_some() || FieldPath::find(fields, title).is_some()
        };
        let known = titles.iter().filter(|title| !title.is_empty()).filter(is_known).count();
        let numbers = options.columns.iter().filter_map(|choice| choice.column.strip_prefix('#'));
        let width = numbers.filter_map(|number| number.parse().ok()).max().unwrap_or(0);
        titles.resize(width.clamp(titles.len(), titles.len() + EXTRA_COLUMNS_MAX), String::new());
        let titles = Titles { titles: &titles, fields, options, parent: "" };
        let columns = titles.columns();
        let finding = |(column, problem)| Finding::of_line(line, column, String::new(), problem);
        let findings = titles.problems(&columns).into_iter().map(finding).collect();
        let has_title =
            start[..offset].iter().any(|byte| *byte != delimiter && !b"\" \t\r\n".contains(byte));
        Some((known, Header { offset, dialect, record, columns, findings, has_title }))
    }

    /// Asks for a header if the first line has a number, and otherwise for the titles of the fields.
    fn no_header(self, start: &[u8]) -> CliError {
        let Self { name, fields, options } = self;
        let leaves = FieldPath::leaves(fields);
        let names = Vec::from_iter(leaves.iter().map(|leaf| leaf.name(fields)));
        let readings = DELIMITERS.into_iter().rev().filter_map(|delimiter| {
            let dialect = Dialect { delimiter, has_escapes: false, quotes: options.quotes };
            let record = CsvReader::new(start, dialect, 1).next_record().ok()??;
            Some((delimiter, Vec::from_iter(record.cells.iter().map(title_of))))
        });
        let (delimiter, cells) = readings.max_by_key(|(_, cells)| cells.len()).unwrap_or_default();
        let mut fixes = Vec::from_iter(names.iter().cloned().map(Fix::Title));
        if cells.iter().any(|cell| cell.parse::<f64>().is_ok()) {
            fixes = vec![Fix::Header { columns: cells.len(), delimiter: delimiter.into() }];
        }
        if options.zone.is_none() && leaves.iter().any(|leaf| leaf.field(fields).ty.needs_offset())
        {
            fixes.push(Fix::UtcOffset);
        }
        let mut text = format!(
            "{name} has no header with the fields of `{}`: {}\nits first line has: {}",
            options.command,
            names.join(", "),
            Vec::from_iter(cells.iter().map(|cell| format!("{:?}", shorten(cell)))).join(", ")
        );
        if self.may_have_text_format(delimiter)
            && cells.contains(&String::new())
            && leaves
                .iter()
                .any(|leaf| leaf.takes_null(fields) && leaf.field(fields).ty.has_empty_text())
        {
            text += &format!("\nan empty cell {}", Problem::AmbiguousEmpty);
            fixes.push(Fix::Null(String::new()));
        }
        let advice = format!(
            "`--header` names the columns of a file without titles, and `--column` finds a title's field. \
             Fill in the words in capitals:\n{} {}\n{UNCHECKED}",
            options.command_line,
            words(&fixes)
        );
        refusal(text, &advice)
    }

    /// Returns true if no option rules out the text format of a database, in which an empty cell is the empty string.
    pub(super) fn may_have_text_format(self, delimiter: u8) -> bool {
        delimiter == b'\t' && self.options.nulls.is_empty() && self.options.backslashes.is_none()
    }

    /// Refuses a title that looks like a row, as after a table was sorted together with its header.
    fn check_title(self, title: &[u8], header: &Header, evidence: &Evidence) -> Vec<Finding> {
        let mut reader = CsvReader::new(title, header.dialect, 1);
        let mut findings = Vec::new();
        while let Ok(Some(record)) = reader.next_record() {
            let filled = filled_cells(&record);
            let problem = match &record.damage {
                _ if self.options.skipped_lines.contains(&record.line) => continue,
                // The header may be the text of a cell.
                Some(_) => Problem::UnclosedQuote,
                None if !header.fits(&record) || filled == 0 => continue,
                None if self.is_row(&record, header, evidence) => Problem::AboveHeader,
                None if filled > 1.max(filled_cells(&header.record) / 2) => {
                    Problem::NoRow("a title")
                }
                None => continue,
            };
            findings.push(Finding::of_line(record.line, None, shown(&record.cells[0]), problem));
        }
        findings
    }

    /// Returns true if the record is a valid row, at least with options.
    fn is_row(self, record: &Record, header: &Header, evidence: &Evidence) -> bool {
        let has_required_fields = header.columns.iter().zip(&record.cells).all(|(column, cell)| {
            column.path().is_none_or(|path| path.is_optional(self.fields) || !cell.is_blank())
        });
        let mut values = ValueReader::new(self.options, evidence.clone());
        TableRows::new(self, header, Box::new(io::empty()))
            .convert(&mut record.cells.clone(), &mut values);
        has_required_fields && !values.findings.iter().any(|finding| finding.problem.is_misfit())
    }
}

pub(super) fn title_of(cell: &Cell) -> String {
    // After `, `, the parser has not recognised the quotes.
    String::from_utf8_lossy(&cell.bytes).trim().trim_matches('"').to_owned()
}

pub(super) fn filled_cells(record: &Record) -> usize {
    record.cells.iter().filter(|cell| !cell.is_blank()).count()
}
