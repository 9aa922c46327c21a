//! The data directory of a stopped node.

use std::io;
use std::path::Path;

use quorate_storage::file_disk::FileDisk;
use quorate_storage::log;

use crate::error::{CliError, Exit, Result, Slug};

/// Printed when a new cluster has begun on a stopped node.
pub(crate) const NEXT_STEPS: &str = "start this node, and then add others: `quorate cluster token` shows how. Seats need `quorate cluster seat open`";

/// Opens the data directory of a stopped node. Errors have the slug `refused`.
pub(crate) fn open_data_dir(data_dir: &Path, refused: Slug) -> Result<FileDisk> {
    let unusable = |error: io::Error| {
        CliError::new(Exit::REFUSED, refused, error.to_string())
            .hint("stop the node first, and run this command as the user of the node")
    };
    // `FileDisk::open` would create the directory.
    if !data_dir.join(log::FILE).try_exists().map_err(unusable)? {
        let dir = data_dir.display();
        let text = format!("{dir} is not a data directory, because it has no {}", log::FILE);
        return Err(CliError::input(text));
    }
    FileDisk::open(data_dir).map_err(unusable)
}
