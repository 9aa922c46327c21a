//! Shows the leader's verdict on a deployment or rollback, and passes on the user's consent to it.

use quorate_admin_api::{CheckReport, DataCheckReport, ErrorBody, Objection, ObjectionKind};
use quorate_schema::{Change, Impact};

use super::dialog::Dialog;
use crate::escape::one_line;
use crate::{CliError, ErrorKind, Slug};

/// A pause of one step is not mentioned unless it is longer than this.
const UNNOTICED_PAUSE_MS: u64 = 1000;

/// The objections that the user has accepted.
#[derive(Debug, Clone, Default)]
pub struct Consent {
    /// Each name accepts one objection.
    pub names: Vec<String>,
    /// Accepts each broken client.
    pub breaks_clients: bool,
    /// Accepts a withdrawn module, and a lower version.
    pub is_outdated: bool,
    /// Lets a dry run pass although calls that trapped now succeed.
    pub fixed_traps: bool,
}

impl Consent {
    /// Returns the names that a request must have for this consent to `verdict`.
    pub(super) fn names_in(&self, verdict: &[Objection]) -> Vec<String> {
        let is_covered = |objection: &&Objection| match objection.kind {
            ObjectionKind::BrokenClient => self.breaks_clients,
            ObjectionKind::Outdated => self.is_outdated,
            _ => false,
        };
        let covered = verdict.iter().filter(is_covered).filter(|one| !one.is_accepted(&self.names));
        self.names.iter().cloned().chain(covered.map(|objection| objection.name.clone())).collect()
    }
}

/// Returns the error with which the leader would refuse to activate `module`, such as `kv 0.2.0`.
pub(super) fn refusal(
    module: &str,
    data: Option<&DataCheckReport>,
    verdict: &[Objection],
    accepted: &[String],
) -> Option<CliError> {
    let of_objections = ErrorBody::of_objections(module, verdict, accepted).map(CliError::from);
    let Some((check, reason)) = data.and_then(|check| Some((check, check.unreadable()?))) else {
        return of_objections;
    };
    let text = format!("{module} cannot read the data: {}", one_line(reason));
    let unreadable = CliError::new(ErrorKind::ModuleRejected, Slug::ModuleDataUnreadable, text)
        .hint(one_line(check.hint.as_deref().unwrap_or_default()));
    // The user learns of both problems at once.
    Some(of_objections.into_iter().fold(unreadable, CliError::and))
}

/// Shows the report on a module whose objections are all accepted.
pub(super) fn show(module: &str, report: &CheckReport, dialog: &dyn Dialog) {
    let verdict = &report.objections;
    for objection in verdict {
        dialog.warn(&format!("accepted {}", one_line(&objection.to_string())));
    }
    let is_objected = verdict.iter().any(|objection| objection.kind == ObjectionKind::BrokenClient);
    let changes =
        report.changes.iter().filter(|change| !is_objected || change.impact != Impact::Breaks);
    show_client_changes(module, &changes.collect::<Vec<_>>(), dialog);
    if let Some(check) = &report.data {
        for remark in check.remarks() {
            dialog.warn(&one_line(&remark));
        }
        if !check.unlisted.is_empty() {
            let names = one_line(&check.unlisted.join(", "));
            dialog.inform(&format!(
                "{module} does not use these collections, which stay stored: {names}"
            ));
        }
    }
    for condition in &report.closes_way_back {
        dialog.warn(&format!("this closes the way back {}", one_line(condition)));
    }
    if let Some(pause) =
        report.pause.filter(|pause| pause.steps > 1 || pause.milliseconds > UNNOTICED_PAUSE_MS)
    {
        dialog.inform(&format!("commands will wait {pause}"));
    }
}

fn show_client_changes(module: &str, changes: &[&Change], dialog: &dyn Dialog) {
    let mut text = format!("{module} changes what clients see");
    for change in changes {
        text += &format!("\n  {}", one_line(&change.to_string()));
    }
    // A change opens access if users or visitors can newly call a function.
    let is_risky = |change: &&Change| change.opens_access || change.impact == Impact::MayBreak;
    if changes.iter().any(is_risky) {
        tracing::warn!("{text}");
    } else if changes.iter().any(|change| change.impact == Impact::Breaks) {
        // A rollback takes back what the last deployment has added.
        dialog.inform(&text);
    } else if !changes.is_empty() {
        tracing::info!("{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_name_accepts_a_loss() {
        use ObjectionKind::*;
        let kinds =
            [Loss, PossibleLoss, BrokenInvariant, Unrun, Unchecked, BrokenClient, Outdated, Pause];
        let verdict = kinds.map(|kind| Objection::new(kind.clone(), format!("{kind:?}"), "", ""));
        assert_eq!(Consent::default().names_in(&verdict), [""; 0]);
        let broad = Consent {
            names: vec!["Pause".to_owned()],
            breaks_clients: true,
            is_outdated: true,
            ..Consent::default()
        };
        assert_eq!(broad.names_in(&verdict), ["Pause", "BrokenClient", "Outdated"]);
    }
}
