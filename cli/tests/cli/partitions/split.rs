//! Splits a service with one partition into two, with `quorate service split`.
//!
//! These tests are about the command, so their module stores nothing. templates/relay/split.rs splits real data.
//!
//! `bank.check(line, code, text)` runs the CLI, and expects this exit code and this text in the output. Exit code 1 is
//! a refusal, and 5 an unhealthy service.

use std::process::{Command, Stdio};
use std::{fs, mem};

use quorate_tests::{free_ports, wait_until};
use serde_json::json;

use super::{QUORATE, Service};
use crate::dev::start_with;

/// Returns the module in `split.wat`, with a schema and a manifest.
pub(super) fn splittable_module() -> Vec<u8> {
    let account = json!({ "account": { "type": "string" } });
    let argument = json!({ "type": "object", "properties": account, "required": ["account"] });
    let deposit = json!({
        "type": "object", "properties": { "deposit": argument }, "required": ["deposit"], "x-key": ["account"],
    });
    let schema = json!({
        "name": "bank", "version": "1.0.0", "response": true, "answer": true, "request": true,
        "command": { "oneOf": [deposit, { "const": "tick" }] },
        "query": { "oneOf": [{ "const": "total" }] },
        // A split needs both fields. `strict-keys` says that a new id stays in the partition of its command.
        // `unconfirmed` must be empty: it lists the parts, such as a unique index, whose meaning a split would change.
        "strict-keys": true, "unconfirmed": [],
    });
    let manifest = json!({
        "name": "bank", "version": "1.0.0", "abi": 1, "codec": "json", "state-version": 1, "migrates-from": [],
    });
    let sections = [("manifest", manifest), ("schema", schema)]
        .map(|(name, json)| format!("(@custom \"quorate_{name}\" {:?})", json.to_string()));
    wat::parse_str(include_str!("split.wat").replace("{SECTIONS}", &sections.concat())).unwrap()
}

/// Starts two clusters. The services file lists both, but `count = 1` says that only the first is in use. The second
/// one is a spare: an empty cluster for a later split.
pub(super) fn start_with_spare(flags: &[&str]) -> Service {
    let bank = Service::start(flags);
    let partitions = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    bank.write("services.toml", format!("[services.bank]\ncount = 1\n{partitions}"));
    bank
}

#[test]
fn module_that_names_no_owners_is_refused_before_anything_changes() {
    let bank = start_with_spare(&[]);
    // `Service::start` has written this module. It does not say which partition key owns its data.
    bank.check("module deploy v1.wasm", 0, "");
    let modules = bank.active_hashes();

    bank.check("service split", 1, "error[split-refused]: bank cannot be split");
    bank.check("service split --dry-run", 1, "lacks strict keys");
    assert_eq!(bank.active_hashes(), modules);
    // A change of the limits succeeds, which shows that no split has begun.
    bank.check("limits set sessions-max=1234", 0, "1234");
}

