//! [`Cluster`], the real cluster that a module's tests use.

use std::fs;
use std::process::Command;

use quorate_client::ClientBuilder;
use serde::Deserialize;

use crate::module_log::ModuleLog;
use crate::network::Network;
use crate::processes::http::Request;
use crate::processes::status::parsed;
use crate::processes::{DEADLINE, Processes, Wait, node_error};
use crate::program::Program;
use crate::{
    Builder, Client, Code, Error, HashAt, Level, Metrics, NodeId, NodeStatus, Result, SessionId,
};

/// A cluster of `quorate` processes on free ports of 127.0.0.1.
///
/// Dropping it kills the nodes, and deletes their data. The same happens if the test's process is killed.
///
/// Dropping it also prints the end of each node's log, which has the module's lines too. `cargo test` shows that only
/// for a test that fails, whether it panics or returns an error.
///
/// A method that waits fails after 90 seconds. A method that needs the leader fails at once if no majority of the nodes
/// runs and is connected, or if a node has ended by itself.
#[derive(Debug)]
pub struct Cluster {
    processes: Processes,
    network: Network,
    program: Program,
    /// Flags of `quorate module deploy` and `quorate module rollback`.
    deployment_flags: Vec<String>,
    prints_logs: bool,
}

/// Starting a cluster, and its addresses.
impl Cluster {
    /// Builds the module of the test's own crate, and starts three nodes with it.
    ///
    /// # Errors
    /// `toolchain-missing` if there is no program `quorate`, and `node-too-old` if it is older than this crate.
    /// `build-failed` has the messages of the compiler, and `node-stopped` the logs of nodes that do not start.
    pub async fn new() -> Result<Self> {
        Self::wasm(Code::this_crate()).await
    }

    /// Starts three nodes with a different module, such as the file of an earlier version.
    ///
    /// # Errors
    /// As [`Cluster::new`].
    pub async fn wasm(code: impl Into<Code>) -> Result<Self> {
        Self::builder().wasm(code).await
    }

    /// Returns a builder, to change the settings of the cluster.
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub(crate) fn of(
        processes: Processes,
        network: Network,
        program: Program,
        prints_logs: bool,
    ) -> Self {
        Self { processes, network, program, deployment_flags: Vec::new(), prints_logs }
    }

    /// Returns the ids of all nodes, whether they run or not.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.processes.ids()
    }

    /// Returns the client endpoints of all nodes, in the order of their ids.
    pub fn endpoints(&self) -> Vec<String> {
        self.processes.endpoints()
    }

    /// Returns the client endpoint of one node.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn endpoint(&self, node: NodeId) -> String {
        self.processes.endpoint(node)
    }

    /// Returns the URLs of the HTTP API of all nodes, in the order of their ids.
    pub fn urls(&self) -> Vec<String> {
        let url = |node| format!("http://{}", self.processes.node(node).http);
        self.nodes().into_iter().map(url).collect()
    }
}

/// Clients and their sessions.
impl Cluster {
    /// Connects a client with a new session. `capabilities` tell the module what the client can do. Each is a name and
    /// a value, such as `("resize", "v1")`.
    ///
    /// # Errors
    /// `session-refused`, for example if the module refuses the session.
    pub async fn session(&self, capabilities: &[(&str, &str)]) -> Result<Client> {
        let mut builder = self.client();
        for (name, value) in capabilities {
            builder = builder.capability(*name, *value);
        }
        let connected = builder.connect().await;
        connected.map_err(|error| Error::new("session-refused", format!("no session: {error}")))
    }

    /// Returns the builder of a client that knows all nodes, and waits long enough for a busy machine.
    pub fn client(&self) -> ClientBuilder {
        Client::builder(self.endpoints()).connect_timeout(DEADLINE).call_timeout(DEADLINE)
    }

    /// Ends the session of a client at once, as if the client had been silent for the whole timeout. When this returns,
    /// the module's hook has run.
    ///
    /// # Errors
    /// `no-session` if the client has no session, or if it has ended.
    pub async fn expire(&mut self, client: &Client) -> Result<()> {
        let session = client.session_id();
        let session =
            session.ok_or_else(|| Error::new("no-session", "the client has no session"))?;
        self.expire_session(session).await
    }

