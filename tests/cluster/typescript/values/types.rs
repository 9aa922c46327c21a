//! Draws random types of the library for TypeScript, and random values of these types.
//!
//! A [`Type`] can print its declaration in JavaScript. A value ([`Drawn`]) has its expression in JavaScript, and
//! the bytes that the library must store for it. Rust computes these bytes, so the test also shows that both
//! libraries agree. Values are often at the edges of their types.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_guest::{EncodeKey, Timestamp, Uuid};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

/// Names for the fields of objects. JavaScript lists names that are integers first, in numeric order, so they are first
/// here too.
const FIELDS: [&str; 8] = ["2", "10", "id", "a-b", "constructor", "größe", "\"", "valueOf"];
/// Keys for records.
const KEYS: [&str; 9] = ["", "9", "10", "a", "__proto__", "toString", "é", "\u{ffff}", "😀"];
const CHARACTERS: [char; 12] =
    ['a', 'b', '\0', '\u{1}', '\n', '"', '\\', '\u{7f}', 'ÿ', '\u{2028}', '\u{ffff}', '😀'];
const FLOATS: [f64; 12] =
    [0.0, -0.0, 5.0, 1e-5, 9e-6, 1e15, 1e16, 1e21, 1.152921504606847e18, 0.1, f64::MAX, 5e-324];
/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const SAFE_INTEGER_MAX: i64 = (1 << 53) - 1;

/// A type that the library's `t` can declare.
pub(super) enum Type {
    String,
    Boolean,
    Null,
    /// An integer, with the name of its function in `t`, such as `u8`.
    Integer(&'static str),
    Float,
    Timestamp,
    Uuid,
    Bytes,
    Literal(&'static str),
    Json,
    Optional(Box<Type>),
    Nullable(Box<Type>),
    /// A field that can be null or absent, with different meanings: in an update, "clear it" and "keep it".
    Patch(Box<Type>),
    /// A field with a default.
    Default(Box<Type>, Drawn),
    Array(Box<Type>),
    Tuple(Vec<Type>),
    Record(Box<Type>),
    Object(Vec<(&'static str, Type)>),
    Union(Vec<Type>),
    /// A recursive type with an item in each node.
    Tree(Box<Type>),
}

impl Type {
    /// Returns the declaration in JavaScript, such as `t.array(t.string())`.
    pub(super) fn source(&self) -> String {
        let list = |types: &[Self]| joined(types.iter().map(Self::source));
        match self {
            Self::String => "t.string()".to_owned(),
            Self::Boolean => "t.boolean()".to_owned(),
            Self::Null => "t.null()".to_owned(),
            Self::Integer(name) => format!("t.{name}()"),
            Self::Float => "t.number()".to_owned(),
            Self::Timestamp => "t.timestamp()".to_owned(),
            Self::Uuid => "t.uuid()".to_owned(),
            Self::Bytes => "t.bytes()".to_owned(),
            Self::Literal(text) => format!("t.literal({})", json!(text)),
            Self::Json => "t.json()".to_owned(),
            Self::Optional(inner) => format!("{}.optional()", inner.source()),
            Self::Nullable(inner) => format!("{}.nullable()", inner.source()),
            Self::Patch(inner) => format!("{}.nullable().optional()", inner.source()),
            Self::Default(inner, value) => format!("{}.default({})", inner.source(), value.given),
            Self::Array(item) => format!("t.array({})", item.source()),
            Self::Tuple(items) => format!("t.tuple({})", list(items)),
            Self::Record(item) => format!("t.record({})", item.source()),
            Self::Object(fields) => {
                let fields = fields.iter().map(|(name, field)| (*name, field.source()));
                format!("t.object({})", object_literal(fields))
            }
            Self::Union(variants) => format!("t.union({})", list(variants)),
            Self::Tree(item) => format!(
                "t.recursive('Tree', (tree) => t.object({{ item: {}, children: t.array(tree) }}))",
                item.source()
            ),
        }
    }
}

/// A value, in each form that the test needs.
#[derive(Clone)]
pub(super) struct Drawn {
    /// The JavaScript expression that the program stores.
    pub(super) given: String,
    /// The expression for the value that the program must read back. It can differ from `given`, as with a default.
    pub(super) read: String,
    /// The stored JSON. Empty for a field that is left out.
    pub(super) json: String,
    /// The encoding as a key, if its type can be one.
    pub(super) key: Vec<u8>,
}

impl Drawn {
    /// Returns a value that is read back as it was given.
    fn new(source: impl ToString, json: impl ToString) -> Self {
        let read = source.to_string();
        Self { given: read.clone(), read, json: json.to_string(), key: Vec::new() }
    }

    fn with_key(mut self, key: &impl EncodeKey) -> Self {
        key.encode(&mut self.key);
        self
    }

    fn text(text: &str) -> Self {
        Self::new(json!(text), json!(text)).with_key(&text)
    }

    /// Returns the `undefined` of an optional type, which is stored as null.
    pub(super) fn undefined() -> Self {
        Self::new("undefined", Value::Null)
    }

    /// Returns the `undefined` of a [`Type::Patch`], which is not stored at all.
    fn absent() -> Self {
        Self::new("undefined", "")
    }

    /// Returns an array or a tuple.
    fn list(items: &[Self]) -> Self {
        let list = |part: fn(&Self) -> String| format!("[{}]", joined(items.iter().map(part)));
        Self {
            given: list(|item| item.given.clone()),
            read: list(|item| item.read.clone()),
            json: list(|item| item.json.clone()),
            key: items.iter().flat_map(|item| item.key.clone()).collect(),
        }
    }

    /// Returns an object. The program gives its fields in reverse order, which must not affect the stored JSON.
    pub(super) fn object(fields: &[(&str, Self)]) -> Self {
        let written = fields.iter().filter(|(_, field)| !field.json.is_empty());
        let written = written.map(|(name, field)| format!("{}:{}", json!(name), field.json));
        Self {
            given: object_literal(
                fields.iter().rev().map(|(name, field)| (*name, field.given.clone())),
            ),
            read: object_literal(fields.iter().map(|(name, field)| (*name, field.read.clone()))),
            json: format!("{{{}}}", joined(written)),
            key: Vec::new(),
        }
    }

    /// Returns a record, whose entries are stored in the order of their keys.
    pub(super) fn record(entries: BTreeMap<&str, Self>) -> Self {
        let object = Self::object(&Vec::from_iter(entries));
        // The library reads a record as an object without a prototype. The helper `record` creates such an object.
        Self { read: format!("record({})", object.read), ..object }
    }
}

pub(super) fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

/// Returns an object literal. The names are in brackets, which makes `__proto__` a name like any other.
fn object_literal<'a>(fields: impl Iterator<Item = (&'a str, String)>) -> String {
    format!("{{{}}}", joined(fields.map(|(name, value)| format!("[{}]:{value}", json!(name)))))
}

/// Draws types and values from a seed.
pub(super) struct Random(ChaCha8Rng);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    /// Draws between `min` and `min + 2` items.
    fn some<T>(&mut self, min: usize, mut draw: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..min + self.below(3)).map(|_| draw(self)).collect()
    }

