//! Requests a dry run, and judges its report.
//!
//! In a dry run, the leader tries a module on copies of the data. It runs the migration, lets the module decode the
//! stored values, and replays recent commands and queries with both modules. The cluster stays unchanged.
//!
//! The replay takes the commands of the last seconds, up to 256 earlier log entries and 64 recent queries. It
//! leaves out the calls that carry messages between clusters. The trial of a migration is given up after 20 s or
//! 256 MiB. The leader sets all these limits.

use std::time::Duration;

use quorate_admin_api::{
    ActivationOptions, DataCheckReport, DryRunReport, MigrationOutcome, ReplayReport, Transition,
};

use super::{Consent, Deployment, verdict};
use crate::leader::LeaderClient;
use crate::{AdminClient, CliError, ErrorKind, Result, Slug, UnconfirmedPolicy, compat};

/// Additional time for the trials of the migration, for which the leader has fixed limits.
const MIGRATION_TIME: Duration = Duration::from_secs(120);

/// Lets the leader try the module. `argument` is for its migration or `init` function. The check of the data may take
/// as long as `settings.wait`, and so may the replay.
pub(super) async fn request(
    leader: &mut LeaderClient,
    deployment: &Deployment<'_>,
    options: &ActivationOptions,
    argument: &[u8],
) -> Result<DryRunReport> {
    let Deployment { code, settings, .. } = *deployment;
    let dry_run = async |node: AdminClient| {
        let node = node.until(node.deadline + MIGRATION_TIME + settings.wait);
        node.dry_run(code, options, argument, settings.wait).await
    };
    let answer = leader.request(UnconfirmedPolicy::Retry, dry_run).await;
    let mut report = answer.map_err(|error| match error.slug() {
        // These errors mean that the module does not fit the data. Give them the exit code of a failed migration.
        Slug::ModuleName | Slug::ModuleNotEmpty | Slug::ModuleStateVersion => {
            error.with_kind(ErrorKind::ModuleRejected)
        }
        _ => error,
    })?;
    if let Some(replay) = &mut report.replay {
        compat::find_left_out_calls(replay);
    }
    // The leader was not told what the user accepts.
    if let Some(check) = &mut report.data_check {
        check.set_changes(&report.objections, &settings.consent.names);
    }
    Ok(report)
}

/// Returns an error if the activation would fail or be refused, or would change answers to clients.
/// An incomplete check of the data is an error too, and so are calls that were left out.
pub fn dry_run_problem(report: &DryRunReport, consent: &Consent) -> Option<CliError> {
    if let Some(problem) = migration_problem(report) {
        return Some(problem);
    }
    let objections = &report.objections;
    let check = report.data_check.as_ref();
    // An operator can do a dry run of the module that is already active, in order to find damaged data.
    let problem = if report.transition == Transition::None {
        check.and_then(damage)
    } else {
        let module = format!("{} {}", report.name, report.version);
        verdict::refusal(&module, check, objections, &consent.names_in(objections))
    };
    if let Some(problem) = problem.or_else(|| check.and_then(unfinished)) {
        return Some(problem);
    }
    replay_problem(report.replay.as_ref()?, consent)
}

/// Returns an error if the migration or the `init` function has failed, or has not finished in time.
pub(super) fn migration_problem(report: &DryRunReport) -> Option<CliError> {
    let migration = report.migration.as_ref()?;
    let MigrationOutcome::Failed(slug) = &migration.outcome else { return None };
    // The leader names the failure by a *slug*, the stable name of an error. It may be one of a later release.
    let slug = Slug::of(slug).unwrap_or(Slug::ModuleMigrationFailed);
    let kind = match slug {
        Slug::ModuleDryRunUnfinished => ErrorKind::Refused,
        _ => ErrorKind::ModuleRejected,
    };
    let message = migration.message.clone().unwrap_or_default();
    Some(CliError::new(kind, slug, message).hint("the cluster is unchanged"))
}

fn damage(check: &DataCheckReport) -> Option<CliError> {
    let text = format!("the data does not fit the active module: {}", check.error.as_ref()?);
    let error = CliError::new(ErrorKind::ModuleRejected, Slug::ModuleDataUnreadable, text);
    // The active module changes nothing, so `changes` can only have its invariants.
    if !check.changes.is_empty() {
        return Some(error.hint("`quorate data` corrects single rows, and a migration many"));
    }
    Some(error.hint(
        "to repair an index, run `quorate module update-sdk`, and deploy a new build with a new version.\n\
         If that is refused with the same error, give the index a new name",
    ))
}

fn unfinished(check: &DataCheckReport) -> Option<CliError> {
    if check.complete {
        return None;
    }
    let text = format!("there was only time to check {} of the stored values", check.values);
    let error = CliError::refused(Slug::ModuleDryRunUnfinished, text);
    Some(error.hint("give the check more time with --wait, at most 4m"))
}

