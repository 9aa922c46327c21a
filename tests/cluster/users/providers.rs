//! Checks the settings that docs/run/login-provider.md shows for common login providers.
//!
//! A provider signs several kinds of token with the same key, such as ID tokens and the tokens of other
//! applications. With the manual's settings, only one kind may sign a user in. No real provider is called: the
//! tests sign tokens that have the form of each provider's.

use std::fs;
use std::sync::Arc;

use quorate_gateway::answer_budget::AnswerBudget;
use quorate_http::users::UserOptions;
use quorate_http::{ApiLimits, ApiOptions};
use quorate_node::config::{Layers, load};
use quorate_runtime::drive::Driver;
use quorate_tests::events::Events;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::provider::{Key, now, token};
use super::{NODE, bearer, post, settings};
use crate::live::start;

const MANUAL: &str = include_str!("../../../docs/run/login-provider.md");

/// The status for a token that is accepted. The request then fails, because the test's HTTP API has no node behind it.
const ACCEPTED: u16 = 503;
const REFUSED: u16 = 401;

/// A row of the manual's table of providers.
struct Row {
    name: &'static str,
    issuer: &'static str,
    /// The other settings of the table `[users]`, as lines of TOML.
    lines: String,
}

/// Parses the manual's table. A row looks like this:
///
/// ```text
/// | Auth0 | `https://HOST/` | `audience = "API"`, `required-claims = ["azp=CLIENT"]` | ... |
/// ```
fn rows() -> Vec<Row> {
    let (_, table) = MANUAL.split_once("| provider | `issuer` |").unwrap();
    let row = |line: &'static str| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        Row {
            name: cells[1],
            issuer: cells[2].trim_matches('`'),
            lines: cells[3].replace("`, `", "\n").replace('`', ""),
        }
    };
    // Skip the rest of the header, and the line of dashes.
    table.lines().skip(2).take_while(|line| !line.is_empty()).map(row).collect()
}

/// The tokens that a provider issues.
struct Tokens {
    algorithm: &'static str,
    /// The field `typ` of the header.
    kind: Option<&'static str>,
    /// An array with the claims of each token that must sign a user in.
    good: Value,
    /// An array with the claims of each token that must be refused.
    bad: Value,
}

