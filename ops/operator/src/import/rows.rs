//! Turns each row of a file into a command. The file has CSV (`table.rs`), a JSON array or JSON lines.
//!
//! The types of the command say how to read each value (`value_type.rs`, `values.rs`). A value that could mean two things,
//! or that would lose digits, is refused. An option then says what it means (`notation.rs`). The error has all problems of
//! the file, with their options (`report.rs`, `fix.rs`).
//!
//! The delimiter does not tell which program wrote a file, but other cells often do. So a first pass, the *survey*,
//! gathers their [`Evidence`], and all later passes read the file with it.

mod bytes;
mod columns;
mod csv;
mod escaping;
mod field_path;
mod fix;
mod notation;
mod nulls;
mod numbers;
mod postgres_array;
mod problem;
mod report;
#[cfg(test)]
mod rows_test;
mod table;
mod table_rows;
mod times;
mod value_type;
mod values;
mod zone;

pub use encoding_rs::Encoding;
use quorate_schema::Schema;
use serde_json::value::RawValue;

pub use self::bytes::ByteNotation;
pub use self::csv::{Backslashes, Quotes};
use self::escaping::Escaping;
use self::notation::Notation;
pub use self::numbers::DecimalMark;
use self::problem::Finding;
pub(super) use self::report::report;
use self::table::{Header, Table, title_of};
use self::table_rows::TableRows;
pub use self::times::DateOrder;
use self::value_type::ValueType;
use self::values::{JsonObject, ValueReader};
pub use self::zone::Zone;
use super::file::CommandLine;
use super::input::{Input, Items, until_end};
use super::json_values::JsonValue;
use crate::escape::one_line;
use crate::{CliError, Result};

#[derive(Debug, Clone, Default)]
pub struct RowOptions {
    /// The name of the command that gets each row.
    pub command: String,
    /// The user's command line, to which an error adds options.
    pub command_line: String,
    /// The line with the titles, for a file that lacks it.
    pub header: Option<String>,
    pub columns: Vec<ColumnChoice>,
    /// Each is `COLUMN=FORMAT`.
    pub formats: Vec<String>,
    pub encoding: Option<&'static Encoding>,
    /// The numbers of lines that are no rows, or of items in a JSON array.
    pub skipped_lines: Vec<usize>,
    /// Takes a small number for microseconds, although it is more likely seconds or milliseconds.
    pub allows_1970: bool,
    pub date_order: Option<DateOrder>,
    pub decimal_mark: Option<DecimalMark>,
    /// Applies to the times that have no offset or zone of their own.
    pub zone: Option<Zone>,
    pub empty_rows: Option<EmptyRows>,
    /// Cuts off the digits of a timestamp beyond the microsecond. Two rows may then get the same key.
    pub cuts_nanoseconds: bool,
    pub bytes: Option<ByteNotation>,
    /// Takes a number such as `1.5E+12` for exact, although a spreadsheet may have rounded it.
    pub allows_exponents: bool,
    /// The cells that stand for null, if they have no quotes. Without any, this is the empty cell.
    pub nulls: Vec<String>,
    pub backslashes: Option<Backslashes>,
    pub quotes: Option<Quotes>,
    /// Adds empty cells to a row that has fewer than the header.
    pub fills_short_rows: bool,
}

/// Says which field gets a column of CSV, or a key of a row in JSON.
#[derive(Debug, Clone)]
pub struct ColumnChoice {
    pub column: String,
    /// A name, or a path such as `visit.day`. `None` leaves the column out.
    pub field: Option<String>,
}

/// The treatment of a row without any value, if the command would take it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EmptyRows {
    Skip,
    Import,
}

impl RowOptions {
    /// A later choice replaces an earlier one.
    fn choice_for(&self, column: &str) -> Option<&ColumnChoice> {
        self.columns.iter().rfind(|choice| choice.column == column)
    }

    fn describes_csv(&self) -> bool {
        !self.nulls.is_empty()
            || self.backslashes.is_some()
            || self.quotes.is_some()
            || self.fills_short_rows
    }
}

/// The facts from the whole file that leave a doubtful cell with one meaning.
#[derive(Debug, Clone, Default)]
struct Evidence {
    /// For each field, by its id.
    notations: Vec<Notation>,
    escaping: Escaping,
    /// True if a row has as many cells as the header.
    has_row_like_header: bool,
}

/// All that is needed to read the rows of one file.
#[derive(Debug)]
pub(super) struct Rows {
    options: RowOptions,
    argument: ValueType,
    layout: Layout,
    evidence: Evidence,
}

#[derive(Debug)]
enum Layout {
    Csv(Header),
    Json { is_array: bool },
}

struct Row {
    /// The line, or the position in a JSON array.
    number: usize,
    /// Has no meaning if the row has a problem.
    json: String,
    /// True if at most half of the cells have a value, as in a line with totals.
    is_sparse: bool,
    /// True if an unclosed quote may have swallowed later rows.
    hides_rows: bool,
}

/// Returns the next row, and leaves its problems in the reader.
type NextRow<'a> = Box<dyn FnMut(&mut ValueReader<'a>) -> Result<Option<Row>> + Send + 'a>;

