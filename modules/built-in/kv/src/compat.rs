//! Migrates the data between state version 1 and today's version 2.
//!
//! Only the watches need converting. A *watch* is a session's subscription to the changes of a key. Releases 0.1.0 and
//! 0.1.1 both declare state version 1, but store watches differently: 0.1.1 in today's layout, and 0.1.0 in the
//! `OLD_` collections below.
//!
//! A migration runs in steps, each of which is a log entry. `up` converts the watches of 0.1.0, and
//! `down` runs when an operator goes back to an older module.

use quorate_guest::prelude::*;

use crate::{Kv, WATCHES};

/// Is set if `up` has converted a watch. The module before this one was then certainly that of 0.1.0.
pub(crate) const CONVERTED: Item<()> = Item::new("converted");

// The collections of 0.1.0: the watches by key, the same by session, and their number in each session.
const OLD_WATCHERS: Map<(String, SessionId), (), Raw> = Map::new("watchers");
const OLD_WATCHES: Set<(SessionId, String)> = Set::new("watches");
const OLD_COUNTS: Map<SessionId, u32> = Map::new("watch-counts");

/// Gives direct access to the stored keys of today's [`WATCHES`], which has the same name as `OLD_WATCHES`.
///
/// `WATCHES` stores each watch twice: as `(false, key, session)`, and as `(true, session, key)`. So the prefix `true`
/// lists each watch once.
const BY_SESSION: Set<(bool, SessionId, String)> = Set::new("watches");

/// Watches that one step converts.
const STEP_WATCHES: usize = 256;
/// Error code of a refused migration.
const REFUSED: u32 = 100;

/// The items of `impl Module` for migrations.
macro_rules! migrations {
    () => {
        const MIGRATES_FROM: &'static [u32] = &[1];
        const MIGRATES_DOWN_TO: &'static [u32] = &[1];

        fn migrate_step(cx: &mut Context<Self>, _: MigrationStep<'_>) -> Result<MigrationProgress> {
            compat::up(cx)
        }

        fn migrate_down_step(
            cx: &mut Context<Self>,
            step: MigrationStep<'_>,
        ) -> Result<MigrationProgress> {
            compat::down(cx, step)
        }
    };
}
pub(crate) use migrations;

/// Runs one step. It deletes the old watches that it converts, so the next step needs no cursor to find the rest.
pub(crate) fn up(cx: &mut Context<Kv>) -> Result<MigrationProgress> {
    let watchers = OLD_WATCHERS.keys::<(String, SessionId)>(cx, ..).take(STEP_WATCHES);
    let watchers: Vec<_> = watchers.collect::<Result<_>>()?;
    if watchers.is_empty() {
        return Ok(MigrationProgress::Done);
    }
    for (key, session) in watchers {
        OLD_WATCHERS.remove(cx, &(key.clone(), session))?;
        OLD_WATCHES.remove(cx, &(session, key.clone()))?;
        OLD_COUNTS.remove(cx, &session)?;
        WATCHES.subscribe(cx, session, &key)?;
    }
    CONVERTED.set(cx, &())?;
    Ok(MigrationProgress::More(Vec::new()))
}

/// Goes back to 0.1.0, for which the watches must be converted, or to 0.1.1. A module does not learn which module
/// follows it, so the operator's `--argument` names the release, by its number or its commit.
pub(crate) fn down(cx: &mut Context<Kv>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
    let is_converted = CONVERTED.get(cx)?.is_some();
    CONVERTED.remove(cx)?;
    let choice = "name the release of the older kv with `--argument 0.1.0` or `--argument 0.1.1`, or its \
         commit, as in `--argument ed451dc`";
    match step.argument {
        b"0.1.0" | b"ed451dc" => return convert_back(cx, step),
        // Release 0.1.1 has today's layout, so there is nothing to convert.
        b"0.1.1" | b"386b63d" => {}
        // Without any watch, the two layouts are the same, and the operator need not choose.
        b"" if BY_SESSION.prefix(cx, &true).next().is_none() => {}
        // Nothing shows that the data came from 0.1.0, so assume 0.1.1.
        b"" if !is_converted => {
            log!(cx, Level::Warn, "the watches are kept for kv of 0.1.1; 0.1.0 ignores them");
        }
        // The argument is unknown, or it is missing although the older module may well be that of 0.1.0.
        _ => return Err(Error::new(REFUSED, format!("watches have two layouts: {choice}"))),
    }
    Ok(MigrationProgress::Done)
}

/// Runs one step of the conversion to the layout of 0.1.0. Both layouts have a collection named `watches`, so a first
/// phase must empty it before a second phase can fill it again.
fn convert_back(cx: &mut Context<Kv>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
    // First phase: move all watches to `OLD_WATCHERS`. Each step returns an empty cursor, to stay in this phase.
    if step.cursor.is_empty() {
        let watches = BY_SESSION.prefix(cx, &true).take(STEP_WATCHES);
        let watches: Vec<_> = watches.collect::<Result<_>>()?;
        for (_, session, key) in &watches {
            WATCHES.unsubscribe(cx, *session, key)?;
            OLD_WATCHERS.insert(cx, &(key.clone(), *session), &())?;
        }
        if !watches.is_empty() {
            return Ok(MigrationProgress::More(Vec::new()));
        }
    }
    // Second phase: fill the other two old collections from `OLD_WATCHERS`. `migrate_step` returns the last key that it
    // has visited as the cursor, so the next step skips the first phase.
    OLD_WATCHERS.migrate_step(cx, step, STEP_WATCHES as u32, |cx, (key, session), ()| {
        OLD_WATCHES.insert(cx, &(session, key))?;
        let count = OLD_COUNTS.get(cx, &session)?.unwrap_or(0);
        OLD_COUNTS.insert(cx, &session, &(count + 1))
    })
}
