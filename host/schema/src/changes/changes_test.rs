//! Tests of the changes between two versions of a module. Some tests compare only schemas. Those with `payloads!`
//! use real Rust types, so the check can also try *examples*, as on a node: it generates values from the schema,
//! encodes them with one version, and decodes them with the other.
//!
//! Postcard is a binary codec that writes no names. It knows fields and variants only by their position.

use std::marker::PhantomData;

use quorate_core::module::PayloadKind;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::payload_kind::{is_sent_by_client, kind_name};

/// Returns a schema with these types of commands and of answers to queries. All other payloads are null.
fn schema(command: Value, answer: Value) -> Schema {
    let document = json!({
        "name": "test", "version": "1.0.0", "command": command, "response": { "type": "null" },
        "query": { "type": "null" }, "answer": answer, "request": { "type": "null" },
        "$defs": {},
    });
    Schema::parse(document.to_string().as_bytes()).expect("it is a schema")
}

/// Returns the JSON Schema of an enum with one variant `put`, which has `fields`. `required` names those that must
/// be there.
fn put(fields: Value, required: &[&str]) -> Value {
    let content = json!({ "type": "object", "properties": fields, "required": required });
    let put = json!({ "type": "object", "properties": { "put": content }, "required": ["put"] });
    json!({ "oneOf": [put] })
}

#[test]
fn first_query_is_new_and_the_last_one_is_gone() {
    let null = json!({ "type": "null" });
    let without = schema(null.clone(), null);
    let mut document = without.document().clone();
    document["query"] = json!({ "oneOf": [{ "type": "string", "const": "hours" }] });
    document["answer"] = json!({ "type": "integer" });
    let with = Schema::parse(document.to_string().as_bytes()).unwrap();
    let changes = |old, new| {
        let interface = |schema| Interface { codec: "json", schema: Some(schema), converter: None };
        let changes = interface(old).changes_to(&interface(new));
        Vec::from_iter(changes.into_iter().map(|change| (change.impact, change.place)))
    };
    assert_eq!(changes(&without, &with), [(Impact::Safe, "query hours".to_owned())]);
    assert_eq!(changes(&with, &without), [(Impact::Breaks, "query hours".to_owned())]);
}

/// Returns the changes if the type of the commands changes from `old` to `new`.
fn command_changes(old: &Value, new: &Value) -> Vec<String> {
    let with_command = |command: &Value| schema(command.clone(), json!({ "type": "null" }));
    between_schemas(&with_command(old), &with_command(new))
}

/// Returns the changes if the type of the answers changes from `old` to `new`.
fn answer_changes(old: &Value, new: &Value) -> Vec<String> {
    let with_answer = |answer: &Value| schema(json!({ "type": "null" }), answer.clone());
    between_schemas(&with_answer(old), &with_answer(new))
}

fn between_schemas(old: &Schema, new: &Schema) -> Vec<String> {
    let interface = |schema| Interface { codec: "json", schema: Some(schema), converter: None };
    lines(&interface(old).changes_to(&interface(new)))
}

/// Returns each change as `IMPACT PLACE TEXT`, with single spaces.
fn lines(changes: &[Change]) -> Vec<String> {
    let words =
        |change: &Change| change.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    changes.iter().map(words).collect()
}

#[test]
fn commands_may_only_accept_more_and_answers_only_promise_more() {
    let text = json!({ "type": "string" });
    let number = json!({ "type": "integer", "format": "uint32", "minimum": 0 });
    let large = json!({ "type": "integer", "format": "uint64", "minimum": 0 });
    let nullable = json!({ "type": ["string", "null"] });
    let only_a = put(json!({ "a": text }), &["a"]);
    let with_optional = put(json!({ "a": text, "b": text }), &["a"]);
    let with_required = put(json!({ "a": text, "b": text }), &["a", "b"]);
    let state = |names: &[&str]| put(json!({ "state": { "enum": names } }), &["state"]);
    // The expected changes if the type is that of a command, and if it is that of an answer. Empty means none.
    for (old, new, of_command, of_answer) in [
        (&only_a, &only_a, "", ""),
        (&only_a, &with_optional, "", ""),
        (&only_a, &with_required, "breaks command put new field `b` has no default", ""),
        (
            &with_required,
            &only_a,
            "breaks command put field `b` is gone",
            "breaks answer put field `b` is gone",
        ),
        (&with_required, &with_optional, "", "breaks answer put field `b` may be absent"),
        (
            &put(json!({ "n": number }), &["n"]),
            &put(json!({ "n": large }), &["n"]),
            "",
            "breaks answer put field `n` is now from 0 to 18446744073709551615",
        ),
        (
            &put(json!({ "n": text }), &["n"]),
            &put(json!({ "n": nullable }), &["n"]),
            "",
            "breaks answer put field `n` is null instead of text",
        ),
        (
            &state(&["on", "off"]),
            &state(&["on", "off", "broken"]),
            "",
            "may break answer put field `state` can also be `broken`",
        ),
        (
            &state(&["on", "off"]),
            &state(&["on"]),
            "breaks command put field `state` cannot be `off` any more",
            "",
        ),
        (
            &json!({ "enum": ["stop"] }),
            &json!({ "enum": ["halt"] }),
            "breaks command stop is gone, safe command halt is new",
            "may break answer halt is new",
        ),
    ] {
        assert_eq!(command_changes(old, new).join(", "), of_command, "{old} {new}");
        assert_eq!(answer_changes(old, new).join(", "), of_answer, "{old} {new}");
    }
}

