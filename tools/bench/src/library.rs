//! A Quorate session through the client library, as an application has it.

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_client::Client;
use quorate_tests::kv;

use crate::closed_loop::{Connection, Request, VALUE};

pub(crate) struct LibrarySession {
    pub(crate) client: Client,
    responses: FuturesUnordered<BoxFuture<'static, Result<u64>>>,
}

impl Connection for LibrarySession {
    /// `address` has the endpoints of all nodes, separated by commas.
    async fn open(address: &str) -> Result<Self> {
        let client = Client::builder(address.split(',')).connect().await?;
        Ok(Self { client, responses: FuturesUnordered::new() })
    }

    fn send(&mut self, number: u64, request: Request) -> Result<()> {
        let client = self.client.clone();
        self.responses.push(Box::pin(async move {
            match request {
                Request::Set(key) => drop(client.call_bytes(kv::set(&key, VALUE)).await?),
                Request::Get(key) => drop(client.query_bytes(kv::get(&key)).await?),
            }
            Ok(number)
        }));
        Ok(())
    }

    async fn response(&mut self) -> Result<u64> {
        self.responses.next().await.context("no request is in flight")?
    }
}
