//! Deprecated names of metrics, from release 0.1.0. Each shares its value with the current name.

use prometheus_client::registry::Registry;

use crate::metrics::Metrics;

/// Names without the prefix `quorate_` and without `_total`.
const OLD_NAMES: [&str; 2] = ["module_upgrades", "module_upgrade_duration_seconds"];

pub(crate) fn register(metrics: &Metrics, registry: &mut Registry) {
    let [count, duration] = OLD_NAMES;
    let help = "Deprecated name of quorate_module_activations_total";
    registry.register(count, help, metrics.module_activations.clone());
    let help = "Deprecated name of quorate_module_activation_duration_seconds";
    registry.register(duration, help, metrics.module_activation_duration.clone());
}
