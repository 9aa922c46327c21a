//! Tests the console with a split network, with partitions, and with an encrypted archive in S3. The scenarios are in
//! `surroundings.js`.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use age::secrecy::ExposeSecret as _;
use quorate_tests::{Cluster, Process, free_ports, quorate, skipped, succeed, wait_until};
use serde_json::{Value, json};

use super::{Console, run_script, serve_script};
use crate::production::backup::seaweedfs;
use crate::typescript::project::Project;

#[tokio::test]
#[ignore = "soak"]
async fn console_follows_the_majority_of_a_split_network() {
    let flags = ["dev", "--test", "--module", "counter", "-o", "json"];
    let (mut dev, output) = Process::with_output(quorate().args(flags).stdin(Stdio::piped()));
    let mut events = output.map(|line| line.unwrap().parse::<Value>().unwrap());
    let listening = events.next().unwrap();
    assert_eq!(events.next().unwrap()["event"], "ready");
    let endpoint = listening["endpoints"][0].as_str().unwrap();
    let console = Console::start(quorate().args(["console", "--port=0", "--endpoints", endpoint]));

    let mut orders = dev.stdin.take().unwrap();
    let carry_out = async |words: &[&str]| {
        if let ["quorate", arguments @ ..] = words {
            succeed(quorate().args(arguments).args(["--endpoints", endpoint]));
            return;
        }
        writeln!(orders, "{}", words.join(" ")).unwrap();
        let event = events.next().unwrap();
        assert!(event["error"].is_null(), "{event}");
    };
    serve_script("splitNetwork", &json!({ "address": console.address }), carry_out).await;
}

#[tokio::test]
#[ignore = "soak"]
async fn each_partition_has_its_own_data_and_commands() {
    let project = Project::of_template("partitioned");
    let port = free_ports().to_string();
    let mut dev = project.quorate(&["dev", "--watch", "bank=.", "--partitions", "2"]);
    dev.args(["--client-port", &port, "--data-dir", "data"]).stdin(Stdio::null());
    let (_dev, mut output) = Process::with_output(&mut dev);
    assert!(output.any(|line| line.unwrap() == "ready"));

    let console = Console::start(&mut project.quorate(&["console", "--port=0", "--all-services"]));
    let carry_out = async |words: &[&str]| {
        succeed(project.quorate(&words[1..]).args(["--service", "bank"]));
    };
    serve_script("partitions", &json!({ "address": console.address }), carry_out).await;
}

/// Starts SeaweedFS on the loopback address, with the bucket `backups`. Returns it with the port of its S3 API.
async fn start_s3(weed: &Path, directory: &Path) -> (Process, u16) {
    let identities = json!({ "identities": [{
        "name": "backup",
        "actions": ["Admin"],
        "credentials": [{ "accessKey": "backup", "secretKey": "secret" }],
    }] });
    fs::write(directory.join("s3.json"), identities.to_string()).unwrap();
    let first_port = free_ports();
    let mut server = Command::new(weed);
    server.current_dir(directory).stdout(Stdio::null()).stderr(Stdio::null());
    server.args(["server", "-dir=.", "-ip=127.0.0.1", "-s3", "-s3.config=s3.json"]);
    server.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=100", "-s3.port.iceberg=0"]);
    server.args(["-volume.max=30", "-volume.minFreeSpace=100MiB"]);
    for (part, port) in ["s3", "master", "volume", "filer"].iter().zip((first_port..).step_by(2)) {
        server.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={}", port + 1)]);
    }
    let server = Process::spawn(&mut server);
    wait_until("S3 listens", async || TcpStream::connect(("127.0.0.1", first_port)).is_ok()).await;

    fs::write(directory.join("orders"), "s3.bucket.create -name backups\n").unwrap();
    let master = format!("-master=127.0.0.1:{}.{}", first_port + 2, first_port + 3);
    let orders = fs::File::open(directory.join("orders")).unwrap();
    succeed(Command::new(weed).args(["shell", &master]).stdin(orders));
    (server, first_port)
}

#[tokio::test]
#[ignore = "soak"]
async fn history_comes_from_an_encrypted_archive_in_s3() {
    let weed = match seaweedfs() {
        Ok(weed) => weed,
        Err(error) => return skipped(format!("history from S3: no SeaweedFS: {error:#}")),
    };
    let directory = tempfile::tempdir().unwrap();
    let (_s3, port) = start_s3(&weed, directory.path()).await;
    let mut cluster = Cluster::start(1).await.unwrap();
    let with_archive = |arguments: &[&str]| {
        let mut command = cluster.quorate_command(arguments);
        command.envs([
            ("QUORATE_ARCHIVE", "s3://backups/prod"),
            ("AWS_ENDPOINT_URL", &format!("http://127.0.0.1:{port}")),
            ("AWS_ACCESS_KEY_ID", "backup"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_REGION", "eu-central-1"),
        ]);
        command
    };

    let key = age::pq::Identity::generate();
    let key_file = directory.path().join("key");
    fs::write(&key_file, key.to_string().expose_secret()).unwrap();
    let recipient = key.to_public().to_string();
    let backup = ["backup", "run", "--interval", "1s", "--encrypt-to", &recipient];
    let _backup = Process::spawn(&mut with_archive(&backup));
    let verify = ["backup", "verify", "--no-replay"];
    let has_snapshot = async || with_archive(&verify).output().unwrap().status.success();
    wait_until("the archive has a snapshot", has_snapshot).await;

    let console = Console::start(with_archive(&["console", "--port=0", "--key"]).arg(key_file));
    let without_key = Console::start(&mut with_archive(&["console", "--port=0"]));
    let parameters = json!({ "address": console.address, "otherAddress": without_key.address });
    run_script("encryptedArchive", &parameters, &mut cluster).await;
}
