//! The flags and the output that `quorate module deploy` and `quorate module rollback` share.

use std::time::Duration;

use clap::Args;
use quorate_admin_api::ActivationOutcome;
use quorate_operator::deployment::{ActivationSettings, Consent, DeployedModule};

use crate::error::Result;
use crate::options::{GlobalArgs, parse_timeout};
use crate::payload::read_module_argument;
use crate::terminal::output::short_hash;

/// Options of `deploy` and `rollback`.
#[derive(Debug, Args)]
pub(super) struct ActivationArgs {
    /// Argument for the migration or init function, at most 64 KiB; @FILE reads a file
    #[arg(long, value_name = "TEXT|@FILE")]
    argument: Option<String>,
    /// Time for the nodes to compile the module, and then to apply the activation
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_timeout)]
    wait: Duration,
    #[command(flatten)]
    consent: ConsentArgs,
    /// Neither decode the stored data nor compare its types
    #[arg(long)]
    skip_data_check: bool,
    /// Longest wait of commands for a migration or indexes; by default 5s, and any for a rollback
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, conflicts_with = "skip_data_check")]
    max_pause: Option<Duration>,
}

/// The flags that accept objections to a deployment.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ConsentArgs {
    /// Go on despite the objection with this name, such as cards.remark; a refusal prints the names
    #[arg(long, value_name = "NAME")]
    accept: Vec<String>,
    /// Accept each objection that a client of the active module would break
    #[arg(long)]
    break_clients: bool,
}

impl ConsentArgs {
    pub(crate) fn consent(&self, options: &GlobalArgs) -> Consent {
        Consent {
            names: self.accept.clone(),
            breaks_clients: self.break_clients,
            is_outdated: options.yes,
            ..Consent::default()
        }
    }
}

impl ActivationArgs {
    /// Fails if the file that `--argument` names cannot be read, or if the argument is too long.
    pub(super) fn settings(&self, options: &GlobalArgs) -> Result<ActivationSettings> {
        Ok(ActivationSettings {
            argument: read_module_argument(self.argument.as_deref())?,
            wait: self.wait,
            consent: self.consent.consent(options),
            shows_way_back: true,
            skip_data_check: self.skip_data_check,
            max_pause: self.max_pause,
        })
    }
}

pub(super) fn format_deployed(deployed: &DeployedModule) -> String {
    let DeployedModule { name, version, state_version, index, nodes, .. } = deployed;
    let hash = short_hash(&deployed.hash);
    let module = format!("{name} {version} ({hash}, state version {state_version})");
    match deployed.outcome {
        ActivationOutcome::AlreadyActive => {
            format!("{module} is already active, since entry {index}")
        }
        // A rollback during a migration only aborts that migration.
        ActivationOutcome::MigrationAborted => {
            format!("aborted the migration; {module} stays active")
        }
        _ => {
            let noun = if nodes.len() == 1 { "node" } else { "nodes" };
            format!("{module} is active since entry {index}, on {} {noun}", nodes.len())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_is_named_in_the_singular() {
        for (count, ending) in [(1, "on 1 node"), (3, "on 3 nodes")] {
            let text = format_deployed(&DeployedModule {
                outcome: ActivationOutcome::Activated,
                name: "counter".to_owned(),
                version: "1.0.0".to_owned(),
                state_version: 1,
                hash: "ab".repeat(32),
                index: "7".to_owned(),
                chunks_sent: None,
                nodes: (1..=count).map(|id: u32| id.to_string()).collect(),
                behind: Vec::new(),
            });
            assert!(text.ends_with(ending), "{text}");
        }
    }
}
