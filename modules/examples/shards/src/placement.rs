//! Decides which agent holds which shard. Both versions of the module share this file.

use quorate_guest::prelude::*;

use crate::{Order, Scheduler};

/// The number of shards. They count from 0.
pub const SHARDS: u32 = 6;

/// The name of each agent.
pub(crate) const AGENTS: Map<SessionId, String> = Map::new("agents");
/// The newest grant of each shard. A grant counts only while its agent is in `AGENTS`.
pub(crate) const GRANTS: Map<u32, Grant> = Map::new("grants");
pub(crate) const FENCES: Sequence = Sequence::new("fences");

/// An agent's right to serve a shard.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Grant {
    agent: SessionId,
    fence: u64,
    /// The agent was told to stop, but may still serve the shard.
    is_revoked: bool,
}

/// Deals the shards out like cards. A shard in the wrong hands is revoked now, and assigned after its release.
pub(crate) fn rebalance(cx: &mut Context<Scheduler>) -> Result<()> {
    let agents: Vec<SessionId> = AGENTS.iter(cx).map(|row| Ok(row?.0)).collect::<Result<_>>()?;
    for (shard, &agent) in (0..SHARDS).zip(agents.iter().cycle()) {
        match GRANTS.get(cx, &shard)?.filter(|grant| agents.contains(&grant.agent)) {
            None => assign(cx, shard, agent)?,
            Some(grant) if grant.agent != agent && !grant.is_revoked => revoke(cx, shard, grant)?,
            Some(_) => {}
        }
    }
    Ok(())
}

fn assign(cx: &mut Context<Scheduler>, shard: u32, agent: SessionId) -> Result<()> {
    let fence = FENCES.next(cx)?;
    cx.send(agent, &Order::Assign { shard, fence })?;
    GRANTS.insert(cx, &shard, &Grant { agent, fence, is_revoked: false })
}

fn revoke(cx: &mut Context<Scheduler>, shard: u32, grant: Grant) -> Result<()> {
    cx.send(grant.agent, &Order::Revoke { shard, fence: grant.fence })?;
    GRANTS.insert(cx, &shard, &Grant { is_revoked: true, ..grant })
}

/// Ends the caller's grant. An order can arrive twice, so the fencing number says which grant is meant.
pub(crate) fn release(cx: &mut Context<Scheduler>, shard: u32, fence: u64) -> Result<()> {
    let agent = cx.require_session()?;
    if GRANTS.get(cx, &shard)?.is_some_and(|grant| grant.agent == agent && grant.fence == fence) {
        GRANTS.remove(cx, &shard)?;
    }
    rebalance(cx)
}

pub(crate) fn holder(cx: &ReadContext, shard: u32) -> Result<Option<String>> {
    let Some(grant) = GRANTS.get(cx, &shard)? else { return Ok(None) };
    AGENTS.get(cx, &grant.agent)
}
