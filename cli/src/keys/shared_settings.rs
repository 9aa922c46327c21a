//! Takes the settings of a node into the configurations of another cluster, so that both serve clients alike.

use std::path::{Path, PathBuf};

use quorate_node::config::{BindAddress, Config};
use toml::{Table, Value};

use super::files::{create_file, read};
use super::node_config::Host;
use crate::error::{CliError, Result};

/// These tables name neither a node nor its cluster, so they are copied whole.
const SHARED_TABLES: [&str; 5] = ["raft", "gateway", "http", "users", "log"];
/// The name of the copy of `users.keys`, in the directory of a seat.
const KEYS_FILE: &str = "jwks.json";

pub(crate) struct SharedSettings {
    tables: Table,
    plain_clients: bool,
    leader_proxy: Option<BindAddress>,
    /// The content of the file with the keys of the login provider, if it is beside the original.
    user_keys: Option<String>,
}

impl SharedSettings {
    /// Reads the configuration file of a node.
    pub(crate) fn read(original: &Path) -> Result<Self> {
        let invalid =
            |error: toml::de::Error| CliError::input(format!("{}: {error}", original.display()));
        let text = read(original)?;
        let config: Config = toml::from_str(&text).map_err(invalid)?;
        let mut tables: Table = toml::from_str(&text).map_err(invalid)?;
        tables.retain(|name, _| SHARED_TABLES.contains(&name));

        // An absolute path is one on the hosts, and stays as it is.
        let relative_keys: Option<PathBuf> = config.users.keys.filter(|keys| keys.is_relative());
        let mut user_keys = None;
        if let Some(keys) = relative_keys {
            user_keys = Some(read(&original.with_file_name("").join(keys))?);
            tables["users"]["keys"] = KEYS_FILE.into();
        }
        Ok(Self {
            tables,
            plain_clients: config.security.plain_clients,
            leader_proxy: config.listen.leader_proxy,
            user_keys,
        })
    }

    /// Returns a configuration from [`node_config`](super::node_config::node_config) with these settings.
    pub(crate) fn add_to(&self, generated: &str, host: &Host) -> String {
        let mut config: Table =
            toml::from_str(generated).expect("a generated configuration is TOML");
        config.extend(self.tables.clone());
        if self.plain_clients {
            set(&mut config, "security", "plain-clients", true.into());
        }
        if let Some(BindAddress(address)) = self.leader_proxy {
            let any = host.any_address();
            let moved = if address.ip().is_loopback() {
                format!("tcp://{address}")
            } else {
                format!("tcp://{any}:{}", address.port())
            };
            set(&mut config, "listen", "leader-proxy", moved.into());
        }
        config.to_string()
    }

    /// Writes the files that the settings name into the directory of a seat.
    pub(crate) fn copy_files_to(&self, directory: &Path) -> Result<()> {
        match &self.user_keys {
            Some(keys) => create_file(&directory.join(KEYS_FILE), keys),
            None => Ok(()),
        }
    }
}

fn set(config: &mut Table, table: &str, key: &str, value: Value) {
    let table = config[table].as_table_mut().expect("a generated configuration has the table");
    table.insert(key.to_owned(), value);
}
