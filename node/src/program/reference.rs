//! Tests that `docs/cli.md` lists every command, and no other.

use std::collections::BTreeSet;
use std::path::Path;

use clap::{Command, CommandFactory};

use super::args::Cli;

/// Collects the commands without subcommands or with a required argument, as a user types them.
fn commands(command: &Command, typed: &str, found: &mut BTreeSet<String>) {
    let below = command.get_subcommands().filter(|it| !it.is_hide_set());
    let mut is_group = false;
    for below in below.filter(|it| it.get_name() != "help") {
        is_group = true;
        commands(below, &format!("{typed} {}", below.get_name()), found);
    }
    if !is_group || command.get_positionals().any(clap::Arg::is_required_set) {
        found.insert(typed.to_owned());
    }
}

/// Returns the command that an example on the page uses.
fn named(example: &str) -> String {
    let mut command = &Cli::command();
    let mut typed = "meshwork".to_owned();
    let mut words = example.split(' ').skip(1).peekable();
    while let Some(below) = words
        .peek()
        .and_then(|word| command.get_subcommands().find(|it| it.get_name() == *word))
    {
        typed = format!("{typed} {}", below.get_name());
        command = below;
        words.next();
    }
    for option in words.filter_map(|word| word.strip_prefix("--")) {
        let is_known = |it: &clap::Arg| it.get_long() == Some(option);
        assert!(
            option.is_empty() || command.get_arguments().any(is_known),
            "docs/cli.md: {typed} has no option --{option}"
        );
    }
    typed
}

#[test]
fn the_reference_lists_every_command_and_no_other() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/cli.md");
    let page = std::fs::read_to_string(page).expect("docs/cli.md");
    let quoted = page.split('`').skip(1).step_by(2);
    let examples = quoted.filter(|text| text.starts_with("meshwork ") && !text.contains("--help"));
    let listed: BTreeSet<String> = examples.map(named).collect();
    let mut all = BTreeSet::new();
    commands(&Cli::command(), "meshwork", &mut all);
    assert!(all.len() > 80, "commands are not found any more");
    let differ: Vec<&String> = all.symmetric_difference(&listed).collect();
    assert!(
        differ.is_empty(),
        "the program and docs/cli.md differ in {differ:?}"
    );
}
