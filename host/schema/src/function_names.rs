//! Finds the name of the command or query in a payload, without decoding the payload. Metrics use this
//! to count the calls of each function.
//!
//! A payload in JSON begins with the name. A payload in a binary codec begins with a tag, which the
//! schema does not state. So the module encodes examples of each function once, and their first bytes
//! show the tags.
//!
//! [`function_name`] is the strict variant for JSON: it checks the whole payload, so decisions about access can use it.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use quorate_core::module::PayloadKind;
use quorate_layout::calls::JOB_FUNCTION;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::changes::examples::Examples;
use crate::{Operation, Schema};

/// Longer names are not looked for.
const HEAD_BYTES_MAX: usize = 1024;
/// Longer tags are not looked for.
const TAG_BYTES_MAX: usize = 4;
const EXAMPLES_PER_FUNCTION: usize = 16;

/// The encoded examples of one function.
type ExamplePayloads = Vec<Vec<u8>>;

/// The names of the commands of a module, or of its queries.
#[derive(Debug, Default)]
pub struct FunctionNames {
    names: Vec<String>,
    /// The position in `names` for each name and alias in JSON.
    by_name: HashMap<String, usize>,
    tags: Tags,
}

/// The first bytes of each function's payloads in a binary codec.
#[derive(Debug, Default)]
struct Tags {
    /// Length of a tag.
    bytes: usize,
    /// The position in [`FunctionNames::names`] for each tag.
    positions: HashMap<Vec<u8>, usize>,
}

/// Borrows the string, unless it has an escape sequence.
#[derive(Deserialize)]
struct JsonString<'a>(#[serde(borrow)] Cow<'a, str>);

