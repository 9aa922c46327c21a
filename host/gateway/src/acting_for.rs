//! Tells the leader on whose behalf a node uses a connection.
//!
//! A node forwards the requests of its HTTP clients to the leader. It authenticates with its own key, so the leader
//! cannot see who the client is. Each such connection therefore begins with `ActFor` messages, which name the client.

use quorate_protocol::v2::ClientMessage;

/// An `ActFor` message has a single string. With this prefix, the string is a public key, and otherwise a name. No
/// client has a colon in its name, so the two cannot be confused.
const KEY_PREFIX: &str = "key:";

/// The client on whose behalf a node uses a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActingFor {
    /// Empty if the client has no name.
    pub name: String,
    /// The client's public key. With it, the leader can refuse a revoked key even if the forwarding node has not
    /// applied the revocation yet.
    pub key: Option<[u8; 32]>,
}

impl ActingFor {
    /// Returns the messages with which the connection begins: one with the key, if there is one, and one with the name.
    pub fn messages(&self) -> impl Iterator<Item = ClientMessage> + use<> {
        let mut messages = Vec::new();
        if let Some(key) = self.key {
            let client = format!("{KEY_PREFIX}{}", hex::encode(key));
            messages.push(ClientMessage::ActFor { client });
        }
        messages.push(ClientMessage::ActFor { client: self.name.clone() });
        messages.into_iter()
    }

    /// Stores the string of one of [`Self::messages`], on the leader's side.
    pub(crate) fn receive(&mut self, client: String) {
        match parse_key(&client) {
            Some(key) => self.key = Some(key),
            None => self.name = client,
        }
    }
}

fn parse_key(text: &str) -> Option<[u8; 32]> {
    let digits = text.strip_prefix(KEY_PREFIX)?;
    hex::decode(digits).ok()?.try_into().ok()
}
