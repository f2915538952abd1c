//! Adds the data folder to the commands in hints, so that they work when they are pasted.

use meshwork::internals::shell_word;
use std::path::Path;

/// Adds `--dir` to the commands of a hint, except to those for another machine.
pub(crate) fn with_folder(hint: &str, folder: &Path) -> String {
    let folder = shell_word(folder);
    let mut parts: Vec<String> = hint.split('`').map(str::to_owned).collect();
    for at in (1..parts.len()).step_by(2) {
        let after = parts.get(at + 1).cloned().unwrap_or_default();
        let is_elsewhere = ELSEWHERE.iter().any(|word| after.starts_with(word));
        let Some(command) = parts.get_mut(at) else {
            continue;
        };
        let is_complete = command.contains("--dir") || command.contains("--help");
        if let Some(rest) = command.strip_prefix("meshwork ")
            && !is_elsewhere
            && !is_complete
        {
            *command = format!("meshwork --dir {folder} {rest}");
        }
    }
    parts.join("`")
}

/// The text that follows a command for another machine, or a command that is already running.
const ELSEWHERE: [&str; 5] = [" on ", " there", " runs", " printed", " that "];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_for_this_node_name_its_folder() {
        let with = |hint: &str, folder: &str| with_folder(hint, Path::new(folder));
        assert_eq!(
            with("see `meshwork status`, or add `--level local`", "a"),
            "see `meshwork --dir a status`, or add `--level local`"
        );
        assert_eq!(
            with("start it: `meshwork up`", "my node").replace('"', "'"),
            "start it: `meshwork --dir 'my node' up`"
        );
        for same in [
            "run `meshwork invite` on a member",
            "start it: `meshwork up --dir a`",
            "`meshwork op --help` lists all operations",
        ] {
            assert_eq!(with(same, "a"), same);
        }
    }
}
