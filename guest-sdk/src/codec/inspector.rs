//! A serde `Serializer` that writes nothing, but reduces a value to one number. The codecs use it to
//! tell whether a value survives encoding and decoding. It has two modes:
//!
//! - [`fingerprint`] hashes all that `Serialize` shows: names, kinds of numbers, and each `Some`.
//!   Stored types need not implement `PartialEq`, so a value is compared with its decoded copy by
//!   this hash.
//! - [`count_options`] only counts the `Some`s, which JSON can lose: it writes `Some(None)` as `null`.
//!
//! Both modes fail for a part that the format cannot represent, such as NaN in JSON.

use std::fmt;
use std::marker::PhantomData;

use serde::ser::{self, Serialize, Serializer};

use super::quick::short_word;

/// Maximum nesting of stored JSON. It is below the 127 levels that decoders read, because a value may later be wrapped
/// in a few more levels, for example as an item in a page of a query's results.
pub(super) const JSON_DEPTH_MAX: u32 = 100;
/// The levels of JSON that an array or object adds.
const ONE_LEVEL: u32 = 1;
/// The levels that a variant with several fields adds: `{"Name":[..]}`.
const TWO_LEVELS: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    #[cfg_attr(not(feature = "postcard"), allow(dead_code, reason = "only its codec uses it"))]
    Postcard,
}

/// A part of a value that the format cannot represent.
#[derive(Debug)]
pub(super) struct Unfit {
    cause: &'static str,
    /// The innermost field of a struct around that part.
    field: Option<&'static str>,
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.cause)?;
        self.field.map_or(Ok(()), |field| write!(f, ", in the field `{field}`"))
    }
}

impl std::error::Error for Unfit {}

impl ser::Error for Unfit {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self { cause: "`Serialize` fails for the value", field: None }
    }
}

/// The fingerprint of a value, or the number of its `Some`s.
type Inspected = Result<u64, Unfit>;

/// Returns the fingerprint of a value. The order of elements does not count, because a `HashSet` has none.
pub(super) fn fingerprint<T: Serialize>(value: &T, format: Format) -> Inspected {
    value.serialize(Inspector::<Fingerprint>::new(format))
}

/// Fails if a part of the value has no encoding. Otherwise returns the number of `Some`s in the value. This does not
/// hash strings, so it costs little.
pub(super) fn count_options<T: Serialize>(value: &T, format: Format) -> Inspected {
    value.serialize(Inspector::<OptionCount>::new(format))
}

/// Tells the kinds of values apart in a fingerprint. The kind of an integer is its number of bits, plus 1 if it is
/// signed. These kinds begin at 1000, so that they differ from the kinds of integers.
#[derive(Clone, Copy)]
enum Kind {
    Bool = 1000,
    F32,
    F64,
    Char,
    Text,
    Bytes,
    None,
    Some,
    Unit,
    Name,
    List,
    Map,
}

/// The arithmetic that reduces a value to one number.
trait Mode: Copy {
    /// The result for a `Some` itself, without the value inside it.
    const SOME: u64;
    /// True if strings affect the result.
    const NEEDS_TEXT: bool;
    /// True if [`JSON_DEPTH_MAX`] applies.
    const LIMITS_DEPTH: bool;

    /// Combines two results.
    fn mix(first: u64, second: u64) -> u64;

    /// Returns the result for a value without parts.
    fn scalar(kind: u64, bits: u64) -> u64;

    /// Returns the result for a string, a name or bytes.
    fn bytes(kind: Kind, bytes: &[u8]) -> u64;
}

/// The mode of [`fingerprint`].
#[derive(Clone, Copy)]
struct Fingerprint;

impl Mode for Fingerprint {
    const SOME: u64 = Kind::Some as u64;
    const NEEDS_TEXT: bool = true;
    // The limit applies only to values that will be stored, and only these get a fingerprint.
    const LIMITS_DEPTH: bool = true;

    /// Multiplies by 2^64 divided by the golden ratio, a usual constant for spreading bits.
    fn mix(first: u64, second: u64) -> u64 {
        let product = (first.rotate_left(23) ^ second).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    }

    fn scalar(kind: u64, bits: u64) -> u64 {
        Self::mix(kind, bits)
    }

    /// Hashes eight bytes at a time.
    fn bytes(kind: Kind, bytes: &[u8]) -> u64 {
        let (words, rest) = bytes.as_chunks::<8>();
        // Pack the remaining bytes into one word, followed by a 1. Without the 1, `[0]` and `[0, 0]` would be equal.
        let last = short_word(rest) | 1_u64.wrapping_shl(8 * rest.len() as u32);
        let words = words.iter().map(|word| u64::from_le_bytes(*word));
        words.fold(Self::mix(kind as u64, last), Self::mix)
    }
}

/// The mode of [`count_options`]: each `Some` counts 1, and everything else 0.
#[derive(Clone, Copy)]
struct OptionCount;

