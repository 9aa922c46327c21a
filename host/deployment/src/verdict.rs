//! The *verdict* on a deployment or rollback: all objections to it.
//!
//! Each way to activate a module ends here, and none has rules of its own. `quorate_upgrade` finds the objections that
//! concern the data. This file has the rules for clients, versions and the pause.

use std::time::Duration;

use quorate_admin_api::{DataCheckReport, ErrorBody, ExpectedPause, Objection, ObjectionKind};
use quorate_core::module::Manifest;
use quorate_schema::{Change, Impact};
use quorate_upgrade::into_verdict;

use crate::Error;
use crate::course::{Course, Direction};
use crate::verification::VerificationPlan;

/// Callers give up after about twice this time.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The choices of an operator that decide the verdict, and the consent to it. The default accepts nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// The names of the objections despite which the module is activated.
    pub accepted: Vec<String>,
    /// A longer pause is an objection. By default, only a deployment has such a limit.
    pub pause_max: Option<Duration>,
    /// A return to an earlier module is a deployment, and not a rollback.
    pub is_deployment: bool,
    /// Neither tries the migration, nor reads the data.
    pub skips_data_check: bool,
}

/// The part of a verdict that follows from the two modules and their history, without any row.
#[derive(Debug, Clone)]
pub(crate) struct ModuleChanges {
    /// Names the new module in messages, as in `kv 0.2.0`.
    pub(crate) title: String,
    pub(crate) direction: Direction,
    /// The worst first.
    pub(crate) for_clients: Vec<Change>,
    pub(crate) closes_way_back: Vec<String>,
    pub(crate) objections: Vec<Objection>,
}

/// The part of a verdict that the trial on a copy of the data has found.
#[derive(Debug, Clone, Default)]
pub(crate) struct DataVerdict {
    /// `None` if no data was checked.
    pub(crate) report: Option<DataCheckReport>,
    pub(crate) objections: Vec<Objection>,
    /// The time that commands would wait during the activation, and its number of steps.
    pub(crate) pause: ExpectedPause,
    /// The invariants that must run again, which makes the pause longer.
    pub(crate) verification: VerificationPlan,
}

impl DataVerdict {
    /// Adds the objections and warnings of a check of later writes.
    pub(crate) fn extend(&mut self, later: Self) {
        for objection in later.objections {
            objection.add_to(&mut self.objections);
        }
        let (Some(report), Some(later)) = (&mut self.report, later.report) else { return };
        for dropped in later.dropped {
            dropped.add_to(&mut report.dropped);
        }
        for warning in later.warnings {
            if !report.warnings.contains(&warning) {
                report.warnings.push(warning);
            }
        }
    }
}

impl ModuleChanges {
    /// Returns all objections, the most serious first.
    pub(crate) fn verdict(&self, data: &DataVerdict, terms: &Terms) -> Vec<Objection> {
        let mut objections = [&data.objections[..], &self.objections].concat();
        let by_default =
            if self.direction == Direction::Forward { PAUSE_MAX } else { Duration::MAX };
        let pause = data.verification.add_to(data.pause, terms);
        objections.extend(of_pause(pause, terms.pause_max.unwrap_or(by_default)));
        into_verdict(objections)
    }

    /// Fails unless the data is readable and completely checked, and `terms` accept each objection.
    pub(crate) fn require_consent(&self, data: &DataVerdict, terms: &Terms) -> Result<(), Error> {
        if let Some(report) = &data.report
            && let Some(error) = report.unreadable()
        {
            let hint = report.hint.as_deref().unwrap_or_default();
            return Err(Error::DataUnreadable(format!("{error} ({hint})")));
        }
        let verdict = self.verdict(data, terms);
        if let Some(refusal) = ErrorBody::of_objections(&self.title, &verdict, &terms.accepted) {
            return Err(Error::Objections(Box::new(refusal)));
        }
        if data.report.as_ref().is_some_and(|report| !report.complete) {
            return Err(Error::CheckUnfinished("it has not read all rows"));
        }
        Ok(())
    }
}

