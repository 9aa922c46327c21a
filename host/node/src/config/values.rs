//! Types of configuration values, such as sizes and addresses. Each one reads the text that it
//! displays.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use bytesize::ByteSize;
use humantime_serde::re::humantime;
use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde::{Serialize, Serializer};

/// Most nodes in `cluster.peers`.
pub(super) const PEERS_MAX: usize = 64;

/// The text is not a value of the expected type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{found:?} is not {expected}")]
pub struct ValueError {
    found: String,
    expected: &'static str,
}

impl ValueError {
    pub(super) fn new(found: &str, expected: &'static str) -> Self {
        // Long values would make the error unreadable.
        let found = found.chars().take(80).collect();
        Self { found, expected }
    }
}

/// A number of bytes, written with a unit: `"256MiB"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(u64);

impl Size {
    pub const fn bytes(bytes: u64) -> Self {
        Self(bytes)
    }

    pub const fn kib(count: u64) -> Self {
        Self(count << 10)
    }

    pub const fn mib(count: u64) -> Self {
        Self(count << 20)
    }

    pub const fn gib(count: u64) -> Self {
        Self(count << 30)
    }

    /// Returns the number of bytes.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
        for (shift, unit) in units {
            if self.0 != 0 && self.0.is_multiple_of(1 << shift) {
                return write!(f, "{}{unit}", self.0 >> shift);
            }
        }
        write!(f, "{}B", self.0)
    }
}

impl FromStr for Size {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let expected = "a size with a unit, such as \"64MiB\"";
        let error = || ValueError::new(text, expected);
        if !text.ends_with(|c: char| c.is_ascii_alphabetic()) {
            return Err(error());
        }
        text.parse::<ByteSize>().map(|size| Self(size.as_u64())).map_err(|_| error())
    }
}

/// A range for random timeouts, written `"1s..2s"`. `min` may be greater than `max` until
/// [`super::load`] has checked it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeoutRange {
    pub min: Duration,
    pub max: Duration,
}

impl fmt::Display for TimeoutRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = humantime::format_duration;
        write!(f, "{}..{}", format(self.min), format(self.max))
    }
}

impl FromStr for TimeoutRange {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let error = || ValueError::new(text, "a range of durations, such as \"1s..2s\"");
        let parse = |part: &str| humantime::parse_duration(part.trim()).map_err(|_| error());
        let (min, max) = text.split_once("..").ok_or_else(error)?;
        Ok(Self { min: parse(min)?, max: parse(max)? })
    }
}

/// Reads an address to listen on that has no scheme: `IP:PORT`.
pub(super) fn deserialize_address<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    let expected = "an address to listen on, such as \"127.0.0.1:7402\"";
    text.parse().map_err(|_| de::Error::custom(ValueError::new(&text, expected)))
}

/// An address to listen on: `tcp://IP:PORT`. With port 0, the operating system chooses a free one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BindAddress(pub SocketAddr);

impl fmt::Display for BindAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tcp://{}", self.0)
    }
}

impl FromStr for BindAddress {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let expected = "an address to listen on, such as \"tcp://127.0.0.1:7400\"";
        let address = text.strip_prefix("tcp://").and_then(|address| address.parse().ok());
        address.map(Self).ok_or_else(|| ValueError::new(text, expected))
    }
}

/// An address to connect to: a host name or an IP address, and a port other than 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    host: String,
    port: u16,
}

impl HostPort {
    /// Returns the name or IP address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns true for an IP address, and false for a name.
    pub fn is_numeric(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok()
    }

    /// Returns true for addresses that can only be listened on, such as 0.0.0.0.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string(), port: address.port() }
    }
}

impl FromStr for HostPort {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let expected = "a host and a port, such as \"node-1.example:7402\"";
        parse_host_port(text).ok_or_else(|| ValueError::new(text, expected))
    }
}

