//! Deploys a module that is slow to compile. Meanwhile, commands must be answered, and no election may happen.

use std::time::Instant;

use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::{HOSTILE, ModuleFile, client, count_up, hostile_cluster, terms};

/// Returns the module `hostile.wat`, with more functions that are slow to compile: one with a large jump table, a
/// long one, many short ones, and one with nested loops.
fn slow_to_compile() -> Vec<u8> {
    let targets: String = (0..8_000).map(|n| format!(" {}", n % 8)).collect();
    let dispatch = format!(
        "(func (param i32) {} (br_table {targets} (local.get 0)) {})",
        "(block ".repeat(8),
        ")".repeat(8)
    );
    // About 16 bytes of code.
    let step = "(local.set 0 (i64.add (i64.mul (local.get 0) (i64.const 77777)) \
                (i64.rotl (local.get 0) (i64.const 7))))";
    let long = format!("(func (param i64) {})", step.repeat(5_000));
    let many = format!("(func (param i64) {})", step.repeat(4)).repeat(1_000);
    let nested = nested_loops(100);
    // Insert the functions before the parenthesis that closes the module.
    let source = HOSTILE.trim_end().strip_suffix(')').unwrap();
    wat::parse_str(format!("{source} {dispatch} {long} {many} {nested})")).unwrap()
}

/// A function with `count` nested loops and `count` local variables, which the innermost loop
/// changes.
fn nested_loops(count: usize) -> String {
    let change = |n| format!("(local.set {n} (i64.add (local.get {n}) (i64.const 1)))");
    let changes: String = (0..count).map(change).collect();
    format!(
        "(func (local {}) {} {changes} {})",
        "i64 ".repeat(count),
        "loop ".repeat(count),
        "i32.const 0 br_if 0 end ".repeat(count)
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn commands_continue_while_a_module_is_compiled() {
    let fuel_per_command = 1_000_000;
    let cluster = hostile_cluster(fuel_per_command).await;
    let before = terms(&cluster).await;
    let connected = client(&cluster).connect().await.unwrap();
    let (stop, stopped) = oneshot::channel();
    // A client increments a counter until `stop`, and measures its longest wait.
    let counting = tokio::spawn(count_up(connected, b"key", stopped));

    let module = ModuleFile::new(&slow_to_compile());
    let path = module.path.display().to_string();
    let arguments = ["module", "deploy", &path, "--wait", "15m", "--timeout", "15m", "-o", "json"];
    let mut deploy = cluster.quorate_command(&arguments);
    // The hostile module cannot check its data.
    deploy.arg("--accept=unchecked-data");
    let began = Instant::now();
    let output = tokio::task::spawn_blocking(move || deploy.output().unwrap()).await.unwrap();
    let took = began.elapsed();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let deployed: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(deployed["outcome"], json!("activated"));

    stop.send(()).unwrap();
    let longest_wait = counting.await.unwrap().longest_wait;
    // If compiling blocked commands, one of them would wait for most of the deployment.
    assert!(longest_wait * 2 < took, "a command waited {longest_wait:?} of {took:?}");
    assert_eq!(terms(&cluster).await, before, "there was an election");
    cluster.equal_hash().await.unwrap();
}
