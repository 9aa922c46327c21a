//! Turns each row of a file into a command. The file has CSV (`table.rs`), a JSON array or JSON lines.
//!
//! The types of the command say how to read each value (`value_type.rs`, `values.rs`). A value that could mean two things,
//! or that would lose digits, is refused. An option then says what it means.
//!
//! The delimiter does not tell which program wrote a file, but other cells often do. So a first pass, the *survey*,
//! gathers their [`Evidence`], and all later passes read the file with it.

mod bytes;
mod csv;
mod escaping;
mod field_path;
mod nulls;
mod numbers;
mod postgres_array;
mod problem;
#[cfg(test)]
mod rows_test;
mod table;
mod table_rows;
mod times;
mod value_type;
mod values;

use quorate_schema::Schema;
use serde_json::value::RawValue;

pub use self::bytes::ByteNotation;
pub use self::csv::{Backslashes, Quotes};
use self::escaping::Escaping;
pub use self::numbers::DecimalMark;
use self::numbers::ShownMarks;
use self::problem::Problem;
use self::table::{Header, Table};
use self::table_rows::TableRows;
pub use self::times::{DateOrder, UtcOffset};
use self::value_type::{FieldType, ValueType};
use self::values::{JsonObject, ValueReader, WrongValue};
use super::file::CommandLine;
use super::input::{Input, Items, until_end};
use super::json_values::JsonValue;
use crate::{CliError, Result};

#[derive(Debug, Clone, Default)]
pub struct RowOptions {
    /// The name of the command that gets each row.
    pub command: String,
    pub columns: Vec<ColumnChoice>,
    pub date_order: Option<DateOrder>,
    pub decimal_mark: Option<DecimalMark>,
    /// Applies to the times that have no offset of their own.
    pub utc_offset: Option<UtcOffset>,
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
    /// Returns `None` if the column is left out.
    fn field_for(&self, column: String) -> Option<String> {
        match self.columns.iter().find(|choice| choice.column == column) {
            Some(choice) => choice.field.clone(),
            None => Some(column),
        }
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
    marks: ShownMarks,
    escaping: Escaping,
}

/// All that is needed to read the rows of one file.
#[derive(Debug)]
pub(super) struct Rows {
    options: RowOptions,
    layout: Layout,
    evidence: Evidence,
}

#[derive(Debug)]
enum Layout {
    Csv { fields: Vec<FieldType>, header: Header },
    Json { argument: ValueType, is_array: bool },
}

impl Layout {
    fn survey(&self, input: &Input, options: &RowOptions) -> Result<Evidence> {
        Ok(match self {
            Self::Csv { fields, header } => {
                let table = Table { name: &input.name, fields, options };
                let text = input.text_from(header.offset)?;
                TableRows::new(table, header, Evidence::default(), text).survey()
            }
            Self::Json { argument, is_array } if argument.has_fractions() => {
                let mut values = ValueReader::new(options, ShownMarks::default());
                // The next pass reports the errors.
                for row in input.json_values(*is_array).flatten() {
                    let _ = values.row(argument, &row.json);
                }
                Evidence { marks: values.marks, ..Evidence::default() }
            }
            Self::Json { .. } => Evidence::default(),
        })
    }
}

impl Rows {
    pub(super) fn new(input: &Input, schema: &Schema, options: RowOptions) -> Result<Self> {
        let argument = argument_of(schema, &options.command)?;
        let start = input.start()?;
        let name = &input.name;
        if start.trim_ascii().is_empty() {
            return Err(CliError::input(format!("{name} is empty")));
        }
        let layout = match (argument, input.opening_bracket()?) {
            (ValueType::Object(fields), None) => {
                let header =
                    Table { name, fields: &fields, options: &options }.find_header(&start)?;
                Layout::Csv { fields, header }
            }
            (_, None) if input.json_values(false).next().is_some_and(|first| first.is_err()) => {
                let text = format!(
                    "`{}` has no named fields for columns, and {name} is not JSON",
                    options.command
                );
                return Err(refusal(text, "write each value as JSON, on a line of its own"));
            }
            _ if options.describes_csv() => {
                let text = format!("{name} is JSON, but an option describes CSV");
                let advice =
                    "leave out `--null`, `--backslashes`, `--quotes` and `--fill-short-rows`";
                return Err(refusal(text, advice));
            }
            (argument, bracket) => Layout::Json { argument, is_array: bracket == Some(b'[') },
        };
        let evidence = layout.survey(input, &options)?;
        Ok(Self { options, layout, evidence })
    }

