//! Lets the modules read the rows of a collection, and finds the values that would be lost or changed.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::state::{Fault, Value as StoredValue};
use serde_json::{Value, json};

use crate::Pair;
use crate::change::{Cause, Finding};
use crate::description::{Collection, Type};
use crate::entries::{self, Entry};
use crate::json::{member_pointer, parse, to_row, version_of};
use crate::moved_values::MovedValues;
use crate::omitted_fields::OmittedFields;
use crate::unused_fields::{FieldUse, UnusedFields, UpgradedRow};
use crate::values::{ValueComparison, is_empty};
use crate::version::Version;

/// Number of changed places after which the search ends.
const PLACES_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct RowFindings {
    pub(crate) found: Vec<Finding>,
    /// False if rows were left out.
    pub(crate) is_finished: bool,
    /// Places of fields that rows leave out, and whose default is not known.
    pub(crate) unknown_defaults: Vec<String>,
}

/// The key of a row, its stored value, and this value as the active and the new module would write it.
type ComparedRow<'r> = (&'r Vec<u8>, &'r StoredValue, &'r [u8], &'r [u8]);

pub(crate) struct RowComparison<'a> {
    pair: &'a Pair<'a>,
    /// `None` unless the active module describes the same kind of collection.
    old: Option<&'a Collection>,
    new: &'a Collection,
    values: ValueComparison<'a>,
    /// The rows may come from the TypeScript library of 0.1.2, and the new type tells `undefined` from `null`.
    may_have_undefined: bool,
    omitted: Option<OmittedFields<'a>>,
    unused: UnusedFields<'a>,
    /// Is collected when the first field seems to be forgotten.
    moved: Option<MovedValues>,
    found: BTreeMap<String, Finding>,
}

impl<'a> RowComparison<'a> {
    pub(crate) fn new(
        pair: &'a Pair<'a>,
        old: Option<&'a Collection>,
        new: &'a Collection,
    ) -> Self {
        let is_alike = |old: &&Collection| old.kind == new.kind && old.codec == new.codec;
        let old = old.filter(|old| !pair.new.is_described || is_alike(old));
        let values = ValueComparison::new(&new.name, old.unwrap_or(new).type_for(new), &new.value);
        let may_have_undefined = !pair.old.is_described
            && pair.new.description.language == "typescript"
            && values.has_optional_fields();
        let omitted = old.map(|old| OmittedFields::new((pair.old, old), (pair.new, new)));
        let unused = UnusedFields::new((pair.new, new), new.type_for(old.unwrap_or(new)));
        Self {
            pair,
            old,
            new,
            values,
            may_have_undefined,
            omitted,
            unused,
            moved: None,
            found: BTreeMap::new(),
        }
    }

    pub(crate) fn run(mut self) -> Result<RowFindings, Fault> {
        let upgrade = self.pair.upgrade;
        let prefix = self.described().1.rows_prefix();
        let mut unprobed = BTreeSet::new();
        if let Some(old) = self.old.filter(|_| !self.pair.new.is_described) {
            old.value.walk(&old.name, &mut |place, part| {
                if let Type::Fields(fields) = part {
                    let typed = fields.iter().filter(|(_, inner)| !takes_anything(inner));
                    let names = typed.flat_map(|(names, _)| names);
                    unprobed.extend(names.map(|name| format!("{place}.{name}")));
                }
            });
        }
        let source = upgrade.changed.unwrap_or(upgrade.after);
        let mut rows = entries::batch(source, &prefix, &[])?;
        while !rows.is_empty() {
            if self.pair.new.is_described {
                self.compare(&rows)?;
            } else if unprobed.is_empty() {
                rows.clear();
                break;
            } else {
                rows.iter().try_for_each(|row| self.probe(row, &mut unprobed))?;
            }
            let goes_on = (upgrade.goes_on)(rows.len());
            rows = entries::batch(source, &prefix, &rows)?;
            if !goes_on || self.found.len() >= PLACES_MAX {
                break;
            }
        }
        Ok(RowFindings {
            is_finished: rows.is_empty() && self.found.len() < PLACES_MAX,
            found: self.found.into_values().collect(),
            unknown_defaults: self.omitted.map(|omitted| omitted.unknown).unwrap_or_default(),
        })
    }

