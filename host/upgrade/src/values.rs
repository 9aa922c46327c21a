//! Finds the values of one row that are not in their place any more, by comparing JSON.
//!
//! For example, a row of `cards` has the field `remark`, whose *path* is `cards.remark`. Three methods of
//! [`ValueComparison`] each look for one problem with such a field:
//!
//! - `changes`: another form of the row lacks `remark`, or has a different value there.
//! - `leftovers`: the old module ignores a `remark` that is still stored, and the new one would read it again.
//! - `undefined`: `remark` is stored as null, but may have meant `undefined`.
//!
//! Indexing a JSON value, as in `old[name]`, yields null for a missing field or item.

use std::collections::{BTreeMap, BTreeSet};

use quorate_schema::{Field, Type};
use serde_json::{Map, Number, Value};

use crate::change::{Cause, DataPath, Finding};
use crate::json::is_empty;

/// Compares the values of one collection. Knows what the old and the new type have at each path.
#[derive(Default)]
pub(crate) struct ValueComparison {
    /// The name with which each path begins.
    pub(crate) collection: String,
    /// Paths at which either type has a map. In JSON, a map looks like a struct, but its keys are data.
    maps: BTreeSet<DataPath>,
    /// Paths at which the old type has a struct.
    structs: BTreeSet<DataPath>,
    /// Paths at which the old type has an enum.
    enums: BTreeSet<DataPath>,
    /// All paths of each type, including the aliases of fields.
    old_paths: BTreeSet<DataPath>,
    new_paths: BTreeSet<DataPath>,
    /// Paths that are optional in the new type.
    optional: BTreeSet<DataPath>,
    /// The names that the new type has for a field or variant with aliases, by each of its paths.
    aliases: BTreeMap<DataPath, Vec<String>>,
}

/// A value that differs between two forms of a row. `None` stands for a missing field.
pub(crate) struct Change<'v> {
    pub(crate) path: DataPath,
    pub(crate) old: Option<&'v Value>,
    pub(crate) new: Option<&'v Value>,
}

impl ValueComparison {
    pub(crate) fn new(collection: &str, old: &Type, new: &Type) -> Self {
        let mut this = Self { collection: collection.to_owned(), ..Self::default() };
        let mut old_members = BTreeMap::<DataPath, Vec<&Field>>::new();
        old.walk(collection, &mut |path, part| {
            this.old_paths.insert(path.to_owned());
            match part {
                Type::Map(..) => this.maps.insert(path.to_owned()),
                Type::Object(_) => this.structs.insert(path.to_owned()),
                Type::Enum(_) => this.enums.insert(path.to_owned()),
                _ => false,
            };
            if let Type::Object(members) | Type::Enum(members) = part {
                old_members.entry(path.to_owned()).or_default().extend(members);
            }
        });
        new.walk(collection, &mut |path, part| {
            this.new_paths.insert(path.to_owned());
            match part {
                Type::Map(..) => this.maps.insert(path.to_owned()),
                Type::Optional(_) => this.optional.insert(path.to_owned()),
                _ => false,
            };
            if let Type::Object(members) | Type::Enum(members) = part {
                let old = old_members.get(path).map(Vec::as_slice).unwrap_or_default();
                members.iter().for_each(|member| this.add_aliases(path, member, old));
            }
        });
        this
    }

    /// An alias renames a member only if it stands for one member of the old type. Otherwise it may merge two values.
    fn add_aliases(&mut self, path: &str, member: &Field, old_members: &[&Field]) {
        let sources = old_members.iter().filter(|old| old.shares_name_with(member));
        let sources: BTreeSet<_> = sources.map(|old| &old.name).collect();
        if !member.aliases.is_empty() && sources.len() == 1 {
            for name in member.names() {
                let names = member.names().map(str::to_owned).collect();
                self.aliases.insert(format!("{path}.{name}"), names);
            }
        }
    }

    /// Returns the path of the member `name` of the JSON object at `path`.
    pub(crate) fn member_path(&self, path: &str, name: &str) -> DataPath {
        if self.maps.contains(path) { format!("{path}.*") } else { format!("{path}.{name}") }
    }

    pub(crate) fn is_in_both_types(&self, path: &str) -> bool {
        self.old_paths.contains(path) && self.new_paths.contains(path)
    }

