//! Keys as text, such as `ann,42`, and back. [`KeyType`] decodes and encodes each part.
//!
//! A key does not store its types, so [`show`] guesses them. A wrong guess only looks odd: the text always stands for
//! the same bytes. A *field* is one part of a key, such as `ann` or `42`.
//!
//! In the other direction, people omit types and quotes, so a text can have several *meanings*. [`meanings`] returns
//! each key that it may stand for, and [`prefixes`] does the same for the start of a key.

use quorate_core::correction::{ANY_TYPES, KeyMeaning};
use quorate_layout::key::{STRING_END, encode_bytes};
use quorate_schema::KeyType::{self, Signed, Unsigned};

/// The name of the type of strings, as the SDKs call it.
const STRING: &str = "string";

/// The names of the integer types that a text can have.
const INTEGERS: [&str; 8] = ["u64", "u32", "u16", "u8", "i64", "i32", "i16", "i8"];

/// An integer type that [`show`] tries. Any bytes can be read as an integer, but real keys mostly have small ones.
struct IntegerGuess {
    /// As in [`INTEGERS`].
    name: &'static str,
    part: KeyType,
    /// The type is a guess only if the number needs at most this many bits. 53 are enough for a time in microseconds.
    bits_max: u32,
    /// A penalty for this guess: the less likely it is, the higher. See [`Field::doubt`].
    doubt: usize,
}

const INTEGER_GUESSES: [IntegerGuess; 6] = [
    IntegerGuess { name: "u8", part: Unsigned { bytes: 1 }, bits_max: 4, doubt: 3 },
    IntegerGuess { name: "u64", part: Unsigned { bytes: 8 }, bits_max: 53, doubt: 2 },
    IntegerGuess { name: "i64", part: Signed { bytes: 8 }, bits_max: 53, doubt: 2 },
    IntegerGuess { name: "u32", part: Unsigned { bytes: 4 }, bits_max: 24, doubt: 3 },
    IntegerGuess { name: "i32", part: Signed { bytes: 4 }, bits_max: 24, doubt: 4 },
    IntegerGuess { name: "u16", part: Unsigned { bytes: 2 }, bits_max: 8, doubt: 4 },
];

/// No field has a doubt below 2, so a key of several fields has at least this doubt.
const SPLIT_DOUBT_MIN: usize = 4;

/// A possible meaning of the next bytes of a key. Most guesses lose, so a field gets its text only once it is chosen.
#[derive(Clone, Copy)]
struct Field {
    part: KeyType,
    /// The text after an integer.
    suffix: &'static str,
    /// The number of bytes that the field covers.
    bytes: usize,
    /// A penalty for an unlikely guess. [`show`] chooses the fields with the smallest sum.
    doubt: usize,
}

impl Field {
    /// `rest` must be the bytes for which the field was guessed.
    fn text(self, mut rest: &[u8]) -> String {
        let text = self.part.decode(&mut rest).expect("a guess fits its bytes");
        if self.part == KeyType::String { show_string(&text) } else { text + self.suffix }
    }
}

/// A field of a key that a person has written.
struct ParsedField {
    type_name: &'static str,
    bytes: Vec<u8>,
}

/// Returns the fields of an encoded key, with commas between them.
pub(crate) fn show(key: &[u8]) -> String {
    // A key that is exactly one string needs no guessing, unless the string begins with a control character. That byte
    // may be a small integer instead.
    if let Some(string) = leading_string(key)
        && string.len() + STRING_END.len() == key.len()
        && !string.starts_with(char::is_control)
    {
        return show_string(string);
    }
    let whole = guesses(key).filter(|field| field.bytes == key.len());
    if let Some(field) = whole.min_by_key(|field| field.doubt)
        && field.doubt < SPLIT_DOUBT_MIN
    {
        return field.text(key);
    }
    let best = best_first_fields(key);
    // Follow the best split from the start.
    let mut at = 0;
    let mut texts = Vec::new();
    while let Some(field) = best[at] {
        texts.push(field.text(&key[at..]));
        at += field.bytes;
    }
    texts.join(",")
}

/// Finds the splits into fields with the least doubt, by dynamic programming from the end of the key.
///
/// The element `at` of the result is the first field of the best split of `key[at..]`. Its `doubt` is the sum for that
/// whole split. The last element is `None`, because no bytes are left there.
fn best_first_fields(key: &[u8]) -> Vec<Option<Field>> {
    let mut best: Vec<Option<Field>> = vec![None; key.len() + 1];
    for at in (0..key.len()).rev() {
        let candidates = guesses(&key[at..]).map(|field| {
            let later_doubt = best[at + field.bytes].map_or(0, |next| next.doubt);
            Field { doubt: field.doubt + later_doubt, ..field }
        });
        best[at] = candidates.min_by_key(|field| field.doubt);
    }
    best
}