impl Mode for OptionCount {
    const SOME: u64 = 1;
    const NEEDS_TEXT: bool = false;
    const LIMITS_DEPTH: bool = false;

    fn mix(first: u64, second: u64) -> u64 {
        first + second
    }

    fn scalar(_: u64, _: u64) -> u64 {
        0
    }

    fn bytes(_: Kind, _: &[u8]) -> u64 {
        0
    }
}

/// Walks through a value, and combines its parts in the mode `M`.
#[derive(Clone, Copy)]
struct Inspector<M> {
    format: Format,
    /// The number of JSON arrays and objects around the current value.
    depth: u32,
    mode: PhantomData<M>,
}

impl<M: Mode> Inspector<M> {
    fn new(format: Format) -> Self {
        Self { format, depth: 0, mode: PhantomData }
    }

    fn name(name: &str) -> u64 {
        M::bytes(Kind::Name, name.as_bytes())
    }

    fn variant(name: &str, index: u32) -> u64 {
        M::scalar(Self::name(name), index.into())
    }

    /// `scalar` takes only two 64-bit words, and the lower half of `bits` fills one. So `kind` shares the other word
    /// with the upper half.
    fn integer(kind: u64, bits: i128) -> u64 {
        let upper_half = bits >> 64;
        // `kind` is below 256. Move the upper half left by one byte, so that a small one cannot turn one kind into
        // another. Its top byte then no longer fits, and is added at the low end.
        let shifted = (upper_half << 8) as u64;
        let top_byte = (upper_half >> 56) as u64;
        M::scalar(kind ^ shifted ^ top_byte, bits as u64)
    }

    /// JSON has no encoding for NaN and infinity.
    fn float(self, kind: Kind, bits: u64, is_finite: bool) -> Inspected {
        if !is_finite && self.format == Format::Json {
            return Err(Unfit { cause: "a number is NaN or infinite", field: None });
        }
        Ok(M::scalar(kind as u64, bits))
    }

    /// Begins a value with parts, such as a list or a struct. `start` is the hash of its kind or name, and 0 in a
    /// count. In JSON, the parts are `levels` deeper than the value.
    fn open(self, start: u64, levels: u32) -> Result<Parts<M>, Unfit> {
        let depth = self.depth + levels;
        if M::LIMITS_DEPTH && depth > JSON_DEPTH_MAX && self.format == Format::Json {
            return Err(Unfit { cause: "the value has more than 100 levels", field: None });
        }
        Ok(Parts { inspector: Self { depth, ..self }, start, sum: 0, key: 0 })
    }
}

/// Implements the `Serializer` methods for integers. The hash covers the width, the signedness and
/// the value.
macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        fn $method(self, value: $type) -> Inspected {
            let is_signed = <$type>::MIN != 0;
            let kind = u64::from(<$type>::BITS) + u64::from(is_signed);
            Ok(Self::integer(kind, value as i128))
        }
    )*};
}

#[allow(clippy::cast_lossless, clippy::unnecessary_cast, reason = "one macro serves all integers")]
impl<M: Mode> Serializer for Inspector<M> {
    type Ok = u64;
    type Error = Unfit;
    type SerializeSeq = Parts<M>;
    type SerializeTuple = Parts<M>;
    type SerializeTupleStruct = Parts<M>;
    type SerializeTupleVariant = Parts<M>;
    type SerializeMap = Parts<M>;
    type SerializeStruct = Parts<M>;
    type SerializeStructVariant = Parts<M>;

    integers!(serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64);
    integers!(serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64);
    integers!(serialize_u128: u128, serialize_i128: i128);

    fn is_human_readable(&self) -> bool {
        self.format == Format::Json
    }

    fn serialize_bool(self, value: bool) -> Inspected {
        Ok(M::scalar(Kind::Bool as u64, value.into()))
    }

    fn serialize_f32(self, value: f32) -> Inspected {
        self.float(Kind::F32, value.to_bits().into(), value.is_finite())
    }

    fn serialize_f64(self, value: f64) -> Inspected {
        self.float(Kind::F64, value.to_bits(), value.is_finite())
    }

    fn serialize_char(self, value: char) -> Inspected {
        Ok(M::scalar(Kind::Char as u64, value.into()))
    }

    fn serialize_str(self, text: &str) -> Inspected {
        // A `Decimal` can be "-0.00", and is then read back as the equal "0.00". So ignore the sign of a zero.
        let is_zero = |digits: &&str| digits.bytes().all(|digit| matches!(digit, b'0' | b'.'));
        let text = text.strip_prefix('-').filter(is_zero).unwrap_or(text);
        Ok(M::bytes(Kind::Text, text.as_bytes()))
    }

