//! Edits a user's TOML file in place, so that its comments and its order stay.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::{Edits, file_error};
use crate::error::{CliError, ErrorKind, Result, Slug};

#[derive(Debug)]
pub(super) struct TomlFile {
    path: PathBuf,
    text: String,
}

/// New text for a range of a file's bytes.
#[derive(Debug)]
pub(super) struct Splice {
    pub(super) range: Range<usize>,
    pub(super) text: String,
}

impl TomlFile {
    /// Reads a file. A missing file counts as empty.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = if path.exists() { fs::read_to_string(path) } else { Ok(String::new()) };
        let text = text.map_err(|error| file_error("read", path, &error))?;
        Ok(Self { path: path.to_owned(), text })
    }

    /// Fails instead of writing invalid TOML.
    pub(super) fn save(&self, edits: &mut Edits) -> Result<()> {
        self.parse()?;
        edits.write(&self.path, &self.text)
    }

    #[cfg(test)]
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn parse(&self) -> Result<DeValue<'_>> {
        let table = DeTable::parse(&self.text).map_err(|error| {
            let text = format!("{}: {}", self.path.display(), error.to_string().trim_end());
            CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, text)
                .hint("nothing was changed; correct the file")
        })?;
        Ok(DeValue::Table(table.into_inner()))
    }

    /// Returns the strings in the list `key` of the top-level `table`.
    pub(super) fn strings(&self, table: &str, key: &str) -> Result<Vec<String>> {
        let root = self.parse()?;
        let list = root.get(table).and_then(|table| table.get_ref().get(key));
        let items = list.and_then(|list| list.get_ref().as_array()).into_iter().flatten();
        Ok(items.filter_map(|item| item.get_ref().as_str()).map(str::to_owned).collect())
    }

    /// Adds `item` to the list `key` of the top-level `table`. Creates the list and the table if they are missing.
    pub(super) fn push(&mut self, table: &str, key: &str, item: &str) -> Result<()> {
        let item = toml::Value::from(item).to_string();
        let root = self.parse()?;
        let found = root.get(table);
        let list = found.and_then(|table| table.get_ref().get(key));
        // A table that only has subtables, such as `[workspace.package]`, has no header.
        let header =
            found.map(Spanned::span).filter(|span| self.text[span.clone()].starts_with('['));
        let splice = match (list, header) {
            (Some(list), _) => self.new_item(list, &item),
            (None, Some(header)) => {
                let at = self.line_of(header.start).end;
                let start = if self.text[..at].ends_with('\n') { "" } else { self.newline() };
                Splice { range: at..at, text: format!("{start}{key} = [{item}]{}", self.newline()) }
            }
            (None, None) => {
                self.append(&format!("[{table}]\n{key} = [{item}]\n"));
                return Ok(());
            }
        };
        self.apply(vec![splice]);
        Ok(())
    }

    /// Puts the item first, because a comment may follow the last one. Lists of one line have no comments.
    fn new_item(&self, list: &Spanned<DeValue<'_>>, item: &str) -> Splice {
        let items = list.get_ref().as_array().map_or(&[][..], |items| &items[..]);
        let insert = |at, text| Splice { range: at..at, text };
        let after_bracket = list.span().start + 1;
        let (Some(first), Some(last)) = (items.first(), items.last()) else {
            return insert(after_bracket, item.to_owned());
        };
        if !self.text[after_bracket..first.span().start].contains('\n') {
            return insert(last.span().end, format!(", {item}"));
        }
        let indentation = self.before_on_line(first.span().start);
        let second_line = self.line_of(after_bracket).end;
        insert(second_line, format!("{indentation}{item},{}", self.newline()))
    }

    /// Adds lines at the end, after an empty line.
    pub(super) fn append(&mut self, lines: &str) {
        let newline = self.newline();
        if !self.text.is_empty() {
            if !self.text.ends_with('\n') {
                self.text += newline;
            }
            self.text += newline;
        }
        self.text += &lines.replace('\n', newline);
    }

    /// The ranges must not overlap.
    pub(super) fn apply(&mut self, mut splices: Vec<Splice>) {
        splices.sort_by_key(|splice| splice.range.start);
        for splice in splices.into_iter().rev() {
            self.text.replace_range(splice.range, &splice.text);
        }
    }

    /// Returns the line with the byte `at`, including its line break.
    fn line_of(&self, at: usize) -> Range<usize> {
        let start = self.text[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let end = self.text[at..].find('\n').map_or(self.text.len(), |newline| at + newline + 1);
        start..end
    }

    /// Returns the text from the start of a line up to its byte `at`.
    fn before_on_line(&self, at: usize) -> &str {
        &self.text[self.line_of(at).start..at]
    }

    fn newline(&self) -> &'static str {
        if self.text.contains("\r\n") { "\r\n" } else { "\n" }
    }

    #[cfg(test)]
    pub(super) fn with_text(text: &str) -> Self {
        Self { path: "Cargo.toml".into(), text: text.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_item_keeps_the_form_of_the_file() {
        for (before, after) in [
            ("[w]\nm = []\n", "[w]\nm = [\"x\"]\n"),
            ("[w]\nm = [\"a\"] # why\n", "[w]\nm = [\"a\", \"x\"] # why\n"),
            ("w.m = ['a',]", "w.m = ['a', \"x\",]"),
            ("[w]\nm = [\n  'a' # why\n]\n", "[w]\nm = [\n  \"x\",\n  'a' # why\n]\n"),
            ("[w] # why\r\nr = 3\r\n", "[w] # why\r\nm = [\"x\"]\r\nr = 3\r\n"),
            ("[w]", "[w]\nm = [\"x\"]\n"),
            ("[w.p]\nr = 3", "[w.p]\nr = 3\n\n[w]\nm = [\"x\"]\n"),
            ("", "[w]\nm = [\"x\"]\n"),
        ] {
            let mut file = TomlFile::with_text(before);
            file.push("w", "m", "x").unwrap();
            assert_eq!(file.text(), after);
            assert!(file.strings("w", "m").unwrap().contains(&"x".to_owned()), "{after}");
        }
    }
}
