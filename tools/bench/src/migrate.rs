//! `migrate`: measures how many keys a migration rewrites per second, in one log entry and in steps.
//!
//! The state machine runs in this process, with the module in `migrate.wat`. A command of that module stores the
//! *records* in its payload: keys with their values. Its migration changes the first byte of each value or each key.
//! *Fuel* is the budget of WebAssembly instructions.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use quorate_core::entry::{CommandHeader, NewSession, Operation, RequestNumbering};
use quorate_core::module::{ModuleHash, ModuleLimits};
use quorate_core::result::{OperationResult, Response};
use quorate_protocol::{CreationKey, Generation, RequestId, SessionId};

use crate::machine::{Machine, StateKind, name};

const SOURCE: &str = include_str!("migrate.wat");

const KEY_BYTES: usize = 16;
/// Larger values would not fit into the buffer of the module.
const VALUE_BYTES_MAX: u32 = 1 << 10;
/// Bytes that each command writes while the state is filled.
const FILL_BYTES: usize = 512 << 10;
const SESSION: SessionId = SessionId([1; 16]);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Number of keys. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "10000,100000")]
    keys: Vec<u64>,
    /// Keys that one step rewrites. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000")]
    step_keys: Vec<u32>,
    /// Bytes of a value
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=i64::from(VALUE_BYTES_MAX)))]
    value_bytes: u32,
    /// Kind of the migration
    #[arg(long, value_enum, value_delimiter = ',', default_value = "value,key")]
    rewrite: Vec<Rewrite>,
    /// Storage of the data
    #[arg(long, value_enum, value_delimiter = ',', default_value = "map,store")]
    state: Vec<StateKind>,
    /// Runs of each measurement
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Rewrite {
    /// Change each value
    Value,
    /// Move each value to another key
    Key,
}

/// The parameters of one measurement.
#[derive(Debug, Clone, Copy)]
struct Case {
    /// The storage of the data: a map in memory, or the state store of a node.
    kind: StateKind,
    rewrite: Rewrite,
    keys: u64,
    value_bytes: u32,
    /// Keys that one entry rewrites. `None` means all.
    step_keys: Option<u32>,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    println!(
        "keys of {KEY_BYTES} B and values of {} B; medians of {} runs",
        arguments.value_bytes, arguments.runs
    );
    println!(
        "{:<7}{:<7}{:>9}{:>10}{:>9}{:>10}{:>20}{:>10}{:>12}{:>10}{:>9}",
        "rewrite",
        " state",
        "keys",
        "step keys",
        "entries",
        "keys/s",
        "min to max",
        "ms",
        "longest ms",
        "fuel/key",
        "undo ms"
    );
    for &rewrite in &arguments.rewrite {
        let one_entry_max = keys_max(rewrite, arguments.value_bytes).await?;
        for &kind in &arguments.state {
            let case = |keys, step_keys| Case {
                kind,
                rewrite,
                keys,
                value_bytes: arguments.value_bytes,
                step_keys,
            };
            // In one entry: each number of keys that fits, and the largest possible one.
            let fitting = arguments.keys.iter().filter(|keys| **keys < one_entry_max);
            for keys in fitting.chain([&one_entry_max]) {
                case(*keys, None).measure(arguments.runs).await?;
            }
            // In steps: the highest number of keys, with each size of a step.
            let Some(keys) = arguments.keys.iter().max() else {
                continue;
            };
            for step_keys in &arguments.step_keys {
                let stepped = case(*keys, Some(*step_keys));
                stepped.measure(arguments.runs).await?;
            }
        }
    }
    Ok(())
}