    /// Like [`Cluster::expire`], for a session whose client is a different program.
    ///
    /// # Errors
    /// `no-session` if there is no such session.
    pub async fn expire_session(&mut self, session: SessionId) -> Result<()> {
        let path = format!("/v1/sessions/{session}/expire");
        let wait = Wait::until(format!("session {session} expires"));
        let mut may_have_expired = false;
        loop {
            let leader = self.wait_for_leader().await?;
            let failure = match self.processes.send(leader, Request::post(&path, "")).await {
                Ok((200, _)) => return Ok(()),
                Ok((_, body)) => {
                    Error::from_json(&body).unwrap_or_else(|| node_error(leader, &path, body))
                }
                Err(unreachable) => unreachable,
            };
            match failure.code() {
                "no-session" if may_have_expired => return Ok(()),
                "outcome-unknown" | "unreachable" => may_have_expired = true,
                "not-leader" | "no-leader" | "busy" | "session-continued" => {}
                _ => return Err(failure),
            }
            wait.pause().await?;
        }
    }

    /// Returns the ids of all sessions, in ascending order.
    ///
    /// # Errors
    /// If there is no leader.
    pub async fn sessions(&mut self) -> Result<Vec<SessionId>> {
        #[derive(Deserialize)]
        struct Page {
            sessions: Vec<Session>,
            next: Option<String>,
        }
        #[derive(Deserialize)]
        struct Session {
            #[serde(deserialize_with = "parsed")]
            id: SessionId,
        }
        let leader = self.wait_for_leader().await?;
        let mut sessions = Vec::new();
        let mut path = "/v1/sessions".to_owned();
        loop {
            let page: Page = self.processes.read_json(leader, &path).await?;
            sessions.extend(page.sessions.iter().map(|session| session.id));
            let Some(next) = page.next else { return Ok(sessions) };
            path = format!("/v1/sessions?after={next}");
        }
    }
}

/// Failures of nodes and of the network.
impl Cluster {
    /// Waits until a node leads and serves clients, and returns it.
    ///
    /// # Errors
    /// `no-leader` if there is no majority, and `node-stopped` if a node has ended by itself.
    pub async fn wait_for_leader(&mut self) -> Result<NodeId> {
        self.processes.check_no_node_failed()?;
        let connected = self.connected_nodes();
        if !self.has_majority() {
            let message = format!(
                "no node leads, because only {} of {} nodes are running and connected",
                connected.len(),
                self.nodes().len()
            );
            return Err(Error::new("no-leader", message));
        }
        self.processes.wait_for_leader_among(&connected).await
    }

    /// Returns a node that runs, is connected, and does not lead.
    ///
    /// # Errors
    /// If there is no leader, or no such node.
    pub async fn follower(&mut self) -> Result<NodeId> {
        let leader = self.wait_for_leader().await?;
        let follower = self.connected_nodes().into_iter().find(|node| *node != leader);
        follower.ok_or_else(|| Error::input("the cluster has no follower"))
    }

    /// Kills a node with SIGKILL. The node neither hands its leadership over, nor tells its clients.
    ///
    /// # Errors
    /// If the node is not running.
    pub async fn kill(&mut self, node: NodeId) -> Result<()> {
        self.check_running(node)?;
        self.processes.kill_node(node)
    }

    /// Kills the leader as [`Cluster::kill`] does, and returns it. Does not wait for the next leader.
    ///
    /// # Errors
    /// If there is no leader.
    pub async fn kill_leader(&mut self) -> Result<NodeId> {
        let leader = self.wait_for_leader().await?;
        self.kill(leader).await?;
        Ok(leader)
    }

    /// Stops a node with SIGTERM, as an operator would. A leader hands its leadership over first.
    ///
    /// # Errors
    /// If the node is not running, or ends with an error.
    pub async fn stop(&mut self, node: NodeId) -> Result<()> {
        self.check_running(node)?;
        self.processes.stop_node(node).await?;
        self.processes.check_no_node_failed()
    }

    /// Starts a killed or stopped node again, with its data and its addresses. If the node can reach a majority, waits
    /// until it serves.
    ///
    /// # Errors
    /// If the node is running, or does not start.
    pub async fn start(&mut self, node: NodeId) -> Result<()> {
        self.check_exists(node)?;
        self.processes.restart_node(node)?;
        self.wait_until_back(node).await
    }

    /// Drops all Raft traffic between a node and the other nodes, without closing a connection. Clients still reach
    /// the node. If it leads, it goes on believing so for a moment, while the others elect a new leader.
    ///
    /// # Errors
    /// If the node is cut off already, or is the only one.
    pub async fn cut_off(&mut self, node: NodeId) -> Result<()> {
        self.check_exists(node)?;
        if self.nodes().len() == 1 {
            return Err(Error::input("the only node has no others from which to be cut off"));
        }
        if !self.network.cut_off(node) {
            return Err(Error::input(format!("node {node} is already cut off")));
        }
        Ok(())
    }

