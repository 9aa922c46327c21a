//! The JSON of the routes that show the application: `/v1/data/catalog`, `/v1/data/rows`, `/v1/data/search`,
//! `/v1/data/jobs` and `/v1/data/timers`.
//!
//! Stored JSON is always passed on as text, because a parser could round its numbers.
//!
//! All five take `GET`, and need the same rights as `/v1/data`. As there, a page names the `next` one,
//! and `stale=true` accepts data that no majority has confirmed. A node does limited work for each page, so a page
//! before the last can be short or empty.
//!
//! # Catalog
//!
//! `/v1/data/catalog` returns the [`Catalog`]:
//!
//! ```text
//! {"described":"fully","complete":true,"collections":[
//!  {"name":"visits","kind":"map","keys":1000,"more":true,"key":["u64"],"codec":"json","version":2,"editable":true,
//!   "columns":[{"names":["day"],"type":"string"},{"names":["comment","remark"],"type":"optional string"}],
//!   "indexes":[{"name":"visits-by-day","field":["date"],"unique":false,"staged":false}]}]}
//! ```
//!
//! The *library* is the SDK with which a module was built. It describes the module's collections to the node.
//! `described` is `partly` for the library of release 0.1.3, and `no` for older modules and those without a library.
//! If the values are JSON objects, `columns` lists their members. `names` has a member's name and aliases, in no order.
//! `editable` says that operators may correct the rows, or discard a failed job.
//!
//! # Rows
//!
//! `/v1/data/rows` takes a [`RowSelection`], and returns a [`RowPage`] in the order of the index, or of the keys
//! without one. `?collection=visits&index=visits-by-day&from=2026-03-01` might return:
//!
//! ```text
//! {"next":"40766973...","rows":[{"key":"17","key-parts":["17"],"field":["2026-03-01"],"version":2,"bytes":24,
//!  "cells":{"day":{"text":"\"2026-03-01\"","cut":false}}}]}
//! ```
//!
//! An index finds a row by a value that it computes from the row, its *field*. `eq` selects one value, `from` and `to`
//! a range, and `prefix` the strings that begin with a text. Write a value as `field` shows it. Put commas between the
//! parts of a tuple, as in `2026-03-01,"a,b"`. You may leave out the last parts. If an index has several entries for
//! a row, each of them returns the row. A day or a month, such as `2026-03`, stands for all its times in UTC.
//!
//! `where` is a *filter*, with one condition on each line, such as `status=open` or `price>=100`. The conditions are
//! written as for `quorate data list --where`. A filter skips the rows that the module cannot read, and the page
//! reports them in `skipped`.
//!
//! Selecting by a value or through an index fails if the module does not describe the types of the keys.
//!
//! A *cell* is one member of the row's JSON object. It is cut after 200 characters, but `/v1/data/entries` has the
//! whole value. Rows are shown as the module reads them. If it cannot, `unreadable` has the cause.
//!
//! # Search
//!
//! `/v1/data/search` selects the same rows as `/v1/data/rows`, but returns them as [`Matches`], in the form of
//! `/v1/data/entries`. With `count=true`, it returns only their number. Add up the numbers of all pages. The sum
//! describes a single state only if all pages have the same `index`.
//!
//! # Jobs
//!
//! `/v1/data/jobs?collection=charges&state=failed` returns a [`JobPage`] with the jobs of one [`JobStage`]. Failed jobs
//! come with the newest first. A payload is cut after 2000 characters. [`JobSelection`] has all parameters.
//!
//! # Timers
//!
//! `/v1/data/timers` takes a [`TimerSelection`], and returns a [`TimerPage`]. `show=waiting` selects the module's own
//! timers, earliest first. `show=schedules` selects the next run of each schedule.
//! `show=failing` selects the timers whose last run has failed. Such a timer runs again at `due`.
//!
//! A timer's `error` comes from this node's module log. So after a restart, it can be absent until the next run. It is
//! always absent for the kind `session-end`.
//!
//! The routes for jobs and timers fail with `node-too-old` while the cluster has core level 1: the replicated behaviour
//! of release 0.1.0, which stores timers in another format.

use std::collections::BTreeMap;

use quorate_upgrade::declared::Column;
use serde::{Deserialize, Serialize};

use crate::{Entry, ValueFormat, text};

/// The collections of the module, without their indexes and without the records that its library keeps for itself.
#[derive(Debug, Serialize)]
pub struct Catalog {
    pub described: Described,
    pub collections: Vec<CatalogCollection>,
    /// False if the scan for undeclared collections has reached its limit, so that some may be missing.
    pub complete: bool,
}

/// The level of detail in which the module's library describes its collections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Described {
    Fully,
    /// The library names kinds and columns, but neither the types of keys nor the tables of indexes.
    Partly,
    No,
}

#[derive(Debug, Serialize)]
pub struct CatalogCollection {
    pub name: String,
    /// For example `map` or `jobs`. It is `unknown` for stored data that the module does not declare.
    pub kind: String,
    pub keys: u64,
    /// True if the collection has more keys than were counted.
    pub more: bool,
    /// The types of the parts of a key. Null if they are unknown.
    pub key: Option<Vec<String>>,
    /// The encoding of the values, such as `json`.
    pub codec: String,
    /// The version in which rows are written.
    pub version: u32,
    pub editable: bool,
    /// True for jobs that operators may try again. A library before release 0.3.0 may still refuse that.
    pub retryable: bool,
    pub columns: Vec<Column>,
    pub indexes: Vec<CatalogIndex>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<JobCounts>,
}

