//! The benchmark's client for NATS JetStream, through the crate `async-nats`.
//!
//! A key is a subject of one stream, and its value is the last message of that subject. NATS has no sessions, so
//! creating one only connects.

use anyhow::Result;
use async_nats::jetstream::stream::{Config, Stream};
use async_nats::jetstream::{self, Context};

use crate::loops::Caller;
use crate::requests::{Request, VALUE};

const STREAM: &str = "bench";

#[derive(Clone)]
pub(crate) struct Nats {
    context: Context,
    stream: Stream<()>,
}

impl Caller for Nats {
    async fn connect(address: &str) -> Result<Self> {
        let context = jetstream::new(async_nats::connect(address).await?);
        Ok(Self { stream: context.get_stream_no_info(STREAM).await?, context })
    }

    fn share(&self) -> Option<Self> {
        Some(self.clone())
    }

    /// Creates the stream.
    async fn prepare(address: &str, _keys: u64) -> Result<()> {
        let config = Config {
            name: STREAM.to_owned(),
            subjects: vec![subject("*")],
            num_replicas: 3,
            max_messages_per_subject: 1,
            ..Config::default()
        };
        Self::connect(address).await?.context.create_stream(config).await?;
        Ok(())
    }

    async fn call(&mut self, request: Request) -> Result<()> {
        match request {
            Request::Set(key) => {
                // The first `await` sends the message, and the second one waits until the stream has stored it.
                let acknowledgement = self.context.publish(subject(&key), VALUE.into()).await?;
                acknowledgement.await?;
            }
            Request::Get(key) => {
                self.stream.get_last_raw_message_by_subject(&subject(&key)).await?;
            }
        }
        Ok(())
    }
}

fn subject(key: &str) -> String {
    format!("{STREAM}.{key}")
}
