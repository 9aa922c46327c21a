//! `quorate data export`: prints the data of one log entry as lines of JSON.

use std::io::{self, IsTerminal as _};

use clap::Args;
use quorate_admin_api::data::{ModuleData as _, collection_of, collection_prefix, show_value};
use quorate_admin_api::{Entry, ValueFormat, split_row_version};
use quorate_core::state::Visit;
use serde_json::json;

use super::source::{SourceArgs, note_index};
use super::{no_collection, parse_collection};
use crate::error::{CliError, Result};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::escape::one_line;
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
    #[command(flatten)]
    source: SourceArgs,
}

pub(super) async fn run(args: &DataExportArgs, options: &GlobalArgs) -> Result {
    let collection = args.collection.as_deref();
    let prefix = collection.map_or(Ok(Vec::new()), collection_prefix).map_err(CliError::input)?;
    let mut file = args.source.snapshot(options).await?;
    if io::stdout().is_terminal() {
        file.progress.end();
    }
    let (mut lines, mut count, mut printed) = (String::new(), 0_u64, Ok(()));
    file.scan(&prefix, &mut |stored, value| {
        if collection.is_none_or(|name| name == collection_of(stored)) {
            lines += &line(&Entry::new(stored, value));
            count += 1;
        }
        if lines.len() >= BUFFER_BYTES {
            printed = print(&std::mem::take(&mut lines));
        }
        if printed.is_ok() && stored.starts_with(&prefix) { Visit::More } else { Visit::Stop }
    })?;
    printed?;
    if !lines.is_empty() {
        print(&lines)?;
    }
    file.check_rest()?;
    file.progress.end();
    if let (Some(name), 0) = (collection, count) {
        return Err(no_collection(name, file.header.index));
    }
    note_index(file.header.index, options);
    Ok(Exit::OK)
}

/// Embeds stored JSON only if it is printed byte for byte. Other JSON becomes `text`. The version of
/// an upgraded row gets a field of its own.
fn line(Entry { collection, key, format, value, .. }: &Entry) -> String {
    let (version, json) = split_row_version(value.as_bytes());
    let (row_format, json) = show_value(json);
    let is_exact_json = row_format == ValueFormat::Json && one_line(json.trim()) == *json;
    let value = match format {
        ValueFormat::Json if is_exact_json => format!(r#""json":{value}"#),
        ValueFormat::Text if is_exact_json => format!(r#""version":{version},"json":{json}"#),
        ValueFormat::Hex => format!(r#""hex":"{value}""#),
        _ => format!(r#""text":{}"#, json!(value)),
    };
    format!("{{\"collection\":{},\"key\":{},{value}}}\n", json!(collection), json!(key))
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
            assert_eq!(line(&Entry::new(b"a\0k\0\x01", value)), expected);
        }
    }
}
