//! A module that a node of 0.1.5 would reject is not deployed while such a node is a member.

use std::fs;
use std::process::Command;

use quorate_protocol::NodeId;
use quorate_tests::{Cluster, Settings, quorate_binary, released_binary, wait_until};

use crate::command_line::assert_fails;

/// Does nothing, with the stack of a new project. The first global is the stack pointer.
const LARGE_STACK: &str = r#"(module
    (memory (export "memory") 32 32)
    (global (mut i32) (i32.const 1048576))
    (data (i32.const 1048576) "x")
    (func (export "quorate_abi_v1"))
    (func (export "quorate_alloc") (param i32) (result i32) (i32.const 1024))
    (func (export "quorate_apply") (param i32 i32) (result i64) (i64.const 1))
    (@custom "quorate_manifest" MANIFEST))"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn module_with_a_large_stack_waits_for_the_last_old_node() {
    let commit = include_str!("../../releases/0.1.5/commit");
    let old = released_binary(commit.trim()).unwrap().expect("the history has the release");
    let new = quorate_binary();
    let mut cluster =
        Cluster::start_with(Settings { binary: Some(old), ..Settings::default() }).await.unwrap();
    let manifest = r#"{"abi":1,"name":"large","version":"1.0.0","state-version":1,"codec":"raw"}"#;
    let code = wat::parse_str(LARGE_STACK.replace("MANIFEST", &format!("{manifest:?}"))).unwrap();
    fs::write(cluster.folder().join("large.wasm"), code).unwrap();
    let run = |cluster: &Cluster, line: &str| {
        let mut command = Command::new(&new);
        command.args(line.split(' ')).current_dir(cluster.folder());
        command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(",")).output().unwrap()
    };

    let deploy = "module deploy large.wasm --mode reinstall --yes --wait 1m";
    for node in cluster.ids() {
        cluster.stop_node(node).await.unwrap();
        cluster.set_binary(node, &new);
        cluster.restart_node(node).unwrap();
        cluster.wait_until_ready(node).await.unwrap();
        if node == NodeId(2) {
            wait_until("node 1 leads", async || run(&cluster, "cluster lead 1").status.success())
                .await;
            assert_fails(&run(&cluster, deploy), 1, "node-too-old");
        }
    }
    wait_until("the module is deployed", async || run(&cluster, deploy).status.success()).await;
}
