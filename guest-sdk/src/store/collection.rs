//! The list of a module's collections. It serves the collections that follow sessions, and the check of
//! all data.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Order;
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::activation::IndexDescription;
use crate::store::budget::Budget;
use crate::store::sealed::Sealed;
use crate::store::stored::Stored;
use crate::store::{Store, range};

/// Maximum number of entries that a collection removes at once when a session ends.
pub(super) const REMOVED_AT_ONCE: usize = 1000;
/// Prefix of the timer that continues the end of a session. [`Timers`](crate::Timers) never begin with
/// a zero byte.
const END_TIMER: &[u8] = b"\0session-end\0";
/// Payload of that timer for the only reason that matters to a collection.
const CLOSED_BY_CLIENT: &[u8] = b"closed";
/// Limits of one call of [`check_data`].
const CHECKED_ENTRIES: u32 = 1000;
const CHECKED_BYTES: usize = 1 << 20;
/// Maximum length of the name of an unknown collection, in bytes. The rest is cut off.
const NAME_BYTES_MAX: usize = 64;

/// The type of [`Module::COLLECTIONS`].
pub type Collections<M> = &'static [&'static dyn Collection<M>];

/// A collection of a module, such as [`Map`](crate::Map) or [`Jobs`](crate::Jobs).
pub trait Collection<M: Module>: Sealed {
    #[doc(hidden)]
    fn name(&self) -> &'static str;

    /// Returns the types of the collection, and then those of its indexes or aliases.
    #[doc(hidden)]
    fn stored(&self) -> Vec<Stored>;

    /// Decodes a stored entry. Returns `None` if it belongs to another collection.
    #[doc(hidden)]
    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>>;

    #[doc(hidden)]
    fn indexes(&self) -> Vec<IndexDescription> {
        Vec::new()
    }

    /// Returns true if the collection has an index with this name.
    #[doc(hidden)]
    fn has_index(&self, name: &str) -> bool {
        let _ = name;
        false
    }

    /// Fails if a stored entry of this collection shows that an index does not match the rows.
    #[doc(hidden)]
    fn check_indexes(
        &self,
        store: Store<'_>,
        key: &[u8],
        value: &[u8],
        budget: &mut Budget,
    ) -> Result<()> {
        let _ = (store, key, value, budget);
        Ok(())
    }

    /// Repairs the data of another version of the module, from the stored key `from` on. Returns the key
    /// at which to continue, if the budget ends first. Must not have effects.
    ///
    /// `was_kept` is true if that version had the same state version, and all indexes of this collection.
    #[doc(hidden)]
    fn prepare(
        &self,
        cx: &mut Context<'_, M>,
        was_kept: bool,
        from: &[u8],
        budget: &mut Budget,
    ) -> Result<Option<Vec<u8>>> {
        let _ = (cx, was_kept, from, budget);
        Ok(None)
    }

    /// Called when all collections are prepared. May have effects.
    #[doc(hidden)]
    fn activate(&self, cx: &mut Context<'_, M>, was_kept: bool) -> Result<()> {
        let _ = (cx, was_kept);
        Ok(())
    }

    /// Returns the prefix of the stored keys that continue with a session, if the collection follows
    /// sessions.
    #[doc(hidden)]
    fn sessions_prefix(&self) -> Option<Vec<u8>> {
        None
    }

    /// Adds a session. Returns false if the collection has the session already, or does not need it.
    #[doc(hidden)]
    fn begin(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<bool> {
        let _ = (cx, session, capabilities);
        Ok(false)
    }

    /// Removes the entries of an ended session. Returns false if it has more.
    #[doc(hidden)]
    fn end(&self, cx: &mut Context<'_, M>, session: SessionId, reason: SessionEnd) -> Result<bool> {
        let _ = (cx, session, reason);
        Ok(true)
    }

    /// Returns false if the timer does not belong to this collection.
    #[doc(hidden)]
    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        let _ = (cx, timer);
        Ok(false)
    }
}

/// Returns true if a collection has added the session.
pub(crate) fn begin<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<bool> {
    let mut is_added = false;
    for collection in M::COLLECTIONS {
        is_added |= collection.begin(cx, session, capabilities)?;
    }
    Ok(is_added)
}

