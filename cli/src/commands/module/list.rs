//! `quorate module list`: the active module, earlier ones, and other stored modules.

use std::collections::BTreeSet;

use quorate_admin_api::{KeptModule, ModuleActivation, ModuleOverview, TableActivity};
use quorate_operator::deployment::describe_step;
use quorate_operator::escape::one_line;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result, short_hash};

pub(crate) const HELP: &str = "\
Examples:
  quorate module list
  quorate module list -o json";

pub(crate) async fn run(options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let overview = cluster.ask_any(async |node| node.modules().await).await?;
    print_result(&overview, format_overview, options)
}

/// Formats the table of modules, followed by a paragraph for each kind of work in progress, and the last failure.
fn format_overview(overview: &ModuleOverview) -> String {
    let mut text = format_modules(overview);
    if let Some(migration) = overview.abortable_migration() {
        let hash = short_hash(&migration.hash);
        let action = if migration.undoing { "undoing a migration" } else { "migrating the data" };
        text += &format!("\n\n{action} to {hash}, {}; commands wait", describe_step(migration));
    } else if let Some(migration) = &overview.migration {
        text += &format!("\n\nfinishing the migration, {}", describe_step(migration));
    }
    if let Some(check) = &overview.check {
        text += &format!("\n\nchecking {}, {check}", short_hash(&check.hash));
    }
    if !overview.background.is_empty() {
        let lines: Vec<_> = overview.background.iter().flat_map(background_lines).collect();
        text += &format!("\n\nin the background:\n  {}", lines.join("\n  "));
    }
    if !overview.withdrawn.is_empty() {
        let hashes: Vec<_> = overview.withdrawn.iter().map(|hash| short_hash(hash)).collect();
        text += &format!("\n\nwithdrawn by a rollback: {}", hashes.join(", "));
    }
    if let Some(failed) = overview.refused.last() {
        let hash = short_hash(&failed.hash);
        text += &format!("\n\nlast failure: {hash} at entry {}: {}", failed.index, failed.message);
    }
    text
}

/// Formats a row for each module that was active, newest first, and then one for each other stored module.
fn format_modules(overview: &ModuleOverview) -> String {
    let mut listed_hashes = BTreeSet::new();
    let mut rows = Vec::new();
    for activation in overview.history.iter().rev() {
        let is_new = listed_hashes.insert(&activation.hash);
        if is_new {
            rows.push(activation_row(overview, activation));
        }
    }
    for stored in &overview.kept {
        if !listed_hashes.contains(&stored.hash) {
            rows.push(never_active_row(stored));
        }
    }
    format_table(
        &["", "HASH", "NAME", "VERSION", "STATE", "SINCE ENTRY", "TIME", "CODE", "BY"],
        rows,
    )
}

/// Describes the conversion of a table's rows, the filling of its indexes, and rows that conflict in a unique index.
fn background_lines(activity: &TableActivity) -> Vec<String> {
    let table = &activity.table;
    let mut lines: Vec<String> = Vec::new();
    if let Some(work) = &activity.work {
        let failure = if work.failing { "; STUCK, see `quorate module logs`" } else { "" };
        lines.push(format!("{table}: {work}{failure}"));
    }
    for duplicate in &activity.duplicates {
        let rows = duplicate.rows.join(" and ");
        let index = &duplicate.index;
        lines.push(format!(
            "{table}: the rows {rows} have the same field in the unique index {index}"
        ));
    }
    if activity.more_duplicates {
        lines.push(format!(
            "{table}: there are more duplicates, which are listed once you correct these"
        ));
    }
    if activity.removed_index {
        lines.push(format!("{table}: clearing this removed index"));
    }
    lines.iter().map(|line| one_line(line)).collect()
}

/// The first column marks the active module with `*`, and the previous one with `<`.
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
        activation.by.as_deref().unwrap_or("-").to_owned(),
    ]
}

/// A module is uploaded in chunks, so an unfinished upload shows how many have arrived.
fn never_active_row(stored: &KeptModule) -> Vec<String> {
    let code = if stored.chunks == stored.chunks_total {
        "stored".to_owned()
    } else {
        format!("{} of {} chunks", stored.chunks, stored.chunks_total)
    };
    ["", short_hash(&stored.hash), "-", "-", "-", "never", "-", &code, "-"]
        .map(str::to_owned)
        .to_vec()
}

#[cfg(test)]
mod tests {
    use quorate_admin_api::TableWork;

    use super::*;
    use crate::commands::module::sample::overview;

    fn filling_lines(done: u64, total: u64) -> Vec<String> {
        let filling = vec!["by-day".to_owned()];
        let work = TableWork { oldest: 1, newest: 1, filling, done, total, failing: false };
        let table = "visits".to_owned();
        background_lines(&TableActivity {
            table,
            work: Some(work),
            duplicates: Vec::new(),
            more_duplicates: false,
            removed_index: false,
        })
    }

    #[test]
    fn list_mentions_further_duplicates_and_removed_indexes() {
        let lines = |flag: &str| {
            let json = format!(r#"{{"table":"a","work":null,"duplicates":[],"{flag}":true}}"#);
            background_lines(&serde_json::from_str(&json).unwrap()).concat()
        };
        assert!(lines("more-duplicates").starts_with("a: there are more duplicates"));
        assert_eq!(lines("removed-index"), "a: clearing this removed index");
    }

    #[test]
    fn progress_has_a_total_only_if_it_is_known() {
        // The library counts the rows before it visits the first one, so the total is not final while `done` is 0. A
        // total that `done` has reached is out of date.
        assert_eq!(filling_lines(0, 0), ["visits: filling the index by-day, 0 rows so far"]);
        assert_eq!(filling_lines(0, 50), ["visits: filling the index by-day, 0 rows so far"]);
        assert_eq!(filling_lines(7, 90), ["visits: filling the index by-day, 7 of 90 rows"]);
        assert_eq!(filling_lines(95, 90), ["visits: filling the index by-day, 95 rows so far"]);
    }

    #[test]
    fn list_has_a_row_for_each_module() {
        let text = format_overview(&overview());
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }
}
