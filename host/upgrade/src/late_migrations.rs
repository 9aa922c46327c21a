//! Finds a migration that will never run, because the data has already reached its state version.
//!
//! For example, two branches each add a migration from version 1 to 2. The first is deployed, and the merge puts both
//! steps into one function. The second step then never runs.

use quorate_core::module::Manifest;

use crate::description::{DeclaredMigration, Description};

/// Returns a warning for each such migration of `new` that the active module lacks, or has with different code.
pub(crate) fn warnings(active: &Manifest, old: &Description, new: &Description) -> Vec<String> {
    let reached = active.state_version;
    let past = new.migrations.iter().flatten().filter(|migration| migration.to <= reached);
    let warning = |migration: &DeclaredMigration| {
        let novelty = novelty(migration, active, old)?;
        Some(format!(
            "the migration from state version {} {novelty}, but will not run, because the data has version {reached} \
             already; give new steps a new state version",
            migration.from
        ))
    };
    past.filter_map(warning).collect()
}

/// Returns `None` if the active module has the same migration, or may have it.
fn novelty(new: &DeclaredMigration, active: &Manifest, old: &Description) -> Option<&'static str> {
    let Some(migrations) = &old.migrations else {
        // The manifest also lists the versions that need only upgrades of rows.
        let is_upgraded = old.upgrades_from.is_some_and(|oldest| oldest <= new.from);
        let is_known = active.migrates_from.contains(&new.from) && !is_upgraded;
        return if is_known { None } else { Some("is new") };
    };
    let Some(earlier) = migrations.iter().find(|earlier| earlier.from == new.from) else {
        return Some("is new");
    };
    let (earlier, later) = earlier.fingerprint.as_ref().zip(new.fingerprint.as_ref())?;
    if earlier == later { None } else { Some("has changed") }
}
