//! Tests the alert rules in packaging/, with made-up series and with a real Prometheus that scrapes real nodes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_protocol::NodeId;
use quorate_runtime::metrics::{Metrics, RequestKind, Slug};
use quorate_tests::{Cluster, Process, Settings, free_ports, skipped, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::health::{succeeds, tiny};
use crate::recovery::full_disk::SmallDisk;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/prometheus/alerts.yml");
/// A module whose commands say what to do, for example to trap.
const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/probe.wasm");
/// A *failpoint* makes a node fail on purpose. With `panic:the-poison`, it crashes when it applies a command that
/// contains this text.
const POISON: &str = "the-poison";

#[test]
fn every_rule_is_documented_and_has_a_test() {
    let tests = Path::new(RULES).with_file_name("alerts_test.yml");
    let rules = fs::read_to_string(RULES).unwrap();
    let tested = fs::read_to_string(tests).unwrap();
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(tested.contains(alert), "{alert} has no test");
        assert!(
            include_str!("../../docs/reference/alerts.md").contains(alert),
            "{alert} is not documented"
        );
    }
}

/// Prometheus interpolates inside a bucket, so any other threshold fires for values below it.
#[test]
fn thresholds_of_quantiles_are_bounds_of_buckets() {
    let metrics = Metrics::new();
    // A metric with labels appears with its first value.
    let commands = RequestKind { kind: Slug("command") };
    metrics.client_request_duration.get_or_create(&commands).observe(0.0);
    let page = metrics.encode();

    let rules = fs::read_to_string(RULES).unwrap();
    let quantiles: Vec<_> = rules.split("histogram_quantile(").skip(1).collect();
    assert!(!quantiles.is_empty());
    for quantile in quantiles {
        let (operand, rest) = quantile.split_once(" > ").unwrap();
        let mut words = operand.split(['(', '[', '{']);
        let histogram = words.find(|word| word.ends_with("_bucket")).unwrap();
        let bound = format!("le=\"{}\"", rest.split_whitespace().next().unwrap());
        let has_bound = |line: &str| line.starts_with(histogram) && line.contains(&bound);
        assert!(page.lines().any(has_bound), "{histogram} has no bucket with {bound}");
    }
}

#[test]
#[ignore = "soak"]
fn rules_pass_their_tests() {
    let tests = Path::new(RULES).with_file_name("alerts_test.yml");
    succeeds(Command::new("promtool").args(["test", "rules"]).arg(tests));
}

/// A running Prometheus with the alert rules. It scrapes every second.
pub(crate) struct Prometheus {
    _process: Process,
    pub(crate) url: String,
    _directory: TempDir,
}

impl Prometheus {
    /// Starts Prometheus with these jobs. A *job* is a named group of targets to scrape; see [`job`].
    pub(crate) fn start(jobs: &[Value]) -> Self {
        let directory = TempDir::new().unwrap();
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": [RULES],
            "scrape_configs": jobs,
        });
        fs::write(directory.path().join("prometheus.yml"), config.to_string()).unwrap();
        let address = format!("127.0.0.1:{}", free_ports());
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}")).current_dir(&directory);
        let process = Process::spawn(command.stderr(Stdio::null()));
        Self { _process: process, url: format!("http://{address}"), _directory: directory }
    }

    /// Returns the values of a label in the result of a query, or `None` if Prometheus does not answer yet. Sleeps
    /// first, because callers poll, and each query starts a process.
    pub(crate) async fn query(&self, query: &str, label: &str) -> Option<BTreeSet<String>> {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let mut command = Command::new("promtool");
        let output = command.args(["query", "instant", "-o", "json", &self.url, query]).output();
        let samples: Vec<Value> = serde_json::from_slice(&output.unwrap().stdout).ok()?;
        samples.iter().map(|sample| Some(sample["metric"][label].as_str()?.to_owned())).collect()
    }

    /// Returns the alerts of a job that have fired so far, without the prefix `Quorate`.
    async fn fired(&self, job: &str) -> Option<BTreeSet<String>> {
        let query = format!(r#"max_over_time(ALERTS{{job="{job}",alertstate="firing"}}[1h])"#);
        let names = self.query(&query, "alertname").await?;
        Some(names.iter().map(|name| name.replace("Quorate", "")).collect())
    }

    /// Checks that the alerts have not fired yet, runs `cause`, and waits until they fire.
    async fn check_alerts(&self, job: &str, alerts: &[&str], cause: impl AsyncFnOnce()) {
        let before = wait_for("Prometheus answers", async || self.fired(job).await).await.unwrap();
        assert!(!alerts.iter().any(|alert| before.contains(*alert)), "too early: {before:?}");
        cause().await;
        self.wait_for_alerts(job, alerts).await;
    }

    /// Waits until all these alerts have fired.
    async fn wait_for_alerts(&self, job: &str, alerts: &[&str]) {
        let have_fired = async || {
            let fired = self.fired(job).await?;
            alerts.iter().all(|alert| fired.contains(*alert)).then_some(())
        };
        wait_for(&format!("{alerts:?} fire"), have_fired).await.unwrap();
    }
}

