//! Encoding of log entries and state records: big-endian integers, lengths before variable fields,
//! no padding.
//!
//! [`Record`] is the trait for encoded values. This file also has the macros that implement it, the writer and the
//! reader of fields, and the encodings of common types.

use std::collections::BTreeMap;

use quorate_protocol::v2::KeyLifetime;
use quorate_protocol::{CreationKey, Generation, RequestId, SessionId};

use crate::module::ModuleHash;

/// A value with an encoding that never changes.
pub trait Record: Sized {
    fn encode(&self, out: &mut RecordWriter);

    /// # Errors
    /// If the bytes are damaged, or written by a newer release.
    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError>;

    fn to_bytes(&self) -> Vec<u8> {
        let mut out = RecordWriter::new();
        self.encode(&mut out);
        out.finish()
    }

    /// # Errors
    /// As [`Record::decode`], and if bytes follow the record.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = RecordReader::new(bytes);
        let value = Self::decode(&mut input)?;
        input.finish()?;
        Ok(value)
    }
}

/// Implements [`Record`] for structs. Their encoding has the listed fields, in this order. A field after a semicolon
/// is not encoded, and gets its default. So `Point { x, y; cache }` encodes `x` and `y`. `Id { 0 }` is a tuple struct.
macro_rules! struct_records {
    ($($type:ident { $($field:tt),* $(,)? $(; $($unencoded:ident),*)? })*) => {$(
        impl $crate::codec::Record for $type {
            fn encode(&self, out: &mut $crate::codec::RecordWriter) {
                $($crate::codec::Record::encode(&self.$field, out);)*
            }

            fn decode(
                input: &mut $crate::codec::RecordReader<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                Ok(Self {
                    $($field: $crate::codec::Record::decode(input)?,)*
                    $($($unencoded: Default::default()),*)?
                })
            }
        }
    )*};
}
pub(crate) use struct_records;

/// Implements [`Record`] for enums without fields. Their encoding is one of the listed numbers, as a byte. In
/// `Side, "side" { Left = 1, Right = 2 }`, the string names the type in the error for an unknown number.
macro_rules! enum_records {
    ($($type:ident, $name:literal { $($variant:ident = $number:literal),* $(,)? })*) => {$(
        impl $crate::codec::Record for $type {
            fn encode(&self, out: &mut $crate::codec::RecordWriter) {
                out.u8(match self {
                    $(Self::$variant => $number),*
                });
            }

            fn decode(
                input: &mut $crate::codec::RecordReader<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                match input.u8()? {
                    $($number => Ok(Self::$variant),)*
                    other => Err($crate::codec::DecodeError::unknown($name, other)),
                }
            }
        }
    )*};
}
pub(crate) use enum_records;

/// Implements [`Record`] for lists of these types. Their encoding is a u32 count, and the elements.
macro_rules! list_records {
    ($($type:ty),*) => {$(
        impl $crate::codec::Record for Vec<$type> {
            fn encode(&self, out: &mut $crate::codec::RecordWriter) {
                out.u32(u32::try_from(self.len()).expect("lists are limited far below 4 GiB"));
                for element in self {
                    $crate::codec::Record::encode(element, out);
                }
            }

            fn decode(
                input: &mut $crate::codec::RecordReader<'_>,
            ) -> Result<Self, $crate::codec::DecodeError> {
                let count = input.u32()?;
                (0..count).map(|_| <$type as $crate::codec::Record>::decode(input)).collect()
            }
        }
    )*};
}
pub(crate) use list_records;

/// Appends fields to a byte string.
#[derive(Debug, Default)]
pub struct RecordWriter(Vec<u8>);

impl RecordWriter {
    pub fn new() -> Self {
        // Most records fit, so they need only one allocation.
        Self(Vec::with_capacity(128))
    }

    pub fn u8(&mut self, value: u8) -> &mut Self {
        self.0.push(value);
        self
    }

    pub fn u32(&mut self, value: u32) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn u64(&mut self, value: u64) -> &mut Self {
        self.raw(&value.to_be_bytes())
    }

    /// Appends bytes without a length. The reader must know how many there are.
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends a u32 length and the bytes.
    ///
    /// # Panics
    /// If `bytes` is 4 GiB or longer. All limits are far below that.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        let length = u32::try_from(bytes.len()).expect("lengths are limited far below 4 GiB");
        self.u32(length).raw(bytes)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Removes all bytes, and keeps the memory for the next record.
    pub(crate) fn clear(&mut self) -> &mut Self {
        self.0.clear();
        self
    }

