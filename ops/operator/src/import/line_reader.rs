//! Reads the lines of a file that must not change. An import reads its file several times, and each pass must see the
//! same commands.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::time::SystemTime;

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// 16 MiB, which is more than any cluster accepts in a command.
pub(super) const LINE_BYTES_MAX: usize = 16 << 20;
pub(super) const BUFFER_BYTES: usize = 256 << 10;

/// A file whose readers fail once it has changed.
#[derive(Debug)]
pub(super) struct UnchangedFile {
    file: File,
    original: FileVersion,
}

#[derive(Debug, PartialEq, Eq)]
struct FileVersion {
    bytes: u64,
    modified: SystemTime,
}

impl FileVersion {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self { bytes: metadata.len(), modified: metadata.modified()? })
    }
}

impl UnchangedFile {
    /// The decoder of UTF-16 turns each damaged character into U+FFFD, which an import would store in silence.
    pub(super) fn is_damaged_utf_16(&self) -> io::Result<bool> {
        let mut mark = Vec::new();
        ByteReader { source: self, position: 0 }.take(2).read_to_end(&mut mark)?;
        if !matches!(mark[..], [0xff, 0xfe] | [0xfe, 0xff]) {
            return Ok(false);
        }
        for line in self.text().lines() {
            if line?.contains(char::REPLACEMENT_CHARACTER) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn new(file: File) -> io::Result<Self> {
        let original = FileVersion::of(&file)?;
        Ok(Self { file, original })
    }

    /// Returns a new reader of the *text*, which follows the byte order mark. It converts UTF-16 to UTF-8. All other bytes
    /// stay as they are, so that an error can name the cell that is not UTF-8.
    pub(super) fn text(&self) -> TextReader<'_> {
        let bytes = ByteReader { source: self, position: 0 };
        let text = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(bytes);
        BufReader::with_capacity(BUFFER_BYTES, text)
    }

    /// Returns a new reader, which is positioned before the first line.
    pub(super) fn lines(&self) -> LineReader<'_> {
        LineReader { reader: self.text(), line: Vec::new(), number: 0 }
    }
}

pub(super) type TextReader<'a> = BufReader<DecodeReaderBytes<ByteReader<'a>, Vec<u8>>>;

/// Has its own position, so that readers of the same file do not disturb each other.
pub(super) struct ByteReader<'a> {
    source: &'a UnchangedFile,
    position: u64,
}

impl Read for ByteReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let UnchangedFile { file, original } = self.source;
        let count = file.read_at(buffer, self.position)?;
        // Check after the read, so that a change during the read is noticed too.
        if FileVersion::of(file)? != *original {
            return Err(io::Error::other("it has changed during the import"));
        }
        self.position += count as u64;
        Ok(count)
    }
}

/// Splits at LF, CRLF and CR, as [`quorate_protocol::text::normalize`] does.
pub(super) struct LineReader<'a> {
    reader: TextReader<'a>,
    line: Vec<u8>,
    number: usize,
}

impl LineReader<'_> {
    /// Returns the current line, without its line end. If it is longer than [`LINE_BYTES_MAX`], it may be incomplete.
    pub(super) fn line(&self) -> &[u8] {
        &self.line
    }

    /// Returns the number of the current line, from 1.
    pub(super) fn number(&self) -> usize {
        self.number
    }

    /// Reads the next line. Returns false at the end of the file.
    ///
    /// It stops in the middle of a line that exceeds [`LINE_BYTES_MAX`], so the caller must give up after such a line.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        self.line.clear();
        self.number += 1;
        while self.line.len() <= LINE_BYTES_MAX {
            let buffer = self.reader.fill_buf()?;
            if buffer.is_empty() {
                // The last line needs no line end.
                return Ok(!self.line.is_empty());
            }
            let Some(end) = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r')) else {
                let length = buffer.len();
                self.line.extend_from_slice(buffer);
                self.reader.consume(length);
                continue;
            };
            let ends_with_cr = buffer[end] == b'\r';
            self.line.extend_from_slice(&buffer[..end]);
            self.reader.consume(end + 1);
            // The LF of a CRLF may be in the next buffer.
            if ends_with_cr && self.reader.fill_buf()?.starts_with(b"\n") {
                self.reader.consume(1);
            }
            break;
        }
        Ok(true)
    }
}
