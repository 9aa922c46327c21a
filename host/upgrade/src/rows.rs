//! Lets the modules read the rows of a collection, and finds the values that would be lost or changed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::state::Fault;
use serde_json::{Value, json};

use crate::Pair;
use crate::change::{Cause, Finding};
use crate::description::{Collection, Type};
use crate::entries::{self, Entry};
use crate::values::{ValueComparison, is_empty};

/// Number of changed places after which the search ends.
const PLACES_MAX: usize = 20;

pub(crate) struct RowComparison<'a> {
    pair: &'a Pair<'a>,
    /// `None` unless the active module describes the same kind of collection.
    old: Option<&'a Collection>,
    new: &'a Collection,
    values: ValueComparison<'a>,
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
        Self { pair, old, new, values, found: BTreeMap::new() }
    }

    /// Returns the findings, and false if rows were left out.
    pub(crate) fn run(mut self) -> Result<(Vec<Finding>, bool), Fault> {
        let upgrade = self.pair.upgrade;
        let prefix = self.old.unwrap_or(self.new).rows_prefix();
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
        let Pair { upgrade, old, new, .. } = self.pair;
        let stored = || rows.iter().map(|(_, value)| &**value);
        let Some(is) = new.rewrite(self.new, stored())? else { return Ok(false) };
        let was = self.old.map(|it| old.rewrite(it, stored())).transpose()?.flatten();
        let mut differing = Vec::new();
        for (at, ((key, stored), is)) in rows.iter().zip(&is).enumerate() {
            let was = was.as_ref().filter(|_| !(upgrade.is_written)(key));
            let was = was.and_then(|was| was[at].as_deref()).unwrap_or(stored);
            match is {
                Some(is) if is == was => {}
                Some(is) if self.new.codec == "json" => differing.push((key, was, &is[..])),
                _ => self.add(Cause::Bytes.at(&self.new.name), key)?,
            }
        }
        let old_collection = self.old.filter(|_| !differing.is_empty());
        let written = || differing.iter().map(|(.., is)| *is);
        let back = old_collection.map(|it| old.rewrite(it, written())).transpose()?.flatten();
        for (at, (key, was, is)) in differing.iter().enumerate() {
            let parse = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).ok();
            let back = back.as_ref().and_then(|back| parse(back[at].as_ref()?)).unwrap_or_default();
            let found = match parse(was).zip(parse(is)) {
                Some((was, is)) => self.values.compare([&was, &is, &back], &self.new.name),
                None => vec![Cause::Bytes.at(&self.new.name)],
            };
            found.into_iter().try_for_each(|finding| self.add(finding, key))?;
        }
        Ok(true)
    }

    /// Finds the fields that a module without a description ignores: it accepts the row with nonsense in them.
    fn probe(
        &mut self,
        (key, value): &Entry,
        unprobed: &mut BTreeSet<String>,
    ) -> Result<(), Fault> {
        let Ok(row) = serde_json::from_slice::<Value>(value) else { return Ok(()) };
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
        let (version, collection) = match self.old {
            Some(old) if !self.pair.new.is_described => (self.pair.old, old),
            _ => (self.pair.new, self.new),
        };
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
