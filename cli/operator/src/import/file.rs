//! The input of an import: a file or a pipe in which each line is a command as JSON, a comment or empty.
//!
//! The input can be larger than the memory. So it is read one line at a time, and again for each step of the import.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorate_node::config::Size;
use quorate_protocol::text::{is_utf_16, without_byte_order_mark};
use serde_json::value::RawValue;

use super::journal::chain_hash;
use super::line_reader::{LINE_BYTES_MAX, LineReader, UnchangedFile};
use crate::{CliError, Result};

/// The path that stands for standard input.
const STANDARD_INPUT: &str = "-";
const UTF_8_HINT: &str = "save the file as UTF-8";

/// This many bytes are enough to recognise the format of a file.
const MAGIC_BYTES_MAX: u64 = 8;
/// The first bytes of compressed files, with the program that unpacks them.
const COMPRESSED: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
];

/// An input whose lines have been checked. It has at least one command.
#[derive(Debug)]
pub struct CommandFile {
    /// Names the input in error messages.
    pub(super) name: String,
    /// Identifies the input, so that a later run finds the recorded progress (`journal.rs`). For a file, this is its
    /// canonical path. A pipe has no path, so its first command stands in.
    pub(super) origin: String,
    /// For a pipe, the hash of all commands. It tells apart two pipes that have the same first command.
    pub(super) pipe_hash: Option<String>,
    /// The number of commands.
    pub(super) count: usize,
    /// The number of the line with the last command.
    pub(super) last_line: usize,
    /// Fails every read once the file on disk has changed.
    file: UnchangedFile,
}

#[derive(Debug)]
pub(super) struct CommandLine {
    /// The number of the line, from 1.
    pub(super) number: usize,
    pub(super) json: Box<RawValue>,
}

impl CommandFile {
    /// Checks all lines. `-` stands for standard input. A pipe is copied to a temporary file first. Blocks.
    pub fn open(path: &Path) -> Result<Self> {
        if path.to_str() == Some(STANDARD_INPUT) {
            return Self::from_pipe(io::stdin(), "standard input");
        }
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| unreadable(&name, &error))?;
        match canonical_regular_file(path) {
            Some(canonical) => Self::from_regular_file(file, &name, &canonical),
            None => Self::from_pipe(file, &name),
        }
    }

    fn from_regular_file(file: File, name: &str, canonical_path: &Path) -> Result<Self> {
        let mut input = Self::unchecked(file, name)?;
        input.origin = canonical_path.display().to_string();
        input.scan(|_| ())?;
        Ok(input)
    }

    fn from_pipe(pipe: impl Read, name: &str) -> Result<Self> {
        let copy = copy_to_temporary_file(pipe).map_err(|error| {
            let directory = std::env::temp_dir();
            CliError::input(format!("cannot copy {name} to {}: {error}", directory.display()))
        })?;
        let mut input = Self::unchecked(copy, name)?;
        let mut hash = String::new();
        let first_command = input.scan(|command| hash = chain_hash(&hash, command))?;
        input.pipe_hash = Some(hash);
        input.origin = first_command.get().to_owned();
        Ok(input)
    }

    /// Returns an incomplete value. The caller must call [`Self::scan`], and set `origin`.
    fn unchecked(file: File, name: &str) -> Result<Self> {
        let file = UnchangedFile::new(file).map_err(|error| unreadable(name, &error))?;
        Ok(Self {
            name: name.to_owned(),
            origin: String::new(),
            pipe_hash: None,
            count: 0,
            last_line: 0,
            file,
        })
    }

    /// Checks all lines, and fills in `count` and `last_line`. Calls `visit` for each command, and returns the first.
    fn scan(&mut self, mut visit: impl FnMut(&str)) -> Result<Box<RawValue>> {
        self.check_format()?;
        let mut first_command = None;
        let mut lines = self.file.lines();
        while let Some(CommandLine { number, json }) = self.next_command(&mut lines)? {
            self.count += 1;
            self.last_line = number;
            visit(json.get());
            if first_command.is_none() {
                first_command = Some(json);
            }
        }
        first_command.ok_or_else(|| CliError::input(format!("{} has no command", self.name)))
    }

    /// Refuses compressed files and UTF-16. An error about their first line would not help the user.
    fn check_format(&self) -> Result<()> {
        let name = &self.name;
        let start =
            self.file.first_bytes(MAGIC_BYTES_MAX).map_err(|error| unreadable(name, &error))?;
        if let Some((_, program)) = COMPRESSED.iter().find(|(magic, _)| start.starts_with(magic)) {
            let text = format!("{name} is compressed with {program}");
            return Err(CliError::input(text).hint("unpack it, or pipe it to `--lines -`"));
        }
        if is_utf_16(&start) {
            return Err(CliError::input(format!("{name} is UTF-16, not UTF-8")).hint(UTF_8_HINT));
        }
        Ok(())
    }

    /// Reads the file from its start. Fails once the file has changed, so all readers get the same commands.
    pub(super) fn commands(&self) -> impl Iterator<Item = Result<CommandLine>> + Send {
        let mut lines = self.file.lines();
        std::iter::from_fn(move || self.next_command(&mut lines).transpose())
    }

    fn next_command(&self, lines: &mut LineReader<'_>) -> Result<Option<CommandLine>> {
        while lines.advance().map_err(|error| unreadable(&self.name, &error))? {
            let number = lines.number();
            if let Some(json) = self.parse_line(number, lines.line())? {
                return Ok(Some(CommandLine { number, json }));
            }
        }
        Ok(None)
    }

    /// Returns `None` for an empty line or a comment.
    fn parse_line(&self, number: usize, line: &[u8]) -> Result<Option<Box<RawValue>>> {
        // The reader cuts an overlong line off just beyond the limit. So measure the line with its byte order mark:
        // without these bytes, a line that was cut off could seem to fit.
        let is_too_long = line.len() > LINE_BYTES_MAX;
        let line = without_byte_order_mark(line);
        let invalid =
            |problem: &str| CliError::input(format!("{} {problem}", self.location(number)));
        if is_too_long {
            // The user has probably put all commands into one JSON array.
            if line.starts_with(b"[") {
                return Err(self.array_error(number));
            }
            let max = Size::bytes(LINE_BYTES_MAX as u64);
            return Err(invalid(&format!("is longer than {max}")));
        }
        let Ok(text) = str::from_utf8(line).map(str::trim) else {
            return Err(invalid("is not UTF-8").hint(UTF_8_HINT));
        };
        if text.is_empty() || text.starts_with('#') {
            return Ok(None);
        }
        match serde_json::from_slice(line) {
            Ok(json) => Ok(Some(json)),
            // The line opens an array and does not close it, so the file is probably one array over several lines.
            Err(error) if error.is_eof() && text.starts_with('[') => Err(self.array_error(number)),
            Err(error) => {
                // The parser has seen only this line, so its own line number would mislead.
                let cause = error.to_string().replace(" line 1 column", " column");
                Err(invalid(&format!("is not JSON: {cause}"))
                    .hint("nothing was sent; each line needs a whole command, such as {\"add\":5}"))
            }
        }
    }

    /// Names a line in messages.
    pub(super) fn location(&self, line: usize) -> String {
        format!("line {line} of {}", self.name)
    }

    /// Returns the error for a file that has its commands in a JSON array.
    pub(super) fn array_error(&self, line: usize) -> CliError {
        CliError::input(format!("{} begins a JSON array", self.location(line))).hint(
            "nothing was sent; each command needs a line of its own, as `jq -c '.[]'` writes them",
        )
    }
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

