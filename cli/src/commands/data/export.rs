//! `quorate data export`: prints the data, as of one log index, as lines of JSON. An `Entry` here is one key with its
//! value.

use std::io::{self, IsTerminal as _};

use clap::Args;
use quorate_admin_api::{Entry, ValueFormat};
use quorate_core::state::Visit;
use quorate_layout::tables::{VersionedRow, split_version};
use quorate_operator::Progress as _;
use quorate_operator::escape::is_one_line;
use quorate_rows::{
    DeclaredKeys, ModuleData as _, RowReading, collection_of, collection_prefix, show_row,
};
use serde::de::IgnoredAny;
use tokio::task::yield_now;

use super::search::{
    LocalData, SearchArgs, check_nothing_skipped, fault_error, page_timer, print_matches,
    read_error,
};
use super::source::{ReadRow, RowForm, SourceArgs, note_index, with_module};
use super::{no_collection, parse_collection};
use crate::error::{CliError, Exit, Result};
use crate::options::GlobalArgs;
use crate::snapshot_file::SnapshotFile;
use crate::terminal::output::print;

pub(crate) const HELP: &str = "\
Each line has `collection` and `key`, and the value as `json`, `text` or `hex`. All lines are of the
same log entry. For a cluster, this downloads a snapshot to TMPDIR first. The options of
`quorate data list` select rows here too. TMPDIR then needs room for a second copy.

Examples:
  quorate data export > data.jsonl
  quorate data export values --from a --to m
  quorate data export values --snapshot today.snapshot | head";

/// Lines are printed together once they have this many bytes.
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, Args)]
pub(crate) struct DataExportArgs {
    /// Only this collection
    #[arg(value_parser = parse_collection)]
    collection: Option<String>,
    /// Print the rows as the module reads them, instead of as they are stored
    #[arg(long, conflicts_with = "count")]
    as_read: bool,
    #[command(flatten)]
    search: SearchArgs,
    #[command(flatten)]
    source: SourceArgs,
}

impl DataExportArgs {
    pub(super) fn installs_snapshot(&self) -> bool {
        self.search.needs_search() || self.search.prefix.is_some()
    }
}

