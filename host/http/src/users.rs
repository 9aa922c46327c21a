//! Users: people with a token (JWT) of one OpenID Connect provider. docs/run/login-provider.md describes them.
//!
//! Only the node that receives a token checks it. The id and the listed claims go on, and the token does not.

use std::path::PathBuf;
use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Validation};
use percent_encoding::percent_decode_str;
use quorate_core::user::JSON_BYTES_MAX;
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::Metrics;
use serde_json::{Map, Value};

use crate::calls::unavailable;
use crate::limits::ApiLimits;
use crate::problem::Problem;

mod keys;
mod quotas;
mod signatures;

use keys::ProviderKeys;
pub use keys::{check_issuer, check_key_file};
pub use quotas::UserLimits;
pub(crate) use quotas::{Place, Quotas, Use};

const TOKEN_BYTES_MAX: usize = 8 << 10;
/// The clocks of the provider and of this node may differ by so many seconds.
const CLOCK_TOLERANCE_S: u64 = 60;
const TEST_TOKEN_PREFIX: &str = "dev:";
/// The Base64 of `{"`.
const JWT_PREFIX: &str = "eyJ";

/// The default accepts no users.
#[derive(Debug, Clone, Default)]
pub struct UserOptions {
    pub provider: Option<Provider>,
    /// Takes the token `dev:ann?role=staff` for the user `ann` with this claim. Anybody can be anybody then.
    pub accepts_test_users: bool,
    pub limits: UserLimits,
}

/// The issuer of tokens.
#[derive(Debug, Clone)]
pub struct Provider {
    pub issuer: String,
    pub audience: String,
    /// Claims that the module sees.
    pub claims: Vec<String>,
    /// A file with the provider's keys. Without it, the node fetches them.
    pub key_file: Option<PathBuf>,
}

/// A user whose token is valid.
#[derive(Debug, Clone)]
pub(crate) struct User {
    pub(crate) id: Arc<str>,
    /// Id and claims, as the module gets them.
    pub(crate) json: Arc<str>,
    /// The user's live queries end at this time of the wall clock.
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

    /// Reads `ann?role=staff&team=blue`.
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

#[derive(Debug)]
pub(crate) struct Users {
    provider: Option<(Provider, ProviderKeys)>,
    accepts_test_users: bool,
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
            signatures::install();
            (provider.clone(), ProviderKeys::start(provider, metrics, driver))
        });
        Self {
            provider,
            accepts_test_users: options.accepts_test_users,
            driver: driver.clone(),
            quotas: Arc::new(Quotas::new(options.limits, limits, metrics, driver)),
        }
    }

    /// Returns true if this node has test users, and the token is meant for a user. Such a node trusts all other
    /// tokens, and a mistake must not make a user a client.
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
        self.provider.as_ref()?.1.problem()
    }

    /// Checks a token. May wait a few seconds for new keys of the provider.
    pub(crate) async fn identify(&self, token: &str) -> Result<User, Problem> {
        if self.is_for_tests(token) {
            return User::for_tests(token.strip_prefix(TEST_TOKEN_PREFIX).ok_or_else(|| {
                Problem::unauthorized("this node has only test users, such as `dev:ann`")
            })?);
        }
        let Some((provider, keys)) = &self.provider else {
            return Err(Problem::unauthorized("this node accepts no users"));
        };
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Problem::unauthorized(format!(
                "the token has more than {TOKEN_BYTES_MAX} bytes"
            )));
        }
        // Addresses and keys in the header are ignored.
        let header = jsonwebtoken::decode_header(token).map_err(|_| {
            Problem::unauthorized("the token is no signed JWT, and no key of a client")
        })?;
        if !signatures::is_accepted(header.alg) {
            let detail = format!("the token must be signed with {}", signatures::names());
            return Err(Problem::unauthorized(detail));
        }
        let keys = keys.find(header.alg, header.kid.as_deref()).await;
        let keys = keys.ok_or_else(|| {
            unavailable("this node has no keys of the provider of tokens; its log has the cause")
        })?;
        let validation = provider.validation(header.alg);
        let mut decoded = keys.iter().map(|key| jsonwebtoken::decode(token, key, &validation));
        let decoded = decoded
            .find(|it| {
                !it.as_ref().is_err_and(|error| *error.kind() == ErrorKind::InvalidSignature)
            })
            .ok_or_else(|| Problem::unauthorized("no key of the provider has signed the token"))?;
        let claims =
            decoded.map_err(|error| Problem::unauthorized(provider.reason(error.kind())))?.claims;
        provider.user(&claims, self.driver.wall_us())
    }
}

impl Provider {
    fn validation(&self, algorithm: Algorithm) -> Validation {
        let mut validation = Validation::new(algorithm);
        validation.set_issuer(&[&self.issuer]);
        validation.set_audience(&[&self.audience]);
        validation.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
        validation.validate_nbf = true;
        validation.leeway = CLOCK_TOLERANCE_S;
        validation
    }

    fn user(&self, claims: &Map<String, Value>, now_us: u64) -> Result<User, Problem> {
        let id = claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        let listed =
            self.claims.iter().filter_map(|name| Some((name.clone(), claims.get(name)?.clone())));
        let expires_us = (claims.get("exp").and_then(Value::as_f64).unwrap_or(0.0) * 1e6) as u64;
        // If the clock of this node is ahead, the page may have no newer token yet.
        let tolerance_us = if expires_us <= now_us { CLOCK_TOLERANCE_S * 1_000_000 } else { 0 };
        User::new(id, listed.collect(), expires_us + tolerance_us)
    }

    fn reason(&self, error: &ErrorKind) -> String {
        let Self { issuer, audience, .. } = self;
        match error {
            ErrorKind::ExpiredSignature => "the token has expired".to_owned(),
            ErrorKind::ImmatureSignature => "the token is not valid yet".to_owned(),
            ErrorKind::InvalidIssuer => format!("`iss` of the token is not {issuer:?}"),
            ErrorKind::InvalidAudience => format!("`aud` of the token does not have {audience:?}"),
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                format!("the token has no valid `{name}`")
            }
            _ => "the token is malformed".to_owned(),
        }
    }
}
