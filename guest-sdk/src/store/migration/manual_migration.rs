//! Helpers for migrations: values that change their type, and collections that change their name.
//!
//! An operation has limits on writes and on instructions, so each call processes a limited number of entries, and the
//! author writes the loop. `migration.rs` has the helpers that split the work by themselves.

use crate::codec::Codec;
use crate::context::Context;
use crate::error::Result;
use crate::host::{Order, SCAN_KEYS_MAX};
use crate::module::Module;
use crate::split::forwards;
use crate::store::atomic::Writes;
use crate::store::cursor::{Bounds, past};
use crate::store::migration::stored::Stored;
use crate::store::migration::{moved_key, require_one_version};
use crate::store::{Item, Key, Map, Name};

/// A call stops after the entry that reaches this number of bytes. Its writes then fit into an
/// operation, unless the values grow to several times their size.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The same limit for the forwards that a rename moves together with its entries.
const FORWARD_BYTES_MAX: usize = 1 << 20;

/// Result of [`Map::migrate_values`], which processes a map in pieces.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the map may have more entries"]
pub struct Piece {
    /// Number of entries in this piece.
    pub entries: u32,
    /// Argument `from` of the next call, in this operation or a later one. `None` if the map has no
    /// more entries.
    pub next: Option<Vec<u8>>,
}

impl<K: Key, V, C: Codec<V>> Map<K, V, C> {
    /// Converts values that an older module stored as type `W` with codec `D`. If the codec stays,
    /// [`Map::migrate`] is simpler.
    ///
    /// Converts the next `limit` values in order of their keys, but at most 10 000 values and about
    /// 4 MiB. `from` is empty for the first call, and then [`Piece::next`] of the previous call.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// # const POINTS: Map<String, u64> = Map::new("scores");
    /// # struct Old;
    /// # #[module(collections(POINTS))]
    /// # impl Old {
    /// #     #[init]
    /// #     fn start(cx: &mut Context<Self>) -> Result<()> { POINTS.insert(cx, "ann", &5) }
    /// # }
    /// #[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
    /// struct Score {
    ///     points: u64,
    ///     games: u32,
    /// }
    ///
    /// // Version 1 stored numbers in this map, as JSON.
    /// const SCORES: Map<String, Score> = Map::new("scores");
    ///
    /// struct Scores;
    ///
    /// #[module(state_version = 2, collections(SCORES))]
    /// impl Scores {
    ///     #[migrate(from = 1)]
    ///     fn count_games(cx: &mut Context<Self>) -> Result<()> {
    ///         let mut next = Some(Vec::new());
    ///         while let Some(from) = next {
    ///             let convert = |_: &String, points: u64| Ok(Score { points, games: 1 });
    ///             next = SCORES.migrate_values::<_, _, Json>(cx, &from, 1000, convert)?.next;
    ///         }
    ///         Ok(())
    ///     }
    /// #     #[query]
    /// #     fn score(cx: &ReadContext) -> Result<Option<Score>> { SCORES.get(cx, "ann") }
    /// }
    /// # let mut sim = Sim::native::<Old>();
    /// # sim.accept_change("scores");
    /// # let mut sim = sim.upgrade_to::<Scores>(&[]).unwrap();
    /// # assert_eq!(sim.score(), Ok(Some(Score { points: 5, games: 1 })));
    /// ```
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE) if a value cannot be decoded as `W`;
    /// errors of `convert` and [`Map::insert`].
    pub fn migrate_values<M: Module, W, D: Codec<W>>(
        &self,
        cx: &mut Context<'_, M>,
        from: &[u8],
        limit: u32,
        mut convert: impl FnMut(&K, W) -> Result<V>,
    ) -> Result<Piece> {
        let name = self.name();
        cx.note_input(|| Stored::new::<K, W, D>(name.0, "map"));
        let mut bounds = Bounds::all(name);
        // `from` is the last key of the previous piece.
        if !from.is_empty() {
            bounds = bounds.after(from);
        }
        let entries = bounds.first(cx.store(), limit, BATCH_BYTES_MAX)?;
        let mut writes = Writes::default();
        for (stored, value) in &entries {
            let key = name.decode_key(stored)?;
            let old = name.decode_value::<W, D>(value)?;
            let new = name.encode_value::<V, C>(&convert(&key, old)?)?;
            writes.put(stored.clone(), new)?;
        }
        writes.apply(cx);
        Ok(Piece {
            entries: entries.len() as u32,
            next: entries.into_iter().next_back().map(|(last, _)| last),
        })
    }
}