trait Payload: Serialize + DeserializeOwned + JsonSchema {}
impl<T: Serialize + DeserializeOwned + JsonSchema> Payload for T {}

/// The code of a module whose payloads of one kind have the type `T`. It converts them as the Rust
/// library does. All other payloads are `()`.
struct Code<T> {
    kind: PayloadKind,
    codec: &'static str,
    payload: PhantomData<T>,
}

impl<T: Payload> Code<T> {
    fn schema(&self) -> Schema {
        let mut settings = SchemaSettings::draft2020_12();
        if !is_sent_by_client(self.kind) {
            settings = settings.for_serialize();
        }
        let mut generator = settings.into_generator();
        let mut document = schema(json!({ "type": "null" }), json!({ "type": "null" })).document;
        document[kind_name(self.kind)] = generator.subschema_for::<T>().to_value();
        document["$defs"] = generator.take_definitions(true).into();
        Schema::parse(document.to_string().as_bytes()).unwrap()
    }
}

impl<T: Payload> Converter for Code<T> {
    fn encode(&self, kind: PayloadKind, json: &[u8]) -> Result<Vec<u8>, String> {
        if kind != self.kind {
            return Ok(Vec::new());
        }
        let value: T = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        Ok(match self.codec {
            "json" => serde_json::to_vec(&value).unwrap(),
            _ => postcard::to_vec(&value).unwrap(),
        })
    }

    fn decode(&self, kind: PayloadKind, payload: &[u8]) -> Result<Vec<u8>, String> {
        if kind != self.kind {
            return Ok(b"null".to_vec());
        }
        let value: T = if self.codec == "json" {
            serde_json::from_slice(payload).map_err(|error| error.to_string())?
        } else {
            // No bytes may be left after the value.
            let Ok((value, [])) = postcard::take_from_bytes::<T>(payload) else {
                return Err("malformed".to_owned());
            };
            value
        };
        Ok(serde_json::to_vec(&value).unwrap())
    }
}

/// Returns the changes if the payloads of one kind change from the type `Old` to `New`.
fn between<Old: Payload, New: Payload>(
    kind: PayloadKind,
    [old_codec, new_codec]: [&'static str; 2],
) -> Vec<Change> {
    let old_code = Code::<Old> { kind, codec: old_codec, payload: PhantomData };
    let new_code = Code::<New> { kind, codec: new_codec, payload: PhantomData };
    let old_schema = old_code.schema();
    let new_schema = new_code.schema();
    let old = Interface { codec: old_codec, schema: Some(&old_schema), converter: Some(&old_code) };
    let new = Interface { codec: new_codec, schema: Some(&new_schema), converter: Some(&new_code) };
    old.changes_to(&new)
}

/// Returns four characters, each `x` if the change breaks clients, and `.` otherwise. They stand for a
/// command in JSON, a response in JSON, a command in Postcard, and a response in Postcard.
///
/// For example, `..xx` breaks only clients that use Postcard, and `.x.x` only if the type is that of a response. A
/// change that only *may* break clients, such as a new variant of a response, gets a `.`.
fn verdicts<Old: Payload, New: Payload>() -> String {
    let mut verdicts = String::new();
    for codec in ["json", "postcard"] {
        for kind in [PayloadKind::Command, PayloadKind::Response] {
            let changes = between::<Old, New>(kind, [codec; 2]);
            println!("{codec}: {:#?}", lines(&changes));
            let breaks = changes.iter().any(|change| change.impact == Impact::Breaks);
            verdicts.push(if breaks { 'x' } else { '.' });
        }
    }
    verdicts
}

/// Derives the traits of a [`Payload`] for each type.
macro_rules! payloads {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize, JsonSchema)] $item)* };
}

