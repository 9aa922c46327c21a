//! Finds the program `quorate`, and runs its commands.

use std::env;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde::Deserialize;

use crate::processes::Scope;
use crate::{Error, Result};

const VARIABLE: &str = "QUORATE_BINARY";
/// Exit code of `quorate` for a wrong command line.
const USAGE_ERROR: i32 = 2;
const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug)]
pub(crate) struct Program(PathBuf);

impl Program {
    /// Returns the `chosen` program, or else that of [`VARIABLE`], or else the one in `PATH`. Fails if it is older than
    /// this crate.
    pub(crate) async fn find(chosen: Option<PathBuf>, scope: &Scope) -> Result<Self> {
        #[derive(Deserialize)]
        struct Answer {
            version: String,
        }
        let named = || env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
        let program = Self(chosen.or_else(named).unwrap_or_else(|| "quorate".into()));
        let output = program.output(program.command(scope, ["version"])).await?;
        let path = program.0.display();
        let Ok(Answer { version }) = serde_json::from_slice(&output.stdout) else {
            let message = format!("`{path} version` does not print a version of Quorate");
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(unusable("toolchain-missing", message).details(&errors));
        };
        if numbers(&version) < numbers(OWN_VERSION) {
            let message = format!(
                "the program {path} is release {version}, but this test needs {OWN_VERSION}"
            );
            return Err(unusable("node-too-old", message));
        }
        Ok(program)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Returns a command that prints JSON.
    pub(crate) fn command(
        &self,
        scope: &Scope,
        arguments: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> Command {
        let mut command = scope.command(&self.0);
        command.args(["--output", "json"]).args(arguments);
        command
    }

    /// Runs a result of [`Self::command`], and returns its standard output.
    pub(crate) async fn run(&self, command: Command) -> Result<String> {
        Self::result_of(&self.output(command).await?)
    }

    /// Returns the standard output of a command that has ended, or its error.
    pub(crate) fn result_of(output: &Output) -> Result<String> {
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        // The last line is the error. Those before it come from other programs, such as a compiler.
        let errors = String::from_utf8_lossy(&output.stderr);
        let (earlier, last) = errors.trim_end().rsplit_once('\n').unwrap_or(("", &errors));
        Err(match Error::from_json(last) {
            Some(error) => error.details(earlier),
            // The parser of the command line prints no JSON.
            None if output.status.code() == Some(USAGE_ERROR) => Error::input(errors.trim_end()),
            None => Error::host("run quorate", output.status).details(&errors),
        })
    }

    pub(crate) async fn output(&self, command: Command) -> Result<Output> {
        let output = tokio::process::Command::from(command).kill_on_drop(true).output().await;
        output.map_err(|error| {
            let path = self.0.display();
            let message = match error.kind() {
                ErrorKind::NotFound => format!("cannot find the program {path}"),
                _ => format!("cannot run the program {path}: {error}"),
            };
            unusable("toolchain-missing", message)
        })
    }
}

fn unusable(code: &str, message: String) -> Error {
    Error::new(code, message).hint(format!(
        "install quorate {OWN_VERSION} or later in PATH, or set {VARIABLE} to its path"
    ))
}

/// Returns the numbers at the start of a version, such as 0, 1 and 6 for `0.1.6-beta`.
fn numbers(version: &str) -> Vec<u64> {
    version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        assert!(numbers("0.1.9") < numbers("0.1.10"));
        assert!(numbers("0.1.10") < numbers("0.2.0"));
        assert_eq!(numbers("0.1.6-beta.2"), numbers("0.1.6"));
    }
}
