//! Options of every command.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use humantime_serde::re::humantime;
use quorate_layout::place::PARTITIONS_MAX;
use quorate_node::config::{Endpoint, HostPort};

use crate::cluster_choice::Sources;

/// Options of every command. Users may write them before or after the command.
// `cluster_choice.rs` turns them into a cluster.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct GlobalArgs {
    /// Client endpoints of the nodes; one node that answers is enough
    #[arg(long, global = true, env = "QUORATE_ENDPOINTS", value_name = "ENDPOINTS")]
    #[arg(value_delimiter = ',', default_value = "tcp://127.0.0.1:7400", hide_env_values = true)]
    pub(crate) endpoints: Vec<Endpoint>,
    /// Directory with your identity, for a secure cluster
    #[arg(long, global = true, env = "QUORATE_IDENTITY", value_name = "DIR")]
    #[arg(hide_env_values = true)]
    pub(crate) identity: Option<PathBuf>,
    /// Service to work on, from the services file
    #[arg(long, global = true, env = "QUORATE_SERVICE", value_name = "NAME")]
    #[arg(hide_env_values = true)]
    pub(crate) service: Option<String>,
    /// Partition of the service, from 1
    #[arg(long, global = true, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(PARTITIONS_MAX)))]
    pub(crate) partition: Option<u32>,
    /// Services file [default: services.toml here, or else in ~/.config/quorate]
    #[arg(long, global = true, env = "QUORATE_SERVICES", value_name = "FILE")]
    #[arg(hide_env_values = true)]
    pub(crate) services: Option<PathBuf>,
    // The source of each option above: a flag, a variable or a default.
    #[arg(skip)]
    pub(crate) sources: Sources,
    /// Format of results and errors; JSON has ids and indexes as strings
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    pub(crate) output: Format,
    /// Time limit for the command, such as 500ms or 1m
    #[arg(long, global = true, default_value = "10s", value_parser = parse_timeout)]
    pub(crate) timeout: Duration,
    /// Admin address of one node, through which all nodes are reached; replaces --endpoints
    #[arg(long, global = true, value_name = "ADDRESS")]
    pub(crate) via: Option<HostPort>,
    /// Answer all questions with yes
    #[arg(short = 'y', long, global = true)]
    pub(crate) yes: bool,
    /// Log more; give it twice for all details
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print without colours
    #[arg(long, global = true)]
    pub(crate) no_color: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    // Do not document the variants: clap would then show the long help of every command.
    #[default]
    Text,
    Json,
}

impl GlobalArgs {
    /// Returns true if standard error may have colours.
    pub(crate) fn is_colored(&self) -> bool {
        let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        !self.no_color && !is_disabled && std::io::stderr().is_terminal()
    }
}

pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = humantime::parse_duration(text)
        .map_err(|_| "expected a time with a unit, such as 500ms or 1m".to_owned())?;
    if (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&timeout) {
        Ok(timeout)
    } else {
        Err("expected a time from 1ms to 24h".to_owned())
    }
}