    /// Draws a type that can be the key of a table or of an index.
    pub(super) fn key_type(&mut self) -> Type {
        match self.below(9) {
            0 => Type::String,
            1 => Type::Boolean,
            2 => Type::Timestamp,
            3 => Type::Uuid,
            4 => Type::Bytes,
            5 => Type::Tuple(self.some(1, Self::key_type)),
            _ => Type::Integer(
                self.pick(&["u8", "i8", "u16", "i16", "u32", "i32", "uint", "int", "u64", "i64"]),
            ),
        }
    }

    /// Draws a type that is nested at most about `depth` levels deep.
    pub(super) fn any_type(&mut self, depth: usize) -> Type {
        match self.below(12) {
            0 => Type::Null,
            1 => Type::Json,
            2 => Type::Optional(self.non_null_type(depth).into()),
            3 => Type::Nullable(self.non_null_type(depth).into()),
            _ => self.non_null_type(depth),
        }
    }

    /// Returns a type that has neither null nor undefined.
    fn non_null_type(&mut self, depth: usize) -> Type {
        let inner = depth.saturating_sub(1);
        // The cases from 3 on contain other types.
        match self.below(if depth == 0 { 3 } else { 13 }) {
            0 => Type::Float,
            1 | 2 => self.key_type(),
            3 => Type::Array(self.any_type(inner).into()),
            4 => Type::Tuple(self.some(1, |random| random.any_type(inner))),
            5 => Type::Record(self.any_type(inner).into()),
            6 => Type::Tree(self.any_type(inner).into()),
            // A union whose objects differ in a tag.
            7 => {
                let mut tagged = |tag| {
                    Type::Object(vec![("kind", Type::Literal(tag)), ("x", self.field_type(inner))])
                };
                Type::Union(vec![tagged("a"), Type::Literal("b"), tagged("c")])
            }
            // A union whose variants differ only below their first level.
            8 => {
                let narrow = vec![("a", Type::String)];
                let wide = vec![("a", Type::String), ("b", self.non_null_type(inner))];
                let variants = if self.one_in(4) { [wide, narrow] } else { [narrow, wide] };
                let nest = |fields| Type::Object(vec![("x", Type::Object(fields))]);
                Type::Union(variants.map(nest).into())
            }
            // A union whose variants differ in their form in JSON.
            9 => {
                let text = if self.one_in(2) { Type::String } else { Type::Bytes };
                let list = Type::Array(self.any_type(inner).into());
                let record = Type::Record(self.any_type(inner).into());
                Type::Union(vec![text, Type::Float, Type::Boolean, list, record])
            }
            _ => {
                let mut fields = Vec::new();
                for name in FIELDS {
                    if self.one_in(3) {
                        fields.push((name, self.field_type(inner)));
                    }
                }
                Type::Object(fields)
            }
        }
    }

