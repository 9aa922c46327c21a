//! The arguments that `call`, `query`, `follow` and `stream` share: a payload, and perhaps a session.
//!
//! This file also turns the payload into a call, chooses the partition for it, and sends it.

use std::path::Path;

use clap::Args;
use quorate_operator::escape::one_line;
use quorate_operator::{
    CallKind, CallOptions, Cluster, Discovery, Partitions, Reply, SessionCredentials, SuspectTime,
    UserPayload,
};
use quorate_schema::Schema;
use tokio::time::Instant;

use crate::error::{CliError, Result};
use crate::payload::{PayloadArgs, by_name};
use crate::terminal::input::read_text;

const SESSION_FILE_BYTES_MAX: u64 = 1024;

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    #[command(flatten)]
    pub(crate) payload: PayloadArgs,
    /// Use an existing session, and keep it open. Other users can see an argument with `ps`, so
    /// prefer the variable or a file
    // Without a value parser: clap would print an invalid value, and with it the secret.
    #[arg(long, env = "QUORATE_SESSION", hide_env_values = true, value_name = "ID:SECRET|@FILE")]
    pub(crate) session: Option<String>,
}

impl CallArgs {
    pub(crate) fn options(&self) -> Result<CallOptions> {
        Ok(CallOptions {
            session: read_credentials(self.session.as_deref())?,
            ..CallOptions::default()
        })
    }

    /// Reads the call, and runs `send` with the cluster that its partition key leads to. If a split has moved the row
    /// of the call, runs `send` once more, with the partition that has the row.
    pub(crate) async fn send_routed<T>(
        &self,
        kind: CallKind,
        partitions: &Partitions,
        deadline: Instant,
        send: impl AsyncFn(WrittenCall, &Cluster) -> Result<T>,
    ) -> Result<T> {
        let mut call = WrittenCall::read(&self.payload)?;
        let cluster = call.route(kind, partitions, deadline).await?;
        // A session exists in only one cluster.
        let has_session = self.session.as_deref().is_some_and(|text| !text.trim().is_empty());
        if has_session {
            return send(call, cluster).await;
        }
        let send_to = async |cluster: &Cluster| send(call.clone(), cluster).await;
        partitions.send_following(cluster, send_to).await
    }
}

/// A command or query as the user has written it.
#[derive(Debug, Clone)]
pub(crate) enum WrittenCall {
    Payload(UserPayload),
    /// The words of a call such as `set key=a value=1`. They need the module's schema to become JSON.
    ByName(Vec<String>),
}

impl WrittenCall {
    pub(crate) fn read(args: &PayloadArgs) -> Result<Self> {
        Ok(match args.read()? {
            Some(payload) => Self::Payload(payload),
            None => Self::ByName(args.arguments.clone()),
        })
    }

    /// Returns the payload. Asks the cluster for its schema only if that is needed.
    pub(crate) async fn into_payload(
        self,
        kind: CallKind,
        discovery: &Discovery,
        deadline: Instant,
    ) -> Result<UserPayload> {
        match self {
            Self::Payload(payload) => Ok(payload),
            Self::ByName(arguments) => {
                let schema = discovery.active_schema(deadline).await?;
                payload_by_name(&schema, kind, &arguments)
                    .inspect_err(|_| discovery.warn_if_leaderless())
            }
        }
    }

    /// Sends the call to the leader.
    pub(crate) async fn send(
        self,
        kind: CallKind,
        options: &CallOptions,
        cluster: &Cluster,
        deadline: Instant,
    ) -> Result<Reply> {
        let sending = async {
            let discovery = cluster.discover(deadline).await?;
            let payload = self.into_payload(kind, &discovery, deadline).await?;
            discovery.call(kind, payload, options, deadline).await
        };
        // If the cluster is one of several partitions, an error says which one.
        cluster.naming_errors(sending).await
    }

