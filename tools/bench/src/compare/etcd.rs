//! etcd. It speaks gRPC, of which this file has just enough. A session is a lease.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf, BufMut, BytesMut};

use super::servers::{Addresses, System, ask};
use crate::closed_loop::{Connection, Request, VALUE};
use crate::wire::Wire;

mod bank;
mod protobuf;

use protobuf::Message;

/// Methods.
const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
/// A message begins with a byte for its compression, and its length.
const PREFIX_BYTES: usize = 5;

/// Types of HTTP/2 frames (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
/// Flags of frames.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
/// The server may send this much without an acknowledgement, which is more than it ever sends here.
const WINDOW_BYTES: u32 = (1 << 31) - 1;

pub(crate) struct Etcd {
    wire: Wire,
    next_stream: u32,
    /// By stream: the number of the request, and its response so far. A failed request
    /// gets a status without a response.
    requests: HashMap<u32, (u64, BytesMut)>,
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
    payload: BytesMut,
}

impl Etcd {
    async fn grant_lease(&mut self) -> Result<()> {
        // Field 1 is the time to live in seconds.
        self.ask(LEASE_GRANT, &Message::default().number(1, 90)).await.map(drop)
    }

    /// Calls a method while no other request is in flight, and returns its response.
    async fn ask(&mut self, method: &str, message: &Message) -> Result<BytesMut> {
        self.call(0, method, message);
        Ok(self.next().await?.1)
    }

    /// Returns the number of the next successful request, and its response.
    async fn next(&mut self) -> Result<(u64, BytesMut)> {
        loop {
            let Frame { kind, flags, stream, payload } = self.wire.read(take_frame).await?;
            match kind {
                DATA => {
                    let request = self.requests.get_mut(&stream);
                    request.context("a response without a request")?.1.unsplit(payload);
                }
                HEADERS if flags & END_STREAM != 0 => {
                    let request = self.requests.remove(&stream);
                    let (number, mut response) = request.context("a status without a request")?;
                    ensure!(response.len() >= PREFIX_BYTES, "a request failed");
                    response.advance(PREFIX_BYTES);
                    return Ok((number, response));
                }
                SETTINGS if flags & ACK == 0 => self.put(SETTINGS, ACK, 0, &[]),
                PING if flags & ACK == 0 => self.put(PING, ACK, 0, &payload),
                RESET | GO_AWAY => bail!("the server has ended a stream or the connection"),
                _ => {}
            }
        }
    }

    fn call(&mut self, number: u64, method: &str, message: &Message) {
        let message = message.as_ref();
        let stream = self.next_stream;
        self.next_stream += 2;
        self.requests.insert(stream, (number, BytesMut::new()));
        // Indexes of the static table: `:method: POST`, `:scheme: http`, `:path`, `:authority`.
        let mut headers = vec![0x83, 0x86, 0x04];
        put_text(&mut headers, method);
        headers.push(0x01);
        put_text(&mut headers, "etcd");
        for (name, value) in [("content-type", "application/grpc"), ("te", "trailers")] {
            headers.push(0);
            put_text(&mut headers, name);
            put_text(&mut headers, value);
        }
        self.put(HEADERS, END_HEADERS, stream, &headers);
        // No compression.
        let mut data = vec![0_u8];
        data.put_u32(message.len() as u32);
        data.put_slice(message);
        self.put(DATA, END_STREAM, stream, &data);
    }

    fn put(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let out = &mut self.wire.outgoing;
        out.put_uint(payload.len() as u64, 3);
        out.put_slice(&[kind, flags]);
        out.put_u32(stream);
        out.put_slice(payload);
    }
}

impl Connection for Etcd {
    async fn open(address: &str) -> Result<Self> {
        let wire = Wire::connect(address).await?;
        let mut etcd = Self { wire, next_stream: 1, requests: HashMap::new() };
        etcd.wire.outgoing.extend_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        // Setting 4 is the window of each stream.
        let mut window = vec![0_u8, 4];
        window.put_u32(WINDOW_BYTES);
        etcd.put(SETTINGS, 0, 0, &window);
        etcd.put(WINDOW_UPDATE, 0, 0, &(WINDOW_BYTES - 65_535).to_be_bytes());
        etcd.grant_lease().await?;
        Ok(etcd)
    }

    async fn create_session(&mut self, _address: &str) -> Result<()> {
        self.grant_lease().await
    }

    fn send(&mut self, number: u64, request: Request) -> Result<()> {
        match request {
            Request::Set(key) => self.call(number, PUT, &put(&key, VALUE)),
            Request::Get(key) => self.call(number, RANGE, &range(&key)),
        }
        Ok(())
    }

    async fn response(&mut self) -> Result<u64> {
        Ok(self.next().await?.0)
    }
}

impl System for Etcd {
    const INSTALL: &str = "apt install etcd-server";

    fn command(n: usize, servers: &[Addresses], folder: &Path) -> Result<Command> {
        let url = |address: &str| format!("http://{address}");
        let names = servers.iter().enumerate();
        let cluster: Vec<String> =
            names.map(|(n, server)| format!("server-{n}={}", url(&server.advertised))).collect();
        let (client, peer) = (url(&servers[n].client), url(&servers[n].peer));
        let mut command = Command::new("etcd");
        command
            .args(["--name", &format!("server-{n}"), "--data-dir"])
            .arg(folder.join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer])
            .args(["--initial-advertise-peer-urls", &url(&servers[n].advertised)])
            .args(["--initial-cluster", &cluster.join(",")]);
        Ok(command)
    }

    async fn is_leader(_n: usize, server: &Addresses) -> Result<bool> {
        let metrics = ask(&server.client, "GET /metrics HTTP/1.0\r\n\r\n").await?;
        Ok(metrics.contains("\netcd_server_is_leader 1"))
    }

    async fn prepare(servers: &[Addresses], _service: &str, _keys: u64) -> Result<()> {
        Self::open(&servers[0].client).await.map(drop)
    }
}

fn put(key: &str, value: &str) -> Message {
    Message::default().bytes(1, key).bytes(2, value)
}

fn range(key: &str) -> Message {
    Message::default().bytes(1, key)
}

fn take_frame(bytes: &mut BytesMut) -> Result<Option<Frame>> {
    let mut header = &bytes[..];
    let Ok(length) = header.try_get_uint(3) else { return Ok(None) };
    let length = length as usize;
    if header.len() < 6 + length {
        return Ok(None);
    }
    let (kind, flags, stream) = (header.get_u8(), header.get_u8(), header.get_u32());
    bytes.advance(9);
    Ok(Some(Frame { kind, flags, stream, payload: bytes.split_to(length) }))
}

/// Appends a short text of a header.
fn put_text(out: &mut Vec<u8>, text: &str) {
    out.push(text.len() as u8);
    out.extend_from_slice(text.as_bytes());
}
