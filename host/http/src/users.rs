//! Users: people with a token (JWT) of one OpenID Connect provider.
//!
//! Only the node that receives a token checks it. It passes on the user's id, and those *claims* (the fields of the
//! token) that the configuration lists. The token itself never leaves this node.
//!
//! The node accepts a token if all of this holds, and otherwise answers with the status 401:
//!
//! - A key of the provider has signed it. Keys and addresses in the token itself are ignored.
//! - Its issuer, its audience and its required claims fit the configuration, and it has `sub` and `exp`.
//! - `exp` and `nbf` hold by the clock of this node, with a tolerance of a minute.
//! - It is an access token: `typ` names no other kind, it reports no `events`, and it is not bound to a key (`cnf`).
//! - Neither the token nor the claims that the module sees exceed their size limit.
//!
//! `users/keys.rs` has the provider's keys, `users/signatures.rs` the algorithms, `users/claims.rs` the rules for the
//! content of a token, and `users/quotas.rs` the limits for each user.
//!
//! # Invariants
//!
//! - A user reaches only the module's exports for users, and only the routes for which `Route::is_open_to_users` is
//!   true.
//! - A module gets the query of a visitor only if its own schema calls this query public.
//! - Only nodes may name a user. No configuration turns test users on.

use std::sync::{Arc, Once};

use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Header, TokenData};
use percent_encoding::percent_decode_str;
use quorate_core::user::JSON_BYTES_MAX;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use serde_json::{Map, Value};

use crate::limits::ApiLimits;
use crate::problem::{NEW_REASON_US, Problem};

mod claims;
mod keys;
mod quotas;
mod signatures;

use claims::CLOCK_TOLERANCE_S;
pub use claims::Provider;
use keys::ProviderKeys;
pub use keys::{check_issuer, check_key_file};
pub use quotas::UserLimits;
pub(crate) use quotas::{Quotas, Use, UserPermit};

/// Large enough for Microsoft Entra ID, whose tokens reach about 12 KiB with 200 groups.
const TOKEN_BYTES_MAX: usize = 32 << 10;
/// Marks the token of a *test user*, which needs no provider. See [`UserOptions::accepts_test_users`].
const TEST_TOKEN_PREFIX: &str = "dev:";
/// Every JWT begins with this: it is the Base64 of `{"`.
const JWT_PREFIX: &str = "eyJ";

/// Says which users and visitors the HTTP API accepts. The default accepts none.
#[derive(Debug, Clone, Default)]
pub struct UserOptions {
    pub provider: Option<Provider>,
    /// Accepts the token `dev:ann?role=staff` as the user `ann` with the claim `role`. Anybody can be anybody then.
    pub accepts_test_users: bool,
    /// Lets requests without a token send public queries, within the visitors' part of [`ApiLimits`].
    pub accepts_visitors: bool,
    pub limits: UserLimits,
}

/// A user whose token is valid.
#[derive(Debug, Clone)]
pub(crate) struct User {
    pub(crate) id: Arc<str>,
    /// Id and claims, as the module gets them.
    pub(crate) json: Arc<str>,
    /// The user's live queries end at this wall-clock time, in microseconds since the Unix epoch.
    pub(crate) expires_us: u64,
}

impl User {
    fn new(id: &str, claims: Map<String, Value>, expires_us: u64) -> Result<Self, Problem> {
        if id.is_empty() {
            return Err(Problem::unauthorized("the token names no user"));
        }
        let json = format!(r#"{{"id":{},"claims":{}}}"#, Value::from(id), Value::Object(claims));
        if json.len() > JSON_BYTES_MAX {
            return Err(Problem::unauthorized(format!(
                "the id and the claims of the user have {} bytes, at most {JSON_BYTES_MAX} are allowed",
                json.len()
            )));
        }
        Ok(Self { id: id.into(), json: json.into(), expires_us })
    }

    /// Parses a test user such as `ann?role=staff&team=blue`. Its token never expires.
    fn for_tests(text: &str) -> Result<Self, Problem> {
        let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (id, claims) = text.split_once('?').unwrap_or((text, ""));
        let claims = claims.split('&').filter(|claim| !claim.is_empty()).map(|claim| {
            let (name, value) = claim.split_once('=').unwrap_or((claim, ""));
            (decode(name), decode(value).into())
        });
        Self::new(&decode(id), claims.collect(), u64::MAX)
    }
}

/// The login provider, with its current keys.
#[derive(Debug)]
struct TrustedProvider {
    rules: Provider,
    keys: ProviderKeys,
}

impl TrustedProvider {
    /// Checks the signature and the content of a token, and returns its claims.
    async fn check(&self, token: &str, driver: &Driver) -> Result<Value, Problem> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Problem::unauthorized(format!(
                "the token has more than {TOKEN_BYTES_MAX} bytes"
            )));
        }
        // Only the algorithm and the id of the key are used to find the key. URLs and keys in the header are ignored.
        let header = jsonwebtoken::decode_header(token).map_err(|_| {
            Problem::unauthorized("the token is neither a signed JWT nor the key of a client")
        })?;
        if !signatures::is_accepted(header.alg) {
            let detail = format!("the token must be signed with {}", signatures::names());
            return Err(Problem::unauthorized(detail));
        }
        let mut decoded = self.decode(token, &header, driver)?;
        if decoded.is_none() {
            // No known key fits. The provider may have rotated its keys, even if the id of the key is the same.
            self.keys.refresh().await;
            decoded = self.decode(token, &header, driver)?;
        }
        let decoded = decoded.ok_or_else(|| self.unknown_signature())?;
        self.rules.check(&decoded).map_err(Problem::unauthorized)?;
        Ok(decoded.claims)
    }

    /// Tries each key that may have signed the token. Returns `None` if none of them has. Fails if the token is not
    /// valid for a different reason, for example because it has expired.
    fn decode(
        &self,
        token: &str,
        header: &Header,
        driver: &Driver,
    ) -> Result<Option<TokenData<Value>>, Problem> {
        let validation = self.rules.validation(header.alg);
        for key in self.keys.find(header.alg, header.kid.as_deref()) {
            match jsonwebtoken::decode::<Value>(token, &key, &validation) {
                Ok(decoded) => return Ok(Some(decoded)),
                Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
                Err(error) => {
                    let is_new = *error.kind() == ErrorKind::ExpiredSignature
                        && has_just_expired(token, driver);
                    let problem = Problem::unauthorized(self.rules.reason(error.kind()));
                    return Err(problem.with_new_reason(is_new));
                }
            }
        }
        Ok(None)
    }

    /// Returns the error for a token that no known key has signed. If the node has no keys, the token may be fine.
    fn unknown_signature(&self) -> Problem {
        let has_no_keys = self.keys.problem().is_some();
        if has_no_keys {
            Problem::unavailable(
                "this node has no keys of the provider of tokens; its log has the cause",
            )
        } else {
            Problem::unauthorized("no key of the provider has signed the token")
        }
    }
}

