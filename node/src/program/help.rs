//! Completes the help texts of clap: groups the commands, and gives examples for subcommands.

use clap::Command;

/// The groups of commands. Each command belongs to one of them.
const GROUPS: [(&str, &str); 6] = [
    ("Start here", "init up invite join put get"),
    (
        "Data",
        "ls update del query view log files folder watch incr set map flag list doc op history undelete erase project backup restore namespace keep where sync",
    ),
    (
        "Members",
        "status open members leaves doctor connect link service token schema quota usage mesh-key leave",
    ),
    (
        "Strong keys and locks (agreed on by a majority of the voters)",
        "strong claim cas txn lock elect",
    ),
    ("Jobs", "queue schedule saga"),
    ("Tools", "dev demo store completions laws sim bench"),
];

/// Returns the program's command with complete help texts.
pub(crate) fn complete(program: Command) -> Command {
    let program = with_examples(program, "meshwork");
    let header = *program.get_styles().get_header();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        text.push_str(&format!("\n{header}{title}:{header:#}\n"));
        let commands = names.split(' ');
        let commands = commands.filter_map(|name| program.find_subcommand(name));
        commands.for_each(|command| text.push_str(&line(command, &program)));
    }
    text.push_str(&format!(
        "\n`meshwork COMMAND --help` explains a command, with examples.\n\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    ));
    program.help_template(text)
}

/// Gives a command without a text of its own the examples for it in the text of its parent.
fn with_examples(command: Command, typed: &str) -> Command {
    let text = command.get_after_help().map(ToString::to_string);
    let text = text.unwrap_or_default();
    command.mut_subcommands(|below| {
        let typed = format!("{typed} {}", below.get_name());
        let is_example = |line: &&str| {
            let rest = line.trim_start().strip_prefix(&typed);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        let examples: Vec<&str> = text.lines().filter(is_example).collect();
        let below = match below.get_after_help().is_none() && !examples.is_empty() {
            true => below.after_help(format!("Examples:\n{}", examples.join("\n"))),
            false => below,
        };
        with_examples(below, &typed)
    })
}

/// Formats a command with its purpose and its aliases.
fn line(command: &Command, program: &Command) -> String {
    let literal = program.get_styles().get_literal();
    let about = command.get_about().map(ToString::to_string);
    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    let aliases = match aliases.is_empty() {
        true => String::new(),
        false => format!(" [also: {}]", aliases.join(", ")),
    };
    let name = command.get_name();
    format!(
        "  {literal}{name:<11}{literal:#}  {}{aliases}\n",
        about.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;

    use super::*;
    use crate::program::args::Cli;

    #[test]
    fn each_command_stands_in_one_group() {
        let program = Cli::command();
        let shown = program
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let shown: BTreeSet<&str> = shown.map(Command::get_name).collect();
        let listed = GROUPS.iter().flat_map(|(_, names)| names.split(' '));
        let listed: Vec<&str> = listed.collect();
        assert_eq!(
            listed.len(),
            shown.len(),
            "one stands in no group or in two"
        );
        assert_eq!(listed.into_iter().collect::<BTreeSet<_>>(), shown);
    }

    #[test]
    fn each_command_has_an_example() {
        fn look(command: &Command, typed: &str, without: &mut Vec<String>) {
            let text = command.get_after_help().map(ToString::to_string);
            if !text.unwrap_or_default().contains(&format!("  {typed}")) {
                without.push(typed.to_owned());
            }
            let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
            shown.for_each(|it| look(it, &format!("{typed} {}", it.get_name()), without));
        }
        let mut without = Vec::new();
        look(&complete(Cli::command()), "meshwork", &mut without);
        assert!(without.is_empty(), "{without:#?}");
    }

    #[test]
    fn the_help_text_has_short_lines() {
        let help = complete(Cli::command()).render_help().to_string();
        assert!(help.contains("Start here:\n  init "), "{help}");
        let long: Vec<&str> = help.lines().filter(|line| line.len() > 100).collect();
        assert!(long.is_empty(), "{long:#?}");
    }
}
