//! Reads the commands, flags, examples and errors of a release from what its program prints.

use anyhow::{Context as _, Result};

use crate::{Release, output};

pub(crate) fn freeze(release: &Release) -> Result<()> {
    let (mut facts, mut examples) = (String::new(), String::new());
    let mut commands = vec![Vec::<String>::new()];
    while let Some(words) = commands.pop() {
        let help = output(release.quorate(&[]).args(&words).arg("--help"))?;
        let path = words.iter().fold("quorate".to_owned(), |path, word| format!("{path} {word}"));
        facts += &format!("{path}\n");
        let global = if words.is_empty() { items(&help, "Global options:") } else { Vec::new() };
        let is_global = global.iter().map(|_| true).chain(std::iter::repeat(false));
        let options = global.iter().cloned().chain(items(&help, "Options:")).zip(is_global);
        for (option, is_global) in options {
            facts += &option_facts(&path, &option, is_global).context("an option has no name")?;
        }
        for (number, argument) in (1..).zip(items(&help, "Arguments:")) {
            facts += &lines(&format!("{path} #{number}"), value_facts(&argument, true));
        }
        // An example with "..." stands for a longer value, and no release accepts it.
        let complete = items(&help, "Examples:").into_iter().filter(|line| !line.contains("..."));
        for example in complete.filter_map(|line| shell_words(&line)) {
            examples += &(serde_json::to_string(&example)? + "\n");
        }
        for item in items(&help, "Commands:").iter().rev() {
            let name = item.split(' ').next().filter(|name| *name != "help");
            commands.extend(name.map(|name| [&words[..], &[name.to_owned()]].concat()));
        }
    }
    release.write("command-line.txt", facts)?;
    release.write("examples.jsonl", examples)?;
    release.write("errors.txt", errors(release)?)
}

/// Returns the items below a heading of the help, each in one line.
fn items(help: &str, heading: &str) -> Vec<String> {
    let lines = help.lines().skip_while(|line| *line != heading).skip(1);
    let mut items = Vec::<String>::new();
    for line in lines.take_while(|line| line.starts_with(' ')) {
        let (text, indent) = (line.trim(), line.len() - line.trim_start().len());
        match items.last_mut() {
            Some(item) if indent > 2 && !(indent == 6 && text.starts_with("--")) => {
                *item += &format!(" {text}");
            }
            _ => items.push(text.to_owned()),
        }
    }
    items
}

/// Describes an item such as `-o, --output <OUTPUT>  Format [default: text]`.
fn option_facts(path: &str, item: &str, is_global: bool) -> Option<String> {
    let mut words = item.split(' ').peekable();
    let short = words.next_if(|word| !word.starts_with("--"));
    let name = words.next()?.trim_end_matches('.');
    let mut facts = value_facts(item, words.next().is_some_and(|it| it.starts_with(['<', '['])));
    facts.extend(short.map(|short| format!("short {}", short.trim_end_matches(','))));
    facts.extend(is_global.then(|| "is global".to_owned()));
    Some(lines(&format!("{path} {name}"), facts))
}

fn value_facts(item: &str, takes_value: bool) -> Vec<String> {
    let note = |name: &str| Some(item.split_once(&format!("[{name}: "))?.1.split_once(']')?.0);
    let mut facts = vec![format!("takes {} value", if takes_value { "a" } else { "no" })];
    facts.extend(note("env").and_then(|it| it.split('=').next()).map(|it| format!("env {it}")));
    // A default with spaces is a description, whose words are free to change.
    let default = note("default").filter(|value| !value.contains(' '));
    facts.extend(default.map(|value| format!("default {value}")));
    let values = note("possible values").into_iter().flat_map(|values| values.split(", "));
    facts.extend(values.map(|value| format!("value {value}")));
    facts
}

fn lines(subject: &str, facts: Vec<String>) -> String {
    facts.iter().map(|fact| format!("{subject} {fact}\n")).collect()
}

/// Splits an example as a shell does, up to a pipe, a redirection or a comment.
fn shell_words(line: &str) -> Option<Vec<String>> {
    let (mut words, mut quote) = (vec![String::new()], None);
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
    let listed = release.quorate(&["explain", "?"]).output()?.stderr;
    let mut errors = String::new();
    for name in String::from_utf8(listed)?.lines().skip(2).map(str::trim) {
        let page = output(&mut release.quorate(&["explain", name]))?;
        let codes = page.split_once("Exit code ").and_then(|(_, rest)| rest.split_once('.'));
        let (codes, _) = codes.with_context(|| format!("{name} has no exit code"))?;
        // A reason may follow, whose words are free to change.
        errors += &format!("{name} {}\n", codes.trim_end_matches(|it: char| !it.is_ascii_digit()));
    }
    Ok(errors)
}