/// Returns the tokens of a provider. Words in capitals are the placeholders of the manual, which the test leaves as
/// they are. `OTHER` stands for another application at the same provider.
///
/// The claim `aud` is the audience of a token. `azp`, `client_id` or `appid` names the application that has requested
/// it. `nonce` and `at_hash` are typical of ID tokens.
fn tokens_of(provider: &str) -> Tokens {
    let jwt = Some("JWT");
    match provider {
        "Auth0" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": ["API", "https://HOST/userinfo"], "azp": "CLIENT", "scope": "openid"}]),
            bad: json!([{"aud": "CLIENT", "nonce": "n", "sid": "s"}, {"aud": "API", "azp": "OTHER"}]),
        },
        "authentik" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": "CLIENT", "azp": "CLIENT", "uid": "u", "nonce": "n", "auth_time": 1}]),
            bad: json!([{"aud": "CLIENT", "nonce": "n", "auth_time": 1}]),
        },
        "Clerk" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"azp": "https://PAGE", "sid": "s", "sts": "active", "fva": [7, -1], "v": 2, "nbf": 1}]),
            bad: json!([
                {"azp": "https://OTHER", "sid": "s", "sts": "active"},
                {"azp": "https://PAGE", "sid": "s", "sts": "pending"},
                {"azp": "https://PAGE", "jti": "template"},
            ]),
        },
        "Cognito" => Tokens {
            algorithm: "RS256",
            kind: None,
            good: json!([{"client_id": "CLIENT", "token_use": "access", "username": "ann"}]),
            bad: json!([{"aud": "CLIENT", "token_use": "id"}, {"client_id": "OTHER", "token_use": "access"}]),
        },
        "Dex" => Tokens {
            algorithm: "RS256",
            kind: None,
            good: json!([{"aud": "CLIENT", "at_hash": "h"}]),
            bad: json!([{"aud": "OTHER"}]),
        },
        "Entra ID" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": "API", "azp": "CLIENT", "scp": "orders", "ver": "2.0"}]),
            bad: json!([
                {"aud": "API", "nonce": "n", "ver": "2.0"},
                {"aud": "API", "azp": "CLIENT", "idtyp": "app"},
                {"aud": "API", "azp": "OTHER", "scp": "orders", "ver": "2.0"},
            ]),
        },
        "Entra ID, version 1" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": "api://API", "appid": "CLIENT", "scp": "orders", "ver": "1.0"}]),
            bad: json!([
                {"aud": "CLIENT", "ver": "1.0"},
                {"aud": "api://API", "appid": "CLIENT", "idtyp": "app"},
                {"aud": "api://API", "appid": "OTHER", "scp": "orders", "ver": "1.0"},
            ]),
        },
        "Firebase" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": "PROJECT", "email_verified": true, "firebase": {"sign_in_provider": "password"}}]),
            bad: json!([
                {"aud": "PROJECT", "email_verified": true, "iss": "https://session.firebase.google.com/PROJECT"},
                {"aud": "PROJECT", "email_verified": false, "firebase": {"sign_in_provider": "password"}},
                {"aud": "PROJECT", "firebase": {"sign_in_provider": "anonymous"}},
            ]),
        },
        "Google" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([
                {"aud": "CLIENT", "azp": "CLIENT"},
                {"aud": "CLIENT", "azp": "CLIENT", "iss": "accounts.google.com"},
            ]),
            bad: json!([
                {"aud": "OTHER", "azp": "CLIENT"},
                {"aud": "CLIENT", "azp": "CLIENT", "iss": "google.com"},
                {"aud": "CLIENT", "azp": "SERVICE-ACCOUNT"},
            ]),
        },
        "Keycloak" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": "account", "azp": "CLIENT", "typ": "Bearer"}]),
            bad: json!([
                {"aud": "CLIENT", "azp": "CLIENT", "typ": "ID"},
                {"azp": "CLIENT", "typ": "Offline"},
                {"aud": "account", "azp": "OTHER", "typ": "Bearer"},
            ]),
        },
        "Logto" => Tokens {
            algorithm: "ES384",
            kind: Some("at+jwt"),
            good: json!([{"aud": "API", "client_id": "CLIENT", "scope": "", "jti": "j"}]),
            bad: json!([{"aud": "CLIENT", "at_hash": "h"}, {"aud": "API", "client_id": "OTHER"}]),
        },
        "Supabase" => Tokens {
            algorithm: "ES256",
            kind: jwt,
            good: json!([{"aud": "authenticated", "role": "authenticated", "is_anonymous": false}]),
            bad: json!([{"aud": "authenticated", "role": "authenticated", "is_anonymous": true}]),
        },
        "Zitadel" => Tokens {
            algorithm: "RS256",
            kind: jwt,
            good: json!([{"aud": ["CLIENT", "PROJECT"], "client_id": "CLIENT", "jti": "j", "nbf": 1}]),
            bad: json!([
                {"aud": ["CLIENT", "PROJECT"], "azp": "CLIENT", "client_id": "CLIENT", "auth_time": 1},
                {"aud": ["OTHER", "PROJECT"], "client_id": "OTHER", "jti": "j", "nbf": 1},
            ]),
        },
        _ => panic!("add a token of {provider}"),
    }
}

/// Sends each token to an HTTP API that has no node behind it. Returns [`ACCEPTED`] or [`REFUSED`] for each.
async fn statuses(users: UserOptions, tokens: &[String]) -> Vec<u16> {
    let (_stop, stopping) = watch::channel(false);
    let options = ApiOptions {
        address: ([127, 0, 0, 1], 0).into(),
        own_name: "localhost".to_owned(),
        origins: Vec::new(),
        clients: Arc::new(|_| Err("there are no clients")),
        clients_changed: watch::channel(()).1,
        users,
        tls: None,
        limits: ApiLimits::new(1),
        live_queries_max: 0,
        body_bytes_total: 4 << 20,
        answer_budget: AnswerBudget::new(64 << 20),
        metrics: Arc::default(),
        stopping,
    };
    let (server, _api) = quorate_http::serve(options, Driver::node().unwrap()).await.unwrap();
    let mut statuses = Vec::new();
    for token in tokens {
        let stream = TcpStream::connect(server.address()).await.unwrap();
        let response = Events::open(stream, "/v1/query", &bearer(token), "").await.unwrap();
        statuses.push(response.status);
        let problem = response.problem().await.unwrap();
        assert!(
            // An accepted token must fail only because the API has no node.
            problem["status"] == 401 || problem["title"] == "the node is starting",
            "{problem}"
        );
    }
    statuses
}

