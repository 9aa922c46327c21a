//! Encoding of payloads and stored values.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};
use crate::store::value_type;

/// Error of [`Codec::decode`]: the bytes are not an encoded value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed(String);

impl Malformed {
    /// Creates the error with a reason for people. Keep the reason short, because clients receive
    /// it.
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Malformed {}

/// Encodes and decodes values of type `T`.
///
/// [`Json`], [`Postcard`](crate::Postcard) and [`Raw`] implement this trait. A module chooses its
/// codec with [`Module::Codec`](crate::Module::Codec). To define your own wire format, implement
/// this trait for each payload type of the module.
///
/// Equal values must always have equal bytes, on every node. Otherwise the nodes store different
/// data.
///
/// ```
/// use quorate_guest::{Codec, CodecName, Malformed, Result};
///
/// /// Encodes numbers as four bytes, big-endian.
/// struct BigEndian;
///
/// impl CodecName for BigEndian {
///     const NAME: &'static str = "raw";
/// }
///
/// impl Codec<u32> for BigEndian {
///     fn encode(value: &u32) -> Result<Vec<u8>> {
///         Ok(value.to_be_bytes().to_vec())
///     }
///
///     fn decode(bytes: &[u8]) -> Result<u32, Malformed> {
///         let bytes = bytes.try_into().map_err(|_| Malformed::new("expected 4 bytes"))?;
///         Ok(u32::from_be_bytes(bytes))
///     }
/// }
/// assert_eq!(BigEndian::encode(&7)?, [0, 0, 0, 7]);
/// assert!(BigEndian::decode(b"7").is_err());
/// # Ok::<(), quorate_guest::Error>(())
/// ```
pub trait Codec<T> {
    /// Encodes `value`.
    ///
    /// # Errors
    /// [`Error::NOT_ENCODABLE`] if the codec cannot represent this value.
    fn encode(value: &T) -> Result<Vec<u8>>;

    /// Decodes `bytes`, which may come from any client. Implementations must not panic.
    ///
    /// # Errors
    /// [`Malformed`] if `bytes` are not exactly one encoded value.
    fn decode(bytes: &[u8]) -> Result<T, Malformed>;

    /// Returns the name of the codec and the description of `T`, for the check before a deployment.
    #[doc(hidden)]
    fn __describe() -> Option<(&'static str, String)> {
        None
    }
}

/// Name of a codec in the module's manifest.
pub trait CodecName {
    /// `json`, `postcard` or `raw`. A codec of your own uses `raw`.
    const NAME: &'static str;
}

/// JSON codec, for any type that serde supports. Struct fields keep the order of their declaration.
///
/// JSON has no NaN or infinity: they become `null`, which is not decoded as a number. So check the
/// results of calculations before you store them.
///
/// ```
/// use quorate_guest::{Codec, Json};
///
/// assert_eq!(Json::encode(&vec![1_u8, 2])?, b"[1,2]");
/// assert_eq!(Json::decode(b" [1, 2] "), Ok(vec![1_u8, 2]));
/// # Ok::<(), quorate_guest::Error>(())
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Json;

impl CodecName for Json {
    const NAME: &'static str = "json";
}

impl<T: Serialize + DeserializeOwned> Codec<T> for Json {
    fn encode(value: &T) -> Result<Vec<u8>> {
        to_json(value)
    }

    fn decode(bytes: &[u8]) -> Result<T, Malformed> {
        from_json(bytes)
    }

    fn __describe() -> Option<(&'static str, String)> {
        Some((Self::NAME, value_type::describe::<T>(true)))
    }
}

/// Codec for byte strings and UTF-8 text, which are stored unchanged.
///
/// ```
/// use quorate_guest::{Codec, Raw};
///
/// assert_eq!(Raw::encode(&String::from("as it is"))?, b"as it is");
/// let text: Result<String, _> = Raw::decode(b"\xff");
/// assert!(text.is_err(), "not UTF-8");
/// # Ok::<(), quorate_guest::Error>(())
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Raw;

impl CodecName for Raw {
    const NAME: &'static str = "raw";
}

impl Codec<Vec<u8>> for Raw {
    fn encode(value: &Vec<u8>) -> Result<Vec<u8>> {
        Ok(value.clone())
    }

    fn decode(bytes: &[u8]) -> Result<Vec<u8>, Malformed> {
        Ok(bytes.to_vec())
    }
}

impl Codec<String> for Raw {
    fn encode(value: &String) -> Result<Vec<u8>> {
        Ok(value.as_bytes().to_vec())
    }

    fn decode(bytes: &[u8]) -> Result<String, Malformed> {
        match std::str::from_utf8(bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(error) => Err(Malformed::new(error.to_string())),
        }
    }
}

impl Codec<()> for Raw {
    fn encode((): &()) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn decode(bytes: &[u8]) -> Result<(), Malformed> {
        if bytes.is_empty() { Ok(()) } else { Err(Malformed::new("expected no bytes")) }
    }
}

/// Codec for [postcard](https://docs.rs/postcard), a compact binary format.
///
/// The bytes hold no field names, so clients need the types to decode them. Adding, removing or
/// reordering fields changes the encoding.
///
/// ```
/// use quorate_guest::{Codec, Postcard};
///
/// let bytes = Postcard::encode(&("kv".to_owned(), 300_u64))?;
/// assert_eq!(bytes, [2, b'k', b'v', 0xac, 2]);
/// assert_eq!(Postcard::decode(&bytes), Ok(("kv".to_owned(), 300_u64)));
/// let cut: Result<(String, u64), _> = Postcard::decode(&bytes[..4]);
/// assert!(cut.is_err());
/// # Ok::<(), quorate_guest::Error>(())
/// ```
#[cfg(feature = "postcard")]
#[derive(Debug, Clone, Copy)]
pub struct Postcard;

#[cfg(feature = "postcard")]
impl CodecName for Postcard {
    const NAME: &'static str = "postcard";
}

#[cfg(feature = "postcard")]
impl<T: Serialize + DeserializeOwned> Codec<T> for Postcard {
    fn encode(value: &T) -> Result<Vec<u8>> {
        postcard::to_allocvec(value).map_err(|error| {
            let text = format!("not encodable as postcard: {error}");
            Error::reserved(Error::NOT_ENCODABLE, text)
        })
    }

    fn decode(bytes: &[u8]) -> Result<T, Malformed> {
        match postcard::take_from_bytes(bytes) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(Malformed::new(format!("{} bytes too many", rest.len()))),
            Err(error) => Err(Malformed::new(error.to_string())),
        }
    }

    fn __describe() -> Option<(&'static str, String)> {
        Some((Self::NAME, value_type::describe::<T>(false)))
    }
}

pub(crate) fn to_json<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| not_json(&error))
}

pub(crate) fn not_json(error: &serde_json::Error) -> Error {
    Error::reserved(Error::NOT_ENCODABLE, format!("not encodable as JSON: {error}"))
}

pub(crate) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    serde_json::from_slice(bytes).map_err(|error| Malformed::new(error.to_string()))
}