payloads! {
    enum Old { Get(String), Ping, Send { from: u64, to: u64 } }
}

#[test]
fn postcard_allows_new_variants_only_at_the_end() {
    payloads! {
        enum Appended { Get(String), Ping, Send { from: u64, to: u64 }, Stop, Put(u8) }
        enum Inserted { Delete(String), Get(String), Ping, Send { from: u64, to: u64 } }
        // This has the same schema as `Old`.
        enum Reordered { Ping, Get(String), Send { from: u64, to: u64 } }
    }
    assert_eq!(verdicts::<Old, Old>(), "....");
    assert_eq!(verdicts::<Old, Appended>(), "....");
    assert_eq!(verdicts::<Appended, Old>(), "x.x.");
    assert_eq!(verdicts::<Old, Inserted>(), "..xx");
    assert_eq!(verdicts::<Old, Reordered>(), "..xx");
    assert_eq!(verdicts::<Vec<Option<Old>>, Vec<Option<Appended>>>(), "....");
    assert_eq!(verdicts::<Vec<Option<Old>>, Vec<Option<Reordered>>>(), "..xx");
    let changes = lines(&between::<Old, Inserted>(PayloadKind::Command, ["postcard"; 2]));
    // Postcard writes the position of a variant, and `Delete` now has that of `Get`. `a3` is an arbitrary string.
    let misread =
        r#"breaks command Get has a different encoding: {"Get":"a3"} is read as {"Delete":"a3"}"#;
    assert!(changes.contains(&misread.to_owned()), "{changes:#?}");
}

#[test]
fn postcard_allows_no_new_or_moved_field() {
    payloads! {
        struct Flags { a: bool, b: Option<u8>, c: bool, d: Option<u8> }
        struct Added { a: bool, b: Option<u8>, c: bool, d: Option<u8>, e: Option<u8> }
        struct FlagsSwapped { c: bool, b: Option<u8>, a: bool, d: Option<u8> }
        struct OptionsSwapped { a: bool, d: Option<u8>, c: bool, b: Option<u8> }
        enum Swapped { Get(String), Ping, Send { to: u64, from: u64 } }
    }
    assert_eq!(verdicts::<Flags, Added>(), "..xx");
    assert_eq!(verdicts::<Flags, FlagsSwapped>(), "..xx");
    assert_eq!(verdicts::<Flags, OptionsSwapped>(), "..xx");
    assert_eq!(verdicts::<Old, Swapped>(), "..xx");
}

#[test]
fn postcard_allows_other_types_with_the_same_bytes() {
    // Postcard writes all unsigned integers from `u16` on as varints, so their bytes are equal. A wider command is
    // safe, and so is a narrower response.
    assert_eq!(verdicts::<u32, u64>(), ".x.x");
    assert_eq!(verdicts::<u64, u32>(), "x.x.");
    assert_eq!(verdicts::<u64, u128>(), ".x.x");
    assert_eq!(verdicts::<u128, u64>(), "x.x.");
    // These pairs have different bytes in Postcard, so the last two verdicts are always `x`.
    assert_eq!(verdicts::<u8, u16>(), ".xxx");
    assert_eq!(verdicts::<u32, i64>(), ".xxx");
    assert_eq!(verdicts::<f32, f64>(), "..xx");
    assert_eq!(verdicts::<String, Option<String>>(), ".xxx");
    assert_eq!(verdicts::<[u8; 2], Vec<u8>>(), ".xxx");
}

#[test]
fn another_codec_breaks_clients_also_without_schemas() {
    let expected = ["breaks codec is postcard instead of json"];
    assert_eq!(lines(&between::<Old, Old>(PayloadKind::Command, ["json", "postcard"])), expected);
    let interface = |codec| Interface { codec, schema: None, converter: None };
    assert_eq!(lines(&interface("json").changes_to(&interface("postcard"))), expected);
}