pub(crate) fn end<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    reason: SessionEnd,
) -> Result<()> {
    let mut is_done = true;
    for collection in M::COLLECTIONS {
        is_done &= collection.end(cx, session, reason)?;
    }
    if !is_done {
        // An operation has limits, so another one removes the rest.
        end_later(cx, session, reason);
    }
    Ok(())
}

pub(super) fn end_later<M: Module>(
    cx: &mut Context<'_, M>,
    session: SessionId,
    reason: SessionEnd,
) {
    let payload = if reason == SessionEnd::ClosedByClient { CLOSED_BY_CLIENT } else { b"" };
    let now = cx.time();
    cx.set_timer([END_TIMER, &session.to_bytes()].concat(), now, payload);
}

/// Returns false if the timer belongs to the module itself.
pub(crate) fn timer<M: Module>(cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
    if let Some(id) = timer.key.strip_prefix(END_TIMER).and_then(|id| id.try_into().ok()) {
        let is_closed = timer.payload == CLOSED_BY_CLIENT;
        let reason = if is_closed { SessionEnd::ClosedByClient } else { SessionEnd::Other };
        end(cx, SessionId::from_bytes(id), reason)?;
        return Ok(true);
    }
    for collection in M::COLLECTIONS {
        if collection.timer(cx, timer)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Panics if the module does not list a collection, which would then keep the entries of ended sessions.
pub(super) fn check_listed<M: Module>(name: &str) {
    let is_listed = M::COLLECTIONS.iter().any(|collection| collection.name() == name);
    assert!(is_listed, "COLLECTIONS of the module lacks the collection {name:?}");
}

/// Decodes the stored entries from the key `start` on, until it reaches a limit. Returns the response of
/// `quorate_check_data` (docs/module-abi.md).
pub(crate) fn check_data<M: Module>(
    store: Store<'_>,
    start: &[u8],
    is_prepared: bool,
) -> Result<Vec<u8>> {
    let entries = store.scan(start, &[], Order::Ascending, CHECKED_ENTRIES, CHECKED_BYTES)?;
    let (mut decoded, mut unknown) = (0_u32, Vec::new());
    let (mut last, mut budget) = (None, Budget::new(CHECKED_BYTES));
    for (key, value) in &entries {
        if budget.is_spent() {
            break;
        }
        last = Some(key);
        let name = key.split(|byte| *byte == 0).next().unwrap_or_default();
        let mut collections = M::COLLECTIONS.iter();
        match collections.find_map(|owner| Some((owner, owner.check_entry(key, value)?))) {
            // The preparation replaces entries of an index that do not fit.
            Some((owner, _)) if !is_prepared && owner.has_index(&String::from_utf8_lossy(name)) => {
            }
            Some((owner, checked)) => {
                checked.map_err(|error| with_key(&error, key, &owner.stored()))?;
                if is_prepared {
                    owner.check_indexes(store, key, value, &mut budget)?;
                }
                decoded += 1;
            }
            None => {
                let name = &name[..name.len().min(NAME_BYTES_MAX)];
                if unknown.last() != Some(&name) {
                    unknown.push(name);
                }
            }
        }
    }
    let next = last.map_or_else(Vec::new, |last| range::after(last.clone()));
    let length = next.len() as u32;
    Ok([&decoded.to_le_bytes(), &length.to_le_bytes(), &*next, &unknown.join(&0)].concat())
}

/// Adds the key to an error: decoded if possible, and without the name of the collection.
fn with_key(error: &Error, key: &[u8], types: &[Stored]) -> Error {
    let encoded = key.splitn(2, |byte| *byte == 0).nth(1).unwrap_or_default();
    let message = match (encoded, types.first().and_then(|types| types.row_text(key))) {
        ([], _) => error.message().to_owned(),
        (_, Some(text)) => format!("{}, at the key {text}", error.message()),
        _ => format!("{}, at the key \"{}\"", error.message(), encoded.escape_ascii()),
    };
    Error::reserved(error.code(), message)
}
