//! The versions of a table's rows, and the *upgrades*: the author's functions that convert a row to the next version.
//!
//! A row of version 1 is plain JSON. A later one begins with its version: `v2 {"room":"R1"}`. No JSON begins with `v`,
//! so each row says by itself which upgrades it still needs.
//!
//! The *state version* of a module numbers the form of all its data. The version of a row is the state version at which
//! the table last changed its type. So a table's versions can have gaps, such as 1, 2 and 5.
//!
//! Reading a row runs the upgrades that it still needs in order, and encodes the result of each as JSON for the next.

use std::borrow::Cow;
use std::fmt;
use std::panic::RefUnwindSafe;

use quorate_layout::tables::{VersionedRow, split_version, with_version};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{Codec, Encoded, Json, Malformed};
use crate::error::{Error, Result};
use crate::isolation::isolated;
use crate::store::migration::stored_type;
use crate::store::{Name, check_value};

/// Changes the type of a [`Table`](crate::Table)'s rows from `Old` to `New`, while commands run.
///
/// Reads return the new type as soon as the module is active. The stored rows follow in the background.
///
/// ```
/// # use quorate_guest::prelude::*;
/// use quorate_guest::Upgrade;
///
/// #[derive(Serialize, Deserialize)]
/// struct OldVisit {
///     patient: String,
/// }
///
/// #[derive(Serialize, Deserialize)]
/// struct Visit {
///     patient: String,
///     room: String,
/// }
///
/// const ROOMS: Upgrade<OldVisit, Visit> =
///     Upgrade::new(2, |old: OldVisit| Visit { patient: old.patient, room: "R1".into() });
/// const VISITS: Table<u64, Visit> = Table::new("visits", &[]).upgrades(&[&ROOMS]);
///
/// pub struct Clinic;
///
/// #[module(name = "clinic", state_version = 2, collections(VISITS))]
/// impl Clinic {
///     #[query]
///     fn room(cx: &ReadContext, id: u64) -> Result<Option<String>> {
///         Ok(VISITS.get(cx, &id)?.map(|visit| visit.room))
///     }
/// }
/// ```
pub type Upgrade<Old, New> = AnyUpgrade<UpgradeFunctions<Old, New>>;

/// An [`Upgrade`] between any two types.
// `F` may be unsized, so that `&Upgrade<Old, New>` coerces to `&AnyUpgrade`, and a table can list upgrades of different
// types. `version` and `has_back` are not methods of `ConvertRow`, because `const` code must be able to read them.
pub struct AnyUpgrade<F: ?Sized = dyn ConvertRow> {
    /// The state version to which the upgrade leads.
    version: u32,
    /// True if the upgrade has a function for a rollback.
    has_back: bool,
    functions: F,
}

/// The functions of an [`Upgrade`].
#[derive(Debug)]
pub struct UpgradeFunctions<Old, New> {
    forward: fn(Old) -> New,
    back: Option<fn(New) -> Old>,
}

/// The functions of an upgrade without their types. They work on the JSON of a row.
pub trait ConvertRow: Sync + RefUnwindSafe {
    /// Converts a row from the old type to the new one. `table` is for error messages.
    fn forward(&self, table: &'static str, json: &[u8]) -> Result<Vec<u8>>;

    /// Converts a row from the new type to the old one.
    fn back(&self, table: &'static str, json: &[u8]) -> Result<Vec<u8>>;

    /// Describes the old type for the check before a deployment.
    fn describe_old_type(&self) -> String;
}

impl<Old, New> Upgrade<Old, New> {
    /// Creates the upgrade to the state version `version`. The function must depend only on the row, because it runs
    /// at each read until the row is stored again. Its changes to statics are undone after each row.
    ///
    /// # Panics
    /// If `version` is less than 2. In a `const`, this is a compile-time error.
    pub const fn new(version: u32, forward: fn(Old) -> New) -> Self {
        assert!(version >= 2, "an upgrade leads to a state version from 2 on");
        Self { version, has_back: false, functions: UpgradeFunctions { forward, back: None } }
    }

    /// Adds the way back, which shows a deployment that no value is lost. A rollback runs it while commands wait.
    #[must_use]
    pub const fn back(mut self, back: fn(New) -> Old) -> Self {
        self.has_back = true;
        self.functions.back = Some(back);
        self
    }
}

impl AnyUpgrade {
    pub(crate) const fn has_back(&self) -> bool {
        self.has_back
    }
}

impl<F: ?Sized> fmt::Debug for AnyUpgrade<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Upgrade").field(&self.version).finish()
    }
}

