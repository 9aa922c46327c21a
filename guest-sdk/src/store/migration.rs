//! *Conversions*: calls such as [`Map::migrate`], which change a whole collection in a migration,
//! however large it is.
//!
//! A migration runs in steps, each of which is a log entry with a limit on its work, the *budget*. The author's closure
//! cannot outlive its step, so each step calls the author's function again from the start. Suppose that the function
//! converts the small map A, and then the large map B:
//!
//! 1. The first step converts A, and uses up its budget in B. The conversion *pauses*: it returns an error, which
//!    unwinds the author's function. The step returns a *cursor*, which says that A is finished, and where B continues.
//! 2. The second step gets that cursor. Its call for A does nothing, and its call for B converts the rest.
//!
//! The author's function may also ask for further steps itself, by returning a cursor of its own. Pauses are hidden
//! from the function: in both steps above, it sees the same step number and cursor (`author_step`, `author_cursor`).
//!
//! Nothing in memory outlasts a step. The host refuses a migration that relies on it (host/upgrade/src/step_lengths.rs).
//!
//! An *upgrade* is something else: it converts a table's rows when they are read (`row_versions.rs`).

pub(crate) mod activation;
pub(super) mod budget;
pub(crate) mod bypass;
pub(super) mod byte_limit;
pub(crate) mod check;
pub(crate) mod current_row;
pub(super) mod manual_migration;
pub(crate) mod stored;
pub(crate) mod stored_type;

use quorate_layout::tables::split_version;

use crate::codec::Codec;
use crate::context::carryover::Carryover;
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::migration::{MigrationProgress, MigrationStep};
use crate::module::Module;
use crate::split::forwards;
use crate::state_versions::StateVersions;
use crate::store::declaration::Declaration;
use crate::store::feed::log::records_of;
use crate::store::migration::activation::PreviousIndexes;
use crate::store::migration::budget::{visit, visit_prefix};
use crate::store::migration::stored::Stored;
use crate::store::table::leftovers::{delete_with_totals, first_key, prefix_of};
use crate::store::table::removed_indexes::is_declared_index;
use crate::store::table::table_background::still_converting;
use crate::store::table::table_record::{self, note_rebuilds};
use crate::store::{EncodeKey, Key, Map, Name};
use crate::wire::Returned;

/// Begins a [`SavedCursor`]. A cursor without this prefix is the author's own.
const CURSOR_PREFIX: &[u8] = b"\0conversion\0";

/// The response of a migration that leaves the data as it is, because the rows are upgraded when they are read.
const UNCHANGED: &[u8] = b"unchanged";

/// The kind of an input that the migration renames or deletes, so that the author's code sees none of its rows.
const UNREAD: &str = "unread";

/// The state that one step passes to the next, if the migration has conversions.
struct SavedCursor {
    /// The names of the finished collections, as in [`Conversions::finished`].
    finished: Vec<u8>,
    position: Position,
    /// The number of the step that the author's function sees. Pauses do not count.
    author_step: u32,
    /// The cursor that the author's function has last returned.
    author_cursor: Vec<u8>,
}

impl SavedCursor {
    /// Returns `None` if `cursor` is the author's own.
    fn decode(cursor: &[u8]) -> Option<Self> {
        let rest = &mut cursor.strip_prefix(CURSOR_PREFIX)?;
        let finished = Key::decode(rest)?;
        let is_converted = Key::decode(rest)?;
        let next_key = Key::decode(rest)?;
        let author_step = Key::decode(rest)?;
        let author_cursor = Key::decode(rest)?;
        Some(Self {
            finished,
            position: Position { is_converted, next_key },
            author_step,
            author_cursor,
        })
    }

    fn encode(&self) -> Vec<u8> {
        let mut cursor = CURSOR_PREFIX.to_vec();
        self.finished.encode(&mut cursor);
        self.position.is_converted.encode(&mut cursor);
        self.position.next_key.encode(&mut cursor);
        self.author_step.encode(&mut cursor);
        self.author_cursor.encode(&mut cursor);
        cursor
    }
}

/// The progress of one conversion.
#[derive(Debug, Default)]
struct Position {
    /// True once all entries are done. Only the rebuild of the indexes is left then, or the library's own records.
    is_converted: bool,
    /// The stored key at which to continue. Empty at the start.
    next_key: Vec<u8>,
}

