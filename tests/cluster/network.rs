//! The setup for `members.rs` and `security.rs`: a secure cluster whose nodes run on servers of their own, and a client
//! that writes.
//!
//! The servers are Linux namespaces with the addresses 10.0.0.1, 10.0.0.2 and so on, so the tests need root.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorate_client::{Client, CurveTransport, blocking};
use quorate_tests::{DEADLINE, Servers, kv, quorate_binary, skipped, succeed};
use serde_json::Value;
use tempfile::TempDir;

/// Starts the node of a server.
pub(super) const START: &str =
    "setsid quorate serve --config quorate.toml >> log 2>&1 < /dev/null &";
/// Stops the node of a server.
pub(super) const STOP: &str = "pkill -TERM quorate; while pgrep quorate; do sleep 0.1; done";

/// The servers, the machine of their operator, and a client that writes.
pub(super) struct Network {
    pub(super) servers: Servers,
    /// Working directory of the operator, with the keys of the cluster `orders`.
    pub(super) folder: TempDir,
    /// The binary `quorate`.
    program: PathBuf,
    pub(super) writer: Writer,
}

impl Network {
    /// Creates `servers` servers, and starts a node on the first `nodes` of them. Returns `None` if this machine cannot
    /// run the test.
    pub(super) fn create(servers: usize, nodes: usize) -> Option<Self> {
        let servers = match Servers::create(servers) {
            Ok(servers) => servers,
            Err(error) => {
                skipped(format!("changes of members: {error:#}"));
                return None;
            }
        };
        let folder = tempfile::tempdir().unwrap();
        let program = quorate_binary();
        let network = Self { servers, folder, program, writer: Writer::default() };
        let addresses: Vec<String> =
            (1..=nodes).map(|n| format!("--host {}", address(n))).collect();
        network.quorate(&format!("identity new orders {}", addresses.join(" ")));
        for server in 1..=nodes {
            network.start(server, &format!("orders/seat-{server}"));
        }
        network.quorate(&format!("cluster form --endpoints {}", endpoints()[..nodes].join(",")));
        Some(network)
    }

    /// Runs a shell script on a server, counted from 1. Returns its output.
    pub(super) fn run(&self, server: usize, script: &str) -> String {
        succeed(&mut self.servers.bash(server, script))
    }

    /// Copies the program and a directory with keys and configuration to a server, and starts a node.
    pub(super) fn start(&self, server: usize, folder: &str) {
        let program = File::open(&self.program).unwrap();
        let mut copying =
            self.servers.bash(server, "cat > /usr/bin/quorate; chmod +x /usr/bin/quorate");
        succeed(copying.stdin(program));
        let files = self.folder.path().join("files");
        succeed(
            Command::new("tar").args(["-C", folder, "-cf", "files", "."]).current_dir(&self.folder),
        );
        succeed(self.servers.bash(server, "tar x").stdin(File::open(files).unwrap()));
        self.run(server, START);
    }

    /// Runs `quorate` on the operator's machine until it succeeds, at most 600 times. Returns its output as JSON.
    pub(super) fn quorate(&self, arguments: &str) -> Value {
        let mut command = self.servers.bash_outside(&format!(
            "for _ in {{1..600}}; do\n\
             \"$QUORATE\" {arguments} -y -o json > answer 2> error && cat answer && exit\n\
             sleep 1; done\n\
             cat error; exit 1"
        ));
        command
            .current_dir(&self.folder)
            .env("QUORATE", &self.program)
            .env("QUORATE_IDENTITY", "orders/admin")
            .env("QUORATE_ENDPOINTS", endpoints().join(","));
        serde_json::from_str(&succeed(&mut command)).unwrap()
    }

    /// Adds a node on this server, in the seat with the same number.
    pub(super) fn join(&self, server: usize) {
        self.quorate(&format!("cluster seat open {server}"));
        self.start_in_seat(server, server);
    }

    /// Generates the files of a seat, and starts a node with them on this server.
    pub(super) fn start_in_seat(&self, server: usize, seat: usize) {
        let host = address(server);
        let template = "orders/seat-1/quorate.toml";
        self.quorate(&format!(
            "identity seat orders {seat} --host {host} --config-from {template}"
        ));
        self.start(server, &format!("orders/seat-{seat}"));
    }

