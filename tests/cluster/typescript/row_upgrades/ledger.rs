//! A ledger on real nodes upgrades its rows twice and gains an index, while leaders die and a backup runs.
//!
//! Payments move money between accounts all the time, so the sum of all accounts must never change. The module has
//! four versions:
//!
//! 1. Amounts are in euros.
//! 2. An upgrade converts them to cents.
//! 3. A second upgrade adds a note, and an index by owner is *staged*: filled in the background, but not yet read.
//! 4. The code no longer has the two upgrades, so all rows must be converted. The sum is read through the index.

use std::cell::Cell;
use std::time::Duration;

use quorate_admin_api::{ModuleOverview, TableWork};
use quorate_tests::{Cluster, Process, Settings, wait_for};

use crate::http::call;
use crate::typescript::project::{Project, run, succeeded};

/// Enough rows for the library to treat the table as large, which it does above 4096. For a small table, a deployment
/// would compare all rows with the indexes. Each account begins with 1000 euros.
const ACCOUNTS: u64 = 4500;

/// The source of all versions. [`build`] replaces the placeholders in capitals. `CHANGES` becomes a chain of calls
/// that declare the upgrades and the index.
const SOURCE: &str = r#"import { command, defineModule, query, t, table } from "quorate";

export const InEuros = t.object({ owner: t.string(), amount: t.uint() });
export const WithNote = t.object({ owner: t.string(), amount: t.uint(), note: t.string() });
const accounts = table("accounts", t.uint(), ROW_TYPE).rowsPerStep(10)CHANGES;
const UNIT = UNITS_PER_EURO;

export default defineModule({
  stateVersion: STATE_VERSION,
  commands: {
    open: command({
      args: t.uint(),
      handler(cx, count) {
        for (let id = 0; id < count; id++) accounts.set(cx, id, { owner: `owner ${id}`, amount: 1000 * UNIT, NOTE });
      },
    }),
    pay: command({
      args: { from: t.uint(), to: t.uint() },
      handler(cx, { from, to }) {
        accounts.update(cx, from, (account) => ({ ...account, amount: account.amount - UNIT }));
        accounts.update(cx, to, (account) => ({ ...account, amount: account.amount + UNIT }));
      },
    }),
    sum: command({
      returns: t.uint(),
      handler: (cx) => [...SOURCE_OF_SUM.values(cx)].reduce((sum, { amount }) => sum + amount, 0) / UNIT,
    }),
  },
  queries: { unit: query({ returns: t.uint(), handler: () => UNIT }) },
});
"#;
const TO_CENTS: &str = ".upgrade(2, InEuros, (old) => ({ ...old, amount: 100 * old.amount }), \
                        { back: (row) => ({ ...row, amount: row.amount / 100 }) })";
const WITH_NOTE: &str = r#".upgrade(3, InEuros, (old) => ({ ...old, note: "" }))"#;

