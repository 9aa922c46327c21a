//! Standard output, exit codes, and the log on standard error.

use std::io::{self, Write as _};

use comfy_table::{Table, presets};
use serde::Serialize;
use tracing_subscriber::EnvFilter;

use crate::args::{Format, GlobalArgs};
use crate::error::CliError;

/// Exit code of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exit(pub(crate) u8);

impl Exit {
    pub(crate) const OK: Self = Self(0);
    /// The cluster refused, and nothing changed.
    pub(crate) const REFUSED: Self = Self(1);
    /// A mistake on the command line or in the configuration.
    pub(crate) const USAGE: Self = Self(2);
    /// No node was reached.
    pub(crate) const UNREACHABLE: Self = Self(3);
    /// The deadline passed after a command was sent.
    pub(crate) const UNKNOWN: Self = Self(4);
    /// The cluster has a problem.
    pub(crate) const UNHEALTHY: Self = Self(5);
    /// A node would reject the module.
    pub(crate) const MODULE_REJECTED: Self = Self(6);
    /// A node would fail the same way at every start, until an operator acts. This is `EX_CONFIG`
    /// of sysexits.h. `packaging/quorate.service` does not restart a node that exits with it.
    pub(crate) const NEEDS_OPERATOR: Self = Self(78);
    /// Ended by a closed terminal, as shells report it.
    pub(crate) const HUNG_UP: Self = Self(129);
    /// Ended by Ctrl-C, as shells report it.
    pub(crate) const INTERRUPTED: Self = Self(130);
    /// Ended by SIGQUIT, as shells report it.
    pub(crate) const QUIT: Self = Self(131);
    /// Ended by SIGTERM, as shells report it.
    pub(crate) const TERMINATED: Self = Self(143);
}

/// Escapes control characters as in JSON, except line ends and tabs. Characters that change the
/// direction of text are escaped too. The text may come from other users, and must not control the
/// terminal.
pub(crate) fn escape_controls(text: &str) -> String {
    escape(text, |char| matches!(char, '\n' | '\t'))
}

/// Escapes like [`escape_controls`], and also line ends and tabs.
pub(crate) fn one_line(text: &str) -> String {
    escape(text, |_| false)
}

fn escape(text: &str, is_kept: fn(char) -> bool) -> String {
    let changes_direction = |char| matches!(char, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            char if is_kept(char) || !(char.is_control() || changes_direction(char)) => {
                escaped.push(char)
            }
            '\n' => escaped.push_str("\\n"),
            char => escaped.push_str(&format!("\\u{:04x}", u32::from(char))),
        }
    }
    escaped
}

/// Writes `text` and a line end to standard output. If nobody reads the output any more, the
/// returned error ends the command without a message.
pub(crate) fn print(text: &str) -> Result<(), Box<CliError>> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{}", escape_controls(text.trim_end_matches('\n')))
        .and_then(|()| stdout.flush())
        .map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => CliError::output_closed(),
            _ => CliError::host(format!("cannot write to standard output: {error}")),
        })
}

/// Writes `value` to standard output, as one line of JSON.
pub(crate) fn print_json(value: &impl Serialize) -> Result<(), Box<CliError>> {
    print(&serde_json::to_string(value).expect("the value can be written as JSON"))
}

/// Writes the result of a command to standard output. `text` formats it for people.
pub(crate) fn print_result<T: Serialize>(
    value: &T,
    text: impl FnOnce(&T) -> String,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    match options.output {
        Format::Text => print(&text(value))?,
        Format::Json => print_json(value)?,
    }
    Ok(Exit::OK)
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
    // Each cell has a space on both sides.
    let lines =
        table.lines().map(|line| line.strip_prefix(' ').unwrap_or(&line).trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n")
}

/// Writes the log of this process to standard error: warnings, or more with `-v`.
pub(crate) fn log_to_stderr(options: &GlobalArgs) {
    let filter = match options.verbose {
        // When the nodes of `quorate dev` stop, openraft logs errors about each other's absence.
        0 => "warn,openraft=off,quorate_gateway::genesis=info",
        1 => "info",
        _ => "debug",
    };
    // Fails if this process has a subscriber already, which then stays.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_ansi(options.is_colored())
        .with_writer(io::stderr)
        .try_init();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_control_the_terminal() {
        let text = "a\tb\n\u{1b}[2K\u{9b}1G\u{202e}\r";
        assert_eq!(escape_controls(text), "a\tb\n\\u001b[2K\\u009b1G\\u202e\\u000d");
        assert_eq!(one_line(text), "a\\u0009b\\n\\u001b[2K\\u009b1G\\u202e\\u000d");
        assert_eq!(escape_controls("ä 漢 \u{1f600}"), "ä 漢 \u{1f600}");
    }
}
