//! A TCP connection with buffers, for the benchmark's own minimal clients of HTTP and of the session protocol.

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub(crate) struct Wire {
    stream: TcpStream,
    /// Received bytes that are not parsed yet.
    pub(crate) incoming: BytesMut,
    /// Bytes that [`Wire::exchange`] sends next.
    pub(crate) outgoing: BytesMut,
}

impl Wire {
    pub(crate) async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, incoming: BytesMut::new(), outgoing: BytesMut::new() })
    }

    /// Returns the next message. `parse` removes a message from the received bytes, or returns
    /// `None` if it is not complete. All responses that have arrived are parsed before the next
    /// requests are sent, so that a busy connection needs few system calls.
    pub(crate) async fn read<T>(
        &mut self,
        mut parse: impl FnMut(&mut BytesMut) -> Result<Option<T>>,
    ) -> Result<T> {
        loop {
            if let Some(message) = parse(&mut self.incoming)? {
                return Ok(message);
            }
            self.exchange().await?;
        }
    }

    /// Sends the outgoing bytes, and waits for incoming ones.
    pub(crate) async fn exchange(&mut self) -> Result<()> {
        self.stream.write_all(&self.outgoing).await?;
        self.outgoing.clear();
        let received = self.stream.read_buf(&mut self.incoming).await?;
        ensure!(received > 0, "the server has closed the connection");
        Ok(())
    }
}
