//! Tests that generated clients have the right types, and carry values unchanged.
//!
//! Most tests use `echo.wat`, a module that returns its input, with a schema from a file or from `random.rs`.
//! `project.check_and_run("main", ..)` checks the programs `main.ts` and `main.py`, and runs both with these arguments.

use std::fs;

use quorate_tests::{Cluster, Settings, succeed};

use super::super::environment::Environment;
use super::project::Project;
use super::random::Module;
use super::urls;

/// The variable that sets the first seed of the random modules.
const SEED: &str = "QUORATE_SEED";
/// The number of random modules.
const SEEDS: u64 = 12;

/// Writes a module that returns what it gets, with the schema in the file `schema`. Returns the module's path.
fn write_echo(project: &Project, file: &str, name: &str, schema: &str) -> String {
    project.write(file, wat::parse_str(include_str!("echo.wat").replace("NAME", name)).unwrap());
    project.quorate(&["module", "schema", file, "--from", schema]);
    project.path(file).display().to_string()
}

async fn start(module: &str) -> Cluster {
    let settings =
        Settings { nodes: 1, module: module.to_owned(), http: true, ..Settings::default() };
    Cluster::start_with(settings).await.unwrap()
}

#[tokio::test]
#[ignore = "soak"]
async fn clients_of_random_schemas_compile_and_carry_every_value() {
    let project = Project::new();
    let first = std::env::var(SEED).map_or(0, |seed| seed.parse().unwrap());
    let (mut typescript, mut python) = (String::new(), String::new());
    let mut echoes = Vec::new();
    for seed in first..first + SEEDS {
        let mut module = Module::new(seed);
        project.write("schema.json", module.schema().to_string());
        let echo = write_echo(&project, &format!("{seed}.wasm"), module.name, "schema.json");
        let file = format!("client_{seed}");
        if seed % 2 == 0 {
            project.generate(&file, &echo, &[]);
        } else {
            project.generate_with_runtime(&file, &echo, &[]);
        }
        // The generator derives the name of the Python class from the module's, so read it from the client.
        let client = fs::read_to_string(project.path(&format!("{file}.py"))).unwrap();
        let mut classes = client.lines().filter_map(|line| line.strip_prefix("class "));
        let (class, _) = classes.find_map(|line| line.split_once("(Quorate[")).unwrap();
        let programs = module.programs(&file);
        project.write(&format!("use_{file}.ts"), programs.typescript);
        project.write(&format!("use_{file}.py"), programs.python.replace("CLASS", class));
        typescript += &format!("await (await import(\"./use_{file}\")).run();\n");
        python += &format!("import use_{file}\n");
        echoes.push(echo);
    }
    project.write("main.ts", format!("(async () => {{\n{typescript}}})();\n"));
    project.write("main.py", python);
    project.copy(&["echo.ts", "echo.py"]);
    // One cluster serves all clients. Each module just returns its input, whatever its name and schema are.
    let cluster = start(&echoes[0]).await;
    project.check_and_run("main", &urls(&cluster));
}

#[tokio::test]
#[ignore = "soak"]
async fn clients_refuse_a_number_that_they_would_round() {
    let project = Project::new();
    project.copy(&["shop.json", "limits.ts", "limits.py"]);
    let shop = write_echo(&project, "shop.wasm", "shop", "shop.json");
    project.generate("shop", &shop, &[]);
    let cluster = start(&shop).await;
    project.check_and_run("limits", &urls(&cluster));
}

/// Returns a project with `bank.wasm`, and the programs that check its results.
fn bank_project() -> Project {
    let project = Project::new();
    project.copy(&["bank.json", "results.ts", "results.py"]);
    project.write("bank.wasm", wat::parse_str(include_str!("bank.wat")).unwrap());
    project.quorate(&["module", "schema", "bank.wasm", "--from", "bank.json"]);
    project
}

#[tokio::test]
#[ignore = "tools"]
async fn clients_share_a_runtime_of_their_own_release() {
    let project = bank_project();
    project.generate_with_runtime("bank", "bank.wasm", &["--exact"]);
    project.generate_with_runtime("second", "bank.wasm", &[]);
    let cluster = start(&project.path("bank.wasm").display().to_string()).await;
    project.check_and_run("results", &urls(&cluster));

    let release = env!("CARGO_PKG_VERSION");
    for extension in ["js", "py"] {
        let runtime = format!("runtime.{extension}");
        let source = fs::read_to_string(project.path(&runtime)).unwrap();
        project.write(&runtime, source.replace(&format!("\"{release}\""), "\"100.0.0\""));
        let output = project.command(&format!("bank.{extension}")).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        let expected = format!("from Quorate {release}, but its runtime is from 100.0.0");
        assert!(!output.status.success() && error.contains(&expected), "{error}");
    }
}

#[tokio::test]
#[ignore = "soak"]
async fn results_and_named_errors_have_their_own_types() {
    let project = bank_project();
    project.generate("bank", "bank.wasm", &["--exact"]);
    project.generate("second", "bank.wasm", &[]);
    let cluster = start(&project.path("bank.wasm").display().to_string()).await;
    project.check_and_run("results", &urls(&cluster));
    validate_openapi(&cluster);
}

#[tokio::test]
#[ignore = "soak"]
async fn openapi_document_of_a_random_schema_is_valid() {
    let project = Project::new();
    project.write("schema.json", Module::new(0).schema().to_string());
    let cluster = start(&write_echo(&project, "echo.wasm", "echo", "schema.json")).await;
    validate_openapi(&cluster);
}

fn validate_openapi(cluster: &Cluster) {
    let validator = Environment::openapi();
    // Do not use the validator's `validate_url`. It parses JSON as YAML, where the character U+2028 in a name would end
    // the line.
    let check = "import json, sys, urllib.request, openapi_spec_validator as validator; \
                 validator.validate(json.load(urllib.request.urlopen(sys.argv[1])))";
    succeed(validator.command().args(["-c", check, &format!("{}/openapi.json", urls(cluster)[0])]));
}
