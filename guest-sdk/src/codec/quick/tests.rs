//! Compares the quick codec with serde_json, for random types, random values and damaged JSON.

use std::cell::RefCell;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, VariantAccess as _, Visitor};
use serde::ser::{
    SerializeMap as _, SerializeStruct as _, SerializeStructVariant as _,
    SerializeTupleVariant as _,
};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::RawValue;

use super::{read, read_text, read_with, without_blanks, write};

const NAMES: [&str; 6] =
    ["a", "seven_7", "eight__8", "a_name_of_more_than_32_characters", "größe", "\"\n"];
const CHARACTERS: &str =
    "ax 0/\"\\\n\r\t\u{8}\u{c}\0\u{1f}\u{7f}\u{80}é\u{7ff}\u{800}語\u{d7ff}\u{ffff}😀\u{10ffff}";
/// Parts of JSON with which it is damaged.
const FRAGMENTS: &[&str] = &[
    "\"",
    "\\",
    ",",
    ":",
    "[",
    "]",
    "{",
    "}",
    " ",
    "\0",
    "-",
    "0",
    "9",
    ".",
    "e",
    "E+2",
    "null",
    "true",
    ".5",
    "00000000",
    "\\u",
    "\\u0041",
    "\\ud83d",
    "\\ude00",
    "\\ud83d\\ude00",
    "\\/",
    "\"a\":1,",
    "18446744073709551616",
];

/// A type, as serde sees it.
#[derive(Debug)]
enum Shape {
    Scalar(Scalar),
    Option(Box<Shape>),
    Newtype(Box<Shape>),
    List(Box<Shape>),
    Tuple(Vec<Shape>),
    Map(Scalar, Box<Shape>),
    Struct(Vec<Shape>),
    /// Has a variant of each kind, with these fields.
    Enum(Vec<Shape>),
    /// Is read with `deserialize_any`.
    Any(Box<Shape>),
    Ignored(Box<Shape>),
    Raw,
}

#[derive(Debug, Clone, Copy)]
enum Scalar {
    Bool,
    U8,
    U64,
    I64,
    I128,
    F32,
    F64,
    Char,
    Str,
    String,
    Bytes,
    Unit,
}

fn scalar(random: &mut fastrand::Rng) -> Scalar {
    use Scalar::{Bool, Bytes, Char, F32, F64, I64, I128, Str, String, U8, U64, Unit};
    random.choice([Bool, U8, U64, I64, I128, F32, F64, Char, Str, String, Bytes, Unit]).unwrap()
}

fn shape(random: &mut fastrand::Rng, depth: u32) -> Shape {
    let one = |random: &mut fastrand::Rng| Box::new(shape(random, depth - 1));
    let several = |random: &mut fastrand::Rng| {
        (0..random.usize(..=NAMES.len())).map(|_| *one(random)).collect()
    };
    match if depth == 0 { 0 } else { random.u8(..13) } {
        0..3 => Shape::Scalar(scalar(random)),
        3 => Shape::Option(one(random)),
        4 => Shape::Newtype(one(random)),
        5 => Shape::List(one(random)),
        6 => Shape::Tuple(several(random)),
        7 => Shape::Map(scalar(random), one(random)),
        8 => Shape::Struct(several(random)),
        9 => Shape::Enum(several(random)),
        10 => Shape::Any(one(random)),
        11 => Shape::Ignored(one(random)),
        _ => Shape::Raw,
    }
}

/// Returns an integer with any number of digits, often one beside a power of ten or of two.
fn integer(random: &mut fastrand::Rng) -> u64 {
    let near = match random.u8(..3) {
        0 => 10_u64.pow(random.u32(..20)),
        1 => 2_u64.wrapping_pow(random.u32(..=64)),
        _ => random.u64(..) >> random.u32(..64),
    };
    near.wrapping_add_signed(random.i64(-1..=1))
}

