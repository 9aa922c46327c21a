//! The options with which `quorate data list` and `export` select rows, and the search for these rows: on a node, or in
//! a snapshot on this machine. Both use `quorate_rows::RowSearch`, one page at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_admin_api::{DataAt, ErrorCode, Matches, RowSelection, SkippedRows};
use quorate_backup::{Error, Host as _, InstalledSnapshot};
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_operator::escape::one_line;
use quorate_operator::{AdminClient, Progress as _, RequestError, is_too_old};
use quorate_rows::{Application, ReadError, RowReader};
use serde::Serialize;
use tokio::task::yield_now;

use super::source::{SourceArgs, note_index};
use crate::commands::backup::replay::{NoDiagnostics, ThisHost};
use crate::error::{CliError, Exit, Result, Slug};
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;
use crate::terminal::progress::ProgressBar;

/// A search on this machine pauses after this time, so that a signal can stop it.
const LOCAL_PAGE_TIME: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(super) struct SearchArgs {
    /// Read through this index; --eq, --prefix, --from and --to then apply to its values
    #[arg(long, value_name = "NAME", requires = "collection")]
    index: Option<String>,
    /// Only this key, or the keys with these first parts
    #[arg(long, value_name = "KEY", requires = "collection", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["prefix", "from", "to"])]
    eq: Option<String>,
    /// Only keys that begin with this text
    #[arg(long, value_name = "TEXT", requires = "collection", allow_hyphen_values = true)]
    #[arg(conflicts_with_all = ["from", "to"])]
    pub(super) prefix: Option<String>,
    /// First key of a range, inclusive
    #[arg(long, value_name = "KEY", requires = "collection", allow_hyphen_values = true)]
    from: Option<String>,
    /// Last key of a range, inclusive
    #[arg(long, value_name = "KEY", requires = "collection", allow_hyphen_values = true)]
    to: Option<String>,
    /// Only rows that meet this condition, such as status=open or 'price>=100'; can be repeated
    #[arg(long = "where", value_name = "CONDITION", requires = "collection")]
    #[arg(value_parser = parse_condition)]
    conditions: Vec<String>,
    /// Reverse the order
    #[arg(long, requires = "collection")]
    descending: bool,
    /// Print only the number of rows
    #[arg(long, requires = "collection")]
    pub(super) count: bool,
}

/// Refuses a line break, which separates the conditions of a [`RowSelection`].
fn parse_condition(text: &str) -> Result<String, String> {
    if text.contains('\n') {
        return Err(r#"write a line break as \n, in a string with double quotes"#.to_owned());
    }
    Ok(text.to_owned())
}

impl SearchArgs {
    /// Returns true if any option except `--prefix` is given. A prefix alone needs no declared types.
    pub(super) fn needs_search(&self) -> bool {
        let Self { index, eq, prefix: _, from, to, conditions, descending, count } = self;
        let has_bounds = eq.is_some() || from.is_some() || to.is_some();
        index.is_some() || has_bounds || !conditions.is_empty() || *descending || *count
    }

    pub(super) fn selection(&self, collection: &str) -> RowSelection {
        let has_filter = !self.conditions.is_empty();
        RowSelection {
            collection: collection.to_owned(),
            index: self.index.clone(),
            eq: self.eq.clone(),
            prefix: self.prefix.clone(),
            from: self.from.clone(),
            to: self.to.clone(),
            filter: if has_filter { Some(self.conditions.join("\n")) } else { None },
            descending: self.descending,
            count: self.count,
            ..RowSelection::default()
        }
    }
}

/// The sum of several pages.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SearchResult {
    #[serde(flatten)]
    matches: Matches,
    /// Absent if all pages come from the same log entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_index: Option<String>,
}

