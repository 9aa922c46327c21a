//! Runs the shell commands of docs/call/http.md against `quorate dev`, and compares their output with the page.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_tests::Process;

use crate::generate::generate;

/// A command of a console block, and the lines that it must print.
struct Example {
    command: String,
    output: Vec<String>,
}

/// Finds the examples in the `console` blocks of a Markdown page. A command begins with `$ `.
fn examples(document: &str) -> Vec<Example> {
    let mut examples: Vec<Example> = Vec::new();
    let mut is_console = false;
    for line in document.lines() {
        if line.starts_with("```") {
            is_console = line == "```console";
        } else if is_console && let Some(command) = line.strip_prefix("$ ") {
            examples.push(Example { command: command.to_owned(), output: Vec::new() });
        } else if is_console {
            examples.last_mut().unwrap().output.push(line.to_owned());
        }
    }
    examples
}

/// Returns the first `count` lines that a command prints. Does not wait for its end, because a stream never ends.
fn first_lines(command: &str, count: usize) -> Vec<String> {
    let mut shell = Command::new("sh");
    // The shell is killed when `_shell` is dropped at the end. With `exec`, the shell becomes curl, so that curl is
    // killed. A pipeline cannot replace the shell like that.
    let command =
        if command.contains('|') { command.to_owned() } else { format!("exec {command}") };
    let (_shell, lines) = Process::with_output(shell.args(["-c", &command]).stderr(Stdio::null()));
    lines.take(count).map(Result::unwrap).collect()
}

/// In the `id:` line of a server-sent event, replaces the session and its secret with the placeholders of the page.
fn without_secret(line: &str) -> String {
    match line.strip_prefix("id: ").and_then(|id| id.rsplit_once('.')) {
        Some((_, number)) => format!("id: SESSION.SECRET.{number}"),
        None => line.to_owned(),
    }
}

#[test]
#[ignore = "tools"]
fn commands_of_the_documentation_work() {
    let dev = crate::dev::start(3);
    let port = dev.port;
    // `quorate dev` serves HTTP 50 ports above its client port.
    let address = format!("localhost:{}", port + 50);
    assert_eq!(dev.lines[0], format!("http   http://127.0.0.1:{}", port + 50));

    let document = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/call/http.md");
    let examples = examples(&fs::read_to_string(document).unwrap());
    // Make sure that the examples were found at all.
    assert!(examples.len() > 8);
    for Example { command, output } in examples {
        let printed = first_lines(&command.replace("localhost:7450", &address), output.len());
        let printed: Vec<_> = printed.iter().map(|line| without_secret(line)).collect();
        assert_eq!(printed, output, "{command}");
    }
    // The cluster gives the same client as the file of its module.
    for language in ["ts", "py"] {
        let generated = dev.run(&["generate", language]);
        assert!(generated.status.success(), "{generated:?}");
        assert!(generated.stdout == generate(language, "kv", &[]).stdout, "{language}");
    }
}
