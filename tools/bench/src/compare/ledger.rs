//! Quorate's side of the benchmark `transfers`: builds the module of the template `ledger`, and calls it as a [`Bank`].

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use quorate_client::{CallError, CallRejection, Client};
use serde_json::Value;

use crate::transfers::{Bank, Outcome};

/// Code of the module's error.
const INSUFFICIENT_FUNDS: u32 = 4;

/// Builds the module with the CLI, and returns its file.
pub(super) fn build(quorate: &Path) -> Result<PathBuf> {
    let mut command = Command::new(quorate);
    command.args(["module", "build", "--output", "json"]).stderr(Stdio::inherit());
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../modules/templates/ledger"));
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let json = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "cannot build the ledger: {json}");
    let json: Value = serde_json::from_str(&json)?;
    Ok(json["path"].as_str().context("the build names no file")?.into())
}

impl Bank for Client {
    async fn open_account(&mut self, name: &str, balance: i64) -> Result<()> {
        let open = format!(r#"{{"open":{{"account":"{name}"}}}}"#);
        self.call_bytes(open.into()).await?;
        let deposit = format!(r#"{{"deposit":{{"account":"{name}","amount":{balance}}}}}"#);
        self.call_bytes(deposit.into()).await?;
        Ok(())
    }

    async fn balance(&mut self, name: &str) -> Result<i64> {
        let query = format!(r#"{{"balance":{{"account":"{name}"}}}}"#);
        let account = self.query_bytes(query.into()).await?.answer;
        let account: Value = serde_json::from_slice(&account)?;
        account["available"].as_i64().with_context(|| format!("no balance: {account}"))
    }

    async fn transfer(&mut self, from: &str, to: &str, amount: i64) -> Result<Outcome> {
        let command =
            format!(r#"{{"transfer":{{"from":"{from}","to":"{to}","amount":{amount}}}}}"#);
        let is_refused = match self.call_bytes(command.into()).await {
            Ok(_) => false,
            Err(CallError::Rejected {
                rejection: CallRejection::Application { code: INSUFFICIENT_FUNDS, .. },
                ..
            }) => true,
            Err(error) => return Err(error.into()),
        };
        Ok(Outcome { is_refused, retries: 0 })
    }
}
