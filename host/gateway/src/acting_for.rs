//! The client for which a node uses a connection to the leader.

use quorate_protocol::v2::ClientMessage;

/// Marks an ActFor that has a key in place of a name. No name has a colon.
const KEY_PREFIX: &str = "key:";

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActingFor {
    /// Empty if the client has no name.
    pub name: String,
    /// Lets the leader refuse a key whose revocation the node has not applied yet.
    pub key: Option<[u8; 32]>,
}

impl ActingFor {
    /// Returns the messages with which the connection begins. The name comes last, because the leader of an older
    /// release takes the key for a name, too.
    pub fn messages(&self) -> impl Iterator<Item = ClientMessage> + use<> {
        let key = self.key.map(|key| format!("{KEY_PREFIX}{}", hex::encode(key)));
        key.into_iter().chain([self.name.clone()]).map(|client| ClientMessage::ActFor { client })
    }

    /// Takes the content of one of [`Self::messages`].
    pub(crate) fn receive(&mut self, client: String) {
        let key = || hex::decode(client.strip_prefix(KEY_PREFIX)?).ok()?.try_into().ok();
        match key() {
            Some(key) => self.key = Some(key),
            None => self.name = client,
        }
    }
}