impl<K, V, C> Map<K, V, C> {
    /// Moves entries from the map `old` into this one. Use this in a migration that renames a map.
    ///
    /// Moves the first `limit` entries, but at most 10 000 entries and about 4 MiB. Returns the
    /// number of moved entries, which is 0 once `old` is empty.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// const JOBS: Map<u64, String> = Map::new("jobs");
    /// // The name of this map in version 1.
    /// const TASKS: Map<u64, String> = Map::new("tasks");
    /// # struct Old;
    /// # #[module(collections(TASKS))]
    /// # impl Old {
    /// #     #[init]
    /// #     fn start(cx: &mut Context<Self>) -> Result<()> { TASKS.insert(cx, &7, &"old".into()) }
    /// # }
    ///
    /// struct Planner;
    ///
    /// #[module(state_version = 2, collections(JOBS))]
    /// impl Planner {
    ///     #[migrate(from = 1)]
    ///     fn rename_tasks(cx: &mut Context<Self>) -> Result<()> {
    ///         while JOBS.move_from(cx, &TASKS, 1000)? > 0 {}
    ///         Ok(())
    ///     }
    /// #     #[query]
    /// #     fn job(cx: &ReadContext) -> Result<Option<String>> { JOBS.get(cx, &7) }
    /// }
    /// # let mut sim = Sim::native::<Old>().upgrade_to::<Planner>(&[]).unwrap();
    /// # assert_eq!(sim.job().unwrap().as_deref(), Some("old"));
    /// ```
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`](crate::Error::KEY_TOO_LONG) if a key does not fit together with the
    /// longer name of this map; [`Error::NO_MIGRATION`](crate::Error::NO_MIGRATION) if both maps have
    /// the same key.
    pub fn move_from<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        old: &Self,
        limit: u32,
    ) -> Result<u32> {
        move_entries(cx, old.name(), self.name(), limit)
    }
}

impl<V, C> Item<V, C> {
    /// Moves the value of the item `old` into this one, if it is set. Use this in a migration that
    /// renames an item.
    ///
    /// # Errors
    /// [`Error::NO_MIGRATION`](crate::Error::NO_MIGRATION) if both items are set.
    pub fn move_from<M: Module>(&self, cx: &mut Context<'_, M>, old: &Self) -> Result<()> {
        move_entries(cx, old.name(), self.name(), 1).map(drop)
    }
}

impl<V, C: Codec<V>> Item<V, C> {
    /// Converts the value that an older module stored as type `W` with codec `D`, if it is set.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`](crate::Error::MALFORMED_STATE) if the value cannot be decoded as `W`;
    /// errors of `convert` and [`Item::set`].
    pub fn migrate<M: Module, W, D: Codec<W>>(
        &self,
        cx: &mut Context<'_, M>,
        convert: impl FnOnce(W) -> Result<V>,
    ) -> Result<()> {
        cx.note_input(|| Stored::new::<(), W, D>(self.name().0, "item"));
        let old = Item::<W, D>::declared(self.declaration);
        match old.get(cx)? {
            Some(value) => self.set(cx, &convert(value)?),
            None => Ok(()),
        }
    }
}

fn move_entries<M: Module>(
    cx: &mut Context<'_, M>,
    old: Name,
    new: Name,
    limit: u32,
) -> Result<u32> {
    // The two handles have the same name, so there is nothing to move.
    if old.0 == new.0 {
        return Ok(0);
    }
    // This fails if `old` was a table whose rows are still being upgraded in the background.
    require_one_version(cx, old)?;
    let entries = Bounds::all(old).first(cx.store(), limit, BATCH_BYTES_MAX)?;
    let mut count = entries.len() as u32;
    let mut writes = Writes::default();
    for (stored, value) in entries {
        writes.put(moved_key(cx, &stored, old, new)?, value)?;
        writes.delete(stored)?;
    }
    // Ids must still lead to the rows that a split has moved. Without a cursor, only moving their forwards ever ends.
    let old_prefix = forwards::prefix(old.0);
    let end = past(old_prefix.clone());
    let room = limit.min(SCAN_KEYS_MAX) - count;
    if room > 0 {
        let scan = cx.store().scan(&old_prefix, &end, Order::Ascending, room, FORWARD_BYTES_MAX)?;
        for (key, hash) in scan {
            writes.put([&forwards::prefix(new.0), &key[old_prefix.len()..]].concat(), hash)?;
            writes.delete(key)?;
            count += 1;
        }
    }
    writes.apply(cx);
    Ok(count)
}
