//! Tests who may connect to a secure cluster, and what each may do there.
//!
//! Each cluster has three identities in its directory `keys/`: the operator `admin`, the operator `viewer`, who may
//! only look, and the client `billing`. An identity has a CURVE key for ZeroMQ, and an operator also has a certificate.

use std::thread;
use std::time::Duration;

use quorate_client::{
    Client, ClientBuilder, ConnectError, ConnectionState, CurveTransport, ZmqTransport,
};
use quorate_tests::{Cluster, Settings, kv, wait_until};
use quorate_zmtp::curve::SecretKey;

use super::network::Network;

async fn secure_cluster() -> Cluster {
    Cluster::start_with(Settings { secure: true, ..Settings::default() }).await.unwrap()
}

/// Returns a client with the keys of `name`.
fn client(cluster: &Cluster, name: &str) -> ClientBuilder {
    let transport = CurveTransport::from_folder(cluster.keys().join(name)).unwrap();
    Client::builder(cluster.endpoints()).transport(transport)
}

/// Checks that a client cannot connect. It keeps trying, so a refusal shows as a timeout. `why` describes the client.
async fn assert_refused(client: ClientBuilder, why: &str) {
    // Longer than one attempt at each node takes.
    let connected = client.connect_timeout(Duration::from_secs(2)).connect().await;
    assert!(matches!(connected, Err(ConnectError::TimedOut { .. })), "{why}: {connected:?}");
}

#[tokio::test]
async fn only_clients_with_a_known_key_connect() {
    let cluster = secure_cluster().await;
    let billing = client(&cluster, "billing").connect().await.unwrap();
    billing.call_bytes(kv::set("a", "1")).await.unwrap();

    let plain = Client::builder(cluster.endpoints()).transport(ZmqTransport);
    let refused = plain.connect().await;
    assert!(matches!(refused, Err(ConnectError::IdentityRequired { .. })), "{refused:?}");
    let cluster_key = std::fs::read_to_string(cluster.keys().join("cluster.pub")).unwrap();
    let unknown = CurveTransport::new(cluster_key.trim().parse().unwrap(), SecretKey::generate());
    let unknown = Client::builder(cluster.endpoints()).transport(unknown);
    assert_refused(unknown, "a client with a key that nobody knows").await;
    billing.query_bytes(kv::get("a")).await.unwrap();
}

#[tokio::test]
async fn session_belongs_to_the_client_that_opened_it() {
    let cluster = secure_cluster().await;
    let billing = client(&cluster, "billing").connect().await.unwrap();
    let (session, secret) = billing.session().unwrap();
    // Even with the secret, and even as an operator, another client cannot continue the session.
    let stolen = client(&cluster, "admin").resume(session, secret).connect().await;
    assert!(matches!(stolen, Err(ConnectError::NoSession { .. })), "{stolen:?}");
    billing.call_bytes(kv::set("a", "1")).await.unwrap();
    assert_eq!(billing.session(), Some((session, secret)));
}

