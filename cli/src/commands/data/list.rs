//! `quorate data list`: lists the collections, or a page of one.

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorate_admin_api::{Collections, Entries, Entry, EntrySelection, PAGE_ENTRIES_MAX};
use quorate_operator::escape::one_line;
use quorate_rows::NO_COLLECTION;

use super::source::{RowForm, SourceArgs, note_index};
use super::{no_collection, parse_collection};
use crate::error::{Exit, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Keys are in the order of the store, and long values are cut. The data is as fresh as a query.
A key is shown as drill, 42, 2026-03-01, ann,42 or 0xdeadbeef, and all commands accept it in that form.

Examples:
  quorate data list
  quorate data list values --prefix user/ --limit 10
  quorate data list values --snapshot today.snapshot";

/// A longer key does not widen the column of keys.
const ALIGNED_KEY_CHARS_MAX: usize = 60;

#[derive(Debug, Args)]
pub(crate) struct DataListArgs {
    /// Collection whose keys and values are listed
    #[arg(value_parser = parse_collection)]
    collection: Option<String>,
    /// Only keys that begin with this text
    #[arg(long, value_name = "TEXT", requires = "collection", allow_hyphen_values = true)]
    prefix: Option<String>,
    /// Only keys after this one, written as the list shows it
    #[arg(long, value_name = "KEY", requires = "collection", allow_hyphen_values = true)]
    after: Option<String>,
    /// Maximum number of keys, up to 1000
    #[arg(long, value_name = "N", default_value_t = 100, requires = "collection")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=PAGE_ENTRIES_MAX as u64))]
    limit: usize,
    #[command(flatten)]
    source: SourceArgs,
}

pub(super) async fn run(args: &DataListArgs, options: &GlobalArgs) -> Result {
    let index = if let Some(name) = &args.collection {
        let selection = EntrySelection {
            collection: name.clone(),
            prefix: args.prefix.clone(),
            after: args.after.clone(),
            limit: args.limit,
            ..Default::default()
        };
        let page = args.source.entries(selection, RowForm::ReadByModule, options).await?;
        let is_filtered = args.prefix.is_some() || args.after.is_some();
        if page.data.entries.is_empty() && !is_filtered && !page.data.declared {
            return Err(no_collection(name, page.index));
        }
        print_result(&page, |page| entries_text(&page.data), options)?;
        page.index.to_string()
    } else {
        let list = args.source.collections(options).await?;
        print_result(&list, |list| collections_text(&list.data.list), options)?;
        match list.data.last_index {
            Some(last) => {
                format!("{}; the changes up to entry {last} are partly counted", list.index)
            }
            None => list.index.to_string(),
        }
    };
    note_index(index, options);
    Ok(Exit::OK)
}

pub(crate) fn collections_text(list: &Collections) -> String {
    if list.collections.is_empty() {
        return "the module has stored no data".to_owned();
    }
    let rows = list.collections.iter().map(|collection| {
        // The `+` marks a count that has stopped early. Keys without a collection may follow the end of the list.
        let is_partial = collection.more || (!list.complete && collection.name == NO_COLLECTION);
        let more = if is_partial { "+" } else { "" };
        let bytes =
            collection.bytes.map_or_else(|| "?".to_owned(), |bytes| format!("{bytes}{more}"));
        vec![one_line(&collection.name), format!("{}{more}", collection.keys), bytes]
    });
    let table = format_table(&["COLLECTION", "KEYS", "BYTES"], rows);
    if list.complete {
        return table;
    }
    table + "\nthere may be more collections; `quorate data export` prints all data"
}

fn entries_text(page: &Entries) -> String {
    let mut rows = vec![["KEY".to_owned(), "VALUE".to_owned()]];
    for entry in &page.entries {
        rows.push([one_line(entry.key_text()), one_line(&entry.value_text())]);
    }
    let widths = rows.iter().map(|[key, _]| key.chars().count());
    let width = widths.filter(|width| *width <= ALIGNED_KEY_CHARS_MAX).max().unwrap_or(0);
    let lines =
        rows.iter().map(|[key, value]| format!("{key:width$}  {value}").trim_end().to_owned());
    let table = lines.collect::<Vec<_>>().join("\n");
    match &page.next {
        None if page.entries.is_empty() => "no such keys".to_owned(),
        None => table,
        Some(next) => {
            let last = page.entries.last().filter(|last| last.key == *next);
            let next = last.map_or(next.as_str(), Entry::key_text);
            // A shell needs `'\''` for a quote inside single quotes.
            format!("{table}\nthere are more: add --after '{}'", next.replace('\'', r"'\''"))
        }
    }
}