/// Searches the data of the cluster. Each page has the whole timeout, and may come from a new leader.
pub(super) async fn search_cluster(
    selection: RowSelection,
    source: &SourceArgs,
    options: &GlobalArgs,
) -> Result<DataAt<SearchResult>> {
    let cluster = options.cluster_with_data().await?;
    let progress = ProgressBar::new(options);
    progress.begin(0, "searching");
    let get_page = async |selection: RowSelection| {
        let ask = async |node: AdminClient| match node.search(&selection).await {
            Err(RequestError::Refused(_, error))
                if error.known_code() == Some(ErrorCode::InvalidRequest) && !is_too_old(&error) =>
            {
                Ok(Err(CliError::input(error.message)))
            }
            answer => answer.map(Ok),
        };
        source.ask(&cluster, ask).await?
    };
    let result = add_pages(RowSelection { stale: source.stale, ..selection }, get_page).await;
    progress.end();
    result.inspect(|_| source.warn_if_stale())
}

/// Reads pages until they have as many entries as `selection.limit`, or until the search is complete.
async fn add_pages(
    mut selection: RowSelection,
    mut get_page: impl AsyncFnMut(RowSelection) -> Result<DataAt<Matches>>,
) -> Result<DataAt<SearchResult>> {
    let limit = selection.limit;
    let DataAt { node_id, index, stale, data: mut total } = get_page(selection.clone()).await?;
    let mut last_index = None;
    while total.next.is_some() && limit.is_none_or(|limit| total.entries.len() < limit) {
        selection.after = total.next.take();
        selection.limit = limit.map(|limit| limit - total.entries.len());
        let page = get_page(selection.clone()).await?;
        if page.index != index {
            last_index = Some(page.index.to_string());
        }
        let Matches { entries, count, next, skipped } = page.data;
        total.entries.extend(entries);
        total.count = total.count.zip(count).map(|(earlier, count)| earlier + count);
        total.next = next;
        total.skipped = total
            .skipped
            .into_iter()
            .chain(skipped)
            .reduce(|earlier, later| SkippedRows { rows: earlier.rows + later.rows, ..earlier });
    }
    Ok(DataAt { node_id, index, stale, data: SearchResult { matches: total, last_index } })
}

/// Prints the count, or else the entries as `entries_text` formats them.
pub(super) fn print_matches(
    result: &DataAt<SearchResult>,
    entries_text: impl FnOnce(&Matches) -> String,
    options: &GlobalArgs,
) -> Result {
    let SearchResult { matches, last_index } = &result.data;
    let text = match matches.count {
        Some(count) => count.to_string(),
        None => entries_text(matches),
    };
    print_result(result, |_| text, options)?;
    let index = result.index;
    match last_index {
        Some(last) => {
            note_index(
                format!("{index}; the changes up to entry {last} are partly included"),
                options,
            );
        }
        None => note_index(index, options),
    }
    check_nothing_skipped(matches.skipped.as_ref())
}

/// Fails if the result may lack rows, so that a script does not take it for complete.
pub(super) fn check_nothing_skipped(skipped: Option<&SkippedRows>) -> Result {
    let Some(SkippedRows { rows, first_key }) = skipped else { return Ok(Exit::OK) };
    let key = one_line(first_key);
    let text = match rows {
        1 => format!("the filter skipped the row {key}, because the module cannot read it"),
        _ => format!("the filter skipped {rows} rows that the module cannot read, such as {key}"),
    };
    Err(CliError::refused(Slug::RowsSkipped, text).hint("`quorate data get` shows the cause"))
}

/// A snapshot in a temporary store. Its file can only be read forwards, which is not enough to follow an index.
pub(super) struct LocalData {
    pub(super) application: Application,
    pub(super) index: u64,
    stale: bool,
    /// Owns the files of `application`.
    _snapshot: InstalledSnapshot,
    host: ThisHost,
}

impl LocalData {
    /// Installs the snapshot file, or a snapshot of the cluster. Call this within `on_module_thread`, which deletes the
    /// store after a signal.
    pub(super) async fn open(source: &SourceArgs, options: &GlobalArgs) -> Result<Self> {
        let host = ThisHost::reporting_to(Arc::new(NoDiagnostics), options)?;
        let file = source.snapshot(options).await?;
        file.progress.begin(0, "installing the snapshot");
        let installed = Box::pin(InstalledSnapshot::new(&host, file.chunks())).await;
        file.progress.end();
        let snapshot = installed.map_err(|error| match error {
            Error::Damaged { problem, .. } => file.refusal(&problem),
            error => error.into(),
        })?;
        let state = query::visible_state(snapshot.state()).map_err(fault_error)?;
        let reader = RowReader::new(&*state, host.engine()).map_err(fault_error)?;
        let declared = reader.declared().map(<[_]>::to_vec);
        drop(reader);
        Ok(Self {
            application: Application { state, declared },
            index: file.header.index,
            stale: source.stale,
            _snapshot: snapshot,
            host,
        })
    }