    fn is_alias(&self, member_path: &str, name: &str) -> bool {
        self.aliases.get(member_path).is_some_and(|names| names.iter().any(|own| own == name))
    }

    /// Returns the values of `old` that `new` lacks or has changed. A new field of a struct changes nothing.
    ///
    /// A row that no function has converted has an `echo`: `new` as the old module reads it, or null if it cannot. For
    /// example, `old` has `"size":10`, and `new` lacks this field. If the echo has `"size":10` again, then 10 is the
    /// field's default, and nothing is lost.
    pub(crate) fn changes<'v>(
        &self,
        old: &'v Value,
        new: &'v Value,
        echo: Option<&Value>,
        path: &str,
    ) -> Vec<Change<'v>> {
        match (old, new) {
            (Value::Object(old), Value::Object(new))
                if echo.is_some() || !self.is_replaced(old, new, path) =>
            {
                self.changed_fields(old, new, echo, path)
            }
            (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
                let mut found = Vec::new();
                for (index, (old, new)) in old.iter().zip(new).enumerate() {
                    found.extend(self.changes(old, new, echo.map(|echo| &echo[index]), path));
                }
                found
            }
            _ if old == new => Vec::new(),
            (Value::Number(old), Value::Number(new)) if is_same_number(old, new) => Vec::new(),
            (Value::String(old), Value::String(new))
                if self.is_alias(&format!("{path}.{old}"), new) =>
            {
                Vec::new()
            }
            _ => vec![Change { path: path.to_owned(), old: Some(old), new: Some(new) }],
        }
    }

    /// Returns true if a map has other keys, or an enum another variant. Like a list of another length, it has then
    /// changed as a whole.
    fn is_replaced(&self, old: &Map<String, Value>, new: &Map<String, Value>, path: &str) -> bool {
        (self.maps.contains(path) || self.enums.contains(path))
            && (old.len() != new.len() || old.keys().any(|name| !new.contains_key(name)))
    }

    fn changed_fields<'v>(
        &self,
        old: &'v Map<String, Value>,
        new: &'v Map<String, Value>,
        echo: Option<&Value>,
        path: &str,
    ) -> Vec<Change<'v>> {
        let mut added: Vec<_> = new.iter().filter(|(name, _)| !old.contains_key(*name)).collect();
        let mut found = Vec::new();
        for (name, value) in old.iter().filter(|(name, value)| new.get(*name) != Some(*value)) {
            let field_path = self.member_path(path, name);
            let is_renamed = |(new_name, new_value): &(&String, &Value)| {
                // Serde does not show the aliases inside some types.
                let may_be_hidden_alias = echo.is_some()
                    && *new_value == value
                    && !self.new_paths.contains(&self.member_path(path, new_name));
                may_be_hidden_alias || self.is_alias(&field_path, new_name)
            };
            let counterpart = new.get(name).or_else(|| {
                let position = added.iter().position(is_renamed)?;
                Some(added.remove(position).1)
            });
            let is_default = |echo: &Value| match echo {
                Value::Object(fields) => fields.get(name) == Some(value),
                _ => value.is_null(),
            };
            if let Some(counterpart) = counterpart {
                let echo = echo.map(|echo| &echo[name]);
                found.extend(self.changes(value, counterpart, echo, &field_path));
            } else if !echo.is_some_and(is_default) {
                found.push(Change { path: field_path, old: Some(value), new: None });
            }
        }
        // An optional field that was missing has changed too if it gets a value.
        for (name, value) in added {
            let field_path = self.member_path(path, name);
            let is_seen_by_old_type = match echo {
                Some(echo) => !echo[name].is_null(),
                None => !self.structs.contains(path) || self.old_paths.contains(&field_path),
            };
            if is_seen_by_old_type {
                found.push(Change { path: field_path, old: None, new: Some(value) });
            }
        }
        found
    }

    /// Returns the fields that an earlier module has left in `stored`: the old type ignores them, and the new type
    /// reads them again. `old` and `new` are what the two modules write after they have read `stored`.
    pub(crate) fn leftovers(
        &self,
        stored: &Value,
        old: &Value,
        new: &Value,
        path: &str,
    ) -> Vec<Finding> {
        let mut found = Vec::new();
        for (index, item) in stored.as_array().into_iter().flatten().enumerate() {
            found.extend(self.leftovers(item, &old[index], &new[index], path));
        }
        for (name, field) in stored.as_object().into_iter().flatten() {
            let field_path = self.member_path(path, name);
            // The old module has kept this field, so only something inside it can be a leftover.
            if !old[name].is_null() {
                found.extend(self.leftovers(field, &old[name], &new[name], &field_path));
                continue;
            }
            let comes_back = !is_empty(field) && !is_empty(&new[name]);
            if comes_back && !self.old_paths.contains(&field_path) {
                found.push(Cause::Leftover.at(&field_path));
            }
        }
        found
    }

    /// Returns the optional fields of the new type in which `stored` has null. The TypeScript library of 0.1.2 stored
    /// `undefined` as null, so such a value may now be misread.
    pub(crate) fn undefined(&self, stored: &Value, path: &str) -> Vec<Finding> {
        let mut found = Vec::new();
        for item in stored.as_array().into_iter().flatten() {
            found.extend(self.undefined(item, path));
        }
        for (name, field) in stored.as_object().into_iter().flatten() {
            let field_path = self.member_path(path, name);
            if field.is_null() && self.optional.contains(&field_path) {
                found.push(Cause::Undefined.at(&field_path));
            }
            found.extend(self.undefined(field, &field_path));
        }
        found
    }
}