fn unreadable(name: &str, error: &io::Error) -> CliError {
    CliError::input(format!("cannot read {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::NamedTempFile;

    use super::super::line_reader::BUFFER_BYTES;
    use super::*;

    fn save(bytes: &[u8]) -> NamedTempFile {
        let saved = NamedTempFile::new().unwrap();
        fs::write(&saved, bytes).unwrap();
        saved
    }

    #[test]
    fn lines_of_all_editors_keep_their_numbers_across_buffers() {
        for line_end in ["\n", "\r\n", "\r"] {
            // The comment leaves one byte of the reader's buffer, so that `\r\n` is split between two reads.
            let comment = "#".repeat(BUFFER_BYTES - 1);
            // The commands are on lines 3 and 5. The first follows a byte order mark.
            let text = [&*comment, "", "\u{feff} [1] ", "  # two", "2"].join(line_end);
            let saved = save(text.as_bytes());
            let file = CommandFile::open(saved.path()).unwrap();
            let lines = file.commands().map(|line| line.unwrap());
            let read: Vec<_> = lines.map(|line| format!("{} {}", line.number, line.json)).collect();
            assert_eq!(read, ["3 [1]", "5 2"]);
            assert_eq!(file.count, 2);
            assert_eq!(file.last_line, 5);
        }
    }

    #[test]
    fn refusal_names_the_format() {
        let long = |start: &str| start.to_owned() + &"1".repeat(LINE_BYTES_MAX);
        for (bytes, cause) in [
            (&b"[\n  {\"add\":1}\n]\n"[..], "begins a JSON array"),
            (b"[{\"add\":1},\n{\"add\":2}]", "begins a JSON array"),
            (long("[").as_bytes(), "begins a JSON array"),
            // The limit of a line is 16 MiB.
            (long("1").as_bytes(), "is longer than 16"),
            (b"\x1f\x8b\x08\0\0\0\0\0", "is compressed with gzip"),
            (b"\xff\xfe1\0\n\0", "is UTF-16"),
            (b"1\n\"caf\xe9\"", "line 2 of"),
            (b"# nothing\n", "has no command"),
        ] {
            let saved = save(bytes);
            let message = CommandFile::open(saved.path()).expect_err(cause).message();
            assert!(message.contains(cause), "{message}");
        }
    }

    #[test]
    fn change_of_the_file_stops_its_readers() {
        let saved = save(b"1\n2\n");
        let file = CommandFile::open(saved.path()).unwrap();
        fs::write(&saved, "3\n1\n2\n").unwrap();
        let error = file.commands().next().unwrap().unwrap_err();
        assert!(error.message().contains("has changed during the import"));
    }
}
