//! Formats a log line, panic or trap of a module.

use quorate_admin_api::{LineKind, ModuleLine};

use crate::terminal::escape::one_line;

pub(crate) fn format_line(line: &ModuleLine) -> String {
    let known = |field: &Option<String>| field.clone().unwrap_or_else(|| "?".to_owned());
    let text = one_line(&line.text);
    match line.kind {
        LineKind::Log => {
            format!("{}: {text}", known(&line.level.as_ref().map(ToString::to_string)))
        }
        LineKind::Dropped => format!("{text} lines dropped, because the module logs too much"),
        LineKind::Panic => {
            let (file, number) = (known(&line.file), line.line.unwrap_or(0));
            format!("panicked at {file}:{number}: {text}{}", format_operation(line))
        }
        LineKind::Trap | LineKind::Unknown(_) => {
            // Numbers without any name, as in QuickJS, tell an author nothing.
            let has_names = line.backtrace.iter().any(|it| !it.starts_with("function "));
            let functions = line.backtrace.iter().filter(|_| has_names);
            let functions = functions.map(|function| format!("\n    {function}"));
            let functions: String = functions.collect();
            let export = known(&line.export);
            format!("trapped in {export}: {text}{}{functions}", format_operation(line))
        }
    }
}

/// Formats the log entry of the operation, and its fuel.
fn format_operation(line: &ModuleLine) -> String {
    let entry = line.entry.as_ref().map(|entry| format!("entry {entry}"));
    let fuel = line.fuel.zip(line.fuel_max).map(|(used, max)| format!("{used} of {max} fuel"));
    let details: Vec<String> = entry.into_iter().chain(fuel).collect();
    if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) }
}
