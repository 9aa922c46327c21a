//! Generates docs/reference/commands.md from the help of the commands, and checks that the page is up to date.

use std::path::Path;
use std::{env, fs};

use clap::{Arg, Command, CommandFactory as _};

use super::Cli;

/// The command that writes the page again.
const UPDATE: &str = "QUORATE_UPDATE_DOCS=1 cargo test --bin quorate manual";

fn page() -> String {
    let mut cli = Cli::command().disable_help_subcommand(true).term_width(100);
    cli.build();
    let mut page = format!(
        "# Commands\n\n<!-- Generated from the help. Do not edit; run `{UPDATE}`. -->\n\n\
         `quorate COMMAND --help` prints the same text. Results go to standard output, everything else to\n\
         standard error.\n\n| command | purpose |\n|---|---|\n"
    );
    for command in visible(&cli) {
        let name = command.get_name();
        page += &format!("| [`{name}`](#quorate-{name}) | {} |\n", purpose(command));
    }
    page += "\n## Global options and exit codes\n\nThese options may stand before or after the command.\n";
    let without_commands = cli.clone().mut_subcommands(|command| command.hide(true));
    page += &help(without_commands, "{all-args}{after-help}");
    page + &visible(&cli).map(|command| section(command, "##")).collect::<String>()
}

/// Describes a command and its subcommands.
fn section(command: &Command, heading: &str) -> String {
    let name = command.get_bin_name().expect("the command is built");
    let text = format!("\n{heading} {name}\n\n{}.\n", purpose(command));
    if command.has_subcommands() {
        return text + &visible(command).map(|below| section(below, "###")).collect::<String>();
    }
    let is_common = |argument: &Arg| argument.is_global_set() || argument.get_id() == "help";
    let hide_if_common =
        |argument: Arg| if is_common(&argument) { argument.hide(true) } else { argument };
    let with_own_arguments = command.clone().mut_args(hide_if_common);
    text + &help(with_own_arguments, "{usage}\n{positionals}\n{options}{after-help}")
}

/// Renders parts of the help as a code block.
fn help(command: Command, template: &'static str) -> String {
    let text = command.help_template(template).render_help().to_string();
    let lines = text.lines().map(str::trim_end).filter(|line| !line.is_empty());
    format!("\n```text\n{}\n```\n", lines.collect::<Vec<_>>().join("\n"))
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set())
}

fn purpose(command: &Command) -> String {
    command.get_about().expect("each command has a doc comment").to_string()
}

/// An installed program has no directory docs/.
#[test]
fn help_points_to_no_file_of_the_manual() {
    for line in page().lines() {
        assert!(!line.contains("docs/") && !line.contains(".md"), "{line}");
    }
}

#[test]
fn help_lists_every_command_in_exactly_one_group() {
    let help = Cli::parse_line(["quorate", "--help"]).expect_err("help ends parsing").to_string();
    let (_, below_heading) = help.split_once("\nCommands:\n").expect("the help lists commands");
    let (list, options) = below_heading.split_once("\n\n").expect("the list ends");
    assert!(list.starts_with(" Develop\n  new "), "{help}");
    assert!(options.starts_with("Options:\n") && options.contains("\nGlobal options:\n"), "{help}");

    // The lines of commands are indented by two spaces, and the titles of groups by one.
    let rows = list.lines().filter_map(|line| line.strip_prefix("  "));
    let mut listed: Vec<&str> = rows.filter_map(|row| row.split(' ').next()).collect();
    listed.sort_unstable();
    let cli = Cli::command();
    let mut expected: Vec<&str> = visible(&cli).map(Command::get_name).chain(["help"]).collect();
    expected.sort_unstable();
    assert_eq!(listed, expected);
}

#[test]
fn manual_has_the_help_of_every_command() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    let page = page();
    if env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_current, "docs/reference/commands.md is out of date; run `{UPDATE}`");
}
