//! `/v1/access`: shows and changes the replicated list of clients. [`crate::access`] has the rules.

use std::collections::BTreeSet;

use axum::{Extension, Json};
use quorate_admin_api::{AccessInfo, AccessRequest, AdminAddress, ErrorCode, NamedKey, NewKey};
use quorate_core::access::{AccessChange, AccessList, ClientKey, RevokedKey, Rights};
use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::result::OperationResult;
use quorate_gateway::{ProposalRefused, Proposed};
use quorate_network::identity::{NAME_RULE, is_name};
use quorate_zmtp::curve::PublicKey;

use super::access::Operator;
use super::error::{HttpError, Reply};
use super::request::{Freshness, JsonBody, Params};
use super::state::{Admin, AdminState};
use crate::access::{ProposedChange, admitted, describe};
use crate::identity::NodeIdentity;
use crate::raft_group::RaftGroup;

/// Returns the list. Unless the request has `stale`, first waits until the data of this node is current.
pub(super) async fn show(admin: Admin, Params(params): Params<Freshness>) -> Reply<AccessInfo> {
    let identity = require_identity(&admin)?;
    let group = admin.current_group(params.stale).await?;
    let stored = read_list(group).await?;
    Ok(Json(access_info(identity, group, &stored)))
}

/// Adds and revokes keys. Checks the change against the newest list, proposes it, and returns the new list.
pub(super) async fn change(
    admin: Admin,
    Extension(operator): Extension<Operator>,
    JsonBody(request): JsonBody<AccessRequest>,
) -> Reply<AccessInfo> {
    let identity = require_identity(&admin)?;
    let group = admin.group()?;
    let files = identity.files();
    let mut change = parse_change(&request, &operator.certificate().name)?;
    // Record the public key that all nodes share. By this key, a restore recognises a list from a different cluster.
    if let Some(newest_key) = files.cluster_keys.first() {
        change.cluster_key = *newest_key.public_key().as_bytes();
    }

    // The checks below need the newest list. Only a leader that a majority has just confirmed is sure to have it, and
    // only if the consistency check has not found that the data of the nodes differs.
    let data_may_differ = group.apply_status().consistency_checks().forbids_serving();
    if data_may_differ || group.consensus().read_index().await.is_err() {
        return Err(group.consensus().not_leader().into());
    }
    let before = read_list(group).await?.list;
    // This fails if the request was made for a different version of the list.
    let after = before.clone().after(&change).ok_or_else(superseded)?;
    check_not_revoked_yet(&change, &before)?;
    // Operators must not lock themselves out. Skip this check with `security.file-only`: the node then ignores the
    // list, and the operator may be repairing a list that already locks everybody out.
    let must_keep_access = if identity.is_file_only { None } else { Some(operator.certificate()) };
    let proposed =
        ProposedChange { change: &change, reuses_name: request.reuse_name, must_keep_access };
    proposed.check(&files.clients, &before, &after).map_err(|refusal| {
        HttpError::conflict(ErrorCode::AccessRefused, &refusal).hint(refusal.hint())
    })?;

    let index = group.change_access(change).await?;
    Ok(Json(access_info(identity, group, &StoredList { index, list: after })))
}

/// Fails if `change` revokes a key that the list has revoked already, or revokes a key twice.
fn check_not_revoked_yet(change: &AccessChange, list: &AccessList) -> Result<(), HttpError> {
    let mut revoked_keys: BTreeSet<_> = list.revoked.iter().map(|revoked| revoked.key).collect();
    for RevokedKey { name, key } in &change.revoke {
        if !revoked_keys.insert(*key) {
            return Err(HttpError::invalid(format!("the key of {name} is revoked already")));
        }
    }
    Ok(())
}