/// Returns the fields with which `rest` may begin. Of equally good guesses, the first one counts.
fn guesses(rest: &[u8]) -> impl Iterator<Item = Field> {
    let integers = INTEGER_GUESSES.iter().filter_map(|guess| guess_integer(guess, rest));
    let uuid = rest.first_chunk().filter(|id| looks_like_uuid(id));
    let uuid = uuid.map(|id| Field { part: KeyType::Uuid, suffix: "", bytes: id.len(), doubt: 7 });
    let bytes = rest.len();
    // Hexadecimal always fits, and is the last resort.
    let hex = Field { part: KeyType::Array { bytes }, suffix: "", bytes, doubt: 8 + bytes / 2 };
    integers.chain(guess_string(rest)).chain(uuid).chain([hex])
}

fn guess_integer(guess: &IntegerGuess, rest: &[u8]) -> Option<Field> {
    let IntegerGuess { name, part, bits_max, doubt } = *guess;
    let mut after = rest;
    if part.take_magnitude(&mut after)? >= 1 << bits_max {
        return None;
    }
    Some(Field { part, suffix: suffix(name), bytes: rest.len() - after.len(), doubt })
}

/// Checks the bits for the version and the variant. They tell a UUID from 16 other bytes, such as a part of a hash.
fn looks_like_uuid(id: &[u8; 16]) -> bool {
    let version = id[6] >> 4;
    let variant = id[8] >> 6;
    (1..=8).contains(&version) && variant == 0b10
}

/// Returns the text that follows an integer of this type, as in `42u32`.
fn suffix(name: &str) -> &str {
    if name == "u64" { "" } else { name }
}

fn guess_string(rest: &[u8]) -> Option<Field> {
    let string = leading_string(rest)?;
    // A usual string is as likely as a `u64`. An odd one is less likely than any integer.
    let is_odd = string.is_empty() || string.contains(char::is_control);
    let doubt = if is_odd { 6 } else { 2 };
    let bytes = string.len() + STRING_END.len();
    Some(Field { part: KeyType::String, suffix: "", bytes, doubt })
}

/// Returns the string with which `rest` begins, if that has no zero bytes.
fn leading_string(rest: &[u8]) -> Option<&str> {
    let (string, after) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
    if after.starts_with(&STRING_END) { str::from_utf8(string).ok() } else { None }
}

/// Adds the quotes and escapes of JSON, unless the string is unmistakable without them.
pub(crate) fn show_string(string: &str) -> String {
    if is_visible(string) && !string.contains(',') && parse_non_string(string).is_none() {
        string.to_owned()
    } else {
        serde_json::Value::from(string).to_string()
    }
}

/// Returns true if a reader sees every character, and none of them is a quote or a backslash.
fn is_visible(text: &str) -> bool {
    !text.is_empty()
        && text.trim() == text
        && text.chars().all(|character| character.escape_debug().len() == 1)
}

/// Returns the encoded keys that `text` may mean. The first one is the inverse of [`show`].
pub(crate) fn meanings(text: &str) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for meaning in typed_meanings(text) {
        if !keys.contains(&meaning.bytes) {
            keys.push(meaning.bytes);
        }
    }
    keys
}

/// Returns the keys that `text` may mean, with their types. People omit types and quotes, so `42` may be:
///
/// 1. the fields as [`show`] writes them, here a `u64`,
/// 2. one string with the whole text,
/// 3. an integer of any other type, such as `42u32`.
pub(crate) fn typed_meanings(text: &str) -> Vec<KeyMeaning> {
    let mut candidates: Vec<Vec<ParsedField>> = Vec::new();
    candidates.extend(literal_fields(text));
    candidates.push(vec![string_field(text)]);
    for name in INTEGERS {
        if let Some(integer) = parse_non_string(&format!("{text}{}", suffix(name))) {
            candidates.push(vec![integer]);
        }
    }

    let mut meanings = Vec::new();
    for fields in candidates {
        let meaning = meaning_of(&fields);
        if !meanings.contains(&meaning) {
            meanings.push(meaning);
        }
    }
    meanings
}

/// Returns the inverse of [`show`], with its types.
pub(crate) fn literal_meaning(text: &str) -> Option<KeyMeaning> {
    Some(meaning_of(&literal_fields(text)?))
}

fn literal_fields(text: &str) -> Option<Vec<ParsedField>> {
    if text.is_empty() { Some(Vec::new()) } else { parse(text) }
}

