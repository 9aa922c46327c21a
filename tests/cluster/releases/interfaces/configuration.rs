//! Tests that the configuration keys of the last release still work, in a file and as environment variables.
//!
//! The keys come from its `default.toml`.

use quorate_node::config::{Config, Error, Layers, environment, load};
use quorate_tests::release::{self, withdrawn};
use quorate_tests::{Cluster, Settings};
use serde_json::Value;

/// The keys of the table `users` have an effect only together with these.
const NEEDED_FOR_USERS: [(&str, &str); 3] = [
    ("QUORATE_SECURITY__IDENTITY", "/etc/quorate"),
    ("QUORATE_USERS__ISSUER", "https://login.shop.example"),
    ("QUORATE_USERS__AUDIENCE", "orders"),
];

/// Loads a configuration from the text of a file and from environment variables.
fn read(text: &str, variables: &[(&str, &str)]) -> Result<Config, Error> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let overrides = environment(variables.iter().map(|(name, value)| (name.into(), value.into())))?;
    Ok(load(&Layers { file: Some(file.path().to_owned()), overrides })?.config)
}

/// Returns the table, the name and the value of each key in a TOML file. This includes keys that are commented out, as
/// in `# name = value`.
fn keys(text: &str) -> Vec<(&str, &str, &str)> {
    let (mut table, mut keys) = ("", Vec::new());
    for line in text.lines() {
        if let Some(name) = line.strip_prefix('[') {
            table = name.trim_end_matches(']');
        } else if let Some((key, value)) = line.trim_start_matches("# ").split_once(" = ")
            && !key.contains(' ')
        {
            keys.push((table, key, value));
        }
    }
    keys
}

/// Returns a TOML file without the lines that set a withdrawn key.
fn without_withdrawn_keys(text: &str) -> String {
    let mut kept = text.to_owned();
    for (table, key, value) in keys(text) {
        if withdrawn::is_config_key(table, key) {
            kept = kept.replace(&format!("\n{key} = {value}\n"), "\n");
        }
    }
    kept
}

#[test]
fn every_released_key_works_in_a_file_and_as_a_variable() {
    let text = release::last_text("default.toml");
    read(&without_withdrawn_keys(&text), &[]).unwrap();
    assert!(keys(&text).len() >= 29);
    for (table, key, value) in keys(&text) {
        if withdrawn::is_config_key(table, key) {
            continue;
        }
        // The key `b-c` in the table `a` has the variable `QUORATE_A__B_C`.
        let name = format!("QUORATE_{}__{key}", table.replace('.', "__"));
        let name = name.replace('-', "_").to_uppercase();
        // A key of `users` needs those variables, except for its own, which would override the file.
        let needed =
            NEEDED_FOR_USERS.into_iter().filter(|entry| table == "users" && entry.0 != name);
        let mut variables: Vec<_> = needed.collect();
        // Make the path absolute. A relative path would be resolved differently in a file and in a variable.
        let value = value.replace("jwks.json", "/jwks.json");
        let from_file = read(&format!("[{table}]\n{key} = {value}\n"), &variables).unwrap();
        // A variable cannot have a list.
        if !value.starts_with('[') {
            // A variable has neither the quotes of TOML, nor its `_` between digits.
            let value = value.trim_matches('"').replace('_', "");
            variables.push((&name, &value));
            assert_eq!(read("", &variables).unwrap(), from_file, "{name}");
        }
    }
}

#[tokio::test]
async fn node_starts_with_the_largest_memory_of_ed451dc() {
    let module = release::directory("0.1.1").join("modules/counter-c.wasm");
    let module = module.display().to_string();
    let genesis = "memory-max = '4GiB'".to_owned();
    let settings = Settings { nodes: 1, module, genesis, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let (_, limits) = cluster.get(cluster.ids()[0], "/v1/limits").await.unwrap();
    let limits: Value = serde_json::from_str(&limits).unwrap();
    let mut limits = limits["limits"].as_array().unwrap().iter();
    // The node has lowered the 4 GiB to 1 GiB.
    assert_eq!(limits.find(|limit| limit["name"] == "memory-max").unwrap()["value"], 1 << 30);
}