/// Builds one of the four versions, and returns the path of its file.
fn build(project: &Project, version: u32) -> String {
    let index = |staged| {
        format!(
            r#".index("byOwner", t.string(), (account) => account.owner, {{ unique: true, staged: {staged} }})"#
        )
    };
    let changes = match version {
        1 => String::new(),
        2 => TO_CENTS.to_owned(),
        3 => format!("{TO_CENTS}{WITH_NOTE}{}", index(true)),
        _ => format!(".version(3){}", index(false)),
    };
    let source = SOURCE
        .replace("ROW_TYPE", if version < 3 { "InEuros" } else { "WithNote" })
        .replace("NOTE", if version < 3 { "" } else { r#"note: """# })
        .replace("CHANGES", &changes)
        .replace("UNITS_PER_EURO", if version == 1 { "1" } else { "100" })
        .replace("STATE_VERSION", &version.min(3).to_string())
        .replace("SOURCE_OF_SUM", if version == 4 { "accounts.byOwner" } else { "accounts" });
    project.set_module(&source);
    let file = project.path(&format!("{version}.wasm"));
    std::fs::rename(project.build(), &file).unwrap();
    file.display().to_string()
}

struct Ledger {
    cluster: Cluster,
    /// The number of commands so far, which gives each its idempotency key.
    calls: Cell<u64>,
}

impl Ledger {
    /// Sends a command over HTTP, and repeats it until a node answers.
    async fn call(&self, name: &str, body: &str) -> String {
        let number = self.calls.replace(self.calls.get() + 1);
        let key = format!("call-{number}");
        // The number also chooses the first node to try, so the calls go to all nodes in turn.
        call(&self.cluster, number as usize, &format!("/v1/call/{name}"), &key, body).await
    }

    /// Moves one euro between two accounts. Two primes spread the payments over the table.
    async fn pay(&self) {
        let [from, to] = [7919, 104_729].map(|prime| self.calls.get() * prime % ACCOUNTS);
        self.call("pay", &format!(r#"{{"from":{from},"to":{to}}}"#)).await;
    }

    async fn assert_sum(&self) {
        assert_eq!(self.call("sum", "{}").await, (1000 * ACCOUNTS).to_string());
    }

    /// Deploys a module while payments run, and returns the output.
    async fn deploy(&self, file: &str, flags: &[&str]) -> String {
        let mut command =
            self.cluster.quorate_command(&["--yes", "module", "deploy", file, "--wait", "10m"]);
        command.args(flags);
        let deploying = tokio::task::spawn_blocking(move || succeeded(&mut command));
        // Before the first command, there are no accounts to pay from.
        while self.calls.get() > 0 && !deploying.is_finished() {
            self.pay().await;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        deploying.await.unwrap()
    }

    /// Returns the leader's applied index, and the background work that is left at this index. Returns `None` if no
    /// leader answers.
    async fn work(&self) -> Option<(u64, Option<TableWork>)> {
        let leader = self.cluster.leader().await?;
        let (_, overview) = self.cluster.get(leader, "/v1/modules").await.ok()?;
        let overview: ModuleOverview = serde_json::from_str(&overview).ok()?;
        let work = overview.background.into_iter().find_map(|table| table.work);
        Some((overview.applied_index, work))
    }

    /// Waits until the background work has begun, kills the leader, checks the sum, and restarts that node. Returns a
    /// log index at which the work was under way.
    async fn interrupt_work(&mut self) -> u64 {
        let under_way = async || {
            self.pay().await;
            let (index, work) = self.work().await?;
            let has_begun = work.expect("the work has not ended").done > 0;
            has_begun.then_some(index)
        };
        let index = wait_for("rows are being converted", under_way).await.unwrap();
        let leader = self.cluster.wait_for_leader().await.unwrap();
        self.cluster.kill_node(leader).unwrap();
        self.assert_sum().await;
        self.cluster.restart_node(leader).unwrap();
        index
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn sum_stays_through_upgrades_killed_leaders_and_a_restore() {
    let project = Project::counter();
    let modules = [1, 2, 3, 4].map(|version| build(&project, version));
    let [version_1, .., version_4] = &modules;
    let settings = Settings { module: "counter".to_owned(), http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings.clone()).await.unwrap();
    let mut ledger = Ledger { cluster, calls: Cell::new(0) };

    // Start the backup, and open the accounts with version 1.
    let archive = project.path("archive").display().to_string();
    let mut backup = ledger.cluster.quorate_command(&["backup", "run", "--to", &archive]);
    let backup = Process::spawn(&mut backup);
    ledger.deploy(version_1, &["--mode", "reinstall", "--break-clients"]).await;
    ledger.call("open", &ACCOUNTS.to_string()).await;

    // Deploy the other versions. All but the last start background work, during which the leader is killed.
    let mut index_during_work = 0;
    for module in &modules[1..] {
        let output = ledger.deploy(module, &[]).await;
        // The output must not report the steps of a migration, during which commands would wait. Ignore the lines of
        // the trial on a copy of the data, which also count steps if the machine is busy.
        let mut lines = output.lines().filter(|line| !line.starts_with("trying the activation"));
        let has_waited = lines.any(|line| line.contains(" steps"));
        assert!(!has_waited, "commands have waited for a migration: {output}");
        if module != version_4 {
            index_during_work = ledger.interrupt_work().await;
        }
        ledger.assert_sum().await;
    }
    ledger.cluster.equal_hash().await.unwrap();

    // Restore the state from the middle of the work for version 3.
    let data = project.path("restored");
    let mut restore =
        ledger.cluster.quorate_command(&["backup", "restore", "--from", &archive, "--yes"]);
    restore
        .args(["--before", &index_during_work.to_string()])
        .env("QUORATE_NODE__DATA_DIR", data.join("node-1"));
    // The backup copies only every few seconds.
    let attempt = async || {
        Some(run(&mut restore)).filter(|(_, output)| !output.contains("[archive-incomplete]"))
    };
    let (code, output) = wait_for("the archive has the entry", attempt).await.unwrap();
    assert_eq!(code, Some(0), "{output}");

    // The restored cluster remembers the idempotency keys of earlier calls, so the numbers must continue.
    let calls = ledger.calls.clone();
    drop((backup, ledger));
    let cluster =
        Cluster::start_with(Settings { nodes: 1, data: Some(data), ..settings }).await.unwrap();
    let restored = Ledger { cluster, calls };
    // Version 4 reads only converted rows and the whole index, so the restored cluster must finish the work.
    restored.deploy(version_4, &[]).await;
    restored.assert_sum().await;
}
