//! The data directory of a stopped node, for `quorate repair` and `quorate snapshot restore`.

use std::io;
use std::path::Path;

use quorate_node::config::Config;
use quorate_storage::file_disk::FileDisk;
use quorate_storage::log;

use crate::error::{CliError, Result, Slug};

/// Returns what to do after a repair or a restore has made this node the only member of a new cluster. A *seat* is a
/// stable position in a cluster, which a configuration can name instead of a node id.
pub(crate) fn next_steps(config: &Config) -> &'static str {
    // `seats_only` means that all members have seats. The repair or restore has then already admitted the other seats.
    if config.cluster.seats_only {
        "start this node. Within an hour, start the other seats with empty data directories: they join by themselves"
    } else if config.node.seat.is_some() {
        "start this node, and the other seats with empty data directories. Admit each with `quorate cluster seat open`"
    } else {
        "start this node. It has no seat, so to add others, see \"Move to seats\" in the manual"
    }
}

/// Opens the data directory of a stopped node. `refused` is the slug (the error code of the CLI) for a directory
/// that cannot be used, for example because the node still runs.
pub(crate) fn open_data_dir(data_dir: &Path, refused: Slug) -> Result<FileDisk> {
    let unusable = |error: io::Error| {
        CliError::refused(refused, error.to_string())
            .hint("stop the node first, and run this command as the user of the node")
    };
    // Look for the log first, because `FileDisk::open` would create a missing directory.
    if !data_dir.join(log::FILE).try_exists().map_err(unusable)? {
        let dir = data_dir.display();
        let text = format!("{dir} is not a data directory, because it has no {}", log::FILE);
        return Err(CliError::input(text));
    }
    FileDisk::open(data_dir).map_err(unusable)
}
