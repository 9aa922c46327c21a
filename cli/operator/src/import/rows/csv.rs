//! Reads the records of a CSV file.
//!
//! This uses `csv-core`, because `csv` hides what an exact import needs: whether an empty cell has quotes, and whether a
//! quote is ever closed.

use std::io::{self, BufRead};

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use crate::import::line_reader::LINE_BYTES_MAX;

#[derive(Debug)]
pub(super) enum CsvError {
    Io(io::Error),
    /// A cell begins with a quote, but does not end with the closing one. Columns count from 1.
    Quote {
        line: usize,
        column: usize,
    },
    TooLong {
        line: usize,
    },
}

impl From<io::Error> for CsvError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) bytes: Vec<u8>,
    pub(super) is_quoted: bool,
}

#[derive(Debug)]
pub(super) struct Record {
    /// The line in which the record begins.
    pub(super) line: usize,
    /// An empty line has one cell.
    pub(super) cells: Vec<Cell>,
}

pub(super) struct CsvReader<R> {
    input: R,
    parser: Box<Reader>,
    /// True if spaces before a cell are no part of it.
    pub(super) is_padded: bool,
    line: usize,
    /// The current cell as the file has it.
    raw: Vec<u8>,
    output: Vec<u8>,
}

impl<R: BufRead> CsvReader<R> {
    /// `line` is the number of the first line of `input`.
    pub(super) fn new(input: R, delimiter: u8, line: usize) -> Self {
        let parser = Box::new(ReaderBuilder::new().delimiter(delimiter).build());
        Self { input, parser, is_padded: false, line, raw: Vec::new(), output: vec![0; 4096] }
    }

    pub(super) fn next_record(&mut self) -> Result<Option<Record>, CsvError> {
        let mut record = Record { line: self.line, cells: Vec::new() };
        match self.input.fill_buf()?.first().copied() {
            None => return Ok(None),
            // The parser would skip this line, which is a NULL in a table with one column.
            Some(line_end @ (b'\n' | b'\r')) => {
                self.input.consume(1);
                self.end_line(line_end)?;
                record.cells.push(Cell::default());
            }
            Some(_) => {
                let mut room = LINE_BYTES_MAX;
                while !self.read_cell(&mut record, &mut room)? {}
            }
        }
        Ok(Some(record))
    }

    /// Adds a cell to `record`, which may take `room` further bytes. Returns true if the cell is its last.
    fn read_cell(&mut self, record: &mut Record, room: &mut usize) -> Result<bool, CsvError> {
        let wrong_quote = CsvError::Quote { line: self.line, column: record.cells.len() + 1 };
        let mut bytes = Vec::new();
        self.raw.clear();
        while self.is_padded && self.input.fill_buf()?.starts_with(b" ") {
            self.input.consume(1);
        }
        let (is_last, is_end_of_file) = loop {
            let input = self.input.fill_buf()?;
            let is_end_of_file = input.is_empty();
            let (result, read, written) = self.parser.read_field(input, &mut self.output);
            self.raw.extend_from_slice(&input[..read]);
            bytes.extend_from_slice(&self.output[..written]);
            self.input.consume(read);
            *room = match room.checked_sub(read) {
                Some(room) => room,
                None if self.raw.starts_with(b"\"") => return Err(wrong_quote),
                None => return Err(CsvError::TooLong { line: record.line }),
            };
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => break (record_end, is_end_of_file),
                ReadFieldResult::End => break (true, true),
            }
        };
        let separator = if is_end_of_file { None } else { self.raw.pop() };
        let is_quoted = self.raw.starts_with(b"\"");
        if is_quoted {
            // In the file, each quote of the text is doubled, and two more enclose it.
            let quotes = bytes.iter().filter(|byte| **byte == b'"').count();
            if self.raw.len() != bytes.len() + quotes + 2 || !self.raw.ends_with(b"\"") {
                return Err(wrong_quote);
            }
            self.line += line_ends(&bytes).count();
        }
        if is_last && let Some(line_end) = separator {
            self.end_line(line_end)?;
        }
        record.cells.push(Cell { bytes, is_quoted });
        Ok(is_last)
    }

    /// Call this after the first byte of a line end.
    fn end_line(&mut self, first_byte: u8) -> io::Result<()> {
        if first_byte == b'\r' && self.input.fill_buf()?.starts_with(b"\n") {
            self.input.consume(1);
        }
        self.line += 1;
        Ok(())
    }
}

/// Returns the offset after each LF, CRLF or CR.
pub(super) fn line_ends(bytes: &[u8]) -> impl Iterator<Item = usize> {
    (1..=bytes.len()).filter(|&end| match bytes[end - 1] {
        b'\r' => bytes.get(end) != Some(&b'\n'),
        byte => byte == b'\n',
    })
}
