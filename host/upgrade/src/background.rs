//! Reports the background work of a module's tables (specified in guest-sdk/src/store/table/table_background.rs).
//!
//! After an activation, the module's library converts old rows and fills staged indexes, while commands keep running.
//! It does this in small steps, each run by a timer. This file reads these timers, and asks the module for its
//! progress. A *staged* index is a new index that is filled in this way, and that queries cannot use yet.

use std::fmt;
use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::module::{Export, ModuleReturn, Modules};
use quorate_core::module_input::CallHeader;
use quorate_core::query;
use quorate_core::records::{self, NotActivated, Timer};
use quorate_core::result::Response;
use quorate_core::state::{Fault, StateView};
use quorate_layout::codes::WORK_PENDING;
use quorate_layout::names::{BACKGROUND_TIMER, DUPLICATES};
use serde::{Deserialize, Serialize};

use crate::entries;

/// The tag, which is the kind of call in a module's input, that asks the module for its progress.
const DESCRIBE_BACKGROUND_WORK: u8 = 19;

/// A table that has work left, or whose staged indexes have duplicates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct TableActivity {
    pub table: String,
    /// `None` if no work is left.
    pub work: Option<TableWork>,
    /// The first pairs of rows that have the same value in a staged unique index.
    pub duplicates: Vec<DuplicateRows>,
    /// True if `duplicates` does not list them all.
    #[serde(default)]
    pub more_duplicates: bool,
    /// True if `table` is the name of a removed index, whose entries are being deleted.
    #[serde(default)]
    pub removed_index: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableWork {
    /// The oldest version that a row may have. Rows are being converted if this is less than `newest`.
    pub oldest: u32,
    /// The version in which the module writes rows.
    pub newest: u32,
    /// The staged indexes that are not complete.
    pub filling: Vec<String>,
    /// Rows that have been visited.
    pub done: u64,
    /// Rows to visit. The library counts them before it visits the first one, so this number grows at first.
    pub total: u64,
    /// The last step has failed, and is repeated. The log of the module has the reason.
    #[serde(default)]
    pub failing: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DuplicateRows {
    pub index: String,
    /// The keys of two rows, as text.
    pub rows: Vec<String>,
}

impl TableWork {
    /// Returns at least 1, because the work has not ended. `done` can exceed `total` if commands have added rows since
    /// the count.
    pub fn rows_left(&self) -> u64 {
        self.total.saturating_sub(self.done).max(1)
    }

    /// Returns the number of rows to visit, if it is known. Until the first row is visited, the count may be
    /// incomplete. Once `done` has reached the count, it is outdated.
    pub fn known_total(&self) -> Option<u64> {
        let is_counted = self.done > 0;
        let is_outdated = self.done >= self.total;
        (is_counted && !is_outdated).then_some(self.total)
    }
}

impl fmt::Display for TableWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, newest, filling, done, .. } = self;
        let mut tasks = Vec::new();
        if oldest < newest {
            tasks.push(format!("converting the rows to version {newest}"));
        }
        for index in filling {
            tasks.push(format!("filling the index {index}"));
        }
        let tasks = tasks.join(" and ");
        match self.known_total() {
            Some(total) => write!(f, "{tasks}, {done} of {total} rows"),
            None => write!(f, "{tasks}, {done} rows so far"),
        }
    }
}

/// The timer that runs the next step for a table.
#[derive(Debug)]
pub struct BackgroundTimer {
    /// An encoded [`TimerEvent`].
    pub name: Vec<u8>,
    pub due_us: u64,
    pub has_failed: bool,
}

/// Returns a timer for each table that has work left.
pub fn timers(state: &dyn StateView) -> Result<Vec<BackgroundTimer>, Fault> {
    let prefix = keys::timer(&TimerEvent::Module(BACKGROUND_TIMER).name());
    let name_start = keys::timer(&[]).len();
    let mut timers = Vec::new();
    // There is at most one timer for each table, so one batch of up to 1,000 entries is enough.
    for (key, _) in entries::first_batch(state, &prefix)? {
        if let Some(Timer { due_us, first_due_us, .. }) = records::read(state, &key)? {
            let name = key[name_start..].to_vec();
            // A timer that fails is postponed, so it is then due later than it first was.
            let has_failed = first_due_us != due_us;
            timers.push(BackgroundTimer { name, due_us, has_failed });
        }
    }
    Ok(timers)
}

/// Returns true if an activation has failed only because it came before the end of the background work.
pub fn is_too_early(why: &NotActivated) -> bool {
    matches!(why, NotActivated::Failed(Response::ApplicationError { code: WORK_PENDING, .. }))
}

/// Returns the tables that have work left, or duplicates. Blocks. Calls the active module only if the state shows that
/// there is something to report.
pub fn activities(
    state: &Arc<dyn StateView>,
    modules: &dyn Modules,
) -> Result<Vec<TableActivity>, Fault> {
    let timers = timers(&**state)?;
    let duplicates_prefix = entries::data_prefix(DUPLICATES);
    let has_duplicates = entries::first(&**state, &duplicates_prefix)?.is_some();
    if timers.is_empty() && !has_duplicates {
        return Ok(Vec::new());
    }
    let mut tables = ask_active_module(state, modules)?;
    for TableActivity { table, work, .. } in &mut tables {
        let Some(work) = work else { continue };
        // The name of a table's timer ends with the name of the table.
        let name = TimerEvent::Module(&[BACKGROUND_TIMER, table.as_bytes()].concat()).name();
        work.failing = timers.iter().any(|timer| timer.name == name && timer.has_failed);
    }
    Ok(tables)
}

/// Returns no tables if the module gives no valid answer.
fn ask_active_module(
    state: &Arc<dyn StateView>,
    modules: &dyn Modules,
) -> Result<Vec<TableActivity>, Fault> {
    let Some(active) = query::active_module(&**state)? else { return Ok(Vec::new()) };
    if !modules.is_loaded(active.hash) {
        query::load_module(&**state, modules, active.hash)?;
    }
    let limits = query::limits(&**state)?.module;
    let input = CallHeader::default().input(DESCRIBE_BACKGROUND_WORK, |_| {});
    let mut instance = modules.instantiate(active.hash, &limits)?;
    let fuel = limits.fuel_per_command;
    let mut context = CallContext::new(Arc::clone(state), Access::Reads, limits);
    let called = instance.call(Export::Apply, &input, fuel, &mut context)?;
    let Ok(ModuleReturn::Success(response)) = called.outcome else { return Ok(Vec::new()) };
    Ok(serde_json::from_slice(&response).unwrap_or_default())
}