    /// Compares what both modules would write for these rows.
    fn compare(&mut self, rows: &[Entry]) -> Result<(), Fault> {
        let Pair { upgrade, old, new, migrates_up, .. } = self.pair;
        let stored = || rows.iter().map(|(_, value)| &**value);
        let Some(is) = new.rewrite(self.new, stored())? else {
            return self.add(Cause::Uncompared.at(&self.new.name), &rows[0].0);
        };
        let earlier: Vec<_> = rows.iter().map(|row| self.earlier(row)).collect::<Result<_, _>>()?;
        let earlier = || earlier.iter().map(|value| &**value);
        let was = self.old.map(|it| old.rewrite(it, earlier())).transpose()?.flatten();
        let mut differing = Vec::new();
        let mut upgraded = Vec::new();
        let mut behind = Vec::new();
        for (at, (((key, stored), earlier), is)) in rows.iter().zip(earlier()).zip(&is).enumerate()
        {
            let mut was = was.as_ref().and_then(|was| was[at].as_deref()).unwrap_or(earlier);
            if earlier != &**stored {
                // The way back is expected to drop what the later version has added.
                if *migrates_up {
                    self.compare_migrated(key, was, stored)?;
                }
                was = stored;
            }
            if self.may_have_undefined && !(upgrade.is_written)(key) {
                let found = parse(stored).map(|it| self.values.undefined(&it, &self.new.name));
                found.into_iter().flatten().try_for_each(|finding| self.add(finding, key))?;
            }
            let is_json = self.new.codec == "json";
            let Some(is) = is.as_deref().filter(|is| is_json || *is == was) else {
                self.add(Cause::Bytes.at(&self.new.name), key)?;
                continue;
            };
            match version_of(is).cmp(&version_of(was)) {
                Ordering::Greater => {
                    if earlier == &**stored {
                        self.compare_omitted(key, was)?;
                    }
                    upgraded.push((key, stored, was, is));
                }
                // A rollback meets a row that the withdrawn upgrade has never converted.
                Ordering::Less if is == &**stored => {}
                Ordering::Less => behind.push((key, stored, was, is)),
                Ordering::Equal => {
                    if earlier == &**stored {
                        self.compare_omitted(key, was)?;
                    }
                    if is != was {
                        differing.push((key, stored, was, is));
                    }
                }
            }
        }
        self.compare_upgraded(&upgraded)?;
        self.compare_old_type(&upgraded)?;
        self.compare_behind(&behind)?;
        self.compare_differing(&differing)
    }

    /// Finds the values that a migration has carried neither into the row nor into another collection.
    fn compare_migrated(&mut self, key: &[u8], was: &[u8], stored: &[u8]) -> Result<(), Fault> {
        let version = self.new.version();
        if version_of(stored) < version_of(was) && version_of(stored) < version {
            self.add(Cause::LateUpgrade(version).at(&self.new.name), key)?;
        }
        let Some((was, stored)) = parse(was).zip(parse(stored)) else { return Ok(()) };
        loop {
            let is_excused = |place: &str, value: &Value| {
                self.pair.is_dropped(&Cause::Forgotten.at(place))
                    || self.moved.as_ref().is_some_and(|moved| moved.claim(value))
            };
            let found = self.values.forgotten(&was, &stored, &self.new.name, &is_excused);
            if found.is_empty() || self.moved.is_some() {
                return found.into_iter().try_for_each(|finding| self.add(finding, key));
            }
            self.moved = Some(MovedValues::collect(self.pair, self.new)?);
        }
    }

    fn compare_omitted(&mut self, key: &[u8], was: &[u8]) -> Result<(), Fault> {
        let Some(omitted) = &mut self.omitted else { return Ok(()) };
        let found = omitted.compare(&self.values, was)?;
        found.into_iter().try_for_each(|finding| self.add(finding, key))
    }

