//! Tries one table of lossy and harmless changes with each way to replace a module. All must show the same verdict, and
//! none may go on without consent to each objection.

mod ways;

use std::fs;

use quorate_cluster::Cluster;
use quorate_tests::quorate_binary;

use self::ways::{
    Browser, Step, Target, Watch, through_admin_api, through_cli, through_test_cluster,
};
use super::project::Project;

/// The first version. Each change replaces some of its text.
const FIRST: &str = r#"import { command, defineModule, item, query, t, table } from "quorate";
const First = t.object({ amount: t.uint(), phone: t.string() });
const Row = First;
const accounts = table("accounts", t.uint(), Row);
const fee = item("fee", t.uint());
const put = command({ args: { row: t.json() }, handler: (cx, { row }) => accounts.set(cx, 1, row as never) });
const version = query({ returns: t.uint(), handler: (cx) => fee.get(cx) ?? 1 });
export default defineModule({ /* OPTIONS */ commands: { put }, queries: { version } });
"#;

const OPTIONS: &str = "/* OPTIONS */";
const ROW: &str = "const Row = First";
const TABLE: &str = "t.uint(), Row)";

const IN_CENTS: &[(&str, &str)] = &[
    (OPTIONS, "stateVersion: 2,"),
    (
        TABLE,
        "t.uint(), Row).upgrade(2, First, (row) => ({ ...row, amount: 100 * row.amount }), {
           back: (row) => ({ ...row, amount: Math.floor(row.amount / 100) }) })",
    ),
];
const MIGRATED_TO_CENTS: &[(&str, &str)] = &[(
    OPTIONS,
    "stateVersion: 2,
     migrateFrom: { 1: (cx) => accounts.migrate(cx, First, (row) => ({ ...row, amount: 100 * row.amount })) },
     migrateDownTo: { 1: (cx) => accounts.migrate(cx, Row, (row) => ({ ...row, amount: Math.floor(row.amount / 100) })) },",
)];

/// The edits of [`FIRST`] that lead to a version.
type Edits = &'static [(&'static str, &'static str)];

struct Case {
    title: &'static str,
    /// The version that is active, if not the first one.
    active: Option<Edits>,
    /// The amount that the active version stores.
    amount: u64,
    /// `None` rolls back to the first version.
    next: Option<Edits>,
    verdict: &'static [&'static str],
}

const fn deploy(title: &'static str, next: Edits, verdict: &'static [&'static str]) -> Case {
    Case { title, active: None, amount: 1999, next: Some(next), verdict }
}

const fn roll_back(
    title: &'static str,
    active: Edits,
    amount: u64,
    verdict: &'static [&'static str],
) -> Case {
    Case { title, active: Some(active), amount, next: None, verdict }
}

const CASES: &[Case] = &[
    deploy("a new query", &[("queries: { version", "queries: { again: version, version")], &[]),
    roll_back("a way back that returns each value", IN_CENTS, 1900, &[]),
    roll_back("a row upgrade that rounds on the way back", IN_CENTS, 1999, &["accounts.amount"]),
    roll_back("a migration that rounds on the way back", MIGRATED_TO_CENTS, 1999, &["accounts.amount"]),
    deploy(
        "a removed field and a removed query",
        &[(ROW, "const Row = t.object({ amount: t.uint() })"), ("queries: { version", "queries: { other: version")],
        &["accounts.phone", "client query version"],
    ),
    deploy(
        "a migration that rounds",
        &[(
            OPTIONS,
            "stateVersion: 2, migrateFrom: {
               1: (cx) => accounts.migrate(cx, First, (row) => ({ ...row, amount: Math.floor(row.amount / 100) })) },",
        )],
        &["accounts.amount"],
    ),
    deploy("a new init", &[(OPTIONS, "init: (cx) => fee.set(cx, 5),")], &["unrun-init"]),
    Case {
        title: "a second migration for the same state version",
        active: Some(MIGRATED_TO_CENTS),
        amount: 1900,
        next: Some(&[(OPTIONS, "stateVersion: 2, migrateFrom: { 1: (cx) => fee.set(cx, 5) },")]),
        verdict: &["unrun-migration-1"],
    },
    deploy(
        "a migration that forgets a field, and adds another",
        &[
            (ROW, "const Row = t.object({ amount: t.uint(), tier: t.uint() })"),
            (OPTIONS, "stateVersion: 2, migrateFrom: { 1: (cx) => accounts.migrate(cx, First, ({ amount }) => ({ amount, tier: 1 })) },"),
        ],
        &["accounts.phone"],
    ),
];