#[derive(Debug, Serialize)]
pub struct CatalogIndex {
    pub name: String,
    /// The types of the parts of the *field*, the value by which the index finds a row. Null if they are unknown.
    pub field: Option<Vec<String>>,
    pub unique: bool,
    /// True for an index that is still filled in the background. It cannot be searched.
    pub staged: bool,
}

/// The number of jobs in each [`JobStage`], and of those that have finished.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct JobCounts {
    pub waiting: u64,
    pub running: u64,
    pub pausing: u64,
    pub failed: u64,
    pub finished: u64,
    /// The number of sessions that have one of these jobs, or have asked for them by name. Counting stops at 1,000.
    pub workers: u64,
    /// The number of idle sessions with some other capability. Only a job shows whether it needs that capability.
    pub possible_workers: u64,
}

/// The start of a stored value.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    pub text: String,
    /// True if the value goes on.
    pub cut: bool,
}

impl Excerpt {
    pub fn new(text: &str, chars_max: usize) -> Self {
        match text.char_indices().nth(chars_max) {
            Some((end, _)) => Self { text: text[..end].to_owned(), cut: true },
            None => Self { text: text.to_owned(), cut: false },
        }
    }
}

/// The parameters of `GET /v1/data/rows` and `GET /v1/data/search`. The bounds apply to the field of the index, or else
/// to the key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RowSelection {
    pub collection: String,
    pub index: Option<String>,
    pub eq: Option<String>,
    pub prefix: Option<String>,
    /// The first value of a range, inclusive.
    pub from: Option<String>,
    /// The last value of a range, inclusive.
    pub to: Option<String>,
    /// The conditions that a row must meet, one on each line.
    #[serde(rename = "where")]
    pub filter: Option<String>,
    pub descending: bool,
    /// Counts the rows instead of returning them. Only `/v1/data/search` accepts this.
    pub count: bool,
    /// The `next` of the previous page.
    pub after: Option<String>,
    pub limit: Option<usize>,
    pub stale: bool,
}

#[derive(Debug, Serialize)]
pub struct RowPage {
    pub rows: Vec<RowInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<SkippedRows>,
}

/// A page of the rows that a search has found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Matches {
    /// Empty with `count=true`.
    pub entries: Vec<Entry>,
    /// The number of matches in this page. Present only with `count=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The `after` of the next page: the last key that was examined, in the index if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<SkippedRows>,
}

/// The rows that a filter could not check, because the module cannot read them. Any of them might match.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct SkippedRows {
    pub rows: u64,
    pub first_key: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RowInfo {
    /// The text with which the other routes name this key.
    pub key: String,
    /// The parts of the key for people, if their types are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_parts: Option<Vec<String>>,
    /// The parts of the field by which an index has found the row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field: Option<Vec<String>>,
    /// The version in which the row is shown.
    pub version: u32,
    /// Length of the stored value.
    pub bytes: usize,
    #[serde(flatten)]
    pub content: RowContent,
    /// As [`Entry::unreadable`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum RowContent {
    /// The JSON of each member of the row's object, by its name.
    Cells { cells: BTreeMap<String, Excerpt> },
    /// The value of a collection without columns.
    Value { value: Excerpt, format: ValueFormat },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JobStage {
    /// The job waits for a worker.
    Waiting,
    Running,
    /// An attempt has failed, and the next one follows after a pause.
    Pausing,
    /// The last attempt has failed.
    Failed,
}

/// The parameters of `GET /v1/data/jobs`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobSelection {
    pub collection: String,
    pub state: JobStage,
    /// The `next` of the previous page.
    pub after: Option<String>,
    pub limit: Option<usize>,
    #[serde(default)]
    pub stale: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct JobPage {
    pub jobs: Vec<JobInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct JobInfo {
    #[serde(with = "text")]
    pub id: u64,
    pub state: JobStage,
    pub attempt: u32,
    pub attempts_left: u32,
    /// The capability that a worker needs for this job, such as `resize=v1`.
    pub capability: String,
    /// The session that runs the job.
    pub worker: Option<String>,
    /// The reason why the last attempt has failed.
    pub error: Option<String>,
    /// The end of the lease of a running job, or the next attempt of a pausing one.
    pub due: Option<String>,
    pub payload: Excerpt,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimerFilter {
    /// The timers that the module has set itself.
    Waiting,
    /// The timers of all kinds whose last run has failed.
    Failing,
    Schedules,
}

/// The parameters of `GET /v1/data/timers`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimerSelection {
    pub show: TimerFilter,
    /// The `next` of the previous page.
    pub after: Option<String>,
    pub limit: Option<usize>,
    #[serde(default)]
    pub stale: bool,
}

#[derive(Debug, Serialize)]
pub struct TimerPage {
    pub timers: Vec<TimerInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimerKind {
    /// The module has set the timer itself.
    Timer,
    Schedule,
    /// The timer ends the lease or the pause of a job.
    Job,
    /// The timer tells the module again that a session has ended.
    SessionEnd,
    /// The timer tells the module again that a session has acknowledged requests.
    Acknowledgement,
    /// The library continues some work, such as filling an index.
    Library,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct TimerInfo {
    pub kind: TimerKind,
    pub name: String,
    pub key: String,
    pub due: String,
    /// The interval of a timer that repeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_ms: Option<u64>,
    /// The cron expression of a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// The time at which the timer was first due, if its runs have failed since then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<String>,
    /// The reason why the last run has failed, if the node still knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