    pub fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// Error when bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the field at byte {at} is longer than the rest")]
    Truncated { at: usize },
    #[error("{bytes} bytes follow the last field")]
    Trailing { bytes: usize },
    /// A newer release may know the value.
    #[error("unknown {what} {value}")]
    Unknown { what: &'static str, value: u64 },
    #[error("a text is not UTF-8")]
    Utf8,
}

impl DecodeError {
    pub(crate) fn unknown(what: &'static str, value: u8) -> Self {
        Self::Unknown { what, value: value.into() }
    }
}

/// Reads fields from a byte string. Never allocates more than the length of the input.
///
/// Every method fails with [`DecodeError::Truncated`] if the input is too short.
#[derive(Debug)]
pub struct RecordReader<'a> {
    rest: &'a [u8],
    /// Length of the whole input, for the offsets in errors.
    length: usize,
}

impl<'a> RecordReader<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, length: bytes.len() }
    }

    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.array::<1>()?[0])
    }

    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    /// Reads bytes of a fixed length.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk::<N>().ok_or_else(|| self.truncated())?;
        self.rest = rest;
        Ok(*array)
    }

    /// Reads a u32 length and as many bytes.
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.u32()? as usize;
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or_else(|| self.truncated())?;
        self.rest = rest;
        Ok(bytes)
    }

    pub fn text(&mut self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| DecodeError::Utf8)
    }

    /// Reads everything that is left.
    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    /// Fails with [`DecodeError::Trailing`] if bytes are left.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(DecodeError::Trailing { bytes }),
        }
    }

    fn truncated(&self) -> DecodeError {
        DecodeError::Truncated { at: self.length - self.rest.len() }
    }
}

struct_records! {
    SessionId { 0 }
    CreationKey { 0 }
    Generation { 0 }
    RequestId { 0 }
    ModuleHash { 0 }
}

/// Implements [`Record`] for integer types, with the methods of the writer and the reader that have the type's name.
macro_rules! number_records {
    ($($type:ident)*) => {$(
        impl Record for $type {
            fn encode(&self, out: &mut RecordWriter) {
                out.$type(*self);
            }

            fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
                input.$type()
            }
        }
    )*};
}
number_records! { u32 u64 }

impl<const N: usize> Record for [u8; N] {
    fn encode(&self, out: &mut RecordWriter) {
        out.raw(self);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        input.array()
    }
}

impl Record for Vec<u8> {
    fn encode(&self, out: &mut RecordWriter) {
        out.bytes(self);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(input.bytes()?.to_vec())
    }
}

impl Record for bool {
    fn encode(&self, out: &mut RecordWriter) {
        out.u8(u8::from(*self));
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        match input.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::unknown("flag", other)),
        }
    }
}

/// A flag, and the bytes if there are any.
impl Record for Option<Vec<u8>> {
    fn encode(&self, out: &mut RecordWriter) {
        self.is_some().encode(out);
        if let Some(bytes) = self {
            out.bytes(bytes);
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        if bool::decode(input)? { Ok(Some(input.bytes()?.to_vec())) } else { Ok(None) }
    }
}

impl Record for String {
    fn encode(&self, out: &mut RecordWriter) {
        out.bytes(self.as_bytes());
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(input.text()?.to_owned())
    }
}

/// A u32 count and the numbers. A module's manifest has such lists, of state versions.
impl Record for Vec<u32> {
    fn encode(&self, out: &mut RecordWriter) {
        out.u32(u32::try_from(self.len()).expect("a manifest is at most 64 KiB"));
        self.iter().for_each(|number| number.encode(out));
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let count = input.u32()?;
        (0..count).map(|_| input.u32()).collect()
    }
}

/// A u32 count, and pairs of keys and values. The capabilities of a session are such a map.
impl Record for BTreeMap<String, String> {
    fn encode(&self, out: &mut RecordWriter) {
        out.u32(u32::try_from(self.len()).expect("capabilities are limited"));
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let count = input.u32()?;
        (0..count).map(|_| Ok((String::decode(input)?, String::decode(input)?))).collect()
    }
}

/// The id, which is zero if there is no session.
impl Record for Option<SessionId> {
    fn encode(&self, out: &mut RecordWriter) {
        out.raw(&self.map_or([0; 16], |session| session.0));
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        Ok(Some(SessionId::decode(input)?).filter(|session| session.0 != [0; 16]))
    }
}

impl Record for KeyLifetime {
    fn encode(&self, out: &mut RecordWriter) {
        out.u8(*self as u8);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let byte = input.u8()?;
        let known = [Self::Minutes, Self::Hours].into_iter().find(|known| *known as u8 == byte);
        known.ok_or_else(|| DecodeError::unknown("key lifetime", byte))
    }
}

/// A flag and the hash, which is zero if there is none.
impl Record for Option<ModuleHash> {
    fn encode(&self, out: &mut RecordWriter) {
        out.u8(u8::from(self.is_some())).raw(&self.map_or([0; 32], |hash| hash.0));
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let flag = input.u8()?;
        let hash = ModuleHash::decode(input)?;
        match flag {
            0 => Ok(None),
            1 => Ok(Some(hash)),
            other => Err(DecodeError::unknown("flag of a module hash", other)),
        }
    }
}
