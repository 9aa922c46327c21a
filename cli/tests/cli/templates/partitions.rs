//! Runs the template `partitioned` with `quorate dev --watch --partitions`.

use std::fs;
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
    let run = |key: &str, line: &str| {
        let line = format!("--service {CRATE} --partition {} {line}", partition_of(key, 4));
        let output = quorate(folder, &line.split(' ').collect::<Vec<_>>());
        succeeded(&line, &output);
        String::from_utf8(output.stdout).unwrap()
    };
    let mut others = ["bob", "carol", "dave", "erin"].into_iter();
    let to = others.find(|it| partition_of(it, 4) != partition_of("alice", 4)).unwrap();
    let transfer = |expected: &str| {
        run("alice", &format!("call transfer from=alice to={to} amount=30"));
        let deadline = Instant::now() + Duration::from_secs(60);
        while !run(to, &format!("query balance account={to}")).contains(expected) {
            assert!(Instant::now() < deadline, "the money does not arrive");
        }
    };

    let (mut process, _lines) = start();
    run("alice", "call open account=alice");
    run(to, &format!("call open account={to}"));
    run("alice", "call deposit account=alice amount=100");
    transfer("30");
    process.signal(Signal::INT);
    assert!(process.wait().unwrap().success());

    assert_eq!(dev("2").status().unwrap().code(), Some(2));
    let _running = start();
    transfer("60");
    assert!(run("alice", "query balance account=alice").contains("40"));
}
