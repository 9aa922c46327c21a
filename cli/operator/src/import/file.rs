//! Reads the commands of an import, a line at a time and as often as needed.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::SystemTime;

use quorate_node::config::Size;
use quorate_protocol::text::without_byte_order_mark;
use serde_json::value::RawValue;

use super::journal::chained;
use crate::error::{CliError, Result};
use crate::terminal::input;

/// This is more than any cluster takes in a command.
const LINE_BYTES_MAX: usize = 16 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// The first bytes of compressed files, with the program that unpacks them.
const COMPRESSED: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gzip"),
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
];

/// A file in which each line is JSON, a comment or empty.
pub(super) struct CommandFile {
    pub(super) name: String,
    /// Names the journal: the path, or for a pipe the first command.
    pub(super) origin: String,
    /// The hash of all commands, if they come from a pipe.
    pub(super) pipe_hash: Option<String>,
    pub(super) count: usize,
    /// The number of the line with the last command.
    pub(super) last_line: usize,
    file: File,
    stamp: FileStamp,
}

pub(super) struct CommandLine {
    /// Counts from 1.
    pub(super) number: usize,
    pub(super) json: Box<RawValue>,
}

#[derive(Debug, PartialEq, Eq)]
struct FileStamp {
    bytes: u64,
    modified: SystemTime,
}

impl FileStamp {
    fn of(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self { bytes: metadata.len(), modified: metadata.modified()? })
    }
}

impl CommandFile {
    /// Checks all lines. A pipe is copied to a temporary file first. Blocks.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let name = input::name(path);
        let unreadable = |error| CliError::input(format!("cannot read {name}: {error}"));
        let regular = path.canonicalize().ok().filter(|it| it.is_file() && path != Path::new("-"));
        let file = match &regular {
            Some(path) => File::open(path).map_err(unreadable)?,
            None => copy(input::open(path).map_err(unreadable)?, &name)?,
        };
        let stamp = FileStamp::of(&file).map_err(unreadable)?;
        let origin = regular.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        let pipe_hash = regular.is_none().then(String::new);
        let mut file = Self { name, origin, pipe_hash, count: 0, last_line: 0, file, stamp };
        file.check_start()?;
        file.survey()?;
        Ok(file)
    }

    /// Names the formats that no line would reveal.
    fn check_start(&self) -> Result<()> {
        let mut start = Vec::new();
        let read = UnchangedFile { source: self, position: 0 }.take(8).read_to_end(&mut start);
        read.map_err(|error| self.unreadable(&error))?;
        if let Some((_, program)) = COMPRESSED.iter().find(|(magic, _)| start.starts_with(magic)) {
            let text = format!("{} is compressed with {program}", self.name);
            return Err(CliError::input(text).hint("unpack it, or pipe it to `--lines -`"));
        }
        if quorate_protocol::text::decode(&start).is_err_and(|what| what.contains("UTF-16")) {
            input::decode(Path::new(&self.name), &start)?;
        }
        Ok(())
    }

    fn survey(&mut self) -> Result<()> {
        let mut pipe_hash = self.pipe_hash.clone();
        let mut first = None;
        let mut count = 0;
        let mut last_line = 0;
        for command in self.commands() {
            let CommandLine { number, json } = command?;
            pipe_hash = pipe_hash.map(|hash| chained(&hash, json.get()));
            first.get_or_insert(json);
            count += 1;
            last_line = number;
        }
        let first =
            first.ok_or_else(|| CliError::input(format!("{} has no command", self.name)))?;
        if pipe_hash.is_some() {
            first.get().clone_into(&mut self.origin);
        }
        self.pipe_hash = pipe_hash;
        self.count = count;
        self.last_line = last_line;
        Ok(())
    }

    /// Reads the file from its start. Fails once the file has changed, so all readers get the same commands.
    pub(super) fn commands(&self) -> impl Iterator<Item = Result<CommandLine>> + Send {
        let file = UnchangedFile { source: self, position: 0 };
        let reader = BufReader::with_capacity(BUFFER_BYTES, file);
        let mut lines = LineReader { reader, line: Vec::new(), number: 0 };
        std::iter::from_fn(move || self.next_command(&mut lines).transpose())
    }

    fn next_command(&self, lines: &mut LineReader<'_>) -> Result<Option<CommandLine>> {
        while lines.advance().map_err(|error| self.unreadable(&error))? {
            let LineReader { number, ref line, .. } = *lines;
            let line = without_byte_order_mark(line);
            let place = || format!("line {number} of {}", self.name);
            if lines.line.len() > LINE_BYTES_MAX {
                let max = Size::bytes(LINE_BYTES_MAX as u64);
                let error = CliError::input(format!("{} is longer than {max}", place()));
                return Err(if line.starts_with(b"[") { self.array(number) } else { error });
            }
            let Ok(text) = str::from_utf8(line).map(str::trim) else {
                let text = format!("{} is not UTF-8", place());
                return Err(CliError::input(text).hint("save the file as UTF-8"));
            };
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            return match serde_json::from_slice(line) {
                Ok(json) => Ok(Some(CommandLine { number, json })),
                Err(error) if error.is_eof() && text.starts_with('[') => Err(self.array(number)),
                Err(error) => {
                    let cause = error.to_string().replace(" line 1 column", " column");
                    Err(CliError::input(format!("{} is not JSON: {cause}", place())).hint(
                        "nothing was sent; each line needs a whole command, such as {\"add\":5}",
                    ))
                }
            };
        }
        Ok(None)
    }

    pub(super) fn array(&self, line: usize) -> CliError {
        CliError::input(format!("line {line} of {} begins a JSON array", self.name)).hint(
            "nothing was sent; each command needs a line of its own, as `jq -c '.[]'` writes them",
        )
    }

    fn unreadable(&self, error: &io::Error) -> CliError {
        CliError::input(format!("cannot read {}: {error}", self.name))
    }
}