#[tokio::test]
#[ignore = "tools"]
async fn each_provider_in_the_manual_signs_in_with_one_kind_of_token() {
    let [rsa] = Key::rsa(["RS256"]);
    let keys = [rsa, Key::p256("a"), Key::p384("b")];
    let directory = tempfile::tempdir().unwrap();
    let key_set = json!({"keys": keys.each_ref().map(|key| &key.public)});
    fs::write(directory.path().join("keys.json"), key_set.to_string()).unwrap();

    // The manual lists 13 providers. The count shows that `rows` has found them all.
    assert_eq!(rows().len(), 13);
    for Row { name, issuer, lines } in rows() {
        // Load a configuration with the settings of this row.
        let file = directory.path().join("quorate.toml");
        let start = "[security]\nidentity = '.'\n[users]\nkeys = 'keys.json'";
        fs::write(&file, format!("{start}\nissuer = '{issuer}'\n{lines}")).unwrap();
        let config = load(&Layers { file: Some(file), overrides: Vec::new() }).unwrap().config;

        // Sign the provider's tokens. Their own claims override the common ones.
        let Tokens { algorithm, kind, good, bad } = tokens_of(name);
        let key = keys.iter().find(|key| key.public["alg"] == algorithm).unwrap();
        let mut header = json!({"alg": algorithm, "kid": key.public["kid"], "typ": kind});
        // Leave `typ` out if the provider does not send it.
        header.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        let sign = |own: &Value| {
            let mut claims = json!({"iss": issuer, "sub": "ann", "iat": now(), "exp": now() + 600});
            claims.as_object_mut().unwrap().extend(own.as_object().unwrap().clone());
            token(&header, &claims, &key.sign)
        };
        let [good, bad] = [good, bad].map(|list| list.as_array().unwrap().clone());
        let tokens: Vec<_> = good.iter().chain(&bad).map(sign).collect();

        let expected = [vec![ACCEPTED; good.len()], vec![REFUSED; bad.len()]].concat();
        assert_eq!(statuses(config.users.options(), &tokens).await, expected, "{name}");
    }
}

#[tokio::test]
#[ignore = "tools"]
async fn module_gets_nested_and_long_claims_with_every_algorithm() {
    let keys = Key::rsa(["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]);
    let provider = super::Provider::start(&keys.each_ref()).await;
    // The provider's `[users]` table has `claims = ['role']`. List these claims there instead.
    let listed =
        "'groups', 'realm_access.roles', 'https://a.example/role', 'access.a.example.roles'";
    let (cluster, _module) = start(settings(1, provider.table().replace("'role'", listed))).await;

    // The claims are long, nested, or have dots in their names. The module gets only the listed ones.
    let groups: Vec<_> = (0..200).map(|number| format!("{number:036}")).collect();
    let mut claims = provider.claims("ann");
    claims["groups"] = json!(groups);
    claims["realm_access"] = json!({"roles": ["staff"], "unlisted": 1});
    claims["https://a.example/role"] = json!("owner");
    claims["access"] = json!({"a.example": {"roles": []}});
    let expected = json!({
        "groups": groups, "realm_access.roles": ["staff"], "https://a.example/role": "owner",
        "access.a.example.roles": [],
    });

    for key in keys {
        // The module's function `w` returns the user. Call it as a query, because a user's commands have a rate limit.
        let answer = post(&cluster, NODE, "/v1/query/w", &bearer(&key.token(&claims))).await;
        assert_eq!(
            answer,
            (200, json!({"id": "ann", "claims": expected})),
            "{}",
            key.public["alg"]
        );
    }
}