fn source(edits: Edits) -> String {
    edits.iter().fold(FIRST.to_owned(), |source, (old, new)| {
        assert!(source.contains(old), "{old}");
        source.replace(old, new)
    })
}

/// Returns the file of a version, which is built once.
fn build(project: &Project, edits: Edits) -> String {
    let source = source(edits);
    let file = project.path(&format!("{:.8}.wasm", blake3::hash(source.as_bytes()).to_hex()));
    if !file.exists() {
        project.set_module(&source);
        fs::copy(project.build(), &file).unwrap();
    }
    file.display().to_string()
}

impl Case {
    /// Starts the cluster afresh with the active version and its row.
    fn prepare(&self, target: &Target, project: &Project) {
        target.reinstall(&build(project, &[]));
        if let Some(active) = self.active {
            // An earlier case may have withdrawn it.
            target.run(&["module", "deploy", &build(project, active), "--yes"]).unwrap();
        }
        let put = format!(r#"{{"put":{{"row":{{"amount":{},"phone":"112"}}}}}}"#, self.amount);
        target.run(&["call", &put]).unwrap();
    }
}

#[derive(Debug, Clone, Copy)]
enum Way {
    Cli,
    AdminApi,
    Console,
    TestCluster,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn each_way_in_gives_the_same_verdict() {
    const WAYS: [Way; 4] = [Way::Cli, Way::AdminApi, Way::Console, Way::TestCluster];
    let project = Project::counter();
    let mut cluster = Cluster::builder()
        .nodes(1)
        .program(quorate_binary())
        .wasm(quorate_cluster::Code::built_in("kv"))
        .await
        .unwrap();
    let target = Target::new(&cluster.endpoints());
    let mut browser = Browser::start(&target);
    let mut watch = Watch::start(FIRST);

    for (number, case) in CASES.iter().enumerate() {
        let Case { title, verdict, .. } = case;
        let next = build(&project, case.next.unwrap_or_default());
        let step = if case.next.is_some() { Step::Deploy(&next) } else { Step::RollBack };
        let mut attempt = async |way, accepted: &[&str]| {
            let before = target.active();
            let refused = match way {
                Way::Cli => through_cli(&target, step, accepted),
                Way::AdminApi => through_admin_api(&target, step, accepted),
                Way::Console => browser.attempt(step, accepted),
                Way::TestCluster => through_test_cluster(&mut cluster, step, accepted).await,
            };
            assert_eq!(target.active() == before, !refused.is_empty(), "{title}: {way:?}");
            refused
        };

        case.prepare(&target, &project);
        let dry_run = target.run(&["module", "deploy", &next, "--dry-run"]);
        assert_eq!(dry_run.err().unwrap_or_default(), *verdict, "{title}: dry run");
        for way in WAYS {
            assert_eq!(attempt(way, &[]).await, *verdict, "{title}: {way:?}");
            if verdict.is_empty() {
                case.prepare(&target, &project);
            }
        }
        if let [first, others @ ..] = verdict {
            // A test cluster remembers its consent, so it is the last to give one.
            let way = if number == CASES.len() - 1 { Way::TestCluster } else { WAYS[number % 3] };
            if !others.is_empty() {
                assert_eq!(attempt(Way::AdminApi, others).await, [*first], "{title}");
            }
            assert_eq!(attempt(way, verdict).await, [""; 0], "{title}: {way:?}");
        }

        case.prepare(&watch.target, &project);
        assert_eq!(
            watch.save(&source(case.next.unwrap_or_default())),
            *verdict,
            "{title}: dev --watch"
        );
    }
}