    /// Draws the type of a field, which may also be a patch or have a default.
    fn field_type(&mut self, depth: usize) -> Type {
        match self.below(6) {
            0 => Type::Patch(self.any_type(depth).into()),
            1 => {
                let inner = self.non_null_type(depth);
                let value = self.value(&inner);
                Type::Default(inner.into(), value)
            }
            _ => self.any_type(depth),
        }
    }

    /// Draws a value of a type.
    pub(super) fn value(&mut self, of: &Type) -> Drawn {
        let null = Drawn::new("null", Value::Null);
        match of {
            Type::String => {
                let characters = self.some(0, |random| random.pick(&CHARACTERS));
                Drawn::text(&String::from_iter(characters))
            }
            Type::Boolean => {
                let value = self.one_in(2);
                Drawn::new(value, value).with_key(&value)
            }
            Type::Null => null,
            Type::Integer(name) => self.integer(name),
            Type::Float => {
                let value = self.float();
                Drawn::new(format!("{value:e}"), json!(value))
            }
            Type::Timestamp => self.timestamp(),
            Type::Uuid => {
                let value = Uuid::from_u64_pair(self.bits(), self.bits());
                Drawn::new(json!(value), json!(value)).with_key(&value)
            }
            Type::Bytes => {
                let value = self.some(0, |random| random.pick(&[0_u8, 1, 62, 251, 255]));
                let source = format!("new Uint8Array({value:?})");
                Drawn::new(source, json!(STANDARD.encode(&value))).with_key(&value)
            }
            Type::Literal(text) => Drawn::text(text),
            Type::Json => self.json(2),
            Type::Optional(inner) => self.sometimes(3, Drawn::undefined(), inner),
            Type::Nullable(inner) => self.sometimes(3, null, inner),
            Type::Patch(inner) => {
                if self.one_in(3) {
                    return null;
                }
                let value = self.value(inner);
                // The inner type may be optional too. In a patch, its `undefined` also means that the field is absent.
                if value.read == "undefined" || self.one_in(2) { Drawn::absent() } else { value }
            }
            Type::Default(inner, default) => {
                let left_out = Drawn { given: "undefined".to_owned(), ..default.clone() };
                self.sometimes(2, left_out, inner)
            }
            Type::Array(item) => Drawn::list(&self.some(0, |random| random.value(item))),
            Type::Tuple(items) => {
                let values: Vec<_> = items.iter().map(|item| self.value(item)).collect();
                Drawn::list(&values)
            }
            Type::Record(item) => Drawn::record(self.entries(|random| random.value(item))),
            Type::Object(fields) => {
                let values: Vec<_> =
                    fields.iter().map(|(name, field)| (*name, self.value(field))).collect();
                Drawn::object(&values)
            }
            Type::Union(variants) => {
                let variant = &variants[self.below(variants.len())];
                self.value(variant)
            }
            Type::Tree(item) => self.tree(item, 1),
        }
    }

    /// Returns `special` in one of `count` cases. Otherwise draws a value of the type `usual`.
    fn sometimes(&mut self, count: usize, special: Drawn, usual: &Type) -> Drawn {
        if self.one_in(count) { special } else { self.value(usual) }
    }

