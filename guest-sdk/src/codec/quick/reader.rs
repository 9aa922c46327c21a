//! The `Deserializer` of the quick codec. It gives a visitor the same values as serde_json does.

use std::any::type_name;
use std::borrow::Cow;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, Visitor};
use serde_json::de::SliceRead;

use super::buffers::Input;
use super::words::number_of;
use super::{GiveUp, WAS_ERROR_SHOWN, is_private_to_serde_json};
use crate::codec::inspector::JSON_DEPTH_MAX;

type Result<T> = std::result::Result<T, GiveUp>;

/// The capacity with which a list begins. Growing it costs more than reading a short element.
const FIRST_CAPACITY: usize = 8;
/// An `f64` holds each integer with this many digits.
const EXACT_DIGITS: usize = 15;

/// Reads JSON without blanks.
///
/// A token that is too long for its type, such as `1.5` or `01` for an integer, needs no check of its own. Its rest is
/// not the comma or bracket that must follow.
pub(crate) struct Reader<'de> {
    input: Input<'de>,
    /// The number of arrays and objects around the next value.
    depth: u32,
    /// A `Deserialize` may ignore an error and read on, but serde_json would be at a different position then.
    has_failed: bool,
    /// True once a value was read without a type. Only then can decoding have dropped a field.
    has_read_untyped: bool,
    /// True once a value has kept its JSON as text.
    has_read_raw: bool,
}

impl<'de> Reader<'de> {
    #[inline]
    pub(super) fn new(input: Input<'de>) -> Self {
        Self { input, depth: 0, has_failed: false, has_read_untyped: false, has_read_raw: false }
    }

    /// Returns true if all JSON was read, and the value is that of serde_json.
    #[inline]
    pub(super) fn finish(self) -> bool {
        !WAS_ERROR_SHOWN.take() && !self.has_failed && self.rest().is_empty()
    }