    /// Returns the cluster that the partition key of the call leads to.
    ///
    /// With several partitions, a call by name must be turned into JSON to find its key. This JSON then replaces
    /// `self`, so that sending the call does not build it again.
    async fn route<'a>(
        &mut self,
        kind: CallKind,
        partitions: &'a Partitions,
        deadline: Instant,
    ) -> Result<&'a Cluster> {
        if let Some(cluster) = partitions.single()? {
            return Ok(cluster);
        }
        let schema = partitions.schema(deadline).await?;
        let payload = match self {
            Self::Payload(payload) => payload.clone(),
            Self::ByName(arguments) => payload_by_name(&schema, kind, arguments)?,
        };
        let json = match &payload {
            UserPayload::Json(json) => json.get(),
            UserPayload::Bytes(bytes) => str::from_utf8(bytes).map_err(|_| {
                CliError::input("cannot choose a partition: the payload is not JSON")
                    .hint("choose one with --partition N")
            })?,
        };
        let cluster = partitions.route(&schema, kind, json)?;
        *self = Self::Payload(payload);
        Ok(cluster)
    }
}

/// Turns the words of a call into JSON. Warns of a time that seems to have the wrong unit, if the module lacks the
/// strict times that would refuse it.
fn payload_by_name(schema: &Schema, kind: CallKind, arguments: &[String]) -> Result<UserPayload> {
    let json = by_name::to_json(schema, kind, arguments)?;
    if kind == CallKind::Command
        && !schema.has_strict_times()
        && let Some(time) = SuspectTime::find(schema, json.get())
    {
        eprintln!("warning: {}; did you mean {}?", one_line(&time.to_string()), time.meant());
    }
    Ok(UserPayload::Json(json))
}

/// Reads the option `--session`: `ID:SECRET`, or `@` and a file that contains it.
pub(crate) fn read_credentials(option: Option<&str>) -> Result<Option<SessionCredentials>> {
    let option = option.unwrap_or_default().trim();
    if option.is_empty() {
        return Ok(None);
    }
    let text = match option.strip_prefix('@') {
        Some(path) => read_text(Path::new(path), SESSION_FILE_BYTES_MAX)?,
        None => option.to_owned(),
    };
    match SessionCredentials::parse(text.trim()) {
        Some(credentials) => Ok(Some(credentials)),
        None => Err(CliError::input("--session, or QUORATE_SESSION, is not ID:SECRET")
            .hint("`quorate session new` prints the right form; @FILE reads it from a file")),
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::SessionSecret;

    use super::*;

    const ID: &str = "0b1c2d3e-4f50-4162-8374-8596a7b8c9da";

    fn secret() -> String {
        "ab".repeat(32)
    }

    #[test]
    fn credentials_are_read_from_the_option_or_a_file() {
        let text = format!("{ID}:{}", secret());
        let credentials = read_credentials(Some(&text)).unwrap().unwrap();
        assert_eq!((credentials.id(), credentials.secret()), (ID.to_owned(), secret()));
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text + "\n").unwrap();
        let from_file = format!("@{}", file.path().display());
        assert_eq!(read_credentials(Some(&from_file)).unwrap(), Some(credentials));
        assert_eq!(read_credentials(None).unwrap(), None);
        assert_eq!(read_credentials(Some("")).unwrap(), None);
        // An id alone is valid too, because sessions of protocol version 1 have no secret.
        let without_secret = read_credentials(Some(ID)).unwrap().unwrap();
        assert_eq!(
            without_secret,
            SessionCredentials::new(ID.parse().unwrap(), SessionSecret::NONE)
        );
    }

    #[test]
    fn errors_do_not_contain_the_secret() {
        for option in [
            format!("{ID}:{}", "ab".repeat(31)),
            format!("{ID}:{}x", "ab".repeat(31)),
            format!("x:{}", secret()),
            secret(),
        ] {
            let error = read_credentials(Some(&option)).unwrap_err();
            // Each option is malformed, and has the digits of a secret. `false` turns off colours.
            assert!(!error.text(false).contains("abab"), "{error:?}");
        }
    }
}