#[test]
fn aliases_keep_old_commands_working() {
    payloads! {
        enum Renamed { Get(String), Ping, Move { from: u64, to: u64 } }
        enum Aliased {
            Get(String),
            #[serde(alias = "Ping")]
            Hello,
            #[serde(alias = "Send")]
            Move { #[serde(alias = "from")] payer: u64, to: u64 },
        }
        enum AliasedAndChanged {
            Get(String),
            Ping,
            #[serde(alias = "Send")]
            Move { from: u64, to: u64, fee: u64 },
        }
        enum FieldIgnored { Get(String), Ping, Send { #[serde(default)] payer: u64, to: u64 } }
    }
    // Without an alias, the command `Send` is gone. As a response in JSON, `Move` is only a new variant. In Postcard,
    // it has the position of `Send`, so an old client takes it for `Send`.
    assert_eq!(verdicts::<Old, Renamed>(), "x.xx");
    assert_eq!(
        lines(&between::<Old, Aliased>(PayloadKind::Command, ["postcard"; 2])),
        [
            "safe command Ping is an old name of `Hello`",
            "safe command Send is an old name of `Move`"
        ]
    );
    // An old name is reported only for a whole command. Here the enum is only an element of the command, a list.
    assert_eq!(between::<Vec<Old>, Vec<Aliased>>(PayloadKind::Command, ["json"; 2]), []);
    let changes = lines(&between::<Old, AliasedAndChanged>(PayloadKind::Command, ["json"; 2]));
    assert!(changes[0].starts_with("breaks command Send is refused: missing field `fee`"));
    // Without an alias, the renamed field takes its default, and the value of `from` is lost.
    assert_eq!(verdicts::<Old, FieldIgnored>(), "xxxx");
}

#[test]
fn alias_does_not_help_clients_that_receive_the_new_name() {
    payloads! {
        struct Old { from: u64 }
        struct New { #[serde(alias = "from")] payer: u64 }
    }
    assert_eq!(verdicts::<Old, New>(), ".x.x");
}

#[test]
fn breaks_that_only_the_code_shows_are_found() {
    payloads! {
        #[serde(deny_unknown_fields)]
        struct Strict { a: u8 }
        struct Wider { a: u8, b: Option<u8> }
        struct Outer { id: u8, #[serde(flatten)] inner: Wider }
        struct Narrower { id: u8, a: u8 }
    }
    // An old client in Rust refuses the new field in a response.
    assert_eq!(verdicts::<Strict, Wider>(), ".xxx");
    // Both are strings in JSON, but the module refuses a string that is not an address.
    assert_eq!(verdicts::<String, std::net::Ipv4Addr>(), "x.xx");
    // `Narrower` drops the field `b`, which `Outer` has only in its flattened part.
    assert_eq!(between::<Outer, Outer>(PayloadKind::Command, ["json"; 2]), []);
    assert_eq!(
        between::<Outer, Narrower>(PayloadKind::Command, ["json"; 2])[0].impact,
        Impact::Breaks
    );
}

#[test]
fn postcard_type_without_an_example_must_stay_in_place() {
    // The schema of an address allows any string, so no generated example is a valid address. The check therefore
    // cannot try `Join`. It must still accept a variant after `Join`, and refuse one before it.
    type Address = std::net::SocketAddr;
    payloads! {
        enum Old { Get(u8), Join(Address) }
        enum Appended { Get(u8), Join(Address), Leave(Address) }
        enum Inserted { Get(u8), Leave(Address), Join(Address) }
    }
    assert_eq!(verdicts::<Old, Appended>(), "....");
    assert_eq!(verdicts::<Old, Inserted>(), "..xx");
}

#[test]
fn recursive_types_are_compared_to_their_end() {
    payloads! {
        enum Old { Sum(Box<Old>, Box<Old>), Not(Box<Old>), Number(u32) }
        enum New { Not(Box<New>), Sum(Box<New>, Box<New>), Number(u32) }
    }
    assert_eq!(verdicts::<Old, Old>(), "....");
    assert_eq!(verdicts::<Old, New>(), "..xx");
}

/// Returns a schema with this command, and with the further top-level keys of `more`.
fn schema_with(command: Value, more: Value) -> Schema {
    let mut document = schema(command, json!({ "type": "null" })).document;
    document.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    Schema::parse(document.to_string().as_bytes()).unwrap()
}

#[test]
fn each_command_keeps_its_own_result() {
    let text = json!({ "type": "string" });
    let number = json!({ "type": "number" });
    // `results` has the type that each command returns.
    let module = |command: Value, results: Value| {
        let response = json!({ "anyOf": [text, number] });
        schema_with(command, json!({ "response": response, "results": { "command": results } }))
    };
    let old = module(json!({ "enum": ["a", "b"] }), json!({ "a": text, "b": number }));
    let swapped = module(json!({ "enum": ["a", "b"] }), json!({ "a": number, "b": number }));
    assert_eq!(
        between_schemas(&old, &swapped),
        ["breaks command a result is number instead of text"]
    );

    // The command `a` is renamed to `c`, and `x-aliases` keeps its old name.
    let aliased = json!({ "oneOf": [{ "const": "c", "x-aliases": ["a"] }, { "const": "b" }] });
    let renamed = module(aliased, json!({ "c": text, "b": number }));
    assert_eq!(between_schemas(&old, &renamed), ["safe command a is an old name of `c`"]);
    assert_eq!(between_schemas(&renamed, &renamed), [""; 0]);
    let without_alias = module(json!({ "enum": ["c", "b"] }), json!({ "c": text, "b": number }));
    assert_eq!(
        between_schemas(&renamed, &without_alias),
        ["breaks command a is no longer an old name of `c`"]
    );

    // Here all commands share one enum of responses, and `x-returns` names the variant that a command returns.
    let tagged = |returns| {
        let command = json!({ "oneOf": [{ "const": "a", "x-returns": returns }] });
        schema_with(command, json!({ "response": { "enum": ["done", "queued"] } }))
    };
    let changes = between_schemas(&tagged("done"), &tagged("queued"));
    assert_eq!(changes, ["breaks command a does not return `done` any more"]);
    assert_eq!(
        between_schemas(&tagged("done"), &old)[0],
        "breaks command a result is text instead of `done`"
    );
}

#[test]
fn errors_keep_their_names_codes_and_fields() {
    let module = |name: &str, code: u32, field: &str| {
        // The JSON Schema `true` allows any value.
        let fields =
            json!({ "type": "object", "properties": { field: true }, "required": [field] });
        schema_with(
            json!(true),
            json!({ "errors": [{ "name": name, "code": code, "fields": fields }] }),
        )
    };
    for (new, expected) in [
        (module("low", 1, "left"), ""),
        // `low` is gone, which breaks nothing, because clients just never get it.
        (module("high", 2, "left"), "safe error high is new"),
        (module("high", 1, "left"), "breaks error high has the code of `low`"),
        (module("low", 2, "left"), "breaks error low has the code 2 instead of 1"),
        (module("low", 1, "rest"), "breaks error low field `left` is gone"),
    ] {
        assert_eq!(between_schemas(&module("low", 1, "left"), &new).concat(), expected);
    }
}

#[test]
fn closing_a_function_breaks_users_and_opening_one_is_shown() {
    // `x-users` opens a function to signed-in users. A command that is not an enum is one function without a name.
    let named = |is_open: bool| json!({ "oneOf": [{ "const": "a", "x-users": is_open }] });
    let unnamed = |is_open: bool| json!({ "type": "string", "x-users": is_open });
    let with_open_b = json!({ "oneOf": [{ "const": "a" }, { "const": "b", "x-users": true }] });
    for (old, new, expected) in [
        (named(true), named(true), ""),
        (named(true), named(false), "breaks command a is no longer open to users"),
        (named(false), named(true), "safe command a is now open to users"),
        (named(false), with_open_b, "safe command b is new, and open to users"),
        (unnamed(true), unnamed(false), "breaks command is no longer open to users"),
    ] {
        assert_eq!(command_changes(&old, &new).concat(), expected);
    }
}

#[test]
fn function_that_closes_and_opens_at_once_shows_both_changes() {
    // By default, a function is open only to clients. `"x-clients": false` closes it to them.
    let old = json!({ "oneOf": [{ "const": "a" }] });
    for (is_public, opening) in [
        (false, "safe command a is now open to users"),
        (true, "safe command a is now open to visitors"),
    ] {
        let a =
            json!({ "const": "a", "x-clients": false, "x-users": true, "x-visitors": is_public });
        let changes = command_changes(&old, &json!({ "oneOf": [a] }));
        assert_eq!(changes, ["breaks command a is no longer open to clients", opening]);
    }
}

#[test]
fn public_queries_are_known_by_all_their_names_and_each_change_is_shown() {
    let with_query = |query: Value| {
        let mut document = schema(json!({ "type": "null" }), json!(true)).document;
        document["query"] = query;
        Schema::parse(document.to_string().as_bytes()).expect("it is a schema")
    };
    // A query is public if `x-visitors` opens it to callers who have not signed in. Here that is `a`, but never `b`.
    let named = |is_public: bool| {
        let a =
            json!({ "const": "a", "x-aliases": ["old"], "x-users": true, "x-visitors": is_public });
        with_query(json!({ "oneOf": [a, { "const": "b" }] }))
    };
    let names = [Some("a"), Some("old"), Some("b"), Some("c"), None];
    assert_eq!(names.map(|name| named(true).is_public(name)), [true, true, false, false, false]);
    assert!(with_query(json!({ "type": "null", "x-visitors": true })).is_public(None));
    let only_b = with_query(json!({ "oneOf": [{ "const": "b" }] }));
    for (old, new, expected) in [
        (named(false), named(true), "safe query a is now open to visitors"),
        (named(true), named(false), "breaks query a is no longer open to visitors"),
        (
            with_query(json!({ "oneOf": [{ "const": "a" }] })),
            with_query(json!({ "oneOf": [{ "const": "a", "x-users": true, "x-clients": false }] })),
            "breaks query a is no longer open to clients",
        ),
        (only_b, named(true), "safe query a is new, and open to visitors"),
        (
            with_query(json!({ "type": "null" })),
            named(true),
            "safe query a is new, and open to visitors",
        ),
    ] {
        let changes = between_schemas(&old, &new);
        assert!(changes.iter().any(|change| change == expected), "{changes:?}");
    }
}

#[test]
fn opened_access_is_a_value_and_only_old_nodes_need_the_text() {
    let module = |is_open: bool| {
        schema(json!({ "oneOf": [{ "const": "a", "x-users": is_open }] }), json!(true))
    };
    let closed = module(false);
    let open = module(true);
    let interface = |schema| Interface { codec: "json", schema: Some(schema), converter: None };
    let opening = interface(&closed).changes_to(&interface(&open)).remove(0);
    let closing = interface(&open).changes_to(&interface(&closed)).remove(0);
    assert_eq!(json!(opening)["opens-access"], true);
    assert_eq!(json!(closing)["opens-access"], false);
}

#[test]
fn change_in_a_nested_field_names_the_whole_path() {
    let nested = |fields: Value, required: &[&str]| {
        let inner = json!({ "type": "object", "properties": fields, "required": required });
        put(json!({ "outer": inner }), &["outer"])
    };
    let empty = nested(json!({}), &[]);
    let filled = nested(json!({ "inner": true }), &["inner"]);
    assert_eq!(
        command_changes(&empty, &filled),
        ["breaks command put new field `outer.inner` has no default"]
    );
    assert_eq!(
        command_changes(&filled, &empty),
        ["breaks command put field `outer.inner` is gone"]
    );
}

#[test]
fn each_version_must_read_the_requests_of_the_other() {
    fn changes<Old: Payload, New: Payload>() -> String {
        lines(&between::<Old, New>(PayloadKind::Request, ["json"; 2])).join(", ")
    }
    payloads! {
        enum First { Assign { shard: u32 } }
        enum NewKind { Assign { shard: u32 }, Drain }
        enum NewField { Assign { shard: u32, epoch: u32 } }
        enum NewDefault { Assign { shard: u32, #[serde(default)] epoch: u32 } }
    }
    assert_eq!(changes::<First, First>(), "");
    assert_eq!(changes::<First, NewDefault>(), "");
    assert_eq!(changes::<First, NewKind>(), "breaks request Drain is new");
    assert_eq!(changes::<Vec<First>, Vec<NewKind>>(), "breaks request can also be `Drain`");
    assert_eq!(
        changes::<NewKind, First>(),
        "may break waiting request Drain is unknown to new clients"
    );
    for found in [changes::<First, NewField>(), changes::<Vec<First>, Vec<NewField>>()] {
        assert!(found.starts_with("breaks waiting request"), "{found}");
        assert!(found.contains("missing field `epoch`"), "{found}");
    }
}

#[test]
fn declared_alias_of_an_argument_needs_no_trial() {
    let old = put(json!({ "from": { "type": "string" } }), &["from"]);
    let renamed = |ty| put(json!({ "payer": { "type": ty, "x-aliases": ["from"] } }), &["payer"]);
    assert_eq!(command_changes(&old, &renamed("string")), [""; 0]);
    assert_eq!(
        command_changes(&old, &renamed("number")),
        ["breaks command put field `from` is number instead of text"]
    );
    assert_eq!(
        answer_changes(&renamed("string"), &old),
        ["breaks answer put field `payer` is gone"]
    );
}
