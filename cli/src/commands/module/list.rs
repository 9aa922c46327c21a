//! `quorate module list`: the active module, earlier ones, and other stored modules.

use quorate_admin_api::{KeptModule, ModuleActivation, ModuleOverview, TableActivity};
use tokio::time::Instant;

use crate::client::deployment_progress::step_of;
use crate::client::topology::discover;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::escape::one_line;
use crate::terminal::output::{format_table, print_result, short_hash};

pub(crate) const HELP: &str = "\
Examples:
  quorate module list
  quorate module list -o json";

pub(crate) async fn run(options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let overview = topology.request(deadline, async |admin| admin.modules().await).await?;
    print_result(&overview, format_overview, options)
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
    if let Some(migration) = &overview.migration {
        let hash = short_hash(&migration.hash);
        let action = if migration.undoing { "undoing a migration" } else { "migrating the data" };
        text += &format!("\n\n{action} to {hash}, {}; commands wait", step_of(migration));
    }
    if let Some(check) = &overview.check {
        text += &format!("\n\nchecking {}, {check}", short_hash(&check.hash));
    }
    if !overview.background.is_empty() {
        let lines: Vec<_> = overview.background.iter().flat_map(background_lines).collect();
        text += &format!("\n\nin the background:\n  {}", lines.join("\n  "));
    }
    if let Some(failed) = overview.refused.last() {
        let (hash, index) = (short_hash(&failed.hash), failed.index);
        text += &format!("\n\nlast failure: {hash} at entry {index}: {}", failed.message);
    }
    text
}

fn background_lines(TableActivity { table, work, duplicates }: &TableActivity) -> Vec<String> {
    let work = work.iter().map(|work| {
        let failure = if work.failing { "; STUCK, see `quorate module logs`" } else { "" };
        format!("{table}: {work}{failure}")
    });
    let duplicates = duplicates.iter().map(|duplicate| {
        let rows = duplicate.rows.join(" and ");
        format!(
            "{table}: the rows {rows} have the same field in the unique index {}",
            duplicate.index
        )
    });
    work.chain(duplicates).map(|line| one_line(&line)).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::module::lookup::tests::overview;

    #[test]
    fn list_has_a_row_for_each_module() {
        let text = format_overview(&overview());
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }
}
