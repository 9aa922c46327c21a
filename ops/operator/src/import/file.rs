//! The commands of an import. Its input has a command in each line, an array of commands, or rows (`rows.rs`).

use std::path::Path;

use quorate_schema::Schema;

use super::input::{Input, Items};
use super::journal::chain_hash;
use super::json_values::JsonValue;
use super::rows::{RowOptions, Rows, report};
use crate::{CliError, Result};

/// An input whose lines have been checked.
#[derive(Debug)]
pub struct CommandFile {
    input: Input,
    format: Format,
    /// Identifies the input, so that a later run finds the recorded progress (`journal.rs`). For a file, this is its
    /// canonical path. A pipe has no path, so its first command stands in.
    pub(super) origin: String,
    /// The hash of all commands.
    pub(super) hash: String,
    /// The number of commands.
    pub(super) count: usize,
    /// The number of the line with the last command.
    pub(super) last_line: usize,
}

#[derive(Debug)]
enum Format {
    /// Each line is a command as JSON, a comment or empty.
    Lines,
    /// A JSON array of commands.
    Array,
    Rows(Box<Rows>),
}

/// A command, with the number by which messages and `--from-line` name it.
pub(super) type CommandLine = JsonValue;

impl CommandFile {
    /// Checks all commands. `-` stands for standard input. A pipe is copied to a temporary file first. Blocks.
    pub fn open(path: &Path) -> Result<Self> {
        let input = Input::open(path, None)?;
        input.check_encoding()?;
        // An array that fits into a line may be a command. Only the schema tells (`Self::may_be_array`).
        let is_line = |value: JsonValue| !value.json.get().contains(['\n', '\r']);
        let is_array = input.opening_bracket()? == Some(b'[')
            && !input.json_values(false).next().is_some_and(|first| first.is_ok_and(is_line));
        let mut file = Self::unscanned(input, if is_array { Format::Array } else { Format::Lines });
        let hint = "nothing was sent; each line needs a whole command, such as {\"add\":5}. For rows, name their \
                    command: `quorate call add --lines FILE`";
        file.scan().map_err(|error| error.hint(hint))?;
        Ok(file)
    }

    /// Like [`Self::open`], for a file whose rows each go to one command. The error names all problems of the rows.
    pub fn open_rows(path: &Path, schema: &Schema, options: RowOptions) -> Result<Self> {
        let input = Input::open(path, options.encoding)?;
        let rows = input.check_encoding().and_then(|()| Rows::new(&input, schema, options.clone()));
        let Ok(rows) = rows else { return Err(report(input, schema, options)) };
        let mut file = Self::unscanned(input, Format::Rows(Box::new(rows)));
        if file.scan().is_err() {
            return Err(report(file.input, schema, options));
        }
        Ok(file)
    }

    /// Tells the user about the lines that the import leaves out by itself.
    pub fn warning(&self) -> Option<String> {
        let Format::Rows(rows) = &self.format else { return None };
        let line = rows.line_after_title()?;
        Some(format!("skipping the title above line {line} of {}", self.name()))
    }

    /// Returns true if the first line is an array, which is a command only if the module's commands have no names.
    pub(super) fn may_be_array(&self) -> Result<bool> {
        Ok(matches!(self.format, Format::Lines) && self.input.opening_bracket()? == Some(b'['))
    }

    pub(super) fn read_as_array(&mut self) -> Result<()> {
        self.format = Format::Array;
        self.scan()
    }

    fn unscanned(input: Input, format: Format) -> Self {
        Self { input, format, origin: String::new(), hash: String::new(), count: 0, last_line: 0 }
    }

    fn scan(&mut self) -> Result<()> {
        let mut count = 0;
        let mut last_line = 0;
        let mut first_command = None;
        let mut hash = String::new();
        for command in self.commands() {
            let CommandLine { number, json } = command?;
            count += 1;
            last_line = number;
            hash = chain_hash(&hash, json.get());
            first_command.get_or_insert(json);
        }
        self.origin = match (&self.input.path, &self.format) {
            // A table may be empty.
            (_, Format::Lines | Format::Array) if count == 0 => {
                return Err(CliError::input(format!("{} has no command", self.name())));
            }
            // The rows of one file can go to several commands.
            (Some(path), Format::Rows(rows)) => {
                format!("{}\0{}", path.display(), rows.command_name())
            }
            (Some(path), _) => path.display().to_string(),
            (None, _) => first_command.map(|json| json.get().to_owned()).unwrap_or_default(),
        };
        self.hash = hash;
        self.count = count;
        self.last_line = last_line;
        Ok(())
    }

    /// Returns `None` for a file. The hash tells apart two pipes that have the same first command.
    pub(super) fn pipe_hash(&self) -> Option<&str> {
        if self.input.path.is_none() { Some(&self.hash) } else { None }
    }

    /// Names the input in error messages.
    pub(super) fn name(&self) -> &str {
        &self.input.name
    }

    /// Reads the file from its start. Fails once the file has changed, so all readers get the same commands.
    pub(super) fn commands(&self) -> Items<'_, CommandLine> {
        match &self.format {
            Format::Lines => self.input.json_values(false),
            Format::Array => self.input.json_values(true),
            Format::Rows(rows) => rows.commands(&self.input),
        }
    }

    /// Names a command in messages, by its [number](JsonValue::number).
    pub(super) fn location(&self, number: usize) -> String {
        let is_array = match &self.format {
            Format::Lines => false,
            Format::Array => true,
            Format::Rows(rows) => rows.is_array(),
        };
        format!("{} {number} of {}", if is_array { "item" } else { "line" }, self.name())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::NamedTempFile;

    use super::super::input::{BUFFER_BYTES, LINE_BYTES_MAX};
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
            (&b"[{\"add\":1},\n{\"add\":2}"[..], "the array has no end"),
            (b"[\n1]\n[2]", "text follows the end of the array"),
            (long("[\"").as_bytes(), "too long for a command"),
            (long("1").as_bytes(), "too long for a command"),
            (b"1 2", "text follows the end of a value"),
            (b"\x1f\x8b\x08\0\0\0\0\0", "is compressed"),
            (b"1\0\n\0", "is not UTF-8"),
            (b"\xff\xfe\"\0\0\xd8\"\0", "has a damaged character"),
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
