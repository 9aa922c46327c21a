//! Finds the cells whose backslashes or quotes have two meanings.
//!
//! CSV encloses a difficult text in quotes, and its backslashes are ordinary characters. The text formats of PostgreSQL,
//! MySQL and ClickHouse do the opposite, MySQL and Spark can do both, and SQLite's lists and bcp do neither. All of them
//! take any delimiter. A file is read as CSV, so it is refused if a cell depends on that and no other cell proves it.

use super::csv::{Cell, Dialect, ESCAPED_NULL, LineEnd, Quotes, Record};
use super::nulls::is_null_word;
use super::problem::Problem;

/// The programs that never quote use these delimiters by default. With the others, quotes are the rule.
const DELIMITERS_WITHOUT_QUOTES: [u8; 2] = *b"\t|";

/// The facts that the cells of a file show about the program that wrote it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Escaping {
    /// A backslash begins no escape, as in `C:\Users`.
    has_plain_backslash: bool,
    /// A cell needs its quotes.
    has_needed_quotes: bool,
    /// A cell without quotes is `\N` or contains a quote, which is unusual in CSV.
    has_unusual_cell: bool,
    /// A row ends with LF alone. The header does not count, because users add it by hand.
    has_lf_row: bool,
}

#[derive(PartialEq, Eq)]
enum Backslash {
    Plain,
    /// An escape such as `\\`, which is used with or without quotes.
    Escape,
    /// An escape such as `\n`, which only formats without quotes need.
    EscapeForQuotes,
}

impl Escaping {
    pub(super) fn observe(&mut self, row: &Record, delimiter: u8) {
        self.has_lf_row |= row.line_end == Some(LineEnd::Lf);
        for cell in &row.cells {
            self.has_plain_backslash |= backslashes(cell).any(|kind| kind == Backslash::Plain);
            if cell.is_quoted {
                self.has_needed_quotes |= needs_quotes(cell, delimiter, row.cells.len());
            } else {
                self.has_unusual_cell |=
                    cell.bytes == ESCAPED_NULL.as_bytes() || cell.bytes.contains(&b'"');
            }
        }
    }

    /// Returns true if neither an option nor a cell rules out a program that never quotes.
    pub(super) fn may_lack_quotes(self, dialect: Dialect) -> bool {
        let is_likely = DELIMITERS_WITHOUT_QUOTES.contains(&dialect.delimiter)
            || dialect.has_escapes
            || self.has_unusual_cell;
        is_likely && dialect.quotes.is_none() && !self.has_needed_quotes
    }

    pub(super) fn proves_quotes(self, dialect: Dialect) -> bool {
        dialect.quotes.map_or(self.has_needed_quotes, |quotes| quotes == Quotes::Enclose)
    }

    pub(super) fn check_backslashes(self, cell: &Cell, dialect: Dialect) -> Result<(), Problem> {
        // A program with escapes would not have doubled this quote.
        let has_doubled_quote = cell.is_quoted && cell.bytes.contains(&b'"');
        if self.has_plain_backslash || has_doubled_quote {
            return Ok(());
        }
        let has_quotes = cell.is_quoted || self.proves_quotes(dialect);
        if backslashes(cell).any(|kind| kind == Backslash::Escape || !has_quotes) {
            return Err(Problem::AmbiguousBackslash);
        }
        Ok(())
    }

    /// Refuses a text whose quotes may be its own, as in a quotation.
    pub(super) fn check_quotes(self, cell: &Cell, dialect: Dialect) -> Result<(), Problem> {
        if self.may_lack_quotes(dialect) && cell.is_quoted && is_ordinary_text(cell) {
            return Err(Problem::AmbiguousQuotes);
        }
        Ok(())
    }

    /// Returns true if the CR of the row's CRLF belongs to its last cell. MySQL and SQLite's lists write a CR as it is.
    pub(super) fn keeps_cr(self, row: &Record, dialect: Dialect) -> Result<bool, Problem> {
        if row.line_end != Some(LineEnd::CrLf) || !self.has_lf_row {
            return Ok(false);
        }
        if self.may_lack_quotes(dialect) {
            return Err(Problem::AmbiguousCr);
        }
        Ok(dialect.quotes == Some(Quotes::Text))
    }
}

/// Returns false for a cell that may be whole rows, from a text that begins with a quote to one that ends with a quote.
fn needs_quotes(cell: &Cell, delimiter: u8, columns: usize) -> bool {
    let count = |wanted: u8| cell.bytes.iter().filter(|byte| **byte == wanted).count();
    let may_be_rows = count(delimiter) > 0 && count(delimiter) == count(b'\n') * (columns - 1);
    !may_be_rows && cell.bytes.iter().any(|byte| [delimiter, b'"', b'\n', b'\r'].contains(byte))
}

/// Returns false for a text that could be taken for null, and therefore has a reason for its quotes.
fn is_ordinary_text(cell: &Cell) -> bool {
    !cell.bytes.is_empty() && !str::from_utf8(&cell.bytes).is_ok_and(is_null_word)
}

fn backslashes(cell: &Cell) -> impl Iterator<Item = Backslash> {
    // Programs with and without escapes write this null.
    let bytes = if cell.bytes == ESCAPED_NULL.as_bytes() { &[][..] } else { &cell.bytes };
    let mut bytes = bytes.iter();
    std::iter::from_fn(move || {
        bytes.find(|byte| **byte == b'\\')?;
        Some(match bytes.next() {
            // At the end of a cell, the backslash may escape the delimiter or the line end.
            None | Some(b'\\' | b'"' | b'0' | b'\n' | b'\r') => Backslash::Escape,
            Some(b'b' | b'f' | b'n' | b'r' | b't' | b'v' | b'\'') => Backslash::EscapeForQuotes,
            Some(_) => Backslash::Plain,
        })
    })
}
