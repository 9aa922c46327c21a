//! `quorate data list`: lists the collections, or lists, searches and counts the rows of one.

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorate_admin_api::{
    Collections, Entry, EntrySelection, Matches, PAGE_ENTRIES_MAX, RowSelection,
};
use quorate_operator::escape::one_line;
use quorate_rows::NO_COLLECTION;

use super::search::{LocalData, SearchArgs, print_matches, search_cluster};
use super::source::{RowForm, SourceArgs, note_index};
use super::{no_collection, parse_collection};
use crate::error::{Exit, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Keys are in the order of the store, and long values are cut. The data is as fresh as a query.
A key is shown as drill, 42, 2026-03-01, ann,42 or 0xdeadbeef, and all commands accept it in that form.

A condition has a field, one of = != < <= > >=, and a value. The open orders of one trader are
`quorate data list orders --index orders-by-trader --eq ann --where status=open`.

Examples:
  quorate data list
  quorate data list values --prefix user/ --limit 10
  quorate data list values --from a --to m --count
  quorate data list values --snapshot today.snapshot";

/// A longer key does not widen the column of keys.
const ALIGNED_KEY_CHARS_MAX: usize = 60;

#[derive(Debug, Args)]
pub(crate) struct DataListArgs {
    /// Collection whose keys and values are listed
    #[arg(value_parser = parse_collection)]
    collection: Option<String>,
    #[command(flatten)]
    search: SearchArgs,
    /// Only keys after this one, written as the list shows it
    #[arg(long, value_name = "KEY", requires = "collection", allow_hyphen_values = true)]
    after: Option<String>,
    /// Maximum number of keys, up to 1000
    #[arg(long, value_name = "N", default_value_t = 100, requires = "collection")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=PAGE_ENTRIES_MAX as u64))]
    #[arg(conflicts_with = "count")]
    limit: usize,
    #[command(flatten)]
    source: SourceArgs,
}

impl DataListArgs {
    pub(super) fn installs_snapshot(&self) -> bool {
        self.search.needs_search() && self.source.is_file()
    }
}

pub(super) async fn run(args: &DataListArgs, options: &GlobalArgs) -> Result {
    let index = if let Some(name) = &args.collection {
        if args.search.needs_search() {
            return Box::pin(search(name, args, options)).await;
        }
        let selection = EntrySelection {
            collection: name.clone(),
            prefix: args.search.prefix.clone(),
            after: args.after.clone(),
            limit: args.limit,
            ..Default::default()
        };
        let page = args.source.entries(selection, RowForm::ReadByModule, options).await?;
        let is_filtered = args.search.prefix.is_some() || args.after.is_some();
        if page.data.entries.is_empty() && !is_filtered && !page.data.declared {
            return Err(no_collection(name, page.index));
        }
        let text = entries_text(&page.data.entries, page.data.next.as_deref(), "there are more");
        print_result(&page, |_| text, options)?;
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

async fn search(name: &str, args: &DataListArgs, options: &GlobalArgs) -> Result {
    let selection = RowSelection {
        after: args.after.clone(),
        limit: Some(args.limit),
        ..args.search.selection(name)
    };
    // A filter has not checked the rows after the last one of the list.
    let more = if selection.filter.is_some() { "there may be more" } else { "there are more" };
    let result = if args.source.is_file() {
        let data = Box::pin(LocalData::open(&args.source, options)).await?;
        data.search(selection).await?
    } else {
        Box::pin(search_cluster(selection, &args.source, options)).await?
    };
    let text = |found: &Matches| entries_text(&found.entries, found.next.as_deref(), more);
    print_matches(&result, text, options)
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

/// `more` introduces the cursor `next`.
fn entries_text(entries: &[Entry], next: Option<&str>, more: &str) -> String {
    let mut rows = vec![["KEY".to_owned(), "VALUE".to_owned()]];
    for entry in entries {
        rows.push([one_line(entry.key_text()), one_line(&entry.value_text())]);
    }
    let widths = rows.iter().map(|[key, _]| key.chars().count());
    let width = widths.filter(|width| *width <= ALIGNED_KEY_CHARS_MAX).max().unwrap_or(0);
    let lines =
        rows.iter().map(|[key, value]| format!("{key:width$}  {value}").trim_end().to_owned());
    let table = lines.collect::<Vec<_>>().join("\n");
    match next {
        None if entries.is_empty() => "no such keys".to_owned(),
        None => table,
        Some(next) => {
            let last = entries.last().filter(|last| last.key == next);
            let next = last.map_or(next, Entry::key_text);
            // A shell needs `'\''` for a quote inside single quotes.
            format!("{table}\n{more}: add --after '{}'", next.replace('\'', r"'\''"))
        }
    }
}