    /// Draws up to two entries for a record.
    fn entries(
        &mut self,
        mut draw: impl FnMut(&mut Self) -> Drawn,
    ) -> BTreeMap<&'static str, Drawn> {
        self.some(0, |random| (random.pick(&KEYS), draw(random))).into_iter().collect()
    }

    fn tree(&mut self, item: &Type, depth: usize) -> Drawn {
        let children = if depth == 0 {
            Vec::new()
        } else {
            self.some(0, |random| random.tree(item, depth - 1))
        };
        Drawn::object(&[("item", self.value(item)), ("children", Drawn::list(&children))])
    }

    /// Draws 64 bits: a value at a limit of an integer type, a random one, or a random one of a random length.
    fn bits(&mut self) -> u64 {
        let edge = 1_u64 << self.pick(&[0_u32, 7, 15, 31, 53, 63]);
        let any = self.0.next_u64();
        self.pick(&[edge, edge - 1, edge.wrapping_neg(), any, any >> (any % 64)])
    }

    fn integer(&mut self, name: &str) -> Drawn {
        // The suffix `n` makes the expression a `bigint`.
        fn drawn(value: impl EncodeKey + std::fmt::Display, suffix: &str) -> Drawn {
            Drawn::new(format!("{value}{suffix}"), &value).with_key(&value)
        }
        let bits = self.bits();
        match name {
            "u8" => drawn(bits as u8, ""),
            "i8" => drawn(bits as i8, ""),
            "u16" => drawn(bits as u16, ""),
            "i16" => drawn(bits as i16, ""),
            "u32" => drawn(bits as u32, ""),
            "i32" => drawn(bits as i32, ""),
            "uint" => drawn(bits & SAFE_INTEGER_MAX as u64, ""),
            "int" => drawn((bits as i64).clamp(-SAFE_INTEGER_MAX, SAFE_INTEGER_MAX), ""),
            "u64" => drawn(bits, "n"),
            _ => drawn(bits as i64, "n"),
        }
    }

    /// Draws a sum of two prices, which often has a rounding error, a random finite number, one of [`FLOATS`], or a
    /// large integer.
    fn float(&mut self) -> f64 {
        let mut price = || self.below(100_000) as f64 / 100.0;
        let sum = price() + price();
        let any = f64::from_bits(self.0.next_u64());
        let finite = if any.is_finite() { any } else { 0.0 };
        let special = self.pick(&FLOATS);
        let large_integer = self.bits() as f64;
        let value = self.pick(&[sum, finite, special, large_integer]);

        // The expected JSON is only right if serde_json itself keeps the number.
        let read: f64 = serde_json::from_str(&json!(value).to_string()).unwrap();
        assert_eq!(read.to_bits(), value.to_bits(), "serde_json reads {value} as another number");
        value
    }

    /// Draws a timestamp. JavaScript has it as a `number` of milliseconds, whose fraction is the microseconds.
    fn timestamp(&mut self) -> Drawn {
        let is_far = self.one_in(4);
        // A `number` can hold 53 bits of whole milliseconds, or 52 bits of microseconds. The shifts keep that many.
        let micros = if is_far { (self.bits() >> 11) * 1000 } else { self.bits() >> 12 };
        let value = Timestamp::from_micros(micros);
        let source = format!("{}.{:03}", micros / 1000, micros % 1000);
        let drawn = Drawn::new(&source, json!(value)).with_key(&value);
        // If the `number` has room for it, give 0.3 microseconds more, which the library must drop.
        let has_room_for_a_digit = micros < 1 << 40;
        if has_room_for_a_digit { Drawn { given: format!("{source}3"), ..drawn } } else { drawn }
    }

    /// Draws a value of `t.json()`.
    fn json(&mut self, depth: usize) -> Drawn {
        match self.below(if depth == 0 { 6 } else { 9 }) {
            0 => self.value(&Type::Null),
            1 => self.value(&Type::Boolean),
            2 => self.value(&Type::String),
            3 => self.integer("int"),
            // An integer that is too large for a `number`.
            4 => {
                let value = self.bits() | (1 << 53);
                Drawn::new(format!("{value}n"), value)
            }
            5 => {
                // JavaScript does not tell `5.0` from `5`, so the library stores a whole number as an integer.
                // Comparing the bits keeps -0.0 a float.
                let value = self.float();
                let is_integer = (value as i64 as f64).to_bits() == value.to_bits()
                    && value.abs() <= SAFE_INTEGER_MAX as f64;
                let stored = if is_integer { json!(value as i64) } else { json!(value) };
                Drawn::new(format!("{value:e}"), stored)
            }
            6 => Drawn::list(&self.some(0, |random| random.json(depth - 1))),
            _ => Drawn::object(&Vec::from_iter(self.entries(|random| random.json(depth - 1)))),
        }
    }
}
