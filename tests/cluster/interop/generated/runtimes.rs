//! Checks that the TypeScript client fits into any project: with each runtime, and with each option of tsc.

use std::os::unix::fs::symlink;

use quorate_tests::{Cluster, Settings, succeed};

use super::super::environment::Environment;
use super::project::{Project, prebuilt, source};
use super::urls;

/// All options with which tsc refuses more programs.
const STRICTNESS: &str = "--strict --exactOptionalPropertyTypes --noUncheckedIndexedAccess \
    --noPropertyAccessFromIndexSignature --noImplicitOverride --noImplicitReturns \
    --noFallthroughCasesInSwitch --noUnusedLocals --noUnusedParameters --allowUnreachableCode false \
    --allowUnusedLabels false --erasableSyntaxOnly --verbatimModuleSyntax --isolatedModules \
    --declaration --isolatedDeclarations --noUncheckedSideEffectImports";

#[test]
#[ignore = "tools"]
fn typescript_client_compiles_with_every_strictness_option() {
    let check = "require.resolve('@types/react/package.json')";
    let tools = Environment::node_with("node-typescript-7", check, "typescript@7 @types/react@19");
    let project = Project::new();
    symlink(tools.file("node_modules"), project.path("node_modules")).unwrap();
    let mut tsc = tools.command();
    tsc.arg(tools.file("node_modules/typescript/bin/tsc")).args(STRICTNESS.split(' '));
    tsc.args(["--noEmit", "--skipLibCheck", "--target", "es2020", "--jsx", "react-jsx"]);
    for (language, module, file) in [("ts", "counter", "counter.ts"), ("react", "kv", "kv.tsx")] {
        project.quorate(&["generate", language, "--module", &prebuilt(module), "--out", file]);
        let short = format!("short-{file}");
        let files = ["--module", &prebuilt(module), "--out", &short, "--runtime", "./runtime.js"];
        project.quorate(&[&["generate", language], &files[..]].concat());
        tsc.args([file, &short]);
    }
    succeed(tsc.current_dir(project.path("")));
}

#[tokio::test]
#[ignore = "soak"]
async fn typescript_client_works_in_node_bun_deno_and_workerd() {
    let packages = "bun@1 deno@2 workerd@1 esbuild@0.28";
    let runtimes = Environment::node_with("node-runtimes-1", "require('workerd')", packages);
    let project = Project::new();
    project.generate("client", &prebuilt("kv"), &[]);
    project.copy(&["runtimes/checks.mjs", "runtimes/program.mjs", "runtimes/worker.mjs"]);
    let settings = Settings { nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let mut script = runtimes.command();
    script.arg(source("runtimes/run.js")).args(urls(&cluster));
    succeed(script.current_dir(project.path("")));
}
