//! The `Serializer` of the quick codec. It writes the bytes of serde_json.

use std::fmt::Write as _;

use serde::ser::{self, Serialize, Serializer};

use super::buffers::{push_digits, push_unescaped};
use super::words::{bytes_before, digits_of};
use super::{GiveUp, WAS_ERROR_SHOWN, is_private_to_serde_json};
use crate::codec::inspector::JSON_DEPTH_MAX;

type Result<T> = std::result::Result<T, GiveUp>;

/// Room for most rows, and for the padding with which they are read back.
const FIRST_CAPACITY: usize = 1024;
/// The first number that does not fit into a word of digits.
const NINE_DIGITS: u64 = 100_000_000;

pub(super) struct Writer {
    json: String,
    /// The number of arrays and objects around the next value.
    depth: u32,
    /// A `Serialize` may ignore an error and write on, but serde_json would have written more then.
    has_failed: bool,
}

impl Writer {
    #[inline]
    pub(super) fn new() -> Self {
        Self { json: String::with_capacity(FIRST_CAPACITY), depth: 0, has_failed: false }
    }

    #[inline]
    pub(super) fn finish(self) -> Option<String> {
        if WAS_ERROR_SHOWN.take() || self.has_failed { None } else { Some(self.json) }
    }

    #[cold]
    fn give_up<T>(&mut self) -> Result<T> {
        self.has_failed = true;
        Err(GiveUp)
    }

    #[inline(always)]
    fn token(&mut self, token: &str) -> Result<()> {
        self.json.push_str(token);
        Ok(())
    }

    /// Lets serde_json write one value.
    #[inline(never)]
    fn delegate<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        match serde_json::to_string(value) {
            Ok(json) => self.token(&json),
            Err(_) => self.give_up(),
        }
    }

    #[inline(never)]
    fn unsigned(&mut self, number: u64) {
        if number < 10 {
            return push_digits(&mut self.json, number, 1);
        }
        if number >= NINE_DIGITS {
            return self.long_unsigned(number);
        }
        let digits = digits_of(number);
        let leading_zeros = bytes_before(digits) & 7;
        push_digits(&mut self.json, digits >> (8 * leading_zeros), 8 - leading_zeros);
    }

    #[inline(never)]
    fn long_unsigned(&mut self, number: u64) {
        self.unsigned(number / NINE_DIGITS);
        push_digits(&mut self.json, digits_of(number % NINE_DIGITS), 8);
    }

    #[inline(always)]
    fn signed(&mut self, number: i64) {
        if number < 0 {
            self.json.push('-');
        }
        self.unsigned(number.unsigned_abs());
    }

    /// Writes a float with at most 7 digits before the point and 8 after it. Returns false for any other.
    ///
    /// No two numbers of 15 digits are the same `f64`. So if such a number reads back as `number`, it has the fewest
    /// digits, and serde_json would choose it too.
    #[inline(never)]
    fn short_float(&mut self, number: f64) -> bool {
        const SCALE: f64 = NINE_DIGITS as f64;
        let magnitude = number.abs();
        let scaled = (magnitude * SCALE + 0.5) as u64;
        // serde_json writes a smaller number with an exponent.
        let is_in_range = magnitude == 0.0 || (1e-4..1e7).contains(&magnitude);
        if !is_in_range || scaled as f64 / SCALE != magnitude {
            return false;
        }
        if number.is_sign_negative() {
            self.json.push('-');
        }
        self.unsigned(scaled / NINE_DIGITS);
        self.json.push('.');
        let fraction = digits_of(scaled % NINE_DIGITS);
        let trailing_zeros = (fraction | 1).leading_zeros() as usize / 8;
        push_digits(&mut self.json, fraction, 8 - trailing_zeros);
        true
    }

    #[inline(never)]
    fn string(&mut self, text: &str) {
        self.escaped("\"", text, "\"");
    }

    /// Writes `{"name":` or `,"name":`. `before` is the part before the name.
    #[inline(always)]
    fn name(&mut self, before: &str, name: &str) {
        self.escaped(before, name, "\":");
    }

    /// Writes `text` with its escapes, between two constants.
    #[inline(always)]
    fn escaped(&mut self, before: &str, text: &str, after: &str) {
        let written = push_unescaped(&mut self.json, before, text, after);
        if written != text.len() {
            self.escaped_rest(text, written, after);
        }
    }

    /// Goes on with `text`, whose byte at `position` needs an escape.
    #[inline(never)]
    fn escaped_rest(&mut self, text: &str, mut position: usize, after: &str) {
        while let Some(byte) = text.as_bytes().get(position) {
            match byte {
                b'"' => self.json.push_str(r#"\""#),
                b'\\' => self.json.push_str(r"\\"),
                b'\n' => self.json.push_str(r"\n"),
                b'\r' => self.json.push_str(r"\r"),
                b'\t' => self.json.push_str(r"\t"),
                0x08 => self.json.push_str(r"\b"),
                0x0c => self.json.push_str(r"\f"),
                other => write!(self.json, r"\u{other:04x}").expect("a string takes any text"),
            }
            position += 1;
            position += push_unescaped(&mut self.json, "", &text[position..], "");
        }
        self.json.push_str(after);
    }

    /// Writes the key of an entry, which must be a string. A number or a `bool` gets quotes.
    #[inline]
    fn key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        let begin = self.json.len();
        key.serialize(&mut *self)?;
        match self.json.as_bytes().get(begin) {
            Some(b'"') => self.token(":"),
            Some(b'-' | b'0'..=b'9' | b't' | b'f') => {
                self.json.insert(begin, '"');
                self.token("\":")
            }
            _ => self.give_up(),
        }
    }

    /// Begins an array or object. Its opening bracket is written with its first part.
    #[inline(always)]
    fn open(&mut self) -> Result<Parts<'_>> {
        let outer_depth = self.depth;
        self.descend()?;
        Ok(Parts { writer: self, outer_depth, is_first: true, foreign_name: None })
    }

    /// Begins the content of a variant with several fields, such as the array in `{"name":[..]}`.
    #[inline]
    fn open_variant(&mut self, name: &str) -> Result<Parts<'_>> {
        let outer_depth = self.depth;
        self.descend()?;
        self.name("{\"", name);
        Ok(Parts { outer_depth, ..self.open()? })
    }

    #[inline(always)]
    fn descend(&mut self) -> Result<()> {
        if self.depth >= JSON_DEPTH_MAX {
            return self.give_up();
        }
        self.depth += 1;
        Ok(())
    }
}

