//! Runs the template `partitioned`, a bank, with `quorate dev --watch --partitions`.
//!
//! That one process builds the module, runs a cluster for each partition, and relays the messages between them. A
//! transfer to an account in another partition is such a message.

use std::fs;
use std::io::{BufReader, Lines, Write as _};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_guest::partition_of;
use quorate_tests::{Process, free_ports};
use rustix::process::Signal;

use super::{CRATE, CrateDir, quorate, succeeded, target_dir};

/// A crate from the template. Each run of `quorate dev` in it has the same ports and the same data directory.
struct Bank {
    dir: CrateDir,
    client_port: String,
}

impl Bank {
    fn create() -> Self {
        let dir = CrateDir::create("partitioned");
        // Use the versions of this workspace, whose crates are in cargo's cache.
        let lock = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.lock");
        fs::copy(lock, dir.folder.join("Cargo.lock")).unwrap();
        Self { dir, client_port: free_ports().to_string() }
    }

    /// Returns the command that runs this many partitions.
    fn dev(&self, partitions: u32) -> Command {
        let mut dev = Command::new(env!("CARGO_BIN_EXE_quorate"));
        dev.args(["dev", "--watch", "--offline", "--data-dir", "data"]);
        dev.args(["--client-port", &self.client_port, "--partitions", &partitions.to_string()]);
        dev.env("CARGO_TARGET_DIR", target_dir());
        dev.current_dir(&self.dir.folder).stdin(Stdio::null());
        dev
    }

    /// Runs a command line of the CLI for the service, and returns its output.
    fn run(&self, line: &str) -> String {
        let line = format!("--service {CRATE} {line}");
        let arguments: Vec<_> = line.split(' ').collect();
        succeeded(&line, &quorate(&self.dir.folder, &arguments))
    }

    /// Like [`Self::run`], on the partition that has `key`, out of four.
    fn run_at(&self, key: &str, line: &str) -> String {
        self.run(&format!("--partition {} {line}", partition_of(key, 4)))
    }

    /// Transfers 30 from alice, and waits until the receiver has the expected balance.
    fn transfer_30(&self, to: &str, expected: &str) {
        self.run_at("alice", &format!("call transfer from=alice to={to} amount=30"));
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.run_at(to, &format!("query balance account={to}")).contains(expected) {
            assert!(Instant::now() < deadline, "the money does not arrive");
        }
    }
}

/// Starts `quorate dev`, and waits until it is ready. Returns the process and the rest of its output.
fn start(dev: &mut Command) -> (Process, Lines<BufReader<ChildStdout>>) {
    let (process, mut lines) = Process::with_output(dev);
    assert!(lines.any(|line| line.unwrap() == "ready"));
    (process, lines)
}

/// Stops `quorate dev` with Ctrl+C.
fn stop(process: &mut Process) {
    process.signal(Signal::INT);
    assert!(process.wait().unwrap().success());
}

#[test]
#[ignore = "soak"]
fn transfer_crosses_partitions_and_outlives_a_restart() {
    let bank = Bank::create();
    // Choose a receiver in a different partition from alice.
    let mut others = ["bob", "carol", "dave", "erin"].into_iter();
    let to = others.find(|name| partition_of(name, 4) != partition_of("alice", 4)).unwrap();

    // The first transfer arrives.
    let (mut process, _lines) = start(&mut bank.dev(4));
    bank.run_at("alice", "call open account=alice");
    bank.run_at(to, &format!("call open account={to}"));
    bank.run_at("alice", "call deposit account=alice amount=100");
    bank.transfer_30(to, "30");
    stop(&mut process);

    // The data cannot be used with another number of partitions. With the same number, transfers continue.
    assert_eq!(bank.dev(2).status().unwrap().code(), Some(2));
    let (mut process, _lines) = start(&mut bank.dev(4));
    bank.transfer_30(to, "60");
    assert!(bank.run_at("alice", "query balance account=alice").contains("40"));
    stop(&mut process);

    // Transfers also continue if the receiver's partition is wiped, and so has lost the earlier messages.
    let receiver = format!("data/{CRATE}/partition-{}", partition_of(to, 4));
    fs::remove_dir_all(bank.dir.folder.join(receiver)).unwrap();
    let _running = start(&mut bank.dev(4));
    bank.run_at(to, &format!("call open account={to}"));
    bank.transfer_30(to, "30");
}

#[test]
#[ignore = "soak"]
fn order_split_doubles_the_service_with_its_data() {
    let bank = Bank::create();

    // Start with one partition. After the split into two, alice belongs to the first, and carol to the second.
    let (mut process, mut lines) = start(bank.dev(1).stdin(Stdio::piped()));
    for (name, amount) in [("alice", 70), ("carol", 30)] {
        bank.run(&format!("call open account={name}"));
        bank.run(&format!("call deposit account={name} amount={amount}"));
    }
    // Type the order `split` into `quorate dev`.
    writeln!(process.stdin.as_mut().unwrap(), "split").unwrap();
    let verdict = lines.by_ref().map(Result::unwrap).find(|line| line.contains("split: "));
    assert_eq!(verdict, Some(format!("split: {CRATE} has 2 partitions")));
    assert!(lines.any(|line| line.unwrap() == "ready"));
    assert_eq!(bank.run("query total --all-partitions"), "70\n30\n");

    // A restart keeps both partitions, although its command line still says `--partitions 1`.
    stop(&mut process);
    let _running = start(bank.dev(1).stdin(Stdio::piped()));
    assert_eq!(bank.run("query balance account=carol"), "30\n");

    // A correction finds the partition of a row, and that of a new row's owner, whatever partition key it is given.
    assert!(bank.run("data delete balances carol --yes").ends_with("of partition 2\n"));
    let created = bank.run("data set balances carol 31 --partition-key alice --yes");
    assert!(created.ends_with("of partition 2\n"), "{created}");
    assert_eq!(bank.run("query balance account=carol"), "31\n");
}