/// Returns true if a node may have accepted this expired token a moment ago. Its signature must have been checked.
fn has_just_expired(token: &str, driver: &Driver) -> bool {
    let claims: Value = insecure_decode_claims(token).unwrap_or_default();
    let refused_from_s = claims["exp"].as_f64().unwrap_or(0.0) + CLOCK_TOLERANCE_S as f64;
    driver.wall_us().saturating_sub(NEW_REASON_US) < (refused_from_s * 1e6) as u64
}

/// Identifies the users of this node, and keeps their quotas.
#[derive(Debug)]
pub(crate) struct Users {
    provider: Option<TrustedProvider>,
    accepts_test_users: bool,
    /// Runs one check on the first valid token: it warns about each configured claim that the token lacks.
    first_token: Once,
    driver: Driver,
    pub(crate) quotas: Arc<Quotas>,
}

impl Users {
    /// Begins to fetch the keys of the provider.
    pub(crate) fn start(
        options: &UserOptions,
        limits: ApiLimits,
        metrics: &Arc<Metrics>,
        driver: &Driver,
    ) -> Self {
        let provider = options.provider.as_ref().map(|provider| {
            // Tell `jsonwebtoken` which implementation of the signature algorithms to use in this process.
            signatures::install();
            TrustedProvider {
                rules: provider.clone(),
                keys: ProviderKeys::start(provider, metrics, driver),
            }
        });
        Self {
            provider,
            accepts_test_users: options.accepts_test_users,
            first_token: Once::new(),
            driver: driver.clone(),
            quotas: Arc::new(Quotas::new(options.limits, limits, metrics, driver)),
        }
    }

    /// Returns true if this node has test users, and the token looks as if it were meant for a user.
    ///
    /// On such a node, a token that does not match here counts as a client's, and has all rights. A mistake must not
    /// give those to a user. So this also matches `DEV:ann` and real JWTs, which [`Users::identify`] then refuses.
    pub(crate) fn is_for_tests(&self, token: &str) -> bool {
        let starts_with = |prefix: &str| {
            token.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
        };
        self.accepts_test_users && (starts_with(TEST_TOKEN_PREFIX) || starts_with(JWT_PREFIX))
    }

    pub(crate) fn has_provider(&self) -> bool {
        self.provider.is_some()
    }

    /// Returns the cause if the tokens of the provider cannot be checked.
    pub(crate) fn problem(&self) -> Option<String> {
        self.provider.as_ref()?.keys.problem()
    }

    /// Checks a token. May wait a few seconds for new keys of the provider.
    pub(crate) async fn identify(&self, token: &str) -> Result<User, Problem> {
        if self.is_for_tests(token) {
            let Some(test_user) = token.strip_prefix(TEST_TOKEN_PREFIX) else {
                return Err(Problem::unauthorized(
                    "this node has only test users, such as `dev:ann`",
                ));
            };
            return User::for_tests(test_user);
        }
        let Some(provider) = &self.provider else {
            return Err(Problem::unauthorized("this node accepts no users"));
        };
        let claims = provider.check(token, &self.driver).await?;
        self.user_with(&provider.rules, &claims)
    }

    /// Returns the user of a valid token, with those of its claims that the configuration lists.
    fn user_with(&self, provider: &Provider, claims: &Value) -> Result<User, Problem> {
        let listed_claims = provider.listed(claims);
        self.first_token.call_once(|| {
            for name in provider.claims.iter().filter(|name| !listed_claims.contains_key(*name)) {
                tracing::warn!("users.claims lists {name:?}, but the first token lacks this claim");
            }
        });
        let id = claims["sub"].as_str().unwrap_or_default();
        let expires_s = claims["exp"].as_f64().unwrap_or(0.0);
        let mut expires_us = (expires_s * 1e6) as u64;
        if expires_us <= self.driver.wall_us() {
            // By this node's clock, the token has expired, and passed only because clocks may differ a little. If this
            // clock is ahead, the browser has no newer token yet. So give the user's live queries the same tolerance,
            // or they would end at once.
            expires_us += CLOCK_TOLERANCE_S * 1_000_000;
        }
        User::new(id, listed_claims, expires_us)
    }
}
