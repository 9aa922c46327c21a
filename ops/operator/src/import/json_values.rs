//! Reads the items of a JSON array, or a series of JSON values, one at a time. The file can be larger than the memory.

use std::io::{self, BufRead};

use serde_json::value::RawValue;

use super::input::{LINE_BYTES_MAX, line_ends};

#[derive(Debug)]
pub(super) enum JsonError {
    Io(io::Error),
    Syntax { line: usize, cause: String },
}

impl From<io::Error> for JsonError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

#[derive(Debug)]
pub(super) struct JsonValue {
    /// The position in the array, from 1. Outside an array, this is the line.
    pub(super) number: usize,
    pub(super) json: Box<RawValue>,
}

pub(super) struct JsonValues<R> {
    input: R,
    line: usize,
    is_array: bool,
    /// The number of values so far.
    count: usize,
}

impl<R: BufRead> JsonValues<R> {
    /// If `is_array`, the first character that is not white space must be `[`.
    pub(super) fn new(input: R, is_array: bool) -> Self {
        Self { input, line: 1, is_array, count: 0 }
    }

    /// Do not call this again after `None` or an error.
    pub(super) fn next_value(&mut self) -> Result<Option<JsonValue>, JsonError> {
        let previous_end = self.line;
        let has_value =
            if self.is_array { self.find_item()? } else { self.skip_space()?.is_some() };
        if !has_value {
            return Ok(None);
        }
        self.count += 1;
        let line = self.line;
        let number = if self.is_array { self.count } else { line };
        let bytes = self.take_value()?;
        let is_too_long = bytes.len() > LINE_BYTES_MAX;
        let cause = match serde_json::from_slice(&bytes) {
            // Each value needs a number of its own.
            _ if !self.is_array && self.count > 1 && line == previous_end => {
                "text follows the end of a value".to_owned()
            }
            Ok(json) if !is_too_long => return Ok(Some(JsonValue { number, json })),
            Err(_) if str::from_utf8(&bytes).is_err_and(|error| error.error_len().is_some()) => {
                "it is not UTF-8".to_owned()
            }
            // The parser has seen only this value, so its own position would mislead.
            Err(error) if !(is_too_long && error.is_eof()) => {
                let position = format!(" at line {} column {}", error.line(), error.column());
                error.to_string().replace(&position, "")
            }
            _ => "a value is too long for a command".to_owned(),
        };
        Err(JsonError::Syntax { line, cause })
    }

    /// Moves to the next item. Returns false at the end of the array.
    fn find_item(&mut self) -> Result<bool, JsonError> {
        let is_first = self.count == 0;
        if is_first {
            self.skip_space()?;
            self.take()?;
        }
        let cause = match self.skip_space()? {
            Some(b']') => {
                self.take()?;
                if self.skip_space()?.is_none() {
                    return Ok(false);
                }
                "text follows the end of the array"
            }
            Some(_) if is_first => return Ok(true),
            Some(b',') => {
                self.take()?;
                self.skip_space()?;
                return Ok(true);
            }
            Some(_) => "expected `,` or `]`",
            None => "the array has no end",
        };
        Err(JsonError::Syntax { line: self.line, cause: cause.to_owned() })
    }

    /// Finds the end of a value by its brackets and quotes. The caller checks the rest.
    fn take_value(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut depth = 0_usize;
        let mut is_in_string = false;
        let mut is_escaped = false;
        let mut ends_value = |byte: &u8| {
            match byte {
                _ if is_escaped => is_escaped = false,
                b'"' => is_in_string = !is_in_string,
                _ if is_in_string => is_escaped = *byte == b'\\',
                b',' | b']' | b' ' | b'\t' | b'\n' | b'\r' if depth == 0 => return true,
                b'[' | b'{' => depth += 1,
                b']' | b'}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            false
        };
        while bytes.len() <= LINE_BYTES_MAX {
            let buffer = self.input.fill_buf()?;
            let length = buffer.iter().position(&mut ends_value).unwrap_or(buffer.len());
            let is_last = length < buffer.len() || buffer.is_empty();
            bytes.extend_from_slice(&buffer[..length]);
            self.input.consume(length);
            if is_last {
                break;
            }
        }
        self.line += line_ends(&bytes).count();
        Ok(bytes)
    }

    /// Skips white space and comments, and returns the next byte.
    pub(super) fn skip_space(&mut self) -> io::Result<Option<u8>> {
        let mut is_in_comment = false;
        loop {
            match self.peek()? {
                Some(b'#') => is_in_comment = true,
                Some(b'\n' | b'\r') => is_in_comment = false,
                // Files that were joined can each have a byte order mark.
                Some(0xef | 0xbb | 0xbf) => {}
                Some(byte) if is_in_comment || byte.is_ascii_whitespace() => {}
                other => return Ok(other),
            }
            self.take()?;
        }
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.input.fill_buf()?.first().copied())
    }

    fn take(&mut self) -> io::Result<Option<u8>> {
        let Some(byte) = self.peek()? else { return Ok(None) };
        self.input.consume(1);
        if byte == b'\n' || (byte == b'\r' && self.peek()? != Some(b'\n')) {
            self.line += 1;
        }
        Ok(Some(byte))
    }
}
