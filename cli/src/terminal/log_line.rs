//! Formats a log line, panic or trap of a module for the terminal. A node reports these through its admin API.

use quorate_admin_api::{LineKind, ModuleLine};
use quorate_core::module::Export;
use quorate_engine::{export_name, readable_backtrace};
use quorate_operator::escape::one_line;

/// Stands for a field that the node has not sent.
const UNKNOWN: &str = "?";

pub(crate) fn format_line(line: &ModuleLine) -> String {
    format_event(line) + &format_replay(line)
}

/// For a failed command, timer or hook, formats a line with the command that turns it into a test.
fn format_replay(line: &ModuleLine) -> String {
    let exports = [Export::Apply, Export::UserCommand].map(|export| Some(export_name(export)));
    let has_failed = line.failed_hook || exports.contains(&line.export.as_deref());
    match &line.entry {
        Some(entry) if has_failed => format!("\n  as a test: quorate replay save {entry}"),
        _ => String::new(),
    }
}

fn format_event(line: &ModuleLine) -> String {
    let text = one_line(&line.text);
    match line.kind {
        LineKind::Log => match &line.level {
            Some(level) => format!("{level}: {text}"),
            None => format!("{UNKNOWN}: {text}"),
        },
        // The node has dropped lines of the module, and `text` is their number.
        LineKind::Dropped => format!("{text} lines dropped, because the module logs too much"),
        LineKind::Panic => {
            let file = line.file.as_deref().unwrap_or(UNKNOWN);
            let number = line.line.unwrap_or(0);
            format!("panicked at {file}:{number}: {text}{}", format_operation(line))
        }
        // A kind that this release does not know is shown like a trap.
        LineKind::Trap | LineKind::Unknown(_) => {
            let export = line.export.as_deref().unwrap_or(UNKNOWN);
            let operation = format_operation(line);
            let backtrace = format_backtrace(&line.backtrace);
            let limit = line.limit.as_deref().map(|limit| format!("\n  {}", one_line(limit)));
            let limit = limit.unwrap_or_default();
            format!("trapped in {export}: {text}{operation}{limit}{backtrace}")
        }
    }
}

/// Formats the log index of the failed operation, and the fuel (counted instructions) that it used, in parentheses.
/// Empty if neither is known.
fn format_operation(line: &ModuleLine) -> String {
    let mut details = Vec::new();
    if let Some(entry) = &line.entry {
        details.push(format!("entry {entry}"));
    }
    if let (Some(used), Some(max)) = (line.fuel, line.fuel_max) {
        details.push(format!("{used} of {max} fuel"));
    }
    if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) }
}

/// Formats one indented line for each function that the author can look up.
fn format_backtrace(backtrace: &[String]) -> String {
    let functions = readable_backtrace(backtrace).into_iter();
    functions.map(|function| "\n    ".to_owned() + &one_line(&function)).collect()
}
