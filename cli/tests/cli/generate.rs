//! Typed clients of the shipped modules.
//!
//! If the generator has changed, write the files in `clients/` again, and check in the difference:
//! `quorate generate ts --module modules/prebuilt/kv.wasm --out cli/tests/clients/kv.ts`.

use std::process::Command;

#[test]
fn generated_clients_are_up_to_date() {
    for module in ["counter", "kv", "work-queue"] {
        for language in ["ts", "py"] {
            let client = format!("tests/clients/{}.{language}", module.replace('-', "_"));
            let module = format!("../modules/prebuilt/{module}.wasm");
            let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
                .args(["generate", language, "--module", &module, "--out", &client, "--check"])
                .current_dir(env!("CARGO_MANIFEST_DIR"))
                .output()
                .unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

#[test]
fn warning_names_the_wide_integers_and_the_flag_for_bigint() {
    let generate = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["generate", "ts", "--module", "../modules/prebuilt/work-queue.wasm"]);
        let output = command.args(flags).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    };
    let [client, warning] = generate(&[]);
    assert!(client.contains("done(args: { job: number;"));
    assert!(warning.contains("--exact") && warning.contains("Command.done.job"), "{warning}");
    let [client, warning] = generate(&["--exact"]);
    assert!(client.contains("done(args: { job: bigint;"));
    assert_eq!(warning, "");
}