    fn collect_str<T: fmt::Display + ?Sized>(self, value: &T) -> Inspected {
        if M::NEEDS_TEXT { self.serialize_str(&value.to_string()) } else { Ok(0) }
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Inspected {
        Ok(M::bytes(Kind::Bytes, bytes))
    }

    fn serialize_none(self) -> Inspected {
        Ok(M::scalar(Kind::None as u64, 0))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Inspected {
        Ok(M::mix(M::SOME, value.serialize(self)?))
    }

    fn serialize_unit(self) -> Inspected {
        Ok(M::scalar(Kind::Unit as u64, 0))
    }

    fn serialize_unit_struct(self, name: &str) -> Inspected {
        Ok(Self::name(name))
    }

    fn serialize_unit_variant(self, name: &str, index: u32, _: &str) -> Inspected {
        Ok(Self::variant(name, index))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Inspected {
        Ok(M::mix(Self::name(name), value.serialize(self)?))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &str,
        index: u32,
        _: &str,
        value: &T,
    ) -> Inspected {
        let mut parts = self.open(Self::variant(name, index), ONE_LEVEL)?;
        parts.add(value)?;
        Ok(parts.close())
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<M>, Unfit> {
        self.open(M::scalar(Kind::List as u64, 0), ONE_LEVEL)
    }

    fn serialize_tuple(self, length: usize) -> Result<Parts<M>, Unfit> {
        // `serialize_seq` passes 0 instead of a length. Adding 1 keeps an empty tuple different from a sequence.
        self.open(M::scalar(Kind::List as u64, 1 + length as u64), ONE_LEVEL)
    }

    fn serialize_tuple_struct(self, name: &str, _: usize) -> Result<Parts<M>, Unfit> {
        self.open(Self::name(name), ONE_LEVEL)
    }

    fn serialize_tuple_variant(
        self,
        name: &str,
        index: u32,
        _: &str,
        _: usize,
    ) -> Result<Parts<M>, Unfit> {
        self.open(Self::variant(name, index), TWO_LEVELS)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<M>, Unfit> {
        self.open(M::scalar(Kind::Map as u64, 0), ONE_LEVEL)
    }

    fn serialize_struct(self, name: &str, _: usize) -> Result<Parts<M>, Unfit> {
        self.open(Self::name(name), ONE_LEVEL)
    }

    fn serialize_struct_variant(
        self,
        name: &str,
        index: u32,
        _: &str,
        _: usize,
    ) -> Result<Parts<M>, Unfit> {
        self.open(Self::variant(name, index), TWO_LEVELS)
    }
}

/// The elements, entries or fields of a value.
struct Parts<M> {
    inspector: Inspector<M>,
    /// The result for the kind or name of the whole value.
    start: u64,
    /// The sum of the results for the parts so far. A sum does not depend on their order.
    sum: u64,
    /// The result for the key or the name of the next part. It stays 0 for elements.
    key: u64,
}

impl<M: Mode> Parts<M> {
    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unfit> {
        let part = M::mix(self.key, value.serialize(self.inspector)?);
        self.sum = self.sum.wrapping_add(part);
        Ok(())
    }

    fn close(self) -> u64 {
        M::mix(self.start, self.sum)
    }
}

/// Implements one of serde's traits for compound values, with these methods and `end`.
macro_rules! parts {
    ($trait:ident, $($methods:tt)*) => {
        impl<M: Mode> ser::$trait for Parts<M> {
            type Ok = u64;
            type Error = Unfit;

            $($methods)*

            fn end(self) -> Inspected {
                Ok(self.close())
            }
        }
    };
}

/// Implements the traits whose parts have no names.
macro_rules! elements {
    ($($trait:ident::$method:ident),*) => {$(
        parts! {
            $trait,
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unfit> {
                self.add(value)
            }
        }
    )*};
}

/// Implements the traits whose parts are named fields.
macro_rules! fields {
    ($($trait:ident),*) => {$(
        parts! {
            $trait,
            fn serialize_field<T>(&mut self, name: &'static str, value: &T) -> Result<(), Unfit>
            where
                T: Serialize + ?Sized,
            {
                self.key = Inspector::<M>::name(name);
                self.add(value).map_err(|unfit| Unfit { field: unfit.field.or(Some(name)), ..unfit })
            }

            // JSON can leave out a field. postcard has no names, and would read the next field in its place.
            fn skip_field(&mut self, name: &'static str) -> Result<(), Unfit> {
                if self.inspector.format == Format::Json {
                    return Ok(());
                }
                Err(Unfit { cause: "`skip_serializing_if` leaves out a value", field: Some(name) })
            }
        }
    )*};
}

elements!(SerializeSeq::serialize_element, SerializeTuple::serialize_element);
elements!(SerializeTupleStruct::serialize_field, SerializeTupleVariant::serialize_field);
fields!(SerializeStruct, SerializeStructVariant);
parts! {
    SerializeMap,
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Unfit> {
        self.key = key.serialize(self.inspector)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Unfit> {
        self.add(value)
    }
}
