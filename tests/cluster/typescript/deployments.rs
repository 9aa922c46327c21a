//! A deployment on a real node reads only the rows that it must, and no index is ever wrong after it.

use std::collections::BTreeMap;

use quorate_admin_api::{CheckReport, DataCheckReport};
use quorate_core::stored_modules::hash_of;
use quorate_tests::{Cluster, Settings};
use rand_chacha::ChaCha12Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::number;
use super::project::{Project, succeeded};
use crate::http::call;

/// More than one batch of the check.
const INVOICES: u64 = 1100;

const SOURCE: &str = r#"import { command, defineModule, t, table } from "quorate";

const Invoice = t.object({ cents: t.uint(), isVoid: t.boolean(), tags: t.json(), /* field */ });
const invoices = table("invoices", t.uint(), Invoice)
  .index("revenue", t.uint(), (_invoice) => 0, { totals: { sum: (invoice) => invoice.cents } });

export default defineModule({
  commands: {
    set: command({
      args: { ids: t.array(t.uint()), cents: t.uint(), isVoid: t.boolean() },
      handler(cx, { ids, cents, isVoid }) {
        for (const id of ids) {
          if (cents === 0) invoices.delete(cx, id);
          else invoices.set(cx, id, { cents, isVoid, tags: { [`tag-${id}`]: true }, /* value */ });
        }
      },
    }),
    sum: command({ returns: t.uint(), handler: (cx) => invoices.revenue.sum(cx, { eq: 0 }) }),
  },
});
"#;

const FORGETFUL_MIGRATION: &str = "  stateVersion: 2,
  migrateFrom: {
    1: (cx) => invoices.migrate(cx, Invoice, ({ cents, isVoid, tags }) => ({ cents, isVoid, tags })),
  },
  commands: {";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    First,
    ChangedLine,
    /// The index leaves void invoices out.
    Voiding,
    WithNote,
    /// The index is staged, and fails at a void invoice.
    Stuck,
    /// A second index loops once for each cent.
    Costly,
    /// Migrates the rows of `WithNote`, and forgets their notes.
    Forgetful,
}

impl Version {
    fn source(self) -> String {
        match self {
            Self::First => SOURCE.to_owned(),
            Self::ChangedLine => SOURCE.replace("cents === 0", "cents < 1"),
            Self::Voiding => SOURCE.replace("=> 0,", "=> (_invoice.isVoid ? undefined : 0),"),
            Self::Stuck => SOURCE
                .replace("=> 0, {", "=> (_invoice.isVoid ? -1 : 1), { staged: true,")
                .replace("(cx) => invoices.revenue.sum(cx, { eq: 0 })", "() => 0"),
            Self::Costly => SOURCE.replace(
                "Invoice)\n",
                "Invoice).index('slow', t.uint(), ({ cents }) => { while (cents > 0) cents--; return 0; })",
            ),
            Self::Forgetful => SOURCE.replace("  commands: {", FORGETFUL_MIGRATION),
            Self::WithNote => SOURCE
                .replace("/* field */", "note: t.string().optional()")
                .replace("/* value */", "note: 'оплачено'"),
        }
    }
}

#[derive(Clone, Copy)]
struct Invoice {
    cents: u64,
    is_void: bool,
}

const PAID: Invoice = Invoice { cents: 10, is_void: false };
const VOID: Invoice = Invoice { cents: 10, is_void: true };

struct Shop {
    cluster: Cluster,
    hashes: BTreeMap<Version, String>,
    invoices: BTreeMap<u64, Invoice>,
    calls: u64,
}

impl Shop {
    /// Stores all versions in a new cluster. The first one is then active.
    async fn start() -> Self {
        let settings =
            Settings { nodes: 1, module: "counter".to_owned(), http: true, ..Settings::default() };
        let cluster = Cluster::start_with(settings).await.unwrap();
        let project = Project::counter();
        let mut hashes = BTreeMap::new();
        for version in [
            Version::Forgetful,
            Version::Costly,
            Version::ChangedLine,
            Version::Voiding,
            Version::WithNote,
            Version::Stuck,
            Version::First,
        ] {
            project.set_module(&version.source());
            let file = project.build();
            hashes.insert(version, hash_of(&std::fs::read(&file).unwrap()).to_string());
            let mut deploy =
                cluster.quorate_command(&["--yes", "module", "deploy", &file, "--wait", "10m"]);
            succeeded(deploy.args(["--mode", "reinstall", "--break-clients"]));
        }
        Self { cluster, hashes, invoices: BTreeMap::new(), calls: 0 }
    }

