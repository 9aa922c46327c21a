//! Invariants of a module in TypeScript: in a cluster's deployments, in the CLI's search, and in a project's tests.

use std::process::Command;

use quorate_tests::{Cluster, Settings};

use super::project::{Project, run, succeeded};

/// With the trouble `slow`, the invariant `ends` needs more fuel than it has at once. With the other two, it loops.
const BANK: &str = r#"import { command, defineModule, item, t, table } from "quorate";

const Cents = t.object({ cents: t.uint() });
const accounts = table("accounts", t.uint(), Cents);
const total = item("total", t.uint());
const trouble = item("trouble", t.enum("slow", "spin", "poll"));

export default defineModule({
  stateVersion: 1,
  commands: {
    deposit: command({
      args: { account: t.u8(), cents: t.u32() },
      handler(cx, { account, cents }) {
        accounts.set(cx, account, { cents: (accounts.get(cx, account)?.cents ?? 0) + cents });
        total.set(cx, (total.get(cx) ?? 0) + cents);
      },
    }),
    forge: command({ handler: (cx) => total.set(cx, 1) }),
    cause: command({ args: t.enum("slow", "spin", "poll"), handler: (cx, kind) => trouble.set(cx, kind) }),
  },
  invariants: {
    totalIsTheSum(cx) {
      let sum = 0;
      for (const { cents } of accounts.values(cx)) sum += cents;
      if (sum !== (total.get(cx) ?? 0)) throw new Error(`the sum is ${sum}`);
    },
    ends(cx) {
      const kind = trouble.get(cx);
      while (kind === "spin");
      while (kind === "poll") total.get(cx);
      for (let read = 0; kind === "slow" && read < 5000; read++) {
        total.get(cx);
        for (let turn = 0; turn < 20_000; turn++);
      }
    },
  },
});
"#;

/// Returns a project with the bank in `first.wasm`, and two row upgrades in `exact.wasm` and `rounding.wasm`.
fn project() -> Project {
    let project = Project::counter();
    let upgraded = |cents: &str| {
        let upgrade = format!("Cents).upgrade(2, Cents, ({{ cents }}) => ({{ cents: {cents} }}));");
        BANK.replace("Cents);", &upgrade).replace("stateVersion: 1", "stateVersion: 2")
    };
    let versions = [
        ("rounding", upgraded("cents - (cents % 100)")),
        ("exact", upgraded("cents")),
        ("first", BANK.to_owned()),
    ];
    for (name, source) in versions {
        project.set_module(&source);
        std::fs::copy(project.build(), project.path(&format!("{name}.wasm"))).unwrap();
    }
    project
}

#[track_caller]
fn assert_ends(command: &mut Command, exit: i32, expected: &str) {
    let (code, text) = run(command);
    assert!(code == Some(exit) && text.contains(expected), "{command:?}: {code:?}\n{text}");
}

