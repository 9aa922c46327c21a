//! Logs, panics and traps of modules, for their authors and for operators. Never replicated.

use std::fmt::{self, Write as _};
use std::io::Write as _;

use quorate_core::context::OperationId;
use quorate_core::module::{Export, ModuleHash, ModuleReturn, Trap};
use quorate_core::module_input::{self, tag};
use tracing::Level;

/// Longest text from a module, in bytes. The rest is cut.
pub(crate) const TEXT_BYTES_MAX: usize = 4 << 10;
/// Maximum number of log lines of one instance, for each level. Further lines are counted and dropped.
pub const LOG_LINES_MAX: u32 = 100;

/// Severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl LogLevel {
    /// The number of levels. `level as usize` is below it.
    pub const COUNT: usize = 5;

    /// Decodes the number that the import `log` gets.
    pub(crate) fn from_abi(level: i32) -> Option<Self> {
        Some(match level {
            1 => Self::Error,
            2 => Self::Warn,
            3 => Self::Info,
            4 => Self::Debug,
            5 => Self::Trace,
            _ => return None,
        })
    }
}

/// Message from a module, or about it. Texts contain no control characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Diagnostic {
    /// The module logged a line.
    Logged { level: LogLevel, text: String },
    /// An instance logged more than [`LOG_LINES_MAX`] lines of a level.
    LogLinesDropped {
        /// Number of dropped lines.
        lines: u64,
    },
    /// The module panicked, and called the import `abort`.
    Panicked { message: String, file: String, line: u32 },
    /// A hook failed: a call for an event, such as a timer or the end of a session. No client learns of that.
    HookFailed {
        text: String,
        /// The module's key of the timer, if the event is one.
        timer: Option<Vec<u8>>,
    },
    /// The node's own line about a call that has failed, was refused, or was slow.
    Call { level: LogLevel, text: String },
    /// A call ended with a trap.
    Trapped {
        trap: Trap,
        export: Export,
        /// Functions of the module, innermost first. Empty if the module was not running.
        backtrace: Vec<String>,
        /// `None` for a query.
        fuel: Option<FuelUsage>,
        /// A sentence about the limit that the call has reached, with its size and its setting.
        limit: Option<String>,
    },
}

impl Diagnostic {
    /// Returns [`Diagnostic::HookFailed`] for a failed call of `quorate_apply` whose `input` is that of a `Hook`.
    /// Returns `None` for other inputs, such as commands, because a client learns of their failure.
    pub(crate) fn of_hook(input: &[u8], outcome: &Result<ModuleReturn, Trap>) -> Option<Self> {
        if matches!(outcome, Ok(ModuleReturn::Success(_))) {
            return None;
        }
        let Hook { name: hook, timer } = Hook::of(input)?;
        let text = match outcome {
            Ok(ModuleReturn::ApplicationError { code, payload }) => {
                format!("{hook} failed: {} (code {code})", printable(payload))
            }
            Ok(_) => return None,
            Err(trap) => format!("{hook} failed: the module trapped ({})", trap.slug()),
        };
        Some(Self::HookFailed { text, timer })
    }
}

/// A call of the module for an event.
struct Hook {
    /// Names the hook in a message.
    name: String,
    /// The module's key of the timer, if the event is one.
    timer: Option<Vec<u8>>,
}

impl Hook {
    /// Reads an input of `quorate_apply`. Returns `None` if it is not that of a hook.
    fn of(input: &[u8]) -> Option<Self> {
        let name = match module_input::split(input)? {
            (tag::TIMER, body) => return timer_key(body).map(Self::of_timer),
            (tag::SESSION_EXPIRED, _) => "the hook for the end of a session",
            (tag::REQUEST_ACKNOWLEDGED, _) => "the hook for acknowledged requests",
            // These calls tell a newly activated module that a session already exists, or that a session in its
            // data has ended.
            (tag::SESSION_EXISTS | tag::SESSION_EXISTS_UNCHECKED | tag::SESSION_GONE, _) => {
                "the hook for a session of the previous module"
            }
            _ => return None,
        };
        Some(Self { name: name.to_owned(), timer: None })
    }

    fn of_timer(key: &[u8]) -> Self {
        let name = format!("a timer of \"{}\"", printable(timer_name(key)));
        Self { name, timer: Some(key.to_vec()) }
    }
}

/// Returns the name of a timer, such as `expiries` for the key `expiries\0ann`. The SDKs begin the key of a timer with
/// its name and a zero byte. Their own timers, such as `\0background\0`, also have a zero byte before the name.
fn timer_name(key: &[u8]) -> &[u8] {
    key.split(|byte| *byte == 0).find(|part| !part.is_empty()).unwrap_or_default()
}

/// `body` is the due time (`u64`), the length of the key (`u32`), and then the key.
fn timer_key(body: &[u8]) -> Option<&[u8]> {
    let after_time = body.get(size_of::<u64>()..)?;
    let (length, rest) = after_time.split_first_chunk()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}

/// Fuel of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FuelUsage {
    pub used: u64,
    pub max: u64,
}

/// Source of a [`Diagnostic`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiagnosticOrigin {
    pub module: ModuleHash,
    /// `None` for queries and for [`Diagnostic::LogLinesDropped`].
    pub operation: Option<OperationId>,
}

impl From<ModuleHash> for DiagnosticOrigin {
    fn from(module: ModuleHash) -> Self {
        Self { module, operation: None }
    }
}

/// Receives diagnostics.
///
/// An instance sends at most [`LOG_LINES_MAX`] lines of each level and one trap, but clients can cause many
/// instances per second. So a sink should limit the rate.
pub trait DiagnosticSink: fmt::Debug + Send + Sync {
    /// Called while a module runs. It must return quickly, and must not panic.
    fn report(&self, origin: DiagnosticOrigin, diagnostic: Diagnostic);

