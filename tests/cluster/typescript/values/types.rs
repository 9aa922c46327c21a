//! Random types of the library for TypeScript, and their values. Rust encodes each value and key.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_guest::{EncodeKey, Timestamp, Uuid};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

/// Names of fields. They are in the order in which JavaScript lists them.
const FIELDS: [&str; 8] = ["2", "10", "id", "a-b", "constructor", "größe", "\"", "valueOf"];
const KEYS: [&str; 9] = ["", "9", "10", "a", "__proto__", "toString", "é", "\u{ffff}", "😀"];
const CHARACTERS: [char; 12] =
    ['a', 'b', '\0', '\u{1}', '\n', '"', '\\', '\u{7f}', 'ÿ', '\u{2028}', '\u{ffff}', '😀'];
const FLOATS: [f64; 12] =
    [0.0, -0.0, 5.0, 1e-5, 9e-6, 1e15, 1e16, 1e21, 1.152921504606847e18, 0.1, f64::MAX, 5e-324];
const SAFE_INTEGER_MAX: i64 = (1 << 53) - 1;

pub(super) enum Type {
    String,
    Boolean,
    Null,
    /// The name of its function in `t`.
    Integer(&'static str),
    Float,
    Timestamp,
    Uuid,
    Bytes,
    Literal(&'static str),
    Json,
    Optional(Box<Type>),
    Nullable(Box<Type>),
    /// A field that can be both null and absent.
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
                format!(
                    "t.object({})",
                    literal(fields.iter().map(|(name, it)| (*name, it.source())))
                )
            }
            Self::Union(variants) => format!("t.union({})", list(variants)),
            Self::Tree(item) => format!(
                "t.recursive('Tree', (tree) => t.object({{ item: {}, children: t.array(tree) }}))",
                item.source()
            ),
        }
    }
}

/// A value.
#[derive(Clone)]
pub(super) struct Drawn {
    /// The expression that the program writes.
    pub(super) given: String,
    /// The expression for what it must read then.
    pub(super) read: String,
    /// Empty for a field that is left out.
    pub(super) json: String,
    /// The encoding as a key, if its type can be one.
    pub(super) key: Vec<u8>,
}

impl Drawn {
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

    pub(super) fn undefined() -> Self {
        Self::new("undefined", Value::Null)
    }

    fn list(items: &[Self]) -> Self {
        let list = |part: fn(&Self) -> String| format!("[{}]", joined(items.iter().map(part)));
        Self {
            given: list(|it| it.given.clone()),
            read: list(|it| it.read.clone()),
            json: list(|it| it.json.clone()),
            key: items.iter().flat_map(|it| it.key.clone()).collect(),
        }
    }

    /// The program gives the fields in the opposite order.
    pub(super) fn object(fields: &[(&str, Self)]) -> Self {
        let written = fields.iter().filter(|(_, it)| !it.json.is_empty());
        let written = written.map(|(name, it)| format!("{}:{}", json!(name), it.json));
        Self {
            given: literal(fields.iter().rev().map(|(name, it)| (*name, it.given.clone()))),
            read: literal(fields.iter().map(|(name, it)| (*name, it.read.clone()))),
            json: format!("{{{}}}", joined(written)),
            key: Vec::new(),
        }
    }

    pub(super) fn record(entries: BTreeMap<&str, Self>) -> Self {
        let object = Self::object(&Vec::from_iter(entries));
        Self { read: format!("record({})", object.read), ..object }
    }
}

pub(super) fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