impl RaftGroup {
    /// Proposes a change of the list of clients, without checking it. Returns the index of its entry. Not
    /// cancel-safe: the list may still change.
    pub async fn change_access(&self, change: AccessChange) -> Result<u64, HttpError> {
        let added: Vec<_> = change.add.iter().map(|client| client.name.clone()).collect();
        let revoked: Vec<_> = change.revoke.iter().map(|key| key.name.clone()).collect();
        let operation = Operation::ChangeAccess(change);
        // Propose through the gateway, and not directly to Raft, so that the gateway learns which keys it must refuse
        // from now on. The gateway also gives the entry a timestamp, which a point-in-time restore needs.
        match self.gateway().propose(operation).await {
            Ok(Proposed { index, result: OperationResult::Done }) => {
                tracing::info!(index, ?added, ?revoked, "the list of clients has changed");
                Ok(index)
            }
            // Another change has reached the log first.
            Ok(_) => Err(superseded()),
            Err(ProposalRefused::NotLeader) => Err(self.consensus().not_leader().into()),
            Err(busy @ ProposalRefused::Busy) => {
                Err(HttpError::unavailable(ErrorCode::Busy, busy.to_string()).hint("try again"))
            }
            Err(ProposalRefused::Unknown) => {
                let message = "the leader changed, so the list may or may not have changed";
                Err(HttpError::unavailable(ErrorCode::OutcomeUnknown, message))
            }
        }
    }
}

fn require_identity(admin: &AdminState) -> Result<&NodeIdentity, HttpError> {
    admin.identity.as_ref().ok_or_else(|| {
        let message = "this node has no identity, so it admits everybody";
        HttpError::conflict(ErrorCode::AccessRefused, message)
            .hint("set `security.identity` on all nodes first")
    })
}

/// The error for a change that was made for an older version of the list.
fn superseded() -> HttpError {
    HttpError::conflict(ErrorCode::AccessSuperseded, "the list of clients has changed meanwhile")
        .hint("read the list again")
}

struct StoredList {
    /// `list` has all changes up to this log entry.
    index: u64,
    list: AccessList,
}

async fn read_list(group: &RaftGroup) -> Result<StoredList, HttpError> {
    let view = group.state().view();
    let index = view.applied_index();
    let list = group.node.driver.blocking(move || query::access_list(&*view)).await?;
    Ok(StoredList { index, list })
}

/// `operator` is the name of the operator who asks for the change.
fn parse_change(request: &AccessRequest, operator: &str) -> Result<AccessChange, HttpError> {
    let mut change = AccessChange { replaces: request.replaces, ..AccessChange::default() };
    for NewKey { name, public_key, rights } in &request.add {
        check_name(name)?;
        let key = parse_key(name, public_key)?;
        let unknown = || HttpError::invalid(format!("the rights of {name} are unknown"));
        let rights = Rights::from_name(rights).ok_or_else(unknown)?;
        change.add.push(ClientKey {
            name: name.clone(),
            key,
            rights,
            added_by: operator.to_owned(),
        });
    }
    for NamedKey { name, public_key } in &request.revoke {
        check_name(name)?;
        let key = parse_key(name, public_key)?;
        change.revoke.push(RevokedKey { name: name.clone(), key });
    }
    if change.add.is_empty() && change.revoke.is_empty() {
        return Err(HttpError::invalid("name at least one key to add or to revoke"));
    }
    Ok(change)
}

fn check_name(name: &str) -> Result<(), HttpError> {
    if !is_name(name) {
        return Err(HttpError::invalid(format!("{name:.40?} is not a valid name: {NAME_RULE}")));
    }
    Ok(())
}

/// `name` is only for the error message.
fn parse_key(name: &str, public_key: &str) -> Result<[u8; 32], HttpError> {
    match public_key.parse::<PublicKey>() {
        Ok(key) => Ok(*key.as_bytes()),
        Err(error) => Err(HttpError::invalid(format!("the key of {name}: {error}"))),
    }
}

fn access_info(identity: &NodeIdentity, group: &RaftGroup, stored: &StoredList) -> AccessInfo {
    let list = &stored.list;
    let revoked = list.revoked.iter().map(|RevokedKey { name, key }| NamedKey {
        name: name.clone(),
        public_key: PublicKey::from_bytes(*key).to_string(),
    });
    let members = group.consensus().members().into_iter();
    AccessInfo {
        index: stored.index,
        version: list.version,
        keys: describe(&admitted(&identity.files().clients, list)),
        revoked: revoked.collect(),
        file_only: identity.is_file_only,
        cluster_id: hex::encode(group.log().identity().cluster),
        nodes: members.map(|(id, member)| AdminAddress { id, admin: member.admin }).collect(),
    }
}
