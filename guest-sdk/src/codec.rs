//! Encoding of payloads and stored values: the trait [`Codec`], and its implementations for JSON, raw bytes and
//! postcard.
//!
//! serde can silently change a value: JSON writes NaN as `null`, rounds long numbers, and ignores
//! unknown fields. So the codecs check that a stored value reads back as it was written
//! ([`inspector`]), and that an argument arrives as it was sent ([`numbers`], [`dropped_fields`]).
//! A type that is proved to read back needs no such check ([`row`]).
//!
//! JSON first goes through [`quick`], and through serde_json only if that gives up.

pub(crate) mod dropped_fields;
mod inspector;
mod numbers;
pub(crate) mod quick;
pub(crate) mod row;
pub(crate) mod time;
mod variants;

use std::borrow::Cow;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::inspector::{Format, count_options, fingerprint};
use crate::error::{Error, Result};
use crate::store::migration::stored_type;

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

/// A value that is ready to be stored.
#[derive(Debug)]
pub struct Encoded<T> {
    pub(crate) bytes: Vec<u8>,
    /// The value as it will be read. `None` if that is proved to be the written one.
    pub(crate) read: Option<T>,
}

/// Encodes and decodes values of type `T`.
///
/// [`Json`], [`Postcard`](crate::Postcard) and [`Raw`] implement this trait. A module chooses its
/// codec with [`Module::Codec`](crate::Module::Codec). To define your own wire format, implement
/// this trait for each payload type of the module.
///
/// Equal values must always have equal bytes, on every node. Otherwise the nodes store different
/// data. A collection decodes each value before it stores it, and refuses the value if that fails.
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

    /// Returns the name of the codec and a description of `T`. A deployment compares them with those of the active
    /// module, to find data that it would lose. `None` if the codec cannot describe its types.
    #[doc(hidden)]
    fn __describe() -> Option<(&'static str, String)> {
        None
    }

    /// Returns the `formats` of the description, as an object in JSON.
    #[doc(hidden)]
    fn __formats() -> String {
        "{}".to_owned()
    }

    /// Decodes a stored value. In it, a timestamp is always a number, and never the string that clients may send.
    #[doc(hidden)]
    fn __decode_stored(bytes: Cow<'_, [u8]>) -> Result<T, Malformed> {
        time::as_stored(|| Self::decode(&bytes))
    }

    /// Encodes a value that is to be stored.
    #[doc(hidden)]
    fn __encode_stored(value: &T) -> Result<Encoded<T>> {
        let bytes = Self::encode(value)?;
        let read =
            Self::__decode_stored(Cow::from(&bytes)).map_err(|malformed| unreadable(&malformed))?;
        Ok(Encoded { bytes, read: Some(read) })
    }

    /// Encodes a command or query that a client or a test sends to the module.
    #[doc(hidden)]
    fn __encode_call(value: &T) -> Result<Vec<u8>> {
        Self::encode(value)
    }

    /// Returns true only if `T` is an enum, and `bytes` are certainly a variant that `T` lacks.
    #[doc(hidden)]
    fn __is_unknown_variant(_bytes: &[u8]) -> bool {
        false
    }

    /// Decodes the JSON with which an operator corrects a stored value.
    #[doc(hidden)]
    fn __from_operator(json: &str) -> Result<T, Malformed> {
        let _ = json;
        Err(Malformed::new("the collection does not store JSON, so its rows can only be deleted"))
    }
}

/// Name of a codec in the module's manifest.
pub trait CodecName {
    /// `json`, `postcard` or `raw`. A codec of your own uses `raw`.
    const NAME: &'static str;
}

