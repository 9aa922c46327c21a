//! The settings of a node that its clients can notice. They are a part of its status.
//!
//! A split moves clients to new clusters, so it compares their offers with those of the old ones.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Everything is named as in the configuration, so a reader can compare settings of a later release too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The settings on which a client may rely, such as `http.visitors = true`.
    pub features: BTreeSet<String>,
    /// The limits of these features, such as `http.streams-max`. A higher value offers more.
    pub limits: BTreeMap<String, u64>,
}

impl Offer {
    /// Adds all that `other` offers.
    pub fn include(&mut self, other: &Self) {
        self.features.extend(other.features.iter().cloned());
        for (name, &value) in &other.limits {
            let limit = self.limits.entry(name.clone()).or_default();
            *limit = value.max(*limit);
        }
    }

    /// Returns the settings that this offer needs to cover `wanted`.
    pub fn lacks(&self, wanted: &Self) -> Vec<String> {
        let mut lacking: Vec<String> =
            wanted.features.difference(&self.features).cloned().collect();
        for (name, wanted_value) in &wanted.limits {
            // A missing limit belongs to a missing feature, which is listed already.
            if self.limits.get(name).is_some_and(|value| value < wanted_value) {
                lacking.push(format!("{name} of at least {wanted_value}"));
            }
        }
        lacking
    }
}
