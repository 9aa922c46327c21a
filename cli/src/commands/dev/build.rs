//! The result of building a watched project, in any language.

use std::path::PathBuf;

use bytes::Bytes;

pub(super) struct Build {
    /// The module, with its schema if it has one.
    pub(super) code: Bytes,
    /// The files of the generated clients that the project asks for.
    pub(super) clients: Vec<PathBuf>,
    /// True if a new client imports its runtime from a file of its own.
    pub(super) has_separate_runtime: bool,
    /// The main file of the project's worker: a client program that does the module's jobs.
    pub(super) worker: Option<PathBuf>,
}