    /// Finds the values that the new module's upgrades lose, or read in another way than the active module.
    fn compare_upgraded(&mut self, rows: &[ComparedRow<'_>]) -> Result<(), Fault> {
        let name = &self.new.name;
        // The upgrade must get the same row, whether or not the active module has stored it again.
        let rewritten: Vec<_> =
            rows.iter().filter(|(_, stored, was, _)| &stored[..] != *was).collect();
        if !rewritten.is_empty() {
            let expected =
                self.pair.new.rewrite(self.new, rewritten.iter().map(|(.., was, _)| *was))?;
            for (at, (key, .., is)) in rewritten.into_iter().enumerate() {
                let expected = expected.as_ref().and_then(|expected| expected[at].as_deref());
                self.compare_values(key, expected, Some(is))?;
            }
        }
        for (key, _, stored_was, stored_is) in rows {
            let Some((was, is)) = parse(stored_was).zip(parse(stored_is)) else { continue };
            let row =
                UpgradedRow { old_version: version_of(stored_was), was: &was, is: &is, stored_is };
            let ignored = self.unused.find(&self.values, &row)?;
            let is_excused = |place: &str, _: &Value| {
                self.pair.is_dropped(&Cause::Forgotten.at(place))
                    || self.unused.uses.get(place).is_some_and(|used| *used != FieldUse::Unknown)
            };
            let mut found = self.values.forgotten(&was, &is, name, &is_excused);
            found.extend(ignored.iter().map(|place| Cause::Forgotten.at(place)));
            found.into_iter().try_for_each(|finding| self.add(finding, key))?;
        }
        Ok(())
    }

    /// Finds the values that the declared old type of an upgrade reads as other ones.
    fn compare_old_type(&mut self, rows: &[ComparedRow<'_>]) -> Result<(), Fault> {
        let is_same_type = |old: &Collection| old.value.is_known_to_equal(self.new.type_for(old));
        if rows.is_empty() || self.old.is_some_and(is_same_type) {
            return Ok(());
        }
        let written = rows.iter().map(|(.., was, _)| *was);
        let read = self.pair.new.rewrite_in_own_version(self.new, written)?.unwrap_or_default();
        let mut differing = Vec::new();
        for (&(key, stored, was, _), is) in rows.iter().zip(&read) {
            differing
                .extend(is.as_deref().filter(|is| *is != was).map(|is| (key, stored, was, is)));
        }
        self.compare_differing(&differing)
    }

    /// Compares rows that the new module reads in an earlier version. The active one must upgrade them to its own rows.
    fn compare_behind(&mut self, rows: &[ComparedRow<'_>]) -> Result<(), Fault> {
        let Some(old) = self.old.filter(|_| !rows.is_empty()) else { return Ok(()) };
        let upgraded = self.pair.old.rewrite(old, rows.iter().map(|(.., is)| *is))?;
        for (at, (key, _, was, _)) in rows.iter().enumerate() {
            let is = upgraded.as_ref().and_then(|upgraded| upgraded[at].as_deref());
            self.compare_values(key, Some(was), is)?;
        }
        Ok(())
    }

    /// Compares two forms of a row with the same version. `None` is a row that a module cannot read.
    fn compare_values(
        &mut self,
        key: &[u8],
        was: Option<&[u8]>,
        is: Option<&[u8]>,
    ) -> Result<(), Fault> {
        let found = match was.and_then(parse).zip(is.and_then(parse)) {
            Some((was, is)) => self.values.compare([&was, &is, &Value::Null], &self.new.name),
            None => vec![Cause::Bytes.at(&self.new.name)],
        };
        found.into_iter().try_for_each(|finding| self.add(finding, key))
    }

    /// Finds the values that the new module reads as other ones.
    fn compare_differing(&mut self, differing: &[ComparedRow<'_>]) -> Result<(), Fault> {
        let old = self.pair.old;
        let old_collection = self.old.filter(|_| !differing.is_empty());
        let written = || differing.iter().map(|(.., is)| *is);
        let back = old_collection.map(|it| old.rewrite(it, written())).transpose()?.flatten();
        for (at, (key, stored, was, is)) in differing.iter().enumerate() {
            let back = back.as_ref().and_then(|back| parse(back[at].as_ref()?)).unwrap_or_default();
            let is_current = version_of(stored) == version_of(was);
            let found = match parse(was).zip(parse(is)) {
                Some((was, is)) => {
                    let mut found = self.values.compare([&was, &is, &back], &self.new.name);
                    let has_old_type = old.is_described && self.old.is_some();
                    if let Some(stored) = parse(stored)
                        .filter(|_| has_old_type && is_current && !self.pair.is_rollback)
                    {
                        found.extend(self.values.leftovers([&stored, &was, &is], &self.new.name));
                    }
                    found
                }
                None => vec![Cause::Bytes.at(&self.new.name)],
            };
            found.into_iter().try_for_each(|finding| self.add(finding, key))?;
        }
        Ok(())
    }

    /// Returns the value of a row before the migration. A new row has no other than its own.
    fn earlier(&self, (key, value): &Entry) -> Result<StoredValue, Fault> {
        let upgrade = self.pair.upgrade;
        if !(upgrade.is_written)(key) {
            return Ok(value.clone());
        }
        let prefix = self.old.filter(|old| old.name != self.new.name).map(Collection::rows_prefix);
        let prefix = prefix.unwrap_or_else(|| self.new.rows_prefix());
        let key = [&prefix, &key[self.new.rows_prefix().len()..]].concat();
        Ok(upgrade.before.get(&key)?.unwrap_or_else(|| value.clone()))
    }

    /// Returns a version that describes the collection, if possible the new one.
    fn described(&self) -> (&'a Version<'a>, &'a Collection) {
        match self.old {
            Some(old) if !self.pair.new.is_described => (self.pair.old, old),
            _ => (self.pair.new, self.new),
        }
    }

    /// Finds the fields that a module without a description ignores: it accepts the row with nonsense in them.
    fn probe(
        &mut self,
        (key, value): &Entry,
        unprobed: &mut BTreeSet<String>,
    ) -> Result<(), Fault> {
        let Some(row) = parse(value) else { return Ok(()) };
        let mut parts = vec![(&row, self.new.name.clone(), String::new())];
        while let Some((part, place, pointer)) = parts.pop() {
            if !is_empty(part) && unprobed.remove(&place) {
                let mut spoiled = row.clone();
                if let Some(field) = spoiled.pointer_mut(&pointer) {
                    // No type of the field can read this.
                    *field = if part.is_array() || part.is_object() {
                        json!(0.5)
                    } else {
                        json!([[0.5]])
                    };
                }
                let entry = (key.clone(), to_row(version_of(value), &spoiled).into());
                if self.pair.new.check_entry(entry)?.is_some_and(|check| check.values > 0) {
                    self.add(Cause::Field.at(&place), key)?;
                    let inside = format!("{place}.");
                    unprobed.retain(|other| !other.starts_with(&inside));
                }
            }
            for (at, item) in part.as_array().into_iter().flatten().enumerate() {
                parts.push((item, place.clone(), format!("{pointer}/{at}")));
            }
            for (name, field) in part.as_object().into_iter().flatten() {
                parts.push((
                    field,
                    self.values.inside(&place, name),
                    member_pointer(&pointer, name),
                ));
            }
        }
        Ok(())
    }

    /// Keeps the first finding of each place, with the key of its row.
    fn add(&mut self, finding: Finding, key: &[u8]) -> Result<(), Fault> {
        let is_known = self.found.contains_key(&finding.place);
        if is_known || self.found.len() >= PLACES_MAX || self.pair.is_dropped(&finding) {
            return Ok(());
        }
        let (version, collection) = self.described();
        let shown = version.show_key(collection, &key[collection.rows_prefix().len()..])?;
        let row = shown.map(|shown| shown.text);
        self.found.insert(finding.place.clone(), Finding { row, ..finding });
        Ok(())
    }
}

fn takes_anything(of: &Type) -> bool {
    match of {
        Type::Optional(inner) => takes_anything(inner),
        Type::Union(variants) => variants.iter().any(takes_anything),
        other => other.is("any"),
    }
}
