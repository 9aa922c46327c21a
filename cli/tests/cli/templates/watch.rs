//! Tests `quorate dev --watch`, the *loop* that builds and deploys a module whenever a file is saved.
//!
//! Each test creates a crate from a template, edits its source, and reads what the loop prints.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use quorate_tests::{Process, free_ports};
use rustix::process::Signal;
use tempfile::TempDir;

use super::{CrateDir, quorate, target_dir};

/// Time for the first build, which compiles all dependencies.
const DEADLINE: Duration = Duration::from_secs(1200);
/// The loop prints one of these two texts at the end of each build.
const DEPLOYED: &str = "built and deployed";
const NOT_DEPLOYED: &str = "not deployed";

/// A running `quorate dev --watch`. It is killed if the test fails.
struct WatchLoop {
    child: Process,
    /// Standard output and standard error.
    lines: Receiver<String>,
    folder: PathBuf,
    endpoint: String,
    /// The `TMPDIR` of the process, which cannot delete its data when it is killed.
    _temporary: TempDir,
}

impl WatchLoop {
    fn start(folder: &Path, flags: &[&str]) -> Self {
        let port = free_ports().to_string();
        let mut dev = Command::new(env!("CARGO_BIN_EXE_quorate"));
        dev.args(["dev", "--watch", "--offline", "--client-port", &port]).args(flags);
        dev.current_dir(folder).env("CARGO_TARGET_DIR", target_dir());
        let temporary = TempDir::new().unwrap();
        dev.env("TMPDIR", temporary.path());
        let (child, lines) = Process::with_log(dev);
        let endpoint = format!("tcp://127.0.0.1:{port}");
        Self { child, lines, folder: folder.into(), endpoint, _temporary: temporary }
    }

    /// Returns the next lines of output, up to the line with `text`. Fails if [`DEPLOYED`] or [`NOT_DEPLOYED`] comes
    /// first, because the loop then waits for the next edit, and the line would never come.
    #[track_caller]
    fn read_until(&self, text: &str) -> String {
        // Two texts may come after `DEPLOYED`: "ready" follows the first deployment, and "Compiling" begins the next
        // build.
        let may_follow_deployment = ["ready", "Compiling"].contains(&text);
        let mut output = String::new();
        loop {
            let line = self.lines.recv_timeout(DEADLINE);
            let line = line.unwrap_or_else(|_| panic!("no `{text}` in:\n{output}"));
            output += &format!("{line}\n");
            if line.contains(text) {
                return output;
            }
            assert!(!line.contains(DEPLOYED) || may_follow_deployment, "no `{text}` in:\n{output}");
            assert!(!line.contains(NOT_DEPLOYED), "no `{text}` in:\n{output}");
        }
    }

    /// Replaces a string in the module's source. Saves the file by a rename, as editors do.
    fn edit(&self, old: &str, new: &str) {
        let file = self.folder.join("src/lib.rs");
        let temporary = self.folder.join("src/lib.rs.new");
        let source = fs::read_to_string(&file).unwrap();
        assert!(source.contains(old), "{old}");
        fs::write(&temporary, source.replace(old, new)).unwrap();
        fs::rename(temporary, file).unwrap();
    }

    /// Runs a command of the CLI against the cluster. Returns its answer or its error.
    fn ask(&self, arguments: &[&str]) -> String {
        let options = ["--endpoints", &self.endpoint, "--timeout", "60s"];
        let output = quorate(&self.folder, &[arguments, &options].concat());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap().trim().to_owned()
    }

    /// Sends SIGTERM, and waits until all processes of the loop have closed their output.
    fn stop(mut self) {
        self.child.signal(Signal::TERM);
        assert!(self.child.wait().unwrap().success());
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.lines.recv_timeout(deadline - Instant::now()).is_ok() {}
        assert!(Instant::now() < deadline, "a child is still running");
    }
}

fn append(file: PathBuf, text: &str) {
    fs::OpenOptions::new().append(true).open(file).unwrap().write_all(text.as_bytes()).unwrap();
}

/// Holds and books a seat of the template `seats`, in one session.
fn book_seat_a1_for_ann(dev: &WatchLoop) {
    let session = &new_session(dev);
    dev.ask(&["call", "hold", "seat=A1", "--session", session]);
    dev.ask(&["call", "book", "seat=A1", "name=Ann", "--session", session]);
}