impl<Old, New> ConvertRow for UpgradeFunctions<Old, New>
where
    Old: Serialize + DeserializeOwned,
    New: Serialize + DeserializeOwned,
{
    fn forward(&self, table: &'static str, json: &[u8]) -> Result<Vec<u8>> {
        convert(Name(table), json, self.forward)
    }

    fn back(&self, table: &'static str, json: &[u8]) -> Result<Vec<u8>> {
        convert(Name(table), json, self.back.expect("only an upgrade with a way back is undone"))
    }

    fn describe_old_type(&self) -> String {
        let is_human_readable = true;
        stored_type::describe::<Old>(is_human_readable)
    }
}

fn convert<A, B>(table: Name, json: &[u8], function: fn(A) -> B) -> Result<Vec<u8>>
where
    Json: Codec<A> + Codec<B>,
{
    let converted = function(table.decode_value::<A, Json>(json)?);
    table.encode_value::<B, Json>(&converted)
}

/// The versions that the rows of a collection can have.
#[derive(Debug, Clone, Copy)]
pub struct RowVersions {
    /// The version of the oldest rows that the module can read.
    oldest: u32,
    upgrades: &'static [&'static AnyUpgrade],
}

impl RowVersions {
    /// All rows have version 1.
    pub const PLAIN: Self = Self { oldest: 1, upgrades: &[] };

