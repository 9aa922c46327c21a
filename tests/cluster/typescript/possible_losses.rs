//! A deployment whose check can neither prove nor rule out a loss of data: a person is asked, and a script fails
//! unless it has `--yes`.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};

use quorate_tests::{Cluster, Settings};

use super::project::{Project, succeeded};
use crate::terminal::terminal;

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

/// Adds two fields, and forgets the history and the note.
const FORGETFUL: &str = r#"import { command, defineModule, map, query, t } from "quorate";

const OldPatient = t.object({ age: t.uint(), history: t.string().optional(), note: t.string().optional() });
const patients = map("patients", t.string(), t.object({ age: t.uint(), ward: t.uint(), bed: t.uint() }), {
  owner: "key",
});

export default defineModule({
  stateVersion: 2,
  migrateFrom: { 1: (cx) => patients.migrate(cx, OldPatient, ({ age }) => ({ age, ward: 3, bed: 7 })) },
  commands: {
    discharge: command({ args: { name: t.string() }, key: "name", handler: (cx, { name }) => void patients.delete(cx, name) }),
  },
  queries: { version: query({ returns: t.uint(), handler: () => 2 }) },
});
"#;

const QUESTION: &str = "the check cannot rule out that stored data is lost or changed. Continue?";
const HISTORY_WARNING: &str = "warning: the new module lacks patients.history, and";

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

    /// With `--max-pause`, a slow machine causes no question about the pause.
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

/// A deployment of the forgetful module that waits at its question.
struct OpenQuestion {
    deployment: Child,
    terminal: File,
}

impl OpenQuestion {
    fn ask(clinic: &Clinic<'_>) -> Self {
        let (program_end, mut terminal) = terminal();
        let deployment = clinic
            .deploy("forgetful.wasm")
            .env("TERM", "xterm")
            .stdin(program_end.try_clone().unwrap())
            .stdout(Stdio::null())
            .stderr(program_end)
            .spawn()
            .unwrap();
        let mut shown = String::new();
        while !shown.contains(QUESTION) {
            let mut bytes = [0; 4096];
            let length = terminal.read(&mut bytes).unwrap_or(0);
            assert!(length > 0, "the deployment has ended without a question: {shown}");
            shown += &String::from_utf8_lossy(&bytes[..length]);
        }
        assert!(shown.contains(HISTORY_WARNING), "{shown}");
        Self { deployment, terminal }
    }

    /// Answers any further question with no. Returns what the deployment shows until it ends with `exit_code`.
    fn answer(mut self, answer: &str, exit_code: i32) -> String {
        write!(self.terminal, "{answer}\nno\n").unwrap();
        let mut shown = Vec::new();
        // Reading ends with an error once the deployment has closed the terminal.
        let _ = self.terminal.read_to_end(&mut shown);
        let shown = String::from_utf8_lossy(&shown).into_owned();
        assert_eq!(self.deployment.wait().unwrap().code(), Some(exit_code), "{shown}");
        shown
    }
}

fn script_stops_only_at_a_possible_loss(clinic: &Clinic<'_>) {
    for flags in [&[][..], &["--strict", "--yes"]] {
        let output = clinic.deploy("forgetful.wasm").args(flags).output().unwrap();
        let shown = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(6), "{shown}");
        assert!(shown.contains(HISTORY_WARNING) && shown.contains("--yes"), "{shown}");
        clinic.assert_version("1");
    }

    // Now no patient has a history.
    succeeded(&mut clinic.quorate(&["call", "admit", "name=carol"]));
    succeeded(&mut clinic.deploy("forgetful.wasm"));
    clinic.assert_version("2");
}

fn script_with_consent_goes_on(clinic: &Clinic<'_>) {
    let printed = succeeded(clinic.deploy("forgetful.wasm").arg("--yes"));
    assert!(printed.contains(HISTORY_WARNING), "{printed}");
    clinic.assert_version("2");
}

/// A single cluster refuses the activation. Partitions are checked again, so the person gets a second question.
fn consent_does_not_cover_a_field_that_is_filled_during_the_question(
    clinic: &Clinic<'_>,
    reaction: &str,
) {
    let question = OpenQuestion::ask(clinic);
    succeeded(&mut clinic.quorate(&["call", "admit", "name=alice", "note=срочно"]));
    let shown = question.answer("yes", 1);
    assert!(shown.contains(reaction), "{shown}");
    clinic.assert_version("1");

    let question = OpenQuestion::ask(clinic);
    succeeded(&mut clinic.quorate(&["call", "admit", "name=bob", "note=позже"]));
    question.answer("yes", 0);
    clinic.assert_version("2");
}

fn person_is_asked_once_before_any_partition_changes(clinic: &Clinic<'_>) {
    OpenQuestion::ask(clinic).answer("no", 1);
    clinic.assert_version("1");
    let shown = OpenQuestion::ask(clinic).answer("yes", 0);
    assert!(!shown.contains(QUESTION), "{shown}");
    clinic.assert_version("2");
}

/// The parts share the modules and the clusters, because compiling takes most of the time.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn possible_loss_needs_the_consent_of_a_person() {
    let project = Project::counter();
    for (source, file) in [(FIRST, "first.wasm"), (FORGETFUL, "forgetful.wasm")] {
        project.set_module(source);
        fs::copy(project.build(), project.path(file)).unwrap();
    }
    let start = async || {
        let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
        Cluster::start_with(settings).await.unwrap()
    };

    let single = [start().await];
    script_stops_only_at_a_possible_loss(&Clinic::install(&project, &single));
    script_with_consent_goes_on(&Clinic::install(&project, &single));
    consent_does_not_cover_a_field_that_is_filled_during_the_question(
        &Clinic::install(&project, &single),
        "the newest writes cause a new warning",
    );
    person_is_asked_once_before_any_partition_changes(&Clinic::install(&project, &single));

    let partitions = [start().await, start().await];
    script_stops_only_at_a_possible_loss(&Clinic::install(&project, &partitions));
    person_is_asked_once_before_any_partition_changes(&Clinic::install(&project, &partitions));
    consent_does_not_cover_a_field_that_is_filled_during_the_question(
        &Clinic::install(&project, &partitions),
        QUESTION,
    );
}