/// Returns a finite float, often one with few digits.
fn float(random: &mut fastrand::Rng) -> f64 {
    let magnitude = match f64::from_bits(random.u64(..)) {
        any if any.is_finite() && random.u8(..4) == 0 => any,
        _ => integer(random) as f64 / 10_f64.powi(random.i32(0..20)),
    };
    if random.bool() { magnitude } else { -magnitude }
}

fn character(random: &mut fastrand::Rng) -> char {
    random.choice(CHARACTERS.chars().collect::<Vec<_>>()).unwrap()
}

fn text(random: &mut fastrand::Rng) -> String {
    let rarity = random.choice([1, 10, 1000]).unwrap();
    let length = random.choice([4, 20, 80]).unwrap();
    (0..random.usize(..length))
        .map(|_| if random.u32(..rarity) == 0 { character(random) } else { 'x' })
        .collect()
}

/// A random value of a shape. Serializing it twice gives the same value.
struct Sample<'a> {
    shape: &'a Shape,
    seed: u64,
}

impl Serialize for Sample<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let random = &mut fastrand::Rng::with_seed(self.seed);
        let count = random.usize(..4);
        let seeds = RefCell::new(random.fork());
        let sample = |shape| Sample { shape, seed: seeds.borrow_mut().u64(..) };
        match self.shape {
            Shape::Scalar(Scalar::Bool) => to.serialize_bool(random.bool()),
            Shape::Scalar(Scalar::U8) => to.serialize_u8(random.u8(..)),
            Shape::Scalar(Scalar::U64) => to.serialize_u64(integer(random)),
            Shape::Scalar(Scalar::I64) => {
                to.serialize_i64(integer(random).cast_signed().wrapping_mul(random.i64(-1..=1)))
            }
            Shape::Scalar(Scalar::I128) => to.serialize_i128(random.i128(..) >> random.u32(..128)),
            Shape::Scalar(Scalar::F32) => {
                to.serialize_f32((float(random) as f32).clamp(f32::MIN, f32::MAX))
            }
            Shape::Scalar(Scalar::F64) => to.serialize_f64(float(random)),
            Shape::Scalar(Scalar::Char) => to.serialize_char(character(random)),
            Shape::Scalar(Scalar::Str) => to.collect_str(&text(random)),
            Shape::Scalar(Scalar::String) => to.serialize_str(&text(random)),
            Shape::Scalar(Scalar::Bytes) => to.serialize_bytes(text(random).as_bytes()),
            Shape::Scalar(Scalar::Unit) => to.serialize_unit(),
            Shape::Option(_) if count == 0 => to.serialize_none(),
            Shape::Option(inner) => to.serialize_some(&sample(inner)),
            Shape::Newtype(inner) => to.serialize_newtype_struct("Newtype", &sample(inner)),
            Shape::Any(inner) | Shape::Ignored(inner) => sample(inner).serialize(to),
            Shape::List(item) => to.collect_seq((0..count).map(|_| sample(item))),
            Shape::Tuple(items) => to.collect_seq(items.iter().map(sample)),
            Shape::Raw => {
                serde_json::from_str::<&RawValue>(r#"{"a": [1.0, "é"]}"#).unwrap().serialize(to)
            }
            Shape::Map(key, value) => {
                let mut map = to.serialize_map(None)?;
                for _ in 0..count {
                    map.serialize_entry(
                        &Sample { shape: &Shape::Scalar(*key), seed: random.u64(..) },
                        &sample(value),
                    )?;
                }
                map.end()
            }
            Shape::Struct(fields) => {
                let mut object = to.serialize_struct("Struct", fields.len())?;
                NAMES
                    .into_iter()
                    .zip(fields)
                    .try_for_each(|(name, field)| object.serialize_field(name, &sample(field)))?;
                object.end()
            }
            Shape::Enum(fields) => match (count, &fields[..]) {
                (1, [first, ..]) => {
                    to.serialize_newtype_variant("Enum", 1, NAMES[1], &sample(first))
                }
                (2, _) => {
                    let mut array =
                        to.serialize_tuple_variant("Enum", 2, NAMES[2], fields.len())?;
                    fields.iter().try_for_each(|field| array.serialize_field(&sample(field)))?;
                    array.end()
                }
                (3, _) => {
                    let mut object =
                        to.serialize_struct_variant("Enum", 3, NAMES[5], fields.len())?;
                    NAMES.into_iter().zip(fields).try_for_each(|(name, field)| {
                        object.serialize_field(name, &sample(field))
                    })?;
                    object.end()
                }
                _ => to.serialize_unit_variant("Enum", 0, NAMES[4]),
            },
        }
    }
}

