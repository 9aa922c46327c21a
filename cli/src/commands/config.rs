//! `quorate config`: checks and shows the configuration of a node.

use std::io::{self, Write as _};

use quorate_node::config::{
    Config, DEFAULT_TOML, JoinToken, Layers, Loaded, Origin, Override, Setting, environment, load,
};
use quorate_node::node::{self, StartError};
use serde::Serialize;

use super::serve::{driver, parse_log_filter, start_error};
use crate::args::{ConfigCommand, ConfigSourceArgs, Format, GlobalArgs};
use crate::error::CliError;
use crate::terminal::output::{Exit, print, print_json};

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

/// Reads and checks the configuration: the file, then the environment, then the flags.
pub(crate) fn read(
    source: &ConfigSourceArgs,
    join: Option<&JoinToken>,
) -> Result<Loaded, Box<CliError>> {
    let mut overrides = environment(std::env::vars_os())?;
    let insecure = source.insecure.then(|| ("listen.insecure", "true".to_owned(), "--insecure"));
    let join = join.map(|token| ("cluster.join", token.to_string(), "--join"));
    overrides.extend(insecure.into_iter().chain(join).map(|(key, value, flag)| Override {
        key: key.to_owned(),
        value,
        origin: Origin::Flag(flag.to_owned()),
    }));
    Ok(load(&Layers { file: source.config.clone(), overrides })?)
}

pub(crate) fn run(command: &ConfigCommand, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    match command {
        ConfigCommand::Default => print(DEFAULT_TOML)?,
        ConfigCommand::Check(source) => check(&read(source, None)?.config, options)?,
        ConfigCommand::Show { source, origin } => show(&read(source, None)?, *origin, options)?,
    }
    Ok(Exit::OK)
}

/// Finds the mistakes that a start would find. Warnings go to standard error, or into the JSON.
fn check(config: &Config, options: &GlobalArgs) -> Result<(), Box<CliError>> {
    parse_log_filter(&config.log.filter)?;
    let warnings = node::check::check(config, &driver()?);
    let warnings = warnings.map_err(|error| match error {
        StartError::DataDir { reason } => CliError::input(reason),
        error => start_error(&error, None),
    })?;
    if options.output == Format::Json {
        return print_json(&CheckOutput { ok: true, warnings });
    }
    for warning in warnings {
        // The result is still useful without the warning.
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
    print(&config.node_id().map_or_else(|| "ok".to_owned(), |node| format!("ok: node {node}")))
}

fn show(loaded: &Loaded, with_origin: bool, options: &GlobalArgs) -> Result<(), Box<CliError>> {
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
