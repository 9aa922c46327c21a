//! `compare --parts tasks`: times reading, timers, bulk work and operations in Quorate and in PostgreSQL.
//!
//! A *task* is one piece of work, such as an import or a restart. The tasks run in a fixed order on the same servers,
//! and each checks its result. `quorate.rs` and `postgres.rs` do them for the two products. Both leave the tasks of an
//! application to `clients/tasks.ts`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use quorate_tests::Settings;

use super::Arguments;
use super::SystemName::{
    self, Baseline, BaselineTypeScript, PostgresFunction, Quorate, TypeScript,
};
use super::ratios::{Line, with_commas};
use super::results::{Medians, Row, Table, Values};
use crate::clients::{self, Language};
use crate::{name, output_of};

mod customers;
mod modules;
mod postgres;
mod quorate;

use customers::CustomerFile;
pub(super) use customers::Shape;
pub(super) use modules::build_modules;
use postgres::PostgresTasks;
use quorate::QuorateTasks;

/// The columns that `clients/tasks.ts` may print.
const NODE_COLUMNS: [&str; 3] = ["ms", "p50-ms", "p99-ms"];
/// The columns for reading pages through the other clients of Quorate. They are compared with PostgreSQL's `ms`.
const RUST_COLUMN: &str = "rust-client-ms";
const PYTHON_COLUMN: &str = "python-client-ms";

// The tasks in the order in which they run. tools/bench/README.md describes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Task {
    Lone,
    Live,
    Jobs,
    Timers,
    TimerChain,
    Import,
    Export,
    Page,
    PageIndex,
    Mirror,
    Restart,
    Backup,
    Restore,
    Deploy,
    Upgrade,
    IndexStaged,
    Index,
}

impl Task {
    /// Returns the task whose result this one works on.
    fn prerequisite(self) -> Option<Self> {
        match self {
            Self::Restore => Some(Self::Backup),
            Self::IndexStaged => Some(Self::Upgrade),
            Self::Index => Some(Self::IndexStaged),
            _ if self > Self::Import => Some(Self::Import),
            _ => None,
        }
    }

    fn only_reads(self) -> bool {
        matches!(self, Self::Export | Self::Page | Self::PageIndex)
    }
}

/// Returns the tasks of `--tasks` with their prerequisites, or else all.
fn selected(arguments: &Arguments) -> BTreeSet<Task> {
    let named = if arguments.tasks.is_empty() { Task::value_variants() } else { &arguments.tasks };
    let with_prerequisites =
        |task: &Task| std::iter::successors(Some(*task), |task| task.prerequisite());
    named.iter().flat_map(with_prerequisites).collect()
}

/// Running servers that do the tasks.
trait TaskRunner {
    /// Waits until the servers have finished all work that earlier tasks have left.
    async fn settle(&mut self) -> Result<()>;

    /// Does a task, checks its result, and returns its times. Returns `None` if the product has no such task.
    async fn run(&mut self, task: Task) -> Result<Option<Values>>;
}

/// Measures a system, with new servers for each size of the table. Returns no rows for a system without this part.
pub(super) async fn measure(
    system: SystemName,
    settings: Settings,
    arguments: &Arguments,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for &size in &arguments.rows {
        let customers = || CustomerFile::write(arguments.shape, size);
        match system {
            Quorate | Baseline | TypeScript | BaselineTypeScript => {
                let mut quorate =
                    QuorateTasks::start(system, settings.clone(), customers()?, arguments).await?;
                rows.extend(run_selected(&mut quorate, size, arguments).await?);
            }
            PostgresFunction => {
                let mut postgres = PostgresTasks::start(customers()?, arguments).await?;
                rows.extend(run_selected(&mut postgres, size, arguments).await?);
            }
            _ => {}
        }
    }
    Ok(rows)
}

async fn run_selected(
    runner: &mut impl TaskRunner,
    size: usize,
    arguments: &Arguments,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    let mut is_settled = false;
    for task in selected(arguments) {
        if !is_settled {
            runner.settle().await?;
        }
        if let Some(values) = runner.run(task).await.with_context(|| name(task))? {
            rows.push(Row { table: Table::Task(task), load: vec![("rows", size)], values });
        }
        is_settled = task.only_reads();
    }
    Ok(rows)
}

/// Returns the time of `work` as the only column of a row.
async fn time(work: impl AsyncFnOnce() -> Result<()>) -> Result<Values> {
    let started = Instant::now();
    work().await?;
    Ok(vec![("ms", started.elapsed().as_secs_f64() * 1e3)])
}

/// Lets a program that uses `clients/tasks.ts` time a task.
fn time_in_node(
    program: &str,
    address: &str,
    task: Task,
    rows: usize,
    length: Duration,
) -> Result<Values> {
    let mut node = clients::program(Language::TypeScript, program)?.command();
    node.args([address, &name(task), &rows.to_string(), &length.as_secs_f64().to_string()]);
    let times: BTreeMap<String, f64> = serde_json::from_str(&output_of(&mut node)?)?;
    Ok(NODE_COLUMNS.into_iter().filter_map(|column| Some((column, *times.get(column)?))).collect())
}

/// Returns the ratios of the summary. Each is the time of PostgreSQL or the baseline, divided by that of Quorate.
pub(super) fn ratios(medians: &Medians) -> Vec<Line> {
    let mut lines = Vec::new();
    for system in [TypeScript, Quorate] {
        for other in [PostgresFunction].into_iter().chain(system.baseline()) {
            for &task in Task::value_variants() {
                lines.extend(ratios_of(medians, task, other, system));
            }
        }
    }
    lines
}

fn ratios_of(medians: &Medians, task: Task, other: SystemName, system: SystemName) -> Vec<Line> {
    let table = Table::Task(task);
    let mut lines = Vec::new();
    for size @ (_, rows) in medians.loads(table, "rows") {
        for column in NODE_COLUMNS.into_iter().chain([RUST_COLUMN, PYTHON_COLUMN]) {
            let time = |system, column| medians.get(table, size, system, column);
            let theirs = time(other, column).or_else(|| time(other, "ms"));
            let Some((theirs, ours)) = theirs.zip(time(system, column)) else { continue };
            let systems = format!("{} / {}", name(other), name(system));
            let text = format!("{table}, {} rows, {column}: {systems}", with_commas(rows));
            lines.push((text, theirs / ours));
        }
    }
    lines
}