/// Returns the Prometheus job that scrapes all nodes of a cluster.
pub(crate) fn job(name: &str, cluster: &Cluster) -> Value {
    let targets: Vec<_> = cluster.ids().into_iter().map(|id| cluster.admin_address(id)).collect();
    json!({ "job_name": name, "static_configs": [{ "targets": targets }] })
}

/// Causes each alert on real nodes, except those that need ten minutes or more, and those about file descriptors,
/// stalls and dropped log lines.
#[tokio::test]
#[ignore = "soak"]
async fn alerts_fire_the_first_time_that_their_cause_occurs() {
    let Some(disk) = SmallDisk::mount() else {
        return skipped("alerts: this process may not mount");
    };
    // The nodes compare their data often, so that they soon notice a difference.
    let raft = r#"consistency-check-interval = "2s""#.to_owned();
    // Three nodes, a secure single node on a small disk, and a foreign cluster that Prometheus does not scrape.
    // `tiny(1)` returns the settings for one node with a module that compiles quickly.
    let (cluster, single, other) = tokio::join!(
        Cluster::start_with(Settings { raft, ..Settings::default() }),
        Cluster::start_with(Settings {
            secure: true,
            module: PROBE.to_owned(),
            data: Some(disk.path().to_owned()),
            ..tiny(1)
        }),
        Cluster::start_with(tiny(1)),
    );
    let mut cluster = cluster.unwrap();
    let single = single.unwrap();
    let mut other = other.unwrap();

    // Prometheus scrapes the secure node with the certificate of a viewer.
    let viewer = single.keys().join("viewer");
    let mut secure = job("quorate-single", &single);
    secure["scheme"] = "https".into();
    secure["tls_config"] = json!({
        "ca_file": viewer.join("ca.crt"),
        "cert_file": viewer.join("tls.crt"),
        "key_file": viewer.join("tls.key"),
        "server_name": "node",
    });
    let prometheus = Prometheus::start(&[job("quorate", &cluster), secure]);
    let healthy = async || prometheus.query("quorate_server_has_leader == 1", "instance").await;
    wait_for("all nodes are scraped", async || healthy().await.filter(|nodes| nodes.len() == 4))
        .await
        .unwrap();
    tokio::join!(
        break_cluster(&prometheus, &mut cluster, &mut other),
        break_host(&prometheus, &single, &disk)
    );
}

/// Causes the alerts about a cluster, one after another. `other` is a foreign cluster that takes a member's
/// address.
async fn break_cluster(prometheus: &Prometheus, cluster: &mut Cluster, other: &mut Cluster) {
    let [first, second, third] = [1, 2, 3].map(NodeId);
    let address = cluster.raft_address(third).to_string();

    let elections = async || cause_elections(cluster);
    prometheus.check_alerts("quorate", &["FrequentElections"], elections).await;

    let wrong_port = async || restart_on_wrong_port(cluster, third, &address).await;
    prometheus.check_alerts("quorate", &["NodeCutOff", "VoterMissing"], wrong_port).await;

    let different_data = async || skip_command_on_one_node(cluster, third).await;
    prometheus.check_alerts("quorate", &["StateHashMismatch"], different_data).await;

    // Node 3 stops because its data differs. The node of the foreign cluster then listens at its address.
    let take_address = async || {
        cluster.wait_until_ended(third).await.unwrap();
        move_node(other, first, &address).await;
    };
    prometheus.check_alerts("quorate", &["OtherCluster"], take_address).await;
    // Node 1 warns of the foreign node, but stays ready.
    let (_, readiness) = cluster.get(first, "/readyz?verbose").await.unwrap();
    assert!(readiness.contains("another cluster") && readiness.ends_with("\nok\n"), "{readiness}");

    let lose_majority = async || cluster.kill_node(second).unwrap();
    prometheus.check_alerts("quorate", &["NoLeader"], lose_majority).await;
    prometheus.wait_for_alerts("quorate", &["NodeDown"]).await;
}

