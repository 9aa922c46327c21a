//! Tells the operator how a new cluster leaves the splits in its data ([`quorate_core::split::restored`]).

use clap::ValueEnum;
use quorate_core::split::restored::Decision;
use quorate_core::split::{Role, SplitPlan, SplitStatus};
use serde::Serialize;

/// The value of `--split`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DecisionArg {
    Undo,
    Switch,
}

impl From<DecisionArg> for Decision {
    fn from(arg: DecisionArg) -> Self {
        match arg {
            DecisionArg::Undo => Self::Undo,
            DecisionArg::Switch => Self::Switch,
        }
    }
}

impl From<Decision> for DecisionArg {
    fn from(decision: Decision) -> Self {
        match decision {
            Decision::Undo => Self::Undo,
            Decision::Switch => Self::Switch,
        }
    }
}

impl DecisionArg {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Undo => "undo",
            Self::Switch => "switch",
        }
    }
}

/// The effects of a restore on the splits of a cluster. Has no fields in JSON if there are none.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct RestoredSplits {
    #[serde(skip_serializing_if = "Option::is_none")]
    unfinished_split: Option<UnfinishedSplit>,
    /// The partitions that were split off this cluster, and for which it now has no address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    partitions_without_address: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct UnfinishedSplit {
    service: String,
    /// The number of partitions to which the split leads.
    partitions: u32,
    fate: Fate,
    #[serde(skip)]
    role: Role,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Fate {
    Undone,
    Switched,
    /// Only partition 1 knows whether the cluster must switch.
    Waiting,
}

impl RestoredSplits {
    pub(crate) fn of(status: &SplitStatus, decision: Option<Decision>) -> Self {
        let mut partitions_without_address: Vec<u32> =
            status.split_off().map(SplitPlan::new_partition).collect();
        let Some(split) = status.unfinished() else {
            return Self { unfinished_split: None, partitions_without_address };
        };
        let fate = match decision {
            Some(Decision::Switch) => Fate::Switched,
            None if split.awaits_decision() => Fate::Waiting,
            Some(Decision::Undo) | None => Fate::Undone,
        };
        if fate != Fate::Undone && split.role == Role::Source {
            partitions_without_address.push(split.plan.new_partition());
        }
        let unfinished = UnfinishedSplit {
            service: split.plan.service.clone(),
            partitions: 2 * split.plan.count,
            fate,
            role: split.role,
        };
        Self { unfinished_split: Some(unfinished), partitions_without_address }
    }

    /// Returns whole lines, or nothing.
    pub(crate) fn text(&self) -> String {
        let mut text =
            self.unfinished_split.as_ref().map(UnfinishedSplit::text).unwrap_or_default();
        if !self.partitions_without_address.is_empty() {
            let numbers: Vec<String> =
                self.partitions_without_address.iter().map(u32::to_string).collect();
            text += &format!(
                "The new cluster has no address of the partitions that were split off it: {}.\n\
                 For clients over HTTP, run `quorate --service NAME service announce` once all partitions run.\n",
                numbers.join(", ")
            );
        }
        text
    }
}

impl UnfinishedSplit {
    fn text(&self) -> String {
        let Self { service, partitions, .. } = self;
        let split = format!("the unfinished split of {service} into {partitions} partitions");
        match (self.fate, self.role) {
            (Fate::Undone, Role::Source) => format!(
                "The new cluster undoes {split}, and keeps all its rows.\n\
                 If other clusters have completed that split, restore the whole service to one moment.\n"
            ),
            (Fate::Undone, Role::Target) => {
                format!(
                    "The new cluster undoes {split}. It deletes its copy, and is empty again.\n"
                )
            }
            (Fate::Switched, _) => format!("The new cluster completes {split}.\n"),
            (Fate::Waiting, _) => format!(
                "The new cluster runs no commands yet, because partition 1 decides {split}.\n\
                 Once all partitions run, run `quorate --service {service} service split --undo`. If partition 1 has\n\
                 switched, that completes the split instead.\n"
            ),
        }
    }
}
