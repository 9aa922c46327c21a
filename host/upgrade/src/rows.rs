//! Lets the modules read the rows of a collection, and finds the values that would be lost or changed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::state::{Fault, Value as StoredValue};
use serde_json::{Value, json};

use crate::Pair;
use crate::change::{Cause, Finding};
use crate::description::{Collection, Type};
use crate::entries::{self, Entry};
use crate::values::{ValueComparison, is_empty};
use crate::version::Version;

/// Number of changed places after which the search ends.
const PLACES_MAX: usize = 20;

pub(crate) struct RowComparison<'a> {
    pair: &'a Pair<'a>,
    /// `None` unless the active module describes the same kind of collection.
    old: Option<&'a Collection>,
    new: &'a Collection,
    values: ValueComparison<'a>,
    /// The rows may come from the TypeScript library of 0.1.2, and the new type tells `undefined` from `null`.
    may_have_undefined: bool,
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
        let values = ValueComparison::new(&new.name, &old.unwrap_or(new).value, &new.value);
        let may_have_undefined = !pair.old.is_described
            && pair.new.description.language == "typescript"
            && values.has_optional_fields();
        Self { pair, old, new, values, may_have_undefined, found: BTreeMap::new() }
    }

    /// Returns the findings, and false if rows were left out.
    pub(crate) fn run(mut self) -> Result<(Vec<Finding>, bool), Fault> {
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
        let (mut rows, mut is_finished) = (entries::batch(upgrade.after, &prefix, &[])?, true);
        while !rows.is_empty() {
            if self.pair.new.is_described {
                is_finished &= self.compare(&rows)?;
            } else if unprobed.is_empty() {
                break;
            } else {
                rows.iter().try_for_each(|row| self.probe(row, &mut unprobed))?;
            }
            rows = entries::batch(upgrade.after, &prefix, &rows)?;
            if !rows.is_empty() && (self.found.len() >= PLACES_MAX || !(upgrade.has_time)()) {
                is_finished = false;
                break;
            }
        }
        Ok((self.found.into_values().collect(), is_finished))
    }

    /// Compares what both modules would write for these rows. Returns false if the new module fails.
    fn compare(&mut self, rows: &[Entry]) -> Result<bool, Fault> {
        let Pair { upgrade, old, new, migrates_up, .. } = self.pair;
        let stored = || rows.iter().map(|(_, value)| &**value);
        let Some(is) = new.rewrite(self.new, stored())? else { return Ok(false) };
        let earlier: Vec<_> = rows.iter().map(|row| self.earlier(row)).collect::<Result<_, _>>()?;
        let earlier = || earlier.iter().map(|value| &**value);
        let was = self.old.map(|it| old.rewrite(it, earlier())).transpose()?.flatten();
        let mut differing = Vec::new();
        for (at, (((key, stored), earlier), is)) in rows.iter().zip(earlier()).zip(&is).enumerate()
        {
            let mut was = was.as_ref().and_then(|was| was[at].as_deref()).unwrap_or(earlier);
            if earlier != &**stored {
                // The way back is expected to drop what the later version has added.
                if let Some((was, stored)) = parse(was).zip(parse(stored)).filter(|_| *migrates_up)
                {
                    let is_dropped = |finding: &Finding| self.pair.is_dropped(finding);
                    let found = self.values.forgotten(&was, &stored, &self.new.name, &is_dropped);
                    found.into_iter().try_for_each(|finding| self.add(finding, key))?;
                }
                was = stored;
            }
            if self.may_have_undefined && !(upgrade.is_written)(key) {
                let found = parse(stored).map(|it| self.values.undefined(&it, &self.new.name));
                found.into_iter().flatten().try_for_each(|finding| self.add(finding, key))?;
            }
            match is {
                Some(is) if is == was => {}
                Some(is) if self.new.codec == "json" => differing.push((key, stored, was, &is[..])),
                _ => self.add(Cause::Bytes.at(&self.new.name), key)?,
            }
        }
        let old_collection = self.old.filter(|_| !differing.is_empty());
        let written = || differing.iter().map(|(.., is)| *is);
        let back = old_collection.map(|it| old.rewrite(it, written())).transpose()?.flatten();
        for (at, (key, stored, was, is)) in differing.iter().enumerate() {
            let back = back.as_ref().and_then(|back| parse(back[at].as_ref()?)).unwrap_or_default();
            let found = match parse(was).zip(parse(is)) {
                Some((was, is)) => {
                    let mut found = self.values.compare([&was, &is, &back], &self.new.name);
                    let has_old_type = old.is_described && self.old.is_some();
                    if let Some(stored) =
                        parse(stored).filter(|_| has_old_type && !self.pair.is_rollback)
                    {
                        found.extend(self.values.leftovers([&stored, &was, &is], &self.new.name));
                    }
                    found
                }
                None => vec![Cause::Bytes.at(&self.new.name)],
            };
            found.into_iter().try_for_each(|finding| self.add(finding, key))?;
        }
        Ok(true)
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
                let entry = (key.clone(), spoiled.to_string().as_bytes().into());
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
                let escaped = name.replace('~', "~0").replace('/', "~1");
                parts.push((
                    field,
                    self.values.inside(&place, name),
                    format!("{pointer}/{escaped}"),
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

fn parse(bytes: &[u8]) -> Option<Value> {
    serde_json::from_slice(bytes).ok()
}

fn takes_anything(of: &Type) -> bool {
    match of {
        Type::Optional(inner) => takes_anything(inner),
        Type::Union(variants) => variants.iter().any(takes_anything),
        other => other.is("any"),
    }
}
