//! Deploys random sequences of the changes that the manual teaches, with writes in between. After each deployment, a
//! plain rollback must succeed unless the deployment has said that it closes the way back. Some conversions round the
//! values, on the way there or back. The rows must always equal a model, so no activation without consent loses a value.
//!
//! To run more sequences:
//!
//! ```text
//! QUORATE_SEED=5000 QUORATE_CASES=20 cargo test --test cluster typescript::rollbacks::rollback_succeeds -- --ignored
//! ```

mod design;

use std::collections::BTreeMap;
use std::process::Command;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, quorate_binary, release, wait_until};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::json;

use self::design::{Change, Design, Row};
use super::number;
use super::project::{Project, run, succeeded};

const CHANGES_PER_SEQUENCE: usize = 3;
/// A write chooses one of this many ids, so some writes replace a row.
const IDS: u64 = 6;

struct Sequence<'a> {
    cluster: &'a Cluster,
    project: &'a Project,
    seed: u64,
    random: ChaCha12Rng,
    design: Design,
    model: BTreeMap<u64, Row>,
}

impl<'a> Sequence<'a> {
    /// Installs the first version, and makes each change.
    fn run(cluster: &'a Cluster, project: &'a Project, seed: u64) {
        let random = ChaCha12Rng::seed_from_u64(seed);
        let mut sequence = Self {
            cluster,
            project,
            seed,
            random,
            design: Design::default(),
            model: BTreeMap::new(),
        };
        sequence.build();
        sequence.deploy(&["--mode=reinstall", "--break-clients", "--yes"]);
        sequence.write_and_compare();
        let mut unused = Change::ALL.to_vec();
        // Each sequence has a conversion that changes values in a way that the types do not show.
        let first = Change::OF_VALUES[seed as usize % Change::OF_VALUES.len()];
        unused.retain(|change| *change != first);
        sequence.make(first);
        for _ in 0..CHANGES_PER_SEQUENCE {
            let position = sequence.random.next_u32() as usize % unused.len();
            sequence.make(unused.remove(position));
        }
    }

    fn make(&mut self, change: Change) {
        self.design.0.push(change);
        self.build();
        let mut consent = Vec::new();
        if change.is_one_way() {
            let deploy = ["module", "deploy", "target/counter.wasm", "--wait=10m", "--yes"];
            let (code, said) = run(&mut self.quorate(&deploy));
            assert_eq!(code, Some(6), "{}\n{said}", self.case());
            self.compare();
            consent.push("--accept=cards.amount");
        }
        let said = self.deploy(&consent);
        self.model.values_mut().for_each(|row| change.convert(row));
        self.write_and_compare();

        // Each write uses all that is new, so no warning is a false alarm.
        let (code, answer) = run(&mut self.quorate(&["module", "rollback", "--yes"]));
        let is_closed = said.contains("closes the way back");
        assert_eq!(code != Some(0), is_closed, "{}\n{said}\n{answer}", self.case());
        if is_closed {
            assert!(!answer.contains("--skip-data-check"), "{answer}");
        } else {
            self.design.0.pop();
            self.model.values_mut().for_each(|row| change.convert_back(row));
            self.write_and_compare();
            self.design.0.push(change);
            assert!(
                self.deploy(&["--accept=withdrawn-module"]).contains("has withdrawn"),
                "{}",
                self.case()
            );
            self.model.values_mut().for_each(|row| change.convert(row));
        }
        self.write_and_compare();
    }

    fn build(&self) {
        self.project.set_module(&self.design.source());
        self.project.build();
    }

    fn deploy(&self, flags: &[&str]) -> String {
        let deploy = ["module", "deploy", "target/counter.wasm", "--wait=10m"];
        let (code, said) = run(self.quorate(&deploy).args(flags));
        assert_eq!(code, Some(0), "{}\n{said}", self.case());
        said
    }

    fn write_and_compare(&mut self) {
        // The first row has the code that all rows get once the unique index allows that.
        let id = if self.model.is_empty() { 0 } else { 1 + self.random.next_u64() % IDS };
        let row = self.design.row(id, self.random.next_u64() % 1000);
        let put = json!({ "put": { "id": id, "row": row } }).to_string();
        succeeded(&mut self.quorate(&["call", &put]));
        self.model.insert(id, row);
        self.compare();
    }

    fn compare(&self) {
        let output = self.quorate(&["query", "all"]).output().unwrap();
        let rows = serde_json::from_slice::<BTreeMap<u64, Row>>(&output.stdout);
        assert_eq!(rows.ok().as_ref(), Some(&self.model), "{}\n{output:?}", self.case());
    }

    fn quorate(&self, arguments: &[&str]) -> Command {
        let mut command = self.project.quorate(&["--timeout=5m"]);
        command.env("QUORATE_ENDPOINTS", self.cluster.endpoints().join(",")).args(arguments);
        command
    }

    fn case(&self) -> String {
        format!("QUORATE_SEED={}: {:?}", self.seed, self.design)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn rollback_succeeds_unless_the_deployment_has_closed_the_way_back() {
    let project = Project::counter();
    let first_seed = number("QUORATE_SEED", 0);
    for seed in (0..number("QUORATE_CASES", 4)).map(|case| first_seed.wrapping_add(case)) {
        let mut cluster = Cluster::start_module("counter").await.unwrap();
        if !seed.is_multiple_of(2) {
            let follower = cluster.follower().await.unwrap();
            cluster.kill_node(follower).unwrap();
        }
        tokio::task::block_in_place(|| Sequence::run(&cluster, &project, seed));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn node_of_the_last_release_follows_deployments_and_rollbacks() {
    let old = release::last_binary();
    let settings =
        Settings { binary: Some(old.clone()), module: "counter".to_owned(), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    for node in [NodeId(1), NodeId(2)] {
        cluster.stop_node(node).await.unwrap();
        cluster.set_binary(node, &quorate_binary());
        cluster.restart_node(node).unwrap();
        cluster.wait_until_ready(node).await.unwrap();
    }
    // This build leads, so that node 3 must follow what it proposes.
    let lead = async || cluster.quorate(&["cluster", "lead", "1"]).unwrap().status.success();
    wait_until("node 1 leads", lead).await;
    // A module that this release builds needs a level that node 3 lacks.
    let project = Project::counter_of(old);
    tokio::task::block_in_place(|| Sequence::run(&cluster, &project, number("QUORATE_SEED", 0)));
    cluster.equal_hash().await.unwrap();
}
