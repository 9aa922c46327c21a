//! [`Builder`] starts a [`Cluster`].

use std::collections::BTreeMap;
use std::env;
use std::path::PathBuf;

use crate::network::Network;
use crate::processes::{NodeConfig, Processes, Scope, toml_string};
use crate::program::Program;
use crate::{Cluster, Code, Error, Result};

/// Settings of a [`Cluster`], from [`Cluster::builder`].
///
/// ```no_run
/// # use quorate_cluster::{Cluster, Code};
/// # async fn example() -> quorate_cluster::Result<()> {
/// let builder = Cluster::builder().nodes(5).config("genesis.memory-max", "128MiB");
/// let cluster = builder.wasm(Code::this_crate()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "call `wasm` to start the cluster"]
pub struct Builder {
    nodes: u16,
    program: Option<PathBuf>,
    /// The settings of [`Builder::config`], as environment variables.
    variables: BTreeMap<String, String>,
    prints_logs: bool,
}

impl Default for Builder {
    fn default() -> Self {
        Self { nodes: 3, program: None, variables: BTreeMap::new(), prints_logs: true }
    }
}

impl Builder {
    /// Sets the number of nodes, from 1 to 9. The default is 3. Their ids begin at 1.
    pub fn nodes(self, nodes: u16) -> Self {
        Self { nodes, ..self }
    }

    /// Sets the program `quorate`. By default, it is that of the variable `QUORATE_BINARY`, or else the one in `PATH`.
    pub fn program(self, path: impl Into<PathBuf>) -> Self {
        Self { program: Some(path.into()), ..self }
    }

    /// Sets a key of each node's configuration, such as `genesis.session-timeout` to `5s`. `quorate config default`
    /// lists the keys.
    pub fn config(mut self, key: &str, value: &str) -> Self {
        let variable = key.replace('.', "__").replace('-', "_").to_uppercase();
        self.variables.insert(format!("QUORATE_{variable}"), value.to_owned());
        self
    }

    /// Keeps the cluster from printing the logs of its nodes when it is dropped.
    pub fn quiet(self) -> Self {
        Self { prints_logs: false, ..self }
    }

    /// Starts the nodes with a module, and waits until all of them serve.
    ///
    /// # Errors
    /// As [`Cluster::new`].
    pub async fn wasm(self, code: impl Into<Code>) -> Result<Cluster> {
        let scope = Scope::new_in(&env::temp_dir())?;
        let program = Program::find(self.program, &scope).await?;
        let mut processes = Processes::new(scope, program.path(), self.nodes)?;
        let module = code.into().for_genesis(&program, &processes.scope).await?;

        let no_network = |error| Error::host("start the network between the nodes", error);
        let network = Network::start().map_err(no_network)?;
        for id in processes.ids() {
            let node = processes.node_mut(id);
            node.relay = Some(network.add_proxy(id, node.raft).map_err(no_network)?);
            node.flags = &["--reuse-code"];
            node.variables.clone_from(&self.variables);
        }
        let tables = format!(
            "[http]\norigins = [\"http://localhost\", \"http://127.0.0.1\"]\n\n[genesis]\nmodule = {}",
            toml_string(&module)
        );
        for id in processes.ids() {
            let listen = &format!("http = \"{}\"", processes.node(id).http);
            let data = processes.scope.directory();
            let config = NodeConfig { data, listen, cluster: "", tables: &tables };
            processes.configure(id, &config)?;
        }
        processes.start_all().await.map_err(|error| error.details(&processes.logs()))?;
        Ok(Cluster::of(processes, network, program, self.prints_logs))
    }
}