    pub(super) fn reader(&self) -> Result<RowReader<'_>> {
        RowReader::new(&*self.application.state, self.host.engine()).map_err(fault_error)
    }

    pub(super) async fn search(&self, selection: RowSelection) -> Result<DataAt<SearchResult>> {
        let mut reader = self.reader()?;
        self.host.progress.begin(0, "searching");
        let get_page = async |selection: RowSelection| -> Result<DataAt<Matches>> {
            yield_now().await;
            let page = self.application.matching_entries(&selection, &mut reader, page_timer());
            let data = page.map_err(read_error)?;
            Ok(DataAt { node_id: None, index: self.index, stale: self.stale, data })
        };
        let result = add_pages(selection, get_page).await;
        self.host.progress.end();
        result
    }
}

/// Returns a function that tells whether the time for a page is up.
pub(super) fn page_timer() -> impl Fn() -> bool {
    let end = Instant::now() + LOCAL_PAGE_TIME;
    move || Instant::now() >= end
}

pub(super) fn fault_error(fault: Fault) -> CliError {
    CliError::host(fault.message)
}

pub(super) fn read_error(error: ReadError) -> CliError {
    match error {
        ReadError::Invalid(problem) => CliError::input(problem),
        ReadError::Fault(fault) => fault_error(fault),
        ReadError::FirstLevel => unreachable!("a search reads no timers"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn page(index: u64, keys: &[&str], next: Option<&str>) -> DataAt<Matches> {
        let entry =
            |key: &&str| quorate_rows::show_entry(format!("a\0{key}\0\x01").as_bytes(), b"1");
        let entries = keys.iter().map(entry).collect();
        let data = Matches { entries, next: next.map(str::to_owned), ..Matches::default() };
        DataAt { node_id: Some(1), index, stale: false, data }
    }

    #[tokio::test]
    async fn short_and_empty_pages_are_joined_up_to_the_limit() {
        let get_page = async |selection: RowSelection| -> Result<DataAt<Matches>> {
            Ok(match (selection.after.as_deref(), selection.limit) {
                (None, Some(3)) => page(7, &["a"], Some("f")),
                (Some("f"), Some(2)) => page(7, &[], Some("m")),
                (Some("m"), Some(2)) => page(7, &["n", "o"], Some("o")),
                other => panic!("{other:?}"),
            })
        };
        let selection = RowSelection { limit: Some(3), ..RowSelection::default() };
        let result = add_pages(selection, get_page).await.unwrap().data;
        let keys: Vec<_> = result.matches.entries.iter().map(|entry| entry.key.as_str()).collect();
        assert_eq!(keys, ["a", "n", "o"]);
        assert_eq!(result.matches.next.as_deref(), Some("o"));
        assert_eq!(result.last_index, None);
    }

    #[tokio::test]
    async fn count_reports_later_states_and_skipped_rows() {
        let get_page = async |selection: RowSelection| -> Result<DataAt<Matches>> {
            let (mut page, first_key) = match selection.after {
                None => (page(7, &[], Some("m")), "b"),
                Some(_) => (page(9, &[], None), "x"),
            };
            page.data.count = Some(200);
            page.data.skipped = Some(SkippedRows { rows: 1, first_key: first_key.to_owned() });
            Ok(page)
        };
        let result = add_pages(RowSelection::default(), get_page).await.unwrap();
        let printed: Value = json!(result);
        assert_eq!(printed["count"], 400);
        assert_eq!(printed["index"], "7");
        assert_eq!(printed["last-index"], "9");
        assert_eq!(printed["skipped"], json!({"rows": 2, "first-key": "b"}));
        let error = check_nothing_skipped(result.data.matches.skipped.as_ref()).unwrap_err();
        assert_eq!(error.slug(), Slug::RowsSkipped);
    }
}
