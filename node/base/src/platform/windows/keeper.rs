//! The keeper: a process that supervises the command of a lock.
//!
//! The keeper joins a job object before it starts the command, and has the only handle of that job.
//! So the system kills all processes of the command when the keeper ends, for any reason. The
//! keeper ends with its parent.

use std::ffi::OsString;
use std::net::TcpStream;
use std::os::windows::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus};
use std::{env, io, thread};

use win32job::{ExtendedLimitInfo, Job};
use winsafe::{HPROCESS, co};

pub use self::{kill as terminate, kill as terminate_group};
use super::machine::{is_running, outlasts};
use crate::platform::blocking;

/// The exit code of a killed command, as in a Unix shell.
const KILLED: u8 = 137;

/// Returns this program as the command for a keeper. Its descendants inherit the connection.
pub fn command(line: Option<&TcpStream>) -> io::Result<Command> {
    if let Some(line) = line {
        socket2::SockRef::from(line).set_no_inherit(false)?;
    }
    let mut command = Command::new(env::current_exe()?);
    own_group(&mut command);
    Ok(command)
}

/// Gives a command its own process group, which the Ctrl-C of a console does not reach.
pub fn own_group(command: &mut Command) {
    command.creation_flags(co::CREATE::NEW_PROCESS_GROUP.raw());
}

/// Kills all processes of a keeper. Windows has no signal that asks any process to end.
pub fn kill(keeper: u32) {
    let opened = HPROCESS::OpenProcess(co::PROCESS::TERMINATE, false, keeper);
    if let Err(error) = opened.and_then(|it| it.TerminateProcess(KILLED.into())) {
        tracing::debug!(%error, "a keeper was not killed");
    }
}

/// Waits until a keeper has ended.
pub fn wait(keeper: u32) {
    outlasts(keeper, None);
}

/// Whether a keeper has ended.
pub fn has_ended(keeper: u32) -> bool {
    !is_running(keeper)
}

/// Returns the exit code, or 1 if it is above 255.
pub fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.map_or(ExitCode::FAILURE, ExitCode::from)
}

/// Does nothing, because the job leaves no orphans.
pub const fn end_orphans(_: u32, _: &[u32]) {}

/// Runs the command, and returns its exit code.
pub async fn keep(parent: u32, run: &[OsString]) -> io::Result<ExitCode> {
    let job = Job::create_with_limit_info(ExtendedLimitInfo::new().limit_kill_on_job_close())?;
    job.assign_current_process()?;
    // Closing the handle would kill this process before it has set its exit code.
    job.into_handle();
    let Some((program, arguments)) = run.split_first().filter(|_| is_running(parent)) else {
        return Err(io::Error::other("the lock is lost"));
    };
    thread::Builder::new().spawn(move || {
        wait(parent);
        std::process::exit(KILLED.into())
    })?;
    let mut child = command_of(program, arguments).spawn().map_err(|error| {
        let program = program.display();
        io::Error::other(format!(
            "{program} does not start: {error}; a command of the shell needs `cmd /c` before it"
        ))
    })?;
    blocking(move || child.wait()).await?.map(exit_code)
}

/// Finds a program, and passes arguments to it, as the shell would.
fn command_of(program: &OsString, arguments: &[OsString]) -> Command {
    // The standard library finds only `.exe` files, and `npm` is `npm.cmd`.
    let found = which::which(program).or_else(|_| which::which(Path::new(".").join(program)));
    let found = found.unwrap_or_else(|_| program.into());
    let is_shell = found
        .file_stem()
        .is_some_and(|it| it.eq_ignore_ascii_case("cmd"));
    let mut command = Command::new(found);
    for argument in arguments {
        match argument.to_str().filter(|it| is_shell && it.contains('"')) {
            // `cmd` does not understand escaped quotes.
            Some(line) => command.raw_arg(format!("\"{line}\"")),
            None => command.arg(argument),
        };
    }
    command
}

/// Fails, because a process cannot replace its program.
pub fn become_command(_: u32, _: &[OsString]) -> io::Error {
    io::Error::other("Windows cannot replace the program of a process")
}