    /// Returns the JSON that is not read yet.
    #[inline]
    pub(crate) fn rest(&self) -> &'de [u8] {
        self.input.rest()
    }

    /// Takes `token` if it comes next.
    #[inline(always)]
    pub(crate) fn take<const N: usize>(&mut self, token: &[u8; N]) -> bool {
        self.input.take(token)
    }

    /// Takes a string that is ASCII without an escape.
    #[inline(never)]
    pub(crate) fn take_plain(&mut self) -> Option<&'de str> {
        self.input.take_plain()
    }

    /// Returns true if a field may have been dropped since the last call.
    pub(crate) fn may_have_dropped_field(&mut self) -> bool {
        std::mem::take(&mut self.has_read_untyped)
    }

    pub(crate) fn has_read_raw(&self) -> bool {
        self.has_read_raw
    }

    /// Remembers an error. Each result of a `Deserializer` method passes through here.
    #[inline(always)]
    fn note<T>(&mut self, result: Result<T>) -> Result<T> {
        if result.is_err() {
            self.has_failed = true;
        }
        result
    }

    #[inline(always)]
    fn give_up<T>(&mut self) -> Result<T> {
        self.note(Err(GiveUp))
    }

    #[inline(always)]
    fn expect<const N: usize>(&mut self, token: &[u8; N]) -> Result<()> {
        if self.take(token) { Ok(()) } else { self.give_up() }
    }

    /// Lets serde_json read the next value.
    #[inline(never)]
    fn delegate<T>(
        &mut self,
        read: impl FnOnce(&mut serde_json::Deserializer<SliceRead<'de>>) -> serde_json::Result<T>,
    ) -> Result<T> {
        let mut json = serde_json::Deserializer::from_slice(self.rest());
        let value = read(&mut json);
        self.input.take_bytes(json.into_iter::<IgnoredAny>().byte_offset());
        self.note(value.map_err(|_| GiveUp))
    }

    /// Reads an array or object. `read` reads what is between the brackets.
    #[inline(always)]
    fn nested<T>(
        &mut self,
        [open, close]: [u8; 2],
        read: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let depth = self.depth;
        if depth >= JSON_DEPTH_MAX || !self.take(&[open]) {
            return self.give_up();
        }
        self.depth = depth + 1;
        let value = read(self);
        self.depth = depth;
        // Returning `value` as it is saves a copy. The flag makes the whole reading fail later.
        self.has_failed |= value.is_err() || !self.take(&[close]);
        value
    }

    /// Takes an integer without a sign. `None` if there is none, or if it has more than 64 bits.
    #[inline(never)]
    fn unsigned(&mut self) -> Option<u64> {
        let [first, second] = self.input.peek();
        if first.is_ascii_digit() && !second.is_ascii_digit() && self.take(&[first]) {
            return Some(u64::from(first - b'0'));
        }
        if first == b'0' {
            return None;
        }
        let Digits { mut number, mut count } = self.digits()?;
        while count == 8
            && let Some(more) = self.digits()
        {
            number = more.after(number)?;
            count = more.count;
        }
        Some(number)
    }

    #[inline(always)]
    fn digits(&mut self) -> Option<Digits> {
        let word = u64::from_le_bytes(self.input.peek());
        let count = self.input.take_digits();
        if count == 0 { None } else { Some(Digits { number: number_of(word, count), count }) }
    }

    #[inline(always)]
    fn visit_unsigned<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let value = self.unsigned().ok_or(GiveUp).and_then(|number| visitor.visit_u64(number));
        self.note(value)
    }

    #[inline(always)]
    fn visit_signed<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        if !self.take(b"-") {
            return self.visit_unsigned(visitor);
        }
        // serde_json reads `-0` and anything below `i64::MIN` as a float.
        let value = match self.unsigned().map(|magnitude| magnitude.cast_signed().wrapping_neg()) {
            Some(number @ ..0) => visitor.visit_i64(number),
            _ => Err(GiveUp),
        };
        self.note(value)
    }

    /// Takes a number if it is easy to read, and otherwise takes nothing.
    #[inline(never)]
    fn easy_number(&mut self) -> Option<Number> {
        let mut ahead = Self { input: self.input.clone(), ..*self };
        let is_negative = ahead.take(b"-");
        let before_digits = ahead.rest().len();
        let digits = ahead.unsigned()?;
        let number = if ahead.take(b".") {
            let fraction = ahead.digits()?;
            if before_digits.wrapping_sub(ahead.rest().len()) > EXACT_DIGITS + ".".len() {
                return None;
            }
            // Both operands are exact, so the one rounding of the division gives the nearest `f64`.
            let magnitude = fraction.after(digits)? as f64 / fraction.power_of_ten() as f64;
            Number::Float(if is_negative { -magnitude } else { magnitude })
        } else if is_negative {
            Number::Negative(
                Some(digits.cast_signed().wrapping_neg()).filter(|number| *number < 0)?,
            )
        } else {
            Number::Unsigned(digits)
        };
        if matches!(ahead.input.peek(), [b'e' | b'E' | b'0'..=b'9']) {
            return None;
        }
        self.input = ahead.input;
        Some(number)
    }

    /// Takes a string as `String::deserialize` wants it.
    #[inline(never)]
    fn owned_string(&mut self) -> Option<String> {
        self.input.take_plain_owned()
    }

    /// Takes any string.
    #[inline(never)]
    fn string(&mut self) -> Option<Cow<'de, str>> {
        if !self.take(b"\"") {
            return None;
        }
        let first_part = self.input.take_unescaped()?;
        if self.take(b"\"") {
            return Some(first_part.into());
        }
        let mut text = first_part.to_owned();
        while !self.take(b"\"") {
            text.push(self.escape()?);
            text.push_str(self.input.take_unescaped()?);
        }
        Some(text.into())
    }

    /// Takes an escape, such as `\n`.
    fn escape(&mut self) -> Option<char> {
        Some(match self.input.take_bytes(2)? {
            [b'\\', same @ (b'"' | b'\\' | b'/')] => char::from(*same),
            br"\n" => '\n',
            br"\r" => '\r',
            br"\t" => '\t',
            br"\b" => '\u{8}',
            br"\f" => '\u{c}',
            br"\u" => {
                let first = self.utf16_unit()?;
                let has_second = char::from_u32(first.into()).is_none() && self.take(br"\u");
                let second = if has_second { self.utf16_unit()? } else { 0 };
                char::decode_utf16([first, second]).next()?.ok()?
            }
            _ => return None,
        })
    }

    /// Takes four hexadecimal digits.
    fn utf16_unit(&mut self) -> Option<u16> {
        let append =
            |unit: u16, digit: &u8| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16);
        self.input.take_bytes(4)?.iter().try_fold(0, append)
    }

    /// Takes any value.
    #[inline(never)]
    fn skip(&mut self) -> Result<()> {
        self.has_read_untyped = true;
        let is_scalar = match self.input.peek() {
            [b'"'] => self.input.take_plain().is_some(),
            [b'-' | b'0'..=b'9'] => self.easy_number().is_some(),
            _ => false,
        };
        if is_scalar { Ok(()) } else { self.deserialize_any(IgnoredAny).map(drop) }
    }

    /// Visits a string that is not plain.
    #[inline(never)]
    fn visit_other_string<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let value = match self.string() {
            Some(Cow::Borrowed(text)) => visitor.visit_borrowed_str(text),
            Some(Cow::Owned(text)) => visitor.visit_string(text),
            None => Err(GiveUp),
        };
        self.note(value)
    }

    /// Visits a string that [`Input::take_plain`] may have taken already.
    #[inline(always)]
    fn visit_str<V: Visitor<'de>>(
        &mut self,
        plain: Option<&'de str>,
        visitor: V,
    ) -> Result<V::Value> {
        match plain {
            Some(text) => self.note(visitor.visit_borrowed_str(text)),
            None => self.visit_other_string(visitor),
        }
    }
}