/// JSON codec, for any type that serde supports. Struct fields keep the order of their declaration.
///
/// JSON has no NaN or infinity, so they are [`Error::NOT_ENCODABLE`]. Collections also refuse a value that would be
/// read back as a different one, such as `Some(None)`, or that is nested more than 100 levels deep.
///
/// ```
/// use quorate_guest::{Codec, Json};
///
/// assert_eq!(Json::encode(&vec![1_u8, 2])?, b"[1,2]");
/// assert_eq!(Json::decode(b" [1, 2] "), Ok(vec![1_u8, 2]));
/// assert!(Json::encode(&f64::NAN).is_err());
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
        quick::read(&mut quick::with_room(bytes)).map_or_else(|| from_json(bytes), Ok)
    }

    fn __describe() -> Option<(&'static str, String)> {
        let is_human_readable = true;
        Some((Self::NAME, stored_type::describe::<T>(is_human_readable)))
    }

    fn __formats() -> String {
        stored_type::formats::<T>()
    }

    #[inline(always)]
    fn __decode_stored(bytes: Cow<'_, [u8]>) -> Result<T, Malformed> {
        let mut json = match bytes {
            Cow::Borrowed(json) => quick::with_room(json),
            Cow::Owned(json) => json,
        };
        time::as_stored(|| quick::read(&mut json).map_or_else(|| from_stored_json(&json), Ok))
    }

    #[inline]
    fn __encode_stored(value: &T) -> Result<Encoded<T>> {
        to_stored_json(value)
    }

    fn __is_unknown_variant(bytes: &[u8]) -> bool {
        variants::is_unknown::<T>(bytes)
    }

    fn __from_operator(json: &str) -> Result<T, Malformed> {
        // Decode as a read of the collection does. `from_json` would compile a second decoder for each stored type
        // into the module.
        let reread =
            |json: &str| serde_json::to_string(&from_stored_json::<T>(json.as_bytes()).ok()?).ok();
        check_nothing_lost(json, &reread)?;
        from_stored_json(json.as_bytes())
    }

    fn __encode_call(value: &T) -> Result<Vec<u8>> {
        let json = to_json(value)?;
        // JSON writes `Some(None)` as null, which is read back as `None`. To detect this, decode the call as the module
        // will, and count the `Some`s before and after. The whole values are not compared, because a type may normalise
        // its value on purpose. A call that cannot be decoded is sent anyway, and the module reports the error.
        let options_sent = count_options(value, Format::Json).unwrap_or(0);
        if options_sent > 0
            && let Ok(received) = from_json::<T>(&json)
            && let Ok(options_received) = count_options(&received, Format::Json)
            && options_received < options_sent
        {
            return Err(not_json(&"a `Some` of `None`, `()` or null would arrive as `None`"));
        }
        Ok(json)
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

    fn __from_operator(json: &str) -> Result<(), Malformed> {
        from_json(json.as_bytes())
    }
}

/// Codec for [postcard](https://docs.rs/postcard), a compact binary format.
///
/// The bytes hold no field names, so clients need the types to decode them. Adding, removing or
/// reordering fields changes the encoding. Collections refuse a value that needs names or types to be read: one with
/// `flatten`, `untagged`, `tag` or `skip_serializing_if`, a `serde_json::Value` or a `Decimal`.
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
        let not_postcard = |error: &dyn fmt::Display| {
            Error::reserved(Error::NOT_ENCODABLE, format!("not encodable as postcard: {error}"))
        };
        let bytes = postcard::to_vec(value).map_err(|error| not_postcard(&error))?;
        // `count_options` is called only for its check: it fails for a value that postcard could not read back.
        count_options(value, Format::Postcard).map_err(|unfit| not_postcard(&unfit))?;
        Ok(bytes)
    }

    fn decode(bytes: &[u8]) -> Result<T, Malformed> {
        use postcard::DeserializerError::*;
        match postcard::take_from_bytes(bytes) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(Malformed::new(format!("{} bytes too many", rest.len()))),
            Err(UnsupportedDeserAny | UnsupportedDeserIdent | UnsupportedDeserIgnoredAny) => {
                Err(Malformed::new(
                    "postcard cannot read `untagged`, `tag`, a JSON value or a decimal; use the codec Json",
                ))
            }
            Err(error) => Err(Malformed::new(error.to_string())),
        }
    }

    fn __describe() -> Option<(&'static str, String)> {
        let is_human_readable = false;
        Some((Self::NAME, stored_type::describe::<T>(is_human_readable)))
    }

    fn __encode_stored(value: &T) -> Result<Encoded<T>> {
        let bytes = Self::encode(value)?;
        let read = read_back(value, Format::Postcard, || Self::decode(&bytes))?;
        Ok(Encoded { bytes, read: Some(read) })
    }
}

/// Encodes JSON. Unlike serde_json, fails for NaN and infinity.
pub(crate) fn to_json<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    to_json_text(value).map(String::into_bytes).map_err(|error| not_json(&error))
}

/// As [`to_json`], with the error of serde_json.
pub(crate) fn to_json_text<T: Serialize>(value: &T) -> serde_json::Result<String> {
    if let Some(json) = quick::write(value) {
        return Ok(json);
    }
    let json = serde_json::to_string(value)?;
    check_finite(value).map(|_| json)
}

/// Fails for NaN and infinity, which serde_json writes as `null`. The same pass counts the `Some`s in the value, and
/// returns their number.
pub(crate) fn check_finite<T: Serialize>(value: &T) -> serde_json::Result<u64> {
    count_options(value, Format::Json).map_err(serde::ser::Error::custom)
}