/// Estimates how many keys one log entry can migrate, from a trial with 1000 keys. Both the bytes that an entry may
/// write and its fuel are limited. Prints the number of keys that each default limit allows, and returns the lower one.
async fn keys_max(rewrite: Rewrite, value_bytes: u32) -> Result<u64> {
    let keys = 1000;
    let trial = Case { kind: StateKind::Map, rewrite, keys, value_bytes, step_keys: None };
    let limits = ModuleLimits::default();
    let by_fuel = limits.fuel_per_command * keys / trial.once().await?.fuel;
    // Moving a value also writes the deletion of its old key.
    let deleted_bytes = match rewrite {
        Rewrite::Value => 0,
        Rewrite::Key => KEY_BYTES,
    };
    let by_writes = limits.write_bytes_max / (trial.record_bytes() + deleted_bytes) as u64;
    println!(
        "the limits of one entry: {by_writes} keys by the written bytes, {by_fuel} keys by fuel"
    );
    // The fuel is only an estimate, so leave 0.1 % of it for the first and the last scan of the migration.
    Ok(by_writes.min(by_fuel - by_fuel / 1000))
}

/// The result of one migration.
struct Measured {
    /// Time until the new module is active. Commands wait for this long.
    took: Duration,
    /// Time of the longest entry. Unlike `took`, it leaves out the waits for flushes.
    longest: Duration,
    entries: u32,
    fuel: u64,
    /// Time to delete the old values afterwards, which were kept to undo a failure. Commands do not
    /// wait for this. It is the column `undo ms`.
    clearing: Duration,
}

impl Case {
    /// Migrates `runs` times, and prints a row with the median run.
    async fn measure(self, runs: usize) -> Result<()> {
        let mut all = Vec::new();
        for _ in 0..runs.max(1) {
            all.push(self.once().await?);
        }
        all.sort_unstable_by_key(|measured| measured.took);
        let per_second = |measured: &Measured| self.keys as f64 / measured.took.as_secs_f64();
        let (slowest, fastest) = (&all[all.len() - 1], &all[0]);
        let median = &all[all.len() / 2];
        let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
        println!(
            "{:<8}{:<6}{:>9}{:>10}{:>9}{:>10.0}{:>20}{:>10.0}{:>12.1}{:>10.0}{:>9.0}",
            name(self.rewrite),
            name(self.kind),
            self.keys,
            self.step_keys.map_or_else(|| "all".to_owned(), |keys| keys.to_string()),
            median.entries,
            per_second(median),
            format!("{:.0} to {:.0}", per_second(slowest), per_second(fastest)),
            ms(median.took),
            ms(median.longest),
            median.fuel as f64 / self.keys as f64,
            ms(median.clearing),
        );
        Ok(())
    }

    /// Returns the size of a key with its value.
    fn record_bytes(&self) -> usize {
        KEY_BYTES + self.value_bytes as usize
    }

    /// Creates a new state, fills it, and migrates it.
    async fn once(self) -> Result<Measured> {
        let mut machine = Machine::new(self.kind)?;
        let first = machine.start(&self.module(1)?)?;
        self.fill(&mut machine).await?;
        let second = machine.store_module(&self.module(2)?)?;
        let measured = self.migrate(&mut machine, first, second).await;
        machine.close().await;
        measured
    }

    /// Stores all keys, with commands of one session.
    async fn fill(&self, machine: &mut Machine) -> Result<()> {
        machine.apply_operations(vec![Operation::CreateSession(NewSession {
            session: SESSION,
            creation_key: CreationKey([0; 16]),
            secret_hash: [0; 32],
            timeout_ms: 0,
            numbering: RequestNumbering::Consecutive,
            capabilities: [].into(),
        })])?;
        let keys_per_command = (FILL_BYTES / self.record_bytes()) as u64;
        let mut next = 0;
        let mut request = 0;
        while next < self.keys {
            let until = (next + keys_per_command).min(self.keys);
            request += 1;
            let command = Operation::Command {
                header: CommandHeader {
                    session: SESSION,
                    generation: Generation(1),
                    request: RequestId(request),
                    lowest_pending: RequestId(request),
                },
                payload: self.records(next, until),
            };
            let applied = machine.apply_operations(vec![command])?;
            match applied.results.as_slice() {
                [OperationResult::Responded { response: Response::Success(_), .. }] => {}
                other => bail!("a command failed: {other:?}"),
            }
            machine.wait_for_capacity().await?;
            next = until;
        }
        Ok(())
    }

