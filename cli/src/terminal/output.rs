//! Prints the results of commands to standard output, as text or JSON, and sets up the log on standard error.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use comfy_table::{Table, presets};
use serde::Serialize;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::error::{CliError, Exit, Result};
use crate::options::{Format, GlobalArgs};
use crate::terminal::journal::LogStream;
use quorate_operator::escape::escape_controls;

/// Writes `text` and a newline to standard output, with control characters escaped. If the pipe is closed, the
/// returned error ends the command without a message.
pub(crate) fn print(text: &str) -> Result<()> {
    print_bytes((escape_controls(text.trim_end_matches('\n')) + "\n").as_bytes())
}

/// Writes like [`print`], but adds and escapes nothing.
pub(crate) fn print_bytes(bytes: &[u8]) -> Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => CliError::output_closed(),
        _ => CliError::host(format!("cannot write to standard output: {error}")),
    })
}

/// Writes `value` to standard output, as one line of JSON.
pub(crate) fn print_json(value: &impl Serialize) -> Result<()> {
    print(&serde_json::to_string(value).expect("the value can be written as JSON"))
}

/// Writes the result of a command to standard output. `text` formats it for people.
pub(crate) fn print_result<T: Serialize>(
    value: &T,
    text: impl FnOnce(&T) -> String,
    options: &GlobalArgs,
) -> Result {
    match options.output {
        Format::Text => print(&text(value))?,
        Format::Json => print_json(value)?,
    }
    Ok(Exit::OK)
}

/// Writes an event of a command that keeps running: as JSON, or as `text` for people.
pub(crate) fn print_event(event: &impl Serialize, text: &str, options: &GlobalArgs) -> Result<()> {
    print_result(event, |_| text.to_owned(), options).map(drop)
}

/// Writes the result of each partition of a service. `text` gets the partition's number, from 1, and its result.
pub(crate) fn print_partitions<T: Serialize>(
    results: &[T],
    text: impl Fn(u32, &T) -> String,
    options: &GlobalArgs,
) -> Result {
    #[derive(Serialize)]
    struct Output<'a, T> {
        partitions: Vec<Row<'a, T>>,
    }
    #[derive(Serialize)]
    struct Row<'a, T> {
        partition: u32,
        #[serde(flatten)]
        result: &'a T,
    }
    let rows = (1..).zip(results).map(|(partition, result)| Row { partition, result });
    let text = |output: &Output<'_, T>| {
        let lines = output.partitions.iter().map(|row| text(row.partition, row.result));
        lines.collect::<Vec<_>>().join("\n")
    };
    print_result(&Output { partitions: rows.collect() }, text, options)
}

/// Returns the first digits of a hash, which are enough for people.
pub(crate) fn short_hash(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}

/// Formats named values, one per line.
pub(crate) fn format_fields(fields: &[(&str, String)]) -> String {
    let lines = fields.iter().map(|(name, value)| format!("{name:18}{value}"));
    lines.collect::<Vec<_>>().join("\n")
}

/// Formats a table without lines between the cells.
pub(crate) fn format_table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header);
    table.add_rows(rows);
    // The library puts a space on both sides of each cell. Remove it at both ends of a line.
    let lines =
        table.lines().map(|line| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// The log target under which a node warns that it is unhealthy.
const HEALTH_TARGET: &str = "quorate_node::health::reporting";
static SHOWS_HEALTH_WARNINGS: AtomicBool = AtomicBool::new(true);

/// Leaves the nodes' warnings about their health out of the log, until [`show_health_warnings`] is called. A node
/// repeats such a warning while its problem lasts.
pub(crate) fn hide_health_warnings() {
    SHOWS_HEALTH_WARNINGS.store(false, Ordering::Relaxed);
}

pub(crate) fn show_health_warnings() {
    SHOWS_HEALTH_WARNINGS.store(true, Ordering::Relaxed);
}

fn is_target_shown(target: &str) -> bool {
    target != HEALTH_TARGET || SHOWS_HEALTH_WARNINGS.load(Ordering::Relaxed)
}

/// Writes the log of this process to standard error: warnings, or more with `-v`.
pub(crate) fn log_to_stderr(options: &GlobalArgs) {
    log_to_stderr_with(options, "");
}

/// Like [`log_to_stderr`], with further `directives` of [`EnvFilter`].
pub(crate) fn log_to_stderr_with(options: &GlobalArgs, directives: &str) {
    let filter = match options.verbose {
        // openraft is off, because it logs errors about absent nodes while `quorate dev` stops them. `genesis` tells
        // the user if an existing cluster keeps its own module and limits instead of the configured ones.
        0 => "warn,openraft=off,quorate_gateway::genesis=info",
        1 => "info",
        _ => "debug",
    };
    // Fails if this process has a subscriber already, which then stays.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(format!("{filter},{directives}").trim_end_matches(',')))
        .with_ansi(options.is_colored())
        .with_writer(LogStream::detect())
        .finish()
        .with(dynamic_filter_fn(|metadata, _| is_target_shown(metadata.target())))
        .try_init();
}
