//! Converts all values of a map or table with one call, in as many steps of the migration as it takes.
//!
//! A closure cannot outlive its operation. So a conversion that has used up its budget leaves the
//! module's function with an error, and the next step calls the function again. The cursor has the
//! finished conversions, which are then skipped, and the position in the current one.

use crate::codec::Codec;
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::migration::{MigrationProgress, MigrationStep};
use crate::module::Module;
use crate::state_versions::StateVersions;
use crate::store::budget::{Budget, visit};
use crate::store::row_versions::split_version;
use crate::store::table_background::still_converting;
use crate::store::table_record::TableRecord;
use crate::store::{EncodeKey, Key, Map, Name};
use crate::wire::Returned;

/// Begins a [`SavedCursor`]. A migration without conversions keeps its own cursor.
const CURSOR_PREFIX: &[u8] = b"\0conversion\0";

/// The response of a migration that leaves the data as it is.
const UNCHANGED: &[u8] = b"unchanged";

/// [`Conversions::finished`] and [`Conversions::position`], and the number and cursor of the module's step.
type SavedCursor = ((Vec<u8>, Position), u32, Vec<u8>);

/// Progress of a conversion: true once only the repair of the indexes is left, and the next stored key.
type Position = (bool, Vec<u8>);

/// The conversions of a migration, during one step.
#[derive(Debug)]
pub(crate) struct Conversions {
    /// Names of the finished collections, each followed by a zero byte. A migration across several
    /// versions can have a name twice.
    finished: Vec<u8>,
    /// Position in the first unfinished conversion.
    position: Position,
    /// Names of the calls in this step.
    called: Vec<&'static str>,
    budget: Budget,
    stop: Option<Stop>,
}

/// Reason why a conversion has returned an error.
#[derive(Debug)]
enum Stop {
    Paused,
    Failed(Error),
}

