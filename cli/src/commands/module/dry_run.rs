//! `quorate module deploy --dry-run`: tries a module on copies of the data.

use std::time::Duration;

use bytes::Bytes;
use quorate_admin_api::{
    AnswerDifference, DataCheckReport, DryRunReport, MigrationOutcome, MigrationReport, Mode,
    ReplayReport, Transition,
};

use crate::client::admin_api::AdminClient;
use crate::client::deployment::{Deployment, data_problem};
use crate::client::leader::UnconfirmedPolicy;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::terminal::output::{format_fields, short_hash};

/// Additional time for the migration and the comparison, which have fixed limits.
const OTHER_PARTS_TIME: Duration = Duration::from_secs(60);

/// Lets the leader try the module. The check of the data may take the time of `--wait`.
pub(super) async fn request(
    deployment: Deployment<'_>,
    code: &Bytes,
    mode: Mode,
) -> Result<DryRunReport> {
    let Deployment { mut leader, argument, args, .. } = deployment;
    let post = async |admin: AdminClient| {
        admin
            .until(admin.deadline + OTHER_PARTS_TIME)
            .dry_run(code, mode, &argument, args.wait)
            .await
    };
    let mut report = leader.request(UnconfirmedPolicy::Retry, post).await.map_err(|error| {
        match error.slug() {
            // The same exit code as for a failed migration.
            Slug::ModuleName | Slug::ModuleNotEmpty | Slug::ModuleStateVersion => {
                error.with_exit(Exit::MODULE_REJECTED)
            }
            _ => error,
        }
    })?;
    if let Some(check) = &mut report.data_check {
        check.accept(&args.accept);
    }
    Ok(report)
}

pub(super) fn migration_problem(report: &DryRunReport) -> Option<CliError> {
    let failed = report.migration.as_ref()?;
    let MigrationOutcome::Failed(slug) = &failed.outcome else { return None };
    let slug = Slug::of(slug).unwrap_or(Slug::ModuleMigrationFailed);
    let exit = match slug {
        Slug::ModuleDryRunUnfinished => Exit::REFUSED,
        _ => Exit::MODULE_REJECTED,
    };
    let message = failed.message.clone().unwrap_or_default();
    Some(CliError::new(exit, slug, message).hint("the cluster is unchanged"))
}

/// Returns an error if the activation would fail, make data unreadable, or change answers to clients.
/// An incomplete check of the data is an error too.
pub(crate) fn problem(report: &DryRunReport) -> Option<CliError> {
    if let Some(problem) = migration_problem(report) {
        return Some(problem);
    }
    let check = report.data_check.as_ref();
    if let Some(error) = check.and_then(|check| check.error.as_ref())
        && report.transition == Transition::None
    {
        let text = format!("the data does not fit the active module: {error}");
        let hint = "to repair an index, deploy a new build (docs/build/migrations.md, \"Find and repair an index\")";
        return Some(
            CliError::new(Exit::MODULE_REJECTED, Slug::ModuleDataUnreadable, text).hint(hint),
        );
    }
    if let Some(problem) = check.and_then(|check| data_problem("the new module", check)) {
        return Some(problem);
    }
    if let Some(check) = check.filter(|check| !check.complete) {
        let text = format!("there was only time to check {} of the stored values", check.values);
        let error = CliError::new(Exit::REFUSED, Slug::ModuleDryRunUnfinished, text);
        return Some(error.hint("give the check more time with --wait, at most 4m"));
    }
    let replay = report.replay.as_ref()?;
    if let Some(index) = replay.diverged_at {
        let text =
            format!("the active module did not reproduce its own results, from entry {index} on");
        return Some(
            CliError::new(Exit::UNHEALTHY, Slug::StateHashMismatch, text)
                .hint("compare the nodes with `quorate cluster hash`"),
        );
    }
    let text = match replay.differing {
        0 => return None,
        1 => "the new module gives a different answer to a client".to_owned(),
        count => format!("the new module gives {count} different answers to clients"),
    };
    Some(
        CliError::new(Exit::MODULE_REJECTED, Slug::ModuleAnswersDiffer, text)
            .hint("the cluster is unchanged; if you want these answers, deploy without --dry-run"),
    )
}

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
        if migration.outcome == MigrationOutcome::Success {
            add_data_check(report.data_check.as_ref(), &mut fields);
        }
    } else if report.data_check.is_some() {
        add_data_check(report.data_check.as_ref(), &mut fields);
    }
    if let Some(replay) = &report.replay {
        add_replay(replay, &mut fields);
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

fn add_migration(migration: &MigrationReport, fields: &mut Vec<(&'static str, String)>) {
    let MigrationReport { as_of, outcome, milliseconds, fuel, fuel_max, .. } = migration;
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
        ("fuel", format!("{fuel} of {fuel_max}")),
        ("keys", format!("{keys_read} read, {keys_written} written, {keys_deleted} deleted")),
        ("data", format!("{before} -> {after}")),
    ]);
}