/// `1` equals `1.0`, but a float does not equal an integer that it has rounded.
fn is_same_number(one: &Number, other: &Number) -> bool {
    match (one.as_i128(), other.as_i128()) {
        (Some(one), Some(other)) => one == other,
        (None, None) => one == other,
        (Some(integer), None) | (None, Some(integer)) => {
            // An integer fits if it survives the conversion to a float and back.
            let fits_a_float = integer as f64 as i128 == integer;
            fits_a_float && one.as_f64() == other.as_f64()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Compares two rows of `users` that have these fields.
    fn changed_paths(fields: [Value; 2], rows: [Value; 2], echo: Option<&Value>) -> Vec<DataPath> {
        let [old_type, new_type]: [Type; 2] =
            fields.map(|fields| serde_json::from_value(json!({ "fields": fields })).unwrap());
        let values = ValueComparison::new("users", &old_type, &new_type);
        let changes = values.changes(&rows[0], &rows[1], echo, "users");
        changes.into_iter().map(|change| change.path).collect()
    }

    #[test]
    fn removed_empty_value_is_kept_only_if_it_is_the_default() {
        let fields = json!([[["limit"], { "optional": "u32" }], [["roles"], { "list": "string" }]]);
        let row = json!({ "limit": null, "roles": [] });
        let removed = |echo: &Value| {
            changed_paths([fields.clone(), json!([])], [row.clone(), json!({})], Some(echo))
        };
        assert_eq!(removed(&row), [""; 0]);
        let defaults = json!({ "limit": 10, "roles": ["read"] });
        assert_eq!(removed(&defaults), ["users.limit", "users.roles"]);
    }

    #[test]
    fn conversion_may_fill_only_a_new_field() {
        let old = json!([[["nick"], { "optional": "string" }]]);
        let new = json!([[["nick"], "string"], [["tier"], "u32"]]);
        let rows = [json!({}), json!({ "nick": "ann", "tier": 1 })];
        assert_eq!(changed_paths([old, new], rows, None), ["users.nick"]);
    }

    #[test]
    fn alias_renames_a_variant_unless_it_merges_two() {
        let state = |state_type: Value| json!([[["state"], state_type]]);
        let new = state(json!({ "variants": [[["active", "blocked"], "null"]] }));
        let changed_from = |old: Value| {
            let rows = [json!({ "state": "blocked" }), json!({ "state": "active" })];
            changed_paths([state(old), new.clone()], rows, Some(&Value::Null))
        };
        assert_eq!(changed_from(json!({ "variants": [[["blocked"], "null"]] })), [""; 0]);
        let both = json!({ "variants": [[["active"], "null"], [["blocked"], "null"]] });
        assert_eq!(changed_from(both), ["users.state"]);
        assert_eq!(changed_from(json!("string")), ["users.state"]);
    }
}