fn replay_problem(replay: &ReplayReport, consent: &Consent) -> Option<CliError> {
    if let Some(index) = replay.diverged_at {
        let text =
            format!("the active module did not reproduce its own results, from entry {index} on");
        let error = CliError::new(ErrorKind::Unhealthy, Slug::StateHashMismatch, text);
        return Some(error.hint("compare the nodes with `quorate cluster hash`"));
    }
    let differ = |text: String, hint: &str| {
        CliError::new(ErrorKind::ModuleRejected, Slug::ModuleAnswersDiffer, text)
            .hint(format!("the cluster is unchanged; {hint}"))
    };
    let unfixed = replay.differing.saturating_sub(replay.fixed);
    if unfixed > 0 {
        let text = match unfixed {
            1 => "the new module gives a different answer, request or failure".to_owned(),
            _ => format!("the new module gives {unfixed} different answers, requests or failures"),
        };
        return Some(differ(text, "if you want these changes, deploy without --dry-run"));
    }
    if let Some(reason) = &replay.left_out {
        let error = CliError::refused(Slug::ModuleDryRunUnfinished, reason.clone());
        return Some(
            error.hint("give it more time with --wait, at most 4m, or try at a quieter time"),
        );
    }
    if replay.fixed == 0 || consent.fixed_traps {
        return None;
    }
    let text = "the only difference is that calls which trapped now succeed".to_owned();
    Some(differ(text, "if you want this, repeat the command with --accept-fixed-traps"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exit;

    fn dry_run_problem(report: &DryRunReport) -> Option<CliError> {
        super::dry_run_problem(report, &Consent::default())
    }

    fn report_with(check: DataCheckReport) -> DryRunReport {
        DryRunReport {
            transition: Transition::Migrate,
            data_check: Some(check),
            ..DryRunReport::default()
        }
    }

    #[test]
    fn unreadable_data_is_an_error() {
        let reason = "malformed state in \"users\": missing field `age`";
        let check = DataCheckReport { error: Some(reason.to_owned()), ..Default::default() };
        let problem = dry_run_problem(&report_with(check)).unwrap();
        assert_eq!(problem.exit(), Exit::MODULE_REJECTED);
        assert_eq!(problem.slug(), Slug::ModuleDataUnreadable);
    }

    #[test]
    fn incomplete_data_check_is_an_error() {
        // The new module does not list the stored collection `prices`, so the check has not decoded its values.
        let unlisted = vec!["prices".to_owned()];
        let complete = DataCheckReport { unlisted, complete: true, ..Default::default() };
        let problem = dry_run_problem(&report_with(complete));
        assert!(problem.is_none(), "an unlisted collection is only a warning");

        let incomplete = DataCheckReport { values: 15, ..Default::default() };
        let problem = dry_run_problem(&report_with(incomplete)).unwrap();
        assert_eq!(problem.exit(), Exit::REFUSED);
        assert_eq!(problem.slug(), Slug::ModuleDryRunUnfinished);
    }

    #[test]
    fn consent_to_fixed_traps_covers_nothing_else() {
        let slug = |differing, left_out: Option<&str>, fixed_traps| {
            let left_out = left_out.map(str::to_owned);
            let replay = ReplayReport { differing, fixed: 1, left_out, ..Default::default() };
            replay_problem(&replay, &Consent { fixed_traps, ..Consent::default() })
                .map(|problem| problem.slug())
        };
        assert_eq!(slug(1, None, false), Some(Slug::ModuleAnswersDiffer));
        assert_eq!(slug(1, None, true), None);
        assert_eq!(slug(2, None, true), Some(Slug::ModuleAnswersDiffer));
        assert_eq!(slug(1, Some("no time"), true), Some(Slug::ModuleDryRunUnfinished));
    }

    #[test]
    fn left_out_calls_are_an_error_but_repeated_ones_are_not() {
        let slug = |stopped_because: &str| {
            let stopped_because = Some(stopped_because.to_owned());
            let mut replay = ReplayReport { stopped_because, ..Default::default() };
            compat::find_left_out_calls(&mut replay);
            replay_problem(&replay, &Consent::default()).map(|problem| problem.slug())
        };
        assert_eq!(slug("a deployment was tried at entry 9"), None);
        let of_release_0_2 = "there was no time to compare all recent calls";
        assert_eq!(slug(of_release_0_2), Some(Slug::ModuleDryRunUnfinished));
    }

    #[test]
    fn replay_with_another_hash_is_an_error() {
        let replay = ReplayReport { diverged_at: Some(1100), differing: 2, ..Default::default() };
        let report = DryRunReport { replay: Some(replay), ..Default::default() };
        assert_eq!(dry_run_problem(&report).unwrap().exit(), Exit::UNHEALTHY);
    }
}