fn add_data_check(check: Option<&DataCheckReport>, fields: &mut Vec<(&'static str, String)>) {
    let Some(DataCheckReport { values, error, unlisted, complete, changes, warnings, .. }) = check
    else {
        let text = "not checked, because the module does not export quorate_check_data";
        fields.push(("values", text.to_owned()));
        return;
    };
    let result = match error {
        Some(error) if changes.is_empty() => format!("NOT READABLE: {error}"),
        _ if *complete => format!("{values} can be read by the new module"),
        _ => format!("{values} can be read by the new module; there was no time for the others"),
    };
    fields.push(("values", result));
    fields.extend(changes.iter().map(|change| ("", format!("NOT KEPT: {change}"))));
    fields.extend(warnings.iter().map(|warning| ("", warning.clone())));
    if !unlisted.is_empty() {
        let text = format!("not checked, because the module lacks them: {}", unlisted.join(", "));
        fields.push(("", text));
    }
}

fn add_replay(replay: &ReplayReport, fields: &mut Vec<(&'static str, String)>) {
    let ReplayReport { from, to, entries, commands, repeated, queries, differing, .. } = replay;
    if commands + repeated + queries + differing == 0 && replay.diverged_at.is_none() {
        let text = "NOTHING was compared, because there were no recent commands or queries";
        fields.push(("answers", text.to_owned()));
        return;
    }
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
    fields.push(("repeated", format!("{repeated} earlier commands, {queries} queries")));
    fields.push(("answers", format!("{differing} differ")));
    add_differences(&replay.differences, *differing, fields);
    if replay.extended > 0 {
        fields.push(("new fields", format!("in {} answers, which is no error", replay.extended)));
        add_differences(&replay.extensions, replay.extended, fields);
    }
    fields.push(("fuel of commands", format!("{} -> {}", replay.fuel_was, replay.fuel_would)));
    if replay.traps_was + replay.traps_would > 0 {
        fields.push(("traps", format!("{} -> {}", replay.traps_was, replay.traps_would)));
    }
}

fn add_differences(
    shown: &[AnswerDifference],
    count: u64,
    fields: &mut Vec<(&'static str, String)>,
) {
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
    use super::*;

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
            migration: Some(MigrationReport {
                as_of: 1207,
                outcome: MigrationOutcome::Success,
                milliseconds: 12.34,
                fuel: 5_000,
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
        let differing = problem(&report()).map(|error| (error.exit(), error.slug()));
        assert_eq!(differing, Some((Exit::MODULE_REJECTED, Slug::ModuleAnswersDiffer)));
        let failed = problem(&failing).map(|error| (error.exit(), error.slug()));
        assert_eq!(failed, Some((Exit::MODULE_REJECTED, Slug::ModuleMigrationFailed)));
    }

    #[test]
    fn unreadable_data_is_an_error() {
        let mut unreadable = report();
        let error = "malformed state in \"users\": missing field `age`";
        unreadable.data_check =
            Some(DataCheckReport { error: Some(error.to_owned()), ..DataCheckReport::default() });
        assert!(format_report(&unreadable).contains(&format!("NOT READABLE: {error}")));
        let found = problem(&unreadable).map(|error| (error.exit(), error.slug()));
        assert_eq!(found, Some((Exit::MODULE_REJECTED, Slug::ModuleDataUnreadable)));
    }

    #[test]
    fn incomplete_data_check_is_an_error() {
        let mut report = DryRunReport { replay: None, ..report() };
        assert!(problem(&report).is_none(), "an unlisted collection is only a warning");
        report.data_check = Some(DataCheckReport { values: 15, ..DataCheckReport::default() });
        let found = problem(&report).map(|error| (error.exit(), error.slug()));
        assert_eq!(found, Some((Exit::REFUSED, Slug::ModuleDryRunUnfinished)));
    }

    #[test]
    fn empty_comparison_is_reported() {
        let mut untried = report();
        untried.replay = Some(ReplayReport::default());
        assert!(format_report(&untried).contains("NOTHING was compared"));
        assert!(problem(&untried).is_none());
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
        assert!(problem(&extended).is_none());
    }

    #[test]
    fn replay_with_another_hash_is_an_error() {
        let mut diverged = report();
        if let Some(replay) = &mut diverged.replay {
            replay.diverged_at = Some(1100);
        }
        assert_eq!(problem(&diverged).map(|error| error.exit()), Some(Exit::UNHEALTHY));
    }
}