    pub(super) const fn new(oldest: u32, upgrades: &'static [&'static AnyUpgrade]) -> Self {
        assert!(oldest > 0, "versions start at 1");
        let mut previous = oldest;
        let mut at = 0;
        while at < upgrades.len() {
            assert!(upgrades[at].version > previous, "the versions of a table must increase");
            previous = upgrades[at].version;
            at += 1;
        }
        Self { oldest, upgrades }
    }

    pub(super) const fn upgrades(self) -> &'static [&'static AnyUpgrade] {
        self.upgrades
    }

    pub(super) const fn oldest(self) -> u32 {
        self.oldest
    }

    /// Returns the version in which rows are written.
    pub(crate) const fn newest(self) -> u32 {
        match self.upgrades.last() {
            Some(upgrade) => upgrade.version,
            None => self.oldest,
        }
    }

    /// Returns the upgrade that leads to `version`, if there is one.
    pub(crate) const fn upgrade_to(self, version: u32) -> Option<&'static AnyUpgrade> {
        let mut at = 0;
        while at < self.upgrades.len() {
            if self.upgrades[at].version == version {
                return Some(self.upgrades[at]);
            }
            at += 1;
        }
        None
    }

    pub(in crate::store) fn decode<V, C: Codec<V>>(self, table: Name, stored: &[u8]) -> Result<V> {
        table.decode_cow::<V, C>(self.upgraded(table, stored)?)
    }

    /// As [`Self::decode`], but saves a copy.
    #[inline(always)]
    pub(in crate::store) fn decode_owned<V, C: Codec<V>>(
        self,
        table: Name,
        stored: Vec<u8>,
    ) -> Result<V> {
        if self.newest() == 1 {
            table.decode_cow::<V, C>(stored.into())
        } else {
            self.decode::<V, C>(table, &stored)
        }
    }

    pub(in crate::store) fn encode<V, C: Codec<V>>(
        self,
        table: Name,
        value: &V,
    ) -> Result<Encoded<V>> {
        let mut encoded = C::__encode_stored(value).map_err(|error| table.unstorable(error))?;
        encoded.bytes = with_version(self.newest(), encoded.bytes);
        Ok(encoded)
    }

    /// Returns a stored row as JSON of the newest version.
    pub(in crate::store) fn upgraded(self, table: Name, stored: &[u8]) -> Result<Cow<'_, [u8]>> {
        // If all rows have version 1, do not look for a version. The codec may not be JSON then, and a value may begin
        // with `v`.
        if self.newest() == 1 {
            return Ok(stored.into());
        }
        let VersionedRow { version, json } = self.split(table, stored)?;
        let mut json = Cow::from(json);
        for upgrade in self.upgrades.iter().filter(|upgrade| upgrade.version > version) {
            json = isolated(|| upgrade.functions.forward(table.0, &json))?.into();
            // Fail now if the upgraded row is too large, because it will be stored in the background later.
            check_value(&with_version(upgrade.version, json.to_vec()))?;
        }
        Ok(json)
    }

    /// Returns true if undoing upgrades leads back to the state version `target`: the table still reads that version,
    /// has upgrades after it, and each of those has a way back.
    pub(crate) fn goes_back_to(self, target: u32) -> bool {
        let mut later = self.upgrades.iter().filter(|upgrade| upgrade.version > target);
        self.oldest <= target && self.newest() > target && later.all(|upgrade| upgrade.has_back)
    }

    /// Undoes the upgrades of a row that came after the state version `target`, and returns its stored form. Returns
    /// `None` if the row has had no such upgrade.
    ///
    /// For example, a table has the versions 1, 2 and 5, and `target` is 3. A row of version 5 has that upgrade undone,
    /// and is stored as version 2.
    pub(super) fn undone(self, table: Name, stored: &[u8], target: u32) -> Result<Option<Vec<u8>>> {
        let VersionedRow { version, json } = self.split(table, stored)?;
        if version <= target {
            return Ok(None);
        }
        let mut json = json.to_vec();
        for upgrade in self.upgrades.iter().rev() {
            if target < upgrade.version && upgrade.version <= version {
                json = isolated(|| upgrade.functions.back(table.0, &json))?;
            }
        }
        Ok(Some(with_version(self.newest_at(target), json)))
    }

    /// Returns the version in which the table wrote its rows at this state version.
    fn newest_at(self, state_version: u32) -> u32 {
        let last = self.upgrades.iter().rfind(|upgrade| upgrade.version <= state_version);
        last.map_or(self.oldest, |upgrade| upgrade.version)
    }

    /// Describes the versions for the check before a deployment, as JSON fields that the caller appends to an object:
    /// `,"version":2,"upgrades":[..]`. Returns an empty string if all rows have version 1.
    pub(in crate::store) fn describe(self) -> String {
        if self.newest() == 1 {
            return String::new();
        }
        let describe = |AnyUpgrade { version, functions, .. }: &AnyUpgrade| {
            format!(r#"{{"version":{version},"old":{}}}"#, functions.describe_old_type())
        };
        let upgrades: Vec<_> = self.upgrades.iter().copied().map(describe).collect();
        format!(r#","version":{},"upgrades":[{}]"#, self.newest(), upgrades.join(","))
    }

    /// As [`split_version`], but fails for a version that the table does not know.
    fn split(self, table: Name, stored: &[u8]) -> Result<VersionedRow<'_>> {
        let VersionedRow { version, json } = split_version(stored);
        if version != self.oldest && self.upgrade_to(version).is_none() {
            let text = format!("a row has version {version}, which the table does not read");
            return Err(Error::malformed_state(table.0, &Malformed::new(text)));
        }
        Ok(VersionedRow { version, json })
    }
}
