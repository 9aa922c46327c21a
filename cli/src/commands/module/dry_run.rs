//! Formats the report of `quorate module deploy --dry-run`.
//!
//! The report has up to four parts: the module, its migration, the check that it can decode the stored values, and
//! the replay of recent calls with both modules. `quorate_operator::deployment::dry_run_problem` judges it.

use quorate_admin_api::{
    AnswerDifference, DataCheckReport, DryRunReport, MigrationOutcome, MigrationReport,
    ReplayReport, Transition,
};

use crate::terminal::output::{format_fields, short_hash};

/// The lines of the report, each with its label. A line with an empty label continues the one before it.
type Fields = Vec<(&'static str, String)>;

pub(super) fn format_report(report: &DryRunReport) -> String {
    let DryRunReport { name, version, state_version, bytes, chunks, chunks_missing, .. } = report;
    let active = match (&report.active, &report.active_version) {
        (Some(hash), Some(version)) => format!("{version} ({})", short_hash(hash)),
        _ => "none".to_owned(),
    };
    let hash = short_hash(&report.hash);
    let mut fields = vec![
        ("module", format!("{name} {version} ({hash}), state version {state_version}")),
        ("size", format!("{bytes} bytes, {chunks_missing} of {chunks} chunks to upload")),
        ("active module", active),
        ("transition", describe_transition(&report.transition).to_owned()),
    ];
    if let Some(migration) = &report.migration {
        add_migration(migration, &mut fields);
    }
    add_values(report, &mut fields);
    if let Some(replay) = &report.replay {
        add_replay(replay, &mut fields);
    }
    for objection in &report.objections {
        fields.push(("objection", objection.to_string()));
    }
    for condition in &report.closes_way_back {
        fields.push(("way back", format!("closes {condition}")));
    }
    format_fields(&fields)
}

fn describe_transition(transition: &Transition) -> &str {
    match transition {
        Transition::None => "none, because the module is already active",
        Transition::Install => "init function, with empty data",
        Transition::Unchanged => "none, because the state version stays the same",
        Transition::Migrate => "migration by the new module",
        Transition::MigrateDown => "migration back by the active module",
        Transition::Reinstall => "init function, after the data is DELETED",
        Transition::Unknown(other) => other,
    }
}

fn add_migration(migration: &MigrationReport, fields: &mut Fields) {
    let MigrationReport { as_of, outcome, milliseconds, pause, fuel, step_fuel, fuel_max, .. } =
        migration;
    let MigrationReport { keys_read, keys_written, keys_deleted, .. } = migration;
    let size = |keys: Option<u64>, bytes: Option<u64>| match (keys, bytes) {
        (Some(keys), Some(bytes)) => format!("{keys} keys, {bytes} bytes"),
        _ => "not counted".to_owned(),
    };
    let before = size(migration.keys_before, migration.bytes_before);
    let after = size(migration.keys_after, migration.bytes_after);
    fields.extend([
        ("outcome", format!("{outcome}, with the data of entry {as_of}")),
        ("time", format!("{milliseconds:.1} ms")),
        ("commands wait", pause.to_string()),
        ("fuel", format!("{step_fuel} of {fuel_max} in the costliest step, {fuel} in all")),
        ("keys", format!("{keys_read} read, {keys_written} written, {keys_deleted} deleted")),
        ("data", format!("{before} -> {after}")),
    ]);
}

/// Says whether the new module can read the stored values.
fn add_values(report: &DryRunReport, fields: &mut Fields) {
    let migration = report.migration.as_ref();
    // A failed migration leaves no data to check.
    if migration.is_some_and(|migration| migration.outcome != MigrationOutcome::Success) {
        return;
    }
    if let Some(check) = &report.data_check {
        add_data_check(check, fields);
    } else if migration.is_some() {
        let text = "not checked, because the module does not export quorate_check_data";
        fields.push(("values", text.to_owned()));
    }
}

/// Says how many stored values the new module has read, and lists the stored collections that it does not declare.
fn add_data_check(check: &DataCheckReport, fields: &mut Fields) {
    let DataCheckReport { values, unlisted, complete, warnings, .. } = check;
    let result = match check.unreadable() {
        Some(error) => format!("NOT READABLE: {error}"),
        _ if *complete => format!("{values} can be read by the new module"),
        _ => format!("{values} can be read by the new module; there was no time for the others"),
    };
    fields.push(("values", result));
    if !check.invariants.is_empty() {
        fields.push(("invariants", format!("these hold: {}", check.invariants.join(", "))));
    }
    for dropped in &check.dropped {
        fields.push(("dropped", dropped.to_string()));
    }
    for warning in warnings {
        fields.push(("", warning.clone()));
    }
    if !unlisted.is_empty() {
        let text = format!("not checked, because the module lacks them: {}", unlisted.join(", "));
        fields.push(("", text));
    }
}

/// Says how the two modules have answered the same recent calls. Fields with `was` in their names are about the active
/// module, and those with `would` about the new one. They are printed as `was -> would`.
///
/// There are three kinds of calls: the `commands` since the leader's last flush, which were replayed in their order,
/// and older commands (`repeated`) and recent `queries`, which were run on the newest data.
fn add_replay(replay: &ReplayReport, fields: &mut Fields) {
    let ReplayReport { commands, repeated, queries, differing, .. } = replay;
    let has_no_calls =
        [commands, repeated, queries, differing].into_iter().all(|count| *count == 0);
    if replay.events > 0 {
        fields.push(("hooks and timers", format!("{} compared", replay.events)));
    }
    if let Some(reason) = &replay.left_out {
        fields.push(("left out", reason.clone()));
    } else if has_no_calls && replay.diverged_at.is_none() {
        let text = "NOTHING was compared, because there were no recent commands or queries";
        fields.push(("answers", text.to_owned()));
        return;
    }
    add_replayed_entries(replay, fields);
    fields.push(("repeated", format!("{repeated} earlier commands, {queries} queries")));
    fields.push(("answers", format!("{differing} differ")));
    add_differences(&replay.differences, differing.saturating_sub(replay.fixed), fields);
    if replay.fixed > 0 {
        fields.push(("fixed traps", format!("{} of these trapped, and now succeed", replay.fixed)));
        add_differences(&replay.fixes, replay.fixed, fields);
    }
    // `extended` counts the answers that differ only by new fields, and `extensions` has examples of them.
    if replay.extended > 0 {
        let text = format!("in {} answers, which is not an error", replay.extended);
        fields.push(("new fields", text));
        add_differences(&replay.extensions, replay.extended, fields);
    }
    // Only replayed entries count their fuel.
    if replay.fuel_was + replay.fuel_would > 0 {
        fields.push(("fuel of commands", format!("{} -> {}", replay.fuel_was, replay.fuel_would)));
    }
    if replay.traps_was + replay.traps_would > 0 {
        fields.push(("traps", format!("{} -> {}", replay.traps_was, replay.traps_would)));
    }
}

/// Says which entries were replayed, and whether the active module has reproduced the leader's data from them. If it
/// has not, the module or the node is not deterministic.
fn add_replayed_entries(replay: &ReplayReport, fields: &mut Fields) {
    let ReplayReport { from, to, entries, commands, .. } = replay;
    let replayed = match entries {
        0 => "no commands since the last flush".to_owned(),
        _ => format!("{commands} commands since the last flush, entries {from} to {to}"),
    };
    fields.push(("replayed", replayed));
    if let Some(reason) = &replay.stopped_because {
        fields.push(("", format!("incomplete: {reason}")));
    }
    if *entries > 0 {
        let reproduced = match replay.diverged_at {
            None => format!("yes, {} hashes of the data are equal", replay.compared_hashes),
            Some(index) => format!("NO, the data differs from entry {index} on"),
        };
        fields.push(("reproduced", reproduced));
    }
}

/// Adds the examples that the leader has sent, and says how many of the `count` differences they leave out. In an
/// example, `to` names the command or query that was answered.
fn add_differences(shown: &[AnswerDifference], count: u64, fields: &mut Fields) {
    for AnswerDifference { to, was, would } in shown {
        fields.push(("", format!("{to}: {was} -> {would}")));
    }
    let more = count.saturating_sub(shown.len() as u64);
    if more > 0 {
        fields.push(("", format!("and {more} more")));
    }
}

#[cfg(test)]
mod tests {
    use quorate_admin_api::ExpectedPause;
    use quorate_operator::deployment::{self, Consent};

    use super::*;
    use crate::error::{CliError, Exit, Slug};

    fn dry_run_problem(report: &DryRunReport) -> Option<CliError> {
        deployment::dry_run_problem(report, &Consent::default())
    }

    fn report() -> DryRunReport {
        DryRunReport {
            hash: "ab".repeat(32),
            name: "kv".to_owned(),
            version: "0.2.0".to_owned(),
            state_version: 2,
            bytes: 700_000,
            chunks: 3,
            chunks_missing: 3,
            active: Some("cd".repeat(32)),
            active_version: Some("0.1.0".to_owned()),
            transition: Transition::Migrate,
            objections: Vec::new(),
            changes: Vec::new(),
            closes_way_back: Vec::new(),
            migration: Some(MigrationReport {
                as_of: 1207,
                outcome: MigrationOutcome::Success,
                milliseconds: 12.34,
                pause: ExpectedPause { milliseconds: 11, steps: 3 },
                fuel: 5_000,
                step_fuel: 2_000,
                fuel_max: 1_000_000_000,
                keys_read: 30,
                keys_written: 20,
                keys_deleted: 10,
                keys_before: Some(10),
                bytes_before: Some(1000),
                keys_after: Some(20),
                bytes_after: Some(2000),
                ..MigrationReport::default()
            }),
            data_check: Some(DataCheckReport {
                values: 15,
                unlisted: vec!["prices".to_owned()],
                complete: true,
                ..DataCheckReport::default()
            }),
            replay: Some(ReplayReport {
                from: 1000,
                to: 1207,
                entries: 200,
                commands: 900,
                compared_hashes: 200,
                complete: true,
                repeated: 30,
                queries: 4,
                differing: 2,
                differences: vec![AnswerDifference {
                    // The command at position 4 of the log entry 1003.
                    to: "1003:4".to_owned(),
                    was: r#"{"value":"1"}"#.to_owned(),
                    would: "trapped: panicked".to_owned(),
                }],
                fuel_was: 9000,
                fuel_would: 8000,
                traps_would: 1,
                ..ReplayReport::default()
            }),
        }
    }

    #[test]
    fn report_shows_the_migration_and_the_replay() {
        let mut failing = report();
        failing.replay = None;
        if let Some(migration) = &mut failing.migration {
            migration.outcome = MigrationOutcome::Failed("module-migration-failed".to_owned());
        }
        let text = format_report(&report()) + "\n\n" + &format_report(&failing);
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });

        let differing = dry_run_problem(&report()).unwrap();
        assert_eq!(differing.exit(), Exit::MODULE_REJECTED);
        assert_eq!(differing.slug(), Slug::ModuleAnswersDiffer);
        let failed = dry_run_problem(&failing).unwrap();
        assert_eq!(failed.exit(), Exit::MODULE_REJECTED);
        assert_eq!(failed.slug(), Slug::ModuleMigrationFailed);
    }

    #[test]
    fn fuel_is_left_out_if_nothing_was_replayed() {
        let mut idle = report();
        idle.replay = Some(ReplayReport { repeated: 3, complete: true, ..ReplayReport::default() });
        let text = format_report(&idle);
        assert!(text.contains("3 earlier commands"), "{text}");
        assert!(!text.contains("fuel of commands"), "{text}");
    }

    #[test]
    fn unreadable_data_is_shown() {
        let mut unreadable = report();
        let error = "malformed state in \"users\": missing field `age`";
        unreadable.data_check =
            Some(DataCheckReport { error: Some(error.to_owned()), ..DataCheckReport::default() });
        assert!(format_report(&unreadable).contains(&format!("NOT READABLE: {error}")));
    }

    #[test]
    fn empty_comparison_is_reported() {
        let mut untried = report();
        untried.replay = Some(ReplayReport::default());
        assert!(format_report(&untried).contains("NOTHING was compared"));
        assert!(dry_run_problem(&untried).is_none());
    }

    #[test]
    fn fixed_traps_and_left_out_calls_are_shown() {
        let mut fixing = report();
        if let Some(replay) = &mut fixing.replay {
            replay.differing = 1;
            replay.fixed = 1;
            replay.fixes = std::mem::take(&mut replay.differences);
            replay.left_out = Some("no time".to_owned());
        }
        let text = format_report(&fixing);
        for expected in ["1 differ", "1 of these trapped", "1003:4", "no time"] {
            assert!(text.contains(expected), "{text}");
        }
        assert!(!text.contains("and 1 more"), "{text}");
    }

    #[test]
    fn new_fields_are_shown_and_are_no_error() {
        let mut extended = report();
        if let Some(replay) = &mut extended.replay {
            replay.extended = std::mem::take(&mut replay.differing);
            replay.extensions = std::mem::take(&mut replay.differences);
        }
        let text = format_report(&extended);
        assert!(text.contains("in 2 answers") && text.contains("1003:4"), "{text}");
        assert!(dry_run_problem(&extended).is_none());
    }
}