    async fn call(&mut self, name: &str, body: Value) -> String {
        self.calls += 1;
        let key = format!("call-{}", self.calls);
        call(&self.cluster, 0, &format!("/v1/call/{name}"), &key, &body.to_string()).await
    }

    /// An invoice of 0 cents is deleted.
    async fn set(&mut self, ids: impl IntoIterator<Item = u64>, invoice: Invoice) {
        let ids: Vec<u64> = ids.into_iter().collect();
        self.invoices.extend(ids.iter().map(|id| (*id, invoice)));
        self.call("set", json!({ "ids": ids, "cents": invoice.cents, "isVoid": invoice.is_void }))
            .await;
    }

    async fn post(&self, version: Version, action: &str, options: Value) -> String {
        self.try_post(version, action, options).await.unwrap()
    }

    async fn try_post(
        &self,
        version: Version,
        action: &str,
        mut options: Value,
    ) -> Result<String, String> {
        // The tests go back and forth between the versions.
        let mut accepted = options["accept"].as_array().cloned().unwrap_or_default();
        accepted.push("withdrawn-module".into());
        options["accept"] = accepted.into();
        let path = format!("/v1/modules/{}/{action}", self.hashes[&version]);
        let node = self.cluster.ids()[0];
        let (status, body) =
            self.cluster.post_admin(node, &path, &options.to_string()).await.unwrap();
        if status == 200 { Ok(body) } else { Err(body) }
    }

    async fn check(&self, version: Version, accept: &[&str]) -> DataCheckReport {
        let report = self.post(version, "check", json!({ "accept": accept })).await;
        serde_json::from_str::<CheckReport>(&report).unwrap().data.unwrap_or_default()
    }

    /// Activates a version, and compares its sum with the model. Returns the number of log entries that it took.
    async fn activate(&mut self, version: Version, options: Value) -> u64 {
        let before = self.applied_index().await;
        self.post(version, "activate", options).await;
        let entries = self.applied_index().await - before;
        let counted = self
            .invoices
            .values()
            .filter(|invoice| !invoice.is_void || version != Version::Voiding);
        let sum: u64 = counted.map(|invoice| invoice.cents).sum();
        assert_eq!(self.call("sum", json!({})).await, sum.to_string(), "{version:?}");
        entries
    }

    async fn applied_index(&self) -> u64 {
        let (_, overview) = self.cluster.get(self.cluster.ids()[0], "/v1/modules").await.unwrap();
        serde_json::from_str::<quorate_admin_api::ModuleOverview>(&overview).unwrap().applied_index
    }
}

async fn changed_line_reads_no_rows(shop: &mut Shop) {
    assert_eq!(shop.check(Version::ChangedLine, &[]).await.values, 0);
    // The leader may expire idempotency keys at the same time.
    assert!(shop.activate(Version::ChangedLine, json!({})).await <= 2);
}

/// The active module writes no index entry for the void invoice, so no changed key points to the stale entry.
async fn index_that_differs_only_after_the_check_is_rebuilt(shop: &mut Shop) {
    let report = shop.check(Version::Voiding, &[]).await;
    assert_eq!((report.values, report.warnings), (2 * INVOICES, vec![]));
    shop.set([500], VOID).await;
    shop.activate(Version::Voiding, json!({})).await;
}

async fn rollback_reads_only_the_rows_written_since(shop: &mut Shop) {
    shop.set([500], PAID).await;
    shop.activate(Version::First, json!({})).await;
    shop.set([INVOICES], PAID).await;
    for action in ["pause", "resume"] {
        succeeded(&mut shop.cluster.quorate_command(&["--yes", "module", action, "set"]));
    }
    let report = shop.check(Version::Voiding, &[]).await;
    assert_eq!((report.values, report.warnings), (2, vec![]), "one row and its entry");
    shop.set([600], VOID).await;
    let report = shop.check(Version::Voiding, &[]).await;
    assert!(report.values <= 4 && report.warnings[0].contains("invoices-revenue"), "{report:?}");
    shop.activate(Version::Voiding, json!({})).await;
}