#[tokio::test]
#[ignore = "tools"]
async fn deployment_and_dry_run_check_the_invariants() {
    let project = project();
    let settings = Settings { nodes: 1, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let endpoints = cluster.endpoints().join(",");
    let quorate = |line: &str| {
        let mut command = project.quorate(&["--endpoints", &endpoints, "--timeout=5m", "--yes"]);
        command.args(line.split(' '));
        command
    };
    let deploy = |options: &str| quorate(&format!("module deploy --wait=4m {options}"));
    succeeded(&mut deploy("first.wasm --mode reinstall"));
    succeeded(&mut quorate("call deposit account=1 cents=250"));

    let refusal =
        "invariant total-is-the-sum: it fails only with the new module: Error: the sum is 200";
    assert_ends(&mut deploy("rounding.wasm"), 6, refusal);
    assert_ends(&mut deploy("rounding.wasm --dry-run"), 6, refusal);
    assert_ends(&mut deploy("exact.wasm --dry-run"), 0, "total-is-the-sum, ends");

    for (kind, exit, text) in
        [("slow", 0, ", ends"), ("spin", 6, "not end"), ("poll", 6, "not end")]
    {
        succeeded(&mut quorate(&format!(r#"call {{"cause":"{kind}"}}"#)));
        assert_ends(&mut deploy("first.wasm --dry-run"), exit, text);
    }

    succeeded(&mut quorate("call forge"));
    assert_ends(&mut deploy("first.wasm --dry-run"), 6, "the sum is 250");
    assert_ends(&mut deploy("exact.wasm"), 0, "total-is-the-sum fails already");
}

#[tokio::test]
#[ignore = "tools"]
async fn correction_breaks_only_an_invariant_that_it_names() {
    let project = Project::counter();
    project.set_module(BANK);
    let settings = Settings { nodes: 1, module: project.build(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let quorate = |line: &str| {
        let mut command = cluster.quorate_command(&["--timeout=5m", "--yes"]);
        command.args(line.split(' '));
        command
    };
    succeeded(&mut quorate("call deposit account=1 cents=250"));

    let refusal = "would break the invariant total-is-the-sum: Error: the sum is";
    for line in ["data patch accounts 1 cents=70", "data delete accounts 1", "data set total 70"] {
        assert_ends(&mut quorate(line), 1, refusal);
    }
    let objection = r#""name":"invariant total-is-the-sum","kind":"broken-invariant""#;
    assert_ends(&mut quorate("data set total 70 -o json"), 1, objection);
    assert_ends(&mut quorate("data get accounts 1"), 0, "250");
    succeeded(&mut quorate(r#"data set accounts 2 {"cents":0}"#));

    let mut first_step = quorate("data patch accounts 1 cents=70 --accept");
    succeeded(first_step.arg("invariant total-is-the-sum"));
    // The rule is broken already, so the further steps need no consent.
    succeeded(&mut quorate("data patch accounts 2 cents=5"));
    succeeded(&mut quorate("data set total 75"));
    assert_ends(&mut quorate("data set total 76"), 1, refusal);
}

const TESTS: &str = r#"import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import bank from "../src/module.ts";

test("a step that breaks an invariant fails", async () => {
  const sim = await simulate(bank);
  await assert.rejects(sim.call.forge(), /total-is-the-sum fails after command "forge".*the sum is 0/);
});

test("a test can check the invariants itself", async () => {
  const sim = await simulate(bank, { invariants: false });
  await sim.call.forge();
  assert.deepEqual((await sim.brokenInvariants()).map(({ name }) => name), ["total-is-the-sum"]);
});

test("a test can search", async () => {
  const sim = await simulate(bank);
  const sound = { except: ["cause", "forge"], steps: 100 };
  assert.deepEqual((await sim.search(sound)).neverSucceeded, {});
  await assert.rejects(sim.search({ except: ["cause"], seed: 3 }), /"json":"forge"/);
  const upgrade = { module: "rounding.wasm" };
  await assert.rejects(sim.search({ ...sound, steps: 1000, upgrade, values: { cents: [7] } }), /the sum is 0/);
});
"#;

#[test]
#[ignore = "tools"]
fn search_writes_a_script_that_replays_and_runs_in_tests() {
    let project = project();
    let search = |options: &str| {
        let mut command = project.quorate(&["module", "search", "first.wasm", "--except=cause"]);
        command.args(options.split(' '));
        command
    };
    assert_ends(&mut search("--except=forge --steps=100"), 0, "no bug in 100 steps");
    // Only `cause` leads into the loops of the invariant `ends`.
    let line = 1 + BANK.lines().position(|line| line.contains("turn < 20_000")).unwrap();
    let unreached = format!("-{line}\n");
    assert_ends(&mut search("--except=forge --steps=300"), 0, &unreached);
    assert_ends(&mut search("--except=forge --steps=300"), 0, "trouble = poll, trouble = slow");
    assert_ends(&mut search("--value=cent=5"), 2, "field named `cent`");
    assert_ends(&mut search("-o json"), 1, r#""bug":"the invariant total-is-the-sum fails"#);

    let found = search("--except=forge --upgrade=rounding.wasm").output().unwrap();
    let script = String::from_utf8(found.stdout).unwrap();
    assert_eq!(found.status.code(), Some(1), "{script}");
    assert_eq!(script.lines().filter(|line| !line.starts_with('#')).count(), 2, "{script}");
    project.write("bugs/1.jsonl", &script);
    let mut replay = project.quorate(&["module", "run", "first.wasm", "--script", "bugs/1.jsonl"]);
    assert_ends(&mut replay, 1, "it fails only with the new module");

    project.write("tests/bank.test.ts", TESTS);
    assert_ends(&mut project.quorate(&["module", "test"]), 0, "pass 3");
}
