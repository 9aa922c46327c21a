//! `quorate man-pages`: writes the man pages of all commands, for packages.

use std::io;
use std::path::Path;

use clap::CommandFactory as _;
use clap_mangen::Man;

use crate::args::{Cli, ManPagesArgs};
use crate::error::CliError;
use crate::terminal::output::Exit;

pub(crate) fn run(args: &ManPagesArgs) -> Result<Exit, Box<CliError>> {
    let mut cli = Cli::command().disable_help_subcommand(true);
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
