//! Tells operators and monitoring how the running split is doing.
//!
//! A split doubles the partitions of a service, and `quorate service split` drives it. If that process dies, the split
//! stands still. In most phases this only blocks deployments. But just before the switch to the new partitions, the
//! commands of clients wait, and would keep waiting.

use std::time::Duration;

use quorate_core::split::{self, Phase, Role, Split};
use quorate_core::state::{Fault, StateView};

/// If clients' commands wait for longer than this, `quorate service split` has probably died.
const FROZEN_MAX: Duration = Duration::from_secs(60);
/// A split that stands still for longer counts as abandoned.
const IDLE_MAX: Duration = Duration::from_secs(10 * 60);
const REMEDY: &str = "repeat `quorate --service NAME service split`, or add `--undo`";

pub(crate) struct SplitProgress {
    split: Split,
    /// The time for which commands have waited. Always zero at a new partition, which has no commands yet.
    pub(crate) frozen: Duration,
    /// The time since the last operation of the split.
    pub(crate) idle: Duration,
}

impl SplitProgress {
    /// Returns `None` if no split is running.
    pub(crate) fn read(state: &dyn StateView, now_us: u64) -> Result<Option<Self>, Fault> {
        Ok(split::current(state)?.map(|split| Self::of(split, now_us)))
    }

    fn of(split: Split, now_us: u64) -> Self {
        let since = |time_us: u64| Duration::from_micros(now_us.saturating_sub(time_us));
        let is_frozen = split.role == Role::Source && split.holds_commands();
        Self {
            frozen: if is_frozen { since(split.frozen_us) } else { Duration::ZERO },
            idle: since(split.touched_us),
            split,
        }
    }

    /// Returns a sentence on the phase.
    pub(crate) fn describe(&self) -> String {
        let activity = match (self.split.role, self.split.phase) {
            // A node cannot tell whether the command that copies the data still runs.
            (_, Phase::Copying) => {
                "begun, but not switched; unless `quorate --service NAME service split` is running, \
                 run it, or add `--undo`"
            }
            (_, Phase::Frozen | Phase::Sealed) => "commands wait for the last changes to be copied",
            (_, Phase::Ready) => "commands wait for the switch",
            (_, Phase::Settling) => "switched, and deleting the other half",
            (_, Phase::Discarding) => "undone, and deleting the copy",
        };
        format!("split into {} partitions: {activity}", 2 * self.split.plan.count)
    }

    /// Returns a sentence if an operator must act.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.frozen > FROZEN_MAX {
            let seconds = self.frozen.as_secs();
            return Some(format!("commands have waited {seconds} s for a split; {REMEDY}"));
        }
        // The leader ends all other phases by itself (`tasks/split_steps.rs`).
        let needs_operator = matches!(self.split.phase, Phase::Copying | Phase::Ready);
        if needs_operator && self.idle > IDLE_MAX {
            let minutes = self.idle.as_secs() / 60;
            return Some(format!("a split has stood still for {minutes} min; {REMEDY}"));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::module::ModuleHash;
    use quorate_core::split::SplitPlan;

    use super::*;

    /// Returns the problem of a split that has been in its phase for `seconds`.
    fn problem(role: Role, phase: Phase, seconds: u64) -> Option<String> {
        let plan = SplitPlan {
            id: [1; 16],
            service: "bank".to_owned(),
            partition: 1,
            count: 1,
            module: ModuleHash([2; 32]),
            http: Vec::new(),
        };
        let split = Split {
            plan,
            role,
            phase,
            attempt: 1,
            parcels: 1,
            digest: [3; 16],
            copied_keys: 1,
            is_pass_complete: true,
            cursor: Vec::new(),
            touched_us: 0,
            frozen_us: 0,
            thaws_us: 0,
        };
        SplitProgress::of(split, seconds * 1_000_000).problem()
    }

    #[test]
    fn waiting_commands_are_a_problem_sooner_than_an_idle_copy() {
        assert_eq!(problem(Role::Source, Phase::Ready, 60), None);
        assert!(problem(Role::Source, Phase::Ready, 61).unwrap().contains("waited 61 s"));
        for (role, phase) in [(Role::Source, Phase::Copying), (Role::Target, Phase::Ready)] {
            assert_eq!(problem(role, phase, 600), None);
            assert!(problem(role, phase, 660).unwrap().contains("stood still for 11 min"));
        }
    }
}
