//! `quorate module list` and `quorate module show`.

use quorate_node::admin::{
    FailedActivationInfo, KeptModule, ModuleActivation, ModuleMigration, ModuleOverview,
};
use serde::Serialize;
use tokio::time::Instant;

use super::logs::format_line;
use crate::args::GlobalArgs;
use crate::args::module::ModuleShowArgs;
use crate::client::topology::discover;
use crate::error::{CliError, Slug};
use crate::terminal::output::{Exit, format_fields, format_table, print_result};

/// Path of the [`ModuleOverview`] in the admin API.
pub(super) const OVERVIEW_PATH: &str = "/v1/modules";
/// Shortest prefix of a hash that can name a module.
const HASH_DIGITS_MIN: usize = 4;

pub(crate) async fn list(options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let overview: ModuleOverview = topology.get(OVERVIEW_PATH, deadline).await?;
    print_result(&overview, format_overview, options)
}

#[derive(Debug, Serialize)]
#[serde(remote = "Self", rename_all = "kebab-case")]
pub(crate) struct ModuleDetails {
    hash: String,
    active: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<KeptModule>,
    history: Vec<ModuleActivation>,
    refused: Vec<FailedActivationInfo>,
}

pub(crate) async fn show(
    args: &ModuleShowArgs,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let overview: ModuleOverview = topology.get(OVERVIEW_PATH, deadline).await?;
    let hash = find_module(&overview, &args.module)?;
    print_result(&ModuleDetails::new(overview, hash), ModuleDetails::text, options)
}

/// Finds the hash of a module by its version, its name, or the first digits of its hash. If several
/// modules had the version or name, takes the one that became active last.
pub(super) fn find_module(
    overview: &ModuleOverview,
    module: &str,
) -> Result<String, Box<CliError>> {
    let newest_first = || overview.history.iter().rev();
    let found = newest_first()
        .find(|activation| activation.version == module)
        .or_else(|| newest_first().find(|activation| activation.name == module));
    if let Some(found) = found {
        return Ok(found.hash.clone());
    }
    let digits = module.to_ascii_lowercase();
    let active = overview.history.iter().map(|activation| &activation.hash);
    let stored = overview.kept.iter().map(|stored| &stored.hash);
    let failed = overview.refused.iter().map(|failed| &failed.hash);
    let mut found: Vec<&String> = active
        .chain(stored)
        .chain(failed)
        .filter(|hash| digits.len() >= HASH_DIGITS_MIN && hash.starts_with(&digits))
        .collect();
    found.sort();
    found.dedup();
    let text = match found[..] {
        [hash] => return Ok(hash.clone()),
        [] => format!("there is no module {module}"),
        _ => format!("several hashes begin with {module}"),
    };
    Err(CliError::new(Exit::REFUSED, Slug::ModuleUnknown, text)
        .hint("`quorate module list` shows versions and hashes"))
}

/// Returns the first digits of a hash, which are enough for people.
pub(super) fn short_hash(hash: &str) -> &str {
    hash.get(..12).unwrap_or(hash)
}

/// Formats a row for each module that was active, newest first, and then one for each other stored
/// module.
fn format_overview(overview: &ModuleOverview) -> String {
    let mut listed: Vec<&str> = Vec::new();
    let mut rows = Vec::new();
    for activation in overview.history.iter().rev() {
        if !listed.contains(&&*activation.hash) {
            listed.push(&activation.hash);
            rows.push(activation_row(overview, activation));
        }
    }
    for stored in overview.kept.iter().filter(|stored| !listed.contains(&&*stored.hash)) {
        rows.push(never_active_row(stored));
    }
    let header = ["", "HASH", "NAME", "VERSION", "STATE", "SINCE ENTRY", "TIME", "CODE"];
    let mut text = format_table(&header, rows);
    if let Some(ModuleMigration { hash, step, undoing }) = &overview.migration {
        let hash = short_hash(hash);
        let action = if *undoing { "undoing a migration" } else { "migrating the data" };
        text += &format!("\n\n{action} to {hash}, step {step}; commands wait");
    }
    if let Some(failed) = overview.refused.last() {
        let (hash, index) = (short_hash(&failed.hash), failed.index);
        text += &format!("\n\nlast failure: {hash} at entry {index}: {}", failed.message);
    }
    text
}

