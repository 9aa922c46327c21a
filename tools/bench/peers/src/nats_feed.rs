//! A feed in NATS JetStream: a stream in files with three replicas, and an ordered consumer, which acknowledges nothing.

use anyhow::{Context as _, Result};
use async_nats::jetstream::consumer::pull::{Ordered, OrderedConfig};
use async_nats::jetstream::stream::Config;
use async_nats::jetstream::{self, Context};
use futures::StreamExt as _;

use crate::feeds::{Consumer, EVENT_BYTES, Producer};

/// The name of the stream, and its only subject.
const FEED: &str = "feed";
/// Messages that wait for their acknowledgement at the same time.
const IN_FLIGHT: u64 = 500;

pub(crate) struct NatsProducer {
    /// The address of the stream's leader.
    address: String,
    context: Context,
    last_number: u64,
}

impl NatsProducer {
    /// Creates the stream. `addresses` has those of `server-0`, `server-1` and `server-2`, with commas between.
    pub(crate) async fn create(addresses: &str) -> Result<Self> {
        let addresses: Vec<&str> = addresses.split(',').collect();
        let subjects = vec![FEED.to_owned()];
        let config =
            Config { name: FEED.to_owned(), subjects, num_replicas: 3, ..Config::default() };
        let stream = connect(addresses[0]).await?.create_stream(config).await?;
        let cluster = stream.cached_info().cluster.as_ref();
        let leader = cluster.and_then(|cluster| cluster.leader.as_deref()).context("no leader")?;
        let address = addresses[leader.trim_start_matches("server-").parse::<usize>()?].to_owned();
        Ok(Self { context: connect(&address).await?, address, last_number: 0 })
    }
}

async fn connect(address: &str) -> Result<Context> {
    Ok(jetstream::new(async_nats::connect(address).await?))
}

impl Producer for NatsProducer {
    type Consumer = Ordered;

    async fn append(&mut self, count: u64) -> Result<()> {
        let end = self.last_number + count;
        while self.last_number < end {
            let mut acknowledgements = Vec::new();
            for _ in 0..IN_FLIGHT.min(end - self.last_number) {
                self.last_number += 1;
                let mut event = self.last_number.to_be_bytes().to_vec();
                event.resize(EVENT_BYTES, b'a');
                acknowledgements.push(self.context.publish(FEED, event.into()).await?);
            }
            for acknowledgement in acknowledgements {
                acknowledgement.await?;
            }
        }
        Ok(())
    }

    async fn consumer(&self) -> Result<Ordered> {
        let stream = connect(&self.address).await?.get_stream(FEED).await?;
        Ok(stream.create_consumer(OrderedConfig::default()).await?.messages().await?)
    }
}

impl Consumer for Ordered {
    async fn next_number(&mut self) -> Result<u64> {
        let message = self.next().await.context("the consumer has ended")??;
        Ok(u64::from_be_bytes(*message.payload.first_chunk().context("a short event")?))
    }
}
