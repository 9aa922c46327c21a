//! Reads the records of a CSV file.
//!
//! This uses `csv-core`, because `csv` hides what an exact import needs: whether an empty cell has quotes, and whether a
//! quote is ever closed. Neither knows the escapes of databases, so this file reads those cells itself.

use std::io::{self, BufRead, Read as _};

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use super::problem::Problem;
use crate::import::input::{LINE_BYTES_MAX, line_ends};

/// The only escape that stands for no character. A cell keeps it as it is.
pub(super) const ESCAPED_NULL: &str = r"\N";
/// After a closing quote, these bytes are no part of the cell.
const PADDING: [u8; 2] = *b" \t";

/// The meaning of a backslash in a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backslashes {
    Escape,
    Text,
}

/// The meaning of a quote at the start of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quotes {
    Enclose,
    Text,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) has_escapes: bool,
    /// `None` if neither the user nor the header says it. Quotes then enclose, but are refused in a file with escapes.
    pub(super) quotes: Option<Quotes>,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) bytes: Vec<u8>,
    pub(super) is_quoted: bool,
    pub(super) is_escaped: bool,
}

impl Cell {
    /// Returns true if the file has exactly these bytes. Only such a cell can be null instead of a text.
    pub(super) fn is_bare(&self) -> bool {
        !self.is_quoted && !self.is_escaped
    }

