//! `compare --parts wholesale`: measures a whole application in Quorate and in PostgreSQL.
//!
//! The application has the tables, the five transactions and the mix of TPC-C, but it follows few of its rules. This
//! file builds the modules in `wholesale/`, starts the systems, and prints the ratios. `clients/orders.ts` makes the
//! load, and compares the answers.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use quorate_tests::{Cluster, Settings};

use super::SystemName::{
    self, Baseline, BaselineTypeScript, PostgresFunction, Quorate, TypeScript,
};
use super::measurements::{Measurements, PooledLoad, pools_to_try};
use super::postgres::Postgres;
use super::ratios::Line;
use super::results::{Filter, Medians, Row, Table};
use super::servers::ServerGroup;
use super::{Arguments, systems_in_order};
use crate::clients::{self, Language};
use crate::loops::Work;
use crate::module_project::ModuleProject;
use crate::{cluster, name};

const TYPESCRIPT: &str = include_str!("../../wholesale/module.ts");
const RUST: &str = include_str!("../../wholesale/module.rs");
const MODULE_NAME: &str = "wholesale";
/// Directory of the built modules, and of the answers that all systems of a run must give.
const TARGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/wholesale/target");
const MIB: f64 = 1024.0 * 1024.0;

/// Builds the modules that the requested systems need.
pub(super) fn build_modules(quorate: &Path, arguments: &Arguments) -> Result<()> {
    // The answers of an earlier run may be those of a different application.
    if Path::new(TARGET).exists() {
        fs::remove_dir_all(TARGET)?;
    }
    fs::create_dir_all(TARGET)?;
    for system in systems_in_order(arguments) {
        let builder = system.builder(quorate, arguments);
        let file = built_module(system);
        match system {
            Quorate => ModuleProject::rust(builder, MODULE_NAME)?.build(RUST, &file)?,
            Baseline => {
                let project = ModuleProject::rust(builder, MODULE_NAME)?;
                if project.has_row_derive() {
                    project.build(RUST, &file)?;
                } else {
                    project.build(
                        &RUST.replace("derive(Row", "derive(Serialize, Deserialize"),
                        &file,
                    )?;
                }
            }
            TypeScript | BaselineTypeScript => {
                ModuleProject::typescript(builder, MODULE_NAME)?.build(TYPESCRIPT, &file)?;
            }
            _ => {}
        }
    }
    clients::install(Language::TypeScript)
}

fn built_module(system: SystemName) -> PathBuf {
    Path::new(TARGET).join(format!("{}.wasm", name(system)))
}

/// Measures a system, with new servers for each number of warehouses. Returns no rows for a system without this
/// application. `earlier` has the results of the rounds so far.
pub(super) async fn measure(
    system: SystemName,
    settings: Settings,
    arguments: &Arguments,
    earlier: &Medians,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for &warehouses in &arguments.warehouses {
        let run = Run { system, warehouses, arguments, earlier };
        match system {
            Quorate | Baseline | TypeScript | BaselineTypeScript => {
                let module = built_module(system).display().to_string();
                let settings = Settings { module, http: true, ..settings.clone() };
                let mut cluster = Cluster::start_with(settings).await?;
                let driver = clients::generated_for(MODULE_NAME, &cluster)?;
                let leader = cluster.wait_for_leader().await?;
                let address = cluster.http_address(leader).to_string();
                let measurements = Measurements::new(cluster, driver, address, arguments);
                rows.push(run.fill(&measurements).await?);
                cluster::deploy_again(&measurements.servers, &built_module(system))?;
                rows.extend(run.measure(&measurements).await?);
                // Fails unless all nodes have the same data.
                measurements.servers.equal_hash().await?;
            }
            PostgresFunction => {
                let driver = clients::driver(Language::TypeScript, "postgres_wholesale")?;
                let mut servers = Postgres::start(arguments.delayed).await?;
                let primary = servers.leader_address().await?;
                let measurements = Measurements::new(servers, driver, primary, arguments);
                rows.push(run.fill(&measurements).await?);
                rows.extend(run.measure(&measurements).await?);
            }
            _ => {}
        }
    }
    Ok(rows)
}

/// The loads of one system on one number of warehouses.
struct Run<'a> {
    system: SystemName,
    warehouses: usize,
    arguments: &'a Arguments,
    earlier: &'a Medians,
}

impl Run<'_> {
    /// Fills the tables, and returns their disk space. Later, the faster system would have more rows.
    async fn fill(&self, measurements: &Measurements<'_, impl ServerGroup>) -> Result<Row> {
        measurements.fill(self.warehouses as u64).await?;
        let data_mib = measurements.servers.data_bytes()? as f64 / MIB;
        Ok(Row {
            table: Table::WholesaleDisk,
            load: vec![("warehouses", self.warehouses)],
            values: vec![("data-mib", data_mib)],
        })
    }

    async fn measure(&self, measurements: &Measurements<'_, impl ServerGroup>) -> Result<Vec<Row>> {
        let size = self.warehouses as u64;
        let mut rows = Vec::new();
        for &in_flight in &self.arguments.wholesale_calls {
            let load = PooledLoad { work: Work::Wholesale, size, in_flight };
            let pools = self.pools(&load);
            let length = self.arguments.wholesale_seconds;
            let values = measurements.measure_with_best_pool(&load, &pools, length).await?;
            let load = vec![("warehouses", self.warehouses), ("in-flight", in_flight)];
            rows.push(Row { table: Table::Wholesale, load, values });
        }
        Ok(rows)
    }

    /// Returns the sizes of the pool of connections that are tried for a load.
    fn pools(&self, load: &PooledLoad) -> Vec<usize> {
        let sizes = if self.system.is_postgres() { self.arguments.pools.as_slice() } else { &[0] };
        let filters = [("warehouses", load.size), ("in-flight", load.in_flight as u64)];
        let earlier = self.earlier.matching(Table::Wholesale, &filters, self.system, "pool");
        pools_to_try(sizes, load.in_flight, earlier)
    }
}