impl FunctionNames {
    /// Learns to recognise the functions of one kind. `codec` is the name in the module's manifest.
    ///
    /// `encode` converts JSON to a payload, and returns `None` if the module refuses the JSON. It is
    /// called only for a binary codec.
    ///
    /// # Errors
    /// The first error of `encode`.
    pub fn new<E>(
        schema: &Schema,
        kind: PayloadKind,
        codec: &str,
        mut encode: impl FnMut(&str) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Self, E> {
        let functions = schema.operations_of(kind);
        let mut known = Self::default();
        if codec == "json" {
            for function in &functions {
                known.add_json(function.name, &function.variant.aliases);
            }
        } else {
            let mut examples = Vec::new();
            for function in &functions {
                examples.push(encode_examples(schema, function, &mut encode)?);
            }
            // If no tags tell the functions apart, none of them is recognised.
            if let Some(tags) = Tags::find(codec, &examples) {
                known.names.extend(functions.iter().map(|function| function.name.to_owned()));
                known.tags = tags;
            }
        }
        if kind == PayloadKind::Command {
            // The reports of workers count as commands too.
            for jobs in schema.jobs.keys() {
                known.add_json(&format!("{JOB_FUNCTION}{jobs}"), &[]);
            }
        }
        Ok(known)
    }

    /// Adds a function whose payloads are JSON. A name takes precedence over an equal alias.
    fn add_json(&mut self, name: &str, aliases: &[String]) {
        let position = self.names.len();
        for alias in aliases {
            self.by_name.entry(alias.clone()).or_insert(position);
        }
        self.by_name.insert(name.to_owned(), position);
        self.names.push(name.to_owned());
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the function that has `name` as an alias, or else `name` itself.
    pub fn resolve<'a>(&'a self, name: &'a str) -> &'a str {
        self.by_name.get(name).map_or(name, |position| &self.names[*position])
    }

    /// Returns the position in [`FunctionNames::names`] of the function that `payload` calls.
    pub fn position(&self, payload: &[u8]) -> Option<usize> {
        // Try JSON first, even with a binary codec, because the reports of workers are always JSON.
        if !self.by_name.is_empty()
            && let Some(name) = leading_name(payload)
            && let Some(&position) = self.by_name.get(&*name)
        {
            return Some(position);
        }
        let tag = head(payload, self.tags.bytes);
        self.tags.positions.get(tag).copied()
    }
}

impl Tags {
    /// Returns the shortest tags that tell the functions apart, if there are any.
    fn find(codec: &str, functions: &[ExamplePayloads]) -> Option<Self> {
        // The tag of a function without examples stays unknown. In Postcard that does no harm, because each variant has
        // its own tag. In any other codec, the function might begin like a different one, and be counted as that.
        let has_unknown_tag = functions.iter().any(Vec::is_empty);
        if has_unknown_tag && codec != "postcard" {
            return None;
        }
        (1..=TAG_BYTES_MAX).find_map(|bytes| Self::with_length(functions, bytes))
    }

    /// Tries tags of the length `bytes`. Returns `None` unless all examples of a function begin with the same tag, and
    /// no two functions share one.
    fn with_length(functions: &[ExamplePayloads], bytes: usize) -> Option<Self> {
        let mut positions = HashMap::new();
        for (position, payloads) in functions.iter().enumerate() {
            let Some(first) = payloads.first() else { continue };
            let tag = head(first, bytes);
            let is_constant = payloads.iter().all(|payload| head(payload, bytes) == tag);
            let is_unique = positions.insert(tag.to_vec(), position).is_none();
            if !is_constant || !is_unique {
                return None;
            }
        }
        Some(Self { bytes, positions })
    }
}

/// Encodes examples of a function, and skips those that the module refuses.
fn encode_examples<E>(
    schema: &Schema,
    function: &Operation<'_>,
    encode: &mut impl FnMut(&str) -> Result<Option<Vec<u8>>, E>,
) -> Result<ExamplePayloads, E> {
    let examples = Examples::of(schema, &function.variant.ty);
    let mut payloads = Vec::new();
    for example in examples.values.iter().take(EXAMPLES_PER_FUNCTION) {
        if let Some(payload) = encode(&example.to_string())? {
            payloads.push(payload);
        }
    }
    Ok(payloads)
}

/// Returns the first `bytes` of a payload, or all of a shorter one.
fn head(payload: &[u8], bytes: usize) -> &[u8] {
    payload.get(..bytes).unwrap_or(payload)
}

/// Returns the name in `"name"` or `{"name":content}`. Any other JSON names no function, not even an object with
/// several fields, so the result is safe for decisions about access.
pub fn function_name(json: &str) -> Option<String> {
    if let Ok(name) = serde_json::from_str(json) {
        return Some(name);
    }
    let fields: BTreeMap<String, IgnoredAny> = serde_json::from_str(json).ok()?;
    if fields.len() != 1 {
        return None;
    }
    fields.into_keys().next()
}

/// Like [`function_name`], but reads only the first bytes, and does not check the rest.
fn leading_name(json: &[u8]) -> Option<Cow<'_, str>> {
    let json = json.trim_ascii_start();
    let json = head(json.strip_prefix(b"{").unwrap_or(json).trim_ascii_start(), HEAD_BYTES_MAX);
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let JsonString(name) = JsonString::deserialize(&mut deserializer).ok()?;
    Some(name)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use schemars::JsonSchema;
    use serde::Serialize;
    use serde_json::json;

    use super::*;

    /// schemars lists the variants without fields first, so their order in the schema differs from
    /// that in Postcard.
    #[derive(Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "kebab-case")]
    enum Command {
        #[schemars(extend("x-aliases" = ["put"]))]
        Set {
            key: String,
        },
        Clear,
        #[serde(rename = "zähle")]
        Count(u32),
        Stop,
    }

    const REPORT: &[u8] = br#"{"quorate.jobs.mails":{"job":1,"outcome":"running"}}"#;

    fn commands() -> [(Command, &'static str); 4] {
        let set = Command::Set { key: "clear".to_owned() };
        [
            (set, "set"),
            (Command::Clear, "clear"),
            (Command::Count(300), "zähle"),
            (Command::Stop, "stop"),
        ]
    }

    /// Learns the names of [`Command`] and of the reports on the jobs `mails`.
    fn names(codec: &str, encode: impl Fn(&Command) -> Option<Vec<u8>>) -> FunctionNames {
        let command = schemars::schema_for!(Command);
        let document = json!({
            "name": "test", "version": "1.0.0", "command": command, "jobs": { "mails": null },
            "response": null, "query": null, "answer": null, "request": null,
        });
        let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
        let encode = |json: &str| Ok::<_, Infallible>(encode(&serde_json::from_str(json).unwrap()));
        FunctionNames::new(&schema, PayloadKind::Command, codec, encode).unwrap()
    }

    fn name<'a>(names: &'a FunctionNames, payload: &[u8]) -> Option<&'a str> {
        names.position(payload).map(|position| names.names()[position].as_str())
    }

