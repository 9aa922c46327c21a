//! Tests what a visitor can reach at a secure node behind a proxy. A visitor is a person who has not signed in.
//!
//! The module is `public_till`. Visitors may use its *public* queries: `c` returns a counter, `p` traps, and `w`
//! returns the user. The query `d` is *closed* to visitors. So are all commands, such as the command `c`, which
//! increments the counter.

use std::fs;

use quorate_tests::till::public_till;
use quorate_tests::{Cluster, Settings};
use serde_json::{Value, json};

use super::{NODE, bearer, client, post, request, settings};
use crate::live::open;

#[tokio::test]
async fn visitor_reaches_only_public_queries_on_every_route() {
    let directory = tempfile::tempdir().unwrap();
    let module = directory.path().join("till.wasm");
    // The number is the size of an answer that this test does not use.
    fs::write(&module, public_till(64)).unwrap();
    let module = module.display().to_string();
    let tables = "[http]\nvisitors = true".to_owned();
    let cluster = Cluster::start_with(Settings { module, ..settings(1, tables) }).await.unwrap();

    // An authenticated client increments the counter to 1.
    assert_eq!(post(&cluster, NODE, "/v1/call/c", &client(&cluster)).await, (200, json!(1)));
    // All later refusals must look like this one. `closed` is the whole error, and `refusal` is its message.
    let closed = without_request_id(post(&cluster, NODE, "/v1/query/d", "").await.1);
    assert_eq!(closed["type"], "urn:quorate:unauthorized");
    let refusal = closed["detail"].as_str().unwrap();

    // A visitor sends either no token, or the token `visitor`.
    for visitor in [String::new(), bearer("visitor")] {
        check_routes(&cluster, &visitor, refusal).await;
        check_public_queries(&cluster, &visitor, refusal).await;
        check_closed_queries(&cluster, &visitor, &closed).await;

        // A visitor's request must be small.
        let large = format!("\"{}\"", "c".repeat(16 << 10));
        assert_eq!(cluster.post(NODE, "/v1/query", &visitor, &large).await.unwrap().0, 413);
    }

    // A wrong token does not make its sender a visitor. No visitor has changed the counter.
    assert_eq!(post(&cluster, NODE, "/v1/query/c", &bearer("wrong")).await.0, 401);
    assert_eq!(post(&cluster, NODE, "/v1/query/c", &client(&cluster)).await, (200, json!(1)));
}

fn without_request_id(mut problem: Value) -> Value {
    problem.as_object_mut().unwrap().remove("request");
    problem
}

/// Checks that routes refuse a visitor with the message `refusal`. `visitor` has the visitor's header lines.
async fn check_routes(cluster: &Cluster, visitor: &str, refusal: &str) {
    // The error for an unknown path lists all routes, so a route that is added later is tested too.
    let (_, unknown) = post(cluster, NODE, "/v1/unknown", visitor).await;
    let words = unknown["detail"].as_str().unwrap().split([' ', ',']);
    let mut paths: Vec<_> = words.filter(|word| word.starts_with('/')).collect();
    assert!(paths.len() >= 9, "{unknown}");
    paths.extend(["/v1/call/c", "/v1/stream/c"]);
    for path in paths {
        for method in ["GET", "POST"] {
            let response = request(cluster, &format!("{method} {path}"), visitor).await;
            // Visitors may use these four routes. The request still fails there, because it has no body.
            let is_open = ["/v1/query", "/v1/calls", "/v1/live", "/v1/feed"].contains(&path);
            assert!(response.starts_with("HTTP/1.0 4"), "{method} {path}: {response}");
            assert!(is_open || response.contains(refusal), "{method} {path}: {response}");
        }
    }
}

async fn check_public_queries(cluster: &Cluster, visitor: &str, refusal: &str) {
    // A public query works from the node's own origin, but not from a foreign page, and not in a session.
    // `request` sends `Host: api.shop.example`, which makes this origin the node's own.
    let page = format!("{visitor}Origin: https://api.shop.example\r\n");
    for path in ["POST /v1/query/c", "POST /v1/query/c?stale"] {
        assert!(request(cluster, path, &page).await.ends_with("\r\n1\n"), "{path}");
    }
    for (header, expected) in
        [("Origin: https://other.example", "foreign-page"), ("Quorate-Session: any", refusal)]
    {
        let headers = format!("{visitor}{header}\r\n");
        assert!(request(cluster, "POST /v1/query/c", &headers).await.contains(expected));
    }

    // The module sees no user, and the visitor sees no details of a trap.
    assert_eq!(post(cluster, NODE, "/v1/query/w", visitor).await, (200, Value::Null));
    let (status, trap) = post(cluster, NODE, "/v1/query/p", visitor).await;
    assert!(status == 500 && !trap.to_string().contains("wasm-trap"), "{trap}");
}

/// `closed` is the error for the closed query `d`.
async fn check_closed_queries(cluster: &Cluster, visitor: &str, closed: &Value) {
    // A closed query looks like one that does not exist, whatever its arguments are. Without a name in the path, the
    // body names the query. These bodies spell `d` with a JSON escape, name it beside `c`, or put `c` into an array.
    for (path, body) in [
        ("/v1/query/d?stale", ""),
        ("/v1/query/d", r#"{"wrong":1}"#),
        ("/v1/query/cd", ""),
        ("/v1/query", r#""\u0064""#),
        ("/v1/query", r#"{"d":{},"c":{}}"#),
        ("/v1/query", r#"["c"]"#),
        ("/v1/live/d", ""),
        ("/v1/live/unknown", ""),
    ] {
        let (_, problem) = cluster.post(NODE, path, visitor, body).await.unwrap();
        assert_eq!(without_request_id(problem.parse().unwrap()), *closed, "{path} {body}");
    }

    // In a batch and in a stream of live queries, only the closed parts are refused.
    let calls = r#"[{"path":"/v1/query/c"},{"path":"/v1/query/d"},{"path":"/v1/call/c"}]"#;
    let (_, lines) = cluster.post(NODE, "/v1/calls", visitor, calls).await.unwrap();
    assert!(lines.contains(r#"{"call":0,"status":200"#), "{lines}");
    let refusal = closed["detail"].as_str().unwrap();
    assert_eq!(lines.matches(refusal).count(), 2, "{lines}");
    let mut events = open(cluster, NODE, "/v1/live", visitor, r#"{"c":"c","d":"d"}"#).await;
    let mut first = events.next().await.unwrap().data;
    first["d"]["problem"] = without_request_id(first["d"]["problem"].take());
    assert_eq!(first, json!({"c": {"answer": 1}, "d": {"problem": closed}}));
}
