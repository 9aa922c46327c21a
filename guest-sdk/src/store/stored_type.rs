//! Describes a stored type by its `Deserialize`, so that it needs no schema (docs/internals/module-abi.md, "Stored types").
//!
//! A deserializer follows a path into the type, notes what the type asks for there, and fails. So it rarely has
//! to make up a value, which the type might refuse. A part that it cannot reach is described as `any`.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde::de::value::{Error, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use crate::codec::time::as_stored;

const DEPTH_MAX: usize = 30;
const PARTS_MAX: u32 = 5000;
/// Strings that are tried for the values before the wanted one: earlier items of a tuple, and keys of a map.
const SAMPLES: [&str; 5] =
    ["", "0", "00000000-0000-0000-0000-000000000000", "1970-01-01T00:00:00Z", "1970-01-01"];

type Names = &'static [&'static str];

thread_local! {
    static MEANING: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// Gives a scalar another name in the description. Call it in `deserialize`, with the result of the inner type.
pub(crate) fn meaning<T, E>(name: &'static str, result: Result<T, E>) -> Result<T, E> {
    result.inspect_err(|_| MEANING.set(Some(name)))
}

/// Returns the description of `T` in JSON.
pub(crate) fn describe<T: DeserializeOwned>(is_human_readable: bool) -> String {
    let run = |probe: Probe<'_>| drop(as_stored(|| T::deserialize(probe)));
    Tracer { run: &run, is_human_readable, path: Vec::new(), parts: 0 }.describe().1
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::to_string(text).expect("a string is JSON")
}

/// The kind of value that a type requests from a deserializer.
#[derive(Clone, Copy)]
enum Part {
    Scalar(&'static str),
    Optional,
    List,
    Map,
    Tuple(usize),
    Fields(Names),
    Variants(Names),
}

struct Tracer<'a> {
    run: &'a dyn Fn(Probe<'_>),
    is_human_readable: bool,
    path: Vec<usize>,
    parts: u32,
}

/// The state of one call of `deserialize`.
#[derive(Default)]
struct Run {
    is_human_readable: bool,
    sample: &'static str,
    /// The named types on the path.
    outer: RefCell<Vec<&'static str>>,
    /// Equal for the name and the aliases of the last field or variant on the path.
    identity: Cell<Option<u64>>,
    found: Cell<Option<Part>>,
}

