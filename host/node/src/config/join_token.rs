//! The token with which a node joins a cluster.

use std::fmt;
use std::str::FromStr;

use super::values::{HostPort, ValueError, parse_host_port};

/// An invitation for one node to join a cluster: `ID-SECRET@HOST:PORT,HOST:PORT`. The secret has 32
/// hexadecimal digits. The addresses are those of members, for other nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub node: u64,
    pub secret: [u8; 16],
    pub members: Vec<HostPort>,
}

impl JoinToken {
    /// Returns the key that the cluster knows. The secret cannot be derived from it.
    pub fn key(&self) -> [u8; 32] {
        *blake3::hash(&self.secret).as_bytes()
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.node)
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> = self.members.iter().map(HostPort::to_string).collect();
        write!(f, "{}-{}@{}", self.node, hex::encode(self.secret), members.join(","))
    }
}

impl FromStr for JoinToken {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let expected = "a token from `quorate cluster token`";
        let parse = || {
            let (invitation, members) = text.trim().split_once('@')?;
            let (node, secret) = invitation.split_once('-')?;
            let members = members.split(',').map(parse_host_port).collect::<Option<_>>()?;
            let secret = hex::decode(secret).ok()?.try_into().ok()?;
            Some(Self { node: node.parse().ok().filter(|node| *node > 0)?, secret, members })
        };
        // This error does not repeat the text, which may have a secret.
        parse().ok_or_else(|| ValueError::new("this text", expected))
    }
}
