//! An agent that serves the shards that the scheduler gives it.
//!
//! Two promises of the client keep a shard from being served twice. The session's deadline passes before the scheduler
//! gives the shards of a silent agent away. And orders keep their sequence, so no `Assign` comes after its `Revoke`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, anyhow};
use quorate_client::Client;
use quorate_module_shards::{Order, Scheduler, SchedulerCalls};

/// Serves shards for as long as the session is certain to live, and then closes the session.
///
/// `open(shard, fence)` begins to serve a shard. Dropping its result must stop that at once.
///
/// # Errors
/// The deadline has passed, a call has failed, or an order is unreadable. Go on with a new client.
pub async fn serve<Shard>(
    client: Client,
    name: &str,
    open: impl FnMut(u32, u64) -> Result<Shard>,
) -> Result<()> {
    let result = tokio::select! {
        biased;
        () = client.session_deadline().passed() => Err(anyhow!("the session may have ended")),
        result = follow_orders(&client, name, open) => result,
    };
    // All shards were dropped with `follow_orders`, so others may have them now. If this fails, the session expires.
    let _ = client.close().await;
    result
}

async fn follow_orders<Shard>(
    client: &Client,
    name: &str,
    mut open: impl FnMut(u32, u64) -> Result<Shard>,
) -> Result<()> {
    let mut shards = BTreeMap::new();
    // The typed stream skips the kinds of orders that a newer scheduler has added.
    let mut orders = client.requests().context("the requests are taken")?.typed::<Scheduler>();
    client.enlist(name).await?;
    while let Some(order) = orders.next().await {
        let order = order?;
        match order.payload {
            Order::Assign { shard, fence } => {
                // An order without an acknowledgement comes again, and later orders wait for it.
                let Ok(opened) = open(shard, fence) else { continue };
                shards.insert(shard, opened);
            }
            Order::Revoke { shard, fence } => {
                shards.remove(&shard);
                client.release(shard, fence).await?;
            }
        }
        order.ack();
    }
    Ok(())
}
