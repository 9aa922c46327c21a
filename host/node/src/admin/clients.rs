//! `/v1/access`: shows and changes the replicated list of clients.

use std::collections::BTreeSet;

use axum::{Extension, Json};
use quorate_admin_api::{AccessInfo, AccessRequest, AdminAddress, ErrorCode, NamedKey, NewKey};
use quorate_core::access::{AccessChange, AccessList, ClientKey, RevokedKey, Rights};
use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::result::OperationResult;
use quorate_gateway::{ProposalRefused, Proposed};
use quorate_zmtp::curve::PublicKey;

use super::access::Operator;
use super::error::{HttpError, Reply};
use super::request::{Freshness, JsonBody, Params};
use super::state::{Admin, AdminState};
use crate::access::{ProposedChange, admitted, describe};
use crate::identity::{NodeIdentity, is_name};
use crate::raft_group::RaftGroup;
use crate::tasks::level_upgrade::older_members;

pub(super) async fn show(admin: Admin, Params(params): Params<Freshness>) -> Reply<AccessInfo> {
    let identity = identity(&admin)?;
    let group = admin.current_group(params.stale).await?;
    let (index, list) = read(group).await?;
    Ok(Json(info(identity, group, index, &list)))
}

pub(super) async fn change(
    admin: Admin,
    Extension(operator): Extension<Operator>,
    JsonBody(request): JsonBody<AccessRequest>,
) -> Reply<AccessInfo> {
    let (identity, group) = (identity(&admin)?, admin.group()?);
    let files = identity.files();
    let own = operator.certificate();
    let mut change = parse(&request, &own.name)?;
    change.cluster_key =
        files.cluster_keys.first().map_or([0; 32], |key| *key.public_key().as_bytes());
    if group.apply_status().consistency_checks().forbids_serving()
        || group.consensus().read_index().await.is_err()
    {
        return Err(group.consensus().not_leader().into());
    }
    let (_, before) = read(group).await?;
    let mut revoked: BTreeSet<_> = before.revoked.iter().map(|it| it.key).collect();
    let after = before.clone().after(&change).ok_or_else(superseded)?;
    if let Some(again) = change.revoke.iter().find(|it| !revoked.insert(it.key)) {
        return Err(HttpError::invalid(format!("the key of {} is revoked already", again.name)));
    }
    // With `file-only`, the operator is here to repair a list that locks everybody out.
    let keeps = (!identity.is_file_only).then_some(own);
    let proposed = ProposedChange { change: &change, reuses_name: request.reuse_name, keeps };
    proposed.check(&files.clients, &before, &after).map_err(|refusal| {
        HttpError::conflict(ErrorCode::AccessRefused, &refusal).hint(refusal.hint())
    })?;
    let index = group.change_access(change).await?;
    Ok(Json(info(identity, group, index, &after)))
}

impl RaftGroup {
    /// Proposes a change of the list of clients, without checking it. Returns the index of its entry. Not
    /// cancel-safe: the list may change all the same.
    pub async fn change_access(&self, change: AccessChange) -> Result<u64, HttpError> {
        let added: Vec<_> = change.add.iter().map(|it| it.name.clone()).collect();
        let revoked: Vec<_> = change.revoke.iter().map(|it| it.name.clone()).collect();
        let operation = Operation::ChangeAccess(change);
        if query::levels(&*self.state().view())?.core < operation.level() {
            return Err(self.level_missing(operation.level()).await);
        }
        // The gateway gives the entry its time, by which a restore finds it, and must know of revocations.
        match self.gateway().propose(operation).await {
            Ok(Proposed { index, result: OperationResult::Done }) => {
                tracing::info!(index, ?added, ?revoked, "the list of clients has changed");
                Ok(index)
            }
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

    async fn level_missing(&self, needed: u32) -> HttpError {
        let reasons = older_members(&self.node, &self.members().announced, needed).await;
        if reasons.is_empty() {
            let message = "the cluster has not raised its level after the upgrade yet";
            return HttpError::unavailable(ErrorCode::Busy, message).hint("try again");
        }
        let message = format!("all nodes must support the list of clients: {}", reasons.join("; "));
        HttpError::conflict(ErrorCode::NodeTooOld, message)
            .hint("upgrade and start all nodes; until then, use `quorate identity`")
    }
}

fn identity(admin: &AdminState) -> Result<&NodeIdentity, HttpError> {
    admin.identity.as_ref().ok_or_else(|| {
        let message = "this node has no identity, so it admits everybody";
        HttpError::conflict(ErrorCode::AccessRefused, message)
            .hint("set `security.identity` on all nodes first")
    })
}

fn superseded() -> HttpError {
    HttpError::conflict(ErrorCode::AccessSuperseded, "the list of clients has another version")
        .hint("read the list again")
}

/// Returns the list, and an index up to which it has all changes.
async fn read(group: &RaftGroup) -> Result<(u64, AccessList), HttpError> {
    let view = group.state().view();
    let index = view.applied_index();
    Ok((index, group.node.driver.blocking(move || query::access_list(&*view)).await?))
}

fn parse(request: &AccessRequest, operator: &str) -> Result<AccessChange, HttpError> {
    let named = |name: &str, key: &str| {
        if !is_name(name) {
            let rule = "up to 32 of a-z, 0-9 and hyphen, and a letter first";
            return Err(HttpError::invalid(format!("{name:.40?} is no name: {rule}")));
        }
        let key = key.parse::<PublicKey>();
        let key = key.map_err(|error| HttpError::invalid(format!("the key of {name}: {error}")))?;
        Ok((name.to_owned(), *key.as_bytes()))
    };
    let mut change = AccessChange { replaces: request.replaces, ..AccessChange::default() };
    for NewKey { name, public_key, rights } in &request.add {
        let (name, key) = named(name, public_key)?;
        let unknown = || HttpError::invalid(format!("the rights of {name} are unknown"));
        let rights = Rights::from_name(rights).ok_or_else(unknown)?;
        change.add.push(ClientKey { name, key, rights, added_by: operator.to_owned() });
    }
    for NamedKey { name, public_key } in &request.revoke {
        let (name, key) = named(name, public_key)?;
        change.revoke.push(RevokedKey { name, key });
    }
    if change.add.is_empty() && change.revoke.is_empty() {
        return Err(HttpError::invalid("name at least one key to add or to revoke"));
    }
    Ok(change)
}

fn info(identity: &NodeIdentity, group: &RaftGroup, index: u64, list: &AccessList) -> AccessInfo {
    let revoked = list.revoked.iter().map(|RevokedKey { name, key }| NamedKey {
        name: name.clone(),
        public_key: PublicKey::from_bytes(*key).to_string(),
    });
    let members = group.consensus().members().into_iter();
    AccessInfo {
        index,
        version: list.version,
        keys: describe(&admitted(&identity.files().clients, list)),
        revoked: revoked.collect(),
        file_only: identity.is_file_only,
        cluster_id: hex::encode(group.log().identity().cluster),
        nodes: members.map(|(id, member)| AdminAddress { id, admin: member.admin }).collect(),
    }
}
