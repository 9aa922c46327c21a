//! Lists that tell `cargo xtask soak` which long tests CI runs, and how to schedule them.
//!
//! An entry is a prefix: it matches all tests whose names begin with it.

/// The tests of `cargo xtask soak --ci`. A *model* test compares random operations with a simple implementation.
pub(super) const CI: &[&str] = &[
    SIMULATION,
    // Durability: power loss, killed nodes, failed syncs, and damaged files.
    "data_dir::power_loss_test::",
    "faults::crash::",
    "state::transfer_damage_test::",
    "scrubs::",
    // Nodes with different data.
    "consistency_checks::",
    // Migrations, with restarts.
    "migration::random::",
    // A module must get clean memory.
    "determinism::",
    // A project in Rust: the quickstart, and the checks of a built module.
    "templates::documents::quickstart",
    "templates::mistakes::",
    // The statics of a module.
    "templates::crates::no_call_handler_or_row",
    // Builds that share their work.
    "templates::rebuilds::",
    // The fuel of rows in Rust.
    "templates::fuel::",
    // The tests of the TypeScript library, its comparison with the Rust library, and its tutorial.
    "typescript::library_passes_its_tests",
    "typescript::row_upgrades::model::",
    // The size of modules in TypeScript.
    "typescript::packages::most_used_packages",
    "typescript::packages::new_projects_install",
    "typescript::tools::large_module",
    "typescript::tools::module_that_no_cluster",
    // Generated clients: their model, their values, and programs that were written for released clients.
    "interop::generated::live::clients_agree_with_a_model",
    "interop::generated::faults::",
    "interop::generated::values::clients_of_random_schemas",
    "interop::generated::released::",
    "interop::generated::connections::generated_clients_say_not_applied",
    "interop::generated::streams_of_generated_clients",
    // The consumers of a feed in each client.
    "interop::generated::feeds::",
    // Clients and imports during a split, and access to all partitions of a service.
    "interop::generated::splits::",
    "partitions::split::import_of_lines",
    "partitions::access::one_key",
    // A failed call of a large cluster as a test.
    "saved_calls::trap_among",
    // Readers that are slower than their answers.
    "large_answers::",
    // The reused machine code of QuickJS.
    "code_reuse::",
    // Workers.
    "typescript::workers::",
    "command_line::work_command::",
    "job_metrics::",
    // Writes and killed leaders during the check of a deployment.
    "checks::",
    // The calculations of `tools/bench`.
    "compare::ratios::tests::",
    "compare::wholesale::tests::",
    "long::tests::",
    "transfers::tests::",
];

/// The test that simulates clusters with random faults. It keeps all cores busy, and cannot time out because its time
/// is virtual. So it has the lowest priority.
pub(super) const SIMULATION: &str = "simulation::many_seeds";

/// These tests start first, in this order, because they take minutes.
pub(super) const LONGEST: &[&str] = &[
    "releases::rolling",
    "templates::",
    "typescript::library_passes_its_tests",
    "typescript::verdicts::",
    SIMULATION,
    "production::",
    "typescript::",
    "interop::generated::",
];

/// The tests of a group run one after the other.
pub(super) const GROUPS: &[&[&str]] = &[
    // These share a directory, and would wait for its lock.
    &["templates::"],
    // These may have to build the last release of Quorate.
    &["releases::rolling", "typescript::rollbacks::node_of_the_last_release"],
    // Each of these starts a control plane of Kubernetes.
    &["production::kubernetes::"],
];

/// No other test runs beside these. They need all cores, or a node misses its heartbeats.
pub(super) const ALONE: &[&str] = &["http::follower_serves_ten_thousand_streams", "aarch64::"];

/// Returns true if CI runs this long test: because it is in [`CI`], or because it checks an invariant.
pub(super) fn is_in_ci(name: &str) -> bool {
    let function = name.rsplit_once("::").map_or(name, |(_, function)| function);
    let is_cited =
        include_str!("../../../../tests/INVARIANTS.md").contains(&format!("`{function}`"));
    is_cited || position(CI, name).is_some()
}

/// Returns the position of the first entry that matches the test `name`.
pub(super) fn position(list: &[&str], name: &str) -> Option<usize> {
    list.iter().position(|entry| name.starts_with(entry))
}

/// Returns the position of the test's group in [`GROUPS`].
pub(super) fn group(name: &str) -> Option<usize> {
    GROUPS.iter().position(|group| position(group, name).is_some())
}