    /// Returns false if the sink would discard lines of this level.
    fn shows(&self, _level: LogLevel) -> bool {
        true
    }
}

/// Logs diagnostics with `tracing`.
#[derive(Debug, Clone, Copy, Default)]
pub struct TracingDiagnostics;

impl DiagnosticSink for TracingDiagnostics {
    fn shows(&self, level: LogLevel) -> bool {
        match level {
            LogLevel::Error => tracing::enabled!(target: "guest", Level::ERROR),
            LogLevel::Warn => tracing::enabled!(target: "guest", Level::WARN),
            LogLevel::Info => tracing::enabled!(target: "guest", Level::INFO),
            LogLevel::Debug => tracing::enabled!(target: "guest", Level::DEBUG),
            LogLevel::Trace => tracing::enabled!(target: "guest", Level::TRACE),
        }
    }

    fn report(&self, origin: DiagnosticOrigin, diagnostic: Diagnostic) {
        let module = origin.module;
        let index = origin.operation.map(|operation| operation.index);
        let position = origin.operation.map(|operation| operation.position);
        match diagnostic {
            Diagnostic::Logged { level, text } | Diagnostic::Call { level, text } => match level {
                LogLevel::Error => {
                    tracing::error!(target: "guest", %module, index, position, "{text}")
                }
                LogLevel::Warn => {
                    tracing::warn!(target: "guest", %module, index, position, "{text}")
                }
                LogLevel::Info => {
                    tracing::info!(target: "guest", %module, index, position, "{text}")
                }
                LogLevel::Debug => {
                    tracing::debug!(target: "guest", %module, index, position, "{text}")
                }
                LogLevel::Trace => {
                    tracing::trace!(target: "guest", %module, index, position, "{text}")
                }
            },
            Diagnostic::LogLinesDropped { lines } => {
                tracing::warn!(target: "guest", %module, lines, "module logs too much; lines dropped");
            }
            Diagnostic::Panicked { message, file, line } => {
                tracing::warn!(
                    target: "guest", %module, index, position, file, line,
                    "module panicked: {message}"
                );
            }
            Diagnostic::HookFailed { text, .. } => {
                tracing::error!(target: "guest", %module, index, position, "{text}");
            }
            Diagnostic::Trapped { trap, export, backtrace, fuel, limit } => {
                let trap = trap.slug();
                let fuel = fuel.map(|fuel| fuel.used);
                tracing::warn!(
                    target: "guest", %module, index, position, trap, ?export, ?backtrace, fuel, limit,
                    "module trapped"
                );
            }
        }
    }
}

/// Converts text from a module to one line that is safe in terminals and log files. Escapes control
/// characters, and cuts the text after [`TEXT_BYTES_MAX`] bytes.
pub fn printable(bytes: &[u8]) -> String {
    let cut = &bytes[..bytes.len().min(TEXT_BYTES_MAX)];
    let mut text = String::with_capacity(cut.len());
    for character in String::from_utf8_lossy(cut).chars() {
        if is_harmless(character) {
            text.push(character);
        } else {
            write!(text, "{}", character.escape_default()).expect("a String takes any text");
        }
    }
    if cut.len() < bytes.len() {
        text.push('…');
    }
    text
}

/// Like [`printable`], but joins the lines with semicolons. The message of a failed `assert_eq!` has three lines.
pub(crate) fn panic_message(bytes: &[u8]) -> String {
    // With the one extra byte, `printable` sees that the message is too long, and marks it as cut.
    let message = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX + 1)]);
    let lines: Vec<_> = message.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    printable(lines.join("; ").as_bytes())
}

/// Returns the name of a module's function as its author wrote it, such as `bank::transfer`.
pub fn function_name(index: u32, symbol: Option<&str>) -> String {
    let Some(symbol) = symbol else { return format!("function {index}") };
    // A short symbol can demangle to a huge name. The write stops when the buffer is full. With the one extra byte,
    // `printable` sees that the name is too long, and marks it as cut.
    let mut buffer = [0; TEXT_BYTES_MAX + 1];
    let mut free = &mut buffer[..];
    let _ = write!(free, "{:#}", rustc_demangle::demangle(symbol));
    let length = TEXT_BYTES_MAX + 1 - free.len();
    printable(&buffer[..length])
}

/// Returns false for control characters, and for characters that reorder or hide text.
fn is_harmless(character: char) -> bool {
    !character.is_control()
        && !matches!(character,
            '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable(b"a\x1b[31mred\nb\xff"), "a\\u{1b}[31mred\\nb\u{fffd}");
    }

    #[test]
    fn lines_of_a_panic_are_joined() {
        let message = b"assertion `left == right` failed\n  left: 300\r\n\n right: 0\n";
        assert_eq!(panic_message(message), "assertion `left == right` failed; left: 300; right: 0");
    }

    #[test]
    fn functions_have_the_names_of_their_source() {
        let symbol = "_ZN4bank8transfer17h6edcd095b0d4b6b9E";
        assert_eq!(function_name(7, Some(symbol)), "bank::transfer");
        assert_eq!(function_name(7, Some("apply\n")), "apply\\n");
        assert_eq!(function_name(7, None), "function 7");
    }

    #[test]
    fn long_text_is_cut() {
        let text = printable(&[b'x'; TEXT_BYTES_MAX + 1]);
        assert_eq!(text.chars().count(), TEXT_BYTES_MAX + 1);
        assert!(text.ends_with('…'));
    }
}