/// The conversions of a migration, during one step.
#[derive(Debug)]
pub(crate) struct Conversions {
    /// Names of the finished collections, each followed by a zero byte. A migration across several
    /// versions can have a name twice. The list also has the results of [`built_marker`].
    finished: Vec<u8>,
    /// The module's indexes that are not valid, each with the name of its table.
    invalid: Vec<(&'static str, Declaration)>,
    /// Position in the first unfinished conversion.
    position: Position,
    /// The collections for which this step has called a conversion so far.
    called: Vec<&'static str>,
    /// The module's tables whose indexes a conversion has rebuilt, and no later conversion can have changed.
    pub(super) rebuilt: Vec<&'static str>,
    /// Once this is set, all further conversions of the step do nothing, and return the same error.
    stop: Option<Stop>,
    carryover: Carryover,
}

impl Conversions {
    /// Returns true if an earlier step has finished the conversion that the author now calls for this collection. The
    /// n-th call for a collection is finished if its name is in `finished` n times.
    fn is_finished(&self, name: Name) -> bool {
        let earlier_calls = self.called.iter().filter(|called| **called == name.0).count();
        let finished_names = self.finished.split(|byte| *byte == 0);
        let finished_calls = finished_names.filter(|other| *other == name.0.as_bytes()).count();
        finished_calls > earlier_calls
    }

    /// Updates `rebuilt` before a conversion changes the keys with this name.
    fn note_change<M: Module>(&mut self, name: Name) {
        self.rebuilt.retain(|table| *table != name.0 && !is_declared_index::<M>(name.0));
    }

    /// Records how far a conversion has come in this step: to its end, to a position, or to an error.
    fn note_progress(&mut self, name: Name, worked: Result<Option<Position>>) {
        match worked {
            // Append the name and a zero byte, which is just what the prefix consists of.
            Ok(None) => self.finished.extend(name.prefix()),
            Ok(Some(position)) => {
                self.position = position;
                self.stop = Some(Stop::Paused);
            }
            Err(error) => self.stop = Some(Stop::Failed(error)),
        }
    }

    fn note_indexes_built(&mut self, table: &str, are_built: bool) {
        let marker = built_marker(table);
        let elements = self.finished.split_inclusive(|byte| *byte == 0);
        self.finished =
            elements.filter(|element| **element != *marker).flatten().copied().collect();
        if are_built && self.invalid.iter().any(|(other, _)| *other == table) {
            self.finished.extend(marker);
        }
    }

    /// Returns the invalid indexes that no step has built yet.
    fn unbuilt_indexes(&self) -> Vec<Declaration> {
        let mut unbuilt = Vec::new();
        for (table, index) in &self.invalid {
            let marker = built_marker(table);
            if !self.finished.split_inclusive(|byte| *byte == 0).any(|element| *element == *marker)
            {
                unbuilt.push(*index);
            }
        }
        unbuilt
    }
}

/// Returns the element of `finished` which says that all indexes of a table match its rows, even the invalid ones.
fn built_marker(table: &str) -> Vec<u8> {
    [&[1], table.as_bytes(), &[0]].concat()
}

/// Allows or forbids reads of the invalid indexes of a table, in this step and in later ones.
pub(super) fn note_indexes_built<M: Module>(cx: &mut Context<'_, M>, table: &str, are_built: bool) {
    let Some(state) = &mut cx.conversions else { return };
    state.note_indexes_built(table, are_built);
    forbid_unbuilt_indexes(cx);
}

fn forbid_unbuilt_indexes<M: Module>(cx: &mut Context<'_, M>) {
    let Some(state) = &cx.conversions else { return };
    let unbuilt = state.unbuilt_indexes();
    cx.set_unbuilt_indexes(unbuilt);
}

/// Forbids reads of the indexes that are not valid according to the host's description.
fn guard_indexes<M: Module>(cx: &mut Context<'_, M>, description: &[u8], is_first_step: bool) {
    if let Some(mut state) = cx.conversions.take() {
        bypass::resume(cx, &mut state.finished);
        cx.conversions = Some(state);
    }
    let previous = PreviousIndexes::decode(description);
    for collection in M::COLLECTIONS {
        let table = collection.name();
        let invalid = collection.invalid_indexes(cx.store(), &previous);
        let is_empty =
            |name: &str| first_key(cx.store(), &prefix_of(name), &prefix_of(name)).is_none();
        // A new table gets its index entries from the migration's own writes.
        let is_new = is_first_step
            && !invalid.is_empty()
            && is_empty(table)
            && invalid.iter().all(|index| is_empty(index.name()));
        if let Some(state) = &mut cx.conversions {
            state.invalid.extend(invalid.into_iter().map(|index| (table, index)));
        }
        if is_new {
            note_indexes_built(cx, table, true);
        }
    }
    forbid_unbuilt_indexes(cx);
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
    /// again. The code after the last conversion runs only once. A variable does not outlast a step, so a deployment
    /// refuses a migration that passes a value from row to row in one. [`Map::migrate_each`] shows how to sum rows.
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
        mut convert: impl FnMut(&ReadContext<'_>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        // A map has no indexes to rebuild.
        self.convert(cx, |cx, key, old| convert(cx, key, old), |_, _| Ok(None))
    }

    /// As [`Map::try_migrate`], but `convert` can also write to other collections. It must not set timers, submit jobs
    /// or send requests.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// const NAMES: Map<u64, String> = Map::new("users");
    /// const MAILS: Map<u64, String> = Map::new("mails");
    ///
    /// fn migrate<M: Module>(cx: &mut Context<M>) -> Result<()> {
    ///     // Version 1 stored the name and the address together.
    ///     NAMES.migrate_with(cx, |cx, id, (name, mail): (String, String)| {
    ///         MAILS.insert(cx, &id, &mail)?;
    ///         Ok(name)
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`Map::try_migrate`].
    pub fn migrate_with<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        convert: impl FnMut(&mut Context<'_, M>, K, W) -> Result<V>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        distrust_rebuilds(cx);
        self.convert(cx, convert, |_, _| Ok(None))
    }