macro_rules! integers {
    ($write:ident: $($method:ident $type:ty),*) => {$(
        #[inline(always)]
        fn $method(self, number: $type) -> Result<()> {
            self.$write(number.into());
            Ok(())
        }
    )*};
}

impl<'a> Serializer for &'a mut Writer {
    type Ok = ();
    type Error = GiveUp;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Parts<'a>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Parts<'a>;

    integers!(unsigned: serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64);
    integers!(signed: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64);

    fn serialize_u128(self, number: u128) -> Result<()> {
        self.delegate(&number)
    }

    fn serialize_i128(self, number: i128) -> Result<()> {
        self.delegate(&number)
    }

    fn serialize_f32(self, number: f32) -> Result<()> {
        if number.is_finite() { self.delegate(&number) } else { self.give_up() }
    }

    fn serialize_f64(self, number: f64) -> Result<()> {
        if self.short_float(number) {
            return Ok(());
        }
        if number.is_finite() { self.delegate(&number) } else { self.give_up() }
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Result<()> {
        if value { self.token("true") } else { self.token("false") }
    }

    fn serialize_char(self, character: char) -> Result<()> {
        self.serialize_str(character.encode_utf8(&mut [0; 4]))
    }

    #[inline(always)]
    fn serialize_str(self, text: &str) -> Result<()> {
        self.string(text);
        Ok(())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<()> {
        self.collect_seq(bytes)
    }

    #[inline]
    fn serialize_none(self) -> Result<()> {
        self.token("null")
    }

    #[inline(always)]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_unit(self) -> Result<()> {
        self.token("null")
    }

    #[inline]
    fn serialize_unit_struct(self, _: &'static str) -> Result<()> {
        self.token("null")
    }

    #[inline]
    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<()> {
        self.serialize_str(variant)
    }

    #[inline(always)]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<()> {
        value.serialize(self)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<()> {
        let mut object = self.open()?;
        object.field(variant, value)?;
        object.close("{}", "}")
    }

    #[inline(always)]
    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>> {
        self.open()
    }

    #[inline(always)]
    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>> {
        self.open()
    }

    #[inline(always)]
    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>> {
        self.open()
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a>> {
        self.open_variant(variant)
    }

    #[inline(always)]
    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'a>> {
        self.open()
    }

    #[inline(always)]
    fn serialize_struct(self, name: &'static str, length: usize) -> Result<Parts<'a>> {
        let is_foreign = is_private_to_serde_json(name);
        if is_foreign && length != 1 {
            return self.give_up();
        }
        Ok(Parts { foreign_name: if is_foreign { Some(name) } else { None }, ..self.open()? })
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts<'a>> {
        self.open_variant(variant)
    }
}

/// The elements of an array, or the entries of an object.
pub(super) struct Parts<'a> {
    writer: &'a mut Writer,
    outer_depth: u32,
    is_first: bool,
    /// The name of a struct that only serde_json can write.
    foreign_name: Option<&'static str>,
}

impl Parts<'_> {
    /// Writes the opening bracket before the first part, and a comma before each other one.
    #[inline(always)]
    fn separate(&mut self, open: char) {
        if std::mem::take(&mut self.is_first) {
            self.writer.json.push(open);
        } else {
            self.writer.json.push(',');
        }
    }