/// A run of 1 to 8 digits.
struct Digits {
    number: u64,
    count: usize,
}

impl Digits {
    #[inline(always)]
    fn power_of_ten(&self) -> u64 {
        static POWERS: [u64; 8] =
            [10, 100, 1000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];
        POWERS[self.count.wrapping_sub(1) % 8]
    }

    /// Returns the number that has these digits after those of `earlier`, unless it overflows.
    #[inline(always)]
    fn after(&self, earlier: u64) -> Option<u64> {
        let power = self.power_of_ten();
        // Below this bound, eight more digits always fit. A checked multiplication is slow in WebAssembly.
        if earlier >= u64::MAX / 100_000_000 && earlier > u64::MAX.checked_div(power)? {
            return None;
        }
        earlier.wrapping_mul(power).checked_add(self.number)
    }
}

enum Number {
    Unsigned(u64),
    Negative(i64),
    Float(f64),
}

impl Number {
    #[inline]
    fn visit<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self {
            Self::Unsigned(number) => visitor.visit_u64(number),
            Self::Negative(number) => visitor.visit_i64(number),
            Self::Float(number) => visitor.visit_f64(number),
        }
    }
}

/// Implements methods of `Deserializer` that have the same body.
macro_rules! methods {
    ($($method:ident)*: |$this:ident, $visitor:ident| $body:expr) => {$(
        #[inline(always)]
        fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value> {
            let $this = self;
            $body
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = GiveUp;

    methods!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64: |this, visitor| this.visit_unsigned(visitor));
    methods!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64: |this, visitor| this.visit_signed(visitor));
    methods!(deserialize_u128: |this, visitor| this.delegate(|json| json.deserialize_u128(visitor)));
    methods!(deserialize_i128: |this, visitor| this.delegate(|json| json.deserialize_i128(visitor)));
    methods!(deserialize_f32: |this, visitor| this.delegate(|json| json.deserialize_f32(visitor)));
    methods!(deserialize_byte_buf: |this, visitor| this.deserialize_bytes(visitor));
    methods!(deserialize_char: |this, visitor| this.deserialize_str(visitor));

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.has_read_untyped = true;
        match self.input.peek() {
            [b'"'] => self.deserialize_str(visitor),
            [b'['] => self.deserialize_seq(visitor),
            [b'{'] => self.deserialize_map(visitor),
            [b'n'] => self.deserialize_unit(visitor),
            [b't' | b'f'] => self.deserialize_bool(visitor),
            [b'-' | b'0'..=b'9'] => {
                let before = self.input.clone();
                match self.easy_number() {
                    // With the feature `arbitrary_precision`, serde_json visits a fraction in its own way.
                    Some(Number::Float(_)) | None => {
                        self.input = before;
                        self.delegate(|json| json.deserialize_any(visitor))
                    }
                    Some(integer) => self.note(integer.visit(visitor)),
                }
            }
            _ => self.give_up(),
        }
    }

    #[inline]
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.skip()?;
        self.note(visitor.visit_unit())
    }

    #[inline]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let is_true = self.take(b"true");
        if !is_true {
            self.expect(b"false")?;
        }
        self.note(visitor.visit_bool(is_true))
    }

    #[inline]
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.easy_number() {
            Some(number) => self.note(number.visit(visitor)),
            None => self.delegate(|json| json.deserialize_f64(visitor)),
        }
    }

    #[inline(always)]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let plain = self.input.take_plain();
        self.visit_str(plain, visitor)
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let plain = self.take_plain();
        self.visit_str(plain, visitor)
    }

    #[inline(always)]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.owned_string() {
            Some(text) => self.note(visitor.visit_string(text)),
            None => self.visit_other_string(visitor),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.input.peek() == *b"[" {
            return self.deserialize_seq(visitor);
        }
        let value = match self.string() {
            Some(Cow::Borrowed(text)) => visitor.visit_borrowed_bytes(text.as_bytes()),
            Some(Cow::Owned(text)) => visitor.visit_bytes(text.as_bytes()),
            None => Err(GiveUp),
        };
        self.note(value)
    }

    #[inline(always)]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.take(b"null") { self.note(visitor.visit_none()) } else { visitor.visit_some(self) }
    }

    #[inline]
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.expect(b"null")?;
        self.note(visitor.visit_unit())
    }

    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    #[inline(always)]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        if is_private_to_serde_json(name) {
            self.has_read_untyped = true;
            self.has_read_raw = true;
            return self.delegate(|json| json.deserialize_newtype_struct(name, visitor));
        }
        visitor.visit_newtype_struct(self)
    }

    #[inline(always)]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        // Only for serde's own visitors is the hint known to be just a capacity.
        let takes_capacity = type_name::<V>().starts_with("serde_core::de::impls::");
        self.nested(*b"[]", |reader| {
            visitor.visit_seq(Parts { reader, is_first: true, takes_capacity })
        })
    }

    #[inline(always)]
    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    #[inline(always)]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    #[inline(always)]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.nested(*b"{}", |reader| {
            visitor.visit_map(Parts { reader, is_first: true, takes_capacity: false })
        })
    }

    /// Gives up on a struct that is written as an array.
    #[inline(always)]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_map(visitor)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if self.input.peek() == *b"{" {
            return self.nested(*b"{}", |reader| visitor.visit_enum(Variant { reader }));
        }
        let value = visitor.visit_enum(UnitVariant { reader: self });
        self.note(value)
    }
}

