//! Runs the template `partitioned`, a bank, with `quorate dev --watch --partitions`.
//!
//! That one process builds the module, runs four clusters, and relays the messages between them.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_guest::partition_of;
use quorate_tests::{Process, free_ports};
use rustix::process::Signal;

use super::{CRATE, CrateDir, quorate, succeeded, target_dir};

#[test]
#[ignore = "soak"]
fn transfer_crosses_partitions_and_outlives_a_restart() {
    let dir = CrateDir::create("partitioned");
    let folder = &dir.folder;
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.lock"), folder.join("Cargo.lock"))
        .unwrap();
    let port = free_ports().to_string();

    // Returns the command that runs `count` partitions, always with the same data directory.
    let dev = |count: &str| {
        let mut dev = Command::new(env!("CARGO_BIN_EXE_quorate"));
        dev.args(["dev", "--watch", "--offline", "--data-dir", "data", "--client-port", &port]);
        dev.args(["--partitions", count]).env("CARGO_TARGET_DIR", target_dir());
        dev.current_dir(folder).stdin(Stdio::null());
        dev
    };
    let start = || {
        let (process, mut lines) = Process::with_output(&mut dev("4"));
        assert!(lines.any(|line| line.unwrap() == "ready"));
        (process, lines)
    };
    // Runs a command line on the partition of `key`, and returns its output.
    let run = |key: &str, line: &str| {
        let line = format!("--service {CRATE} --partition {} {line}", partition_of(key, 4));
        let output = quorate(folder, &line.split(' ').collect::<Vec<_>>());
        succeeded(&line, &output);
        String::from_utf8(output.stdout).unwrap()
    };

    // Transfers 30 from alice to an account in another partition, and waits for the expected balance there.
    let mut others = ["bob", "carol", "dave", "erin"].into_iter();
    let to = others.find(|name| partition_of(name, 4) != partition_of("alice", 4)).unwrap();
    let transfer = |expected: &str| {
        run("alice", &format!("call transfer from=alice to={to} amount=30"));
        let deadline = Instant::now() + Duration::from_secs(60);
        while !run(to, &format!("query balance account={to}")).contains(expected) {
            assert!(Instant::now() < deadline, "the money does not arrive");
        }
    };

    // The first transfer arrives. Then the process is stopped.
    let (mut process, _lines) = start();
    run("alice", "call open account=alice");
    run(to, &format!("call open account={to}"));
    run("alice", "call deposit account=alice amount=100");
    transfer("30");
    process.signal(Signal::INT);
    assert!(process.wait().unwrap().success());

    // The data cannot be used with another number of partitions. With the same number, transfers continue.
    assert_eq!(dev("2").status().unwrap().code(), Some(2));
    let (mut process, _lines) = start();
    transfer("60");
    assert!(run("alice", "query balance account=alice").contains("40"));

    // They also continue if the receiver starts empty, although it has then lost the earlier messages.
    process.signal(Signal::INT);
    assert!(process.wait().unwrap().success());
    let receiver = format!("data/{CRATE}/partition-{}", partition_of(to, 4));
    fs::remove_dir_all(folder.join(receiver)).unwrap();
    let _running = start();
    run(to, &format!("call open account={to}"));
    transfer("30");
}

#[test]
#[ignore = "soak"]
fn order_split_doubles_the_service_with_its_data() {
    let dir = CrateDir::create("partitioned");
    let folder = &dir.folder;
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.lock"), folder.join("Cargo.lock"))
        .unwrap();
    let port = free_ports().to_string();
    let start = || {
        let mut dev = Command::new(env!("CARGO_BIN_EXE_quorate"));
        dev.args(["dev", "--watch", "--offline", "--data-dir", "data", "--client-port", &port]);
        dev.args(["--partitions", "1"]).env("CARGO_TARGET_DIR", target_dir());
        let (process, mut lines) =
            Process::with_output(dev.current_dir(folder).stdin(Stdio::piped()));
        assert!(lines.any(|line| line.unwrap() == "ready"));
        (process, lines)
    };
    let run = |line: &str| {
        let line = format!("--service {CRATE} {line}");
        succeeded(&line, &quorate(folder, &line.split(' ').collect::<Vec<_>>()))
    };

    // Of two partitions, the first has alice, and the second carol.
    let (mut process, mut lines) = start();
    for (name, amount) in [("alice", 70), ("carol", 30)] {
        run(&format!("call open account={name}"));
        run(&format!("call deposit account={name} amount={amount}"));
    }
    writeln!(process.stdin.as_mut().unwrap(), "split").unwrap();
    let verdict = lines.by_ref().map(Result::unwrap).find(|line| line.contains("split: "));
    assert_eq!(verdict, Some(format!("split: {CRATE} has 2 partitions")));
    assert!(lines.any(|line| line.unwrap() == "ready"));
    assert_eq!(run("query total --all-partitions"), "70\n30\n");

    // The same command line keeps both partitions.
    process.signal(Signal::INT);
    assert!(process.wait().unwrap().success());
    let _running = start();
    assert_eq!(run("query balance account=carol"), "30\n");
}
