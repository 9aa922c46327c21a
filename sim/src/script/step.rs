//! The steps of a script, as JSON (docs/reference/scripts.md).
//!
//! Several steps share these fields:
//!
//! - `by` or `of`: the name that the script has given to a session.
//! - `user`: the person who sends a command or query, in place of a session.
//! - `fails`: the step must fail, with any application error.
//! - `expect`: the step must have exactly this result. Without `fails` and `expect`, it must succeed.
//! - `fuel-at-most`: the module may use at most this much *fuel*, about one unit for each WebAssembly instruction.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use quorate_guest::User;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use super::exact_json::ExactJson;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum Step {
    /// Creates a session.
    Session(Session),
    /// Sends a command.
    Command(Command),
    /// Repeats the last command of a session.
    Again(Again),
    /// Runs a query.
    Query(Query),
    /// Checks the requests that the module has sent to a session, and that are not acknowledged yet.
    Requests(Requests),
    /// Acknowledges the requests of a session up to a number.
    Acknowledge(Acknowledge),
    /// Ends a session.
    End(End),
    /// Disconnects the client of a session.
    Disconnect(SessionName),
    /// Connects the client of a session again.
    Reconnect(SessionName),
    /// Advances time. Timers fire, and sessions of disconnected clients end.
    Advance(Advance),
    /// Runs a migration, and drops its changes.
    Migrate(Migrate),
    /// Upgrades to another module.
    Upgrade(Upgrade),
    /// Chooses the module's random numbers.
    Seed(Seed),
    /// Continues with the data of a real cluster.
    Snapshot(Snapshot),
}

impl Step {
    /// Returns the name of the step in the script.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Session(_) => "session",
            Self::Command(_) => "command",
            Self::Again(_) => "again",
            Self::Query(_) => "query",
            Self::Requests(_) => "requests",
            Self::Acknowledge(_) => "acknowledge",
            Self::End(_) => "end",
            Self::Disconnect(_) => "disconnect",
            Self::Reconnect(_) => "reconnect",
            Self::Advance(_) => "advance",
            Self::Migrate(_) => "migrate",
            Self::Upgrade(_) => "upgrade",
            Self::Seed(_) => "seed",
            Self::Snapshot(_) => "snapshot",
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Session {
    pub(super) name: String,
    #[serde(default)]
    pub(super) capabilities: BTreeMap<String, String>,
    pub(super) timeout_seconds: Option<u32>,
    #[serde(default)]
    pub(super) fails: bool,
    pub(super) expect: Option<Expectation>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Command {
    pub(super) by: Option<String>,
    pub(super) user: Option<ScriptUser>,
    pub(super) payload: Payload,
    #[serde(default)]
    pub(super) fails: bool,
    pub(super) expect: Option<Expectation>,
    pub(super) fuel_at_most: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Again {
    pub(super) by: String,
    #[serde(default)]
    pub(super) fails: bool,
    pub(super) expect: Option<Expectation>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Query {
    pub(super) by: Option<String>,
    pub(super) user: Option<ScriptUser>,
    pub(super) payload: Payload,
    #[serde(default)]
    pub(super) fails: bool,
    pub(super) expect: Option<Expectation>,
    pub(super) fuel_at_most: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Requests {
    pub(super) of: String,
    pub(super) expect: Vec<ShownPayload>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Acknowledge {
    pub(super) by: String,
    pub(super) up_to: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct End {
    pub(super) name: String,
    /// 1 if the session expired, and 2 if the client closed it.
    pub(super) reason: u8,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct SessionName {
    pub(super) name: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Advance {
    #[serde(default)]
    pub(super) seconds: u64,
    #[serde(default)]
    pub(super) milliseconds: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Migrate {
    /// The state version before the migration. `to` is the one after it.
    pub(super) from: u32,
    pub(super) to: u32,
    #[serde(default)]
    pub(super) fails: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Upgrade {
    /// Path relative to the directory of the script.
    pub(super) file: PathBuf,
    /// The input of the migration.
    #[serde(default)]
    pub(super) argument: HexBytes,
    #[serde(default)]
    pub(super) fails: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Snapshot {
    /// Path relative to the directory of the script.
    pub(super) file: PathBuf,
    /// The names of the objections despite which upgrades go on.
    #[serde(default)]
    pub(super) accept: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Seed {
    pub(super) value: u64,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "a user is an id, or has `id` and `claims`")]
pub(super) enum ScriptUser {
    Id(String),
    WithClaims {
        id: String,
        #[serde(default)]
        claims: BTreeMap<String, Value>,
    },
}

impl From<ScriptUser> for User {
    fn from(user: ScriptUser) -> Self {
        match user {
            ScriptUser::Id(id) => Self::new(id),
            ScriptUser::WithClaims { id, claims } => {
                let mut user = Self::new(id);
                for (name, value) in claims {
                    user = user.with_claim(name, value);
                }
                user
            }
        }
    }
}

/// A payload for the module.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Payload {
    /// JSON, which the module converts.
    Json(Box<RawValue>),
    /// Bytes.
    Hex(HexBytes),
}

/// A payload from the module, in the form in which a script shows or expects it.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ShownPayload {
    /// JSON, as converted by the module.
    Json(ExactJson),
    /// Bytes.
    Hex(HexBytes),
}

/// Expected result of a step.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Expectation {
    /// A response or answer, as JSON.
    Json(ExactJson),
    /// A response or answer, as bytes.
    Hex(HexBytes),
    /// An application error.
    Error(ModuleError),
    /// The name of a trap, such as `out-of-fuel`.
    Trap(String),
    /// The name of a refusal by the cluster, such as `no-session`.
    Refused(String),
}

/// An expected application error. Without `message`, only the code must match.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct ModuleError {
    pub(super) code: u32,
    pub(super) message: Option<String>,
}

impl fmt::Display for ShownPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Json(json) => write!(f, "{json}"),
            Self::Hex(bytes) => write!(f, "hex {bytes}"),
        }
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Json(json) => write!(f, "{json}"),
            Self::Hex(bytes) => write!(f, "hex {bytes}"),
            Self::Error(ModuleError { code, message }) => match message {
                Some(message) => write!(f, "error {code}: {message}"),
                None => write!(f, "error {code}"),
            },
            Self::Trap(slug) => write!(f, "trap {slug}"),
            Self::Refused(slug) => write!(f, "refused: {slug}"),
        }
    }
}

/// Bytes, written as hexadecimal text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct HexBytes(pub(super) Vec<u8>);

impl fmt::Display for HexBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl<'de> Deserialize<'de> for HexBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let digits: Option<Vec<u8>> = text
            .chars()
            .map(|digit| digit.to_digit(16).and_then(|digit| u8::try_from(digit).ok()))
            .collect();
        let Some(digits) = digits.filter(|digits| digits.len().is_multiple_of(2)) else {
            return Err(serde::de::Error::custom("not hexadecimal"));
        };
        let bytes = digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]);
        Ok(Self(bytes.collect()))
    }
}