    /// Ends the effect of [`Cluster::cut_off`]. If the node runs and can reach a majority, waits until it serves.
    ///
    /// # Errors
    /// If the node is not cut off.
    pub async fn rejoin(&mut self, node: NodeId) -> Result<()> {
        self.check_exists(node)?;
        if !self.network.rejoin(node) {
            return Err(Error::input(format!("node {node} is not cut off")));
        }
        if self.processes.is_running(node) { self.wait_until_back(node).await } else { Ok(()) }
    }

    async fn wait_until_back(&mut self, node: NodeId) -> Result<()> {
        if self.has_majority() && !self.network.is_cut_off(node) {
            self.processes.wait_until_ready(node).await
        } else {
            self.processes.wait_for_probe(node, "/livez").await
        }
    }

    /// Returns the nodes that run, and are not cut off.
    fn connected_nodes(&mut self) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        nodes.retain(|node| self.processes.is_running(*node) && !self.network.is_cut_off(*node));
        nodes
    }

    fn has_majority(&mut self) -> bool {
        self.connected_nodes().len() > self.nodes().len() / 2
    }

    fn check_exists(&self, node: NodeId) -> Result<()> {
        let nodes = self.nodes();
        if nodes.contains(&node) {
            return Ok(());
        }
        Err(Error::input(format!("there is no node {node}: the ids are 1 to {}", nodes.len())))
    }

    fn check_running(&mut self, node: NodeId) -> Result<()> {
        self.check_exists(node)?;
        self.processes.check_no_node_failed()?;
        if self.processes.is_running(node) {
            return Ok(());
        }
        Err(self.processes.node(node).not_running())
    }
}

/// Deployments, and other work of an operator.
impl Cluster {
    /// Deploys another version of the module, as `quorate module deploy` does: checks the data, migrates it, and
    /// activates the module. Both versions need the same name. Clients stay connected.
    ///
    /// A node that is down or cut off follows when it is back. Each objection of the leader stops the deployment, unless
    /// [`Cluster::accept_change`] has named it.
    ///
    /// # Errors
    /// `build-failed`, or the reason for a refusal, such as `module-loses-data` or `breaks-clients`. The old module
    /// then goes on, with unchanged data.
    pub async fn upgrade(&mut self, code: impl Into<Code>) -> Result<()> {
        self.upgrade_to_code(code, &[]).await
    }

    /// Like [`Cluster::upgrade`]. `argument` is passed to the migration.
    ///
    /// # Errors
    /// As [`Cluster::upgrade`].
    pub async fn upgrade_to_code(&mut self, code: impl Into<Code>, argument: &[u8]) -> Result<()> {
        let scope = &self.processes.scope;
        let module = code.into().file(&self.program, scope).await?;
        let file = scope.directory().join("argument");
        fs::write(&file, argument).map_err(|error| Error::host("store the argument", error))?;
        let argument = format!("--argument=@{}", file.display());
        self.activate(&["module", "deploy", &module.to_string_lossy(), &argument]).await
    }

    /// Activates the previous module again, as `quorate module rollback` does.
    ///
    /// # Errors
    /// If there is no such module, or for the same reasons as [`Cluster::upgrade`].
    pub async fn rollback(&mut self) -> Result<()> {
        self.activate(&["module", "rollback"]).await
    }

    async fn activate(&mut self, command: &[&str]) -> Result<()> {
        self.wait_for_leader().await?;
        let mut arguments = command.to_vec();
        arguments.extend(self.deployment_flags.iter().map(String::as_str));
        self.run(&arguments).await.map(drop)
    }

    /// Lets later upgrades and rollbacks go on despite the objection with the name `place`, such as `"cards.remark"` or
    /// `"withdrawn-module"`, as `quorate module deploy --accept` does.
    pub fn accept_change(&mut self, place: &str) {
        self.deployment_flags.push(format!("--accept={place}"));
    }

    /// Lets later upgrades and rollbacks break the clients of the active module, as
    /// `quorate module deploy --break-clients` does.
    pub fn break_clients(&mut self) {
        let flag = "--break-clients".to_owned();
        if !self.deployment_flags.contains(&flag) {
            self.deployment_flags.push(flag);
        }
    }

