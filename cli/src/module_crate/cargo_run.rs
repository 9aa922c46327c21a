//! Reads the messages of cargo while it compiles a module.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitStatus;

use cargo_metadata::Message;
use cargo_metadata::diagnostic::DiagnosticLevel;

use super::ModuleCrate;

/// The trait that payload types need for the schema. Only rustc's message says which trait an error is about.
const SCHEMA_TRAIT: &str = "JsonSchema";

/// A run of cargo that has not ended yet.
#[derive(Default)]
pub(crate) struct CargoRun {
    file: Option<PathBuf>,
    has_error_beside_schema: bool,
}

pub(crate) enum CargoOutcome {
    Compiled(PathBuf),
    /// Cargo has failed, but a build without the feature `schema` may succeed.
    MayLackSchema,
    Failed,
}

impl CargoRun {
    /// Returns the flag with which cargo writes the lines for [`Self::read_line`].
    pub(crate) fn message_format(is_colored: bool) -> &'static str {
        if is_colored {
            "--message-format=json-diagnostic-rendered-ansi"
        } else {
            "--message-format=json"
        }
    }

    /// Takes a line of cargo's standard output. Prints it if it is a message of the compiler.
    pub(crate) fn read_line(&mut self, module: &ModuleCrate, line: &str) {
        match serde_json::from_str(line) {
            Ok(Message::CompilerMessage(message)) => {
                let text = message.message.rendered.unwrap_or_default();
                let is_error = message.message.level == DiagnosticLevel::Error;
                self.has_error_beside_schema |= is_error && !text.contains(SCHEMA_TRAIT);
                let _ = io::stderr().write_all(text.as_bytes());
            }
            Ok(Message::CompilerArtifact(artifact)) if artifact.package_id == module.package.id => {
                let mut files = artifact.filenames.into_iter();
                if let Some(file) = files.find(|file| file.extension() == Some("wasm")) {
                    self.file = Some(file.into());
                }
            }
            _ => {}
        }
    }

    pub(crate) fn end(self, status: ExitStatus) -> CargoOutcome {
        match self.file {
            Some(file) if status.success() => CargoOutcome::Compiled(file),
            _ if self.has_error_beside_schema => CargoOutcome::Failed,
            _ => CargoOutcome::MayLackSchema,
        }
    }
}