fn copy(mut pipe: impl Read, name: &str) -> Result<File> {
    let copied =
        tempfile::tempfile().and_then(|mut file| io::copy(&mut pipe, &mut file).map(|_| file));
    copied.map_err(|error| {
        let directory = std::env::temp_dir();
        CliError::input(format!("cannot copy {name} to {}: {error}", directory.display()))
    })
}

struct UnchangedFile<'a> {
    source: &'a CommandFile,
    position: u64,
}

impl Read for UnchangedFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let CommandFile { file, stamp, .. } = self.source;
        let bytes = file.read_at(buffer, self.position)?;
        if FileStamp::of(file)? != *stamp {
            return Err(io::Error::other("it has changed during the import"));
        }
        self.position += bytes as u64;
        Ok(bytes)
    }
}

/// Splits at LF, CRLF and CR, as [`quorate_protocol::text::normalize`] does.
struct LineReader<'a> {
    reader: BufReader<UnchangedFile<'a>>,
    /// The rest of a line above the limit is not read.
    line: Vec<u8>,
    number: usize,
}

impl LineReader<'_> {
    /// Returns false at the end of the file.
    fn advance(&mut self) -> io::Result<bool> {
        self.line.clear();
        self.number += 1;
        while self.line.len() <= LINE_BYTES_MAX {
            let buffer = self.reader.fill_buf()?;
            if buffer.is_empty() {
                return Ok(!self.line.is_empty());
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(buffer.len());
            let is_return = buffer.get(length) == Some(&b'\r');
            self.line.extend_from_slice(&buffer[..length]);
            self.reader.consume(length + usize::from(end.is_some()));
            if is_return && self.reader.fill_buf()?.starts_with(b"\n") {
                self.reader.consume(1);
            }
            if end.is_some() {
                break;
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn open(bytes: &[u8]) -> (tempfile::NamedTempFile, Result<CommandFile>) {
        let saved = tempfile::NamedTempFile::new().unwrap();
        fs::write(&saved, bytes).unwrap();
        let opened = CommandFile::open(saved.path());
        (saved, opened)
    }

    #[test]
    fn lines_of_all_editors_keep_their_numbers_across_buffers() {
        for end in ["\n", "\r\n", "\r"] {
            let comment = "#".repeat(BUFFER_BYTES - 1);
            let text = [&*comment, "", "\u{feff} [1] ", "  # two", "2"].join(end);
            let file = open(text.as_bytes()).1.unwrap();
            let read = file.commands().map(|it| it.map(|it| format!("{} {}", it.number, it.json)));
            assert_eq!(read.collect::<Result<Vec<_>>>().unwrap(), ["3 [1]", "5 2"]);
            assert_eq!((file.count, file.last_line), (2, 5));
        }
    }

    #[test]
    fn refusal_names_the_format() {
        let long = |start: &str| start.to_owned() + &"1".repeat(LINE_BYTES_MAX);
        for (bytes, cause) in [
            (&b"[\n  {\"add\":1}\n]\n"[..], "begins a JSON array"),
            (b"[{\"add\":1},\n{\"add\":2}]", "begins a JSON array"),
            (long("[").as_bytes(), "begins a JSON array"),
            (long("1").as_bytes(), "is longer than 16"),
            (b"\x1f\x8b\x08\0\0\0\0\0", "is compressed with gzip"),
            (b"\xff\xfe1\0\n\0", "is UTF-16"),
            (b"1\n\"caf\xe9\"", "line 2 of"),
            (b"# nothing\n", "has no command"),
        ] {
            let message = open(bytes).1.err().expect(cause).message();
            assert!(message.contains(cause), "{message}");
        }
    }

    #[test]
    fn change_of_the_file_stops_its_readers() {
        let (saved, file) = open(b"1\n2\n");
        fs::write(&saved, "3\n1\n2\n").unwrap();
        let error = file.unwrap().commands().next().unwrap().err().unwrap();
        assert!(error.message().contains("has changed during the import"));
    }
}