impl Rows {
    pub(super) fn new(input: &Input, schema: &Schema, options: RowOptions) -> Result<Self> {
        let (argument, paths) = argument_of(schema, &options.command)?;
        let notations = Notation::of_fields(&argument, paths, &options)?;
        let evidence = Evidence { notations, ..Evidence::default() };
        let start = input.start()?;
        let name = &input.name;
        if start.trim_ascii().is_empty() {
            return Err(CliError::input(format!("{name} is empty")));
        }
        let layout = match (&argument, input.opening_bracket()?) {
            (ValueType::Object(fields), None) => Layout::Csv(
                Table { name, fields, options: &options }.find_header(&start, &evidence)?,
            ),
            (_, None) if input.json_values(false).next().is_some_and(|first| first.is_err()) => {
                let command = &options.command;
                let text =
                    format!("`{command}` has no named fields for columns, and {name} is not JSON");
                return Err(refusal(text, "write each value as JSON, on a line of its own"));
            }
            _ if options.describes_csv() => {
                let text = format!("{name} is JSON, but an option describes CSV");
                let advice =
                    "leave out `--null`, `--backslashes`, `--quotes` and `--fill-short-rows`";
                return Err(refusal(text, advice));
            }
            (_, bracket) => Layout::Json { is_array: bracket == Some(b'[') },
        };
        let mut rows = Self { options, argument, layout, evidence };
        // The survey. The next pass reports the problems.
        let mut values = rows.values();
        values.is_survey = true;
        let mut next_row = rows.reader(input);
        while let Ok(Some(_)) = next_row(&mut values) {
            values.findings.clear();
        }
        drop(next_row);
        rows.evidence = values.evidence;
        Ok(rows)
    }

    /// Returns the state for a new pass, with the problems of the header.
    fn values(&self) -> ValueReader<'_> {
        let mut values = ValueReader::new(&self.options, self.evidence.clone());
        values.findings = self.header().map(|header| header.findings.clone()).unwrap_or_default();
        values
    }

    fn reader<'a>(&'a self, input: &'a Input) -> NextRow<'a> {
        let Self { options, argument, .. } = self;
        if let Some(header) = self.header() {
            let table =
                Table { name: &input.name, fields: argument.fields().unwrap_or_default(), options };
            let mut rows = TableRows::new(table, header, input.text());
            return Box::new(move |values| rows.next_row(values));
        }
        let mut items = input.json_values(self.is_array()).filter(|item| {
            !item.as_ref().is_ok_and(|item| options.skipped_lines.contains(&item.number))
        });
        Box::new(move |values| {
            let Some(JsonValue { number, json }) = items.next().transpose()? else {
                return Ok(None);
            };
            values.number = number;
            let json = values.row(argument, &json);
            Ok(Some(Row { number, json, is_sparse: false, hides_rows: false }))
        })
    }

    fn header(&self) -> Option<&Header> {
        if let Layout::Csv(header) = &self.layout { Some(header) } else { None }
    }

    pub(super) fn command_name(&self) -> &str {
        &self.options.command
    }

    pub(super) fn is_array(&self) -> bool {
        matches!(self.layout, Layout::Json { is_array: true })
    }

    /// Returns the line of the header, if there is a title above it.
    pub(super) fn line_after_title(&self) -> Option<usize> {
        self.header().filter(|header| header.has_title).map(|header| header.record.line)
    }

    /// Reads `input` from its start, up to the first problem.
    pub(super) fn commands<'a>(&'a self, input: &'a Input) -> Items<'a, CommandLine> {
        let mut values = self.values();
        let mut next_row = self.reader(input);
        until_end(move || {
            let row = next_row(&mut values)?;
            if let Some(finding) = values.findings.first() {
                return Err(CliError::input(self.describe(finding, input)));
            }
            let Some(Row { number, json, .. }) = row else { return Ok(None) };
            let mut command = JsonObject::default();
            command.push(&self.options.command, &json);
            let json =
                RawValue::from_string(command.finish()).expect("each value is converted to JSON");
            Ok(Some(CommandLine { number, json }))
        })
    }

    fn describe(&self, finding: &Finding, input: &Input) -> String {
        let Finding { number, column, field, shown, problem } = finding;
        let path = &self.evidence.notations[*field].path;
        let place = match (&self.layout, column) {
            (Layout::Csv(header), Some(column)) => {
                let title = header.record.cells.get(*column).map(title_of).unwrap_or_default();
                format!(", column {} ({title:?})", column + 1)
            }
            _ if path.is_empty() => String::new(),
            _ => format!(", at {path:?}"),
        };
        let unit = if self.is_array() { "item" } else { "line" };
        let subject =
            if shown.is_empty() { String::new() } else { format!(": {}", one_line(shown)) };
        format!("{unit} {number} of {}{place}{subject} {problem}", input.name)
    }
}

/// Returns the type of the command's argument, and the paths of its fields.
fn argument_of(schema: &Schema, name: &str) -> Result<(ValueType, Vec<String>)> {
    let commands = schema.commands();
    let Some(command) = commands.iter().find(|command| command.has_name(name)) else {
        let text = format!("{} has no command `{name}`", schema.name);
        return Err(CliError::input(text).hint("`quorate call` lists the commands"));
    };
    let Some(argument) = command.argument else {
        return Err(CliError::input(format!("`{name}` has no fields, so it takes no rows")));
    };
    Ok(ValueType::of(schema, argument))
}

fn refusal(text: String, advice: &str) -> CliError {
    CliError::input(text).hint(format!("nothing was sent; {advice}"))
}
