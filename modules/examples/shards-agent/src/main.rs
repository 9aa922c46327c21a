//! Runs an agent that only prints which shards it serves.

use std::env;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_client::{Client, ConnectError};
use quorate_shards_agent::serve;

struct Shard(u32);

impl Shard {
    /// A real shard would send `fence` with each write, so that its storage can refuse an outdated agent.
    fn open(shard: u32, fence: u64) -> Result<Self> {
        println!("serves shard {shard} with fencing number {fence}");
        Ok(Self(shard))
    }
}

impl Drop for Shard {
    fn drop(&mut self) {
        println!("leaves shard {}", self.0);
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let name = env::args().nth(1).context("usage: shards-agent NAME")?;
    let endpoints = env::var("QUORATE_ENDPOINTS");
    let endpoints = endpoints.as_deref().unwrap_or("tcp://127.0.0.1:7400");
    loop {
        let builder = Client::builder(endpoints.split(','));
        let result = match builder.session_timeout(Duration::from_secs(10)).connect().await {
            Err(error @ ConnectError::TimedOut { .. }) => Err(error.into()),
            client => serve(client?, &name, Shard::open).await,
        };
        if let Err(error) = result {
            eprintln!("{error}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