impl<K: Key, V, C: Codec<V>> Map<K, V, C> {
    /// Converts the values that another version of the module stored as type `W`.
    ///
    /// Call this in [`Module::migrate`] or [`Module::migrate_down`], **before all other changes**, and
    /// return its error with `?`. A large map takes several steps, and each step calls your function
    /// again. The code after the last conversion runs only once.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// #[derive(Serialize, Deserialize)]
    /// struct Score {
    ///     points: u64,
    ///     games: u32,
    /// }
    ///
    /// const SCORES: Map<String, Score> = Map::new("scores");
    ///
    /// fn migrate<M: Module>(cx: &mut Context<M>) -> Result<()> {
    ///     // Version 1 stored only the points.
    ///     SCORES.migrate(cx, |points: u64| Score { points, games: 1 })
    /// }
    /// ```
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`] if a value cannot be decoded as `W`, and the errors of [`Map::insert`].
    /// The migration then fails, even if you handle the error. [`Error::NO_MIGRATION`] outside of a
    /// migration, after another change, and at the end of each step but the last.
    pub fn migrate<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        mut convert: impl FnMut(W) -> V,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        self.try_migrate(cx, |_, _, old| Ok(convert(old)))
    }

    /// As [`Map::migrate`], but `convert` also gets the key, can read other collections, and can fail.
    ///
    /// # Errors
    /// As [`Map::migrate`]; the first error of `convert`.
    pub fn try_migrate<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        convert: impl FnMut(&ReadContext<'_>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        self.convert(cx, convert, |_, _, _| Ok(None))
    }

    /// Converts all values, and then calls `repair` until it returns no further key.
    pub(super) fn convert<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        mut convert: impl FnMut(&ReadContext<'_>, K, W) -> Result<V>,
        repair: impl FnOnce(&mut Context<'_, M>, &[u8], &mut Budget) -> Result<Option<Vec<u8>>>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        let name = self.name();
        run(cx, name, |cx, (is_converted, mut from), budget| {
            if !is_converted {
                require_one_version(cx, name)?;
                let next = visit(cx, name, &from, budget, |cx, stored, value, budget| {
                    let old = decode_any_version::<W, C>(name, value)?;
                    let new = convert(cx, name.decode_key(stored)?, old)?;
                    let (new, _) = self.versions.encode::<V, C>(name, &new)?;
                    budget.spend(new.len());
                    cx.store_mut().put(stored, &new)
                })?;
                if let Some(next) = next {
                    return Ok(Some((false, next)));
                }
                TableRecord::delete(cx, name)?;
                from.clear();
            }
            Ok(repair(cx, &from, budget)?.map(|next| (true, next)))
        })
    }
}

/// Fails while a table has rows of several versions, because a migration would take them all for one type.
pub(super) fn require_one_version(cx: &ReadContext<'_>, name: Name) -> Result<()> {
    match TableRecord::read(cx.store(), name)? {
        Some(record) if record.is_converting() => Err(still_converting(name)),
        _ => Ok(()),
    }
}

/// Decodes a value, which may begin with the version of its row.
fn decode_any_version<W, C: Codec<W>>(name: Name, stored: &[u8]) -> Result<W> {
    name.decode_value::<W, C>(stored).or_else(|error| match split_version(stored) {
        (1, _) => Err(error),
        (_, json) => name.decode_value::<W, C>(json),
    })
}

impl<M: Module> Context<'_, M> {
    /// Moves all entries of the collection that another version called `old` to the collection `new`. It may be
    /// of any kind, also a sequence, an item or jobs. The rules of [`Map::migrate`] apply.
    ///
    /// # Errors
    /// [`Error::NO_MIGRATION`] as for [`Map::migrate`], and if both collections have the same key;
    /// [`Error::KEY_TOO_LONG`].
    ///
    /// # Panics
    /// If a name is empty, is longer than 64 bytes, or contains a zero byte.
    pub fn rename_collection(&mut self, old: &'static str, new: &'static str) -> Result<()> {
        if old == new {
            return Ok(());
        }
        let (old, new) = (Name::new(old), Name::new(new));
        require_one_version(self, old)?;
        each_entry(self, old, |cx, stored, value, _| {
            let moved = moved_key(cx, stored, old, new)?;
            cx.store_mut().put(&moved, value)?;
            cx.store_mut().delete(stored)
        })
    }

    /// Deletes all entries of a collection or index of another version. The rules of [`Map::migrate`] apply.
    ///
    /// # Errors
    /// [`Error::NO_MIGRATION`] as for [`Map::migrate`].
    ///
    /// # Panics
    /// As [`Context::rename_collection`].
    pub fn delete_collection(&mut self, name: &'static str) -> Result<()> {
        each_entry(self, Name::new(name), |cx, stored, _, _| cx.store_mut().delete(stored))
    }
}

/// Returns the key in `new` for a stored key of `old`. Fails if `new` has this key already.
pub(super) fn moved_key(
    cx: &ReadContext<'_>,
    stored: &[u8],
    old: Name,
    new: Name,
) -> Result<Vec<u8>> {
    let moved = [&new.prefix(), &stored[old.0.len() + 1..]].concat();
    if cx.store().get(&moved)?.is_some() {
        let (old, new) = (old.0, new.0);
        return Err(misuse(format!(
            "{old} would overwrite data of {new}: first rename or delete that collection"
        )));
    }
    Ok(moved)
}

/// Calls `each` with the stored keys and values of a collection, in as many steps as it takes. Afterwards, nothing is
/// known about the versions of its rows.
pub(super) fn each_entry<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8], &mut Budget) -> Result<()>,
) -> Result<()> {
    run(cx, name, |cx, (_, from), budget| {
        if let Some(next) = visit(cx, name, &from, budget, each)? {
            return Ok(Some((false, next)));
        }
        TableRecord::delete(cx, name)?;
        Ok(None)
    })
}

/// Continues the conversion of a collection, unless an earlier step has finished it.
fn run<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    work: impl FnOnce(&mut Context<'_, M>, Position, &mut Budget) -> Result<Option<Position>>,
) -> Result<()> {
    let Some(mut state) = cx.conversions.take() else {
        return Err(misuse(format!("{} can be converted only in a migration", name.0)));
    };
    let earlier_calls = state.called.iter().filter(|called| **called == name.0).count();
    state.called.push(name.0);
    let finished = state.finished.split(|byte| *byte == 0);
    let is_finished = finished.filter(|other| *other == name.0.as_bytes()).count() > earlier_calls;
    if !is_finished && state.stop.is_none() {
        let worked = if cx.has_written {
            // Each step would repeat the earlier change. Small data fails too, so that tests show this.
            Err(misuse(format!("migrate {} before all other changes of the migration", name.0)))
        } else {
            work(cx, std::mem::take(&mut state.position), &mut state.budget)
        };
        cx.has_written = false;
        match worked {
            Ok(None) => state.finished.extend(name.prefix()),
            Ok(Some(position)) => (state.position, state.stop) = (position, Some(Stop::Paused)),
            Err(error) => state.stop = Some(Stop::Failed(error)),
        }
    }
    let result = match &state.stop {
        None => Ok(()),
        Some(Stop::Paused) => Err(misuse("the conversion continues in the next step")),
        Some(Stop::Failed(error)) => Err(error.clone()),
    };
    cx.conversions = Some(state);
    result
}

/// Runs a step of `quorate_migrate`.
pub(crate) fn migrate<M: Module>(
    cx: &mut Context<'_, M>,
    step: MigrationStep<'_>,
) -> Result<Returned> {
    if const { StateVersions::of::<M>().upgrades_from() }.contains(&step.from) {
        return Ok(Returned::Response(UNCHANGED.to_vec()));
    }
    migration_step(cx, step, M::migrate_step).map(Returned::from)
}

/// Runs a step of `quorate_migrate_down`. The upgrades are undone before the author's migration runs.
pub(crate) fn migrate_down<M: Module>(
    cx: &mut Context<'_, M>,
    step: MigrationStep<'_>,
) -> Result<Returned> {
    let progress = migration_step(cx, step, |cx, step| {
        for collection in M::COLLECTIONS {
            collection.undo_upgrades(cx, step.to)?;
        }
        if const { StateVersions::of::<M>().goes_back_to() }.contains(&step.to) {
            return Ok(MigrationProgress::Done);
        }
        M::migrate_down_step(cx, step)
    });
    progress.map(Returned::from)
}

/// Runs a step of the module's migration. The module does not see the steps that conversions add.
fn migration_step<M: Module>(
    cx: &mut Context<'_, M>,
    step: MigrationStep<'_>,
    migrate: impl FnOnce(&mut Context<'_, M>, MigrationStep<'_>) -> Result<MigrationProgress>,
) -> Result<MigrationProgress> {
    let saved = step.cursor.strip_prefix(CURSOR_PREFIX);
    let ((finished, position), number, cursor) = saved
        .and_then(|mut saved| SavedCursor::decode(&mut saved))
        .unwrap_or_else(|| (Default::default(), step.number, step.cursor.to_vec()));
    let (called, budget) = (Vec::new(), Budget::STEP);
    cx.conversions = Some(Conversions { finished, position, called, budget, stop: None });
    let result = migrate(cx, MigrationStep { number, cursor: &cursor, ..step });
    let state = cx.conversions.take().expect("a conversion puts the state back");
    let (number, cursor) = match (state.stop, result) {
        (Some(Stop::Failed(error)), _) => return Err(error),
        (Some(Stop::Paused), Err(_)) if !cx.has_written => (number, cursor),
        (Some(Stop::Paused), _) => {
            return Err(misuse("the migration must return the error of a conversion, with `?`"));
        }
        (None, Ok(MigrationProgress::More(next))) if !state.finished.is_empty() => {
            (number + 1, next)
        }
        (None, result) => return result,
    };
    let mut saved = CURSOR_PREFIX.to_vec();
    ((state.finished, state.position), number, cursor).encode(&mut saved);
    Ok(MigrationProgress::More(saved))
}

fn misuse(message: impl Into<String>) -> Error {
    Error::reserved(Error::NO_MIGRATION, message)
}
