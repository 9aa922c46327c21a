//! A scheduler that gives each shard to one *agent*, a program with a session.
//!
//! A shard moves only after its agent has released it, or after the agent's session has ended.

mod placement;

use quorate_guest::prelude::*;

pub use placement::SHARDS;
use placement::{AGENTS, FENCES, GRANTS};

/// A request to an agent.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Order {
    /// Serve the shard. The fencing number is larger than that of each earlier assignment.
    Assign { shard: u32, fence: u64 },
    /// Stop serving the shard, and then call `release`.
    Revoke { shard: u32, fence: u64 },
}

#[derive(Debug)]
pub struct Scheduler;

#[module(name = "shards", collections(AGENTS, GRANTS, FENCES), request = Order)]
impl Scheduler {
    /// Makes the caller an agent, until its session ends.
    #[command]
    fn enlist(cx: &mut Context<Self>, name: String) -> Result<()> {
        let agent = cx.require_session()?;
        AGENTS.insert(cx, &agent, &name)?;
        placement::rebalance(cx)
    }

    /// Confirms that the caller has stopped serving a shard.
    #[command]
    fn release(cx: &mut Context<Self>, shard: u32, fence: u64) -> Result<()> {
        placement::release(cx, shard, fence)
    }

    /// Returns the name of the agent that holds a shard.
    #[query]
    fn holder(cx: &ReadContext, shard: u32) -> Result<Option<String>> {
        placement::holder(cx, shard)
    }

    #[session_expired]
    fn dismiss(cx: &mut Context<Self>, session: SessionId) -> Result<()> {
        AGENTS.remove(cx, &session)?;
        placement::rebalance(cx)
    }
}