    /// Waits until exactly these nodes vote, and nothing is left to change.
    pub(super) fn wait_for_voters(&self, expected: &[&str]) {
        let began = Instant::now();
        loop {
            let status = self.quorate("cluster status");
            let members = status["members"].as_array().unwrap();
            let voters = members.iter().filter(|member| member["voter"] == true);
            let voters: Vec<_> = voters.filter_map(|member| member["id"].as_str()).collect();
            // A member has a note while a change of it is under way.
            if voters == expected && members.iter().all(|member| member["note"].is_null()) {
                return;
            }
            assert!(began.elapsed() < 10 * DEADLINE, "the voters are not {expected:?}: {status}");
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Connects with the keys of the operator; see [`connect`].
    pub(super) fn client(&self) -> blocking::Client {
        connect(&self.servers, &self.folder.path().join("orders/admin"))
    }

    /// Prints the duration of an operation, and the longest time without an acknowledged command.
    pub(super) fn measure<T>(&self, name: &str, operation: impl FnOnce() -> T) -> T {
        // Discard the pauses so far.
        self.writer.next_pause();
        let began = Instant::now();
        let result = operation();
        let took = began.elapsed();
        let pause = self.writer.next_pause();
        println!("{name}: {:.1} s, longest pause {:.1} s", took.as_secs_f64(), pause.as_secs_f64());
        result
    }
}

/// A client that writes numbers.
#[derive(Default)]
pub(super) struct Writer {
    /// Longest time that a command took since [`Writer::next_pause`]. `None` until a command is acknowledged.
    longest: Arc<Mutex<Option<Duration>>>,
}

impl Writer {
    /// Returns the longest time that a command took since the last call of this method.
    ///
    /// The command that is in flight may turn out to be the slowest, so this first waits for the next acknowledgement.
    pub(super) fn next_pause(&self) -> Duration {
        let before = self.longest.lock().unwrap().take().unwrap_or_default();
        loop {
            thread::sleep(Duration::from_millis(10));
            if let Some(last) = self.longest.lock().unwrap().take() {
                return last.max(before);
            }
        }
    }

    /// Starts the client, which writes until the returned sender is dropped.
    pub(super) fn start<'scope>(
        &self,
        scope: &'scope thread::Scope<'scope, '_>,
        network: &'scope Network,
    ) -> (Sender<()>, thread::ScopedJoinHandle<'scope, ()>) {
        let (running, stop) = channel();
        let longest = Arc::clone(&self.longest);
        let writing = scope.spawn(move || write_until(&network.client(), &stop, &longest));
        (running, writing)
    }
}

/// Moves this thread to the network of the servers, and connects to the cluster.
pub(super) fn connect(servers: &Servers, identity: &Path) -> blocking::Client {
    servers.enter_network().unwrap();
    let client = Client::builder(endpoints())
        .transport(CurveTransport::from_folder(identity).unwrap())
        .connect_timeout(DEADLINE)
        .call_timeout(DEADLINE);
    blocking::Client::connect(client).unwrap()
}

/// Writes numbers until the sender of `stop` is dropped. Then checks the last number. Keeps the
/// longest time that a command took in `longest`.
pub(super) fn write_until(
    client: &blocking::Client,
    stop: &Receiver<()>,
    longest: &Mutex<Option<Duration>>,
) {
    let mut written = String::new();
    for number in 1_u64.. {
        if stop.try_recv() == Err(TryRecvError::Disconnected) {
            break;
        }
        written = number.to_string();
        let began = Instant::now();
        client.call_bytes(kv::set("number", &written)).unwrap();
        let mut longest = longest.lock().unwrap();
        *longest = Some(began.elapsed().max(longest.unwrap_or_default()));
    }
    let read = client.query_bytes(kv::get("number")).unwrap();
    assert_eq!(read.answer, kv::value(Some(&written)));
}

pub(super) fn address(server: usize) -> String {
    format!("10.0.0.{server}")
}

/// Returns the client endpoints of all servers, including the addresses 11 to 13, to which a test moves them.
fn endpoints() -> Vec<String> {
    (1..=5).chain(11..=13).map(|server| format!("tcp://{}:7400", address(server))).collect()
}