    fn postcard(command: &Command) -> Vec<u8> {
        postcard::to_vec(command).unwrap()
    }

    #[test]
    fn neither_an_alias_nor_long_whitespace_hides_a_function() {
        let names = names("json", |_| None);
        assert_eq!(names.resolve("put"), "set");
        let spaces = " ".repeat(2 * HEAD_BYTES_MAX);
        assert_eq!(name(&names, format!("{spaces}{{{spaces}\"put\":1}}").as_bytes()), Some("set"));
    }

    #[test]
    fn json_is_recognised_in_every_spelling() {
        let names = names("json", |_| panic!("JSON needs no conversion"));
        for (payload, expected) in [
            (&br#"{"set":{"key":"a"}}"#[..], Some("set")),
            (b" \r\n{ \"put\" : {}}", Some("set")),
            (br#""clear""#, Some("clear")),
            (br#"{"z\u00e4hle":1}"#, Some("zähle")),
            (REPORT, Some("quorate.jobs.mails")),
            (br#"{"quorate.jobs.other":{}}"#, None),
            (br#"{"settle":{"set":1}}"#, None),
            (br#"{"set"#, None),
            (b"\xff", None),
            (b"", None),
        ] {
            assert_eq!(name(&names, payload), expected, "{}", payload.escape_ascii());
        }
    }

    #[test]
    fn binary_payloads_are_recognised_by_their_tags() {
        // The made-up codec `raw` puts the same three bytes before each Postcard payload.
        for (codec, header) in [("postcard", &[][..]), ("raw", &[1, 0, 0][..])] {
            let encode = |command: &Command| [header, &postcard(command)].concat();
            let names = names(codec, |command| Some(encode(command)));
            for (command, expected) in commands() {
                assert_eq!(name(&names, &encode(&command)), Some(expected), "{codec}");
            }
            assert_eq!(name(&names, REPORT), Some("quorate.jobs.mails"));
            // No function has the tag 9. And with a binary codec, only reports are recognised in JSON.
            assert_eq!(name(&names, &[9]), None);
            assert_eq!(name(&names, br#""clear""#), None);
        }
    }

    #[test]
    fn codec_without_a_leading_tag_names_no_function() {
        let reversed = |command: &Command| postcard(command).into_iter().rev().collect::<Vec<_>>();
        let names = names("raw", |command| Some(reversed(command)));
        for (command, _) in commands() {
            assert_eq!(name(&names, &reversed(&command)), None);
        }
    }

    #[test]
    fn function_whose_examples_are_refused_is_not_taken_for_another() {
        let refuse_count = |command: &Command| match command {
            Command::Count(_) => None,
            other => Some(postcard(other)),
        };
        let known_codec = names("postcard", refuse_count);
        let unknown_codec = names("raw", refuse_count);
        assert_eq!(name(&known_codec, &postcard(&Command::Count(1))), None);
        assert_eq!(name(&known_codec, &postcard(&Command::Stop)), Some("stop"));
        assert_eq!(name(&unknown_codec, &postcard(&Command::Stop)), None);
    }
}
