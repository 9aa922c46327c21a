//! The work that a module's tables do while commands run (docs/internals/module-abi.md, "Background work").

use std::fmt;
use std::sync::Arc;

use quorate_core::context::{Access, CallContext, MODULE_DATA};
use quorate_core::keys::{self, BACKGROUND_TIMER, TimerEvent};
use quorate_core::module::{Export, ModuleReturn, Modules};
use quorate_core::module_input::CallHeader;
use quorate_core::query;
use quorate_core::records::{self, NotActivated, Timer};
use quorate_core::result::Response;
use quorate_core::state::{Fault, StateView};
use serde::{Deserialize, Serialize};

use crate::entries;

const DESCRIBE_BACKGROUND_WORK: u8 = 19;
/// The error of an activation that needs the end of the background work.
const WORK_PENDING: u32 = 0xffff_0013;
/// Prefix of the keys under which the libraries note duplicates.
const DUPLICATES: &[u8] = b"quorate.duplicates\0";

/// A table that has work left, or whose staged indexes have duplicates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableActivity {
    pub table: String,
    pub work: Option<TableWork>,
    /// The first pairs of rows that have the same field in a staged unique index.
    pub duplicates: Vec<DuplicateRows>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableWork {
    /// Rows are converted if this version is less than `newest`.
    pub oldest: u32,
    pub newest: u32,
    /// The staged indexes that are not complete.
    pub filling: Vec<String>,
    /// Rows that have been visited.
    pub done: u64,
    /// Rows that have been counted. The count precedes the first visit.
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
    /// Commands may add rows after the count, so there is always one more row until the work has ended.
    pub fn rows_left(&self) -> u64 {
        self.total.saturating_sub(self.done).max(1)
    }
}

impl fmt::Display for TableWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, newest, filling, done, .. } = self;
        let converts =
            (oldest < newest).then(|| format!("converting the rows to version {newest}"));
        let fills = filling.iter().map(|index| format!("filling the index {index}"));
        let tasks: Vec<_> = converts.into_iter().chain(fills).collect();
        write!(f, "{}, {done} of {} rows", tasks.join(" and "), done + self.rows_left())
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
    for (key, _) in entries::batch(state, &prefix, &[])? {
        if let Some(Timer { due_us, first_due_us, .. }) = records::read(state, &key)? {
            let name = key[name_start..].to_vec();
            timers.push(BackgroundTimer { name, due_us, has_failed: first_due_us != due_us });
        }
    }
    Ok(timers)
}

/// Returns true if an activation has failed only because it came before the end of the background work.
pub fn is_too_early(why: &NotActivated) -> bool {
    matches!(why, NotActivated::Failed(Response::ApplicationError { code: WORK_PENDING, .. }))
}

/// Asks the active module. Blocks, but runs no code of the module if the state shows that there is nothing to report.
pub fn activities(
    state: &Arc<dyn StateView>,
    modules: &dyn Modules,
) -> Result<Vec<TableActivity>, Fault> {
    let timers = timers(&**state)?;
    let has_notes = entries::first(&**state, &[&[MODULE_DATA], DUPLICATES].concat())?.is_some();
    let Some(active) = query::active_module(&**state)?.filter(|_| has_notes || !timers.is_empty())
    else {
        return Ok(Vec::new());
    };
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
    let mut tables: Vec<TableActivity> = serde_json::from_slice(&response).unwrap_or_default();
    for TableActivity { table, work, .. } in &mut tables {
        let name = TimerEvent::Module(&[BACKGROUND_TIMER, table.as_bytes()].concat()).name();
        if let Some(work) = work {
            work.failing = timers.iter().any(|timer| timer.name == name && timer.has_failed);
        }
    }
    Ok(tables)
}
