//! `quorate data export`: prints the data, as of one log index, as lines of JSON. An `Entry` here is one key with its
//! value.

use std::io::{self, IsTerminal as _};

use clap::Args;
use quorate_admin_api::{Entry, ValueFormat};
use quorate_core::state::Visit;
use quorate_layout::tables::{VersionedRow, split_version};
use quorate_operator::Progress as _;
use quorate_operator::escape::one_line;
use quorate_rows::{
    DeclaredKeys, ModuleData as _, collection_of, collection_prefix, show_row, show_value,
};
use serde_json::json;

use super::source::{ReadRow, RowForm, SourceArgs, note_index, with_module};
use super::{no_collection, parse_collection};
use crate::error::{CliError, Exit, Result};
use crate::options::GlobalArgs;
use crate::snapshot_file::SnapshotFile;
use crate::terminal::output::print;

pub(crate) const HELP: &str = "\
Each line has `collection` and `key`, and the value as `json`, `text` or `hex`. All lines are of the
same log entry. For a cluster, this downloads a snapshot to TMPDIR first.

Examples:
  quorate data export > data.jsonl
  quorate data export values --snapshot today.snapshot | head";

/// Lines are printed together once they have this many bytes.
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
pub(crate) struct DataExportArgs {
    /// Only this collection
    #[arg(value_parser = parse_collection)]
    collection: Option<String>,
    /// Print the rows as the module reads them, instead of as they are stored
    #[arg(long)]
    as_read: bool,
    #[command(flatten)]
    source: SourceArgs,
}

pub(super) async fn run(args: &DataExportArgs, options: &GlobalArgs) -> Result {
    let collection = args.collection.as_deref();
    let mut file = args.source.snapshot(options).await?;
    if io::stdout().is_terminal() {
        // The progress bar would mix with the lines.
        file.progress.end();
    }
    let form = if args.as_read { RowForm::ReadByModule } else { RowForm::Stored };
    let unknown = with_module(&mut file, form, |file, keys, read| {
        let count = print_lines(file, collection, keys, read)?;
        Ok(collection.filter(|name| count == 0 && !keys.has_collection(name)))
    })?;
    // The scan may have stopped early. Read the rest too, so that damage anywhere in the file is reported.
    file.check_rest()?;
    file.progress.end();
    if let Some(name) = unknown {
        return Err(no_collection(name, file.header.index));
    }
    note_index(file.header.index, options);
    Ok(Exit::OK)
}

/// Prints the entries of one collection, or of all. Returns their number.
fn print_lines(
    file: &mut SnapshotFile,
    collection: Option<&str>,
    keys: &DeclaredKeys,
    read: ReadRow<'_>,
) -> Result<u64> {
    let prefix = match collection {
        Some(name) => collection_prefix(name).map_err(CliError::input)?,
        None => Vec::new(),
    };
    let mut buffer = String::new();
    let mut count = 0;
    // The closure cannot return an error, so it stores the error here and stops the scan.
    let mut printed = Ok(());
    file.scan(&prefix, &mut |stored_key, value| {
        // The prefix is not enough to select the keys: it is empty for `-`, the name for keys without a collection.
        if collection.is_none_or(|name| name == collection_of(stored_key)) {
            printed = read(stored_key, value)
                .map(|reading| buffer += &line(&show_row(keys, stored_key, value, reading)));
            count += 1;
        }
        if buffer.len() >= BUFFER_BYTES {
            printed = print(&buffer);
            buffer.clear();
        }
        // The scan only begins at the prefix, and would go on into the following collections.
        let is_past_prefix = !stored_key.starts_with(&prefix);
        if printed.is_err() || is_past_prefix { Visit::Stop } else { Visit::More }
    })?;
    printed?;
    if !buffer.is_empty() {
        print(&buffer)?;
    }
    Ok(count)
}

/// Formats an entry as a line of JSON. A value that is JSON goes into the field `json`, byte for byte. If that is not
/// possible, for example because it has a line break, it goes into the field `text` as a string.
fn line(
    Entry { collection, key, typed_key, format, value, read, unreadable, .. }: &Entry,
) -> String {
    // A row of a table can have a version before its JSON, as in `v2 {"a":1}`. For other values, `after_version` is the
    // whole value.
    let VersionedRow { version, json: after_version } = split_version(value.as_bytes());
    let mut fields = match (format, embeddable_json(after_version)) {
        (ValueFormat::Json, Some(_)) => format!(r#""json":{value}"#),
        // The whole value is not JSON, but the part after its version is.
        (ValueFormat::Text, Some(row)) => format!(r#""version":{version},"json":{row}"#),
        (ValueFormat::Hex, _) => format!(r#""hex":"{value}""#),
        _ => format!(r#""text":{}"#, json!(value)),
    };
    if let Some(read) = read.as_ref().filter(|read| read.as_bytes() != after_version) {
        fields = format!(r#"{fields},"read":{}"#, json!(read));
    }
    if let Some(typed_key) = typed_key {
        fields = format!(r#""typed-key":{},{fields}"#, json!(typed_key));
    }
    if let Some(cause) = unreadable {
        fields = format!(r#"{fields},"unreadable":{}"#, json!(cause));
    }
    format!("{{\"collection\":{},\"key\":{},{fields}}}\n", json!(collection), json!(key))
}

/// Returns `bytes` as a string if they are JSON without surrounding white space, and need no escaping within a line.
fn embeddable_json(bytes: &[u8]) -> Option<String> {
    let (format, text) = show_value(bytes);
    if format != ValueFormat::Json {
        return None;
    }
    let prints_unchanged = one_line(text.trim()) == text;
    if prints_unchanged { Some(text) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_the_exact_bytes_of_the_value() {
        for (value, field) in [
            (&br#"{"b": 18446744073709551616}"#[..], r#""json":{"b": 18446744073709551616}"#),
            (b"[1,\n2]", r#""text":"[1,\n2]""#),
            (br#"v2 {"a":1}"#, r#""version":2,"json":{"a":1}"#),
            (b"v2 text", r#""text":"v2 text""#),
            (b" 1", r#""text":" 1""#),
            (b"", r#""text":"""#),
            (b"\0\xff", r#""hex":"00ff""#),
        ] {
            let expected = format!("{{\"collection\":\"a\",\"key\":\"k\",{field}}}\n");
            // This is the stored form of the key `k` in the collection `a`.
            assert_eq!(line(&quorate_rows::show_entry(b"a\0k\0\x01", value)), expected);
        }
    }
}