fn new_session(dev: &WatchLoop) -> String {
    // The only word of more than 64 characters in the output is the session's `ID:SECRET`. Any `NAME=` in front of it
    // is removed.
    let output = dev.ask(&["session", "new"]);
    let word = output.split_whitespace().find(|word| word.len() > 64).unwrap();
    word.rsplit('=').next().unwrap().to_owned()
}

#[test]
#[ignore = "soak"]
fn saved_file_is_built_and_deployed_over_the_data() {
    let dir = CrateDir::create("seats");
    let path = |file: &str| dir.folder.join(file);

    // Ask for a generated client, and start with a compile error. The cluster is ready once the error is removed.
    append(path("Cargo.toml"), "\n[package.metadata.quorate]\nclients = [\"web/seats.ts\"]\n");
    append(path("src/lib.rs"), "\nconst _: u8 = \"mistake\";\n");
    // The renames of a query below break its clients.
    let consent = ["--accept=client query booked", "--accept=client query early"];
    let dev = WatchLoop::start(&dir.folder, &consent);
    let output = dev.read_until(NOT_DEPLOYED);
    assert!(output.contains("mismatched types") && output.contains("src/lib.rs:"), "{output}");
    dev.edit("const _: u8 = \"mistake\";", "");
    dev.read_until("ready");
    assert!(fs::read_to_string(path("web/seats.ts")).unwrap().contains("class NoSuchSeatError"));

    book_seat_a1_for_ann(&dev);

    // An edit takes effect, and the booking stays.
    let start = Instant::now();
    dev.edit("there is no seat", "we lack seat");
    dev.read_until(DEPLOYED);
    let answer = dev.ask(&["query", "seat", "seat=Z9"]);
    // Show the time even if the test passes. The test runner would capture `eprintln!`.
    let _ = writeln!(io::stderr(), "from saving to the first answer: {:?}", start.elapsed());
    assert!(answer.contains(r#"we lack seat Z9 (no-such-seat {"seat":"Z9"})"#), "{answer}");
    assert_eq!(dev.ask(&["query", "booked", "name=Ann"]), r#"["A1"]"#);

    // A second save during a build is not lost. Both saves rename the same query, and the second name must arrive.
    dev.edit("fn booked(", "fn early(");
    dev.read_until("Compiling");
    dev.edit("fn early(", "fn seats_of(");
    while dev.ask(&["query", "seats-of", "name=Ann"]) != r#"["A1"]"# {
        dev.read_until(DEPLOYED);
    }

    // The loop shows the log line, the panic and the backtrace of a module that traps.
    dev.edit(
        "Err(SeatError::NotHeld.into())",
        r#"{ log!(cx, Level::Warn, "odd"); panic!("boom") }"#,
    );
    // Wait until the edit is deployed, so that the command traps.
    while !dev
        .ask(&["call", "release", "seat=A2", "--session", &new_session(&dev)])
        .contains("module-trapped")
    {
        dev.read_until(DEPLOYED);
    }
    // By now, the generated client has the new name of the query too.
    assert!(fs::read_to_string(path("web/seats.ts")).unwrap().contains("seatsOf"));
    // Read up to the backtrace's frame for `end_hold`, the template's function into which the edit has put the panic.
    // The crate is called `counter`, whatever its template.
    let mut output = String::new();
    while !output.contains("counter::end_hold\n") {
        output += &(dev.lines.recv_timeout(DEADLINE).unwrap() + "\n");
    }
    assert_eq!(output.matches("warn: odd").count(), 1, "{output}");
    assert!(output.contains("panicked at src/lib.rs:") && output.contains(": boom"), "{output}");

    // This build would never end. Stopping the loop must kill it.
    fs::write(path("build.rs"), "fn main() { loop { std::thread::park() } }").unwrap();
    dev.read_until("Compiling");
    dev.stop();
}

/// A module with the binary codec Postcard. `Fill(n)` adds 2000 rows to each of its two collections, and its query says
/// whether it has any data. A check of the data reaches `NOTES` only after all of `ITEMS`.
const STOCK: &str = r#"
use quorate_guest::prelude::*;
use quorate_guest::Postcard;

const ITEMS: Table<u32, u32> = Table::new("items", &[&BY_SIZE]);
const BY_SIZE: Index<u32, u32, u32> = Index::new("items-by-size", |size| Some(*size));
const NOTES: Map<u32, Note> = Map::new("notes");

#[derive(Default, Serialize, Deserialize)]
struct Note { text: String }

#[derive(Serialize, Deserialize, JsonSchema)]
pub enum Command { Fill(u32) }

pub struct Stock;

impl Module for Stock {
    const STATE_VERSION: u32 = 1;
    const COLLECTIONS: Collections<Self> = &[&ITEMS, &NOTES];
    type Codec = Postcard;
    type Command = Command;
    type Response = ();
    type Query = ();
    type Answer = bool;
    type Request = ();

    fn command(cx: &mut Context<Self>, command: Command) -> Result<()> {
        #[allow(irrefutable_let_patterns)]
        let Command::Fill(part) = command else { return Ok(()) };
        for id in part * 2000..(part + 1) * 2000 {
            ITEMS.insert(cx, &id, &id)?;
            NOTES.insert(cx, &id, &Note::default())?;
        }
        Ok(())
    }

    fn query(cx: &ReadContext, (): ()) -> Result<bool> {
        Ok(NOTES.get(cx, &0)?.is_some())
    }
}

export_module!(Stock);
"#;

#[test]
#[ignore = "soak"]
fn loop_reports_broken_clients_and_data_that_does_not_fit() {
    let dir = CrateDir::create("empty");
    fs::write(dir.folder.join("src/lib.rs"), STOCK).unwrap();
    let flags = ["--nodes", "1", "--data-dir", "data"];
    let dev = WatchLoop::start(&dir.folder, &flags);
    dev.read_until(DEPLOYED);

    // A rename with an alias breaks no client. A new first variant does, because Postcard encodes variants by position.
    dev.edit("{ Fill(u32) }", r#"{ #[serde(alias = "Fill")] Add(u32) }"#);
    dev.edit("Command::Fill", "Command::Add");
    // The loop may build between the two edits, and that build fails. `read_until(DEPLOYED)` would then panic, so wait
    // for "deployed" instead, which is a part of both `DEPLOYED` and `NOT_DEPLOYED`.
    let mut output = String::new();
    while !output.contains(DEPLOYED) {
        output += &dev.read_until("deployed");
    }
    assert!(!output.contains("breaks"), "{output}");
    dev.edit("enum Command {", "enum Command { Clear(u32),");
    let output = dev.read_until(NOT_DEPLOYED);
    assert!(output.contains("client command Add: has a different encoding"), "{output}");
    // A new last variant does not.
    dev.edit(
        r#"Clear(u32), #[serde(alias = "Fill")] Add(u32)"#,
        r#"#[serde(alias = "Fill")] Add(u32), Clear(u32)"#,
    );
    dev.read_until(DEPLOYED);

    // Store 60,000 rows in each collection. The command's old name `Fill` still works, as an alias of `Add`.
    for part in 0..30 {
        assert_eq!(dev.ask(&["call", &format!(r#"{{"Fill":{part}}}"#)]), "null");
    }
    // A renamed index is empty at first. The deployment fills it, so its check of the data must accept that.
    dev.edit("\"items-by-size\"", "\"by-size\"");
    dev.read_until(DEPLOYED);
    // The stored notes lack this new field, so the module is refused.
    dev.edit("text: String", "text: String, author: String");
    let output = dev.read_until(NOT_DEPLOYED);
    assert!(output.contains("missing field `author`"), "{output}");
    assert!(output.contains("To start empty, stop this command, delete data and"), "{output}");
    // The old module still serves its data.
    assert_eq!(dev.ask(&["query", "null"]), "true");
    dev.stop();
}

#[test]
#[ignore = "soak"]
fn loop_starts_empty_if_the_user_has_agreed() {
    let dir = CrateDir::create("empty");
    fs::write(dir.folder.join("src/lib.rs"), STOCK).unwrap();
    let dev = WatchLoop::start(&dir.folder, &["--nodes", "1", "--yes"]);
    dev.read_until(DEPLOYED);
    assert_eq!(dev.ask(&["call", r#"{"Fill":0}"#]), "null");
    // There is no migration to this version. With `--yes`, the loop deletes the data instead.
    dev.edit("STATE_VERSION: u32 = 1", "STATE_VERSION: u32 = 2");
    assert!(dev.read_until(DEPLOYED).contains("module-state-version"));
    assert_eq!(dev.ask(&["query", "null"]), "false");
    dev.stop();
}
