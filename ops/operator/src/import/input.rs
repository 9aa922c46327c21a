//! The bytes of an import, from a file or a pipe.
//!
//! The input can be larger than the memory. So it is read in pieces, and again for each step of the import.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

use super::json_values::{JsonError, JsonValue, JsonValues};
use super::line_reader::{LineReader, UnchangedFile};
use crate::{CliError, Result};

/// The path that stands for standard input.
const STANDARD_INPUT: &str = "-";
pub(super) const UTF_8_HINT: &str = "save the file as UTF-8";

/// This many bytes are enough to recognise the format of a file, and to find its header.
const START_BYTES: u64 = 64 << 10;
/// The first bytes of compressed files, with the program that unpacks them.
const COMPRESSED: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
];

#[derive(Debug)]
pub(super) struct Input {
    /// Names the input in error messages.
    pub(super) name: String,
    /// The canonical path. `None` for a pipe.
    pub(super) path: Option<PathBuf>,
    /// Fails every read once the file on disk has changed.
    file: UnchangedFile,
}

impl Input {
    /// `-` stands for standard input. A pipe is copied to a temporary file first. Blocks.
    pub(super) fn open(path: &Path) -> Result<Self> {
        if path.to_str() == Some(STANDARD_INPUT) {
            return Self::from_pipe(io::stdin(), "standard input".to_owned());
        }
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| unreadable(&name, &error))?;
        match canonical_regular_file(path) {
            Some(canonical) => Self::new(file, name, Some(canonical)),
            None => Self::from_pipe(file, name),
        }
    }

    fn from_pipe(pipe: impl Read, name: String) -> Result<Self> {
        let copy = copy_to_temporary_file(pipe).map_err(|error| {
            let directory = std::env::temp_dir();
            CliError::input(format!("cannot copy {name} to {}: {error}", directory.display()))
        })?;
        Self::new(copy, name, None)
    }

    /// Refuses compressed files, and others that are not text. An error about their first line would not help the user.
    fn new(file: File, name: String, path: Option<PathBuf>) -> Result<Self> {
        let file = UnchangedFile::new(file).map_err(|error| unreadable(&name, &error))?;
        let input = Self { name, path, file };
        let name = &input.name;
        let start = input.start()?;
        if let Some((_, program)) = COMPRESSED.iter().find(|(magic, _)| start.starts_with(magic)) {
            let text = format!("{name} is compressed with {program}");
            let hint = match *program {
                "zip" => "unpack it, or pipe it to `--lines -`. Save a spreadsheet as CSV",
                _ => "unpack it, or pipe it to `--lines -`",
            };
            return Err(CliError::input(text).hint(hint));
        }
        // UTF-16 without its mark looks like this. Further on, a cell may have any bytes.
        if start.iter().take(2).any(|byte| *byte == 0) {
            return Err(CliError::input(format!("{name} is not UTF-8")).hint(UTF_8_HINT));
        }
        if input.file.is_damaged_utf_16().map_err(|error| unreadable(name, &error))? {
            return Err(CliError::input(format!("{name} has a damaged character in UTF-16"))
                .hint(UTF_8_HINT));
        }
        Ok(input)
    }

    /// Returns the beginning of the [text](UnchangedFile::text).
    pub(super) fn start(&self) -> Result<Vec<u8>> {
        let mut start = Vec::new();
        let read = self.file.text().take(START_BYTES).read_to_end(&mut start);
        read.map_err(|error| unreadable(&self.name, &error))?;
        Ok(start)
    }

    /// Returns `[` or `{` if the text begins with it, after any comments. In a file that is named as CSV, that is a title.
    pub(super) fn opening_bracket(&self) -> Result<Option<u8>> {
        let extension = Path::new(&self.name).extension().unwrap_or_default();
        if ["csv", "tsv"].iter().any(|table| extension.eq_ignore_ascii_case(table)) {
            return Ok(None);
        }
        let first = JsonValues::new(self.file.text(), false).skip_space();
        let first = first.map_err(|error| unreadable(&self.name, &error))?;
        Ok(first.filter(|byte| matches!(byte, b'[' | b'{')))
    }

    pub(super) fn text_from(&self, offset: usize) -> Result<impl BufRead + Send> {
        let mut text = self.file.text();
        let skipped = io::copy(&mut text.by_ref().take(offset as u64), &mut io::sink());
        skipped.map_err(|error| unreadable(&self.name, &error))?;
        Ok(text)
    }

    pub(super) fn lines(&self) -> LineReader<'_> {
        self.file.lines()
    }

    pub(super) fn json_values(&self, is_array: bool) -> Items<'_, JsonValue> {
        let mut values = JsonValues::new(self.file.text(), is_array);
        until_end(move || {
            values.next_value().map_err(|error| match error {
                JsonError::Io(error) => unreadable(&self.name, &error),
                JsonError::Syntax { line, cause } => {
                    CliError::input(format!("line {line} of {} is not JSON: {cause}", self.name))
                        .hint("nothing was sent")
                }
            })
        })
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

/// Returns `None` if `path` leads to something that can be read only once, such as a pipe.
fn canonical_regular_file(path: &Path) -> Option<PathBuf> {
    path.canonicalize().ok().filter(|canonical| canonical.is_file())
}

fn copy_to_temporary_file(mut pipe: impl Read) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    io::copy(&mut pipe, &mut file)?;
    Ok(file)
}

pub(super) fn unreadable(name: &str, error: &io::Error) -> CliError {
    CliError::input(format!("cannot read {name}: {error}"))
}