    /// Returns the records with the numbers `from..until`, as the payload of a command. Each key begins with `a`.
    fn records(&self, from: u64, until: u64) -> Vec<u8> {
        let mut records = Vec::with_capacity(FILL_BYTES);
        for number in from..until {
            let width = KEY_BYTES - 1;
            records.extend_from_slice(format!("a{number:0width$}").as_bytes());
            records.resize(records.len() + self.value_bytes as usize, b'v');
        }
        records
    }

    /// Activates the module `second` in place of `first`, and applies each step that a leader would propose. Once
    /// `second` is active, the remaining steps delete the old values.
    async fn migrate(
        &self,
        machine: &mut Machine,
        first: ModuleHash,
        second: ModuleHash,
    ) -> Result<Measured> {
        let mut measured = Measured {
            took: Duration::ZERO,
            longest: Duration::ZERO,
            entries: 0,
            fuel: 0,
            clearing: Duration::ZERO,
        };
        let activate = Operation::Activate {
            expected: Some(first),
            hash: second,
            // The number of keys that the module may rewrite in one step.
            argument: self.step_keys.unwrap_or(u32::MAX).to_le_bytes().to_vec(),
        };
        let mut operation = Some(activate);
        let mut is_active = false;
        while let Some(next) = operation.take() {
            let began = Instant::now();
            let applied = machine.apply_operations(vec![next])?;
            let applying = began.elapsed();
            // A node also has to wait when the memtable is full.
            machine.wait_for_capacity().await?;
            let took = began.elapsed();
            if is_active {
                measured.clearing += took;
            } else {
                measured.took += took;
                measured.longest = measured.longest.max(applying);
                measured.entries += 1;
                measured.fuel += applied.stats.fuel;
            }
            match applied.results.as_slice() {
                [OperationResult::Stepped { .. }] => {}
                [OperationResult::Activated { hash }] if *hash == second => is_active = true,
                other => bail!("a step of the migration failed: {other:?}"),
            }
            operation = applied.migration_step.map(|number| Operation::MigrationStep { number });
        }
        ensure!(is_active, "the migration ended before the module was active");
        Ok(measured)
    }

    /// Returns version 1 or 2 of the module. Version 2 has the migration.
    fn module(&self, version: u32) -> Result<Vec<u8>> {
        let migrates_from = match version {
            1 => "",
            _ => "1",
        };
        let manifest = format!(
            r#"{{"name":"records","version":"{version}.0.0","abi":1,"state-version":{version},"migrates-from":[{migrates_from}],"codec":"raw"}}"#
        );
        // 119 is `w`, the new first byte of a value. 98 is `b`, the new first byte of a key.
        let rewrite = match self.rewrite {
            Rewrite::Value => "(i32.store8 (local.get $value) (i32.const 119))",
            Rewrite::Key => {
                "(call $delete (local.get $key) (i32.const {KEY})) \
                 (i32.store8 (local.get $key) (i32.const 98))"
            }
        };
        // The placeholders in `migrate.wat`.
        let numbers = [
            ("{KEY}", KEY_BYTES),
            ("{VALUE}", self.value_bytes as usize),
            ("{RECORD}", self.record_bytes()),
            // A record as a scan returns it, with two lengths of 4 bytes in front.
            ("{SCANNED}", 8 + self.record_bytes()),
            // The next scan starts at the previous key plus a zero byte. The module builds that start at the address
            // 1024. These are its length, and the address of the zero byte.
            ("{KEY_AND_ZERO}", KEY_BYTES + 1),
            ("{AFTER}", 1024 + KEY_BYTES),
        ];
        let mut source = SOURCE
            .replace("{MANIFEST}", &manifest.replace('"', "\\\""))
            // `rewrite` may contain `{KEY}`, so it goes in before the numbers.
            .replace("{REWRITE}", rewrite);
        for (placeholder, number) in numbers {
            source = source.replace(placeholder, &number.to_string());
        }
        wat::parse_str(source).context("parse the text of the module")
    }
}
