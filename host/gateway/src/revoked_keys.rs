//! The leader's own check of revocations. A node admits clients by the list that it has applied, which may be old.

use std::collections::BTreeSet;

use quorate_core::query;
use quorate_core::state::{Fault, StateView};

use super::clients::Clients;
use super::connections::Connection;

#[derive(Debug, Default)]
pub(super) struct RevokedKeys {
    /// Version of the list of clients.
    version: u64,
    keys: BTreeSet<[u8; 32]>,
}

impl RevokedKeys {
    pub(super) fn has_key_of(&self, connection: &Connection) -> bool {
        let key = connection.acts_for.key.or_else(|| connection.caller.as_ref()?.key);
        key.is_some_and(|key| self.keys.contains(&key))
    }

    /// Returns true if the list has changed.
    fn update(&mut self, state: &dyn StateView) -> Result<bool, Fault> {
        if query::access_version(state)? == self.version {
            return Ok(false);
        }
        let list = query::access_list(state)?;
        *self =
            Self { version: list.version, keys: list.revoked.iter().map(|it| it.key).collect() };
        Ok(true)
    }
}

impl Clients {
    /// Reads the revoked keys again, and disconnects their sessions.
    pub(super) fn follow_revocations(&mut self) {
        if self.deps.options.ignores_revocations {
            return;
        }
        match self.revoked.update(&*self.deps.state.view()) {
            Ok(true) => {}
            Ok(false) => return,
            Err(fault) => return self.deps.consensus.fail(fault),
        }
        for (id, connection) in self.connections.iter() {
            if connection.binding.is_some() && self.revoked.has_key_of(connection) {
                self.deps.client_socket.close(id);
            }
        }
    }
}
