//! Asks a cluster about its active module. A client that is not an operator has no admin API, so it sends the
//! query `quorate.describe` instead, which nodes answer themselves.

use quorate_client::{CallError, NotAppliedReason, QueryAnswer, StaleQueryError};
use quorate_layout::calls::DESCRIBE_QUERY;
use quorate_schema::Schema;
use quorate_schema::description::Description;
use tokio::time::{Instant, timeout_at};

use crate::call_errors::unanswered_error;
use crate::session::attempt_timeout;
use crate::{CliError, Cluster, Discovery, Result, Slug};

/// The answer to `quorate.describe`, and the last log entry that the node had applied.
#[derive(Debug)]
pub(crate) struct Described {
    pub(crate) description: Description,
    pub(crate) applied_index: u64,
}

impl Described {
    /// Reads the result of the query.
    pub(crate) fn of(result: Result<QueryAnswer, CallError>) -> Result<Self> {
        let QueryAnswer { answer, applied_index, .. } = result.map_err(|error| match error {
            CallError::Rejected { .. } => cannot_describe(),
            CallError::NotApplied { reason: NotAppliedReason::TooLarge { .. } } => {
                CliError::refused(Slug::NotApplied, "the description of the module is too large")
            }
            error => unanswered_error(error),
        })?;
        let description = serde_json::from_slice(&answer).map_err(|_| cannot_describe())?;
        Ok(Self { description, applied_index: applied_index.get() })
    }

    pub(crate) fn into_schema(self) -> Result<Schema> {
        let schema = self
            .description
            .schema
            .ok_or_else(|| CliError::refused(Slug::NoSchema, "the active module has no schema"))?;
        parse_schema(schema.to_string().as_bytes())
    }
}

/// A node that does not know the query passes it to the module, which rejects it or answers something else.
fn cannot_describe() -> CliError {
    CliError::refused(Slug::NodeTooOld, "the node is too old to describe its module")
}

impl Cluster {
    /// Asks the first of `endpoints` that answers. This needs neither the admin API nor a leader.
    pub(crate) async fn describe(
        &self,
        endpoints: Vec<String>,
        deadline: Instant,
    ) -> Result<Described> {
        let query = self
            .client(endpoints)
            .attempt_timeout(attempt_timeout(deadline))
            .query_stale_bytes(DESCRIBE_QUERY.to_vec());
        let Ok(result) = timeout_at(deadline, query).await else {
            return Err(CliError::unreachable("no node answers in time"));
        };
        match result {
            Ok(answer) => Described::of(Ok(answer)),
            Err(StaleQueryError::Refused(error)) => Described::of(Err(error)),
            Err(error) => Err(CliError::unreachable(error.to_string())),
        }
    }

    /// Gets the schema of the active module from the first node that answers.
    pub async fn active_schema(&self, deadline: Instant) -> Result<Schema> {
        self.discover_members(deadline).await?.active_schema(deadline).await
    }

    /// Like [`Self::active_schema`], but never from a node that has missed a deployment.
    pub(crate) async fn current_schema(&self, deadline: Instant) -> Result<Schema> {
        if !self.can_use_admin_api() {
            return self.describe_current(deadline).await?.into_schema();
        }
        let json = self.ask_current(deadline, async |node| node.module_schema(None).await).await?;
        parse_schema(&json)
    }
}

impl Discovery {
    /// Like [`Cluster::active_schema`], with the members that are known already. Uses the admin API if it may.
    pub async fn active_schema(&self, deadline: Instant) -> Result<Schema> {
        if !self.cluster.can_use_admin_api() {
            return self.described_schema(deadline).await;
        }
        let json = self.ask_any(deadline, async |node| node.module_schema(None).await).await?;
        parse_schema(&json)
    }

    /// Like [`Self::active_schema`], but never with the admin API.
    pub(crate) async fn described_schema(&self, deadline: Instant) -> Result<Schema> {
        self.cluster.describe(self.all_endpoints(), deadline).await?.into_schema()
    }

    /// Returns the hash of the active module. Fails as unreachable while there is none, so that callers retry.
    pub(crate) async fn active_module(&self, deadline: Instant) -> Result<[u8; 32]> {
        if !self.cluster.can_use_admin_api() {
            let described = self.cluster.describe(self.session_endpoints(), deadline).await?;
            return Ok(described.description.module);
        }
        let overview = self.ask_any(deadline, async |node| node.modules().await).await?;
        let mut hash = [0; 32];
        hex::decode_to_slice(overview.active.unwrap_or_default(), &mut hash)
            .map_err(|_| CliError::unreachable("no module is active yet"))?;
        Ok(hash)
    }
}

impl CliError {
    /// Returns true if a request for a schema has failed because the module has none.
    pub fn is_missing_schema(&self) -> bool {
        self.slug() == Slug::NoSchema
    }
}

fn parse_schema(json: &[u8]) -> Result<Schema> {
    Schema::parse(json).map_err(|error| CliError::host(error.to_string()))
}