fn meaning_of(fields: &[ParsedField]) -> KeyMeaning {
    let types: Vec<_> = fields.iter().map(|field| field.type_name).collect();
    // Raw bytes can stand for any number of fields of any type. So with them, the types of the whole key are unknown.
    let types = if types.contains(&ANY_TYPES) { ANY_TYPES.to_owned() } else { types.join(",") };
    KeyMeaning { types, bytes: joined(fields) }
}

fn joined(fields: &[ParsedField]) -> Vec<u8> {
    fields.iter().flat_map(|field| &field.bytes).copied().collect()
}

/// Returns the prefixes of the encoded keys that begin with `text`. A string at the end of the text may
/// go on, unless a comma follows it: `ann` also finds `anna`, but `ann,` does not.
pub(crate) fn prefixes(text: &str) -> Vec<Vec<u8>> {
    // The text may be a list of fields, or the start of one string that contains commas or looks like a number.
    let as_fields = prefix_of_fields(text);
    let as_string = without_string_end(&string_field(text).bytes);
    as_fields.into_iter().chain([as_string]).collect()
}

/// Returns the prefix for `text` as a list of fields, or `None` if it is not such a list.
fn prefix_of_fields(text: &str) -> Option<Vec<u8>> {
    if let Some(complete) = text.strip_suffix(',') {
        return Some(joined(&parse(complete)?));
    }
    let fields = parse(text)?;
    let key = joined(&fields);
    let ends_with_string = fields.last().is_some_and(|last| last.type_name == STRING);
    Some(if ends_with_string { without_string_end(&key) } else { key })
}

fn without_string_end(key: &[u8]) -> Vec<u8> {
    key[..key.len() - STRING_END.len()].to_vec()
}

/// A field as a person has written it.
struct WrittenField {
    text: String,
    is_quoted: bool,
}

/// Encodes fields that are separated by commas.
fn parse(text: &str) -> Option<Vec<ParsedField>> {
    let encode = |WrittenField { text, is_quoted }| match parse_non_string(&text) {
        Some(field) if !is_quoted => field,
        _ => string_field(&text),
    };
    Some(split(text)?.into_iter().map(encode).collect())
}

/// Returns the text of each field, without its quotes.
pub(crate) fn field_texts(text: &str) -> Option<Vec<String>> {
    Some(split(text)?.into_iter().map(|field| field.text).collect())
}

fn split(mut text: &str) -> Option<Vec<WrittenField>> {
    let mut fields = Vec::new();
    loop {
        // A field is a string of JSON, which may contain commas, or else the text up to the next comma.
        let rest = if text.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
            fields.push(WrittenField { text: strings.next()?.ok()?, is_quoted: true });
            &text[strings.byte_offset()..]
        } else {
            let field = text.split(',').next().filter(|field| !field.is_empty())?;
            fields.push(WrittenField { text: field.to_owned(), is_quoted: false });
            &text[field.len()..]
        };
        if rest.is_empty() {
            return Some(fields);
        }
        text = rest.strip_prefix(',')?;
    }
}

fn string_field(string: &str) -> ParsedField {
    let mut bytes = Vec::new();
    encode_bytes(string.as_bytes(), &mut bytes);
    ParsedField { type_name: STRING, bytes }
}

fn parse_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix("0x")?).ok()
}

/// Encodes a field that is an integer, hexadecimal bytes or a UUID. Returns `None` for any other text.
fn parse_non_string(field: &str) -> Option<ParsedField> {
    for name in INTEGERS {
        if let Some(integer) = parse_integer(field, name) {
            return Some(integer);
        }
    }
    if let Some(bytes) = parse_hex(field) {
        return Some(ParsedField { type_name: ANY_TYPES, bytes });
    }
    Some(ParsedField { type_name: "uuid", bytes: KeyType::Uuid.encode(field)? })
}

/// Encodes a field if it is an integer of the type with this name, one of [`INTEGERS`].
fn parse_integer(field: &str, type_name: &'static str) -> Option<ParsedField> {
    let part = KeyType::named(type_name)?;
    let digits = field.strip_suffix(suffix(type_name))?;
    let bytes = part.encode(digits)?;
    // Other spellings, such as `007` or `+7`, are strings.
    let is_canonical = part.decode(&mut &bytes[..])? == digits;
    if is_canonical { Some(ParsedField { type_name, bytes }) } else { None }
}

/// Shows a key that does not have the SDK's encoding: as text if it is readable, and otherwise in hexadecimal.
pub(crate) fn show_plain(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) if is_visible(text) && parse_hex(text).is_none() => text.to_owned(),
        _ => format!("0x{}", hex::encode(key)),
    }
}

/// Returns the inverse of [`show_plain`].
pub(crate) fn parse_plain(text: &str) -> Vec<u8> {
    parse_hex(text).unwrap_or_else(|| text.into())
}