impl Tracer<'_> {
    /// Returns the [`Run::identity`] and the description of the part at the path.
    fn describe(&mut self) -> (Option<u64>, String) {
        self.parts += 1;
        let is_allowed = self.path.len() < DEPTH_MAX && self.parts < PARTS_MAX;
        let found = SAMPLES.into_iter().filter(|_| is_allowed).find_map(|sample| {
            let run = Run { is_human_readable: self.is_human_readable, sample, ..Run::default() };
            MEANING.set(None);
            (self.run)(Probe { run: &run, path: Some(&self.path), depth: 0 });
            Some((run.identity.get(), run.found.get()?))
        });
        let (identity, part) = found.unwrap_or((None, Part::Scalar("any")));
        let text = match part {
            Part::Scalar(name) => quoted(MEANING.take().filter(|_| name != "any").unwrap_or(name)),
            Part::Optional => format!(r#"{{"optional":{}}}"#, self.inner(0).1),
            Part::List => format!(r#"{{"list":{}}}"#, self.inner(0).1),
            // A struct with `#[serde(flatten)]` looks like a map of anything.
            Part::Map => match self.inner(1).1 {
                value if value == quoted("any") => value,
                value => format!(r#"{{"map":[{},{value}]}}"#, self.inner(0).1),
            },
            Part::Tuple(length) => {
                let items: Vec<_> = (0..length).map(|at| self.inner(at).1).collect();
                format!(r#"{{"tuple":[{}]}}"#, items.join(","))
            }
            Part::Fields(names) => format!(r#"{{"fields":[{}]}}"#, self.members(names)),
            Part::Variants(names) => format!(r#"{{"variants":[{}]}}"#, self.members(names)),
        };
        (identity, text)
    }

    fn inner(&mut self, at: usize) -> (Option<u64>, String) {
        self.path.push(at);
        let inner = self.describe();
        self.path.pop();
        inner
    }

    /// serde lists the aliases of a member beside its name.
    fn members(&mut self, names: Names) -> String {
        let mut members: Vec<(Option<u64>, String, String)> = Vec::new();
        for (at, name) in names.iter().enumerate() {
            let (identity, inner) = self.inner(at);
            match members.last_mut().filter(|last| identity.is_some() && last.0 == identity) {
                Some((_, names, _)) => *names = format!("{names},{}", quoted(name)),
                None => members.push((identity, quoted(name), inner)),
            }
        }
        let members = members.iter().map(|(_, names, inner)| format!("[[{names}],{inner}]"));
        members.collect::<Vec<_>>().join(",")
    }
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    run: &'a Run,
    /// The rest of the path, or `None` to make up a value.
    path: Option<&'a [usize]>,
    depth: usize,
}

impl<'a> Probe<'a> {
    /// Ends the run if this is the wanted part. Otherwise returns access to its first `length` inner parts.
    fn enter(self, part: Part, length: usize) -> Result<Inner<'a>, Error> {
        let (wanted, path) = match self.path {
            Some([]) => {
                self.run.found.set(Some(part));
                return Err(Error::custom("found"));
            }
            Some([wanted, rest @ ..]) => (Some(*wanted), Some(rest)),
            None if self.depth > DEPTH_MAX => return Err(Error::custom("endless")),
            None => (None, None),
        };
        let probe = Self { path, depth: self.depth + 1, ..self };
        let (names, at) = match part {
            Part::Fields(names) | Part::Variants(names) => (names, wanted.unwrap_or(0)),
            _ => (&[][..], 0),
        };
        Ok(Inner { probe, wanted, at, length: wanted.map_or(length, |at| at + 1), names })
    }

    /// Describes a type inside itself as `any`.
    fn check_recursion(self, name: &'static str) -> Result<(), Error> {
        if self.path.is_none() {
            return Ok(());
        }
        if self.run.outer.borrow().contains(&name) {
            self.enter(Part::Scalar("any"), 0)?;
        }
        self.run.outer.borrow_mut().push(name);
        Ok(())
    }
}

macro_rules! scalars {
    ($this:ident; $($method:ident $name:literal $visit:ident($($sample:expr)?),)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let $this = self;
            $this.enter(Part::Scalar($name), 0)?;
            visitor.$visit($($sample)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    scalars! {
        this;
        deserialize_bool "bool" visit_bool(false),
        deserialize_u8 "u8" visit_u64(1),
        deserialize_u16 "u16" visit_u64(1),
        deserialize_u32 "u32" visit_u64(1),
        deserialize_u64 "u64" visit_u64(1),
        deserialize_u128 "u128" visit_u128(1),
        deserialize_i8 "i8" visit_i64(1),
        deserialize_i16 "i16" visit_i64(1),
        deserialize_i32 "i32" visit_i64(1),
        deserialize_i64 "i64" visit_i64(1),
        deserialize_i128 "i128" visit_i128(1),
        deserialize_f32 "f32" visit_f64(1.0),
        deserialize_f64 "f64" visit_f64(1.0),
        deserialize_char "char" visit_char('a'),
        deserialize_str "string" visit_str(this.run.sample),
        deserialize_string "string" visit_str(this.run.sample),
        deserialize_identifier "string" visit_str(this.run.sample),
        deserialize_bytes "bytes" visit_bytes(&[0; 16]),
        deserialize_byte_buf "bytes" visit_bytes(&[0; 16]),
        deserialize_unit "null" visit_unit(),
        deserialize_any "any" visit_str(this.run.sample),
        deserialize_ignored_any "any" visit_unit(),
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let inner = self.enter(Part::Optional, 0)?;
        if inner.wanted.is_some() { visitor.visit_some(inner.probe) } else { visitor.visit_none() }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.enter(Part::List, 0)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.enter(Part::Tuple(length), length)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.check_recursion(type_name::<V::Value>())?;
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.enter(Part::Map, 0)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.check_recursion(type_name::<V::Value>())?;
        visitor.visit_map(self.enter(Part::Fields(names), names.len())?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.check_recursion(type_name::<V::Value>())?;
        visitor.visit_enum(self.enter(Part::Variants(names), 1)?)
    }

    fn is_human_readable(&self) -> bool {
        self.run.is_human_readable
    }
}

/// The inner parts of a type. The key and the value of a map are the parts 0 and 1.
struct Inner<'a> {
    probe: Probe<'a>,
    wanted: Option<usize>,
    at: usize,
    length: usize,
    names: Names,
}

impl<'a> Inner<'a> {
    fn next(&mut self) -> Probe<'a> {
        let path = self.probe.path.filter(|_| self.wanted == Some(self.at));
        self.at += 1;
        Probe { path, ..self.probe }
    }

    fn name<'de, S: DeserializeSeed<'de>>(&self, seed: S) -> Result<S::Value, Error> {
        let name = self.names.get(self.at).copied().unwrap_or_default();
        let member = seed.deserialize(StrDeserializer::new(name))?;
        // A derived type turns the name into a small enum, with one variant for a name and its aliases.
        if matches!(self.probe.path, Some([])) && size_of::<S::Value>() <= 2 {
            let mut hasher = DefaultHasher::new();
            std::mem::discriminant(&member).hash(&mut hasher);
            self.probe.run.identity.set(Some(hasher.finish()));
        }
        Ok(member)
    }
}

impl<'de> SeqAccess<'de> for Inner<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        (self.at < self.length).then(|| seed.deserialize(self.next())).transpose()
    }
}

impl<'de> MapAccess<'de> for Inner<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.names.is_empty() {
            return self.next_element_seed(seed);
        }
        (self.at < self.length).then(|| self.name(seed)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.next())
    }
}

impl<'de, 'a> EnumAccess<'de> for Inner<'a> {
    type Error = Error;
    type Variant = Probe<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Probe<'a>), Error> {
        Ok((self.name(seed)?, self.probe))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.enter(Part::Scalar("null"), 0).map(drop)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.enter(Part::Fields(names), names.len())?)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::{SessionId, Timestamp};

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only the type matters")]
    struct Card {
        #[serde(alias = "remark")]
        comment: Option<String>,
        seen: BTreeMap<SessionId, (SessionId, Timestamp)>,
        state: State,
        children: Vec<Card>,
        rest: Value,
    }

    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only the type matters")]
    enum State {
        #[serde(alias = "New")]
        Open,
        Done {
            by: u8,
        },
    }

    #[test]
    fn description_has_aliases_units_and_what_follows_a_checked_string() {
        let expected = json!({"fields": [
            [["comment", "remark"], {"optional": "string"}],
            [["seen"], {"map": ["string", {"tuple": ["string", "timestamp"]}]}],
            [["state"], {"variants": [[["New", "Open"], "null"], [["Done"], {"fields": [[["by"], "u8"]]}]]}],
            [["children"], {"list": "any"}],
            [["rest"], "any"],
        ]});
        assert_eq!(describe::<Card>(true).parse::<Value>().unwrap(), expected);
    }
}
