//! A deployment whose check can neither prove nor rule out a loss of data is refused, unless it names each such field.

use std::fs;
use std::process::Command;

use quorate_tests::{Cluster, Settings};

use super::project::{Project, run, succeeded};

const FIRST: &str = r#"import { command, defineModule, map, query, t } from "quorate";

const OldPatient = t.object({ age: t.uint(), history: t.string().optional(), note: t.string().optional() });
const patients = map("patients", t.string(), OldPatient, { owner: "key" });

export default defineModule({
  commands: {
    admit: command({
      args: { name: t.string(), history: t.string().optional(), note: t.string().optional() },
      key: "name",
      handler: (cx, { name, history, note }) => patients.set(cx, name, { age: 30, history, note }),
    }),
  },
  queries: { version: query({ returns: t.uint(), handler: () => 1 }) },
});
"#;

/// Adds two fields, and forgets the history and the note. Its way back returns only the rows that have neither.
const FORGETFUL: &str = r#"import { command, defineModule, map, query, t } from "quorate";

const OldPatient = t.object({ age: t.uint(), history: t.string().optional(), note: t.string().optional() });
const Patient = t.object({ age: t.uint(), ward: t.uint(), bed: t.uint() });
const patients = map("patients", t.string(), Patient, { owner: "key" });

export default defineModule({
  stateVersion: 2,
  migrateFrom: { 1: (cx) => patients.migrate(cx, OldPatient, ({ age }) => ({ age, ward: 3, bed: 7 })) },
  migrateDownTo: {
    1: (cx) => map("patients", t.string(), OldPatient, { owner: "key" }).migrate(cx, Patient, ({ age }) => ({ age })),
  },
  commands: {
    discharge: command({ args: { name: t.string() }, key: "name", handler: (cx, { name }) => void patients.delete(cx, name) }),
  },
  queries: { version: query({ returns: t.uint(), handler: () => 2 }) },
});
"#;

/// The service `clinic`, in a project that has both modules.
struct Clinic<'a> {
    project: &'a Project,
    partitions: usize,
}

impl<'a> Clinic<'a> {
    /// Installs the first module. Only Carol, who belongs to the last partition, has a history.
    fn install(project: &'a Project, clusters: &[Cluster]) -> Self {
        let table = |cluster: &Cluster| {
            format!("[[services.clinic.partitions]]\nendpoints = {:?}\n", cluster.endpoints())
        };
        project.write("services.toml", &clusters.iter().map(table).collect::<String>());
        let clinic = Self { project, partitions: clusters.len() };
        succeeded(clinic.deploy("first.wasm").args(["--mode", "reinstall", "--yes"]));
        succeeded(&mut clinic.quorate(&["call", "admit", "name=carol", "history=аллергия"]));
        clinic
    }

    fn quorate(&self, arguments: &[&str]) -> Command {
        let mut command = self.project.quorate(&["--service", "clinic", "--timeout", "90s"]);
        command.args(arguments);
        command
    }

    /// With `--max-pause`, a slow machine causes no objection to the pause.
    fn deploy(&self, file: &str) -> Command {
        self.quorate(&[
            "module",
            "deploy",
            file,
            "--break-clients",
            "--wait=10m",
            "--max-pause=10m",
        ])
    }

    fn assert_version(&self, expected: &str) {
        for partition in 1..=self.partitions {
            let query = ["--partition", &partition.to_string(), "query", "version"];
            assert_eq!(succeeded(&mut self.quorate(&query)).trim(), expected, "{partition}");
        }
    }
}

/// Returns the output of a refused deployment of the forgetful module.
fn refusal(clinic: &Clinic<'_>, flags: &[&str]) -> String {
    let (code, shown) = run(clinic.deploy("forgetful.wasm").args(flags));
    assert_eq!(code, Some(6), "{shown}");
    clinic.assert_version("1");
    shown
}

fn script_stops_only_at_a_possible_loss(clinic: &Clinic<'_>) {
    for flags in [&[][..], &["--yes"], &["--accept", "patients"]] {
        let shown = refusal(clinic, flags);
        assert!(shown.contains("repeat the command with --accept patients.history\n"), "{shown}");
    }

    // Now no patient has a history.
    succeeded(&mut clinic.quorate(&["call", "admit", "name=carol"]));
    succeeded(&mut clinic.deploy("forgetful.wasm"));
    clinic.assert_version("2");
}

/// On partitions, Alice and Carol belong to different ones.
fn consent_does_not_cover_a_field_that_is_filled_after_the_refusal(clinic: &Clinic<'_>) {
    refusal(clinic, &[]);
    succeeded(&mut clinic.quorate(&["call", "admit", "name=alice", "note=срочно"]));
    let shown = refusal(clinic, &["--accept=patients.history"]);
    assert!(shown.contains("repeat the command with --accept patients.note\n"), "{shown}");

    let both = ["--accept=patients.history", "--accept=patients.note"];
    let printed = succeeded(clinic.deploy("forgetful.wasm").args(both));
    assert!(printed.contains("warning: accepted patients.history: "), "{printed}");
    clinic.assert_version("2");
}

/// The parts share the modules and the clusters, because compiling takes most of the time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn possible_loss_needs_consent_by_its_name() {
    let project = Project::counter();
    for (source, file) in [(FIRST, "first.wasm"), (FORGETFUL, "forgetful.wasm")] {
        project.set_module(source);
        fs::copy(project.build(), project.path(file)).unwrap();
    }
    let start = async || {
        let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
        Cluster::start_with(settings).await.unwrap()
    };

    for clusters in [vec![start().await], vec![start().await, start().await]] {
        script_stops_only_at_a_possible_loss(&Clinic::install(&project, &clusters));
        consent_does_not_cover_a_field_that_is_filled_after_the_refusal(&Clinic::install(
            &project, &clusters,
        ));
    }
}
