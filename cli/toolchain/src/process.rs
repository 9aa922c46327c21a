//! Runs programs such as cargo, rustc and apt-get, and turns their failures into an [`Error`] with the command line.

use std::env;
use std::io;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use crate::Error;

/// Maximum number of characters of a program's output in an error.
const OUTPUT_CHARS_MAX: usize = 200;

/// Creates a command that runs cargo in `directory`. Uses the cargo that runs this program, if
/// there is one, and otherwise the one on the `PATH`.
pub fn cargo(directory: &Path) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(directory);
    command
}

/// Runs `command` with all its output on standard error.
///
/// # Errors
/// [`Error::NotStarted`] or [`Error::Failed`].
pub fn run(command: &mut Command) -> Result<(), Error> {
    let status = command.stdout(Stdio::from(io::stderr())).status();
    let status = status.map_err(|source| not_started(command, source))?;
    check(command, status, "")
}

/// Runs `command` and returns its standard output.
///
/// # Errors
/// [`Error::NotStarted`], [`Error::Failed`], or [`Error::UnexpectedOutput`] if the output is not
/// UTF-8.
pub fn read(command: &mut Command) -> Result<String, Error> {
    let output = command.output().map_err(|source| not_started(command, source))?;
    check(command, output.status, &String::from_utf8_lossy(&output.stderr))?;
    String::from_utf8(output.stdout)
        .map_err(|error| unexpected_output(command, &String::from_utf8_lossy(error.as_bytes())))
}

/// Returns an error unless `status` means success. `stderr` is empty if the user has seen it
/// already.
pub(crate) fn check(command: &Command, status: ExitStatus, stderr: &str) -> Result<(), Error> {
    if status.success() {
        return Ok(());
    }
    Err(Error::Failed { command: describe(command), status, stderr: stderr.to_owned() })
}

fn unexpected_output(command: &Command, output: &str) -> Error {
    let output = output.chars().take(OUTPUT_CHARS_MAX).collect();
    Error::UnexpectedOutput { command: describe(command), output }
}

pub(crate) fn not_started(command: &Command, source: io::Error) -> Error {
    Error::NotStarted { command: describe(command), source }
}

/// Returns the program and its arguments, for errors.
pub(crate) fn describe(command: &Command) -> String {
    let mut text = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        text.push(' ');
        text.push_str(&argument.to_string_lossy());
    }
    text
}