async fn accepting_a_loss_does_not_read_again(shop: &mut Shop) {
    shop.activate(Version::WithNote, json!({ "skip-data-check": true })).await;
    shop.set([600], PAID).await;
    let refused = shop.check(Version::First, &[]).await;
    assert_eq!(refused.changes[0].place, "invoices.note");
    // A second reading would count this row.
    shop.set([INVOICES + 1], PAID).await;
    let accepted = shop.check(Version::First, &["invoices.note"]).await;
    assert_eq!((accepted.values, accepted.error), (refused.values, None));
    shop.activate(Version::First, json!({ "accept": ["invoices.note"] })).await;
}

async fn rollback_does_not_wait_for_a_staged_index(shop: &mut Shop) {
    shop.set([700], VOID).await;
    let error = shop.check(Version::Stuck, &[]).await.error.unwrap();
    assert!(error.contains("invoices-revenue") && error.contains("700"), "{error}");
    shop.post(Version::Stuck, "activate", json!({ "skip-data-check": true })).await;
    shop.activate(Version::First, json!({})).await;
}

/// A step of the trial has enough fuel for the first row, but a command has not. The second row stops the trial too.
async fn new_index_that_is_too_costly_names_its_row(shop: &mut Shop) {
    for cents in [10_000_000, 1 << 40] {
        shop.set([77], Invoice { cents, is_void: false }).await;
        let refusal = shop.try_post(Version::Costly, "activate", json!({})).await.unwrap_err();
        assert!(refusal.contains("out-of-fuel, in invoices, at the key 77"), "{refusal}");
        assert_eq!(refusal.contains("cannot fill its indexes"), cents == 1 << 40, "{refusal}");
    }
}

/// Writes a few invoices before each check, and between the check and the activation.
async fn sums_stay_right_through_random_deployments(shop: &mut Shop) {
    shop.set(0..INVOICES + 2, Invoice { cents: 0, is_void: false }).await;
    let mut random = ChaCha12Rng::seed_from_u64(number("QUORATE_SEED", 1));
    let mut below = |limit: u64| random.next_u64() % limit;
    for _ in 0..number("QUORATE_CASES", 30) {
        let version =
            [Version::First, Version::ChangedLine, Version::Voiding][below(4).min(2) as usize];
        for is_before_check in [true, false] {
            for _ in 0..below(3) {
                shop.set([below(3)], Invoice { cents: below(3), is_void: below(3) == 0 }).await;
            }
            if is_before_check {
                shop.check(version, &[]).await;
            }
        }
        shop.activate(version, json!({ "skip-data-check": below(8) == 0 })).await;
    }
}

/// The table is too large to try the migration again while commands wait. Each row has a tag with a name of its own.
async fn migration_does_not_forget_a_field_that_is_filled_after_its_trial(shop: &mut Shop) {
    shop.set(0..INVOICES, PAID).await;
    shop.activate(Version::WithNote, json!({})).await;
    assert_eq!(shop.check(Version::Forgetful, &[]).await.changes, []);
    shop.set([5], PAID).await;
    let refusal = shop.try_post(Version::Forgetful, "activate", json!({})).await.unwrap_err();
    assert!(refusal.contains("invoices.note"), "{refusal}");

    let accept = ["invoices.note"];
    shop.check(Version::Forgetful, &accept).await;
    shop.set([6], PAID).await;
    shop.activate(Version::Forgetful, json!({ "accept": accept })).await;
}

/// The parts share one cluster, because building the modules takes most of the time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn deployment_reads_and_rebuilds_only_what_has_changed() {
    let mut shop = Shop::start().await;
    shop.set(0..INVOICES, PAID).await;
    changed_line_reads_no_rows(&mut shop).await;
    index_that_differs_only_after_the_check_is_rebuilt(&mut shop).await;
    rollback_reads_only_the_rows_written_since(&mut shop).await;
    accepting_a_loss_does_not_read_again(&mut shop).await;
    rollback_does_not_wait_for_a_staged_index(&mut shop).await;
    sums_stay_right_through_random_deployments(&mut shop).await;
    new_index_that_is_too_costly_names_its_row(&mut shop).await;
    migration_does_not_forget_a_field_that_is_filled_after_its_trial(&mut shop).await;
}