/// The brackets make `__proto__` a name like any other.
fn literal<'a>(fields: impl Iterator<Item = (&'a str, String)>) -> String {
    format!("{{{}}}", joined(fields.map(|(name, value)| format!("[{}]:{value}", json!(name)))))
}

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

    fn some<T>(&mut self, min: usize, mut draw: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..min + self.below(3)).map(|_| draw(self)).collect()
    }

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

    pub(super) fn any_type(&mut self, depth: usize) -> Type {
        match self.below(12) {
            0 => Type::Null,
            1 => Type::Json,
            2 => Type::Optional(self.solid_type(depth).into()),
            3 => Type::Nullable(self.solid_type(depth).into()),
            _ => self.solid_type(depth),
        }
    }

    /// Returns a type that has neither null nor undefined.
    fn solid_type(&mut self, depth: usize) -> Type {
        let inner = depth.saturating_sub(1);
        match self.below(if depth == 0 { 3 } else { 12 }) {
            0 => Type::Float,
            1 | 2 => self.key_type(),
            3 => Type::Array(self.any_type(inner).into()),
            4 => Type::Tuple(self.some(1, |random| random.any_type(inner))),
            5 => Type::Record(self.any_type(inner).into()),
            6 => Type::Tree(self.any_type(inner).into()),
            7 => {
                let mut tagged = |tag| {
                    Type::Object(vec![("kind", Type::Literal(tag)), ("x", self.field_type(inner))])
                };
                Type::Union(vec![tagged("a"), Type::Literal("b"), tagged("c")])
            }
            // The variants differ only below their first level.
            8 => {
                let narrow = vec![("a", Type::String)];
                let wide = vec![("a", Type::String), ("b", self.solid_type(inner))];
                let variants = if self.one_in(4) { [wide, narrow] } else { [narrow, wide] };
                Type::Union(variants.map(|it| Type::Object(vec![("x", Type::Object(it))])).into())
            }
            _ => {
                let field = |name| self.one_in(3).then(|| (name, self.field_type(inner)));
                Type::Object(FIELDS.into_iter().filter_map(field).collect())
            }
        }
    }

    fn field_type(&mut self, depth: usize) -> Type {
        match self.below(6) {
            0 => Type::Patch(self.any_type(depth).into()),
            1 => {
                let inner = self.solid_type(depth);
                let value = self.value(&inner);
                Type::Default(inner.into(), value)
            }
            _ => self.any_type(depth),
        }
    }

    pub(super) fn value(&mut self, of: &Type) -> Drawn {
        let null = Drawn::new("null", Value::Null);
        match of {
            Type::String => {
                Drawn::text(&String::from_iter(self.some(0, |it| it.pick(&CHARACTERS))))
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
                let value = self.some(0, |it| it.pick(&[0_u8, 1, 62, 251, 255]));
                let source = format!("new Uint8Array({value:?})");
                Drawn::new(source, json!(STANDARD.encode(&value))).with_key(&value)
            }
            Type::Literal(text) => Drawn::text(text),
            Type::Json => self.json(2),
            Type::Optional(_) if self.one_in(3) => Drawn::undefined(),
            Type::Nullable(_) | Type::Patch(_) if self.one_in(3) => null,
            Type::Patch(inner) => {
                let value = self.value(inner);
                if value.read == "undefined" || self.one_in(2) {
                    Drawn::new("undefined", "")
                } else {
                    value
                }
            }
            Type::Default(_, value) if self.one_in(2) => {
                Drawn { given: "undefined".to_owned(), ..value.clone() }
            }
            Type::Optional(inner) | Type::Nullable(inner) | Type::Default(inner, _) => {
                self.value(inner)
            }
            Type::Array(item) => Drawn::list(&self.some(0, |it| it.value(item))),
            Type::Tuple(items) => {
                Drawn::list(&Vec::from_iter(items.iter().map(|it| self.value(it))))
            }
            Type::Record(item) => Drawn::record(self.entries(|it| it.value(item))),
            Type::Object(fields) => Drawn::object(&Vec::from_iter(
                fields.iter().map(|(name, it)| (*name, self.value(it))),
            )),
            Type::Union(variants) => {
                let variant = &variants[self.below(variants.len())];
                self.value(variant)
            }
            Type::Tree(item) => self.tree(item, 1),
        }
    }

    fn entries(
        &mut self,
        mut draw: impl FnMut(&mut Self) -> Drawn,
    ) -> BTreeMap<&'static str, Drawn> {
        self.some(0, |it| (it.pick(&KEYS), draw(it))).into_iter().collect()
    }

    fn tree(&mut self, item: &Type, depth: usize) -> Drawn {
        let children =
            if depth == 0 { Vec::new() } else { self.some(0, |it| it.tree(item, depth - 1)) };
        Drawn::object(&[("item", self.value(item)), ("children", Drawn::list(&children))])
    }

    /// Returns bits that are often at an end of an integer type.
    fn bits(&mut self) -> u64 {
        let edge = 1_u64 << self.pick(&[0_u32, 7, 15, 31, 53, 63]);
        let any = self.0.next_u64();
        self.pick(&[edge, edge - 1, edge.wrapping_neg(), any, any >> (any % 64)])
    }

    fn integer(&mut self, name: &str) -> Drawn {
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

    fn float(&mut self) -> f64 {
        let mut price = || self.below(100_000) as f64 / 100.0;
        let sum = price() + price();
        let any = Some(f64::from_bits(self.0.next_u64())).filter(|it| it.is_finite());
        let (special, wide) = (self.pick(&FLOATS), self.bits() as f64);
        let value = self.pick(&[sum, any.unwrap_or_default(), special, wide]);
        let read: f64 = serde_json::from_str(&json!(value).to_string()).unwrap();
        assert_eq!(read.to_bits(), value.to_bits(), "serde_json reads {value} as another number");
        value
    }

    fn timestamp(&mut self) -> Drawn {
        let is_far = self.one_in(4);
        let micros = if is_far { (self.bits() >> 11) * 1000 } else { self.bits() >> 12 };
        let value = Timestamp::from_micros(micros);
        let source = format!("{}.{:03}", micros / 1000, micros % 1000);
        let drawn = Drawn::new(&source, json!(value)).with_key(&value);
        // A timestamp has whole microseconds.
        if micros < 1 << 40 { Drawn { given: format!("{source}3"), ..drawn } } else { drawn }
    }

    fn json(&mut self, depth: usize) -> Drawn {
        match self.below(if depth == 0 { 6 } else { 9 }) {
            0 => self.value(&Type::Null),
            1 => self.value(&Type::Boolean),
            2 => self.value(&Type::String),
            3 => self.integer("int"),
            4 => {
                let value = self.bits() | (1 << 53);
                Drawn::new(format!("{value}n"), value)
            }
            5 => {
                // JavaScript does not tell `5.0` from `5`.
                let value = self.float();
                let is_integer = (value as i64 as f64).to_bits() == value.to_bits()
                    && value.abs() <= SAFE_INTEGER_MAX as f64;
                Drawn::new(
                    format!("{value:e}"),
                    if is_integer { json!(value as i64) } else { json!(value) },
                )
            }
            6 => Drawn::list(&self.some(0, |it| it.json(depth - 1))),
            _ => Drawn::object(&Vec::from_iter(self.entries(|it| it.json(depth - 1)))),
        }
    }
}
