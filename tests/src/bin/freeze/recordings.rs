//! Runs the steps of `tests/freeze/recordings/` with a release, and adds its answers.
//!
//! The steps are those of [`Replay`], but their answers are absent, or name only what the step waits for.
//! Two more fields shorten an answer: `depth` empties what is nested deeper, and `without` lists the
//! fields that differ between runs.
//!
//! A line `{"freeze":[FILES]}` kills the nodes, and packs their data directories with these files. The
//! recording then has only the later steps, which start from that archive. It repeats the steps `write`,
//! because their texts can have ports.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use quorate_tests::release::Replay;
use serde_json::{Value, json};

use crate::{Release, input};

/// The texts of these fields are for people, or secret.
const TEXTS: [&str; 9] = [
    "detail",
    "hint",
    "join",
    "message",
    "public-key",
    "secret",
    "secret-key",
    "server-key",
    "title",
];
/// These headers belong to HTTP, and not to the API.
const HEADERS: [&str; 3] = ["connection", "content-length", "date"];

pub(crate) async fn freeze(release: &Release) -> Result<()> {
    for file in fs::read_dir(input("recordings"))? {
        let name = file?.file_name().to_string_lossy().into_owned();
        let recorded = record(release, &name).await.with_context(|| format!("record {name}"))?;
        release.write(&name, &recorded)?;

        // A recording that the release itself fails has an answer that differs between runs.
        let (setup, steps) = recorded.split_once('\n').context("no steps")?;
        let mut replay = start(release, &name, &setup.parse()?).await;
        for step in steps.lines() {
            replay.check(step, Path::new(&name)).await;
        }
    }
    Ok(())
}

async fn start(release: &Release, name: &str, setup: &Value) -> Replay {
    let (recording, modules) = (release.frozen.join(name), release.frozen.join("modules"));
    Replay::start(setup, &recording, &modules, Some(release.binary.clone())).await
}

async fn record(release: &Release, name: &str) -> Result<String> {
    let source = input("recordings").join(name);
    let text = fs::read_to_string(&source)?;
    let (setup, lines) = text.split_once('\n').context("no steps")?;
    let mut setup: Value = setup.parse()?;
    let mut replay = start(release, name, &setup).await;
    let mut steps = Vec::<Value>::new();
    for line in lines.lines() {
        let mut step: Value = line.parse()?;
        if let Some(files) = step["freeze"].as_array() {
            let nodes: Vec<u64> = (1..=setup["nodes"].as_u64().context("no nodes")?).collect();
            replay.kill_started();
            replay.check(&json!({ "kill": nodes }).to_string(), &source).await;
            let directories: Vec<_> = nodes.iter().map(|node| format!("node-{node}")).collect();
            let files = files.iter().filter_map(Value::as_str);
            let files: Vec<_> = directories.iter().map(String::as_str).chain(files).collect();
            let archive = name.replace(".jsonl", ".tar.xz");
            release.pack(&archive, replay.directory(), &files)?;
            setup["data"] = archive.into();
            for step in &steps {
                for name in step["save"].as_object().into_iter().flat_map(|names| names.keys()) {
                    setup["saved"][name] = json!(replay.saved(name));
                }
            }
            replay = start(release, name, &setup).await;
            steps.retain(|step| step["write"].is_string());
            for step in &steps {
                replay.check(&step.to_string(), &source).await;
            }
            continue;
        }
        if let Some(mut answer) = replay.check(line, &source).await {
            let fields = step.as_object_mut().context("a step is an object")?;
            let depth = fields.remove("depth").and_then(|depth| depth.as_u64());
            let without = fields.remove("without").unwrap_or_default();
            shorten(&mut answer, depth.unwrap_or(u64::MAX), &without);
            step["answer"] = answer;
        }
        steps.push(step);
    }
    Ok([setup].iter().chain(&steps).map(|line| format!("{line}\n")).collect())
}

/// Removes what no program relies on, and the paths of this machine.
fn shorten(value: &mut Value, depth: u64, without: &Value) {
    match value {
        Value::Object(fields) => {
            let are_headers = fields.contains_key("date");
            let is_unwanted = |name: &str| {
                let without = without.as_array().is_some_and(|names| names.contains(&json!(name)));
                without || (are_headers && HEADERS.contains(&name))
            };
            fields.retain(|name, _| depth > 0 && !is_unwanted(name));
            for (name, field) in fields {
                if field.is_string() && TEXTS.contains(&name.as_str()) {
                    *field = json!("");
                }
                shorten(field, depth - 1, without);
            }
        }
        Value::Array(items) if depth == 0 => items.clear(),
        Value::Array(items) => items.iter_mut().for_each(|item| shorten(item, depth - 1, without)),
        Value::String(text) => {
            let is_message = text.starts_with("error: ");
            let has_path = text.contains("/clusters/") || text.contains("/.tmp");
            // Bytes that are no JSON, such as a part of a snapshot.
            if is_message || has_path || text.contains(char::REPLACEMENT_CHARACTER) {
                text.clear();
            }
        }
        _ => {}
    }
}
