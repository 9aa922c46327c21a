//! Converts payloads between JSON and the module's bytes, for a caller that may use only the client port, and not the
//! admin API.
//!
//! If the module's codec is JSON, the bytes need no conversion. Otherwise a node converts them, in answer to a special
//! query that it does not pass to the module's queries. The node's description names the codec.

use quorate_client::{CallError, StaleQueryError};
use quorate_core::module::PayloadKind;
use quorate_protocol::v2::Consistency;
use quorate_schema::conversion_query::{
    ConversionAnswer, ConversionQuery, ConversionStatus, Direction,
};
use serde_json::value::RawValue;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::no_json;
use crate::call_errors::unanswered_error;
use crate::description::Described;
use crate::retry::{Failed, repeat};
use crate::session::attempt_timeout;
use crate::waiting::Wait;
use crate::{CliError, Cluster, Result, Slug};

#[derive(Debug)]
pub(super) struct ClientConverter {
    cluster: Cluster,
    /// The client endpoints, the leader's first.
    endpoints: Vec<String>,
    consistency: Consistency,
    described: OnceCell<Described>,
}

impl ClientConverter {
    pub(super) fn new(cluster: Cluster, endpoints: Vec<String>, consistency: Consistency) -> Self {
        Self { cluster, endpoints, consistency, described: OnceCell::new() }
    }

    pub(super) async fn to_bytes(
        &self,
        kind: PayloadKind,
        json: &RawValue,
        deadline: Instant,
    ) -> Result<Vec<u8>> {
        let input = json.get().as_bytes();
        let described = self.described(deadline).await?;
        if described.description.codec == "json" {
            return Ok(input.to_vec());
        }
        // With the index, a node that lags does not convert with an older module.
        let index = Some(described.applied_index);
        let query = ConversionQuery { direction: Direction::ToPayload, kind, index, input };
        self.convert(query, deadline).await
    }

    /// `index` selects the module that converts: the one that was active at this log index, or else the active one.
    pub(super) async fn to_json(
        &self,
        kind: PayloadKind,
        payload: &[u8],
        index: Option<u64>,
        deadline: Instant,
    ) -> Result<Box<RawValue>> {
        // The payload of an application error is text, even if the codec is JSON.
        if kind != PayloadKind::Error
            && self.described(deadline).await?.description.codec == "json"
            && let Ok(json) = serde_json::from_slice(payload)
        {
            return Ok(json);
        }
        let query = ConversionQuery { direction: Direction::ToJson, kind, index, input: payload };
        let json = self.convert(query, deadline).await?;
        serde_json::from_slice(&json).map_err(|error| {
            CliError::input(format!("the module did not return valid JSON: {error}"))
        })
    }

    /// Returns the node's description of the active module. Only the first successful call sends a request.
    async fn described(&self, deadline: Instant) -> Result<&Described> {
        let ask = || async {
            if self.consistency == Consistency::Linearizable {
                Box::pin(self.cluster.describe_current(deadline)).await
            } else {
                self.cluster.describe(self.endpoints.clone(), deadline).await
            }
        };
        self.described.get_or_try_init(ask).await
    }

    /// Lets a node convert. Retries until `deadline` while the answer is `TryAgain`.
    async fn convert(&self, query: ConversionQuery<'_>, deadline: Instant) -> Result<Vec<u8>> {
        let attempt = async |_| {
            let answer = self.ask(query.encode(), deadline).await;
            let ConversionAnswer { status, output } = answer.map_err(Failed::ForGood)?;
            let message = || String::from_utf8_lossy(&output).into_owned();
            match status {
                ConversionStatus::Converted => Ok(output),
                ConversionStatus::NoJson => Err(no_json(message()).into()),
                ConversionStatus::Refused => Err(CliError::input(message()).into()),
                ConversionStatus::TryAgain => Err(CliError::unreachable(message()).into()),
            }
        };
        repeat(Wait::for_answer("a node to convert the JSON"), deadline, attempt).await
    }

    async fn ask(&self, query: Vec<u8>, deadline: Instant) -> Result<ConversionAnswer> {
        let asking = self
            .cluster
            .client(self.endpoints.clone())
            .attempt_timeout(attempt_timeout(deadline))
            .query_stale_bytes(query);
        match timeout_at(deadline, asking).await {
            Ok(Ok(answer)) => ConversionAnswer::decode(&answer.answer).ok_or_else(too_old),
            // A node that does not know the query passes it to the module.
            Ok(Err(StaleQueryError::Refused(CallError::Rejected { .. }))) => Err(too_old()),
            Ok(Err(StaleQueryError::Refused(error))) => Err(unanswered_error(error)),
            Ok(Err(error)) => Err(CliError::unreachable(error.to_string())),
            Err(_) => Err(CliError::unreachable("no node answers in time")),
        }
    }
}

fn too_old() -> CliError {
    CliError::refused(Slug::NodeTooOld, "the node is too old to convert JSON for a client")
        .hint("upgrade the nodes, or use the `quorate` of their release")
}
