//! Reads the objections to an upgrade from the simulator's refusal.

use quorate_guest::native::ExportedModule;
use quorate_sim::{Sim, StartError};

/// Returns each objection as `NAME: TEXT`, and checks that the upgrade succeeds once all of them are accepted.
pub(super) fn objections<M, N: ExportedModule>(sim: Sim<M>) -> Vec<String> {
    objections_with::<M, N>(sim, b"")
}

/// Like [`objections`], with an argument for the migration.
pub(super) fn objections_with<M, N: ExportedModule>(sim: Sim<M>, argument: &[u8]) -> Vec<String> {
    let Err(failed) = sim.upgrade_to::<N>(argument) else { return Vec::new() };
    let StartError::LosesData(text) = &failed.why else { panic!("{}", failed.why) };
    // The remedies are indented further.
    let lines = text.lines().filter(|line| !line.starts_with("    "));
    let found: Vec<String> =
        lines.filter_map(|line| line.strip_prefix("  ")).map(str::to_owned).collect();
    let mut sim = failed.sim;
    for objection in &found {
        sim.accept_change(name_of(objection));
    }
    sim.upgrade_to::<N>(argument).unwrap();
    found
}

/// Like [`objections`], but returns only the names.
pub(super) fn names<M, N: ExportedModule>(sim: Sim<M>) -> Vec<String> {
    objections::<M, N>(sim).iter().map(|objection| name_of(objection).to_owned()).collect()
}

fn name_of(objection: &str) -> &str {
    objection.split_once(": ").unwrap().0
}
