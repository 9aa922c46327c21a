//! Limits of a server.

use std::{fmt, ops::RangeInclusive, time::Duration};

/// Limits of a server, and the effect of each.
///
/// Sizes are in bytes. A limit applies to each connection, unless its description says that it
/// applies to the server as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Time from accepting a connection to the end of its handshake. The server closes connections
    /// that take longer. Default: 5 s.
    pub handshake_timeout: Duration,
    /// Length of a command during the handshake. The server closes connections that send a longer
    /// one. At least 512, default: 4 KiB.
    pub handshake_command_bytes: usize,
    /// Payload of a message from a peer. The server closes connections that send a longer one.
    /// Default: 2 MiB + 64 KiB.
    pub payload_bytes: usize,
    /// Time from the first part of a frame to its end. The server closes connections that take
    /// longer. Default: 30 s.
    pub frame_timeout: Duration,
    /// Replaces [`frame_timeout`](Self::frame_timeout) for long messages while others wait for
    /// memory because of [`inbound_bytes_total`](Self::inbound_bytes_total). Default: 5 s.
    pub contended_frame_timeout: Duration,
    /// Connections of the server, including those in their handshake. The server closes further
    /// connections. Default: 10 000.
    pub connections: usize,
    /// Further connections that only *siblings* get: other servers of the same cluster. A sibling
    /// connects with the server's own key, or says that it is one if the server has no key. Any other
    /// peer loses such a connection at the end of its handshake. Default: 0.
    pub sibling_connections: usize,
    /// Unauthenticated connections from one address, or from one /64 network with IPv6. A connection
    /// counts until its handshake has proven the peer's CURVE key. The server closes further connections
    /// at once, so that one host cannot use up all [`connections`](Self::connections). Loopback addresses
    /// have no limit, because proxies and tests use them. Default: 1000.
    pub connections_per_address: usize,
    /// Bytes queued for a peer, plus 64 for each message. The server disconnects a peer whose queue
    /// would exceed this. An empty queue accepts any message that a peer could send. A sibling may
    /// have 64 times as much. Default: 8 MiB.
    pub outbound_bytes: usize,
    /// Bytes queued for all peers of the server. While they exceed this, each peer may have only
    /// [`outbound_bytes_floor`](Self::outbound_bytes_floor). Default: 512 MiB.
    pub outbound_bytes_total: usize,
    /// Bytes that may be queued for a peer even if the server has reached
    /// [`outbound_bytes_total`](Self::outbound_bytes_total). Default: 64 KiB.
    pub outbound_bytes_floor: usize,
    /// Time in which a peer must receive at least one byte if something is queued for it. The
    /// server disconnects slower peers. Default: 30 s.
    pub write_timeout: Duration,
    /// Memory for long messages (more than 32 KiB with their header) of the whole server. A message
    /// counts from the moment it begins to arrive until the application drops its payload. Further
    /// long messages wait unread. Default: 128 MiB.
    pub inbound_bytes_total: usize,
    /// Events of the server that the application has not received yet. Beyond this, the server
    /// stops reading from peers. Default: 1024.
    pub events: usize,
    /// Time to send what is queued when the server closes a connection. It drops the rest.
    /// Default: 1 s.
    pub close_timeout: Duration,
    /// Time between two PINGs to a peer. The server sends PINGs only to peers that have sent one.
    /// Default: 10 s.
    pub heartbeat_interval: Duration,
    /// Silence after which the server closes the connection of a peer that has sent a PING. The TTL
    /// of the peer's last PING applies instead if it is shorter. Default: 30 s.
    pub heartbeat_timeout: Duration,
    /// First pause after the server could not accept a connection, mostly for lack of file
    /// descriptors. The pause doubles with each failure, up to one second. Default: 10 ms.
    pub accept_backoff: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            handshake_timeout: Duration::from_secs(5),
            handshake_command_bytes: 4 << 10,
            payload_bytes: (2 << 20) + (64 << 10),
            frame_timeout: Duration::from_secs(30),
            contended_frame_timeout: Duration::from_secs(5),
            connections: 10_000,
            sibling_connections: 0,
            connections_per_address: 1000,
            outbound_bytes: 8 << 20,
            outbound_bytes_total: 512 << 20,
            outbound_bytes_floor: 64 << 10,
            write_timeout: Duration::from_secs(30),
            inbound_bytes_total: 128 << 20,
            events: 1024,
            close_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_secs(10),
            heartbeat_timeout: Duration::from_secs(30),
            accept_backoff: Duration::from_millis(10),
        }
    }
}

