//! Makes the *recordings* of a release: steps such as commands and HTTP requests, each with the release's answer. Tests
//! replay them against later builds. The input is in `tests/freeze/recordings/`.
//!
//! An input file has JSON lines: first the setup of the nodes, and then the steps, such as
//! `{"run":"cluster status","code":0}`. [`Replay`] runs each step, and this file adds the result as the field `answer`.
//! A step can shorten its answer: `depth` is the number of nested levels to keep, and `without` lists fields to remove,
//! because they differ between runs.
//!
//! The line `{"freeze":[FILES]}` ends the steps that only prepare data. It kills the nodes, and packs their data
//! directories and these files into an archive. A replay starts from that archive, instead of repeating those steps.
//! If the recording has a database, its dump is the file `database.sql`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use quorate_tests::release::Replay;
use serde_json::{Value, json};

use crate::{Release, input};

/// The values of these fields are for people, or secret. They are recorded as empty strings.
const BLANKED_FIELDS: [&str; 8] =
    ["detail", "hint", "message", "public-key", "secret", "secret-key", "server-key", "title"];
/// These headers belong to HTTP, and not to the API.
const IGNORED_HEADERS: [&str; 3] = ["connection", "content-length", "date"];

pub(crate) async fn freeze(release: &Release) -> Result<()> {
    for file in fs::read_dir(input("recordings"))? {
        let name = file?.file_name().to_string_lossy().into_owned();
        let recorded = record(release, &name).await.with_context(|| format!("record {name}"))?;
        release.write(&name, &recorded)?;

        // Replay it at once. If the release fails its own recording, some answer differs between runs.
        let (setup, steps) = recorded.split_once('\n').context("no steps")?;
        let mut replay = start(release, &name, &setup.parse()?).await;
        for step in steps.lines() {
            replay.check(step, Path::new(&name)).await;
        }
    }
    Ok(())
}

/// Starts the release's nodes for the first line of a recording.
async fn start(release: &Release, name: &str, setup: &Value) -> Replay {
    let recording = release.frozen.join(name);
    Replay::start(setup, &recording, Some(release.binary.clone())).await
}

/// Runs the input file `name`, and returns the text of the recording.
async fn record(release: &Release, name: &str) -> Result<String> {
    let source = input("recordings").join(name);
    let text = fs::read_to_string(&source)?;
    let (setup, lines) = text.split_once('\n').context("no steps")?;
    let setup: Value = setup.parse()?;
    let replay = start(release, name, &setup).await;
    let mut recorder = Recorder { release, name, source, replay, setup, steps: Vec::new() };
    for line in lines.lines() {
        let step: Value = line.parse()?;
        if let Some(files) = step["freeze"].as_array() {
            let archive = recorder.kill_and_pack(files).await?;
            recorder.restart_from(archive).await;
        } else {
            recorder.record_step(line, step).await?;
        }
    }
    let recorded_lines = std::iter::once(&recorder.setup).chain(&recorder.steps);
    Ok(recorded_lines.map(|line| format!("{line}\n")).collect())
}

/// A recording that is being made.
struct Recorder<'a> {
    release: &'a Release,
    name: &'a str,
    /// The input file.
    source: PathBuf,
    replay: Replay,
    /// The first line of the recording.
    setup: Value,
    /// Its other lines so far.
    steps: Vec<Value>,
}

impl Recorder<'_> {
    /// Runs a step, and records it with its answer. `line` is the text of `step`.
    async fn record_step(&mut self, line: &str, mut step: Value) -> Result<()> {
        if let Some(answer) = self.replay.check(line, &self.source).await {
            add_answer(&mut step, answer)?;
        }
        self.steps.push(step);
        Ok(())
    }

    /// Kills the background programs and the nodes, and packs their data with `files`. Returns the archive's name.
    async fn kill_and_pack(&mut self, files: &[Value]) -> Result<String> {
        let archive = self.name.replace(".jsonl", ".tar.xz");
        let nodes: Vec<u64> = (1..=self.setup["nodes"].as_u64().context("no nodes")?).collect();
        self.replay.kill_started();
        self.replay.dump_database();
        self.replay.check(&json!({ "kill": nodes }).to_string(), &self.source).await;
        pack_data(self.release, &archive, self.replay.directory(), &nodes, files)?;
        Ok(archive)
    }

    /// Makes the recording begin at `archive`, and starts the nodes from it, as a later replay will.
    async fn restart_from(&mut self, archive: String) {
        self.setup["data"] = archive.into();
        self.copy_saved_variables();
        self.replay = start(self.release, self.name, &self.setup).await;
        // Drop the earlier steps, except those that `write` a file. Such a file can contain port numbers, so each
        // replay must write it again with its own ports.
        self.steps.retain(|step| step["write"].is_string());
        for step in &self.steps {
            self.replay.check(&step.to_string(), &self.source).await;
        }
    }

    /// Copies the variables that the steps have set with `save` into the setup, because a replay will not run them.
    fn copy_saved_variables(&mut self) {
        for step in &self.steps {
            let Some(saves) = step["save"].as_object() else { continue };
            for variable in saves.keys() {
                self.setup["saved"][variable] = json!(self.replay.saved(variable));
            }
        }
    }
}

/// Shortens an answer as the step's fields `depth` and `without` say, and stores it in the step instead of them.
fn add_answer(step: &mut Value, mut answer: Value) -> Result<()> {
    let fields = step.as_object_mut().context("a step is an object")?;
    let depth = fields.remove("depth").and_then(|depth| depth.as_u64());
    let without = fields.remove("without").unwrap_or_default();
    shorten(&mut answer, depth.unwrap_or(u64::MAX), &without);
    step["answer"] = answer;
    Ok(())
}

/// Packs the data directories of `nodes`, and the further `files` that a `freeze` line names.
fn pack_data(
    release: &Release,
    archive: &str,
    directory: &Path,
    nodes: &[u64],
    files: &[Value],
) -> Result<()> {
    let data_directories: Vec<_> = nodes.iter().map(|node| format!("node-{node}")).collect();
    let mut paths: Vec<&str> = data_directories.iter().map(String::as_str).collect();
    paths.extend(files.iter().filter_map(Value::as_str));
    release.pack(archive, directory, &paths)
}

/// Removes from an answer what no program relies on, and the paths of this machine.
///
/// `depth` is the number of levels to keep, and `without` is an array with the names of fields to remove.
fn shorten(value: &mut Value, depth: u64, without: &Value) {
    match value {
        Value::Object(fields) => {
            // Only the headers of an HTTP response have this field.
            let are_headers = fields.contains_key("date");
            let is_unwanted = |name: &str| {
                let is_listed =
                    without.as_array().is_some_and(|names| names.contains(&json!(name)));
                is_listed || (are_headers && IGNORED_HEADERS.contains(&name))
            };
            fields.retain(|name, _| depth > 0 && !is_unwanted(name));
            for (name, field) in fields {
                if field.is_string() && BLANKED_FIELDS.contains(&name.as_str()) {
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
            // For example, a part of a snapshot.
            let is_binary = text.contains(char::REPLACEMENT_CHARACTER);
            if is_message || has_path || is_binary {
                text.clear();
            }
        }
        _ => {}
    }
}
