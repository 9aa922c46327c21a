//! Finds the command or query that a payload calls, without decoding the payload.
//!
//! JSON begins with the name. A binary codec begins with a tag, which the schema does not state. So the module
//! encodes examples of each function once, and their first bytes show the tags.

use std::borrow::Cow;
use std::collections::HashMap;

use serde::Deserialize;

use crate::changes::examples::Examples;
use crate::{Kind, Operation, Schema};

/// Start of the name of a worker's report. The name of the jobs follows. Reports are JSON with any codec.
const REPORT_PREFIX: &str = "quorate.jobs.";
/// A name is searched in this many bytes at the start of a payload.
const HEAD_BYTES_MAX: usize = 1024;
const TAG_BYTES_MAX: usize = 4;
const EXAMPLES_PER_FUNCTION: usize = 16;

/// The names of the commands of a module, or of its queries.
#[derive(Debug, Default)]
pub struct FunctionNames {
    names: Vec<String>,
    /// Positions in `names` for payloads in JSON. Also has the aliases.
    by_name: HashMap<String, usize>,
    tags: Tags,
}

/// The first bytes of the payloads of each function, with a binary codec.
#[derive(Debug, Default)]
struct Tags {
    bytes: usize,
    positions: HashMap<Vec<u8>, usize>,
}

/// Borrows the string, unless it has an escape sequence.
#[derive(Deserialize)]
struct JsonString<'a>(#[serde(borrow)] Cow<'a, str>);

impl FunctionNames {
    /// `codec` is that of the manifest. `encode` converts JSON to a payload, and returns `None` if the module
    /// refuses the JSON. It is called only for a binary codec.
    ///
    /// # Errors
    /// The first error of `encode`.
    pub fn new<E>(
        schema: &Schema,
        kind: Kind,
        codec: &str,
        mut encode: impl FnMut(&str) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<Self, E> {
        let functions = schema.operations(kind.of(schema));
        let mut this = Self::default();
        if codec == "json" {
            functions.iter().for_each(|it| this.add_json(it.name, &it.variant.aliases));
        } else {
            let examples = functions.iter().map(|it| encode_examples(schema, it, &mut encode));
            let examples: Vec<_> = examples.collect::<Result<_, E>>()?;
            // With an unknown codec, a function without examples might begin like another one.
            if (codec == "postcard" || examples.iter().all(|payloads| !payloads.is_empty()))
                && let Some(tags) = (1..=TAG_BYTES_MAX).find_map(|bytes| Tags::of(&examples, bytes))
            {
                this.names.extend(functions.iter().map(|function| function.name.to_owned()));
                this.tags = tags;
            }
        }
        for jobs in schema.jobs.keys().filter(|_| kind == Kind::Command) {
            this.add_json(&format!("{REPORT_PREFIX}{jobs}"), &[]);
        }
        Ok(this)
    }

    fn add_json(&mut self, name: &str, aliases: &[String]) {
        for alias in aliases {
            self.by_name.entry(alias.clone()).or_insert(self.names.len());
        }
        self.by_name.insert(name.to_owned(), self.names.len());
        self.names.push(name.to_owned());
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the position in [`FunctionNames::names`] of the function that `payload` calls.
    pub fn position(&self, payload: &[u8]) -> Option<usize> {
        let named = || self.by_name.get(&*leading_name(payload)?);
        let tagged = || self.tags.positions.get(head(payload, self.tags.bytes));
        if self.by_name.is_empty() { tagged() } else { named().or_else(tagged) }.copied()
    }
}

impl Tags {
    /// Returns `None` unless this many bytes are equal within each function, and differ between functions.
    fn of(examples: &[Vec<Vec<u8>>], bytes: usize) -> Option<Self> {
        let mut positions = HashMap::new();
        for (position, payloads) in examples.iter().enumerate() {
            let Some(tag) = payloads.first().map(|first| head(first, bytes)) else { continue };
            let is_constant = payloads.iter().all(|payload| head(payload, bytes) == tag);
            if !is_constant || positions.insert(tag.to_vec(), position).is_some() {
                return None;
            }
        }
        Some(Self { bytes, positions })
    }
}

fn encode_examples<E>(
    schema: &Schema,
    function: &Operation<'_>,
    encode: &mut impl FnMut(&str) -> Result<Option<Vec<u8>>, E>,
) -> Result<Vec<Vec<u8>>, E> {
    let examples = Examples::of(&function.variant.schema, &schema.document["$defs"]).values;
    let examples = examples.iter().take(EXAMPLES_PER_FUNCTION);
    examples.filter_map(|example| encode(&example.to_string()).transpose()).collect()
}

fn head(payload: &[u8], bytes: usize) -> &[u8] {
    payload.get(..bytes).unwrap_or(payload)
}

/// Returns the name in `"name"` or `{"name":content}`.
fn leading_name(json: &[u8]) -> Option<Cow<'_, str>> {
    let json = head(json, HEAD_BYTES_MAX).trim_ascii_start();
    let mut name = serde_json::Deserializer::from_slice(json.strip_prefix(b"{").unwrap_or(json));
    JsonString::deserialize(&mut name).ok().map(|name| name.0)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use schemars::JsonSchema;
    use serde::Serialize;
    use serde_json::json;

    use super::*;

    /// schemars lists the variants without fields first, so the schema has another order than postcard.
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

    fn names(codec: &str, encode: impl Fn(&Command) -> Option<Vec<u8>>) -> FunctionNames {
        let command = schemars::schema_for!(Command);
        let document = json!({
            "name": "test", "version": "1.0.0", "command": command, "jobs": { "mails": null },
            "response": null, "query": null, "answer": null, "request": null,
        });
        let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
        let encode = |json: &str| Ok::<_, Infallible>(encode(&serde_json::from_str(json).unwrap()));
        FunctionNames::new(&schema, Kind::Command, codec, encode).unwrap()
    }

    fn name<'a>(names: &'a FunctionNames, payload: &[u8]) -> Option<&'a str> {
        names.position(payload).map(|position| names.names()[position].as_str())
    }

    fn postcard(command: &Command) -> Vec<u8> {
        postcard::to_allocvec(command).unwrap()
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
        for (codec, header) in [("postcard", &[][..]), ("raw", &[1, 0, 0][..])] {
            let encode = |command: &Command| [header, &postcard(command)].concat();
            let names = names(codec, |command| Some(encode(command)));
            for (command, expected) in commands() {
                assert_eq!(name(&names, &encode(&command)), Some(expected), "{codec}");
            }
            assert_eq!(name(&names, REPORT), Some("quorate.jobs.mails"));
            assert_eq!((name(&names, &[9]), name(&names, br#""clear""#)), (None, None));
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
        let encode = |it: &Command| (!matches!(it, Command::Count(_))).then(|| postcard(it));
        let (known, unknown) = (names("postcard", encode), names("raw", encode));
        assert_eq!(name(&known, &postcard(&Command::Count(1))), None);
        assert_eq!(name(&known, &postcard(&Command::Stop)), Some("stop"));
        assert_eq!(name(&unknown, &postcard(&Command::Stop)), None);
    }
}