    pub(super) fn command_name(&self) -> &str {
        &self.options.command
    }

    pub(super) fn is_array(&self) -> bool {
        matches!(self.layout, Layout::Json { is_array: true, .. })
    }

    /// Reads `input` from its start.
    pub(super) fn commands<'a>(&'a self, input: &'a Input) -> Items<'a, CommandLine> {
        let options = &self.options;
        match &self.layout {
            Layout::Csv { fields, header } => {
                let table = Table { name: &input.name, fields, options };
                let text = match input.text_from(header.offset) {
                    Ok(text) => text,
                    Err(error) => return Box::new(std::iter::once(Err(error))),
                };
                let mut rows = TableRows::new(table, header, self.evidence.clone(), text);
                until_end(move || {
                    rows.next_row()?.map(|(line, row)| self.command(line, &row)).transpose()
                })
            }
            Layout::Json { argument, is_array } => {
                let mut values = ValueReader::new(options, self.evidence.marks.clone());
                Box::new(input.json_values(*is_array).map(move |row| {
                    let JsonValue { number, line, json } = row?;
                    let row = values.row(argument, &json).map_err(|wrong| {
                        let item =
                            if *is_array { format!(", item {number}") } else { String::new() };
                        wrong_json_row(&format!("line {line} of {}{item}", input.name), &wrong)
                    })?;
                    self.command(number, &row)
                }))
            }
        }
    }

    fn command(&self, number: usize, row: &str) -> Result<CommandLine> {
        let mut command = JsonObject::default();
        command.push(&self.options.command, row);
        let json = RawValue::from_string(command.finish());
        let json =
            json.map_err(|error| CliError::input(format!("row {number} is not JSON: {error}")))?;
        Ok(CommandLine { number, json })
    }
}

fn argument_of(schema: &Schema, name: &str) -> Result<ValueType> {
    let commands = schema.commands();
    let Some(command) = commands.iter().find(|command| command.has_name(name)) else {
        let text = format!("{} has no command `{name}`", schema.name);
        return Err(CliError::input(text).hint("`quorate call` lists the commands"));
    };
    let Some(argument) = command.argument else {
        return Err(CliError::input(format!("`{name}` has no fields, so it takes no rows")));
    };
    Ok(ValueType::of(schema, argument, &command.variant.schema["properties"][command.name]))
}

fn refusal(text: String, advice: &str) -> CliError {
    CliError::input(text).hint(format!("nothing was sent; {advice}"))
}

/// `--column` applies only to the keys of the row itself, so only their errors offer it.
fn wrong_json_row(location: &str, wrong: &WrongValue) -> CliError {
    let advice = match &wrong.problem {
        Problem::UnknownField(key) if wrong.path.is_empty() => format!(
            "add `--column '{key}='` to leave the key out, or `--column '{key}=FIELD'` to give it to a field"
        ),
        Problem::MissingField(field) if wrong.path.is_empty() => {
            format!("add the field to the row, or give it another key with `--column KEY={field}`")
        }
        _ => return wrong_value(location, wrong),
    };
    refusal(format!("{location}: {} {}", wrong.shown, wrong.problem), &advice)
}

fn wrong_value(location: &str, WrongValue { path, shown, problem }: &WrongValue) -> CliError {
    let path: Vec<_> = path.iter().rev().map(String::as_str).collect();
    let field = if path.is_empty() { String::new() } else { format!(", at {:?}", path.join(".")) };
    let text = format!("{location}{field}: {shown} {problem}");
    refusal(
        text,
        problem.advice().as_deref().unwrap_or("correct the value, or the type of its field"),
    )
}