fn activation_row(overview: &ModuleOverview, activation: &ModuleActivation) -> Vec<String> {
    let hash = Some(&activation.hash);
    let mark = if overview.active.as_ref() == hash {
        "*"
    } else if overview.previous.as_ref() == hash {
        "<"
    } else {
        ""
    };
    vec![
        mark.to_owned(),
        short_hash(&activation.hash).to_owned(),
        activation.name.clone(),
        activation.version.clone(),
        activation.state_version.to_string(),
        activation.index.to_string(),
        activation.time.clone(),
        if activation.kept { "stored" } else { "removed" }.to_owned(),
    ]
}

fn never_active_row(stored: &KeptModule) -> Vec<String> {
    let code = if stored.chunks == stored.chunks_total {
        "stored".to_owned()
    } else {
        format!("{} of {} chunks", stored.chunks, stored.chunks_total)
    };
    ["", short_hash(&stored.hash), "-", "-", "-", "never", "-", &code].map(str::to_owned).to_vec()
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
        let code = self.kept.as_ref().map(|stored| {
            let KeptModule { chunks, chunks_total, bytes, readiness, .. } = stored;
            format!("{chunks} of {chunks_total} chunks, {bytes} bytes, {readiness}")
        });
        fields.push(("code", code.unwrap_or_else(|| "removed".to_owned())));
        for ModuleActivation { index, time, activation_kind, .. } in &self.history {
            fields.push(("activated", format!("by entry {index}, {time} ({activation_kind})")));
        }
        for FailedActivationInfo { index, code, message, lines, .. } in &self.refused {
            fields.push(("failed", format!("at entry {index}: {message} ({code})")));
            for line in lines {
                fields.push(("", format_line(line).replace('\n', "\n                  ")));
            }
        }
        format_fields(&fields)
    }
}

#[cfg(test)]
mod tests {
    use quorate_node::admin::ModuleLine;

    use super::*;

    fn overview() -> ModuleOverview {
        let hash = |n: u8| format!("{n:02x}").repeat(32);
        let activation = |n: u8, index, version: &str, replaced: Option<u8>| ModuleActivation {
            index,
            time: "2024-01-19T16:00:00.123Z".to_owned(),
            hash: hash(n),
            name: "kv".to_owned(),
            version: version.to_owned(),
            state_version: 1,
            activation_kind: "change".to_owned(),
            replaced: replaced.map(hash),
            kept: n != 9,
        };
        let stored = |n: u8, chunks| KeptModule {
            hash: hash(n),
            name: None,
            version: None,
            state_version: None,
            bytes: 700_000,
            chunks,
            chunks_total: 3,
            readiness: "ready".to_owned(),
        };
        ModuleOverview {
            applied_index: 70,
            active: Some(hash(0xab)),
            previous: Some(hash(0xcd)),
            migration: Some(ModuleMigration { hash: hash(0xac), step: 7, undoing: false }),
            history: vec![
                activation(9, 5, "0.1.0", None),
                activation(0xab, 20, "0.2.0", Some(9)),
                activation(0xcd, 30, "0.3.0", Some(0xab)),
                activation(0xab, 60, "0.2.0", Some(0xcd)),
            ],
            kept: vec![stored(0x11, 1), stored(0xab, 3), stored(0xac, 3), stored(0xcd, 3)],
            refused: vec![FailedActivationInfo {
                index: 50,
                hash: hash(0xac),
                code: "module-migration-failed".to_owned(),
                message: "its migration trapped: panicked".to_owned(),
                lines: vec![ModuleLine {
                    number: 3,
                    time: "2024-01-19T16:00:00.123Z".to_owned(),
                    module: hash(0xac),
                    kind: "panic".to_owned(),
                    text: "no such field".to_owned(),
                    file: Some("src/lib.rs".to_owned()),
                    line: Some(17),
                    ..ModuleLine::default()
                }],
            }],
        }
    }

    #[test]
    fn list_has_a_row_for_each_module() {
        let text = format_overview(&overview());
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }

    #[test]
    fn details_contain_activations_and_failures() {
        let details = |byte: &str| ModuleDetails::new(overview(), byte.repeat(32)).text();
        let text = ["ab", "ac", "09"].map(details).join("\n\n");
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }

    #[test]
    fn module_is_found_by_version_or_first_digits_of_its_hash() {
        let overview = overview();
        let find = |module: &str| find_module(&overview, module);
        assert_eq!(find("0.3.0").as_deref(), Ok(&*"cd".repeat(32)));
        assert_eq!(find("ABAB").as_deref(), Ok(&*"ab".repeat(32)));
        assert_eq!(find("1111").as_deref(), Ok(&*"11".repeat(32)));
        for module in ["0.9.0", "ab", "", "ffff"] {
            assert_eq!(find(module).expect_err(module).slug(), Slug::ModuleUnknown);
        }
    }
}