/// The elements of an array, or the entries of an object.
struct Parts<'a, 'de> {
    reader: &'a mut Reader<'de>,
    is_first: bool,
    takes_capacity: bool,
}

impl Parts<'_, '_> {
    /// Takes the comma before the next part. Returns false at the closing bracket, and leaves it there.
    #[inline(always)]
    fn has_next(&mut self, close: u8) -> Result<bool> {
        if self.reader.input.peek() == [close] {
            return Ok(false);
        }
        if !std::mem::take(&mut self.is_first) {
            self.reader.expect(b",")?;
        }
        Ok(true)
    }
}

impl<'de> de::SeqAccess<'de> for Parts<'_, 'de> {
    type Error = GiveUp;

    #[inline(always)]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.has_next(b']')? { seed.deserialize(&mut *self.reader).map(Some) } else { Ok(None) }
    }

    #[inline(always)]
    fn size_hint(&self) -> Option<usize> {
        if self.takes_capacity && self.reader.input.peek() != *b"]" {
            Some(FIRST_CAPACITY)
        } else {
            None
        }
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, 'de> {
    type Error = GiveUp;

    #[inline(always)]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.has_next(b'}')? {
            seed.deserialize(MapKey(self.reader)).map(Some)
        } else {
            Ok(None)
        }
    }

    #[inline(always)]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.reader.expect(b":")?;
        seed.deserialize(&mut *self.reader)
    }
}

