//! `quorate config`: checks and shows the configuration of a node.

use std::io::{self, Write as _};

use clap::Subcommand;
use quorate_node::config::{Config, DEFAULT_TOML, Loaded, Setting, ignored_variables};
use quorate_node::{StartError, check_config, impossible_origins};
use serde::Serialize;

use crate::error::{CliError, Exit, Result};
use crate::local_node::config::{ConfigSourceArgs, parse_log_filter, read_config};
use crate::local_node::errors::start_error;
use crate::local_node::runtime::driver;
use crate::options::{Format, GlobalArgs};
use crate::terminal::output::{print, print_json};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a configuration, and show each mistake with its line
    #[command(after_help = "\
Examples:
  quorate config check --config quorate.toml")]
    Check(ConfigSourceArgs),
    /// Print the configuration that a node would use
    #[command(after_help = "\
Examples:
  quorate config show --config quorate.toml
  quorate config show --config quorate.toml --origin")]
    Show {
        #[command(flatten)]
        source: ConfigSourceArgs,
        /// Show the origin of each value: default, file, variable or flag
        #[arg(long)]
        origin: bool,
    },
    /// Print a configuration file with every key, its default and its meaning
    #[command(after_help = "\
Examples:
  quorate config default > quorate.toml")]
    Default,
}

#[derive(Serialize)]
struct SettingOutput<'a> {
    key: &'a str,
    value: &'a str,
    origin: String,
}

#[derive(Serialize)]
struct CheckOutput {
    ok: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(crate) fn run(command: &ConfigCommand, options: &GlobalArgs) -> Result {
    match command {
        ConfigCommand::Default => print(DEFAULT_TOML)?,
        ConfigCommand::Check(source) => check(&read_config(source)?.config, options)?,
        ConfigCommand::Show { source, origin } => show(&read_config(source)?, *origin, options)?,
    }
    Ok(Exit::OK)
}

/// Finds the mistakes that a start would find, and values in `http.origins` that no browser can send. Warnings go to
/// standard error, or into the JSON.
fn check(config: &Config, options: &GlobalArgs) -> Result<()> {
    parse_log_filter(&config.log.filter)?;
    let origin_problems = impossible_origins(config);
    if !origin_problems.is_empty() {
        return Err(CliError::input(origin_problems.join("; ")));
    }
    let warnings = check_config(config, &driver()?);
    let mut warnings = warnings.map_err(|error| match error {
        // A data directory that is not a directory is a mistake in the configuration.
        StartError::DataDir { reason } => CliError::input(reason),
        error => start_error(&error, None),
    })?;
    warnings.extend(ignored_variables(std::env::vars_os()));
    if options.output == Format::Json {
        return print_json(&CheckOutput { ok: true, warnings });
    }
    for warning in warnings {
        // The result is still useful without the warning.
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
    print(&match (config.node.id, config.node.seat) {
        (Some(node), _) => format!("ok: node {node}"),
        (None, Some(seat)) => format!("ok: seat {seat}"),
        (None, None) => "ok".to_owned(),
    })
}

fn show(loaded: &Loaded, with_origin: bool, options: &GlobalArgs) -> Result<()> {
    let settings = loaded.settings().iter();
    match options.output {
        Format::Json => {
            let settings = settings.map(|Setting { key, value, origin }| SettingOutput {
                key,
                value,
                origin: origin.to_string(),
            });
            print_json(&settings.collect::<Vec<_>>())
        }
        Format::Text if with_origin => {
            let lines = settings
                .map(|Setting { key, value, origin }| format!("{key} = {value}  # {origin}"));
            print(&lines.collect::<Vec<_>>().join("\n"))
        }
        Format::Text => {
            let text = toml::to_string(&loaded.config)
                .map_err(|error| CliError::host(format!("cannot write TOML: {error}")))?;
            print(&text)
        }
    }
}
