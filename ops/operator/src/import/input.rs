//! The text of an import, from a file or a pipe.
//!
//! The input can be larger than the memory. So it is read in pieces, and again for each step of the import. Each pass
//! must see the same commands, so every read fails once the file has changed.

use std::fs::{File, Metadata};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;

use super::json_values::{JsonError, JsonValue, JsonValues};
use crate::{CliError, Result};

/// 16 MiB, which is more than any cluster accepts in a command.
pub(super) const LINE_BYTES_MAX: usize = 16 << 20;
pub(super) const BUFFER_BYTES: usize = 256 << 10;
/// This many bytes are enough to recognise the format of a file, and to find its header.
const START_BYTES: u64 = 64 << 10;
/// The first bytes of the files of gzip, zstd, xz, bzip2 and zip.
const COMPRESSED: [&[u8]; 5] =
    [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh", b"PK\x03\x04"];
const ENCODING_HINT: &str = "save the file as UTF-8. For rows, `--encoding` can name its encoding";

#[derive(Debug)]
pub(super) struct Input {
    /// Names the input in error messages.
    pub(super) name: String,
    /// The canonical path. `None` for a pipe.
    pub(super) path: Option<PathBuf>,
    /// As a byte order mark or the user names it. `None` stands for UTF-8.
    pub(super) encoding: Option<&'static Encoding>,
    file: File,
    original: Metadata,
}

impl Input {
    /// `-` stands for standard input. A pipe is copied to a temporary file first. Blocks.
    pub(super) fn open(path: &Path, encoding: Option<&'static Encoding>) -> Result<Self> {
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let canonical = path.canonicalize().ok().filter(|path| !is_stdin && path.is_file());
        let open = || File::open(path).map_err(|error| unreadable(&name, &error));
        let file = match canonical {
            Some(_) => open()?,
            None if is_stdin => copy_to_temporary_file(io::stdin(), &name)?,
            None => copy_to_temporary_file(open()?, &name)?,
        };
        let original = file.metadata().map_err(|error| unreadable(&name, &error))?;
        let mut input = Self { name, path: canonical, encoding, file, original };
        let start = input.start_of(ByteReader { input: &input, position: 0 })?;
        input.encoding = Encoding::for_bom(&start).map(|(marked, _)| marked).or(encoding);
        input.check_is_text(&start)?;
        Ok(input)
    }

    /// Refuses a file that is not text as a whole. An error about its first line would not help the user.
    fn check_is_text(&self, start: &[u8]) -> Result<()> {
        let name = &self.name;
        if COMPRESSED.iter().any(|magic| start.starts_with(magic)) {
            return Err(CliError::input(format!("{name} is compressed"))
                .hint("unpack it, or pipe it to `--lines -`. Save a spreadsheet as CSV"));
        }
        // UTF-16 without its mark looks like this. Further on, a cell may have any bytes.
        if self.start()?.iter().take(2).any(|byte| *byte == 0) {
            return Err(CliError::input(format!("{name} is not UTF-8")).hint(ENCODING_HINT));
        }
        Ok(())
    }

    /// The decoder turns each damaged character into U+FFFD, which an import would store in silence.
    pub(super) fn check_encoding(&self) -> Result<()> {
        let is_damaged = |line: &[u8]| String::from_utf8_lossy(line).contains('\u{fffd}');
        if let Some(encoding) = self.encoding.filter(|encoding| *encoding != encoding_rs::UTF_8)
            && self.find_line(is_damaged)?.is_some()
        {
            let text = format!("{} has a damaged character in {}", self.name, encoding.name());
            return Err(CliError::input(text).hint(ENCODING_HINT));
        }
        Ok(())
    }

    /// Returns a new reader, which begins after the byte order mark. Without an encoding, all bytes stay as they are.
    /// An error can then name the cell that is not UTF-8.
    pub(super) fn text(&self) -> Box<dyn BufRead + Send + '_> {
        let mut decoder = DecodeReaderBytesBuilder::new();
        decoder.encoding(self.encoding.filter(|encoding| *encoding != encoding_rs::UTF_8));
        decoder.strip_bom(true).utf8_passthru(true);
        let text = decoder.build(ByteReader { input: self, position: 0 });
        let capacity = BUFFER_BYTES.min(self.original.len() as usize + 1);
        Box::new(BufReader::with_capacity(capacity, text))
    }

    /// Returns the beginning of the [text](Self::text).
    pub(super) fn start(&self) -> Result<Vec<u8>> {
        self.start_of(self.text())
    }

    fn start_of(&self, reader: impl Read) -> Result<Vec<u8>> {
        let mut start = Vec::new();
        let read = reader.take(START_BYTES).read_to_end(&mut start);
        read.map_err(|error| unreadable(&self.name, &error))?;
        Ok(start)
    }

    pub(super) fn find_line(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Result<Option<Vec<u8>>> {
        let mut lines = self.text().split(b'\n');
        let line = lines.find(|line| line.as_ref().map_or(true, |line| is_wanted(line)));
        line.transpose().map_err(|error| unreadable(&self.name, &error))
    }

    /// Returns `[` or `{` if the text begins with it, after any comments. In a file that is named as CSV, that is a title.
    pub(super) fn opening_bracket(&self) -> Result<Option<u8>> {
        let extension = Path::new(&self.name).extension().unwrap_or_default();
        if ["csv", "tsv"].iter().any(|table| extension.eq_ignore_ascii_case(table)) {
            return Ok(None);
        }
        let first = JsonValues::new(self.text(), false).skip_space();
        let first = first.map_err(|error| unreadable(&self.name, &error))?;
        Ok(first.filter(|byte| matches!(byte, b'[' | b'{')))
    }

    pub(super) fn json_values(&self, is_array: bool) -> Items<'_, JsonValue> {
        let mut values = JsonValues::new(self.text(), is_array);
        until_end(move || {
            values.next_value().map_err(|error| match error {
                JsonError::Io(error) => unreadable(&self.name, &error),
                JsonError::Syntax { line, cause } => {
                    CliError::input(format!("line {line} of {} is not JSON: {cause}", self.name))
                }
            })
        })
    }
}