/// Reads a value of a shape, and returns the calls of its visitor as text.
#[derive(Clone, Copy)]
enum Trace<'a> {
    Of(&'a Shape),
    Fields(&'a [Shape]),
    Untyped,
}

impl<'de> DeserializeSeed<'de> for Trace<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<String, D::Error> {
        let Self::Of(shape) = self else { return from.deserialize_any(self) };
        match shape {
            Shape::Scalar(Scalar::Bool) => from.deserialize_bool(self),
            Shape::Scalar(Scalar::U8) => u8::deserialize(from).map(|number| number.to_string()),
            Shape::Scalar(Scalar::U64) => from.deserialize_u64(self),
            Shape::Scalar(Scalar::I64) => from.deserialize_i64(self),
            Shape::Scalar(Scalar::I128) => from.deserialize_i128(self),
            Shape::Scalar(Scalar::F32) => from.deserialize_f32(self),
            Shape::Scalar(Scalar::F64) => from.deserialize_f64(self),
            Shape::Scalar(Scalar::Char) => from.deserialize_char(self),
            Shape::Scalar(Scalar::Str) => from.deserialize_str(self),
            Shape::Scalar(Scalar::String) => from.deserialize_string(self),
            Shape::Scalar(Scalar::Bytes) => from.deserialize_byte_buf(self),
            Shape::Scalar(Scalar::Unit) => from.deserialize_unit(self),
            Shape::Option(_) => from.deserialize_option(self),
            Shape::Newtype(_) => from.deserialize_newtype_struct("Newtype", self),
            Shape::List(_) => from.deserialize_seq(self),
            Shape::Tuple(items) => from.deserialize_tuple(items.len(), Self::Fields(items)),
            Shape::Map(..) => from.deserialize_map(self),
            Shape::Struct(fields) => {
                from.deserialize_struct("Struct", &NAMES, Self::Fields(fields))
            }
            Shape::Enum(_) => from.deserialize_enum("Enum", &NAMES, self),
            Shape::Any(_) => from.deserialize_any(Self::Untyped),
            Shape::Ignored(_) => from.deserialize_ignored_any(self),
            Shape::Raw => Box::<RawValue>::deserialize(from).map(|json| json.to_string()),
        }
    }
}

impl Trace<'_> {
    /// Returns the trace for the content of an option, a newtype, a list or a map.
    fn inner(self) -> Self {
        match self {
            Self::Of(
                Shape::Option(inner)
                | Shape::Newtype(inner)
                | Shape::List(inner)
                | Shape::Map(_, inner),
            ) => Self::Of(inner),
            _ => Self::Untyped,
        }
    }
}

macro_rules! scalars {
    ($($method:ident: $type:ty),*) => {$(
        fn $method<E>(self, value: $type) -> Result<String, E> {
            Ok(format!("{}({value:?})", stringify!($method)))
        }
    )*};
}

