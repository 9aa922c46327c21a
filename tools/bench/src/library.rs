//! Load on Quorate through the Rust client library, as an application uses it.
//!
//! The client fits both load generators: [`Caller`] is for `loops.rs`, and [`Connection`] for `closed_loop.rs`.

use anyhow::{Context, Result};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_client::Client;
use quorate_tests::kv;

use crate::closed_loop::Connection;
use crate::loops::Caller;
use crate::requests::{Request, VALUE};

impl Caller for Client {
    async fn connect(address: &str) -> Result<Self> {
        Ok(Self::builder([format!("tcp://{address}")]).connect().await?)
    }

    fn share(&self) -> Option<Self> {
        Some(self.clone())
    }

    async fn call(&mut self, request: Request) -> Result<()> {
        call(self, request).await
    }
}

async fn call(client: &Client, request: Request) -> Result<()> {
    match request {
        Request::Set(key) => drop(client.call_bytes(kv::set(&key, VALUE)).await?),
        Request::Get(key) => drop(client.query_bytes(kv::get(&key)).await?),
    }
    Ok(())
}

/// A session with several requests in flight.
pub(crate) struct LibrarySession {
    client: Client,
    /// The requests in flight. Each one resolves to its number.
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
        self.responses.push(Box::pin(async move { call(&client, request).await.map(|()| number) }));
        Ok(())
    }

    async fn response(&mut self) -> Result<u64> {
        self.responses.next().await.context("no request is in flight")?
    }
}
