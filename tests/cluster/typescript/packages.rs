//! Builds modules in TypeScript that import real packages from npm, and projects inside workspaces of npm and pnpm.
//!
//! `guest-sdk/typescript/tests/packages.json` lists widely used packages, each with a call that must give the same result in a
//! module as in Node.js.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::guest_js;
use super::project::{Project, run, succeeded};
use crate::interop::environment::Environment;

/// By default, a module may have 8 MiB, and zod alone adds 4.7 MB. The test spreads the packages over two modules:
/// these go into the first, and all others into the second.
const IN_FIRST_MODULE: [&str; 4] = ["date-fns", "lodash", "moment-timezone", "zod"];

/// Compares each command with the same call in Node.js, which loads the package without the build.
const COMPARISON: &str = r#"import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import first from "../src/module.ts";
import second from "./modules/second.ts";

for (const [module, options] of [[first, {}], [second, { module: "second" }]]) {
  for (const name of Object.keys(module.commands)) {
    test(name, async () => {
      const inNode = await import(`${process.cwd()}/calls/${name}.mjs`);
      const sim = await simulate(module, options);
      assert.equal(await sim.call[name](), inNode.default());
      console.log(`fuel of ${name}: ${sim.fuel}`);
    });
  }
}
"#;

/// Returns the source of a module with a command for each call. `root` is the path from the module to the project.
fn module_with(calls: &[String], root: &str) -> String {
    let mut imports = "import { command, defineModule, t } from 'quorate';\n".to_owned();
    let mut commands = String::new();
    for call in calls {
        imports += &format!("// @ts-ignore\nimport {call} from '{root}/calls/{call}.mjs';\n");
        commands += &format!("{call}: command({{ returns: t.string(), handler: {call} }}),\n");
    }
    format!("{imports}export default defineModule({{ commands: {{ {commands} }} }});")
}

#[test]
#[ignore = "soak"]
fn most_used_packages_fit_and_answer_as_in_node() {
    let project = Project::without_packages("counter");
    // This call removes the tests of the template. The real module is written below.
    project.set_module("");
    let list = fs::read(guest_js().join("tests/packages.json")).unwrap();
    let list: Vec<Value> = serde_json::from_slice(&list).unwrap();
    let mut npm = project.command("npm");
    npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);

    // Write each package's call to a file. Each call also gets a module of its own, to measure its size.
    let mut first = Vec::new();
    let mut second = Vec::new();
    for entry in &list {
        let [package, imports, code] =
            ["package", "imports", "call"].map(|field| entry[field].as_str().unwrap());
        npm.arg(package);
        let name = package.rsplit_once('@').unwrap().0;
        let call = name.replace(|letter: char| !letter.is_ascii_alphabetic(), "");
        let code = format!("{imports}\nexport default () => JSON.stringify({code});");
        project.write(&format!("calls/{call}.mjs"), &code);
        let alone = module_with(std::slice::from_ref(&call), "../..");
        project.write(&format!("tests/modules/{call}.ts"), &alone);
        if IN_FIRST_MODULE.contains(&name) {
            first.push(call);
        } else {
            second.push(call);
        }
    }
    project.write("src/module.ts", &module_with(&first, ".."));
    project.write("tests/modules/second.ts", &module_with(&second, "../.."));
    project.write("tests/packages.test.js", COMPARISON);
    succeeded(&mut npm);

    let mut test = project.quorate(&["module", "test", "--", "--test-reporter=tap"]);
    let text = succeeded(test.env("TZ", "UTC"));
    // There is one test for each package of the list.
    assert!(text.contains("# pass 20\n"), "{text}");
    assert!(!text.contains("module-max"), "{text}");

    // Print the size and the fuel for each package.
    let bytes = |file: &str| fs::metadata(project.path(file)).unwrap().len();
    for call in first.iter().chain(&second) {
        let fuel = text.lines().find(|line| line.contains(&format!("fuel of {call}:"))).unwrap();
        println!("{call}: {} bytes {fuel}", bytes(&format!("target/tests/{call}.wasm")));
    }
    println!("{first:?}: {} bytes", bytes("target/counter.wasm"));
    println!("{second:?}: {} bytes", bytes("target/tests/second.wasm"));
}

/// Installs the latest npm, which is newer than the one in Node.js, and returns its path.
fn npm() -> PathBuf {
    let check = "require.resolve('npm/package.json')";
    Environment::node_with("node-npm-12", check, "npm@12").file("node_modules/.bin/npm")
}

/// Installs pnpm, and returns its path.
fn pnpm() -> PathBuf {
    let check = "require.resolve('pnpm/package.json')";
    // Without its install script, pnpm's own link is no program. Its binary is in a package for this platform.
    let binaries =
        Environment::node_with("node-pnpm-12", check, "pnpm@12").file("node_modules/@pnpm");
    fs::read_dir(binaries).unwrap().next().unwrap().unwrap().path().join("pnpm")
}

/// Runs `install` without options in a directory of the project, as a user does.
fn install_without_warning(project: &Project, manager: &Path, directory: &str) {
    let mut install = project.command(manager);
    let text = succeeded(install.arg("install").current_dir(project.path(directory)));
    // pnpm also warns about a slow network, which is no fault of the project.
    let about_network = ["Request took", "download average speed", "Will retry"];
    let mut lines =
        text.lines().filter(|line| !about_network.iter().any(|words| line.contains(words)));
    assert!(!lines.any(|line| line.to_lowercase().contains("warn")), "{install:?}\n{text}");
    assert!(project.path(directory).join("node_modules").is_dir(), "{install:?}\n{text}");
}

