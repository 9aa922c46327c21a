//! Migrations in steps, for data that is too large to migrate in one operation.

/// Arguments of [`Module::migrate_step`](crate::Module::migrate_step).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MigrationStep<'a> {
    /// The state version before the migration.
    pub from: u32,
    /// The state version after the migration.
    pub to: u32,
    /// Number of the step, from 0.
    pub number: u32,
    /// The cursor that the previous step returned in [`MigrationProgress::More`]. Empty in the
    /// first step.
    pub cursor: &'a [u8],
    /// The argument that the operator gave for the migration. Equal in all steps.
    pub argument: &'a [u8],
}

/// Result of a migration step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationProgress {
    /// The migration is complete.
    Done,
    /// The migration needs another step. The next step receives this cursor, of at most 3900 bytes.
    ///
    /// Only the last step may send requests, set or cancel timers, and close sessions. These
    /// effects cannot be undone if a later step fails, so an earlier step with effects traps.
    More(Vec<u8>),
}