/// Objects to each change that breaks clients. The rollback of the last deployment only takes back what that has added.
pub(crate) fn of_clients(
    changes: &[Change],
    direction: Direction,
    keeps_data: bool,
) -> Vec<Objection> {
    let objection = |change: &Change| {
        let Change { place, text, .. } = change;
        if change.misplaces_data && keeps_data {
            let text = format!("{text}, but the data is where the old key led");
            let remedy = "keep its partition key, and add a function with a new name";
            Some(Objection::new(
                ObjectionKind::Loss,
                format!("partition key of {place}"),
                text,
                remedy,
            ))
        } else if change.impact == Impact::Breaks && direction != Direction::Undo {
            let remedy = "keep the module compatible, or update the clients first";
            Some(Objection::new(
                ObjectionKind::BrokenClient,
                format!("client {place}"),
                text,
                remedy,
            ))
        } else {
            None
        }
    };
    changes.iter().filter_map(objection).collect()
}

/// Objects to a module that may come from an old pipeline.
pub(crate) fn of_version(active: &Manifest, new: &Manifest, course: Course) -> Option<Objection> {
    let is_lower = release_numbers(&new.version) < release_numbers(&active.version);
    let (name, text) = if course.is_withdrawn {
        ("withdrawn-module", format!("a rollback has withdrawn {} {}", new.name, new.version))
    } else if is_lower && course.direction == Direction::Forward {
        ("lower-version", format!("{} is older than the active {}", new.version, active.version))
    } else {
        return None;
    };
    Some(Objection::new(
        ObjectionKind::Outdated,
        name,
        text,
        "deploy a corrected module with a higher version",
    ))
}

/// Returns the three numbers of a semantic version. The rest is often the hash of a commit, which has no order.
fn release_numbers(version: &str) -> Vec<u64> {
    version
        .split(['.', '-', '+'])
        .take(3)
        .map(|number| number.parse().unwrap_or(u64::MAX))
        .collect()
}

fn of_pause(pause: ExpectedPause, limit: Duration) -> Option<Objection> {
    if Duration::from_millis(pause.milliseconds) <= limit {
        return None;
    }
    let text = format!("commands would wait {pause}, which is longer than {limit:?}");
    let remedy = "a row upgrade and a staged index need no pause, except for invariants; see \"Change the data\" in the manual";
    Some(Objection::new(ObjectionKind::Pause, "long-pause", text, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_their_three_numbers() {
        assert!(release_numbers("0.1.9") < release_numbers("0.2.0"));
        for version in ["0.2.0", "0.2.0-1f3a", "0.3.0", "0.10.0"] {
            assert!(release_numbers(version) >= release_numbers("0.2.0"), "{version}");
        }
    }

    #[test]
    fn long_pause_stops_a_deployment_but_no_rollback() {
        let names = |direction, milliseconds, pause_max| {
            let changes = ModuleChanges {
                title: String::new(),
                direction,
                for_clients: Vec::new(),
                closes_way_back: Vec::new(),
                objections: Vec::new(),
            };
            let data = DataVerdict {
                pause: ExpectedPause { milliseconds, steps: 9 },
                ..DataVerdict::default()
            };
            let verdict = changes.verdict(&data, &Terms { pause_max, ..Terms::default() });
            verdict.into_iter().map(|objection| objection.name).collect::<String>()
        };
        assert_eq!(names(Direction::Forward, 5000, None), "");
        assert_eq!(names(Direction::Forward, 5001, None), "long-pause");
        assert_eq!(names(Direction::Forward, 9000, Some(Duration::from_secs(10))), "");
        assert_eq!(names(Direction::Undo, 600_000, None), "");
        assert_eq!(names(Direction::Earlier, 600_000, None), "");
    }
}