impl<'de> Visitor<'de> for Trace<'_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("anything")
    }

    scalars!(visit_bool: bool, visit_u64: u64, visit_i64: i64, visit_i128: i128, visit_f64: f64);
    scalars!(visit_str: &str, visit_bytes: &[u8]);

    fn visit_unit<E>(self) -> Result<String, E> {
        Ok("unit".to_owned())
    }

    fn visit_none<E>(self) -> Result<String, E> {
        Ok("none".to_owned())
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<String, D::Error> {
        Ok(format!("some({})", self.inner().deserialize(from)?))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> Result<String, D::Error> {
        Ok(format!("newtype({})", self.inner().deserialize(from)?))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<String, A::Error> {
        let mut traces = Vec::new();
        if let Self::Fields(fields) = self {
            for field in fields {
                traces.extend(items.next_element_seed(Self::Of(field))?);
            }
        } else {
            while let Some(trace) = items.next_element_seed(self.inner())? {
                traces.push(trace);
            }
        }
        Ok(format!("{traces:?}"))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut entries: A) -> Result<String, A::Error> {
        let key_shape = if let Self::Of(Shape::Map(key, _)) = self {
            Shape::Scalar(*key)
        } else {
            Shape::Scalar(Scalar::Str)
        };
        let mut traces = Vec::new();
        while let Some(key) = entries.next_key_seed(Trace::Of(&key_shape))? {
            let value = match self {
                Self::Fields(fields) => fields.get(traces.len()).map_or(Self::Untyped, Self::Of),
                _ => self.inner(),
            };
            traces.push(format!("{key}: {}", entries.next_value_seed(value)?));
        }
        Ok(format!("{{{traces:?}}}"))
    }

    fn visit_enum<A: de::EnumAccess<'de>>(self, variant: A) -> Result<String, A::Error> {
        let Self::Of(Shape::Enum(fields)) = self else {
            unreachable!("only an enum asks for a variant")
        };
        let (name, content) = variant.variant::<String>()?;
        let content = match (NAMES.iter().position(|known| *known == name), &fields[..]) {
            (Some(1), [first, ..]) => content.newtype_variant_seed(Self::Of(first))?,
            (Some(2), _) => content.tuple_variant(fields.len(), Self::Fields(fields))?,
            (Some(5), _) => content.struct_variant(&NAMES, Self::Fields(fields))?,
            _ => content.unit_variant().map(|()| String::new())?,
        };
        Ok(format!("{name}({content})"))
    }
}

fn read_quickly(shape: &Shape, json: &[u8]) -> Option<String> {
    read_with(json, |reader| Trace::Of(shape).deserialize(reader).ok())
}

fn read_with_serde_json(shape: &Shape, json: &[u8]) -> Option<String> {
    let mut from = serde_json::Deserializer::from_str(str::from_utf8(json).ok()?);
    let trace = Trace::Of(shape).deserialize(&mut from).ok()?;
    from.end().ok().map(|()| trace)
}

fn damaged(json: &[u8], random: &mut fastrand::Rng) -> Vec<u8> {
    let start = random.usize(..=json.len());
    let end =
        if random.u8(..20) == 0 { json.len() } else { (start + random.usize(..3)).min(json.len()) };
    let byte = [random.u8(..)];
    let inserted = match random.u8(..4) {
        0 => &[][..],
        1 => &byte,
        _ => random.choice(FRAGMENTS).unwrap().as_bytes(),
    };
    [&json[..start], inserted, &json[end..]].concat()
}

/// The variable `QUORATE_CASES` sets the number of types.
#[test]
fn random_types_have_the_bytes_and_the_values_of_serde_json() {
    let cases = std::env::var("QUORATE_CASES").map_or(5_000, |cases| cases.parse().unwrap());
    let mut damaged_but_read = 0;
    for seed in 0..cases {
        let random = &mut fastrand::Rng::with_seed(seed);
        let shape = shape(random, 3);
        let sample = Sample { shape: &shape, seed: random.u64(..) };
        let json = serde_json::to_string(&sample).ok();
        assert_eq!(write(&sample), json, "seed {seed}: {shape:?}");
        let Some(json) = json else { continue };
        // The reader must not give up on what the writer wrote, except on the blanks of raw JSON.
        let is_usual = !format!("{shape:?}").contains("Raw");
        let read = read_quickly(&shape, json.as_bytes());
        if is_usual || read.is_some() {
            assert_eq!(read, read_with_serde_json(&shape, json.as_bytes()), "seed {seed}: {json}");
        }
        for _ in 0..8 {
            let json = damaged(json.as_bytes(), random);
            if let Some(read) = read_quickly(&shape, &json) {
                damaged_but_read += 1;
                assert_eq!(
                    Some(read),
                    read_with_serde_json(&shape, &json),
                    "seed {seed}: {}",
                    json.escape_ascii()
                );
            }
        }
    }
    assert!(damaged_but_read > cases / 2, "the damage is too heavy to compare values");
}

/// Runs the comparison above under Valgrind, which finds each access beyond a block and each use of unwritten bytes.
#[test]
#[ignore = "tools"]
fn random_types_touch_only_their_own_memory() {
    let output = std::process::Command::new("valgrind")
        .args(["--quiet", "--error-exitcode=1", "--partial-loads-ok=no"])
        .arg(std::env::current_exe().unwrap())
        .arg("random_types_have_the_bytes_and_the_values_of_serde_json")
        .env("QUORATE_CASES", "1000")
        .output()
        .expect("valgrind is installed");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}{}", String::from_utf8_lossy(&output.stderr));
    assert!(report.contains(" 1 passed"), "{report}");
}

