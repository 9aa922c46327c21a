//! The gateway's own check for revoked keys: the public keys of clients that may no longer connect.
//!
//! The list of clients is part of the replicated data. Each node admits clients by the version that it has applied,
//! which may be old. So the leader checks again, also for the clients on whose behalf other nodes act. A follower
//! does the same before it runs a query of its HTTP API.

use std::collections::BTreeSet;

use quorate_core::query;
use quorate_core::state::{Fault, StateView};

use super::clients::Clients;
use super::connections::Connection;

#[derive(Debug, Default)]
pub(super) struct RevokedKeys {
    /// The version of the list of clients from which `keys` was read.
    version: u64,
    keys: BTreeSet<[u8; 32]>,
}

impl RevokedKeys {
    /// Returns true if the client's key is revoked. If a node acts for a client, the key of that client counts.
    pub(super) fn has_key_of(&self, connection: &Connection) -> bool {
        let own_key = connection.caller.as_ref().and_then(|caller| caller.key);
        let key = connection.acts_for.key.or(own_key);
        key.is_some_and(|key| self.keys.contains(&key))
    }

    /// Returns true if the list has changed.
    fn update(&mut self, state: &dyn StateView) -> Result<bool, Fault> {
        if query::access_version(state)? == self.version {
            return Ok(false);
        }
        let list = query::access_list(state)?;
        self.version = list.version;
        self.keys = list.revoked.iter().map(|revoked| revoked.key).collect();
        Ok(true)
    }
}

impl Clients {
    /// Returns true if the data that this node has applied revokes the key.
    pub(super) fn is_revoked_now(&mut self, key: [u8; 32]) -> bool {
        self.follow_revocations();
        self.revoked.keys.contains(&key)
    }

    /// Reads the revoked keys again, and closes the connections that use such a key for a session.
    pub(super) fn follow_revocations(&mut self) {
        // With the setting `security.file-only`, this node ignores the replicated list.
        if self.deps.options.ignores_revocations {
            return;
        }
        let has_changed = match self.revoked.update(&*self.deps.state.view()) {
            Ok(has_changed) => has_changed,
            Err(fault) => return self.deps.consensus.fail(fault),
        };
        if !has_changed {
            return;
        }
        for (id, connection) in self.connections.iter() {
            // A connection has a binding while it serves a session.
            if connection.binding.is_some() && self.revoked.has_key_of(connection) {
                self.deps.client_socket.close(id);
            }
        }
    }
}
