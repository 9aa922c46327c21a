//! `quorate man-pages`: writes the man pages of all commands, for packages.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use clap_mangen::Man;

use crate::error::{CliError, Exit, Result};

#[derive(Debug, Args)]
pub(crate) struct ManPagesArgs {
    /// Existing directory
    dir: PathBuf,
}

pub(crate) fn run(args: &ManPagesArgs, cli: clap::Command) -> Result {
    let mut cli = cli.disable_help_subcommand(true);
    cli.build();
    write_pages(&cli, &args.dir).map_err(|error| {
        CliError::host(format!("cannot write to {}: {error}", args.dir.display()))
    })?;
    Ok(Exit::OK)
}

/// Writes the page of a command, and those of its subcommands.
fn write_pages(command: &clap::Command, dir: &Path) -> io::Result<()> {
    let page = Man::new(command.clone()).source(concat!("quorate ", env!("CARGO_PKG_VERSION")));
    page.generate_to(dir)?;
    let mut visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    visible.try_for_each(|command| write_pages(command, dir))
}