pub(super) fn parse_host_port(text: &str) -> Option<HostPort> {
    let (host, port) = text.rsplit_once(':')?;
    // `parse` would accept a plus sign.
    let port = port.bytes().all(|b| b.is_ascii_digit()).then(|| port.parse().ok())??;
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(ip) => ip.parse::<std::net::Ipv6Addr>().ok()?.to_string(),
        None => host.to_owned(),
    };
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-._:".contains(c);
    let named = !host.is_empty() && host.len() <= 253 && host.chars().all(allowed);
    // Only an IPv6 address in brackets may contain a colon.
    let bracketed = text.starts_with('[');
    (named && port != 0 && (bracketed || !host.contains(':'))).then_some(HostPort { host, port })
}

/// An address that clients or other nodes connect to: `tcp://HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint(pub HostPort);

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tcp://{}", self.0)
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self(address.into())
    }
}

impl FromStr for Endpoint {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let expected = "an endpoint, such as \"tcp://127.0.0.1:7400\"";
        let endpoint = text.trim().strip_prefix("tcp://").and_then(parse_host_port);
        endpoint.map(Self).ok_or_else(|| ValueError::new(text, expected))
    }
}

/// A module that is part of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Builtin {
    Kv,
    Counter,
    WorkQueue,
}

/// The source of a cluster's first module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ModuleSource {
    Builtin(Builtin),
    /// A path relative to the working directory.
    File(PathBuf),
}

impl fmt::Display for ModuleSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Builtin(Builtin::Kv) => f.write_str("kv"),
            Self::Builtin(Builtin::Counter) => f.write_str("counter"),
            Self::Builtin(Builtin::WorkQueue) => f.write_str("work-queue"),
            Self::File(path) => path.display().fmt(f),
        }
    }
}

impl FromStr for ModuleSource {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let expected =
            "a module: \"kv\", \"counter\", \"work-queue\", or a file such as \"./mine.wasm\"";
        match text {
            "kv" => Ok(Self::Builtin(Builtin::Kv)),
            "counter" => Ok(Self::Builtin(Builtin::Counter)),
            "work-queue" => Ok(Self::Builtin(Builtin::WorkQueue)),
            _ if text.contains('/') || text.ends_with(".wasm") => Ok(Self::File(text.into())),
            _ => Err(ValueError::new(text, expected)),
        }
    }
}

/// Addresses of nodes, by id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peers(pub BTreeMap<u64, Endpoint>);

impl Serialize for Peers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Keys are strings in TOML.
        serializer.collect_map(self.0.iter().map(|(id, endpoint)| (id.to_string(), endpoint)))
    }
}

impl<'de> Deserialize<'de> for Peers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Table;

        impl<'de> Visitor<'de> for Table {
            type Value = Peers;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(
                    "a table of node ids and endpoints, such as 1 = \"tcp://10.0.0.1:7401\"",
                )
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Peers, A::Error> {
                let mut peers = BTreeMap::new();
                while let Some((key, endpoint)) = map.next_entry::<String, Endpoint>()? {
                    let id = key.parse().ok().filter(|id: &u64| id.to_string() == key && *id > 0);
                    let error = || ValueError::new(&key, "a node id: a whole number from 1");
                    peers.insert(id.ok_or_else(|| de::Error::custom(error()))?, endpoint);
                    if peers.len() > PEERS_MAX {
                        let text = format!("more than {PEERS_MAX} nodes");
                        return Err(de::Error::custom(text));
                    }
                }
                Ok(Peers(peers))
            }
        }
        deserializer.deserialize_map(Table)
    }
}

/// Implements serde through `Display` and `FromStr`.
macro_rules! as_text {
    ($($name:ident: $expected:literal),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                struct Text;

                impl Visitor<'_> for Text {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str($expected)
                    }

                    fn visit_str<E: de::Error>(self, text: &str) -> Result<$name, E> {
                        text.parse().map_err(E::custom)
                    }
                }
                deserializer.deserialize_str(Text)
            }
        }
    )*};
}

as_text! {
    Size: "a size with a unit, such as \"64MiB\"",
    TimeoutRange: "a range of durations, such as \"1s..2s\"",
    BindAddress: "an address to listen on, such as \"tcp://127.0.0.1:7400\"",
    HostPort: "a host and a port, such as \"node-1.example:7402\"",
    Endpoint: "an endpoint, such as \"tcp://127.0.0.1:7400\"",
    ModuleSource: "a module: \"kv\", \"counter\", \"work-queue\", or a file such as \"./mine.wasm\""
}
