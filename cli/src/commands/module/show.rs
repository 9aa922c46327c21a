//! `quorate module show`: the activations of one module, and why activations failed.

use clap::Args;
use quorate_admin_api::{FailedActivationInfo, KeptModule, ModuleActivation, ModuleOverview};
use quorate_operator::deployment::find_module;
use serde::Serialize;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::log_line::format_line;
use crate::terminal::output::{format_fields, print_result};

pub(crate) const HELP: &str = "\
Examples:
  quorate module show 0.2.0
  quorate module show 3f2a09c1";

#[derive(Debug, Args)]
pub(crate) struct ModuleShowArgs {
    /// Version, or first digits of the hash
    #[arg(value_name = "VERSION|HASH")]
    module: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ModuleDetails {
    hash: String,
    active: bool,
    /// The stored code. `None` if it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<KeptModule>,
    history: Vec<ModuleActivation>,
    /// The activations that have failed.
    refused: Vec<FailedActivationInfo>,
}

pub(crate) async fn run(args: &ModuleShowArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let overview = cluster.ask_any(async |node| node.modules().await).await?;
    let hash = find_module(&overview, &args.module)?;
    print_result(&ModuleDetails::new(overview, hash), ModuleDetails::text, options)
}

impl ModuleDetails {
    fn new(overview: ModuleOverview, hash: String) -> Self {
        let ModuleOverview { active, kept, mut history, mut refused, .. } = overview;
        history.retain(|activation| activation.hash == hash);
        refused.retain(|failed| failed.hash == hash);
        Self {
            active: active.as_ref() == Some(&hash),
            kept: kept.into_iter().find(|stored| stored.hash == hash),
            history,
            refused,
            hash,
        }
    }

    fn text(&self) -> String {
        let mut fields = vec![("hash", self.hash.clone())];
        if let Some(newest) = self.history.last() {
            fields.extend([
                ("name", newest.name.clone()),
                ("version", newest.version.clone()),
                ("state version", newest.state_version.to_string()),
            ]);
        }
        fields.push(("active", if self.active { "yes" } else { "no" }.to_owned()));
        let code = match &self.kept {
            Some(KeptModule { chunks, chunks_total, bytes, readiness, .. }) => {
                format!("{chunks} of {chunks_total} chunks, {bytes} bytes, {readiness}")
            }
            None => "removed".to_owned(),
        };
        fields.push(("code", code));
        for ModuleActivation { index, time, activation_kind, .. } in &self.history {
            fields.push(("activated", format!("by entry {index}, {time} ({activation_kind})")));
        }
        for FailedActivationInfo { index, code, message, lines, .. } in &self.refused {
            fields.push(("failed", format!("at entry {index}: {message} ({code})")));
            for line in lines {
                // The lines of a backtrace are aligned with the values, which `format_fields` indents by 18 characters.
                fields.push(("", format_line(line).replace('\n', "\n                  ")));
            }
        }
        format_fields(&fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::module::sample::overview;

    #[test]
    fn details_contain_activations_and_failures() {
        let details = |byte: &str| ModuleDetails::new(overview(), byte.repeat(32)).text();
        // The hashes of the active module, of one whose migration has failed, and of one whose code was removed.
        let text = ["ab", "ac", "09"].map(details).join("\n\n");
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }
}
