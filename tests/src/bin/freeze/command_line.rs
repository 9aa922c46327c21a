//! Records the command line of a release for `cargo xtask freeze`, by parsing the `--help` of each command. It writes
//! three files:
//!
//! - `command-line.txt` has one fact on each line, which later releases must keep. For example, the line
//!   `quorate --output short -o` says that the option `--output` has the short form `-o`.
//! - `examples.jsonl` has the words of each example in the help. Later releases must still accept them.
//! - `errors.txt` has the name of each error, with its exit codes.

use anyhow::{Context as _, Result};

use crate::{Release, output};

/// In clap's help, an item starts at this column.
const ITEM_INDENT: usize = 2;
/// An option without a short form starts at this column.
const LONG_OPTION_INDENT: usize = 6;

pub(crate) fn freeze(release: &Release) -> Result<()> {
    let mut facts = String::new();
    let mut examples = String::new();
    // The commands that are still to visit, each as its words after `quorate`.
    let mut commands = vec![Vec::<String>::new()];
    while let Some(words) = commands.pop() {
        let help = output(release.quorate(&[]).args(&words).arg("--help"))?;
        facts += &command_facts(&words, &help).context("an option has no name")?;

        // In an example, "..." and "CURSOR" stand for a longer value, and no release accepts them.
        let is_complete = |line: &String| !line.contains("...") && !line.contains("CURSOR");
        let complete = items(&help, "Examples:").into_iter().filter(is_complete);
        for example in complete.filter_map(|line| shell_words(&line)) {
            examples += &(serde_json::to_string(&example)? + "\n");
        }

        // Pushed in reverse, the subcommands are visited in the order of the help.
        for item in items(&help, "Commands:").iter().rev() {
            if let Some(name) = item.split(' ').next()
                && name != "help"
            {
                let mut subcommand = words.clone();
                subcommand.push(name.to_owned());
                commands.push(subcommand);
            }
        }
    }
    release.write("command-line.txt", facts)?;
    release.write("examples.jsonl", examples)?;
    release.write("errors.txt", errors(release)?)
}

/// Returns the lines for a command, its options and its arguments, or `None` if an option has no name.
fn command_facts(words: &[String], help: &str) -> Option<String> {
    let path = words.iter().fold("quorate".to_owned(), |path, word| format!("{path} {word}"));
    let mut facts = format!("{path}\n");
    // The global options are recorded once, for `quorate` itself.
    if words.is_empty() {
        for option in items(help, "Global options:") {
            facts += &option_facts(&path, &option, Scope::Global)?;
        }
    }
    for option in items(help, "Options:") {
        facts += &option_facts(&path, &option, Scope::Command)?;
    }
    // A positional argument is named by its position, as in `#1`.
    for (number, argument) in (1..).zip(items(help, "Arguments:")) {
        let takes_value = true;
        facts += &lines(&format!("{path} #{number}"), value_facts(&argument, takes_value));
    }
    Some(facts)
}

/// Returns the items below a heading of the help. An item that spans several lines is joined into one.
fn items(help: &str, heading: &str) -> Vec<String> {
    let lines = help.lines().skip_while(|line| *line != heading).skip(1);
    let mut items = Vec::<String>::new();
    for line in lines.take_while(|line| line.starts_with(' ')) {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        // The titles of the groups of commands are indented less than items, and so are the lines between groups.
        if indent < ITEM_INDENT {
            continue;
        }
        let is_long_option = indent == LONG_OPTION_INDENT && text.starts_with("--");
        let continues_item = indent > ITEM_INDENT && !is_long_option;
        match items.last_mut() {
            Some(item) if continues_item => *item += &format!(" {text}"),
            _ => items.push(text.to_owned()),
        }
    }
    items
}

/// Says whether an option belongs to all commands or to one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Global,
    Command,
}

/// Returns the lines for an item such as `-o, --output <OUTPUT>  Format [default: text]`.
fn option_facts(path: &str, item: &str, scope: Scope) -> Option<String> {
    let mut words = item.split(' ').peekable();
    let short = words.next_if(|word| !word.starts_with("--"));
    // Clap appends `...` to a flag that can be repeated.
    let name = words.next()?.trim_end_matches('.');
    let takes_value = words.next().is_some_and(|word| word.starts_with(['<', '[']));

    let mut facts = value_facts(item, takes_value);
    if let Some(short) = short {
        facts.push(format!("short {}", short.trim_end_matches(',')));
    }
    if scope == Scope::Global {
        facts.push("is global".to_owned());
    }
    Some(lines(&format!("{path} {name}"), facts))
}

/// Describes the value of an option or argument: its environment variable, its default and its possible values.
fn value_facts(item: &str, takes_value: bool) -> Vec<String> {
    let mut facts = vec![format!("takes {} value", if takes_value { "a" } else { "no" })];
    if let Some(assignment) = bracketed(item, "env")
        && let Some(variable) = assignment.split('=').next()
    {
        facts.push(format!("env {variable}"));
    }
    // A default with spaces is a description, whose words are free to change.
    if let Some(default) = bracketed(item, "default")
        && !default.contains(' ')
    {
        facts.push(format!("default {default}"));
    }
    if let Some(values) = bracketed(item, "possible values") {
        facts.extend(values.split(", ").map(|value| format!("value {value}")));
    }
    facts
}

/// Returns the value in `[NAME: VALUE]`, such as `text` in `[default: text]`, from an item of the help.
fn bracketed<'a>(item: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = item.split_once(&format!("[{name}: "))?;
    let (content, _) = rest.split_once(']')?;
    Some(content)
}

/// Returns a line for each fact, which starts with `subject`.
fn lines(subject: &str, facts: Vec<String>) -> String {
    facts.iter().map(|fact| format!("{subject} {fact}\n")).collect()
}

/// Splits an example as a shell does, up to a pipe, a redirection or a comment. Returns `None` if the
/// line does not start with `quorate`.
fn shell_words(line: &str) -> Option<Vec<String>> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for char in line.strip_prefix("quorate ")?.chars() {
        match (quote, char) {
            (None, '|' | '>' | '<' | '#') => break,
            (None, ' ') => words.push(String::new()),
            (None, '\'' | '"') => quote = Some(char),
            _ if quote == Some(char) => quote = None,
            _ => words.last_mut()?.push(char),
        }
    }
    words.retain(|word| !word.is_empty());
    Some([vec!["quorate".to_owned()], words].concat())
}

/// Returns a line for each error, with its exit codes as its page names them.
fn errors(release: &Release) -> Result<String> {
    // For an unknown name, `explain` prints two lines of its own, and then the names of all errors.
    let listed = release.quorate(&["explain", "?"]).output()?.stderr;
    let mut errors = String::new();
    for name in String::from_utf8(listed)?.lines().skip(2).map(str::trim) {
        let page = output(&mut release.quorate(&["explain", name]))?;
        let codes = page.split_once("Exit code ").and_then(|(_, rest)| rest.split_once('.'));
        let (codes, _) = codes.with_context(|| format!("{name} has no exit code"))?;
        // A reason may follow, whose words are free to change.
        let codes = codes.trim_end_matches(|char: char| !char.is_ascii_digit());
        errors += &format!("{name} {codes}\n");
    }
    Ok(errors)
}
