//! Nodes with different CPUs run the same modules. The state hash covers each write and each response, so equal hashes
//! show that the followers agree with the leader.
//!
//! `EMULATED` is the node that the tests move to AArch64, and `NATIVE` is one that stays on x86-64. `move_node` starts
//! a stopped node on the given CPU, with its old data directory. `lead` makes a node the leader.

use std::fs;
use std::process::Command;

use quorate_client::Client;
use quorate_core::module::Trap;
use quorate_tests::{Cluster, succeed};

use super::arithmetic::{self, Arithmetic};
use super::mixed::{self, EMULATED, NATIVE, connect, lead, move_node, trap_of};
use super::programs::{Cpu, Programs};
use crate::typescript::project::Project;

const MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules");

/// More commands for the counter in TypeScript: `calculate` stores results of floating-point operations in `stored`,
/// which the test declares. `recurse` returns the depth at which the stack overflows, and `spin` uses up its fuel.
const COMMANDS: &str = r#"  commands: {
    calculate: command({
      returns: t.string(),
      handler(cx) {
        const bits = new DataView(new ArrayBuffer(8));
        bits.setBigUint64(0, 0xfff8000000000123n);
        const operands = [bits.getFloat64(0), -0, 0.1, -2.5, 5e-324, 1e22, 2 ** 63, Infinity];
        const results = operands.flatMap((x) =>
          operands.flatMap((y) => [x / y, x % y, x ** y, x * y + 1, x | y, Math.min(x, y), Math.sin(x * y)]),
        );
        const text = `${new BigUint64Array(new Float64Array(results).buffer).join()} ${results.join()}`;
        stored.set(cx, text);
        return text;
      },
    }),
    recurse: command({
      returns: t.int(),
      handler() {
        let depth = 0;
        const descend = (): number => ++depth + descend();
        try {
          descend();
        } catch {}
        return depth;
      },
    }),
    spin: command({
      handler() {
        for (;;) {}
      },
    }),
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn floats_recursion_fuel_and_traps_have_equal_outcomes() {
    let programs = Programs::set_up();
    let module = Arithmetic::build();
    let mut cluster = Cluster::start_with(module.settings()).await.unwrap();
    cluster.kill_node(EMULATED).unwrap();
    move_node(&mut cluster, EMULATED, &programs, Cpu::Aarch64).await;
    let client = connect(&cluster).await;

    // CPUs differ in SIMD, so no module may use it. Each leader below must refuse this module.
    let simd = cluster.folder().join("simd.wasm");
    let code = wat::parse_str("(module (func (drop (v128.const i64x2 0 0))))").unwrap();
    fs::write(&simd, code).unwrap();

    for leader in [EMULATED, NATIVE] {
        lead(&cluster, leader).await;
        arithmetic::check_commands(&client).await;
        cluster.equal_hash().await.unwrap();

        let mut upload = Command::new("curl");
        upload.args(["--silent", "--data-binary", &format!("@{}", simd.display())]);
        let url = format!("http://{}/v1/modules", cluster.admin_address(leader));
        let refusal = succeed(upload.arg(url));
        assert!(refusal.contains("the module needs SIMD"), "{refusal}");

        mixed::kill_and_restart_leader(&mut cluster).await;
        arithmetic::check_data(&client).await;
        cluster.equal_hash().await.unwrap();
    }
}