#[test]
fn prepared_split_can_be_undone_and_a_completed_one_cannot() {
    let bank = start_with_spare(&["--secure"]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");
    bank.check("limits set sessions-max=1234", 0, "1234");
    // The end of the test checks that the new partition inherits this client.
    bank.check("access add shop --out shop --partition 1", 0, "admitted on");
    bank.check("service split --dry-run", 0, "allow 2 partitions of bank");

    // `--prepare` copies the data, and stops before the switch. Commands then run, but limits and modules cannot
    // change.
    bank.check("service split --prepare", 0, "bank is copied for 2 partitions");
    bank.check("call deposit account=carol", 0, "0");
    bank.check("limits set sessions-max=999", 1, "error[splitting]");
    bank.check("service list -o json", 0, "\"split\":");

    // Undoing can be repeated, and the limits can change again.
    bank.check("service split --undo", 0, "the split was undone; bank has 1 partition");
    bank.check("service split --undo", 0, "there was nothing to undo; bank has 1 partition");
    bank.check("limits set sessions-max=2345", 0, "2345");

    // Complete a split. Repeating the command changes nothing, and undoing is refused.
    bank.check("service split", 0, "commands will wait about");
    bank.check("service split -o json", 0, r#""from":2,"to":2,"phase":"done""#);
    bank.check("service split --undo", 1, "too late");

    // The file still says `count = 1`. Both partitions answer, and the new one has the old one's limits and clients.
    bank.check("query total", 2, "from 1 to 2");
    bank.check("query total --all-partitions", 0, "0\n0\n");
    bank.check("--partition 2 limits show", 0, "2345");
    bank.check("--partition 2 access list", 0, "shop");
    bank.check("service list", 0, "2 of 2");
}

/// Lists both clusters, and gives the second one this URL.
fn list_with_url(bank: &Service, url: &str) {
    bank.list_as_partitions(&[0, 1]);
    let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    bank.write("services.toml", format!("{listed}http = ['{url}']\n"));
}

#[test]
fn address_of_a_new_partition_follows_the_services_file() {
    let bank = start_with_spare(&[]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");
    bank.check("service announce", 0, "bank was never split");
    list_with_url(&bank, "https://prepared.example");
    bank.check("service split --prepare", 0, "");
    list_with_url(&bank, "https://mistyped.example");
    bank.check("service split", 0, "bank has 2 partitions");
    bank.check("service list", 0, "");

    list_with_url(&bank, "https://bank.example");
    bank.check("service list", 0, "it gives clients https://mistyped.example for partition 2");
    bank.check("service announce", 2, "add --yes");

    // The stored address is certainly wrong if it is that of partition 1.
    let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    bank.write(
        "services.toml",
        listed.replacen("endpoints", "http = ['https://mistyped.example']\nendpoints", 1),
    );
    bank.check("service list", 5, "it gives clients https://mistyped.example for partition 2");
    bank.check("service announce --yes -o json", 0, r#""changed":true"#);
    bank.check("service announce -o json", 0, r#""changed":false"#);
    bank.check("service list", 0, "");

    // Further clusters are spares, however many they are.
    let list_spare = || {
        let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
        let endpoint = format!("tcp://127.0.0.1:{}", free_ports());
        bank.write(
            "services.toml",
            format!("{listed}[[services.bank.partitions]]\nendpoints = ['{endpoint}']\n"),
        );
    };
    list_with_url(&bank, "https://other.example");
    list_spare();
    bank.check("query total --all-partitions", 0, "0\n0\n");
    bank.check("service announce --yes", 0, "https://other.example must lead to partition 2");
    list_spare();
    bank.check("service split --undo", 0, "too late to undo the doubling to 2 partitions");
    list_with_url(&bank, "https://bank.example");
    bank.check("service announce --yes", 0, "");

    // A file without the address does not delete it.
    bank.list_as_partitions(&[0, 1]);
    bank.check("service announce", 2, "partition 2 has no `http`");
    bank.check("--partition 1 cluster status -o json", 0, "https://bank.example");
}

#[test]
fn undo_needs_only_the_source() {
    let mut bank = start_with_spare(&[]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");
    bank.check("service split --prepare", 0, "");

    bank.list_as_partitions(&[0]);
    bank.check("service split", 1, "list the new clusters too, or add --undo");
    bank.check("service split --undo", 0, "the split was undone");
    bank.check("limits set sessions-max=1234", 0, "1234");

    // The target still has its copy, as after an interrupted undo.
    bank.list_as_partitions(&[0, 1]);
    bank.check("service split --undo", 0, "the split was undone");
    bank.check("service split --undo", 0, "there was nothing to undo");

    bank.check("service split --prepare", 0, "");
    // Nothing listens at this address, as if the target were lost.
    bank.clusters[1].endpoint = format!("tcp://127.0.0.1:{}", free_ports());
    bank.list_as_partitions(&[0, 1]);
    bank.check("service split --undo --timeout 2s", 0, "this cluster may still have a copy");
    bank.list_as_partitions(&[0]);
    bank.check("limits set sessions-max=2345", 0, "2345");
}

#[test]
fn clusters_from_both_sides_of_a_switch_are_not_reported_as_split_or_undone() {
    let mut bank = start_with_spare(&[]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");
    bank.check("service split", 0, "bank has 2 partitions");

    // An empty cluster stands for one that was replaced, or restored to a time before the switch.
    let empty = start_with(Command::new(QUORATE), 1, &[]);
    let second = mem::replace(&mut bank.clusters[1], empty);
    bank.list_as_partitions(&[0, 1]);
    for line in ["service split", "service split --dry-run"] {
        bank.check(line, 1, "expected bank 2 of 2, but the cluster is not a partition");
    }

    // Now the empty cluster takes the position of partition 1.
    let empty = mem::replace(&mut bank.clusters[1], second);
    bank.clusters[0] = empty;
    bank.list_as_partitions(&[0, 1]);
    bank.check("service split --undo", 1, "has switched in a split, but partition 1 has not");
    let listed = fs::read_to_string(bank.directory.path().join("services.toml")).unwrap();
    bank.write("services.toml", format!("[services.bank]\ncount = 1\n{listed}"));
    bank.check("service list", 5, "cluster 2 should be an empty spare, but is bank 2 of 2");

    // The cluster that is left behind gets no write, also while partition 1 is down.
    bank.check("--partition 2 data retry mails 1", 2, "is a spare");
    let down = format!("tcp://127.0.0.1:{}", free_ports());
    let listed = listed.replace(&bank.clusters[0].endpoint, &down);
    bank.write("services.toml", format!("[services.bank]\ncount = 1\n{listed}"));
    bank.check("call deposit account=carol --timeout 2s", 3, "");
    bank.check("--partition 2 call deposit account=carol", 3, "partition 1 of bank is unreachable");
    bank.check("service list --timeout 4s", 5, "only partition 1 can confirm");
}

#[tokio::test]
#[ignore = "soak"]
async fn import_of_lines_without_a_key_stops_at_a_split() {
    let bank = start_with_spare(&[]);
    bank.write("splittable.wasm", splittable_module());
    bank.check("module deploy splittable.wasm", 0, "");
    // Far more lines than the import can send during the split.
    bank.write("ticks", "\"tick\"\n".repeat(300_000));
    let import = bank.command("call --lines ticks").stderr(Stdio::piped()).spawn().unwrap();
    // The import creates this directory for the journal of its progress.
    let journals = bank.directory.path().join("quorate");
    wait_until("the import has begun", async || journals.exists()).await;

    bank.check("service split", 0, "");
    let output = import.wait_with_output().unwrap();
    let shown = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{shown}");
    assert!(shown.contains("this command has no partition key"), "{shown}");
    assert!(shown.contains("continue with `--from-line"), "{shown}");
}
