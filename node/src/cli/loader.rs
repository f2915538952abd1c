//! The receiver of the batches of `meshwork log consume`: a program, or else standard output.

use std::ffi::OsString;
use std::fs::Metadata;
use std::io::{self, Write};
use std::process::Command;

use meshwork::internals::platform::{keeper, stdout};

use super::child::spawn;
use super::exit::{Exit, Failure};
use super::output;

const PIPE_REFUSED: &str = "name the reader after `--`, as in `-- ./load.sh`, so that only its success \
    confirms a batch. `--peek` confirms nothing, and `-- cat` accepts the loss";

const LOADER_FAILED: &str = "its batch is not confirmed, so the next run passes it again. \
    With --batch 1, the command stops at the entry that fails; skip that with --batch 1 --once, and no program";

const INPUT_UNREAD: &str = "its batch is not confirmed, so the next run passes it again. \
    The program must read its standard input to the end; `docker run` needs -i for this";

/// Refuses to confirm entries that are only in a pipe, whose reader may still fail.
pub(super) fn refuse_pipe() -> Result<(), Failure> {
    if stdout::is_pipe()? {
        let message = "the output is a pipe, which loses confirmed entries if its reader fails";
        return Err(Failure::new(Exit::Usage, message).hint(PIPE_REFUSED));
    }
    Ok(())
}

/// Prints a batch. A file has it on its disk afterwards, because the confirmation is durable.
pub(super) fn print(lines: &[String]) -> Result<(), Failure> {
    let mut file = stdout::file()?;
    let Some(before) = file.metadata().ok().filter(Metadata::is_file) else {
        return lines.iter().try_for_each(output::line);
    };

    let text = String::from_iter(lines.iter().flat_map(|line| [line.as_str(), "\n"]));
    if let Err(error) = file.write_all(text.as_bytes()) {
        // After a full disk, the next run would continue the cut line, and spoil its first entry.
        drop(file.set_len(before.len()));
        return Err(error.into());
    }
    Ok(file.sync_data()?)
}

/// Passes a batch to a program, which must read all of it and succeed. `started` gets the process id.
pub(super) fn load(
    lines: &[String],
    program: &OsString,
    arguments: &[OsString],
    started: impl FnOnce(u32),
) -> Result<(), Failure> {
    let name = program.display();
    let (mut unread, mut input) = io::pipe()?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(unread.try_clone()?);
    keeper::own_group(&mut command);

    let mut child = command
        .spawn()
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot start {name}: {error}")))?;
    started(child.id());

    let text = lines.join("\n") + "\n";
    let writer = spawn("batch", move || drop(input.write_all(text.as_bytes())))?;
    let status = child.wait()?;
    let unread_bytes = io::copy(&mut unread, &mut io::sink())?;
    drop(writer.join());

    if !status.success() {
        let message = format!("{name} has failed ({status})");
        return Err(Failure::new(Exit::Failed, message).hint(LOADER_FAILED));
    }
    if unread_bytes > 0 {
        let message = format!("{name} has ended without reading its whole batch");
        return Err(Failure::new(Exit::Failed, message).hint(INPUT_UNREAD));
    }
    Ok(())
}