#[test]
fn numbers_and_texts_have_the_bytes_of_serde_json_and_read_back() {
    #[track_caller]
    fn check<T: Serialize + de::DeserializeOwned + fmt::Debug>(value: &T) {
        let mut json = write(value).unwrap();
        assert_eq!(json, serde_json::to_string(value).unwrap());
        // The text tells -0.0 from 0.0.
        assert_eq!(format!("{:?}", read_text::<T>(&mut json)), format!("Some({value:?})"));
    }
    let random = &mut fastrand::Rng::with_seed(1);
    for _ in 0..30_000 {
        check(&integer(random));
        check(&integer(random).cast_signed());
        check(&float(random));
        check(&text(random));
    }
}

#[test]
fn codec_gives_up_on_what_a_collection_must_refuse() {
    assert_eq!(write(&[f64::NAN]), None);
    assert_eq!(write(&[f32::INFINITY]), None);
    let nested =
        |levels| (0..levels).fold(serde_json::json!(1), |inner, _| serde_json::json!([inner]));
    assert!(write(&nested(100)).is_some());
    assert_eq!(write(&nested(101)), None);
    assert_eq!(read::<serde_json::Value>(&mut "[".repeat(100_000).into_bytes()), None);
}

#[test]
fn codec_gives_up_if_a_type_ignores_an_error() {
    #[derive(Debug, PartialEq)]
    struct Lenient(u8);

    impl<'de> Deserialize<'de> for Lenient {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            Ok(Self(u8::deserialize(from).unwrap_or(0)))
        }
    }

    assert_eq!(read(&mut b"[7]".to_vec()), Some([Lenient(7)]));
    assert_eq!(read::<[Lenient; 1]>(&mut b"[]".to_vec()), None);
    assert_eq!(read::<[Lenient; 1]>(&mut b"[700]".to_vec()), None);
}

#[test]
fn type_that_keeps_an_error_gets_the_text_of_serde_json() {
    #[derive(Debug, PartialEq, Serialize)]
    struct Checked(Result<u8, String>);

    impl<'de> Deserialize<'de> for Checked {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            let even = u8::deserialize(from).and_then(|number| match number % 2 {
                0 => Ok(number),
                _ => Err(de::Error::custom("odd")),
            });
            Ok(Self(even.map_err(|error| error.to_string())))
        }
    }

    let decoded = <crate::Json as crate::Codec<_>>::decode(b"[2,3]");
    assert_eq!(decoded, Ok([Checked(Ok(2)), Checked(Err("odd".to_owned()))]));
}

#[test]
fn only_blanks_between_tokens_are_removed() {
    let compact = without_blanks(br#"{"a, b": ["\\", "\": ", 1 2]}"#);
    assert_eq!(compact.unwrap(), br#"{"a, b":["\\","\": ",1 2]}"#);
    assert_eq!(without_blanks(br#"{"a":", "}"#), None);
}