    /// Changes limits of the cluster, such as `("sessions-max", "10")`. `quorate limits show` lists them.
    ///
    /// # Errors
    /// If a limit is unknown, or if the active module exceeds the new limits.
    pub async fn set_limits(&mut self, limits: &[(&str, &str)]) -> Result<()> {
        self.wait_for_leader().await?;
        let changes: Vec<_> =
            limits.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut arguments = vec!["limits", "set"];
        arguments.extend(changes.iter().map(String::as_str));
        self.run(&arguments).await.map(drop)
    }

    /// Runs any command of `quorate` against this cluster, such as `["module", "list"]`. Returns its output, which is
    /// JSON.
    ///
    /// # Errors
    /// The error of the command.
    pub async fn run(&self, arguments: &[&str]) -> Result<String> {
        self.program.run(self.command(arguments)).await
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let endpoints = format!("--endpoints={}", self.endpoints().join(","));
        let timeout = format!("--timeout={}s", DEADLINE.as_secs());
        let mut command = self.program.command(&self.processes.scope, [endpoints, timeout]);
        command.args(arguments);
        command
    }
}

/// The state of the nodes.
impl Cluster {
    /// Checks that all nodes have the same data, and returns its hash. Waits for nodes that are behind.
    ///
    /// # Errors
    /// `state-hash-mismatch` if two nodes differ, and `hash-incomplete` if a node is down or cut off.
    pub async fn hash(&mut self) -> Result<HashAt> {
        self.processes.check_no_node_failed()?;
        let connected = self.connected_nodes();
        if let Some(absent) = self.nodes().into_iter().find(|node| !connected.contains(node)) {
            let message = format!("cannot compare node {absent}, which is down or cut off");
            return Err(Error::new("hash-incomplete", message).hint("first start or rejoin it"));
        }
        // Restarted nodes may all lack a committed entry, until a leader serves.
        self.wait_for_leader().await?;
        self.processes.equal_hash().await
    }

    /// Runs the module's invariants on a copy of the current data, as `quorate data check` does.
    ///
    /// # Errors
    /// `invariant-broken` if one of them fails, and `invariants-unchecked` if the module has none.
    pub async fn check_invariants(&mut self) -> Result<()> {
        #[derive(Deserialize)]
        struct Report {
            broken: Vec<Broken>,
        }
        #[derive(Deserialize)]
        struct Broken {
            name: String,
            message: String,
        }

        self.wait_for_leader().await?;
        let output = self.program.output(self.command(&["data", "check"])).await?;
        let Err(mut error) = Program::result_of(&output) else { return Ok(()) };
        // The error has only the names of the invariants.
        if let Ok(report) = serde_json::from_slice::<Report>(&output.stdout) {
            for Broken { name, message } in report.broken {
                error = error.details(&format!("  {name}: {message}"));
            }
        }
        Err(error)
    }

    /// Returns a sentence for each failed call of a timer or another hook, oldest first. No client learns of such a
    /// failure. The cluster repeats some of these calls, and each attempt counts.
    ///
    /// The number of sentences is exact, even after all nodes were killed. A sentence may then lack the cause.
    ///
    /// # Errors
    /// If there is no leader.
    pub async fn failed_hooks(&mut self) -> Result<Vec<String>> {
        let leader = self.wait_for_leader().await?;
        let count = self.status(leader).await?.failed_hooks;
        let count =
            count.ok_or_else(|| node_error(leader, "/v1/status", "no count of failed hooks"))?;
        Ok(ModuleLog::read(&self.processes, leader).await?.failed_hooks(count))
    }

    /// Returns the newest lines of the module's log on the leader, oldest first. They include its panics and traps, and
    /// the node's own lines about failed calls. A node has no lines from before its last start.
    ///
    /// # Errors
    /// If there is no leader.
    pub async fn logged(&mut self) -> Result<Vec<(Level, String)>> {
        let leader = self.wait_for_leader().await?;
        Ok(ModuleLog::read(&self.processes, leader).await?.lines())
    }

    /// Returns the end of each node's own log, as text for people.
    pub fn node_logs(&self) -> String {
        self.processes.logs()
    }

    /// Returns the status of a node.
    ///
    /// # Errors
    /// If the node does not answer.
    pub async fn status(&self, node: NodeId) -> Result<NodeStatus> {
        self.check_exists(node)?;
        self.processes.status(node).await
    }

    /// Returns the metrics of a node.
    ///
    /// # Errors
    /// If the node does not answer.
    pub async fn metrics(&self, node: NodeId) -> Result<Metrics> {
        self.check_exists(node)?;
        self.processes.metrics(node).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A destructor cannot tell whether its test returns an error. The test runner hides the output of a success.
        if self.prints_logs {
            eprint!("{}", self.node_logs());
        }
    }
}
