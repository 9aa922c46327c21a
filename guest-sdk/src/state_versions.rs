//! The state versions from which a module can come, and to which it can go back.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::module::Module;
use crate::store::row_versions::RowVersions;

/// The author's migrations, and the upgrades of the tables, which need no migration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StateVersions {
    pub(crate) current: u32,
    pub(crate) migrates_from: &'static [u32],
    pub(crate) migrates_down_to: &'static [u32],
    pub(crate) tables: &'static [RowVersions],
}

impl StateVersions {
    pub(crate) const fn of<M: Module>() -> Self {
        let mut at = 0;
        while at < M::__ROW_VERSIONS.len() {
            assert!(
                M::__ROW_VERSIONS[at].newest() <= M::STATE_VERSION,
                "a table has a later version than the module: increase `state_version`"
            );
            at += 1;
        }
        Self {
            current: M::STATE_VERSION,
            migrates_from: M::MIGRATES_FROM,
            migrates_down_to: M::MIGRATES_DOWN_TO,
            tables: M::__ROW_VERSIONS,
        }
    }

    /// Returns the state versions that differ from the current one only by upgrades.
    pub(crate) const fn upgrades_from(self) -> Range<u32> {
        let mut oldest = self.current;
        while self.has_back(oldest).is_some() && !contains(self.migrates_from, oldest - 1) {
            oldest -= 1;
        }
        oldest..self.current
    }

    /// Returns the state versions to which the upgrades alone lead back.
    pub(crate) const fn goes_back_to(self) -> Range<u32> {
        let mut oldest = self.current;
        while oldest > self.upgrades_from().start
            && matches!(self.has_back(oldest), Some(true))
            && !contains(self.migrates_down_to, oldest - 1)
        {
            oldest -= 1;
        }
        oldest..self.current
    }

    /// Returns whether all upgrades to `version` have a way back, if there is such an upgrade.
    const fn has_back(self, version: u32) -> Option<bool> {
        let mut found = None;
        let mut at = 0;
        while at < self.tables.len() {
            match self.tables[at].has_back(version) {
                Some(false) => return Some(false),
                Some(true) => found = Some(true),
                None => {}
            }
            at += 1;
        }
        found
    }
}

const fn contains(versions: &[u32], version: u32) -> bool {
    let mut at = 0;
    while at < versions.len() {
        if versions[at] == version {
            return true;
        }
        at += 1;
    }
    false
}

/// Refuses a migration that would jump over another one. `#[module]` writes the message.
///
/// # Errors
/// Always.
pub fn refuse_jump(message: &str) -> Result<()> {
    Err(Error::reserved(Error::NO_MIGRATION, message))
}

/// Refuses a migration between the state versions `other` and `own`, if a table has changed its rows after `own`.
///
/// # Errors
/// If the migration would take the rows of that later version for its own.
pub fn refuse_skipped_upgrade<M: Module>(other: u32, own: u32, is_down: bool) -> Result<()> {
    let is_undone = |table: &RowVersions| is_down && table.goes_back_to(other);
    let is_skipped = |table: &&RowVersions| table.newest() > own && !is_undone(table);
    let Some(table) = M::__ROW_VERSIONS.iter().find(is_skipped) else { return Ok(()) };
    let (newest, current) = (table.newest(), M::STATE_VERSION);
    let (direction, whole) = if is_down {
        ("to", format!("migrate_down(from = {current}, to = {other})"))
    } else {
        ("from", format!("migrate(from = {other}, to = {current})"))
    };
    refuse_jump(&format!(
        "the migration {direction} {other} would skip the upgrade to version {newest}: deploy state version {own} \
         first. If it goes all the way, write #[{whole}]"
    ))
}
