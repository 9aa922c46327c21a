//! Writes the services file for the clusters of `quorate dev`, so that `quorate --service NAME` reaches them.
//!
//! The file (`services.toml`) lists the addresses of each service. It stays when the command ends. Without it, the same
//! name would be looked up in the user's own services file, and could reach a production cluster.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::{CliError, Result};
use crate::options::GlobalArgs;
use crate::services::{FILE_NAME, Service};

/// Only a file that begins with this comment is replaced.
const HEADER: &str = "# Written by `quorate dev`, which replaces this file at each start.";

/// Returns the path to write to. Fails if a file is there that `quorate dev` has not written.
pub(super) fn choose_path(options: &GlobalArgs) -> Result<PathBuf> {
    let path = options.services.clone().unwrap_or_else(|| FILE_NAME.into());
    let may_write = match fs::read(&path) {
        Ok(content) => quorate_runtime::text::decode_lossy(&content).starts_with(HEADER),
        Err(error) => error.kind() == ErrorKind::NotFound,
    };
    if may_write {
        return Ok(path);
    }
    let text = format!("{} is not from `quorate dev`, so it is not replaced", path.display());
    Err(CliError::input(text).hint("name another file with --services, or QUORATE_SERVICES"))
}

pub(super) fn write(path: &Path, services: &[Service]) -> Result<()> {
    let mut text = format!("{HEADER}\n");
    for service in services {
        for partition in &service.partitions {
            text += &format!("\n[[services.{}.partitions]]\n", service.name);
            // For these plain addresses, the debug form of a list of strings is valid TOML.
            text += &format!("endpoints = {:?}\n", partition.endpoint_list());
            text += &format!("http = {:?}\n", partition.http);
        }
    }
    fs::write(path, text)
        .map_err(|error| CliError::host(format!("cannot write {}: {error}", path.display())))
}
