//! Reads the sum of a ledger with SQL, while transfers and a row upgrade run, and processes are killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use quorate_tests::{Cluster, Settings, succeed, wait_until};

use super::{Mirror, Postgres, build, quorate};
use crate::typescript::project::Project;

/// Version 1 stores euros. Version 2 stores cents, and converts the rows in the background.
const LEDGER: &str = r#"import { command, defineModule, t, table } from "quorate";

export const InEuros = t.object({ amount: t.uint(), unit: t.uint() });
const accounts = table("accounts", t.uint(), InEuros).rowsPerStep(1)UPGRADE;

export default defineModule({
  stateVersion: VERSION,
  commands: {
    open: command({
      handler(cx) {
        for (let id = 0; id < 1000; id++) accounts.set(cx, id, { amount: 1000, unit: 1 });
      },
    }),
    pay: command({
      handler(cx) {
        const anyAccount = () => Math.floor(1000 * Math.random());
        accounts.update(cx, anyAccount(), ({ amount, unit }) => ({ amount: amount - unit, unit }));
        accounts.update(cx, anyAccount(), ({ amount, unit }) => ({ amount: amount + unit, unit }));
      },
    }),
  },
});
"#;
const TO_CENTS: &str = ".upgrade(2, InEuros, (old) => ({ amount: 100 * old.amount, unit: 100 }))";

/// With rows of both versions in the table, neither sum would be right.
const SUM: &str =
    "select count(*), sum(amount), max(unit), (select entry from _quorate_position) from accounts";

/// Payments and queries each start a process, and must leave CPU time for the nodes.
const PAUSE: Duration = Duration::from_millis(100);

/// Checks the sum again and again, until the copy has this `unit`, and has moved on `moves` times.
async fn check_sums(postgres: &Postgres, unit: u64, moves: usize) {
    let mut entries = Vec::new();
    wait_until("the copy moves on", async || {
        tokio::time::sleep(PAUSE).await;
        let row = postgres.sql(SUM);
        let numbers: Vec<u64> = row.split('|').map(|number| number.parse().unwrap()).collect();
        let [count, sum, present_unit, entry] = numbers[..] else { panic!("{row}") };
        assert_eq!([count, sum], [1000, 1_000_000 * present_unit], "at entry {entry}");
        if present_unit == unit && entries.last() != Some(&entry) {
            entries.push(entry);
        }
        entries.len() > moves
    })
    .await;
    assert!(entries.is_sorted(), "{entries:?}");
}

#[tokio::test]
#[ignore = "tools"]
async fn sum_stays_while_the_mirror_the_database_and_a_leader_are_killed_during_an_upgrade() {
    let project = Project::of_template("counter");
    let in_euros = build(&project, "1", &LEDGER.replace("UPGRADE", "").replace("VERSION", "1"));
    let in_cents =
        build(&project, "2", &LEDGER.replace("UPGRADE", TO_CENTS).replace("VERSION", "2"));
    let mut postgres = Postgres::start().await;
    let mut cluster =
        Cluster::start_with(Settings { module: in_euros, ..Settings::default() }).await.unwrap();
    quorate(&cluster, &["call", "open"]);
    let mut mirror = Mirror::of(&cluster, &postgres);
    mirror.wait_for_log("loaded").await;

    let is_done = Arc::new(AtomicBool::new(false));
    let payments = thread::spawn({
        let is_done = Arc::clone(&is_done);
        let mut pay = cluster.quorate_command(&["call", "pay"]);
        move || {
            // A payment may fail while there is no leader.
            while !is_done.load(Ordering::Relaxed) && pay.output().is_ok() {
                thread::sleep(PAUSE);
            }
        }
    });
    check_sums(&postgres, 1, 2).await;
    let mut deploy =
        cluster.quorate_command(&["--yes", "--timeout", "5m", "module", "deploy", &in_cents]);
    // The row upgrade has no way back.
    deploy.args(["--accept=accounts.amount", "--accept=accounts.unit"]);
    let deployment = thread::spawn(move || succeed(&mut deploy));
    check_sums(&postgres, 100, 0).await;
    deployment.join().unwrap();
    let stored = quorate(&cluster, &["data", "export", "accounts"]);
    assert!(stored.contains("\"unit\":1}"), "the upgrade has ended too early");

    for _ in 0..crate::typescript::number("MIRROR_ROUNDS", 1) {
        mirror.start(&mut cluster.quorate_command(&["mirror", "--to", &postgres.url()]));
        check_sums(&postgres, 100, 2).await;
        postgres.kill();
        let leader = cluster.wait_for_leader().await.unwrap();
        cluster.kill_node(leader).unwrap();
        postgres.restart().await;
        check_sums(&postgres, 100, 2).await;
        cluster.restart_node(leader).unwrap();
    }
    is_done.store(true, Ordering::Relaxed);
    payments.join().unwrap();

    // The copy has the rows that the module reads, and was loaded only at first and after the deployment.
    let exported = quorate(&cluster, &["data", "export", "accounts"]);
    let cents_in = |line: &str| {
        let line: serde_json::Value = line.parse().unwrap();
        let field = |name| line["json"][name].as_u64().unwrap();
        (100 * field("amount") / field("unit")).to_string()
    };
    let amounts: Vec<_> = exported.lines().map(cents_in).collect();
    postgres.wait_for("select amount from accounts order by key", &amounts.join("\n")).await;
    assert_eq!(mirror.log().matches("loaded").count(), 2);
}