/// An invalid [`Config`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A setting is too small or too large.
    #[error("{setting} must be from {min} to {max}")]
    OutOfRange {
        /// Name of the field.
        setting: &'static str,
        /// Smallest valid value. Durations have a unit.
        min: String,
        /// Largest valid value. Durations have a unit.
        max: String,
    },
    /// A setting is larger than the setting that limits it.
    #[error("{setting} must not exceed {limit}")]
    ExceedsLimit {
        /// Name of the field that is too large.
        setting: &'static str,
        /// Name of the field that limits it.
        limit: &'static str,
    },
}

impl Config {
    /// Checks all settings. [`ZmtpServer::bind`](crate::ZmtpServer::bind) does this too.
    ///
    /// # Errors
    /// Returns the first error found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        const GIB: usize = 1 << 30;
        // A PING announces `heartbeat_timeout` as its TTL, which can be at most 6553.5 s. An hour stays below that.
        let times = Duration::from_millis(1)..=Duration::from_secs(3600);
        for (setting, value) in [
            ("handshake_timeout", self.handshake_timeout),
            ("frame_timeout", self.frame_timeout),
            ("contended_frame_timeout", self.contended_frame_timeout),
            ("write_timeout", self.write_timeout),
            ("close_timeout", self.close_timeout),
            ("heartbeat_interval", self.heartbeat_interval),
            ("heartbeat_timeout", self.heartbeat_timeout),
            ("accept_backoff", self.accept_backoff),
        ] {
            check_range(setting, &value, &times)?;
        }
        for (setting, value, range) in [
            // ZeroMQ's handshake command READY must fit, even with the longest value of its property `Identity`.
            ("handshake_command_bytes", self.handshake_command_bytes, 512..=1 << 20),
            ("payload_bytes", self.payload_bytes, 1..=GIB),
            ("connections", self.connections, 1..=1 << 20),
            ("sibling_connections", self.sibling_connections, 0..=1 << 20),
            ("connections_per_address", self.connections_per_address, 1..=1 << 20),
            ("outbound_bytes", self.outbound_bytes, 1 << 10..=GIB),
            ("outbound_bytes_total", self.outbound_bytes_total, 1 << 10..=1 << 40),
            ("outbound_bytes_floor", self.outbound_bytes_floor, 1..=GIB),
            ("inbound_bytes_total", self.inbound_bytes_total, 1..=1 << 40),
            ("events", self.events, 1..=1 << 20),
        ] {
            check_range(setting, &value, &range)?;
        }
        for (setting, limit, is_valid) in [
            (
                "heartbeat_interval",
                "heartbeat_timeout",
                self.heartbeat_interval <= self.heartbeat_timeout,
            ),
            (
                "outbound_bytes",
                "outbound_bytes_total",
                self.outbound_bytes <= self.outbound_bytes_total,
            ),
            (
                "outbound_bytes_floor",
                "outbound_bytes",
                self.outbound_bytes_floor <= self.outbound_bytes,
            ),
            // Otherwise the longest message would wait for memory for ever.
            ("payload_bytes", "inbound_bytes_total", self.payload_bytes < self.inbound_bytes_total),
        ] {
            if !is_valid {
                return Err(ConfigError::ExceedsLimit { setting, limit });
            }
        }
        Ok(())
    }
}

fn check_range<T: PartialOrd + fmt::Debug>(
    setting: &'static str,
    value: &T,
    range: &RangeInclusive<T>,
) -> Result<(), ConfigError> {
    if range.contains(value) {
        return Ok(());
    }
    let (min, max) = (format!("{:?}", range.start()), format!("{:?}", range.end()));
    Err(ConfigError::OutOfRange { setting, min, max })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        assert_eq!(Config::default().validate(), Ok(()));
    }

    #[test]
    fn error_names_the_invalid_setting() {
        let no_time = Config { write_timeout: Duration::ZERO, ..Config::default() };
        assert!(matches!(
            no_time.validate(),
            Err(ConfigError::OutOfRange { setting: "write_timeout", .. })
        ));
        let no_connections = Config { connections: 0, ..Config::default() };
        assert!(matches!(
            no_connections.validate(),
            Err(ConfigError::OutOfRange { setting: "connections", .. })
        ));
        let long_interval =
            Config { heartbeat_interval: Duration::from_secs(31), ..Config::default() };
        assert_eq!(
            long_interval.validate(),
            Err(ConfigError::ExceedsLimit {
                setting: "heartbeat_interval",
                limit: "heartbeat_timeout"
            })
        );
        let no_memory = Config { inbound_bytes_total: 1 << 20, ..Config::default() };
        assert_eq!(
            no_memory.validate(),
            Err(ConfigError::ExceedsLimit {
                setting: "payload_bytes",
                limit: "inbound_bytes_total"
            })
        );
    }
}