/// Has its own position, so that readers of the same file do not disturb each other.
struct ByteReader<'a> {
    input: &'a Input,
    position: u64,
}

impl Read for ByteReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Input { file, original, .. } = self.input;
        let count = file.read_at(buffer, self.position)?;
        // Check after the read, so that a change during the read is noticed too.
        let current = file.metadata()?;
        if current.len() != original.len() || current.modified()? != original.modified()? {
            return Err(io::Error::other("it has changed during the import"));
        }
        self.position += count as u64;
        Ok(count)
    }
}

/// The items of an input, from its start.
pub(super) type Items<'a, T> = Box<dyn Iterator<Item = Result<T>> + Send + 'a>;

/// Calls `next` until it has returned `None` or an error.
pub(super) fn until_end<'a, T>(
    mut next: impl FnMut() -> Result<Option<T>> + Send + 'a,
) -> Items<'a, T> {
    let mut has_ended = false;
    Box::new(std::iter::from_fn(move || {
        let item = if has_ended { None } else { next().transpose() };
        has_ended = !matches!(item, Some(Ok(_)));
        item
    }))
}

fn copy_to_temporary_file(mut pipe: impl Read, name: &str) -> Result<File> {
    let copy = |mut file: File| io::copy(&mut pipe, &mut file).map(|_| file);
    tempfile::tempfile().and_then(copy).map_err(|error| {
        let directory = std::env::temp_dir();
        CliError::input(format!("cannot copy {name} to {}: {error}", directory.display()))
    })
}

pub(super) fn unreadable(name: &str, error: &io::Error) -> CliError {
    CliError::input(format!("cannot read {name}: {error}"))
}

/// Returns the offset after each LF, CRLF or CR.
pub(super) fn line_ends(bytes: &[u8]) -> impl Iterator<Item = usize> {
    (1..=bytes.len()).filter(|&end| match bytes[end - 1] {
        b'\r' => bytes.get(end) != Some(&b'\n'),
        byte => byte == b'\n',
    })
}