    #[inline(always)]
    fn element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        self.separate('[');
        value.serialize(&mut *self.writer)
    }

    #[inline(always)]
    fn field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<()> {
        if std::mem::take(&mut self.is_first) {
            self.writer.name("{\"", name);
        } else {
            self.writer.name(",\"", name);
        }
        value.serialize(&mut *self.writer)
    }

    /// Ends the array or object. Without parts, its opening bracket is still missing too.
    #[inline(always)]
    fn close(self, without_parts: &str, after_parts: &str) -> Result<()> {
        self.writer.depth = self.outer_depth;
        if self.is_first {
            self.writer.token(without_parts)
        } else {
            self.writer.token(after_parts)
        }
    }
}

/// A struct with one field.
struct ForeignStruct<'a, T: ?Sized> {
    name: &'static str,
    field: &'static str,
    value: &'a T,
}

impl<T: Serialize + ?Sized> Serialize for ForeignStruct<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct(self.name, 1)?;
        ser::SerializeStruct::serialize_field(&mut fields, self.field, self.value)?;
        ser::SerializeStruct::end(fields)
    }
}

/// Implements one of serde's traits for the parts of an array.
macro_rules! elements {
    ($trait:ident::$method:ident, $without_parts:literal, $after_parts:literal) => {
        impl ser::$trait for Parts<'_> {
            type Ok = ();
            type Error = GiveUp;

            #[inline(always)]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
                self.element(value)
            }

            #[inline(always)]
            fn end(self) -> Result<()> {
                self.close($without_parts, $after_parts)
            }
        }
    };
}

elements!(SerializeSeq::serialize_element, "[]", "]");
elements!(SerializeTuple::serialize_element, "[]", "]");
elements!(SerializeTupleStruct::serialize_field, "[]", "]");
elements!(SerializeTupleVariant::serialize_field, "[]}", "]}");

impl ser::SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = GiveUp;

    #[inline]
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<()> {
        self.separate('{');
        self.writer.key(key)
    }

    #[inline]
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<()> {
        value.serialize(&mut *self.writer)
    }

    #[inline]
    fn end(self) -> Result<()> {
        self.close("{}", "}")
    }
}

impl ser::SerializeStruct for Parts<'_> {
    type Ok = ();
    type Error = GiveUp;

    #[inline(always)]
    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        field: &'static str,
        value: &T,
    ) -> Result<()> {
        match self.foreign_name {
            Some(name) => self.writer.delegate(&ForeignStruct { name, field, value }),
            None => self.field(field, value),
        }
    }

    #[inline(always)]
    fn end(self) -> Result<()> {
        if self.foreign_name.is_some() { self.close("", "") } else { self.close("{}", "}") }
    }
}

impl ser::SerializeStructVariant for Parts<'_> {
    type Ok = ();
    type Error = GiveUp;

    #[inline(always)]
    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        field: &'static str,
        value: &T,
    ) -> Result<()> {
        self.field(field, value)
    }

    #[inline(always)]
    fn end(self) -> Result<()> {
        self.close("{}}", "}}")
    }
}
