//! Tests that the generated clients follow the splits of a service.
//!
//! `splits/server.js` plays the service, so that a check can split it at an exact moment. The checks are in
//! `splits/following.ts` and `splits/following.py`.

use quorate_tests::Process;

use super::project::Project;

#[test]
#[ignore = "soak"]
fn clients_follow_splits_with_calls_live_queries_and_workers() {
    let project = Project::new();

    // Generate the clients from a schema. The module itself never runs, so any module will do: `--from` adds the
    // schema to `echo.wat`.
    project.copy(&["splits/bank.json", "splits/server.js"]);
    project.copy(&["splits/following.ts", "splits/following.py"]);
    let module = include_str!("echo.wat").replace("NAME", "bank");
    project.write("bank.wasm", wat::parse_str(module).unwrap());
    project.quorate(&["module", "schema", "bank.wasm", "--from", "bank.json"]);
    project.generate("bank", "bank.wasm", &[]);

    let any_port = "0";
    let (_server, mut output) = Process::with_output(project.command("server.js").arg(any_port));
    let url = output.next().expect("the server prints its URL").unwrap();
    project.check_and_run("following", &[url]);
}
