//! Quorate's benchmarks. Each subcommand starts the servers that it needs on this machine, and prints a table.
//!
//! README.md has the method, and docs/reference/performance.md the results.

mod backup;
mod clients;
mod closed_loop;
mod cluster;
mod compare;
mod cost;
mod disk;
mod driver;
mod encryption;
mod feeds;
mod growth;
mod http;
mod library;
mod live;
mod load;
mod load_program;
mod long;
mod loops;
mod module_project;
mod partitions;
mod requests;
mod session;
mod stages;
mod transfers;
mod wire;

use std::path::PathBuf;
use std::process;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{Parser, Subcommand, ValueEnum};

/// The load program in `peers/` has the same allocator, so the clients of all systems are compared on equal terms.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measure Quorate on this machine
#[derive(Debug, Parser)]
struct Arguments {
    /// The program `quorate` to measure. By default, the current code is built.
    #[arg(long, global = true, value_name = "FILE", value_parser = existing_file)]
    binary: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Compare Quorate with PostgreSQL, etcd, ZooKeeper, NATS and Restate, and its other clients with the Rust client
    Compare(Box<compare::Arguments>),
    /// Draw the chart of a comparison again
    Chart(compare::chart::Arguments),
    /// Measure whether writes stay fast for many minutes
    Long(long::Arguments),
    /// Measure commands per second, latency, CPU time and memory
    Load(load::Arguments),
    /// Measure commands with and without encryption
    Encryption(encryption::Arguments),
    /// Measure the delay and the memory of live queries
    Live(live::Arguments),
    /// Measure two partitions against one, and the messages between them
    Partitions(partitions::Arguments),
    /// Measure commands and memory while the data grows
    Growth(growth::Arguments),
    /// Measure the cost of a continuous backup, and the time and memory of `extract`
    Backup(backup::Arguments),
}

/// Parses an argument that must name a file.
fn existing_file(text: &str) -> Result<PathBuf> {
    let path = PathBuf::from(text);
    ensure!(path.is_file(), "there is no such file");
    Ok(path)
}

/// Returns a parser for a number with a minimum.
fn at_least(least: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(least..)
}

/// Parses a number of seconds, such as `2.5`.
fn seconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// Returns the name of a value on the command line.
fn name(value: impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_else(String::new, |value| value.get_name().to_owned())
}

/// Runs a command, which must succeed. Returns its standard output.
fn output_of(command: &mut process::Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} has failed:\n{errors}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { binary, command } = Arguments::parse();
    let binary = binary.as_deref();
    // HTTP has a connection for each request in flight.
    quorate_tests::raise_descriptor_limit()?;
    match command {
        Command::Compare(arguments) => compare::run(binary, *arguments).await,
        Command::Chart(arguments) => compare::chart::run(&arguments),
        Command::Long(arguments) => long::run(binary, &arguments).await,
        Command::Load(arguments) => load::run(cluster::start(binary).await?, &arguments).await,
        Command::Encryption(arguments) => encryption::run(binary, &arguments).await,
        Command::Live(arguments) => live::run(binary, &arguments).await,
        Command::Partitions(arguments) => partitions::run(binary, &arguments).await,
        Command::Growth(arguments) => growth::run(cluster::start(binary).await?, &arguments).await,
        Command::Backup(arguments) => backup::run(binary, &arguments).await,
    }
}
