//! Collects the results of all rounds of `quorate-bench compare`, and prints their medians as tables and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use clap::ValueEnum;
use serde_json::{Value, json};

use super::{SystemName, Task};
use crate::name;

// A table of the results. Each has the rows of one kind of measurement. Five names need an explanation:
//
// - `BankTransfers` has the transfers that `bank.rs` measures, and `ContendedTransfers` those among only ten accounts.
// - `WholesaleDisk` has the disk space of the wholesaler's data, once its tables are filled.
// - `Idle` has the memory that the servers use without load.
// - `Delayed` has the writes with a slower network and disk, which the flag `--delayed` simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Table {
    Writes,
    Reads,
    Transfers,
    BankTransfers,
    ContendedTransfers,
    Wholesale,
    WholesaleDisk,
    #[value(skip)]
    Task(Task),
    Feed,
    Sessions,
    Failover,
    Idle,
    Delayed,
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Task(task) => out.pad(&name(task)),
            table => out.pad(&name(table)),
        }
    }
}

/// Names and values of the columns that were measured. The first is the *main value*, such as a rate.
pub(super) type Values = Vec<(&'static str, f64)>;
/// Names and values of the columns that describe the load, such as the requests in flight.
type LoadColumns = Vec<(&'static str, usize)>;

/// The result of one system under one load, in one round.
pub(super) struct Row {
    pub(super) table: Table,
    pub(super) load: LoadColumns,
    pub(super) values: Values,
}

impl fmt::Display for Row {
    /// Shows the load and the first two values.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.table)?;
        self.load.iter().try_for_each(|(name, size)| write!(out, ", {name} {size}"))?;
        let mut values = self.values.iter().take(2);
        values.try_for_each(|(name, value)| write!(out, ", {name} {}", round(*value)))
    }
}

impl Row {
    /// Creates a row of a table that has only one load.
    pub(super) fn new(table: Table, values: Values) -> Self {
        Self { table, load: Vec::new(), values }
    }
}

/// The values of each round, by table, load and system.
#[derive(Default)]
pub(super) struct Results(BTreeMap<(Table, LoadColumns, SystemName), Vec<Values>>);

impl Results {
    pub(super) fn add(&mut self, system: SystemName, row: Row) {
        self.0.entry((row.table, row.load, system)).or_default().push(row.values);
    }

    /// Merges the rounds into one row for each table, load and system. Its columns are the load, the median of each
    /// value, and the spread: the range of the main value over all rounds, in percent of its median.
    fn rows(&self) -> impl Iterator<Item = (Table, SystemName, Values)> {
        self.0.iter().map(|((table, load, system), rounds)| {
            // The values of one column in all rounds, in ascending order.
            let sorted = |column: usize| {
                let mut values: Vec<f64> = rounds.iter().map(|values| values[column].1).collect();
                values.sort_unstable_by(f64::total_cmp);
                values
            };
            let mut columns: Values = load.iter().map(|(name, n)| (*name, *n as f64)).collect();
            for (column, (name, _)) in rounds[0].iter().enumerate() {
                columns.push((*name, round(median(&sorted(column)))));
            }
            let main = sorted(0);
            let spread = (main[main.len() - 1] - main[0]) / median(&main);
            columns.push(("spread-percent", (100.0 * spread).round()));
            (*table, *system, columns)
        })
    }

    pub(super) fn print(&self) {
        let mut last_table = None;
        for (table, system, columns) in self.rows() {
            let previous_table = last_table.replace(table);
            if previous_table != Some(table) {
                print!("\n{table:<20}");
                columns.iter().for_each(|(name, _)| print!("  {name:>7}"));
                println!();
            }
            print!("{:<20}", name(system));
            // Each value is as wide as the heading of its column.
            columns.iter().for_each(|(name, value)| print!("  {value:>0$}", name.len().max(7)));
            println!();
        }
    }

    pub(super) fn medians(&self) -> Medians {
        let mut tables = BTreeMap::<_, Vec<Value>>::new();
        for (table, system, columns) in self.rows() {
            let mut row = json!({ "system": name(system) });
            for (name, value) in columns {
                // Whole numbers get no decimal point.
                row[name] = if value.fract() == 0.0 { json!(value as u64) } else { json!(value) };
            }
            tables.entry(table.to_string()).or_default().push(row);
        }
        Medians(json!(tables))
    }
}

/// The results as JSON: for each table, a list of rows.
pub(super) struct Medians(pub(super) Value);

/// Picks rows by a column of the load, such as `("in-flight", 256)`.
pub(super) type Filter = (&'static str, u64);

impl Medians {
    fn rows(&self, table: Table) -> impl Iterator<Item = &Value> {
        self.0[table.to_string()].as_array().into_iter().flatten()
    }

    /// Returns the values that a column of the load has, in ascending order.
    pub(super) fn loads(&self, table: Table, column: &'static str) -> Vec<Filter> {
        let values = self.rows(table).filter_map(|row| row[column].as_u64());
        let mut loads: Vec<_> = values.map(|value| (column, value)).collect();
        loads.dedup();
        loads
    }

    /// Returns a value of a system in a table that has only one load.
    pub(super) fn only(&self, table: Table, system: SystemName, column: &str) -> Option<f64> {
        self.rows(table).find(|row| row["system"] == name(system))?[column].as_f64()
    }

    /// Returns a value of a system. Several rows can match: `Transfers` has one for each number of calls in flight
    /// with the same number of accounts. The row with the highest rate then counts.
    pub(super) fn get(
        &self,
        table: Table,
        filter: Filter,
        system: SystemName,
        column: &str,
    ) -> Option<f64> {
        self.matching(table, &[filter], system, column)
    }

    /// As [`Self::get`], for the rows that pass all `filters`.
    pub(super) fn matching(
        &self,
        table: Table,
        filters: &[Filter],
        system: SystemName,
        column: &str,
    ) -> Option<f64> {
        let rate = |row: &Value| row["ops-per-second"].as_f64().unwrap_or_default();
        let passes = |row: &Value| filters.iter().all(|(load, size)| row[load] == *size);
        let rows = self.rows(table).filter(|row| row["system"] == name(system) && passes(row));
        rows.max_by(|a, b| rate(a).total_cmp(&rate(b)))?[column].as_f64()
    }
}

fn median(sorted: &[f64]) -> f64 {
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

/// Rounds to about three digits, but never before the decimal point: 0.123, 1.23, 12.3, 123 and 1234.
pub(super) fn round(value: f64) -> f64 {
    let scale = match value {
        ..1.0 => 1000.0,
        1.0..10.0 => 100.0,
        10.0..100.0 => 10.0,
        _ => 1.0,
    };
    (value * scale).round() / scale
}