    /// Calls `each` for all entries, in order. It can remove its entry, and write to other collections, for example to
    /// give the entries new keys. The rules of [`Map::migrate_with`] apply.
    ///
    /// Keep a sum or a counter in the store, where it outlasts the step:
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// const ORDERS: Map<u64, u64> = Map::new("orders");
    /// const TOTAL: Item<u64> = Item::new("total");
    ///
    /// fn migrate<M: Module>(cx: &mut Context<M>) -> Result<()> {
    ///     ORDERS.migrate_each(cx, |cx, _, cents| {
    ///         let total = TOTAL.get(cx)?.unwrap_or(0) + cents;
    ///         TOTAL.set(cx, &total)
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`Map::try_migrate`].
    pub fn migrate_each<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        mut each: impl FnMut(&mut Context<'_, M>, K, V) -> Result<()>,
    ) -> Result<()> {
        let name = self.name();
        self.note_as_input(cx);
        distrust_rebuilds(cx);
        run(cx, name, |cx, position| {
            self.require_readable(cx)?;
            let next = visit(cx, name, &position.next_key, |cx, stored, value| {
                each(cx, name.decode_key(stored)?, self.decode_in_migration(value)?)
            })?;
            Ok(next.map(|next_key| Position { is_converted: false, next_key }))
        })
    }

    /// Tells [`describe_inputs`] that the migration visits the rows with the types of this handle.
    pub(super) fn note_as_input<M: Module>(&self, cx: &mut Context<'_, M>) {
        cx.note_input(|| Stored::new::<K, V, C>(self.name().0, "map").with_versions(self.versions));
    }

    /// Fails if [`Map::decode_in_migration`] would take rows of several versions for one type.
    pub(super) fn require_readable(&self, cx: &ReadContext<'_>) -> Result<()> {
        if self.versions.newest() == 1 { require_one_version(cx, self.name()) } else { Ok(()) }
    }

    /// Decodes a value. A handle without versions stands for the one version that all rows have.
    pub(super) fn decode_in_migration(&self, stored: &[u8]) -> Result<V> {
        if self.versions.newest() == 1 {
            decode_any_version::<V, C>(self.name(), stored)
        } else {
            self.decode(stored)
        }
    }

    /// Converts all values, and then lets a table `rebuild` its indexes. `rebuild` gets the key at which to begin, and
    /// returns the key at which to continue in the next step, or `None` at the end.
    pub(super) fn convert<M: Module, W>(
        &self,
        cx: &mut Context<'_, M>,
        mut convert: impl FnMut(&mut Context<'_, M>, K, W) -> Result<V>,
        rebuild: impl FnOnce(&mut Context<'_, M>, &[u8]) -> Result<Option<Vec<u8>>>,
    ) -> Result<()>
    where
        C: Codec<W>,
    {
        let name = self.name();
        cx.note_input(|| Stored::new::<K, W, C>(name.0, "map"));
        run(cx, name, |cx, position| {
            let mut from = position.next_key;
            if !position.is_converted {
                require_one_version(cx, name)?;
                // `visit` passes each stored key and value to the closure. If the budget ends first, it returns the key
                // at which to continue.
                let next = visit(cx, name, &from, |cx, stored, value| {
                    let old = decode_any_version::<W, C>(name, value)?;
                    let new = convert(cx, name.decode_key(stored)?, old)?;
                    let new = self.versions.encode::<V, C>(name, &new)?.bytes;
                    cx.store_mut().put(stored, &new)
                })?;
                if let Some(next_key) = next {
                    return Ok(Some(Position { is_converted: false, next_key }));
                }
                bypass::note_write(cx, &self.declaration);
                table_record::note_converted(cx, name, self.versions.newest())?;
                // The rebuild of the indexes starts at the beginning.
                from.clear();
            }
            let next = rebuild(cx, &from)?;
            Ok(next.map(|next_key| Position { is_converted: true, next_key }))
        })
    }
}

/// Leaves the indexes that earlier conversions have rebuilt to the preparation again. The author's function for the next
/// conversion can write, and may go around them.
pub(super) fn distrust_rebuilds<M: Module>(cx: &mut Context<'_, M>) {
    if let Some(state) = &mut cx.conversions {
        state.rebuilt.clear();
    }
}

/// Fails while a table has rows of several versions, because a migration would take them all for one type. The table's
/// *record* says which versions its rows may have (`table_background.rs`).
pub(super) fn require_one_version(cx: &ReadContext<'_>, name: Name) -> Result<()> {
    match table_record::read(cx.store(), name)? {
        Some(record) if record.is_converting() => Err(still_converting(name)),
        _ => Ok(()),
    }
}

/// Decodes a value, which may begin with the version of its row.
fn decode_any_version<W, C: Codec<W>>(name: Name, stored: &[u8]) -> Result<W> {
    // With a codec other than JSON, a plain value may look as if it had a version. So try the whole value first.
    name.decode_value::<W, C>(stored).or_else(|error| {
        let row = split_version(stored);
        // A value that begins with no version counts as version 1, and has just been tried.
        if row.version == 1 { Err(error) } else { name.decode_value::<W, C>(row.json) }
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
        let old = Name::new(old);
        let new = Name::new(new);
        self.note_input(|| Stored::of_keys::<()>(old.0, UNREAD));
        require_one_version(self, old)?;
        if let Some(state) = &mut self.conversions {
            state.note_change::<M>(new);
        }
        note_indexes_built(self, new.0, false);
        run(self, old, |cx, position| {
            if !position.is_converted {
                let next = visit(cx, old, &position.next_key, |cx, stored, value| {
                    bypass::set_bypassed(cx, old.0, true);
                    bypass::set_bypassed(cx, new.0, true);
                    let moved = moved_key(cx, stored, old, new)?;
                    cx.store_mut().put(&moved, value)?;
                    cx.store_mut().delete(stored)
                })?;
                if let Some(next_key) = next {
                    return Ok(Some(Position { is_converted: false, next_key }));
                }
                table_record::delete(cx, old)?;
            }
            let next = match move_feed_records(cx, old, new, &position.next_key)? {
                Some(next_key) => Some(next_key),
                None => copy_forwards(cx, old, new, &position.next_key)?,
            };
            Ok(next.map(|next_key| Position { is_converted: true, next_key }))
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
        let name = Name::new(name);
        self.note_input(|| Stored::of_keys::<()>(name.0, UNREAD));
        run(self, name, |cx, position| {
            bypass::set_bypassed(cx, name.0, true);
            if !position.is_converted {
                let next = delete_with_totals(cx, name.0, &position.next_key, |_| true)?;
                if let Some(next_key) = next {
                    return Ok(Some(Position { is_converted: false, next_key }));
                }
                table_record::delete(cx, name)?;
            }
            let next = visit_prefix(cx, &records_of(name), &position.next_key, |cx, key, _| {
                cx.store_mut().delete(key)
            })?;
            Ok(next.map(|next_key| Position { is_converted: true, next_key }))
        })
    }
}

/// Moves the records of a renamed feed, so that its consumers can go on. Returns the key at which to continue.
fn move_feed_records<M: Module>(
    cx: &mut Context<'_, M>,
    old: Name,
    new: Name,
    from: &[u8],
) -> Result<Option<Vec<u8>>> {
    let old_prefix = records_of(old);
    let new_prefix = records_of(new);
    visit_prefix(cx, &old_prefix, from, |cx, key, value| {
        let moved = [&new_prefix, &key[old_prefix.len()..]].concat();
        if cx.store().get(&moved)?.is_some() {
            return Err(would_overwrite(old, new));
        }
        cx.store_mut().put(&moved, value)?;
        cx.store_mut().delete(key)
    })
}

/// Lets ids lead to the renamed rows that a split has moved. Returns the key at which to continue.
///
/// The old name keeps its forwards, because a migration may set the rows aside only to store them under that name again.
fn copy_forwards<M: Module>(
    cx: &mut Context<'_, M>,
    old: Name,
    new: Name,
    from: &[u8],
) -> Result<Option<Vec<u8>>> {
    let old_prefix = forwards::prefix(old.0);
    let new_prefix = forwards::prefix(new.0);
    visit_prefix(cx, &old_prefix, from, |cx, key, hash| {
        cx.store_mut().put(&[&new_prefix, &key[old_prefix.len()..]].concat(), hash)
    })
}

/// Returns the key in `new` for a stored key of `old`. Fails if `new` has this key already.
pub(super) fn moved_key(
    cx: &ReadContext<'_>,
    stored: &[u8],
    old: Name,
    new: Name,
) -> Result<Vec<u8>> {
    // A stored key begins with a prefix: the name of its collection, and a zero byte.
    let moved = [&new.prefix(), &stored[old.0.len() + 1..]].concat();
    if cx.store().get(&moved)?.is_some() {
        return Err(would_overwrite(old, new));
    }
    Ok(moved)
}

fn would_overwrite(Name(old): Name, Name(new): Name) -> Error {
    misuse(format!("{old} would overwrite data of {new}: first rename or delete that collection"))
}

/// Calls `each` with the stored keys and values of a collection, in as many steps as it takes. Then deletes the record
/// of its row versions, if it has one, because `each` may have rewritten or moved the rows.
pub(super) fn each_entry<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    each: impl FnMut(&mut Context<'_, M>, &[u8], &[u8]) -> Result<()>,
) -> Result<()> {
    run(cx, name, |cx, position| {
        if let Some(next_key) = visit(cx, name, &position.next_key, each)? {
            return Ok(Some(Position { is_converted: false, next_key }));
        }
        table_record::delete(cx, name)?;
        Ok(None)
    })
}

/// Continues the conversion of a collection, unless an earlier step has finished it. `work` returns
/// the position at which to continue, or `None` when it is done.
fn run<M: Module>(
    cx: &mut Context<'_, M>,
    name: Name,
    work: impl FnOnce(&mut Context<'_, M>, Position) -> Result<Option<Position>>,
) -> Result<()> {
    // Take the state out of the context while `work` borrows the context. It is put back at the end.
    let Some(mut state) = cx.conversions.take() else {
        return Err(misuse(format!("{} can be converted only in a migration", name.0)));
    };
    let is_finished = state.is_finished(name);
    state.called.push(name.0);
    state.note_change::<M>(name);
    if !is_finished && state.stop.is_none() {
        let worked = if cx.has_written {
            // The author's function has written before this conversion. Each step calls the function from the start,
            // and would repeat that write. Fail even if one step is enough, so that small tests show the mistake.
            Err(misuse(format!("migrate {} before all other changes of the migration", name.0)))
        } else {
            let position = std::mem::take(&mut state.position);
            state.carryover.convert(cx, |cx| work(cx, position))
        };
        // The conversion's own writes must not count as changes by the author.
        cx.has_written = false;
        state.note_progress(name, worked);
    }
    let result = match &state.stop {
        None => Ok(()),
        // This error only unwinds the author's function. `migration_step` turns it into a request for another step.
        Some(Stop::Paused) => Err(misuse("the conversion continues in the next step")),
        Some(Stop::Failed(error)) => Err(error.clone()),
    };
    cx.conversions = Some(state);
    result
}

/// Runs a step of the export `quorate_migrate`, with which the host migrates the data to this module.
pub(crate) fn migrate<M: Module>(
    cx: &mut Context<'_, M>,
    step: MigrationStep<'_>,
    description: Option<&[u8]>,
) -> Result<Returned> {
    // If the two versions differ only by upgrades of rows, there is nothing to migrate.
    if const { StateVersions::of::<M>().upgrades_from() }.contains(&step.from) {
        return Ok(Returned::Response(UNCHANGED.to_vec()));
    }
    let is_first_step = step.number == 0;
    let progress = migration_step(cx, step, &|cx, step| {
        if let Some(description) = description {
            guard_indexes(cx, description, is_first_step);
        }
        M::migrate_step(cx, step)
    });
    progress.map(Returned::from)
}

/// Runs the first step of a migration, and lists the collections that it converts, with the types that it expects there
/// (specified in host/upgrade/src/description.rs).
pub(crate) fn describe_inputs<M: Module>(
    cx: &mut Context<'_, M>,
    step: MigrationStep<'_>,
) -> Vec<u8> {
    cx.inputs = Some(Vec::new());
    // The data is empty, so the function may well fail after its conversions.
    drop(migrate(cx, step, None));
    stored::describe_list(&cx.inputs.take().unwrap_or_default())
}

/// Runs a step of the export `quorate_migrate_down`, which migrates the data back for a rollback. The upgrades are
/// undone before the author's migration runs.
pub(crate) fn migrate_down<M: Module>(
    cx: &mut Context<'_, M>,
    step: MigrationStep<'_>,
) -> Result<Returned> {
    let progress = migration_step(cx, step, &|cx, step| {
        for collection in M::COLLECTIONS {
            collection.undo_upgrades(cx, step.to)?;
        }
        // If the two versions differ only by upgrades, the author has no migration to run.
        if const { StateVersions::of::<M>().goes_back_to() }.contains(&step.to) {
            return Ok(MigrationProgress::Done);
        }
        M::migrate_down_step(cx, step)
    });
    progress.map(Returned::from)
}

/// Runs one step of the migration, in which the author's function `migrate` is called once.
///
/// `step` is from the host. Its cursor has a [`Carryover`], and then a [`SavedCursor`] if conversions have left a state,
/// or else the author's cursor.
fn migration_step<M: Module>(
    cx: &mut Context<'_, M>,
    mut step: MigrationStep<'_>,
    migrate: &dyn Fn(&mut Context<'_, M>, MigrationStep<'_>) -> Result<MigrationProgress>,
) -> Result<MigrationProgress> {
    // From here on, the context has the log index of the first step.
    let log_index = cx.log_index();
    let carryover = Carryover::resume(cx, &mut step.cursor);
    let saved = SavedCursor::decode(step.cursor).unwrap_or_else(|| SavedCursor {
        finished: Vec::new(),
        position: Position::default(),
        author_step: step.number,
        author_cursor: step.cursor.to_vec(),
    });
    let SavedCursor { finished, position, author_step, author_cursor } = saved;
    cx.conversions = Some(Conversions {
        finished,
        position,
        invalid: Vec::new(),
        called: Vec::new(),
        rebuilt: Vec::new(),
        stop: None,
        carryover,
    });
    let result = migrate(cx, MigrationStep { number: author_step, cursor: &author_cursor, ..step });
    let mut state = cx.conversions.take().expect("a conversion puts the state back");
    bypass::save(cx, &mut state.finished);

    // The next step of the migration will call the author's function with these values, unless the match changes them.
    let mut next = SavedCursor {
        finished: state.finished,
        position: state.position,
        author_step,
        author_cursor,
    };
    match state.stop {
        Some(Stop::Failed(error)) => Err(error),
        Some(Stop::Paused) => {
            let has_ignored_pause = result.is_ok() || cx.has_written;
            if has_ignored_pause {
                return Err(misuse(
                    "the migration must return the error of a conversion, with `?`",
                ));
            }
            // The function is called again with the same number and cursor.
            Ok(MigrationProgress::More(state.carryover.before(cx, &next.encode())))
        }
        None => match result? {
            // The function asks for another step itself. That step must skip the finished conversions.
            MigrationProgress::More(mut cursor) => {
                if !next.finished.is_empty() {
                    next.author_step += 1;
                    next.author_cursor = cursor;
                    cursor = next.encode();
                }
                state.carryover.end_function(cx);
                Ok(MigrationProgress::More(state.carryover.before(cx, &cursor)))
            }
            // The preparation need not rebuild the same indexes again. But the author's own writes may have bypassed
            // them, and after a rollback, the indexes of a different module count.
            MigrationProgress::Done
                if author_step == 0 && !cx.has_written && step.from < step.to =>
            {
                note_rebuilds(cx, log_index, &state.rebuilt)?;
                Ok(MigrationProgress::Done)
            }
            MigrationProgress::Done => Ok(MigrationProgress::Done),
        },
    }
}

fn misuse(message: impl Into<String>) -> Error {
    Error::reserved(Error::NO_MIGRATION, message)
}
