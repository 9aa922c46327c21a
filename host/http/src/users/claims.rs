//! The rules for the header and the claims of a token whose signature is valid.
//!
//! A signature alone proves too little. A login provider signs the tokens for all its applications with the same keys,
//! and also tokens that are not meant for access, such as ID tokens and logout tokens.

use std::path::PathBuf;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, TokenData, Validation};
use serde_json::{Map, Value};

/// The clocks of the provider and of this node may differ by this many seconds.
pub(super) const CLOCK_TOLERANCE_S: u64 = 60;

/// The issuer of tokens. The table `[users]` of the configuration describes the fields.
#[derive(Debug, Clone)]
pub struct Provider {
    pub issuer: String,
    pub issuer_aliases: Vec<String>,
    pub audience: String,
    pub audience_claim: String,
    /// Each is `NAME` or `NAME=VALUE`.
    pub required_claims: Vec<String>,
    /// Claims that the module sees.
    pub claims: Vec<String>,
    /// A file with the provider's keys. Without it, the node fetches them.
    pub key_file: Option<PathBuf>,
}

impl Provider {
    /// Returns the rules that `jsonwebtoken` checks. [`Provider::check`] has the others.
    pub(super) fn validation(&self, algorithm: Algorithm) -> Validation {
        let mut validation = Validation::new(algorithm);
        validation.iss = Some(self.issuer_aliases.iter().chain([&self.issuer]).cloned().collect());
        validation.set_required_spec_claims(&["iss", "exp", "sub"]);
        // `check_audience` does this, because the audience may be in a different claim.
        validation.validate_aud = false;
        validation.validate_nbf = true;
        validation.leeway = CLOCK_TOLERANCE_S;
        validation
    }

    /// Explains an error of `jsonwebtoken` to the sender of the token.
    pub(super) fn reason(&self, error: &ErrorKind) -> String {
        match error {
            ErrorKind::ExpiredSignature => "the token has expired".to_owned(),
            ErrorKind::ImmatureSignature => "the token is not valid yet".to_owned(),
            ErrorKind::InvalidIssuer => format!("`iss` of the token is not {:?}", self.issuer),
            ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
                format!("the token has no valid `{name}`")
            }
            _ => "the token is malformed".to_owned(),
        }
    }

    /// Fails unless the token is an access token for this service. The error is the reason, for the sender.
    pub(super) fn check(&self, token: &TokenData<Value>) -> Result<(), String> {
        check_is_bearer_access_token(token)?;
        self.check_audience(&token.claims)?;
        for rule in &self.required_claims {
            if !satisfies(&token.claims, rule) {
                return Err(format!("the token lacks the required claim `{rule}`"));
            }
        }
        Ok(())
    }

    fn check_audience(&self, claims: &Value) -> Result<(), String> {
        let Self { audience, audience_claim, .. } = self;
        let Some(claim) = find(claims, audience_claim) else {
            return Err(format!(
                "the token has no `{audience_claim}`; `users.audience-claim` can name another claim"
            ));
        };
        if !is_or_contains(claim, audience) {
            return Err(format!("`{audience_claim}` of the token does not have {audience:?}"));
        }
        Ok(())
    }

    /// Returns the claims that the module sees, under the names with which the configuration lists them.
    pub(super) fn listed(&self, claims: &Value) -> Map<String, Value> {
        let mut listed = Map::new();
        for name in &self.claims {
            if let Some(claim) = find(claims, name) {
                listed.insert(name.clone(), claim.clone());
            }
        }
        listed
    }
}

/// Fails for other kinds of tokens, and for a token whose sender would have to prove that it has a key (`cnf`). This
/// node checks no such proof.
fn check_is_bearer_access_token(token: &TokenData<Value>) -> Result<(), String> {
    let TokenData { header, claims } = token;
    // The type is usually in the header, but Keycloak names it in a claim.
    for kind in [header.typ.as_deref(), claims["typ"].as_str()].into_iter().flatten() {
        if !may_be_access_token(kind) {
            return Err(format!("the token has the type {kind:?}; send the access token"));
        }
    }
    // A security event token, such as a logout token, names each event with a URI (RFC 8417).
    if let Some(events) = claims["events"].as_object()
        && events.keys().any(|name| name.contains(':'))
    {
        return Err("the token reports an event; send the access token".to_owned());
    }
    if !claims["cnf"].is_null() {
        return Err("the token is bound to a key (`cnf`); send a bearer token".to_owned());
    }
    Ok(())
}

/// Returns true if the claims meet `rule`, which is one of [`Provider::required_claims`].
fn satisfies(claims: &Value, rule: &str) -> bool {
    match rule.split_once('=') {
        Some((name, value)) => find(claims, name).is_some_and(|claim| has(name, claim, value)),
        None => find(claims, rule).is_some_and(|claim| !claim.is_null()),
    }
}

/// RFC 9068 demands `at+jwt`, but most providers send a generic type such as `JWT`.
fn may_be_access_token(kind: &str) -> bool {
    let kind = kind.to_ascii_lowercase();
    let kind = kind.strip_prefix("application/").unwrap_or(&kind);
    matches!(kind, "jwt" | "jws" | "jose" | "bearer" | "at+jwt")
        || kind.ends_with("-at+jwt")
        || kind.starts_with("access")
}

/// Finds a claim such as `realm_access.roles`. A name may have dots of its own, as `https://shop.example/roles`.
fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    if let Some(claim) = claims.get(path) {
        return Some(claim);
    }
    // Try each dot as the separator between an object and a path within it.
    path.match_indices('.').find_map(|(dot, _)| {
        let object = claims.get(&path[..dot])?;
        find(object, &path[dot + 1..])
    })
}

/// Like [`is_or_contains`], but also understands scopes, which OAuth lists in one string: `"openid orders"`. `name` is
/// the name of the claim.
fn has(name: &str, claim: &Value, value: &str) -> bool {
    match claim {
        Value::String(scopes) if matches!(name, "scope" | "scp") => {
            scopes.split(' ').any(|scope| scope == value)
        }
        _ => is_or_contains(claim, value),
    }
}

/// Returns true if `claim` is `value`, or an array that contains `value`.
fn is_or_contains(claim: &Value, value: &str) -> bool {
    match claim {
        Value::Array(items) => items.iter().any(|item| item == value),
        Value::Bool(claim) => value.parse() == Ok(*claim),
        Value::Number(claim) => claim.to_string() == value,
        claim => claim == value,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn required_value_may_be_a_number_or_one_of_several_scopes() {
        assert!(has("scope", &json!("openid orders"), "orders") && has("ver", &json!(2), "2"));
        assert!(!has("scope", &json!("openid orders"), "order"));
        assert!(!has("name", &json!("not admin"), "admin"));
    }
}