/// The emulated node compiles QuickJS once, which takes minutes.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn counters_of_all_languages_are_deployed_and_upgraded_with_equal_hashes() {
    let programs = Programs::set_up();
    // Prepare two versions of the counter in each language. In TypeScript, the new one has `COMMANDS` too. In C and
    // Rust, the old one is from an earlier release.
    let project = Project::like_built_in_counter();
    let typescript = project.path("first.wasm").display().to_string();
    fs::copy(project.build(), &typescript).unwrap();
    let source = fs::read_to_string(project.path("src/module.ts")).unwrap();
    let stored = "const stored = item(\"results\", t.string());\nexport default";
    project
        .set_module(&source.replace("  commands: {\n", COMMANDS).replace("export default", stored));
    let new_typescript = project.build();
    let c = format!("{MODULES}/../tests/releases/0.1.0/modules/counter-c.wasm");
    let new_c = format!("{MODULES}/prebuilt/counter-c.wasm");
    let rust = format!("{MODULES}/../tests/releases/0.1.1/modules/counter.wasm");
    let new_rust = format!("{MODULES}/prebuilt/counter.wasm");

    // Run the module in TypeScript for a moment, so that the data directory that moves to AArch64 has the code of
    // QuickJS for x86-64. The node keeps it in two files: once as a template for all modules, and once in this module.
    let mut cluster = Cluster::start_with(mixed::settings(&new_c)).await.unwrap();
    deploy(&cluster, &typescript);
    deploy(&cluster, &new_c);
    assert_eq!(files_with_quickjs(&cluster, Cpu::X86_64), 2, "the template and the module");
    // The stop flushes the data, so the moved node need not run the module in TypeScript again.
    cluster.stop_node(EMULATED).await.unwrap();
    move_node(&mut cluster, EMULATED, &programs, Cpu::Aarch64).await;

    // Deploy the six modules in turn. `leaders` is reversed after each one, so the two versions of a language are
    // deployed by different CPUs. After each deployment, both nodes take a turn as the leader, and run a command.
    let client = connect(&cluster).await;
    let mut count = 0;
    let mut leaders = [EMULATED, NATIVE];
    for module in [&c, &new_c, &rust, &new_rust, &typescript, &new_typescript] {
        lead(&cluster, leaders[0]).await;
        deploy(&cluster, module);
        for leader in leaders {
            lead(&cluster, leader).await;
            count += 1;
            assert_eq!(call(&client, r#"{"add":1}"#).await, count.to_string(), "{module}");
            cluster.equal_hash().await.unwrap();
        }
        leaders.reverse();
    }
    assert_eq!(files_with_quickjs(&cluster, Cpu::Aarch64), 3, "the template and both modules");

    // The additional commands give the same responses, whichever CPU leads.
    let mut responses = Vec::new();
    for leader in leaders {
        lead(&cluster, leader).await;
        let results = call(&client, r#""calculate""#).await;
        let depth = call(&client, r#""recurse""#).await;
        assert!(depth.parse::<u32>().unwrap() > 100, "{depth}");
        assert_eq!(trap_of(&client, r#""spin""#.into()).await, Trap::OutOfFuel as u8);
        responses.push([results, depth]);
        cluster.equal_hash().await.unwrap();
    }
    assert_eq!(responses[0], responses[1]);

    // Move the node back to x86-64.
    cluster.stop_node(EMULATED).await.unwrap();
    move_node(&mut cluster, EMULATED, &programs, Cpu::X86_64).await;
    lead(&cluster, EMULATED).await;
    assert_eq!(call(&client, r#""calculate""#).await, responses[0][0]);
    cluster.equal_hash().await.unwrap();
}

/// Returns when all nodes have compiled and activated the module.
fn deploy(cluster: &Cluster, module: &str) {
    let mut deploy = cluster.quorate_command(&["--yes", "--timeout", "10m", "module", "deploy"]);
    // The counter in C cannot check its data.
    succeed(deploy.args([module, "--wait", "10m", "--accept=unchecked-data"]));
}

async fn call(client: &Client, command: &str) -> String {
    String::from_utf8(client.call_bytes(command.into()).await.unwrap().response).unwrap()
}

/// Counts the files with QuickJS in the code cache of the node that moves, and checks that all code is for `cpu`.
///
/// A node compiles QuickJS once, into a *template*, and makes the code of each module in TypeScript by writing the
/// module's data into a copy. So these files all have the same size, and are the largest ones.
fn files_with_quickjs(cluster: &Cluster, cpu: Cpu) -> usize {
    let sizes = cpu.assert_owns_code(&cluster.data_dir(EMULATED));
    let largest = sizes.iter().max();
    sizes.iter().filter(|size| Some(*size) == largest).count()
}
