//! A saved call: its description for people, and the other parts of its input (docs/internals/module-abi.md, "Input").

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use quorate_core::module::Export;
use quorate_core::module_input::tag;
use quorate_guest::SessionId;
use serde::{Deserialize, Serialize};

use super::text::{Bytes, Text};

/// A call of the module by a cluster: a command, a job report, a timer or a session hook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub struct Call {
    /// Log index of the entry.
    #[serde(with = "index")]
    pub entry: u64,
    /// Position of the operation in its entry, from 0.
    pub operation: u32,
    /// The kind and the name of the function, as in the log of a node, such as `command pay` or `hook session-end`.
    pub function: String,
    /// The payload of a command, or the details of an event.
    pub arguments: Text,
    /// The time that the module sees, in microseconds since the Unix epoch.
    #[serde(rename = "time", with = "time")]
    pub time_us: u64,
    /// The session that has sent the command, or that the hook is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// The name of the authenticated client or operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The id and the claims of the user, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<Text>,
}

impl Call {
    /// Names the caller, such as `user ann` or `client shop, session 20e4e0fc-…`.
    pub fn caller(&self) -> String {
        let user = self.user.as_ref().and_then(|user| {
            let user: serde_json::Value = serde_json::from_str(user).ok()?;
            Some(format!("user {}", user["id"].as_str()?))
        });
        let client = self.client.as_ref().map(|client| format!("client {client}"));
        let session = self.session.map(|session| format!("session {session}"));
        let names: Vec<String> = [user, client, session].into_iter().flatten().collect();
        if names.is_empty() { "no user, client or session".to_owned() } else { names.join(", ") }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "function   {}", self.function)?;
        writeln!(f, "caller     {}", self.caller())?;
        writeln!(f, "arguments  {}", self.arguments)?;
        write!(f, "time       {}", show_time(self.time_us))
    }
}

/// Returns a time in RFC 3339, or its microseconds after the year 9999.
pub(super) fn show_time(time_us: u64) -> String {
    const YEAR_10000_US: u64 = 253_402_300_800_000_000;
    if time_us >= YEAR_10000_US {
        return time_us.to_string();
    }
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(time_us)).to_string()
}

/// A log index is a string in all JSON of the CLI.
mod index {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(index: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(index)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

mod time {
    use std::time::UNIX_EPOCH;

    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        time_us: &u64,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&super::show_time(*time_us))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let time = humantime::parse_rfc3339(&String::deserialize(deserializer)?);
        let since = time.map_err(D::Error::custom)?.duration_since(UNIX_EPOCH);
        Ok(since.map_err(D::Error::custom)?.as_micros() as u64)
    }
}

/// The parts of a call's input that [`Call`] lacks.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct Input {
    pub(super) tag: u8,
    pub(super) flags: u64,
    #[serde(with = "seed")]
    pub(super) seed: [u8; 16],
    /// The bytes after the header and the user, unless they equal [`Call::arguments`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) body: Option<Bytes>,
    /// The client that the module finds under the session id of all zeros.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) client_without_session: Option<String>,
    /// The units of work that the call has begun, if it asks whether it should yield. A replay yields after as many,
    /// whatever fuel its code needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) units: Option<u64>,
}

impl Input {
    pub(super) fn export(call: &Call) -> Export {
        if call.user.is_some() { Export::UserCommand } else { Export::Apply }
    }

    /// Returns the input as the module gets it.
    pub(super) fn encode(&self, call: &Call) -> Vec<u8> {
        let mut input = Vec::new();
        input.extend(call.time_us.to_le_bytes());
        input.extend(call.entry.to_le_bytes());
        input.extend(call.operation.to_le_bytes());
        input.extend(self.seed);
        input.extend(call.session.map_or([0; 16], SessionId::to_bytes));
        input.extend([u8::from(call.session.is_some()), self.tag]);
        input.extend(self.flags.to_le_bytes());
        if let Some(user) = &call.user {
            input.extend((user.len() as u32).to_le_bytes());
            input.extend(user.as_bytes());
        }
        input.extend(self.body.as_ref().map_or(call.arguments.as_bytes(), |body| &body.0));
        input
    }

    /// Returns true if an error of the module is an answer to a caller. The cluster repeats other calls after an error.
    pub(super) fn can_be_refused(&self) -> bool {
        matches!(self.tag, tag::COMMAND | tag::CORRECTION | tag::SESSION_CREATED)
    }
}

mod seed {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        seed: &[u8; 16],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:032x}", u128::from_be_bytes(*seed)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<[u8; 16], D::Error> {
        let seed = u128::from_str_radix(&String::deserialize(deserializer)?, 16);
        seed.map(u128::to_be_bytes).map_err(D::Error::custom)
    }
}