pub(super) async fn run(args: &DataExportArgs, options: &GlobalArgs) -> Result {
    let collection = args.collection.as_deref();
    if let Some(name) = collection
        && args.installs_snapshot()
    {
        return Box::pin(export_selected(name, args, options)).await;
    }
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

/// Prints the selected rows of a collection, or their number.
async fn export_selected(name: &str, args: &DataExportArgs, options: &GlobalArgs) -> Result {
    let selection = args.search.selection(name);
    let data = Box::pin(LocalData::open(&args.source, options)).await?;
    if args.search.count {
        return print_matches(&data.search(selection).await?, |_| String::new(), options);
    }
    let mut search = data.application.search(&selection).map_err(read_error)?;
    let mut reader = data.reader()?;
    let keys = data.application.declared_keys();
    let mut buffer = LineBuffer::default();
    loop {
        let paused_at = search.run(&mut reader, page_timer(), |row, reader| {
            let reading = if args.as_read {
                reader.read(row.key(), &row.value)?
            } else {
                RowReading::default()
            };
            buffer.add(&show_row(&keys, row.key(), &row.value, reading));
            Ok(if buffer.0.len() < BUFFER_BYTES { Visit::More } else { Visit::Stop })
        });
        if !buffer.0.is_empty() {
            buffer.print()?;
        }
        if paused_at.map_err(fault_error)?.is_none() {
            break;
        }
        yield_now().await;
    }
    note_index(data.index, options);
    check_nothing_skipped(search.skipped.as_ref())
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
    let mut buffer = LineBuffer::default();
    let mut count = 0;
    // The closure cannot return an error, so it stores the error here and stops the scan.
    let mut printed = Ok(());
    file.scan(&prefix, &mut |stored_key, value| {
        // The prefix is not enough to select the keys: it is empty for `-`, the name for keys without a collection.
        if collection.is_none_or(|name| name == collection_of(stored_key)) {
            printed = read(stored_key, value)
                .map(|reading| buffer.add(&show_row(keys, stored_key, value, reading)));
            count += 1;
        }
        if buffer.0.len() >= BUFFER_BYTES {
            printed = buffer.print();
        }
        // The scan only begins at the prefix, and would go on into the following collections.
        let is_past_prefix = !stored_key.starts_with(&prefix);
        if printed.is_err() || is_past_prefix { Visit::Stop } else { Visit::More }
    })?;
    printed?;
    if !buffer.0.is_empty() {
        buffer.print()?;
    }
    Ok(count)
}

/// Lines of JSON that wait to be printed.
#[derive(Default)]
struct LineBuffer(Vec<u8>);

impl LineBuffer {
    /// Adds the line of an entry. A value that is JSON goes into the field `json`, byte for byte. If that is not
    /// possible, for example because it has a line break, it goes into the field `text` as a string.
    fn add(&mut self, entry: &Entry) {
        let Entry { collection, key, typed_key, format, value, read, unreadable, .. } = entry;
        self.add_string(r#"{"collection":"#, collection);
        self.add_string(r#","key":"#, key);
        if let Some(typed_key) = typed_key {
            self.add_string(r#","typed-key":"#, typed_key);
        }
        // A row of a table can have a version before its JSON, as in `v2 {"a":1}`. For other values, `after_version` is
        // the whole value.
        let VersionedRow { version, json } = split_version(value.as_bytes());
        let after_version = &value[value.len() - json.len()..];
        let is_json = |text| serde_json::from_str::<IgnoredAny>(text).is_ok();
        match format {
            ValueFormat::Json if fits_into_line(value) => self.add_json(r#","json":"#, value),
            // The whole value is not JSON, but the part after its version is.
            ValueFormat::Text if is_json(after_version) && fits_into_line(after_version) => {
                self.add_json(r#","version":"#, &version.to_string());
                self.add_json(r#","json":"#, after_version);
            }
            ValueFormat::Hex => self.add_string(r#","hex":"#, value),
            _ => self.add_string(r#","text":"#, value),
        }
        if let Some(read) = read.as_ref().filter(|read| *read != after_version) {
            self.add_string(r#","read":"#, read);
        }
        if let Some(cause) = unreadable {
            self.add_string(r#","unreadable":"#, cause);
        }
        self.0.extend_from_slice(b"}\n");
    }

    fn add_json(&mut self, label: &str, json: &str) {
        self.0.extend_from_slice(label.as_bytes());
        self.0.extend_from_slice(json.as_bytes());
    }

    fn add_string(&mut self, label: &str, string: &str) {
        self.0.extend_from_slice(label.as_bytes());
        serde_json::to_writer(&mut self.0, string).expect("a vector takes any string");
    }

    /// Prints the lines, and removes them.
    fn print(&mut self) -> Result<()> {
        let printed = print(str::from_utf8(&self.0).expect("the lines consist of strings"));
        self.0.clear();
        printed
    }
}

/// Returns true if JSON has no surrounding white space, and needs no escaping within a line.
fn fits_into_line(json: &str) -> bool {
    json.trim().len() == json.len() && is_one_line(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(entry: &Entry) -> String {
        let mut buffer = LineBuffer::default();
        buffer.add(entry);
        String::from_utf8(buffer.0).unwrap()
    }

    #[test]
    fn optional_fields_have_a_fixed_order() {
        let entry = Entry {
            typed_key: Some("\"t\"".to_owned()),
            read: Some("2".to_owned()),
            unreadable: Some("why".to_owned()),
            ..quorate_rows::show_entry(b"a\0k\0\x01", b"v3 1")
        };
        let fields = r#""typed-key":"\"t\"","version":3,"json":1,"read":"2","unreadable":"why""#;
        assert_eq!(line(&entry), format!("{{\"collection\":\"a\",\"key\":\"k\",{fields}}}\n"));
    }

    #[test]
    fn line_has_the_exact_bytes_of_the_value() {
        for (value, field) in [
            (&br#"{"b": 18446744073709551616}"#[..], r#""json":{"b": 18446744073709551616}"#),
            (b"[1,\n2]", r#""text":"[1,\n2]""#),
            (br#"v2 {"a":1}"#, r#""version":2,"json":{"a":1}"#),
            (b"v2 [1,\n2]", r#""text":"v2 [1,\n2]""#),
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
