//! Tests users, who sign in with the token of a login provider, on secure clusters of real processes.
//!
//! `provider.rs` plays the provider. `start` starts a cluster with the test module `till` (`tests/src/till.rs`), whose
//! functions are named by single letters: `w` returns the user, `f` refuses, and `p` traps. Most other letters, such as
//! `c`, `d` and `e`, are counters: the command adds 1, and the query reads the count.
//!
//! A *client* is a program with a key of the cluster, such as `billing`. Users may do much less than clients.

use std::cell::Cell;
use std::fs;
use std::path::Path;

use quorate_protocol::NodeId;
use quorate_tests::till::till;
use quorate_tests::{Cluster, NEEDS_OPERATOR, Settings, quorate, wait_for};
use ring::hmac;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::live::{open, start};

pub(crate) mod provider;
mod providers;
mod visitors;

use provider::{Key, Provider, base64, now, token};

const NODE: NodeId = NodeId(1);

/// Returns the settings of a secure cluster with the HTTP API. `tables` is further configuration in TOML.
fn settings(nodes: u16, tables: String) -> Settings {
    Settings { nodes, secure: true, http: true, tables, ..Settings::default() }
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

/// Returns the header line with the token of `billing`, which is a client and not a user.
fn client(cluster: &Cluster) -> String {
    bearer(fs::read_to_string(cluster.keys().join("billing/token")).unwrap().trim())
}

/// Sends a POST request without a body. Returns the status, and the JSON of the response.
async fn post(cluster: &Cluster, node: NodeId, path: &str, headers: &str) -> (u16, Value) {
    let (status, body) = cluster.post(node, path, headers, "").await.unwrap();
    (status, serde_json::from_str(&body).unwrap())
}

/// Sends a request without a body, and returns the whole response.
async fn request(cluster: &Cluster, method_and_path: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(cluster.http_address(NODE)).await.unwrap();
    let head = format!("{method_and_path} HTTP/1.0\r\nHost: api.shop.example\r\n{headers}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Returns whether a file at or below `path` contains `text`.
fn any_file_has(path: &Path, text: &str) -> bool {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().any(|file| any_file_has(&file.unwrap().path(), text));
    }
    // Skip files of 32 MiB or more. Only the space that a node reserves for a full disk is that large, and it is zeros.
    let is_small = fs::metadata(path).unwrap().len() < 32 << 20;
    is_small && String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text)
}

/// Signs `claims` with one claim changed, or removed if `value` is null.
fn token_with_claim(key: &Key, claims: &Value, name: &str, value: Value) -> String {
    let mut claims = claims.clone();
    claims[name] = value;
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    key.token(&claims)
}

/// Returns tokens that a node must refuse, each with the name of its flaw. The provider publishes `key` with the id
/// `ed`, and `claims` are valid ones of ann.
fn invalid_tokens(provider: &Provider, key: &Key, claims: &Value) -> Vec<(&'static str, String)> {
    let with_claim = |name: &str, value: Value| token_with_claim(key, claims, name, value);
    // This key has the id of `key`, but the provider does not publish it.
    let stranger = Key::ed25519("ed");
    let valid = key.token(claims);
    // The claims of bob, with the signature for those of ann.
    let changed =
        valid.replace(&base64(claims.to_string()), &base64(provider.claims("bob").to_string()));
    // A node that let the token choose the algorithm would accept an HMAC whose secret is the public key.
    let public = hmac::Key::new(hmac::HMAC_SHA256, key.public["x"].as_str().unwrap().as_bytes());
    let sign_with_public_key = |message: &[u8]| hmac::sign(&public, message).as_ref().to_vec();
    vec![
        ("wrong issuer", with_claim("iss", json!("https://login.example"))),
        ("no issuer", with_claim("iss", Value::Null)),
        ("wrong audience", with_claim("aud", json!("other"))),
        ("no audience", with_claim("aud", Value::Null)),
        ("expired", with_claim("exp", json!(now() - 120))),
        ("no expiry", with_claim("exp", Value::Null)),
        ("not yet valid", with_claim("nbf", json!(now() + 600))),
        ("no subject", with_claim("sub", Value::Null)),
        ("empty subject", with_claim("sub", json!(""))),
        ("large claim", with_claim("role", json!("x".repeat(16 << 10)))),
        ("large token", with_claim("other", json!("x".repeat(32 << 10)))),
        // A provider also signs tokens that grant no access, such as notices of a logout or another security event.
        ("logout", token(&json!({"alg": "EdDSA", "typ": "logout+jwt"}), claims, &key.sign)),
        ("event", token(&json!({"alg": "EdDSA", "typ": "secevent+jwt"}), claims, &key.sign)),
        (
            "logout without a type",
            with_claim("events", json!({"http://schemas.openid.net/event/a": {}})),
        ),
        ("refresh token", with_claim("typ", json!("Refresh"))),
        // With the claim `cnf`, the sender would have to prove that it has a key, which a node does not check.
        ("bound to a key", with_claim("cnf", json!({"jkt": "a"}))),
        ("changed payload", changed),
        ("another key with the same id", stranger.token(claims)),
        ("unknown key", Key::ed25519("new").token(claims)),
        (
            // The header brings the public key with which the token is signed.
            "own key",
            token(&json!({"alg": "EdDSA", "jwk": stranger.public}), claims, &stranger.sign),
        ),
        ("key of another type", token(&json!({"alg": "ES256", "kid": "ed"}), claims, &key.sign)),
        ("no algorithm", token(&json!({"alg": "none"}), claims, |_| Vec::new())),
        (
            "public key as a secret",
            token(&json!({"alg": "HS256", "kid": "ed"}), claims, sign_with_public_key),
        ),
        ("test user", "dev:ann".to_owned()),
        ("visitor", "visitor".to_owned()),
        ("no JWT", "a.b.c".to_owned()),
    ]
}

#[tokio::test]
async fn only_valid_tokens_of_the_provider_are_accepted() {
    let key = Key::ed25519("ed");
    let other = Key::p256("ec");
    let provider = Provider::start(&[&key, &other]).await;
    // The origin `*` never matches. The node starts anyway, and logs a warning.
    let tables = provider.table() + "[http]\norigins = ['https://shop.example', '*']";
    let (cluster, _module) = start(settings(1, tables)).await;
    assert!(cluster.log(NODE).contains("no browser sends"));
    let claims = provider.claims("ann");
    let with_claim = |name: &str, value: Value| token_with_claim(&key, &claims, name, value);

    // These tokens are accepted. The module gets only the claim `role`, which the configuration lists.
    for (token, listed_claims) in [
        (other.token(&claims), json!({})),
        (token(&json!({"alg": "EdDSA"}), &claims, &key.sign), json!({})),
        (with_claim("role", json!(["staff"])), json!({"role": ["staff"]})),
        (with_claim("email", json!("ann@shop.example")), json!({})),
        (with_claim("events", json!({"opera": 2})), json!({})),
        (with_claim("aud", json!(["other", "orders"])), json!({})),
        // Clocks may differ a little.
        (with_claim("exp", json!(now() - 5)), json!({})),
    ] {
        for path in ["/v1/call/w", "/v1/query/w", "/v1/query/w?stale"] {
            let answer = post(&cluster, NODE, path, &bearer(&token)).await;
            assert_eq!(answer, (200, json!({"id": "ann", "claims": listed_claims})), "{path}");
        }
    }

    // These tokens are refused.
    for (name, token) in invalid_tokens(&provider, &key, &claims) {
        let (status, problem) = post(&cluster, NODE, "/v1/call/c", &bearer(&token)).await;
        assert_eq!((status, &problem["type"]), (401, &json!("urn:quorate:unauthorized")), "{name}");
    }

    // A browser may have sent the same request before, while the token was valid. The tolerance is 60 seconds.
    for (age, attempt) in [(62, Value::Null), (120, json!("not-applied"))] {
        let token = bearer(&with_claim("exp", json!(now() - age)));
        let headers = format!("{token}Origin: https://shop.example\r\nIdempotency-Key: k\r\n");
        let (status, problem) = post(&cluster, NODE, "/v1/call/c", &headers).await;
        assert_eq!((status, &problem["attempt"]), (401, &attempt), "{problem}");
    }

    // A refusal has the header that OAuth prescribes.
    for (headers, challenge) in
        [(String::new(), "Bearer"), (bearer("a.b.c"), r#"Bearer error="invalid_token""#)]
    {
        let page = format!("{headers}Origin: https://shop.example\r\n");
        let response = request(&cluster, "POST /v1/call/c", &page).await;
        assert!(response.contains(&format!("www-authenticate: {challenge}\r\n")), "{response}");
    }

    // No refused command has run.
    assert_eq!(post(&cluster, NODE, "/v1/query/c", &client(&cluster)).await, (200, json!(0)));
    assert_eq!(provider.key_requests(), 2, "one at the start, and one for all unknown keys");
}

#[tokio::test]
async fn users_reach_only_calls_and_queries_within_their_limits() {
    let key = Key::ed25519("ed");
    let provider = Provider::start(&[&key]).await;
    let tables =
        provider.table() + "commands-per-second = 1\n[http]\norigins = ['https://shop.example']";
    let (cluster, _module) = start(settings(1, tables)).await;
    let user = |id: &str| bearer(&key.token(&provider.claims(id)));

    check_routes(&cluster, user).await;
    check_rate_in_batch(&cluster, &user("eve")).await;
    check_origins(&cluster, &user("ann")).await;

    // The module can refuse a user. Only clients see the details of a trap, and may send large requests.
    for path in ["/v1/call/f", "/v1/query/f"] {
        let (status, problem) = post(&cluster, NODE, path, &user("bob")).await;
        assert_eq!((status, &problem["detail"]), (403, &json!("not for you")), "{problem}");
    }
    for (headers, shows_trap) in [(user("cem"), false), (client(&cluster), true)] {
        let (status, problem) = post(&cluster, NODE, "/v1/call/p", &headers).await;
        assert_eq!(
            (status, problem.to_string().contains("wasm-trap")),
            (500, shows_trap),
            "{problem}"
        );
    }
    // The module reads only the first letter of a payload, so this is the query `c` with a large body.
    let large = format!("\"{}\"", "c".repeat(64 << 10));
    for (headers, status) in [(user("dan"), 413), (client(&cluster), 200)] {
        assert_eq!(cluster.post(NODE, "/v1/query", &headers, &large).await.unwrap().0, status);
    }

    // A user who exceeds the rate is told when to retry.
    let eve = user("eve");
    let too_quick = async || {
        let response = request(&cluster, "POST /v1/call/e", &eve).await;
        if response.contains(" 429 ") { Some(response) } else { None }
    };
    let refusal = wait_for("a command is too early", too_quick).await.unwrap();
    assert!(refusal.contains("retry-after: 1"));

    // A live query ends when its token expires.
    let mut claims = provider.claims("ann");
    claims["exp"] = json!(now() + 3);
    let mut events = open(&cluster, NODE, "/v1/live/c", &bearer(&key.token(&claims)), "").await;
    assert!(events.head.contains("\r\ndate: "), "{}", events.head);
    assert_eq!(events.next().await.unwrap().data, 0);
    let end = events.next().await.unwrap();
    assert!(end.kind == "end" && end.data["status"] == 401, "{end:?}");
}

/// Checks which routes are open to users. `user` returns the header line for the user with an id.
async fn check_routes(cluster: &Cluster, user: impl Fn(&str) -> String) {
    // The error for an unknown path lists all routes. So a new route fails this test until the `match` has it.
    let (_, unknown) = post(cluster, NODE, "/v1/unknown", &user("ann")).await;
    let words = unknown["detail"].as_str().unwrap().split([' ', ',']);
    for path in words.filter(|word| word.starts_with('/')) {
        let (method, is_open) = match path {
            "/v1/call" | "/v1/query" | "/v1/calls" | "/v1/live" | "/v1/feed" => ("POST", true),
            "/v1/stream" | "/v1/ack" | "/v1/close" | "/v1/deadline" => ("POST", false),
            "/v1/schema" | "/openapi.json" => ("GET", false),
            _ => panic!("may users use {path}?"),
        };
        let line = format!("{method} {path}");
        // Use a different user for each path, so that no user exceeds the rate limit.
        let response = request(cluster, &line, &user(path)).await;
        assert_eq!(response.contains("urn:quorate:forbidden"), !is_open, "{line}: {response}");
        // No route lets a user name a session.
        let session = format!("{}Quorate-Session: any\r\n", user(path));
        assert!(
            request(cluster, &line, &session).await.contains("urn:quorate:forbidden"),
            "{line}"
        );
    }
}

/// Checks that a batch counts as one running request, but each of its commands counts against the user's rate.
async fn check_rate_in_batch(cluster: &Cluster, user: &str) {
    // A user may have 16 running requests, so 40 queries would be too many if each counted. With the rate of one
    // command per second, only some of the 9 commands are accepted.
    let queries = [r#"{"path":"/v1/query/c"}"#; 40];
    let commands = [r#"{"path":"/v1/call/w"}"#; 9];
    let calls = [queries.as_slice(), &commands].concat();
    let calls = format!("[{}]", calls.join(","));
    let (_, lines) = cluster.post(NODE, "/v1/calls", user, &calls).await.unwrap();
    let refused = lines.lines().filter(|line| line.contains(r#""status":429"#)).count();
    assert!(refused > 0 && refused < commands.len(), "{lines}");
    assert_eq!(
        lines.matches(r#""status":200"#).count(),
        queries.len() + commands.len() - refused,
        "{lines}"
    );
}

/// Checks that a page of the listed origin can read even a refusal, and that other pages are refused.
async fn check_origins(cluster: &Cluster, user: &str) {
    let page = "Origin: https://shop.example\r\n";
    let preflight = request(cluster, "OPTIONS /v1/live", page).await;
    assert!(
        preflight.contains(" 204 ") && preflight.contains("headers: authorization"),
        "{preflight}"
    );
    let refused = request(cluster, "POST /v1/live", &format!("{page}{}", bearer("a.b.c"))).await;
    assert!(
        refused.contains(" 401 ") && refused.contains("allow-origin: https://shop.example"),
        "{refused}"
    );
    let foreign = format!("Origin: https://other.example\r\n{user}");
    assert!(request(cluster, "POST /v1/query/c", &foreign).await.contains("foreign-page"));
}

/// Waits until the node has fetched the provider's keys. A token with an unknown key makes the node fetch them again,
/// but only once a minute. A token that came before the first keys would use up that fetch.
async fn wait_for_keys(cluster: &Cluster) {
    let has_keys = async || cluster.output(NODE).contains("got the keys").then_some(());
    wait_for("the node has the keys", has_keys).await.unwrap();
}

async fn restart_until_ready(cluster: &mut Cluster) {
    cluster.stop_node(NODE).await.unwrap();
    cluster.restart_node(NODE).unwrap();
    cluster.wait_until_ready(NODE).await.unwrap();
}

/// Checks that the node has counted and logged a failure to fetch the keys. Returns the checks that `/readyz` lists.
async fn readiness_after_failed_fetch(cluster: &Cluster) -> String {
    let metrics = cluster.metrics(NODE).await.unwrap();
    assert!(metrics.get("quorate_user_key_failures_total") > 0);
    assert!(cluster.output(NODE).contains("openid-configuration: status 502"));
    let (_, checks) = cluster.get(NODE, "/readyz?verbose").await.unwrap();
    checks
}

#[tokio::test]
async fn logins_go_on_while_the_provider_changes_its_key_or_is_down() {
    let (old, new) = (Key::ed25519("old"), Key::p256("new"));
    let provider = Provider::start(&[&old]).await;
    let (mut cluster, _module) = start(settings(1, provider.table())).await;
    let [old_token, new_token] =
        [&old, &new].map(|key| key.token(&provider.claims("ann-with-a-long-id")));
    let status = async |cluster: &Cluster, token: &str| {
        post(cluster, NODE, "/v1/call/c", &bearer(token)).await.0
    };

    // A token with a new key makes the node fetch the keys again. From then on, the old key is refused.
    wait_for_keys(&cluster).await;
    assert_eq!(status(&cluster, &old_token).await, 200);
    provider.publish(&[&new]);
    assert_eq!(
        (status(&cluster, &new_token).await, status(&cluster, &old_token).await),
        (200, 401)
    );

    // The provider goes down after the node has its keys, and logins continue. The restart is needed because the node
    // would otherwise wait a minute before it fetches keys again.
    restart_until_ready(&mut cluster).await;
    wait_for_keys(&cluster).await;
    assert_eq!(status(&cluster, &new_token).await, 200);
    provider.go_down();
    // The node does not know this key, so it tries to fetch the keys, and fails.
    assert_eq!(status(&cluster, &old_token).await, 401);
    assert_eq!(status(&cluster, &new_token).await, 200);
    let checks = readiness_after_failed_fetch(&cluster).await;
    assert!(!checks.contains("[!]users are refused"), "{checks}");

    // The node starts while the provider is still down, so it has no keys.
    restart_until_ready(&mut cluster).await;
    assert_eq!(status(&cluster, &new_token).await, 503);
    let checks = readiness_after_failed_fetch(&cluster).await;
    assert!(checks.contains("[!]users are refused"), "{checks}");

    // Only the four commands with status 200 have run.
    assert_eq!(post(&cluster, NODE, "/v1/query/c", &client(&cluster)).await, (200, json!(4)));

    // The user's id is on disk, but the token is neither there nor in the log.
    cluster.stop_node(NODE).await.unwrap();
    let data = cluster.data_dir(NODE);
    assert!(any_file_has(&data, "ann-with-a-long-id"));
    let signature = new_token.rsplit('.').next().unwrap();
    assert!(!any_file_has(&data, signature) && !cluster.log(NODE).contains(signature));
}

#[tokio::test]
async fn new_key_is_found_for_a_token_that_names_none() {
    let (old, new) = (Key::ed25519("old"), Key::ed25519("new"));
    let provider = Provider::start(&[&old]).await;
    let (cluster, _module) = start(settings(1, provider.table())).await;
    wait_for_keys(&cluster).await;
    for key in [old, new] {
        provider.publish(&[&key]);
        let token = token(&json!({"alg": "EdDSA"}), &provider.claims("ann"), &key.sign);
        assert_eq!(post(&cluster, NODE, "/v1/query/c", &bearer(&token)).await.0, 200);
    }
    // The configuration lists the claim `role`, which these tokens lack. The node warns about that.
    assert!(cluster.log(NODE).contains("the first token lacks this claim"));
}

#[test]
fn config_check_refuses_an_origin_that_never_matches() {
    for (origin, is_accepted) in [("https://shop.example", true), ("https://shop.example/", false)]
    {
        let directory = tempfile::tempdir().unwrap();
        let (file, data) = (directory.path().join("quorate.toml"), directory.path().join("data"));
        let text = format!("[node]\ndata-dir = {data:?}\n[http]\norigins = ['{origin}']");
        fs::write(&file, text).unwrap();
        let output = quorate().args(["config", "check", "--config"]).arg(&file).output().unwrap();
        assert_eq!(output.status.success(), is_accepted, "{output:?}");
    }
}

#[tokio::test]
async fn kv_refuses_users_whose_keys_come_from_a_file() {
    // This file has a public key, and in `parts` the header, claims and signature of a token that the key has signed.
    const RS256: &str = include_str!("users/rs256.json");
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("jwks.json");
    fs::write(&file, RS256).unwrap();
    let table =
        format!("[users]\nissuer = 'https://login.example'\naudience = 'orders'\nkeys = {file:?}");
    let mut cluster = Cluster::start_with(settings(1, table)).await.unwrap();
    let parts: Vec<String> =
        serde_json::from_value(RS256.parse::<Value>().unwrap()["parts"].take()).unwrap();
    let ann = bearer(&parts.join("."));

    // The token is valid, but kv has no functions for users, so the module is never called.
    let before = cluster.metrics(NODE).await.unwrap().get("quorate_module_calls_total");
    for (path, body) in [
        ("/v1/call/set", r#"{"key":"a","value":"1"}"#),
        ("/v1/call/unknown", ""),
        ("/v1/query/get", r#"{"key":"a"}"#),
        ("/v1/query/get?stale", r#"{"key":"a"}"#),
        ("/v1/live/get", r#"{"key":"a"}"#),
    ] {
        let (status, problem) = cluster.post(NODE, path, &ann, body).await.unwrap();
        assert!(status == 403 && problem.contains("not open to users"), "{path}: {problem}");
    }
    assert_eq!(cluster.metrics(NODE).await.unwrap().get("quorate_module_calls_total"), before);

    // A token with changed claims is refused.
    let header = parts[0].as_str();
    let signature = parts[2].as_str();
    let changed = bearer(&[header, &base64("{}"), signature].join("."));
    let (status, problem) = post(&cluster, NODE, "/v1/query/get", &changed).await;
    assert_eq!(
        (status, &problem["detail"]),
        (401, &json!("no key of the provider has signed the token"))
    );

    // The node does not start with a file that has no key.
    cluster.stop_node(NODE).await.unwrap();
    fs::write(&file, r#"{"keys":[]}"#).unwrap();
    cluster.restart_node(NODE).unwrap();
    assert_eq!(cluster.wait_until_ended(NODE).await.unwrap().code(), Some(NEEDS_OPERATOR));
    assert!(
        cluster.output(NODE).contains("jwks.json: there is no key"),
        "{}",
        cluster.output(NODE)
    );
}

#[tokio::test]
async fn users_have_their_own_idempotency_keys_and_a_rollback_locks_them_out() {
    let key = Key::ed25519("ed");
    let provider = Provider::start(&[&key]).await;
    let (cluster, directory) =
        start(settings(3, provider.table() + "commands-per-second = 10000")).await;
    let user = |id: &str| bearer(&key.token(&provider.claims(id)));

    // Three senders use the same idempotency key. Each has its own keys, even the user with the name of a client. So
    // their commands count to 1, 2 and 3 at the first node, and the other nodes return these stored responses.
    let senders = [user("ann"), user("billing"), client(&cluster)];
    for node in cluster.ids() {
        for (count, sender) in (1..).zip(&senders) {
            let headers = format!("{sender}Idempotency-Key: same\r\n");
            assert_eq!(post(&cluster, node, "/v1/call/c", &headers).await, (200, json!(count)));
        }
    }

    // Deploy a module without functions for users, while a user sends commands to each node.
    let closed = directory.path().join("closed.wasm");
    // `false` leaves out the exports for users.
    fs::write(&closed, till(false)).unwrap();
    let mut deploy = cluster.quorate_command(&[
        "module",
        "deploy",
        closed.to_str().unwrap(),
        "--yes",
        "--accept=unchecked-data",
        "--timeout=60s",
    ]);
    let deploy = tokio::task::spawn_blocking(move || deploy.output().unwrap());
    let applied = Cell::new(0);
    let ann = user("ann");
    // Counts the successes at one node. Returns the first failure, or the first response to a command that was sent
    // after the deployment.
    let send_until_refused = async |node| loop {
        let was_deployed = deploy.is_finished();
        match post(&cluster, node, "/v1/call/d", &ann).await {
            (200, _) if !was_deployed => applied.set(applied.get() + 1),
            (status, answer) => return (status, answer),
        }
    };
    let ends = futures::future::join_all(cluster.ids().into_iter().map(&send_until_refused)).await;
    let output = deploy.await.unwrap();
    assert!(output.status.success(), "{output:?}");

    // From the activation on, the user is refused. The counter `d` shows that only the successful commands have run.
    assert!(ends.iter().all(|(status, _)| *status == 403), "{ends:?}");
    let client = client(&cluster);
    assert_eq!(post(&cluster, NODE, "/v1/query/d", &client).await.1, applied.get());
    // The new module must not have mistaken a user's command for a client's. The query `z` counts the commands that
    // have run as a client's, and the only one is the `c` that the client sent above.
    assert_eq!(
        post(&cluster, NODE, "/v1/query/z", &client).await.1,
        1,
        "only the client's command"
    );
}