#[test]
#[ignore = "soak"]
fn new_projects_install_without_a_warning() {
    for manager in [npm(), pnpm()] {
        // The other templates have the same package.json as `counter`.
        for template in ["counter", "ledger", "shop"] {
            let project = Project::without_packages(template);
            install_without_warning(&project, &manager, ".");
            if template == "counter" {
                // The build shows that esbuild works without its install script.
                project.build();
            } else {
                install_without_warning(&project, &manager, "web");
            }
        }
    }
}

/// Tests a project that imports a package of its workspace. That package is in TypeScript, and
/// imports the library and a package of its own.
///
/// `manager` is npm or pnpm, and `shared_version` is the version with which it refers to a package of the workspace.
fn test_in_workspace(manager: &Path, shared_version: &str) {
    let workspace = Project::empty();
    let root = r#"{"private":true,"workspaces":["packages/*"],"allowScripts":{"esbuild":false}}"#;
    workspace.write("package.json", root);
    let settings = "packages: ['packages/*']\nallowBuilds: { esbuild: false }\n";
    workspace.write("pnpm-workspace.yaml", settings);
    succeeded(&mut workspace.quorate(&["new", "packages/app", "--language", "ts"]));

    // The project `app` depends on the package `shared`.
    let manifest = fs::read(workspace.path("packages/app/package.json")).unwrap();
    let mut manifest: Value = serde_json::from_slice(&manifest).unwrap();
    manifest["name"] = json!("@shop/app");
    manifest["dependencies"] = json!({ "@shop/shared": shared_version });
    workspace.write("packages/app/package.json", &manifest.to_string());

    // `shared` exports TypeScript, and needs decimal.js.
    let shared = json!({
        "name": "@shop/shared", "version": "1.0.0", "type": "module", "exports": "./index.ts",
        "dependencies": { "decimal.js": "10.6.0" },
    });
    workspace.write("packages/shared/package.json", &shared.to_string());
    workspace.write(
        "packages/shared/index.ts",
        "import Decimal from 'decimal.js';
        import { t } from 'quorate';
        export enum Rate { Normal = '1.1' }
        export const Price = t.string();
        export const withTax = (price: string) => new Decimal(price).times(Rate.Normal).toString();",
    );

    // Both the module and its test import `shared`.
    workspace.write(
        "packages/app/src/module.ts",
        "import { Price, withTax } from '@shop/shared';
        import { command, defineModule } from 'quorate';
        const gross = command({ args: Price, returns: Price, handler: (_, net) => withTax(net) });
        export default defineModule({ commands: { gross } });",
    );
    workspace.write(
        "packages/app/tests/counter.test.ts",
        "import assert from 'node:assert/strict';
        import { test } from 'node:test';
        import { Rate } from '@shop/shared';
        import { simulate } from 'quorate/test';
        import app from '../src/module.ts';
        test('tax', async () => assert.equal(await (await simulate(app)).call.gross('1'), Rate.Normal));",
    );

    install_without_warning(&workspace, manager, ".");
    let test = ["module", "test", "packages/app", "--", "--test-reporter=tap"];
    let text = succeeded(&mut workspace.quorate(&test));
    assert!(text.contains("# pass 1\n"), "{text}");
    assert!(workspace.path("packages/app/target/app.wasm").exists());
}

#[test]
#[ignore = "soak"]
fn project_works_in_a_workspace_of_npm() {
    test_in_workspace(&npm(), "*");
}

#[test]
#[ignore = "soak"]
fn plug_and_play_of_yarn_is_named_with_a_remedy_that_works() {
    let check = "require.resolve('@yarnpkg/cli-dist/package.json')";
    let tools = Environment::node_with("node-yarn-4", check, "@yarnpkg/cli-dist@4");
    let project = Project::without_packages("counter");
    let registry = succeeded(project.command("npm").args(["config", "get", "registry"]));
    let yarn = |arguments: &[&str]| {
        let mut yarn = project.command(tools.file("node_modules/.bin/yarn"));
        yarn.env("YARN_NPM_REGISTRY_SERVER", registry.lines().next().unwrap());
        yarn.env("YARN_GLOBAL_FOLDER", tools.file("cache")).env("YARN_ENABLE_TELEMETRY", "0");
        yarn.env("YARN_ENABLE_IMMUTABLE_INSTALLS", "0").args(arguments);
        yarn
    };
    succeeded(&mut yarn(&["install"]));
    let build = || project.quorate(&["module", "build"]);
    let mut inside_yarn = yarn(&["exec"]);
    inside_yarn.arg(build().get_program()).args(build().get_args());
    for mut command in [build(), inside_yarn] {
        let (code, text) = run(&mut command);
        assert!(code == Some(1) && text.contains("set nodeLinker node-modules"), "{text}");
    }
    succeeded(&mut yarn(&["config", "set", "nodeLinker", "node-modules"]));
    succeeded(&mut yarn(&["install"]));
    project.build();
}

#[test]
#[ignore = "soak"]
fn project_works_in_a_workspace_of_pnpm() {
    test_in_workspace(&pnpm(), "workspace:*");
}