#[tokio::test]
async fn viewer_changes_nothing_and_sees_no_stored_data() {
    let cluster = secure_cluster().await;
    let run = |arguments: &[&str]| {
        let mut command = cluster.quorate_command(arguments);
        command.env("QUORATE_IDENTITY", cluster.keys().join("viewer")).output().unwrap()
    };
    for arguments in [&["cluster", "status"][..], &["query", r#"{"get":{"key":"a"}}"#]] {
        let output = run(arguments);
        assert!(output.status.success(), "{output:?}");
    }
    let counter = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/counter.wasm");
    for arguments in [
        &["module", "deploy", counter][..],
        &["limits", "set", "sessions-max=1"],
        &["cluster", "seat", "open", "4"],
        &["data", "list"],
        &["data", "get", "values", "a", "--stale"],
        &["data", "export"],
        &["call", r#"{"set":{"key":"a","value":"1"}}"#],
    ] {
        let output = run(arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains("error[not-allowed]: "), "{arguments:?}: {errors}");
    }
    // `admin` may write and see the data. The audit log has both the viewer's refused read and the admin's allowed one.
    assert!(cluster.quorate(&["call", "set", "key=a", "value=1"]).unwrap().status.success());
    assert!(cluster.quorate(&["data", "list", "values"]).unwrap().status.success());
    let logs: String = cluster.ids().into_iter().map(|id| cluster.log(id)).collect();
    for (name, result) in [("viewer", "not-allowed"), ("admin", "ok")] {
        let words = ["audit", "/v1/data/entries", name, result];
        assert!(logs.lines().any(|line| words.iter().all(|word| line.contains(word))), "{logs}");
    }
}

/// Nodes read their file `clients` every ten seconds.
#[tokio::test]
#[ignore = "soak"]
async fn removed_client_is_disconnected() {
    let cluster = secure_cluster().await;
    let billing = client(&cluster, "billing").connect().await.unwrap();
    for node in cluster.ids() {
        let file = cluster.keys().join(format!("seat-{node}/clients"));
        let clients = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, clients.replace("\nbilling ", "\n# billing ")).unwrap();
    }
    wait_until("the client is disconnected", async || {
        *billing.state().borrow() != ConnectionState::Connected
    })
    .await;
    assert_refused(client(&cluster, "billing"), "a removed client").await;
}

/// Sends the request of a web page to the three ports of the first simulated server, and prints the answers.
const POST_TO_EVERY_PORT: &str = r"
# The node may close the connection after the first line.
trap '' PIPE
for port in 7400 7401 7402; do
    exec {socket}<>/dev/tcp/10.0.0.1/$port
    printf 'POST /v1/members HTTP/1.1\r\nHost: 10.0.0.1:%s\r\nOrigin: http://example.org\r\n\r\n' $port >&$socket || true
    timeout 10 cat <&$socket | tr -d '\0' || true
done
";

/// Opens ten thousand connections to these ports, and holds them in the background for a minute without sending.
const CONNECT_AND_WAIT: &str = r"
setsid bash -c '
    ulimit -n 12000
    for _ in {1..3334}; do
        for port in 7400 7401 7402; do exec {socket}<>/dev/tcp/10.0.0.1/$port; done
    done
    touch connected
    sleep 60
' > /dev/null 2>&1 &
until [ -e connected ]; do sleep 0.1; done
";

#[test]
#[ignore = "soak"]
fn strangers_disturb_nobody() {
    // Four simulated servers: three for the nodes, and one for the stranger.
    let Some(network) = Network::create(4, 3) else { return };
    thread::scope(|scope| {
        // A client writes until `keep_writing` is dropped. None of its commands may fail.
        let (keep_writing, writer) = network.writer.start(scope, &network);
        // This returns when the first command is answered.
        network.writer.next_pause();
        // Make node 1, which the stranger will call, the leader. Its term must not change afterwards.
        network.quorate("cluster lead 1");
        let term = || network.quorate("cluster status")["nodes"][0]["term"].clone();
        let before = term();

        // The stranger starts a node with the cluster's name and the id 3, but with keys of its own.
        std::fs::create_dir(network.folder.path().join("foreign")).unwrap();
        let addresses = "--host 10.0.0.1 --host 10.0.0.2 --host 10.0.0.4";
        network.quorate(&format!("identity new foreign/orders {addresses}"));
        network.start(4, "foreign/orders/seat-3");

        let answers = network.run(4, POST_TO_EVERY_PORT);
        assert!(!answers.contains("200 OK"), "{answers}");
        network.run(4, CONNECT_AND_WAIT);

        // A new client can still connect. It needs its own thread, which moves into the network of the servers.
        scope.spawn(|| network.client().call_bytes(kv::set("a", "1")).unwrap()).join().unwrap();
        assert_eq!(term(), before, "there was an election");
        let log = network.run(1, "cat log");
        for refused in [
            "refused a connection to the raft port",
            "refused an admin connection",
            "connection refused: too many connections without a key from this address",
        ] {
            assert!(log.contains(refused), "{refused} is missing in {log}");
        }
        drop(keep_writing);
        writer.join().unwrap();
    });
}

async fn secure_node() -> Cluster {
    let settings = Settings { secure: true, http: true, nodes: 1, ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

#[tokio::test]
async fn wrong_keys_are_named_before_anything_changes() {
    let cluster = secure_node().await;
    let run = |identity: &str, arguments: &str| {
        let mut command = cluster.quorate_command(&arguments.split(' ').collect::<Vec<_>>());
        command.current_dir(cluster.folder()).env("QUORATE_IDENTITY", identity).output().unwrap()
    };
    let copy = |from: &str, to: &str| {
        std::fs::copy(cluster.folder().join(from), cluster.folder().join(to)).unwrap();
    };
    assert!(run("keys/admin", "identity new other --host a").status.success());
    // Set up two mistakes. The viewer gets a certificate of another cluster. `other/admin` gets this cluster's public
    // key, so it reaches the node with a CURVE key that is not listed.
    copy("other/admin/tls.crt", "keys/viewer/tls.crt");
    copy("other/admin/tls.key", "keys/viewer/tls.key");
    copy("keys/cluster.pub", "other/admin/cluster.pub");
    for (identity, arguments, slug, cause) in [
        ("keys/billing", "session list", "not-allowed", "is the identity of a client"),
        ("keys/viewer", "session list", "not-allowed", "the node refuses your certificate"),
        ("other/admin", "session list", "not-allowed", "does not accept the key"),
        ("keys/admin", "access add ann --viewer --ca other", "invalid-input", "another cluster"),
    ] {
        let errors = String::from_utf8(run(identity, arguments).stderr).unwrap();
        let is_named = errors.starts_with(&format!("error[{slug}]")) && errors.contains(cause);
        assert!(is_named, "{identity} {arguments}: {errors}");
    }

    // The HTTP API names the cause too: a viewer may not open a stream as a worker.
    // The CURVE key serves as the token, and the header `Quorate-Capability` marks a worker.
    let key = std::fs::read_to_string(cluster.keys().join("viewer/curve.key")).unwrap();
    let headers = format!("Authorization: Bearer {}\r\nQuorate-Capability: a=b\r\n", key.trim());
    let (code, body) = cluster.post(cluster.ids()[0], "/v1/stream", &headers, "").await.unwrap();
    assert!(code == 403 && body.contains("viewer may not send commands"), "{code} {body}");
}

/// A node disconnects a client whose rights have changed. It must accept the key again at once, because libzmq
/// reconnects after 100 ms, and gives up for good if its key is refused then.
#[tokio::test]
#[ignore = "soak"]
async fn client_with_changed_rights_can_connect_again_at_once() {
    use quorate_client::Transport as _;

    let cluster = secure_node().await;
    let transport = CurveTransport::from_folder(cluster.keys().join("billing")).unwrap();
    let endpoint = cluster.endpoints().remove(0);
    let mut connection = transport.connect(endpoint.clone()).await.unwrap();
    let list = cluster.keys().join("seat-1/clients");
    // In the node's list of clients, take away the right to send commands.
    let clients = std::fs::read_to_string(&list).unwrap();
    std::fs::write(list, clients.replace("command,query", "query")).unwrap();
    // `None` means that the node has closed the connection.
    let closed = tokio::time::timeout(Duration::from_secs(60), connection.incoming.recv()).await;
    assert_eq!(closed, Ok(None));
    transport.connect(endpoint).await.unwrap();
    let billing = client(&cluster, "billing").connect().await.unwrap();
    assert!(billing.call_bytes(kv::set("a", "1")).await.is_err());
}
