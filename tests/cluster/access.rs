//! Tests `quorate access`, which adds, rotates and revokes clients and operators while a secure cluster runs.
//!
//! A node admits the clients in its file `clients`, and those in the replicated list that `quorate access` changes.
//! A revocation overrides the file. Each test starts real processes with the identities `keys/admin`, `keys/viewer`
//! and `keys/billing` (a client). The helpers name an identity by its path below the cluster's directory.
//!
//! An *identity* is a directory with a CURVE key for ZeroMQ, and a token for HTTP. That of an operator also has a
//! certificate for the admin API, which the authority in `--ca` signs. A *viewer* is an operator who may change
//! nothing.

mod recovery;

use std::fs;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use quorate_client::{Client, ClientBuilder, CurveTransport, Transport as _};
use quorate_protocol::NodeId;
use quorate_tests::{Cluster, DEADLINE, Settings, generate_identity, kv};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::live;

/// The status of [`http_status`] for an admitted token: the request gets as far as its unknown path.
const ADMITTED: u16 = 404;
/// The status of [`http_status`] for a token that is unknown or revoked.
const REFUSED: u16 = 401;

/// Starts a secure cluster with the module `kv` and the HTTP API.
async fn start(nodes: u16) -> Cluster {
    let settings = Settings { nodes, secure: true, http: true, ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

/// Returns the CLI with the arguments in `line`. It runs in the cluster's directory, with the identity at this path.
fn command(cluster: &Cluster, identity: &str, line: &str) -> Command {
    let mut command = cluster.quorate_command(&line.split(' ').collect::<Vec<_>>());
    if !line.contains("--timeout") {
        command.args(["--timeout", "60s"]);
    }
    command.current_dir(cluster.folder()).env("QUORATE_IDENTITY", identity);
    command
}

fn run_as(cluster: &Cluster, identity: &str, line: &str) -> Output {
    command(cluster, identity, line).output().unwrap()
}

/// Runs a command line as the operator `admin`.
fn run(cluster: &Cluster, line: &str) -> Output {
    run_as(cluster, "keys/admin", line)
}

/// Checks that a command has succeeded, and returns its standard output.
#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Checks the exit code, and that standard error contains all `parts`. The code is 1 for a refusal, 2 for wrong usage,
/// and 5 for an unhealthy cluster.
#[track_caller]
fn assert_fails(output: &Output, code: i32, parts: &[&str]) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(parts.iter().all(|part| errors.contains(part)), "{parts:?} in {errors}");
}

/// Returns the rows of `quorate access list`, with single spaces. For example:
///
/// - `bob viewer cluster admin`: bob has the role viewer, and was added to the cluster's list by admin.
/// - `billing command,query file`: billing is in the file. Such a key shows its rights instead of a role, even after
///   it is copied into the cluster's list.
fn rows(cluster: &Cluster, identity: &str) -> Vec<String> {
    let text = succeeded(run_as(cluster, identity, "access list"));
    text.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// Returns a ZeroMQ transport with the CURVE key of an identity.
fn transport(cluster: &Cluster, identity: &str) -> CurveTransport {
    CurveTransport::from_folder(cluster.folder().join(identity)).unwrap()
}

fn client(cluster: &Cluster, identity: &str) -> ClientBuilder {
    let client = Client::builder(cluster.endpoints()).transport(transport(cluster, identity));
    client.connect_timeout(DEADLINE)
}

/// Returns the HTTP header line with the token of an identity.
fn authorization(cluster: &Cluster, identity: &str) -> String {
    let token = fs::read_to_string(cluster.folder().join(identity).join("token")).unwrap();
    format!("Authorization: Bearer {}\r\n", token.trim())
}

/// Returns the HTTP status for a token, or `None` if the node does not answer. The path does not exist, so the
/// request needs neither a leader nor a module.
async fn http_status(cluster: &Cluster, node: NodeId, authorization: &str) -> Option<u16> {
    cluster.post(node, "/v1/nothing", authorization, "").await.ok().map(|(status, _)| status)
}

/// Checks that each of these nodes admits an identity, over HTTP and over ZeroMQ, or refuses it if `expected` is false.
async fn assert_admitted(cluster: &Cluster, nodes: &[NodeId], identity: &str, expected: bool) {
    for node in nodes {
        let status = http_status(cluster, *node, &authorization(cluster, identity)).await;
        assert_eq!(status, Some(if expected { ADMITTED } else { REFUSED }), "{identity} at {node}");
        let connected = transport(cluster, identity).connect(cluster.endpoint(*node)).await;
        assert_eq!(connected.is_ok(), expected, "{identity} at {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_client_calls_a_module_with_a_binary_codec_by_name() {
    let cluster = start(1).await;
    succeeded(run(&cluster, "access add shop --out shop"));
    succeeded(run_as(&cluster, "shop", "call set key=a value=1"));
    let answer = succeeded(run_as(&cluster, "shop", "query get key=a"));
    assert_eq!(answer, succeeded(run(&cluster, "query get key=a")));
    let refused = run_as(&cluster, "shop", r#"call {"sett":{}}"#);
    assert_fails(&refused, 2, &["the module does not accept this"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_connections_and_streams_on_all_nodes() {
    let cluster = start(3).await;
    let nodes = cluster.ids();

    // A new client works on all nodes at once.
    let added = succeeded(run(&cluster, "access add shop --out shop"));
    assert!(added.ends_with("admitted on nodes 1, 2 and 3\n"), "{added}");
    assert_admitted(&cluster, &nodes, "shop", true).await;
    let shop = client(&cluster, "shop").connect().await.unwrap();
    shop.call_bytes(kv::set("a", "1")).await.unwrap();

    // At each node, shop opens a socket and two HTTP streams. The client billing opens one stream, `bystander`.
    let key_a = r#"{"key":"a"}"#;
    let mut sockets = Vec::new();
    let mut streams = Vec::new();
    let [of_shop, of_billing] =
        ["shop", "keys/billing"].map(|identity| authorization(&cluster, identity));
    for node in &nodes {
        sockets.push(transport(&cluster, "shop").connect(cluster.endpoint(*node)).await.unwrap());
        for path in ["/v1/live/get", "/v1/stream/watch"] {
            streams.push(live::open(&cluster, *node, path, &of_shop, key_a).await);
        }
    }
    assert!(streams.iter().all(|stream| stream.status == 200), "{streams:?}");
    let mut bystander = live::open(&cluster, nodes[0], "/v1/live/get", &of_billing, key_a).await;

    // The revocation closes all connections of shop. Only billing sees a value that is written afterwards.
    assert_eq!(succeeded(run(&cluster, "access revoke shop")), "revoked on nodes 1, 2 and 3\n");
    let secret = r#"{"key":"a","value":"secret"}"#;
    let (status, _) = cluster.post(nodes[0], "/v1/call/set", &of_billing, secret).await.unwrap();
    assert_eq!(status, 200);
    assert_admitted(&cluster, &nodes, "shop", false).await;
    for mut socket in sockets {
        assert_eq!(timeout(DEADLINE, socket.incoming.recv()).await, Ok(None));
    }
    for stream in streams {
        let rest = stream.rest().await.unwrap();
        assert!(!rest.contains("secret"), "{rest}");
    }
    // Read the stream of billing until the new value arrives.
    while !bystander.next().await.unwrap().data.to_string().contains("secret") {}

    // The name can be used again only with `--reuse-name`, and the revoked key never.
    assert_fails(&run(&cluster, "access add shop --out shop-2"), 1, &["--reuse-name"]);
    assert!(!cluster.folder().join("shop-2").exists());
    assert_fails(&run(&cluster, "access add shop --out shop --reuse-name"), 1, &["was revoked"]);
    succeeded(run(&cluster, "access add shop --out shop-2 --query-only --reuse-name"));
    assert_admitted(&cluster, &nodes, "shop", false).await;
    let header = authorization(&cluster, "shop-2");
    // The new identity may only send queries.
    assert_eq!(cluster.post(nodes[1], "/v1/call/set", &header, secret).await.unwrap().0, 403);
    assert_eq!(cluster.post(nodes[1], "/v1/query/get", &header, key_a).await.unwrap().0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn rotated_client_of_the_file_keeps_its_name_and_its_session() {
    let cluster = start(1).await;
    let nodes = cluster.ids();
    let status = async || {
        let (_, status) = cluster.get(nodes[0], "/v1/status").await.unwrap();
        serde_json::from_str::<Value>(&status).unwrap()
    };
    let before = status().await;
    let old = client(&cluster, "keys/billing").connect().await.unwrap();
    let (session, secret) = old.session().unwrap();

    // Three mistakes are refused: there is no old key yet, `--ca` is only for operators, and the directory exists.
    assert_fails(&run(&cluster, "access revoke billing --old-key"), 1, &["only one key"]);
    assert_fails(
        &run(&cluster, "access rotate billing --ca keys --out new"),
        2,
        &["--is-operator"],
    );
    assert_fails(
        &run(&cluster, "access rotate billing --out keys/billing"),
        1,
        &["identity-exists"],
    );

    // A rotation adds a second key, and can be repeated. The old key still works.
    for _ in 0..2 {
        succeeded(run(&cluster, "access rotate billing --out new"));
    }
    assert_fails(&run(&cluster, "access rotate billing --out third"), 1, &["two keys already"]);
    let listed = ["billing (old key) command,query cluster admin", "billing client cluster admin"];
    // The rows are sorted by name, so the first one is that of admin.
    assert_eq!(rows(&cluster, "keys/viewer")[1..3], listed);
    old.call_bytes(kv::set("a", "1")).await.unwrap();

    // After the old key is revoked, the new one resumes the session.
    succeeded(run(&cluster, "access revoke billing --old-key"));
    // Repeating the revocation succeeds, with a remark.
    let again = run(&cluster, "access revoke billing --old-key");
    assert!(String::from_utf8_lossy(&again.stderr).contains("nothing was revoked now"));
    succeeded(again);
    assert_admitted(&cluster, &nodes, "keys/billing", false).await;
    let new = client(&cluster, "new").resume(session, secret).connect().await.unwrap();
    assert_eq!(new.session(), Some((session, secret)));

    // The list has had two changes: the rotation and the revocation, whose repeats do not count. The file has had none.
    let after = status().await;
    assert_eq!((&before["access-version"], &after["access-version"]), (&json!("0"), &json!("2")));
    assert_eq!(before["clients-hash"], after["clients-hash"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_an_operator_ends_with_its_key() {
    let cluster = start(1).await;
    // The CLI finds the nodes with its CURVE key, and then calls the admin API with its certificate. Give the identity
    // the valid key of the viewer, so that only the certificate can cause a refusal.
    let assert_certificate_refused = |identity: &str| {
        let folder = cluster.folder();
        fs::copy(folder.join("keys/viewer/curve.key"), folder.join(identity).join("curve.key"))
            .unwrap();
        let output = run_as(&cluster, identity, "limits show");
        assert_fails(&output, 1, &["not-allowed", "is not in the list of clients and operators"]);
    };

    // The last administrator cannot be revoked, and viewers cannot revoke anybody. Then add alice, an administrator,
    // and bob, a viewer.
    assert_fails(&run(&cluster, "access revoke admin"), 1, &["could no longer change the cluster"]);
    assert_fails(&run_as(&cluster, "keys/viewer", "access revoke billing"), 1, &["not-allowed"]);
    assert_fails(&run(&cluster, "access add alice --ca keys"), 2, &["--operator"]);
    succeeded(run(&cluster, "access add alice --operator --ca keys"));
    succeeded(run(&cluster, "access add bob --viewer --ca keys"));
    // Renewing signs all certificates in `keys` again. Those of alice and bob must still work below.
    succeeded(run(&cluster, "identity renew keys"));
    assert_fails(&run_as(&cluster, "keys/bob", "access revoke alice"), 1, &["may look"]);

    // The rotation needs `--ca`, to sign the new certificate of alice.
    assert_fails(&run(&cluster, "access rotate alice --out alice-2"), 2, &["--ca"]);
    succeeded(run_as(&cluster, "keys/alice", "access rotate alice --ca keys --out alice-2"));
    // An operator must use the new key to revoke the old one. That also revokes the old certificate.
    let revoke = "access revoke alice --old-key";
    assert_fails(&run_as(&cluster, "keys/alice", revoke), 1, &["your new one"]);
    succeeded(run_as(&cluster, "alice-2", revoke));
    assert_certificate_refused("keys/alice");

    // A revoked operator's certificate stays invalid when a client reuses the name.
    succeeded(run_as(&cluster, "alice-2", "access revoke admin"));
    succeeded(run_as(&cluster, "alice-2", "access add admin --out admin-2 --reuse-name"));
    assert_certificate_refused("keys/admin");
    let expected = [
        "admin client cluster alice",
        "alice operator cluster alice",
        "billing command,query file",
        "bob viewer cluster admin",
        "viewer query file",
    ];
    assert_eq!(rows(&cluster, "keys/bob"), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_without_a_key_ends_with_the_older_of_two_lines() {
    let cluster = start(1).await;
    let keys = cluster.folder().join("keys");

    // A certificate from `quorate identity` names only its holder, and no CURVE key. So it must stop working as soon as
    // any key of its holder is revoked.
    //
    // Generate two such identities for alice, in the directories `old` and `new`. Keep their lines for the import below.
    let mut lines = String::new();
    for folder in ["old", "new"] {
        let directory = cluster.folder().join(folder);
        lines += &generate_identity(&keys, &directory, "alice", Some("admin")).unwrap();
    }
    fs::write(cluster.folder().join("lines"), lines).unwrap();

    // The import takes the first of her two lines as the old key. `--via` goes directly to the admin API, so that
    // only the certificate is checked.
    succeeded(run(&cluster, "access import lines"));
    let list = format!("access list --via {}", cluster.admin_address(NodeId(1)));
    succeeded(run_as(&cluster, "old", &list));
    succeeded(run(&cluster, "access revoke alice --old-key"));
    assert_fails(&run_as(&cluster, "old", &list), 1, &["not-allowed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_who_race_lose_no_change_and_no_key() {
    let cluster = start(1).await;

    // Run six commands at once: four add different clients, and two add the same name.
    let names = ["a", "b", "c", "d"].map(|name| format!("access add {name} --out {name}"));
    let twins = ["one", "other"].map(|out| format!("access add twin --out {out}"));
    let spawn = |line: &String| {
        let mut command = command(&cluster, "keys/admin", line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let running: Vec<_> = names.iter().chain(&twins).map(spawn).collect();
    let outputs: Vec<_> =
        running.into_iter().map(|child| child.wait_with_output().unwrap()).collect();

    // All four clients are admitted, and exactly one of the twins.
    for (name, output) in ["a", "b", "c", "d"].into_iter().zip(&outputs) {
        assert!(output.status.success(), "{output:?}");
        assert_admitted(&cluster, &cluster.ids(), name, true).await;
    }
    let twin_outputs = &outputs[names.len()..];
    let (winner, loser_output) = if twin_outputs[0].status.success() {
        ("one", &twin_outputs[1])
    } else {
        ("other", &twin_outputs[0])
    };
    assert_fails(loser_output, 1, &["admits twin already"]);
    assert_admitted(&cluster, &cluster.ids(), winner, true).await;

    // The directory of one client cannot be reused for a different client.
    assert_fails(&run(&cluster, "access add e --out a"), 1, &["identity-exists"]);
    assert_admitted(&cluster, &cluster.ids(), "a", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_command_goes_on_with_its_key() {
    let cluster = start(1).await;
    let key_file = cluster.folder().join("shop/curve.key");

    // Kill the command as soon as it has written the key.
    let mut add = command(&cluster, "keys/admin", "access add shop --out shop");
    let mut running = add.stdout(Stdio::null()).spawn().unwrap();
    let written = async {
        while !key_file.exists() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(DEADLINE, written).await.unwrap();
    running.kill().unwrap();
    running.wait().unwrap();

    // The second run admits that key, and does not generate another.
    let key = fs::read_to_string(&key_file).unwrap();
    succeeded(run(&cluster, "access add shop --out shop"));
    assert_eq!(fs::read_to_string(&key_file).unwrap(), key);
    assert_admitted(&cluster, &cluster.ids(), "shop", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_clients_no_longer_need_the_file() {
    let mut cluster = start(1).await;
    let node = cluster.ids()[0];

    // The file lists admin, viewer and billing. The import skips the revoked viewer, can be repeated, and refuses a
    // malformed file.
    succeeded(run(&cluster, "access revoke viewer"));
    for _ in 0..2 {
        let imported = succeeded(run(&cluster, "access import keys/clients"));
        assert!(imported.starts_with("imported 2 of 3 keys on node 1\nskipped"), "{imported}");
    }
    fs::write(cluster.folder().join("wrong"), "# header\nshop key\n").unwrap();
    assert_fails(&run(&cluster, "access import wrong"), 2, &["wrong: line 2: 2 words"]);

    // With an empty file, the node still admits the imported clients.
    cluster.stop_node(node).await.unwrap();
    fs::write(cluster.keys().join("seat-1/clients"), "# nobody\n").unwrap();
    cluster.restart_node(node).unwrap();
    cluster.wait_until_ready(node).await.unwrap();
    assert_admitted(&cluster, &[node], "keys/billing", true).await;
    let expected = ["admin command,query cluster admin", "billing command,query cluster admin"];
    assert_eq!(rows(&cluster, "keys/admin"), expected);
}