    pub(super) fn is_blank(&self) -> bool {
        self.bytes.trim_ascii().is_empty()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineEnd {
    Lf,
    CrLf,
    Cr,
}

#[derive(Debug)]
pub(super) struct Record {
    /// The line in which the record begins.
    pub(super) line: usize,
    /// An empty line has one cell.
    pub(super) cells: Vec<Cell>,
    /// `None` if the file ends without one.
    pub(super) line_end: Option<LineEnd>,
    /// The first cell that is not well-formed, from 0, with its problem.
    pub(super) damage: Option<(usize, Problem)>,
}

impl Record {
    fn note_damage(&mut self, problem: Problem) {
        self.damage.get_or_insert((self.cells.len(), problem));
    }
}

pub(super) struct CsvReader<R> {
    input: R,
    dialect: Dialect,
    parser: Box<Reader>,
    /// True if spaces before a cell are no part of it.
    pub(super) is_padded: bool,
    pub(super) line: usize,
    /// The current cell as the file has it.
    raw: Vec<u8>,
    output: Vec<u8>,
    /// The bytes that the current record may still take.
    room: usize,
}

impl<R: BufRead> CsvReader<R> {
    /// `line` is the number of the first line of `input`.
    pub(super) fn new(input: R, dialect: Dialect, line: usize) -> Self {
        let has_quotes = dialect.quotes != Some(Quotes::Text);
        let parser =
            Box::new(ReaderBuilder::new().delimiter(dialect.delimiter).quoting(has_quotes).build());
        let output = vec![0; 4096];
        Self { input, dialect, parser, is_padded: false, line, raw: Vec::new(), output, room: 0 }
    }

    pub(super) fn skip_bytes(&mut self, count: usize) -> io::Result<u64> {
        io::copy(&mut self.input.by_ref().take(count as u64), &mut io::sink())
    }

    pub(super) fn next_record(&mut self) -> io::Result<Option<Record>> {
        let mut record =
            Record { line: self.line, cells: Vec::new(), line_end: None, damage: None };
        match self.input.fill_buf()?.first().copied() {
            None => return Ok(None),
            // The parser would skip this line, which is a NULL in a table with one column.
            Some(line_end @ (b'\n' | b'\r')) => {
                self.input.consume(1);
                record.line_end = Some(self.end_line(line_end)?);
                record.cells.push(Cell::default());
            }
            Some(_) => {
                self.room = LINE_BYTES_MAX;
                while !self.read_cell(&mut record)? {}
            }
        }
        Ok(Some(record))
    }

    /// Adds a cell to `record`. Returns true if the cell is its last.
    fn read_cell(&mut self, record: &mut Record) -> io::Result<bool> {
        while self.is_padded && self.skip(b' ')? {}
        let is_quoted =
            self.dialect.quotes != Some(Quotes::Text) && self.input.fill_buf()?.starts_with(b"\"");
        if self.dialect.has_escapes {
            self.read_escaped_cell(is_quoted, record)
        } else {
            self.read_plain_cell(is_quoted, record)
        }
    }

    fn read_plain_cell(&mut self, is_quoted: bool, record: &mut Record) -> io::Result<bool> {
        let mut bytes = Vec::new();
        self.raw.clear();
        let (is_last, is_end_of_file) = loop {
            let input = self.input.fill_buf()?;
            let is_end_of_file = input.is_empty();
            let (result, read, written) = self.parser.read_field(input, &mut self.output);
            self.raw.extend_from_slice(&input[..read]);
            bytes.extend_from_slice(&self.output[..written]);
            self.input.consume(read);
            self.room = self.room.checked_sub(read).ok_or_else(|| too_long(record))?;
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => break (record_end, is_end_of_file),
                ReadFieldResult::End => break (true, true),
            }
        };
        let separator = if is_end_of_file { None } else { self.raw.pop() };
        if is_quoted {
            let padding = self.raw.iter().rev().take_while(|byte| PADDING.contains(byte)).count();
            let raw = &self.raw[..self.raw.len() - padding];
            bytes.truncate(bytes.len() - padding);
            // In the file, each quote of the text is doubled, and two more enclose it.
            let quotes = bytes.iter().filter(|byte| **byte == b'"').count();
            if raw.len() != bytes.len() + quotes + 2 || !raw.ends_with(b"\"") {
                let has_escape = raw.windows(2).any(|pair| pair == br#"\""#);
                let problem =
                    if has_escape { Problem::EscapedQuote } else { Problem::UnclosedQuote };
                record.note_damage(problem);
                bytes = raw.to_vec();
            }
            self.line += line_ends(&bytes).count();
        }
        if is_last && let Some(line_end) = separator {
            record.line_end = Some(self.end_line(line_end)?);
        }
        record.cells.push(Cell { bytes, is_quoted, is_escaped: false });
        Ok(is_last)
    }

    /// MySQL does not escape a CR, so here a line ends only with LF or CRLF.
    fn read_escaped_cell(&mut self, is_quoted: bool, record: &mut Record) -> io::Result<bool> {
        let delimiter = self.dialect.delimiter;
        let mut cell = Cell { is_quoted, ..Cell::default() };
        let mut is_in_quotes = is_quoted && self.skip(b'"')?;
        let mut has_null = false;
        let mut has_unknown_escape = false;
        let is_last = loop {
            self.room = self.room.checked_sub(1).ok_or_else(|| too_long(record))?;
            match self.take()? {
                Some(b'"') if is_in_quotes && !self.skip(b'"')? => is_in_quotes = false,
                None => break true,
                Some(b'\n') if !is_in_quotes => {
                    record.line_end = Some(LineEnd::Lf);
                    break true;
                }
                Some(b'\r') if !is_in_quotes && self.skip(b'\n')? => {
                    record.line_end = Some(LineEnd::CrLf);
                    break true;
                }
                Some(byte) if !is_in_quotes && byte == delimiter => break false,
                Some(byte) if is_quoted && !is_in_quotes && PADDING.contains(&byte) => {}
                Some(_) if is_quoted && !is_in_quotes => record.note_damage(Problem::UnclosedQuote),
                Some(b'\\') if self.skip(b'N')? => {
                    has_null = true;
                    cell.bytes.extend(ESCAPED_NULL.bytes());
                }
                Some(b'\\') => {
                    let byte = self.take()?.and_then(|byte| unescape(byte, delimiter));
                    has_unknown_escape |= byte.is_none();
                    cell.bytes.push(byte.unwrap_or(b'\\'));
                    cell.is_escaped = true;
                }
                Some(byte) => cell.bytes.push(byte),
            }
        };
        if is_in_quotes {
            record.note_damage(Problem::UnclosedQuote);
        } else if has_unknown_escape || (has_null && cell.bytes != ESCAPED_NULL.as_bytes()) {
            record.note_damage(Problem::UnknownEscape);
        }
        record.cells.push(cell);
        Ok(is_last)
    }

    /// Takes the next byte, and counts the lines.
    fn take(&mut self) -> io::Result<Option<u8>> {
        let Some(&byte) = self.input.fill_buf()?.first() else { return Ok(None) };
        self.input.consume(1);
        self.line += usize::from(byte == b'\n');
        Ok(Some(byte))
    }

    /// Takes the next byte only if it is `expected`.
    fn skip(&mut self, expected: u8) -> io::Result<bool> {
        Ok(self.input.fill_buf()?.starts_with(&[expected]) && self.take()?.is_some())
    }

    /// Call this after the first byte of a line end.
    fn end_line(&mut self, first_byte: u8) -> io::Result<LineEnd> {
        self.line += 1;
        if first_byte == b'\n' {
            return Ok(LineEnd::Lf);
        }
        if !self.input.fill_buf()?.starts_with(b"\n") {
            return Ok(LineEnd::Cr);
        }
        self.input.consume(1);
        Ok(LineEnd::CrLf)
    }
}

/// Returns the byte for which a backslash and `byte` stand, or `None` if no database writes that escape.
fn unescape(byte: u8, delimiter: u8) -> Option<u8> {
    Some(match byte {
        b'0' => 0,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        b'\\' | b'"' | b'\'' | b'\n' | b'\r' | b'\t' => byte,
        _ if byte == delimiter => byte,
        _ => return None,
    })
}

fn too_long(record: &Record) -> io::Error {
    let line = record.line;
    io::Error::other(format!("line {line} is too long for a command, or has an unclosed quote"))
}
