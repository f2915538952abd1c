//! Suggests alternatives to commands that do not exist.

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::cli::exit::{Exit, Failure};

/// Returns a better message for an unknown command, or `None` if the parser's own is good enough.
pub(crate) fn instead(error: &clap::Error) -> Option<Failure> {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return None;
    }
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    let hint = hint(typed)?;
    let message = format!("there is no command `{typed}`");
    Some(Failure::new(Exit::Usage, message).hint(hint))
}

fn hint(typed: &str) -> Option<&'static str> {
    Some(match typed {
        "find" | "scan" | "search" => {
            "`meshwork ls notes/` lists the keys of a namespace, `meshwork ls` the namespaces, and `meshwork query` finds keys by their values"
        }
        "mv" | "move" | "rename" => {
            "keys cannot be renamed. Copy the value, then delete the old key: `meshwork get OLD | meshwork put NEW -`, then `meshwork del OLD`"
        }
        "cp" | "copy" => {
            "copy a value: `meshwork get FROM | meshwork put TO -`. Copy files: `meshwork files put` and `meshwork files get`"
        }
        "upload" | "download" => "copy files: `meshwork files put` and `meshwork files get`",
        "rm" | "remove" | "del" | "delete" => {
            "`meshwork del KEY` deletes a key of any type. A strong namespace cannot be deleted"
        }
        "stop" | "down" | "shutdown" | "quit" => {
            "to stop a node, press Ctrl-C where `meshwork up` runs, or send it SIGTERM (`meshwork status --json` shows its pid). `meshwork leave` leaves the mesh for good"
        }
        "unlock" | "release" => {
            "a lock is released when the `meshwork lock` that holds it ends: press Ctrl-C there"
        }
        "backup" | "restore" | "export" | "dump" => {
            "`meshwork backup FILE` saves all keys, and `meshwork restore FILE` restores them. For strong keys alone: `meshwork strong backup FILE`"
        }
        "import" => {
            "for CSV or JSON: `meshwork put --from FILE`. For one value: `meshwork put KEY --file FILE`. For an editing history: `meshwork doc import KEY FILE`"
        }
        "expire" | "ttl" => {
            "for one key: `meshwork put KEY VALUE --expires 1h`. For a namespace: `meshwork namespace set NAME --expires 30d`"
        }
        "edit" => "to edit a text document: `meshwork doc edit KEY`",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory, Parser};

    use super::*;
    use crate::program::args::Cli;

    #[test]
    fn no_name_means_two_commands() {
        Cli::command().debug_assert();
    }

    /// Otherwise a negative time would be parsed as another option.
    #[test]
    fn every_flag_for_a_time_reads_what_follows_it_as_one() {
        fn look(command: &Command, times: &mut usize) {
            for flag in command.get_arguments() {
                let names = flag.get_value_names().unwrap_or_default();
                if names.iter().any(|name| name == "TIME") {
                    *times += 1;
                    let name = (command.get_name(), flag.get_id());
                    assert!(flag.is_allow_hyphen_values_set(), "{name:?}");
                }
            }
            let below = command.get_subcommands();
            below.for_each(|command| look(command, times));
        }
        let mut times = 0;
        look(&Cli::command(), &mut times);
        assert!(times > 10, "{times}");
    }

    #[test]
    fn what_people_type_is_a_command_or_leads_to_one() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        for line in [
            "meshwork rm notes/a",
            "meshwork delete notes/a",
            "meshwork set remove tags/x red",
            "meshwork list mv tasks/x 1 2",
            "meshwork namespace ls",
        ] {
            assert!(parse(line).is_ok(), "{line}");
        }
        for line in [
            "meshwork find x",
            "meshwork rename a b",
            "meshwork map mv a",
            "meshwork doc rm x",
        ] {
            let failure = instead(&parse(line).unwrap_err());
            assert!(
                failure.is_some_and(|failure| failure.exit == Exit::Usage),
                "{line}"
            );
        }
        assert!(instead(&parse("meshwork explode").unwrap_err()).is_none());
    }
}
