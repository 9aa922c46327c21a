//! `quorate repair compact`: shrinks the files of a stopped node.

use std::io;
use std::path::PathBuf;

use bytesize::ByteSize;
use clap::Args;
use quorate_storage::disk::Disk as _;
use quorate_storage::{log, state};
use serde_json::json;

use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::data_dir::open_data_dir;
use crate::options::GlobalArgs;
use crate::terminal::output::{log_to_stderr, print_result};

pub(crate) const HELP: &str = "\
A node uses the space of deleted data again, but its files rarely shrink. This gives the space back
to the disk. It reads both files, changes no data, and may be interrupted. Stop one node at a time.

Examples:
  quorate repair compact --data-dir /var/lib/quorate";

#[derive(Debug, Args)]
pub(crate) struct RepairCompactArgs {
    /// Data directory of the node, which must not run
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

pub(crate) fn run(args: &RepairCompactArgs, options: &GlobalArgs) -> Result {
    log_to_stderr(options);
    let disk = open_data_dir(&args.data_dir, Slug::RecoveryRefused)?;
    let files = [state::FILE, log::FILE];
    let bytes =
        || files.iter().map(|name| disk.open(name)?.allocated_bytes()).sum::<io::Result<u64>>();
    let compact = || {
        let before = bytes()?;
        files.iter().try_for_each(|name| quorate_storage::compact(&disk, name))?;
        io::Result::Ok((before, bytes()?))
    };
    let (before, after) = compact().map_err(|error| {
        CliError::new(Exit::REFUSED, Slug::RecoveryRefused, format!("cannot compact {error}"))
    })?;
    let text = |_: &_| format!("the files had {}, and have {}", ByteSize(before), ByteSize(after));
    print_result(&json!({ "bytes-before": before, "bytes-after": after }), text, options)
}
