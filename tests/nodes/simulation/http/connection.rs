//! The HTTP client of the simulation. It sends each request on a new connection over the simulated network, with
//! HTTP/1.0, whose responses end with the connection.

use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::timeout;

use crate::memory::Network;
use crate::memory::connection::{Packet, PipeReceiver, PipeSender};
use crate::simulation::trace::Party;

const BUFFER_BYTES: usize = 16 << 10;
const CONNECT_TIME: Duration = Duration::from_secs(1);

/// A POST request.
#[derive(Debug, Default)]
pub struct Request {
    pub path: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

/// Reason why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// No connection was made, so the request had no effect.
    NotSent,
    /// The connection broke, or the client timed out. The request may have had an effect.
    Lost,
}

/// The head of a response, and the connection with its body.
pub struct Response {
    pub status: u16,
    head: String,
    /// Text that has arrived, and was not taken yet.
    unread: String,
    from_node: PipeReceiver,
    /// Dropping this closes the connection.
    _to_node: PipeSender,
}

impl Request {
    /// Sends the request to a node, and waits for the head of the response.
    pub async fn send(
        &self,
        network: &Network,
        client: Party,
        node: u64,
        time_max: Duration,
    ) -> Result<Response, Failure> {
        // An empty message stands for the handshake of TCP. The node must still run when it arrives.
        let reached = timeout(CONNECT_TIME, network.deliver(client, Party::Node(node), 0)).await;
        let target = reached.ok().and_then(|()| network.node(node)).ok_or(Failure::NotSent)?;
        // A node that has lost its disk, and waits for a new id, has no HTTP API here.
        let http = target.http.ok_or(Failure::NotSent)?;

        // The node's HTTP server needs a byte stream, but the network carries packets. `copy` converts between them.
        let connection = network.connect(client, Party::Node(node));
        let (socket, served) = tokio::io::duplex(BUFFER_BYTES);
        target.driver.task(http.serve(Box::new(served)));
        target.driver.task(copy(socket, connection.far));
        let (mut to_node, from_node) = connection.near;
        to_node.send(Packet::Frame(self.encode().into()));

        // Start with an empty response, and let it read its own head.
        let mut response = Response {
            status: 0,
            head: String::new(),
            unread: String::new(),
            from_node,
            _to_node: to_node,
        };
        let head = timeout(time_max, response.read_until("\r\n\r\n")).await;
        response.head = head.ok().flatten().ok_or(Failure::Lost)?;
        response.status = response.head.split(' ').nth(1).unwrap().parse().unwrap();
        Ok(response)
    }

    fn encode(&self) -> Vec<u8> {
        let Self { path, headers, body } = self;
        let mut head = format!("POST {path} HTTP/1.0\r\nhost: localhost\r\n");
        for (name, value) in headers {
            head += &format!("{name}: {value}\r\n");
        }
        head += &format!("content-length: {}\r\n\r\n", body.len());
        [head.as_bytes(), body].concat()
    }
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Returns the text before the next `end`, or `None` if the connection ends first.
    pub async fn read_until(&mut self, end: &str) -> Option<String> {
        loop {
            if let Some((text, rest)) = self.unread.split_once(end) {
                let text = text.to_owned();
                self.unread = rest.to_owned();
                return Some(text);
            }
            self.receive().await?;
        }
    }

    /// Reads the whole body.
    pub async fn json(&mut self) -> Result<Value, Failure> {
        let length: usize = self.header("content-length").unwrap().parse().unwrap();
        while self.unread.len() < length {
            self.receive().await.ok_or(Failure::Lost)?;
        }
        Ok(serde_json::from_str(&self.unread).expect("the body is JSON"))
    }

    /// Appends the next packet to `unread`. Returns `None` if the connection has ended.
    async fn receive(&mut self) -> Option<()> {
        let Packet::Frame(bytes) = self.from_node.receive().await? else { return None };
        self.unread += std::str::from_utf8(&bytes).expect("the responses are ASCII");
        Some(())
    }
}

/// Copies bytes between the server and the network, until one of them closes the connection.
async fn copy(socket: DuplexStream, (mut to_client, mut from_client): (PipeSender, PipeReceiver)) {
    let (mut reader, mut writer) = tokio::io::split(socket);
    let receive = async {
        while let Some(Packet::Frame(bytes)) = from_client.receive().await
            && writer.write_all(&bytes).await.is_ok()
        {}
    };
    let send = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            to_client.send(Packet::Frame(Bytes::copy_from_slice(&buffer[..length])));
        }
        to_client.send(Packet::End);
    };
    tokio::select! {
        biased;
        () = send => {}
        () = receive => {}
    }
}
