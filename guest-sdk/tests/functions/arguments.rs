//! Tests how a module reads the JSON arguments of a command.
//!
//! A module refuses unknown fields, and tells a field that is null (`Some(None)`) from one that is absent (`None`).
//! The last test is about the forms in which a time can be sent.

use std::collections::BTreeMap;

use quorate_guest::prelude::*;
use quorate_sim::{PayloadKind, Sim};
use serde_json::Value;

// `quorate_guest::present` makes serde read a null `note` as `Some(None)`. The names `items` and `password` appear only
// in input, never in serialized output. The module must still accept them as known fields.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Patch {
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "quorate_guest::present"
    )]
    note: Option<Option<String>>,
    #[serde(default, alias = "items")]
    lines: Vec<Line>,
    #[serde(default, skip_serializing)]
    password: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
enum Line {
    Book { title: String, due: Option<Timestamp> },
}

/// Each command returns the arguments that it has received, as text. A `transparent` command takes its only parameter
/// directly: `{"patch":{"note":null}}` instead of `{"patch":{"patch":{"note":null}}}`.
struct Desk;

#[module(name = "desk")]
impl Desk {
    #[command]
    fn edit(
        _: &mut Context<Self>,
        note: Option<Option<String>>,
        any: Option<Value>,
    ) -> Result<String> {
        Ok(format!("{note:?} {any:?}"))
    }

    #[command(transparent)]
    fn patch(_: &mut Context<Self>, patch: Patch) -> Result<String> {
        Ok(format!("{:?} {:?}", patch.note, patch.password))
    }

    #[command(transparent)]
    fn times(_: &mut Context<Self>, times: BTreeMap<Timestamp, Timestamp>) -> Result<String> {
        Ok(serde_json::to_string(&times)?)
    }
}

/// Sends JSON as the HTTP API does: converts it to a payload, and calls the module with that. Returns the result, or
/// the message of the refusal. Also checks that the same JSON is accepted or refused alike without the conversion.
fn over_http(json: &str) -> String {
    let mut sim = Sim::native::<Desk>();
    let session = sim.session(&[]);
    let payload = sim.payload_from_json(PayloadKind::Command, json);
    let direct = sim.call_bytes(session, json.as_bytes());
    assert_eq!(payload.is_ok(), direct.is_ok(), "{json}");
    match payload.and_then(|payload| sim.call_bytes(session, &payload)) {
        Ok(result) => serde_json::from_slice(&result).unwrap(),
        Err(failure) => failure.to_string(),
    }
}

#[test]
fn null_is_not_absence() {
    for (json, received) in [
        (r#""edit""#, "None None"),
        (r#"{"edit":{"note":null}}"#, "Some(None) None"),
        (r#"{"edit":{"note":"null","any":null}}"#, r#"Some(Some("null")) Some(Null)"#),
        (r#"{"patch":{"note":null}}"#, "Some(None) None"),
        (r#"{"patch":{"password":"secret"}}"#, r#"None Some("secret")"#),
    ] {
        assert_eq!(over_http(json), received);
    }
    let mut sim = Sim::native::<Desk>();
    assert_eq!(sim.edit(None, None).unwrap(), "None None");
    assert_eq!(sim.edit(Some(None), None).unwrap(), "Some(None) None");
}

#[test]
fn unknown_field_is_refused_at_any_depth() {
    for (patch, field) in [
        (r#"{"notes":"a"}"#, "notes"),
        (r#"{"notes":null}"#, "notes"),
        (
            r#"{"items":[{"kind":"Book","title":"a"},{"kind":"Book","title":"b","isbn":1}]}"#,
            "items.1.isbn",
        ),
    ] {
        let json = format!(r#"{{"patch":{patch}}}"#);
        let refusal = over_http(&json);
        assert!(refusal.contains(&format!("unknown field `{field}`")), "{refusal}");
    }
}

// `remark` lacks `present`, so serde would read null as `None`. A module with this type must not start.
#[derive(Serialize, Deserialize, JsonSchema)]
struct CarelessPatch {
    title: Option<String>,
    remark: Option<Option<String>>,
}

struct Careless;

#[module(name = "desk")]
impl Careless {
    #[command]
    fn edit_all(_: &mut Context<Self>, _patches: Vec<CarelessPatch>) -> Result<()> {
        Ok(())
    }
}

#[test]
fn field_that_would_read_null_as_absence_is_refused() {
    let refused = Sim::builder().native::<Careless>().unwrap_err().to_string();
    assert!(refused.contains("`remark` in the arguments of `edit-all`"), "{refused}");
}

/// `guest-sdk/typescript/tests/types.test.ts` checks the same list.
#[test]
fn times_have_the_values_and_errors_of_the_shared_list() {
    #[derive(Deserialize)]
    struct Cases {
        times: Vec<(String, u64)>,
        /// Times with digits beyond the microsecond.
        cut: Vec<(String, u64)>,
        errors: Vec<(String, String)>,
    }
    let list = include_str!("../../typescript/tests/times.json");
    let cases: Cases = serde_json::from_str(list).unwrap();
    for (text, micros) in cases.times {
        // The command takes a map of times, so each text is tried as a key and as a value.
        let read = over_http(&format!(r#"{{"times":{{"{text}":7,"9":"{text}"}}}}"#));
        let expected = BTreeMap::from([(micros, 7), (9, micros)]);
        assert_eq!(read, serde_json::to_string(&expected).unwrap());
    }
    for (text, micros) in cases.cut {
        let as_value = over_http(&format!(r#"{{"times":{{"9":"{text}"}}}}"#));
        assert_eq!(as_value, format!(r#"{{"9":{micros}}}"#));
        let as_key = over_http(&format!(r#"{{"times":{{"{text}":7}}}}"#));
        assert!(as_key.contains("a key with at most six digits"), "{as_key}");
    }
    for (text, expected) in cases.errors {
        let refusal = over_http(&format!(r#"{{"times":{{"9":"{text}"}}}}"#));
        assert!(refusal.contains(&format!("expected {expected}")), "{refusal}");
    }
    // A time as text is also accepted inside an enum with a tag.
    let tagged =
        r#"{"patch":{"lines":[{"kind":"Book","title":"a","due":"2020-01-02T03:04:05Z"}]}}"#;
    assert_eq!(over_http(tagged), "None None");
}