/// The key of an entry, which is a string even if it holds a number. `time.rs` recognises it by this type's name.
struct MapKey<'a, 'de>(&'a mut Reader<'de>);

impl<'de> MapKey<'_, 'de> {
    /// Reads a number or a `bool` between the quotes.
    #[inline]
    fn unquoted<T>(self, read: impl FnOnce(&mut Reader<'de>) -> Result<T>) -> Result<T> {
        self.0.expect(b"\"")?;
        // serde_json would skip a blank, which it does not allow here.
        if !matches!(self.0.input.peek(), [b'-' | b'0'..=b'9' | b't' | b'f']) {
            return self.0.give_up();
        }
        let value = read(self.0)?;
        self.0.expect(b"\"").map(|()| value)
    }

    /// Returns the reader if a string comes next.
    #[inline]
    fn at_string(&mut self) -> Result<&mut Reader<'de>> {
        if self.0.input.peek() == *b"\"" {
            Ok(self.0)
        } else {
            Err(GiveUp).inspect_err(|_| self.0.has_failed = true)
        }
    }
}

macro_rules! unquoted {
    ($($method:ident)*) => {$(
        methods!($method: |this, visitor| this.unquoted(|reader| reader.$method(visitor)));
    )*};
}

impl<'de> Deserializer<'de> for MapKey<'_, 'de> {
    type Error = GiveUp;

    methods!(deserialize_any: |this, visitor| this.0.deserialize_str(visitor));
    methods!(deserialize_identifier: |this, visitor| this.0.deserialize_identifier(visitor));
    methods!(deserialize_string: |this, visitor| this.0.deserialize_string(visitor));
    methods!(deserialize_option: |this, visitor| visitor.visit_some(this));
    methods!(deserialize_bytes deserialize_byte_buf: |this, visitor| { this }.at_string()?.deserialize_bytes(visitor));
    unquoted!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128);
    unquoted!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128);
    unquoted!(deserialize_f32 deserialize_f64 deserialize_bool);
    serde::forward_to_deserialize_any!(char str unit unit_struct seq tuple tuple_struct map struct ignored_any);

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        if is_private_to_serde_json(name) {
            self.0.give_up()
        } else {
            visitor.visit_newtype_struct(self)
        }
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.at_string()?.deserialize_enum(name, variants, visitor)
    }
}

/// A variant in the form `{"name":content}`.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = GiveUp;
    type Variant = Self;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        let variant = seed.deserialize(MapKey(self.reader))?;
        self.reader.expect(b":")?;
        Ok((variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = GiveUp;

    #[inline]
    fn unit_variant(self) -> Result<()> {
        self.reader.expect(b"null")
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.reader)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.reader.deserialize_seq(visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.reader.deserialize_map(visitor)
    }
}

/// A variant in the form `"name"`.
struct UnitVariant<'a, 'de> {
    reader: &'a mut Reader<'de>,
}

impl<'de> de::EnumAccess<'de> for UnitVariant<'_, 'de> {
    type Error = GiveUp;
    type Variant = <BorrowedStrDeserializer<'de, GiveUp> as de::EnumAccess<'de>>::Variant;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant)> {
        let variant = seed.deserialize(&mut *MapKey(self.reader).at_string()?)?;
        // This is serde's own access to a variant without content.
        let (IgnoredAny, no_content) = BorrowedStrDeserializer::new("").variant()?;
        Ok((variant, no_content))
    }
}