/// Encodes a value that is to be stored. The written type `W` is `R`, or a borrowed form of it.
#[inline]
pub(crate) fn to_stored_json<W, R>(value: &W) -> Result<Encoded<R>>
where
    W: Serialize,
    R: Serialize + DeserializeOwned,
{
    match quick::write(value) {
        Some(json) if row::has_written_row::<W>() => {
            Ok(Encoded { bytes: json.into_bytes(), read: None })
        }
        json => with_read_back(value, json),
    }
}

/// `json` is the result of the quick codec.
#[inline(never)]
fn with_read_back<W, R>(value: &W, json: Option<String>) -> Result<Encoded<R>>
where
    W: Serialize,
    R: Serialize + DeserializeOwned,
{
    let json = json.map_or_else(|| serde_json::to_string(value), Ok);
    let mut json = json.map_err(|error| not_json(&error))?;
    let decode =
        || quick::read_text(&mut json).map_or_else(|| from_stored_json(json.as_bytes()), Ok);
    let read = read_back(value, Format::Json, decode)?;
    Ok(Encoded { bytes: json.into_bytes(), read: Some(read) })
}

/// Returns the result of `decode`, if it is the same value as `written`. The two are compared by their hashes.
fn read_back<W: Serialize, R: Serialize>(
    written: &W,
    format: Format,
    decode: impl FnOnce() -> Result<R, Malformed>,
) -> Result<R> {
    let expected = fingerprint(written, format).map_err(|unfit| unreadable(&unfit))?;
    let read = time::as_stored(decode).map_err(|malformed| unreadable(&malformed))?;
    if fingerprint(&read, format).ok() == Some(expected) {
        return Ok(read);
    }
    let text = "it would be read as a different value. Look for a `Some` of `None`, `()` or null, an untagged \
                enum, or a field that `Deserialize` skips or changes";
    Err(Error::reserved(Error::NOT_ENCODABLE, text))
}

fn unreadable(cause: &dyn fmt::Display) -> Error {
    Error::reserved(Error::NOT_ENCODABLE, format!("it could not be read again: {cause}"))
}

pub(crate) fn not_json(error: &dyn fmt::Display) -> Error {
    Error::reserved(Error::NOT_ENCODABLE, format!("not encodable as JSON: {error}"))
}

pub(crate) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    serde_json::from_slice(bytes).map_err(|error| Malformed::new(error.to_string()))
}

/// As [`from_json`], but checks the UTF-8 of the whole value at once, which is much faster than for each string.
#[inline(never)]
fn from_stored_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    let json = str::from_utf8(bytes).map_err(|error| Malformed::new(error.to_string()))?;
    serde_json::from_str(json).map_err(|error| malformed_row(bytes, &error))
}

/// Names the version of a row that was read through a handle without versions.
#[cold]
fn malformed_row(stored: &[u8], error: &serde_json::Error) -> Malformed {
    Malformed::new(match quorate_layout::tables::split_version(stored).version {
        1 => error.to_string(),
        version => {
            format!("a row has version {version}: read it through a table with .version({version})")
        }
    })
}

/// Fails if an integer or a decimal in `json` was rounded when `value` was decoded from it.
pub(crate) fn check_numbers<T: Serialize>(json: &[u8], value: &T) -> Result<(), Malformed> {
    numbers::check(json, &|| serde_json::to_vec(value).unwrap_or_default())
}

/// Fails if decoding `json` drops a field or rounds a number. JSON that cannot be decoded at all is not an error here.
/// `reread` decodes JSON as the stored type, and encodes the value again.
#[inline(never)]
fn check_nothing_lost(json: &str, reread: dropped_fields::Reread<'_>) -> Result<(), Malformed> {
    dropped_fields::refuse(json, &|| reread(json), reread).map_err(Malformed)?;
    numbers::check(json.as_bytes(), &|| reread(json).unwrap_or_default().into_bytes())
}

/// Fails if a field in `json` was ignored when `value` was decoded from it.
pub(crate) fn check_fields<T>(json: &[u8], value: &T) -> Result<(), Malformed>
where
    T: Serialize + DeserializeOwned,
{
    let Ok(sent) = str::from_utf8(json) else { return Ok(()) };
    // `refuse` looks for fields of `sent` that are missing in `kept`. Such a field may only be an alias, so `refuse`
    // changes its value, and uses `reread` to see whether that makes a difference.
    let kept = || serde_json::to_string(value).ok();
    let reread = |json: &str| serde_json::to_string(&serde_json::from_str::<T>(json).ok()?).ok();
    dropped_fields::refuse(sent, &kept, &reread).map_err(Malformed)
}
