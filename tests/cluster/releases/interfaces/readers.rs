//! Tests that the JSON types of the admin API let the CLI talk to nodes of the last release, and of later ones.
//!
//! The answers of the last release are recorded. For later nodes, the test adds unknown fields to them.

use quorate_admin_api::{
    ActivatedModuleInfo, ActivationOptions, ApiError, DryRunReport, HashAt, LimitsInfo,
    MemberStatus, ModuleLines, ModuleOverview, Role, SessionPage, SnapshotInfo, Status,
    UploadedModuleInfo,
};
use quorate_tests::release::{self, missing};
use serde_json::{Value, from_value, json};

/// Returns the recorded answers of the last release to a request, such as `GET /v1/status`.
///
/// Failed answers are left out, except for `GET /v1/sessions/none`. That request always fails, and so serves as the
/// example of an error.
fn answers(request: &str) -> Vec<Value> {
    let files = ["kv.jsonl", "modules.jsonl", "members.jsonl"].map(release::last_text);
    // Each line records one step. A step for the admin API has its request in `admin`, and its HTTP status in `code`.
    let steps = files.iter().flat_map(|file| file.lines());
    let steps = steps.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let steps = steps.filter(|step| {
        let path = step["admin"].as_str().and_then(|line| line.split('?').next());
        path == Some(request) && (step["code"] == 200 || request == "GET /v1/sessions/none")
    });
    let answers: Vec<Value> = steps.map(|step| step["answer"].clone()).collect();
    assert!(!answers.is_empty(), "{request}");
    answers
}

/// Adds an unknown field to each object, as a later release might.
fn with_later_fields(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => {
            items.iter_mut().for_each(|part| *part = with_later_fields(part.take()))
        }
        Value::Object(fields) => {
            fields.values_mut().for_each(|part| *part = with_later_fields(part.take()));
            // Some objects are maps, whose values all have one type.
            let value = fields.values().next().cloned().unwrap_or_else(|| "text".into());
            fields.insert("later".to_owned(), value);
        }
        _ => {}
    }
    value
}

/// Fails if a response gets a field without a default, or refuses unknown fields.
#[test]
fn answers_of_earlier_and_later_nodes_are_read() {
    macro_rules! read {
        ($($request:literal: $type:ty,)+) => {
            $(for answer in answers($request) {
                let earlier: $type = from_value(answer.clone()).expect($request);
                // No field of the answer is lost when it is written again.
                assert_eq!(missing(&answer, &json!(earlier), ""), [""; 0], $request);
                from_value::<$type>(with_later_fields(answer)).expect($request);
                assert_eq!(from_value::<$type>(json!(earlier)).unwrap(), earlier);
            })+
        };
    }
    read! {
        "GET /v1/status": Status,
        "GET /v1/hash": HashAt,
        "GET /v1/limits": LimitsInfo,
        "GET /v1/members": Vec<MemberStatus>,
        "GET /v1/sessions": SessionPage,
        "GET /v1/sessions/none": ApiError,
        "GET /v1/modules": ModuleOverview,
        "GET /v1/modules/log": ModuleLines,
        "POST /v1/modules": UploadedModuleInfo,
        "POST /v1/modules/$HASH/activate": ActivatedModuleInfo,
        "POST /v1/modules/dry-run": DryRunReport,
        "POST /v1/snapshots": SnapshotInfo,
    }
    assert_eq!(from_value::<Role>(json!("witness")).unwrap(), Role::Unknown);
}

#[test]
fn requests_leave_out_their_defaults() {
    assert_eq!(json!(ActivationOptions::default()), json!({}));
}
