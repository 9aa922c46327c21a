//! Reads the configuration of a node.

use std::path::PathBuf;

use clap::Args;
use quorate_node::config::{self, Layers, Loaded, Origin, Override, environment, load};
use tracing_subscriber::EnvFilter;

use crate::error::{CliError, ErrorKind, Result, Slug};

#[derive(Debug, Args)]
pub(crate) struct ConfigSourceArgs {
    /// Configuration file; environment variables (QUORATE_TABLE__KEY) override it
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Allow addresses that other hosts can reach, without encryption
    #[arg(long)]
    insecure: bool,
}

impl ConfigSourceArgs {
    /// Names a file as `--config` would.
    pub(crate) fn of_file(file: PathBuf, insecure: bool) -> Self {
        Self { config: Some(file), insecure }
    }
}

/// Reads and checks the configuration. The environment overrides the file, and the flags override both.
pub(crate) fn read_config(source: &ConfigSourceArgs) -> Result<Loaded> {
    let mut overrides = environment(std::env::vars_os()).map_err(invalid_config)?;
    if source.insecure {
        overrides.push(flag_override("--insecure", "listen.insecure", "true".to_owned()));
    }
    load(&Layers { file: source.config.clone(), overrides }).map_err(invalid_config)
}

/// Returns an error with one message for each problem.
pub(crate) fn invalid_config(error: config::Error) -> CliError {
    let messages = error.problems().iter().map(|problem| {
        let mut message = CliError::new(ErrorKind::Usage, Slug::ConfigInvalid, &problem.message);
        if let Some(place) = &problem.place {
            message = message.located(place.clone());
        }
        match &problem.hint {
            Some(hint) => message.hint(hint),
            None => message,
        }
    });
    messages.reduce(CliError::and).expect("an invalid configuration has a problem")
}

fn flag_override(flag: &str, key: &str, value: String) -> Override {
    Override { key: key.to_owned(), value, origin: Origin::Flag(flag.to_owned()) }
}

/// Turns off the client library's warning about a request that was not acknowledged. A node uses that library for HTTP
/// streams, whose readers may leave at any time.
pub(crate) const NO_REQUEST_WARNINGS: &str = "quorate_client::requests=off";

/// Parses the configuration key `log.filter`.
pub(crate) fn parse_log_filter(filter: &str) -> Result<EnvFilter> {
    // These parts of openraft log errors at each ordinary stop, so turn them off if the filter has `openraft=error`.
    // The node logs their real errors itself.
    let quiet = "openraft::raft=off,openraft::core=off,openraft::storage::callback=off,";
    let quiet = if filter.split(',').any(|part| part == "openraft=error") { quiet } else { "" };
    let parsed = EnvFilter::try_new(format!("{quiet}{filter}"))
        .map_err(|error| CliError::input(format!("log.filter is {filter:?}: {error}")))?;
    Ok(parsed.add_directive(NO_REQUEST_WARNINGS.parse().expect("the directive is valid")))
}
