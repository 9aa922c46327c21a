//! The JSON of the work queue's payloads. Clients rely on it, so it never changes.

use quorate_guest::{Error, Job, JobTotals, SessionId};
use quorate_module_work_queue::{
    Answer, Command, JobResult, JobStatus, Query, Response, WorkQueue,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::support::{Start, WASM};

// Runs the listed function as a test with the module as native code, and with the feature `wasm` also as WebAssembly.
// The function's parameter `start` starts the simulation.
quorate_sim::native_and_wasm!(WorkQueue, WASM, [malformed_commands_are_errors]);

/// Checks that `value` has this JSON, in both directions.
#[track_caller]
fn is<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T, json: &str) {
    assert_eq!(serde_json::to_string(value).unwrap(), json);
    assert_eq!(&serde_json::from_str::<T>(json).unwrap(), value);
}

#[test]
fn commands_and_responses_have_this_json() {
    is(
        &Command::Submit {
            capability: "resize=v1".to_owned(),
            payload: "a\n".to_owned(),
            attempts: 2,
            lease_seconds: 30,
        },
        r#"{"submit":{"capability":"resize=v1","payload":"a\n","attempts":2,"lease-seconds":30}}"#,
    );
    let job = 7;
    is(&Command::Done { job, result: "ok".to_owned() }, r#"{"done":{"job":7,"result":"ok"}}"#);
    is(&Command::Failed { job, error: "no".to_owned() }, r#"{"failed":{"job":7,"error":"no"}}"#);
    is(&Command::Renew { job }, r#"{"renew":{"job":7}}"#);
    is(&Command::Cancel { job }, r#"{"cancel":{"job":7}}"#);
    is(&Response::Submitted { job }, r#"{"submitted":{"job":7}}"#);
    is(&Response::Recorded, r#""recorded""#);
    is(&Response::Cancelled(true), r#"{"cancelled":true}"#);
}

#[test]
fn omitted_fields_have_defaults() {
    let submit = r#"{"submit":{"capability":"a=b","payload":"c"}}"#;
    match serde_json::from_str(submit).unwrap() {
        Command::Submit { attempts: 10, lease_seconds: 60, .. } => {}
        other => panic!("{other:?}"),
    }
    let all: Query = serde_json::from_str(r#"{"jobs":{}}"#).unwrap();
    assert_eq!(all, Query::Jobs { after: 0 });
}

#[test]
fn queries_answers_and_requests_have_this_json() {
    is(&Query::Job { job: 7 }, r#"{"job":{"job":7}}"#);
    is(&Query::Totals, r#""totals""#);
    is(&Answer::Job(JobStatus::Unknown), r#"{"job":"unknown"}"#);
    let result = JobResult { job: 7, attempt: 1, result: "ok".to_owned() };
    is(
        &Answer::Job(JobStatus::Done(result)),
        r#"{"job":{"done":{"job":7,"attempt":1,"result":"ok"}}}"#,
    );
    is(
        &Answer::Totals(JobTotals::default()),
        r#"{"totals":{"submitted":0,"waiting":0,"pausing":0,"running":0,"failed":0,"finished":0}}"#,
    );
    let worker = Some(SessionId::from_bytes([0; 16]));
    is(
        &Job { id: 7, worker, ..Job::new("resize=v1", "a.png".to_owned()) },
        r#"{"id":7,"capability":"resize=v1","payload":"a.png","state":"waiting","worker":"00000000-0000-0000-0000-000000000000","attempt":0,"attempts-left":10,"lease-seconds":60,"error":null}"#,
    );
}

fn malformed_commands_are_errors(start: Start) {
    let mut sim = start();
    let session: SessionId = sim.session(&[]);
    for malformed in [
        r#"{"cancel":{"job":"7"}}"#,
        r#"{"cancel":{"job":-1}}"#,
        r#"{"submit":{"capability":"a=b"}}"#,
        r#"{"done":{"job":1,"result":"r","more":1}}"#,
        "",
    ] {
        let failure = sim.call_bytes(session, malformed.as_bytes()).unwrap_err();
        assert_eq!(failure.code(), Some(Error::MALFORMED_PAYLOAD), "{malformed}");
    }
}