fn cause_elections(cluster: &Cluster) {
    // The alert needs more than five changes of the leader within an hour. This asks for ten.
    for node in ["1", "2"].repeat(5) {
        // Ignore the exit code: even a failed handover causes an election.
        cluster.quorate(&["cluster", "lead", node]).unwrap();
    }
}

/// Restarts a node on a new Raft port, while it still tells the others the `advertised` address.
async fn restart_on_wrong_port(cluster: &mut Cluster, node: NodeId, advertised: &str) {
    cluster.stop_node(node).await.unwrap();
    let advertise = format!("QUORATE_LISTEN__ADVERTISE_RAFT=tcp://{advertised}");
    let wrapper = ["env", "QUORATE_LISTEN__RAFT=tcp://127.0.0.1:0", &advertise].map(str::to_owned);
    cluster.restart_node_under(node, &wrapper).unwrap();
}

/// Makes the data of a node differ from that of the others.
async fn skip_command_on_one_node(cluster: &mut Cluster, node: NodeId) {
    // Only this node crashes at the command.
    cluster.stop_node(node).await.unwrap();
    cluster.set_failpoint(node, Some(&format!("panic:{POISON}")));
    cluster.restart_node(node).unwrap();
    cluster.wait_until_ready(node).await.unwrap();
    succeeds(&mut cluster.quorate_command(&["call", "set", "key=a", &format!("value={POISON}")]));
    cluster.wait_until_ended(node).await.unwrap();

    // The node has printed the `quorate repair skip` that gets it past the command.
    let output = cluster.output(node);
    let skip = output.lines().find_map(|line| line.trim().strip_prefix("quorate repair skip "));
    succeeds(cluster.quorate_command(&["repair", "skip", "--yes"]).args(skip.unwrap().split(' ')));
    cluster.restart_node(node).unwrap();
}

/// Restarts a node with another Raft address.
async fn move_node(cluster: &mut Cluster, node: NodeId, address: &str) {
    cluster.stop_node(node).await.unwrap();
    let file = cluster.folder().join(format!("node-{node}.toml"));
    let config = fs::read_to_string(&file).unwrap();
    fs::write(file, config.replace(&cluster.raft_address(node).to_string(), address)).unwrap();
    cluster.restart_node(node).unwrap();
}

/// Causes the alerts about a single node: its module, its disk and its identity.
async fn break_host(prometheus: &Prometheus, single: &Cluster, disk: &SmallDisk) {
    // Fills the disk with a file, except for this many MiB.
    let leave_free = |name: &str, mebibytes: u64| {
        let file = fs::File::create(disk.path().join(name)).unwrap();
        let bytes = disk.free_bytes() - (mebibytes << 20);
        rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes).unwrap();
    };
    let trap = async || {
        // The second command overflows the total.
        let add = format!(r#"{{"number":1,"action":{{"add":{}}}}}"#, u64::MAX);
        for _ in 0..2 {
            single.quorate(&["call", &add, "--timeout", "60s"]).unwrap();
        }
    };
    prometheus.check_alerts("quorate-single", &["ModuleTraps"], trap).await;
    // The disk gets nearly full, the certificates nearly expire, and the file `clients` is damaged.
    let neglect = async || {
        // `DiskFilling` fires below 300 MiB plus twice the size of the data. The node still takes commands.
        leave_free("first", 200);
        // Certificates are valid for 1825 days, so these expire in 15. The alert fires below 30 days.
        let mut renew = Command::new("faketime");
        renew.args(["-f", "-1810d"]).arg(single.folder().join("quorate"));
        succeeds(renew.args(["identity", "renew"]).arg(single.keys()));
        fs::write(single.keys().join("seat-1/clients"), "no list of clients at all").unwrap();
    };
    let alerts = ["DiskFilling", "CertificateExpires", "IdentityUnusable"];
    prometheus.check_alerts("quorate-single", &alerts, neglect).await;
    // `DiskFull` fires when less is free than the node's reserve of 64 MiB.
    prometheus
        .check_alerts("quorate-single", &["DiskFull"], async || leave_free("second", 40))
        .await;
}
