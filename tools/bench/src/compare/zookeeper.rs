//! ZooKeeper.

use std::env;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::{Buf, BufMut, BytesMut};

use super::servers::{Addresses, System, ask};
use crate::closed_loop::{Connection, Request, VALUE, key};
use crate::wire::Wire;

mod bank;

/// Types of requests.
const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
/// Request number of all [`SYNC`] requests.
const SYNC_NUMBER: i32 = i32::MAX;
const NODE_EXISTS: i32 = -110;
/// End of a [`GET_DATA`] request.
const NO_WATCH: &[u8] = &[0];

pub(crate) struct ZooKeeper(Wire);

impl ZooKeeper {
    fn put(&mut self, number: i32, kind: i32, name: &str, rest: &[u8]) {
        let mut body = Vec::new();
        put_path(&mut body, name);
        body.put_slice(rest);
        self.put_request(number, kind, &body);
    }

    fn put_request(&mut self, number: i32, kind: i32, body: &[u8]) {
        let out = &mut self.0.outgoing;
        out.put_u32(8 + body.len() as u32);
        out.put_i32(number);
        out.put_i32(kind);
        out.put_slice(body);
    }

    fn create(&mut self, name: &str, data: &str) {
        let mut rest = Vec::new();
        put_bytes(&mut rest, data.as_bytes());
        // All rights for everyone. The last field is for persistent nodes.
        rest.put_i32(1);
        rest.put_i32(31);
        put_bytes(&mut rest, b"world");
        put_bytes(&mut rest, b"anyone");
        rest.put_i32(0);
        self.put(0, CREATE, name, &rest);
    }

    /// Returns the number of the next response, its error code, and its body.
    async fn next(&mut self) -> Result<(i32, i32, BytesMut)> {
        let mut packet = self.0.read(take_packet).await?;
        let number = packet.try_get_i32()?;
        let _transaction = packet.try_get_i64()?;
        Ok((number, packet.try_get_i32()?, packet))
    }

    async fn next_success(&mut self) -> Result<(i32, BytesMut)> {
        let (number, error, body) = self.next().await?;
        ensure!(error == 0, "a request failed with the code {error}");
        Ok((number, body))
    }
}

impl Connection for ZooKeeper {
    async fn open(address: &str) -> Result<Self> {
        let mut wire = Wire::connect(address).await?;
        let mut packet = Vec::new();
        // Version, last transaction, timeout in milliseconds, session.
        packet.put_i32(0);
        packet.put_i64(0);
        packet.put_i32(90_000);
        packet.put_i64(0);
        put_bytes(&mut packet, &[0; 16]);
        put_bytes(&mut wire.outgoing, &packet);
        let mut response = wire.read(take_packet).await?;
        response.advance(8);
        ensure!(response.try_get_i64()? != 0, "the server created no session");
        Ok(Self(wire))
    }

    fn send(&mut self, number: u64, request: Request) -> Result<()> {
        let number = i32::try_from(number)?;
        match request {
            Request::Set(key) => {
                let mut rest = Vec::new();
                put_bytes(&mut rest, VALUE.as_bytes());
                // Any version.
                rest.put_i32(-1);
                self.put(number, SET_DATA, &key, &rest);
            }
            Request::Get(key) => {
                // Without this, a read can return old data.
                self.put(SYNC_NUMBER, SYNC, &key, &[]);
                self.put(number, GET_DATA, &key, NO_WATCH);
            }
        }
        Ok(())
    }

    async fn response(&mut self) -> Result<u64> {
        loop {
            let (number, _) = self.next_success().await?;
            if number != SYNC_NUMBER {
                return Ok(u64::try_from(number)?);
            }
        }
    }
}

impl System for ZooKeeper {
    const INSTALL: &str = "apt install zookeeper, or set CLASSPATH to its jars";
    const JIT_TIME: Duration = Duration::from_secs(6);

    fn command(n: usize, servers: &[Addresses], folder: &Path) -> Result<Command> {
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        let mut config = format!(
            "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\ntickTime=2000\ninitLimit=10\n\
             syncLimit=5\nmaxClientCnxns=0\nadmin.enableServer=false\n",
            folder.display(),
            port(&servers[n].client),
        );
        for (id, server) in servers.iter().enumerate() {
            // A server listens at the address that it finds for itself.
            let address = if id == n { &server.peer } else { &server.advertised };
            writeln!(config, "server.{id}={address}:{}", port(&server.other))?;
        }
        fs::write(folder.join("zoo.cfg"), config)?;
        fs::write(folder.join("myid"), n.to_string())?;
        let jars = env::var_os("CLASSPATH");
        let mut command = Command::new("java");
        command
            .env("CLASSPATH", jars.unwrap_or_else(|| "/usr/share/java/zookeeper.jar".into()))
            // The limit of Debian's start script.
            .args(["-Xmx1000m", "org.apache.zookeeper.server.quorum.QuorumPeerMain"])
            .arg(folder.join("zoo.cfg"));
        Ok(command)
    }

    async fn is_leader(_n: usize, server: &Addresses) -> Result<bool> {
        Ok(ask(&server.client, "srvr").await?.contains("Mode: leader"))
    }

    /// Creates all keys.
    async fn prepare(servers: &[Addresses], _service: &str, keys: u64) -> Result<()> {
        let mut connection = Self::open(&servers[0].client).await?;
        (0..keys).for_each(|number| connection.create(&key(number), ""));
        for _ in 0..keys {
            let (_, error, _) = connection.next().await?;
            ensure!([0, NODE_EXISTS].contains(&error), "cannot create a node: {error}");
        }
        Ok(())
    }
}

fn put_path(out: &mut Vec<u8>, name: &str) {
    put_bytes(out, format!("/{name}").as_bytes());
}

/// Appends bytes with their length. A packet has the same format.
fn put_bytes(out: &mut impl BufMut, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn take_packet(bytes: &mut BytesMut) -> Result<Option<BytesMut>> {
    let Some(length) = bytes.first_chunk() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if bytes.len() < 4 + length {
        return Ok(None);
    }
    bytes.advance(4);
    Ok(Some(bytes.split_to(length)))
}
