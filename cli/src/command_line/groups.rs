//! Lists the commands in `quorate --help` by task. clap has no headings for subcommands, so this file writes that
//! part of the help itself, from the table [`GROUPS`] and the description of each command.

use clap::Command;

/// The commands for one task.
struct Group {
    title: &'static str,
    commands: &'static [&'static str],
}

/// Each visible command is in exactly one group. A test checks this.
const GROUPS: [Group; 7] = [
    Group { title: "Develop", commands: &["new", "dev", "module", "generate", "replay"] },
    Group { title: "Call", commands: &["call", "query", "follow", "stream", "work", "session"] },
    Group {
        title: "Run",
        commands: &["serve", "config", "identity", "cluster", "access", "limits", "probe"],
    },
    Group { title: "Inspect", commands: &["console", "data", "mirror", "doctor", "explain"] },
    Group { title: "Back up and repair", commands: &["backup", "snapshot", "repair"] },
    Group { title: "Several services", commands: &["service", "relay", "pair"] },
    Group { title: "Other", commands: &["completion", "version", "help"] },
];

/// The length of the longest name, `completion`.
const NAME_WIDTH: usize = 10;

/// Returns `cli` with a help that lists its commands in groups. The rest of the help is as clap writes it.
pub(super) fn with_grouped_help(cli: Command) -> Command {
    let commands = render_commands(&cli);
    let options = render_options(&cli);
    // clap replaces the tags in braces.
    let template = [
        "{about-with-newline}\n{usage-heading} {usage}\n\n",
        &commands,
        "\n",
        options.trim_end(),
        "{after-help}",
    ];
    cli.help_template(template.concat())
}

/// Renders the section "Commands".
///
/// Scripts read this section up to the first empty line, and take each line that is indented by two spaces for a
/// command. So titles are indented by one space, and the line between two groups contains a space.
fn render_commands(cli: &Command) -> String {
    let header = cli.get_styles().get_header();
    let groups: Vec<String> = GROUPS.iter().map(|group| render_group(cli, group)).collect();
    format!("{header}Commands:{header:#}\n{}", groups.join(" \n"))
}

fn render_group(cli: &Command, group: &Group) -> String {
    // A style prints its escape code, and with `#` the code that ends it. clap removes both if there are no colours.
    let header = cli.get_styles().get_header();
    let literal = cli.get_styles().get_literal();
    let mut text = format!(" {header}{}{header:#}\n", group.title);
    for name in group.commands {
        text += &format!("  {literal}{name:NAME_WIDTH$}{literal:#}  {}\n", purpose(cli, name));
    }
    text
}

fn purpose(cli: &Command, name: &str) -> String {
    // clap adds this command only when it starts to parse.
    if name == "help" {
        return "Print this message, or the help of a command".to_owned();
    }
    let command = cli.find_subcommand(name).expect("the groups name only existing commands");
    command.get_about().expect("each command has a doc comment").to_string()
}

/// Renders the sections "Options" and "Global options". clap writes them only together with its own list of commands,
/// so this uses a copy in which all commands are hidden.
fn render_options(cli: &Command) -> String {
    let without_commands = cli.clone().mut_subcommands(|command| command.hide(true));
    let options = without_commands.help_template("{all-args}").render_help();
    options.ansi().to_string()
}