/// Selects a row of the results.
#[derive(Clone, Copy)]
struct Measured {
    system: SystemName,
    warehouses: Filter,
    in_flight: Filter,
}

/// Returns the ratios of the summary. In each, more is better for Quorate.
pub(super) fn ratios(medians: &Medians) -> Vec<Line> {
    let sizes = medians.loads(Table::Wholesale, "warehouses");
    let mut loads = medians.loads(Table::Wholesale, "in-flight");
    loads.sort_unstable();
    loads.dedup();
    let mut lines = Vec::new();
    for system in [TypeScript, Quorate] {
        for &warehouses in &sizes {
            for &in_flight in &loads {
                let measured = Measured { system, warehouses, in_flight };
                lines.extend(ratios_of(medians, measured, sizes[0]));
            }
            lines.extend(disk_ratios(medians, system, warehouses));
        }
    }
    lines
}

/// Compares one result with that of PostgreSQL, that of the baseline, and that with the `fewest` warehouses.
fn ratios_of(medians: &Medians, ours: Measured, fewest: Filter) -> Vec<Line> {
    let (_, warehouses) = ours.warehouses;
    let (_, in_flight) = ours.in_flight;
    let mut lines = Vec::new();
    let mut add = |title: &str, columns: &[&str], above: Measured, below: Measured| {
        let sum = |row: Measured| -> Option<f64> {
            let filters = [row.warehouses, row.in_flight];
            let value = |column| medians.matching(Table::Wholesale, &filters, row.system, column);
            columns.iter().copied().map(value).sum()
        };
        let Some((numerator, denominator)) = sum(above).zip(sum(below)) else { return };
        let systems = format!("{} / {}", name(above.system), name(below.system));
        let text = format!("{warehouses} warehouses, {in_flight} in flight, {title}: {systems}");
        lines.push((text, numerator / denominator));
    };
    let postgres = Measured { system: PostgresFunction, ..ours };
    add("calls/s", &["ops-per-second"], ours, postgres);
    add("99th percentile", &["p99-ms"], postgres, ours);
    if let Some(system) = ours.system.baseline() {
        let baseline = Measured { system, ..ours };
        add("calls/s", &["ops-per-second"], ours, baseline);
        add("apply thread's CPU", &["apply-cpu-us"], baseline, ours);
        add("apply and flush threads' CPU", &["apply-cpu-us", "flush-cpu-us"], baseline, ours);
    }
    if ours.warehouses != fewest {
        let (_, count) = fewest;
        let smallest = Measured { warehouses: fewest, ..ours };
        add(&format!("calls/s against {count}"), &["ops-per-second"], ours, smallest);
    }
    lines
}

/// Compares the disk space of a system's data with that of PostgreSQL, and that of the baseline.
fn disk_ratios(medians: &Medians, system: SystemName, warehouses: Filter) -> Vec<Line> {
    let (_, count) = warehouses;
    let size = |system| medians.get(Table::WholesaleDisk, warehouses, system, "data-mib");
    let against = |other: SystemName| -> Option<Line> {
        let text = format!("{count} warehouses, disk space: {} / {}", name(other), name(system));
        Some((text, size(other)? / size(system)?))
    };
    [PostgresFunction].into_iter().chain(system.baseline()).filter_map(against).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::results::Results;

    #[test]
    #[ignore = "soak"]
    fn each_ratio_is_above_one_if_quorate_is_better() {
        let mut results = Results::default();
        for (system, warehouses, rate, p99, apply_cpu, flush_cpu, data) in [
            (TypeScript, 4, 1200.0, 100.0, 400.0, 200.0, 40.0),
            (TypeScript, 40, 900.0, 100.0, 400.0, 200.0, 400.0),
            (BaselineTypeScript, 4, 400.0, 900.0, 1000.0, 200.0, 50.0),
            (PostgresFunction, 4, 600.0, 400.0, 0.0, 0.0, 60.0),
        ] {
            let load = vec![("warehouses", warehouses), ("in-flight", 128)];
            let values = vec![
                ("ops-per-second", rate),
                ("p99-ms", p99),
                ("apply-cpu-us", apply_cpu),
                ("flush-cpu-us", flush_cpu),
            ];
            results.add(system, Row { table: Table::Wholesale, load, values });
            let load = vec![("warehouses", warehouses)];
            let values = vec![("data-mib", data)];
            results.add(system, Row { table: Table::WholesaleDisk, load, values });
        }
        let expected = [
            ("4 warehouses, 128 in flight, calls/s: typescript / postgres-function", 2.0),
            ("4 warehouses, 128 in flight, 99th percentile: postgres-function / typescript", 4.0),
            ("4 warehouses, 128 in flight, calls/s: typescript / baseline-typescript", 3.0),
            (
                "4 warehouses, 128 in flight, apply thread's CPU: baseline-typescript / typescript",
                2.5,
            ),
            (
                "4 warehouses, 128 in flight, apply and flush threads' CPU: baseline-typescript / typescript",
                2.0,
            ),
            ("4 warehouses, disk space: postgres-function / typescript", 1.5),
            ("4 warehouses, disk space: baseline-typescript / typescript", 1.25),
            ("40 warehouses, 128 in flight, calls/s against 4: typescript / typescript", 0.75),
        ];
        assert_eq!(
            ratios(&results.medians()),
            expected.map(|(text, ratio)| (text.to_owned(), ratio))
        );
    }
}
