//! Tells the rollbacks in the history of modules from the deployments.
//!
//! The deployments that no rollback has undone form a stack. A return to a module of this stack is a *rollback*, and
//! *withdraws* the modules above it, unless the cluster has recorded the return as a deployment. So the rule also holds
//! for the activations of earlier releases, which have recorded nothing.

use std::collections::BTreeSet;

use crate::{ActivationKindInfo, ModuleOverview};

impl ModuleOverview {
    /// Sets `withdrawn`, and `rollback` in each activation that lacks it.
    pub fn find_rollbacks(&mut self) {
        // The cluster forgets the oldest activations.
        let before_history = self.history.first().and_then(|oldest| oldest.replaced.clone());
        let mut stack = Vec::from_iter(before_history);
        let mut withdrawn = BTreeSet::new();
        for activation in &mut self.history {
            let may_be_rollback = activation.rollback != Some(false)
                && activation.activation_kind == ActivationKindInfo::Change;
            let position = stack.iter().rposition(|hash| *hash == activation.hash);
            let returns_to = position.filter(|_| may_be_rollback);
            match returns_to {
                Some(position) => withdrawn.extend(stack.drain(position + 1..)),
                None => stack.push(activation.hash.clone()),
            }
            withdrawn.remove(&activation.hash);
            activation.rollback = Some(returns_to.is_some());
        }
        self.withdrawn = withdrawn.into_iter().collect();
    }

    /// Returns the hash of the module whose activation would undo the last deployment. Returns `None` if a rollback has
    /// undone that deployment already.
    pub fn before_last_deployment(&self) -> Option<&str> {
        let is_undone = self.history.last()?.rollback == Some(true);
        if is_undone { None } else { self.previous.as_deref() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ModuleActivation;

    /// Each letter is an activation of the module with this hash. An upper-case one has the mark of a deployment.
    fn overview_of(letters: &str) -> ModuleOverview {
        let mut overview = ModuleOverview::default();
        for (index, letter) in (1..).zip(letters.chars()) {
            let hash = letter.to_lowercase().to_string();
            overview.previous = overview.active.replace(hash.clone());
            overview.history.push(ModuleActivation {
                index,
                time: String::new(),
                hash,
                name: "kv".to_owned(),
                version: "1.0.0".to_owned(),
                state_version: 1,
                activation_kind: ActivationKindInfo::Change,
                replaced: overview.previous.clone(),
                kept: true,
                by: None,
                rollback: if letter.is_uppercase() { Some(false) } else { None },
            });
        }
        overview.find_rollbacks();
        overview
    }

    #[test]
    fn rollback_withdraws_modules_until_they_are_active_again() {
        for (history, withdrawn, way_back) in [
            ("abc", "", Some("b")),
            ("abcb", "c", None),
            ("abca", "bc", None),
            ("abac", "b", Some("a")),
            ("abacb", "", Some("c")),
            ("abacbc", "b", None),
            ("abcA", "", Some("c")),
            ("abcAc", "a", None),
        ] {
            let overview = overview_of(history);
            assert_eq!(overview.withdrawn.concat(), withdrawn, "{history}");
            assert_eq!(overview.before_last_deployment(), way_back, "{history}");

            let mut again = overview.clone();
            again.find_rollbacks();
            assert_eq!(again, overview, "{history}");
        }
    }
}
