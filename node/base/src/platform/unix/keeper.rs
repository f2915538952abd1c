//! The keeper: a process that supervises the command of a lock.
//!
//! The program that holds the lock may be killed at any moment, and could then not end the command.
//! So a keeper runs between the two, and kills all processes of the command when its parent has
//! ended. The keeper ends last. If the keeper itself is killed, its parent kills these processes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::TcpStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};
use std::thread;
use std::time::Duration;

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, getppid, kill_process,
    kill_process_group, waitid, waitpid,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use super::pid_of;
use crate::platform::system::{
    PARENT_POLL, adopt_orphans, end_with_parent, kept_processes, this_program,
};

/// Makes a keeper kill all its descendants at once. The system sends this signal when the keeper's
/// parent has ended.
const END: Signal = Signal::USR1;

/// Returns this program as the command for a keeper. All its descendants inherit the connection.
pub fn command(line: Option<&TcpStream>) -> io::Result<Command> {
    if let Some(line) = line {
        fcntl_setfd(line, FdFlags::empty())?;
    }
    adopt_orphans()?;
    let mut command = this_program()?;
    own_group(&mut command);
    Ok(command)
}

/// Gives a command its own process group, which the Ctrl-C of a terminal does not reach.
pub fn own_group(command: &mut Command) {
    command.process_group(0);
}

/// Asks all processes of a command with its [own group](own_group) to end.
pub fn terminate_group(command: u32) {
    told(pid_of(command).map_or(Ok(()), |pid| kill_process_group(pid, Signal::TERM)));
}

/// Asks all processes of a keeper to end.
pub fn terminate(keeper: u32) {
    told(pid_of(keeper).map_or(Ok(()), |pid| kill_process(pid, Signal::TERM)));
}

/// Kills all processes of a keeper.
pub fn kill(keeper: u32) {
    told(pid_of(keeper).map_or(Ok(()), |pid| kill_process(pid, END)));
}

/// Waits until a keeper has ended. Its process id stays reserved.
pub fn wait(keeper: u32) {
    while !is_over(keeper, WaitIdOptions::empty()) {}
}

/// Whether a keeper has ended. Its process id stays reserved.
pub fn has_ended(keeper: u32) -> bool {
    is_over(keeper, WaitIdOptions::NOHANG)
}

fn is_over(keeper: u32, options: WaitIdOptions) -> bool {
    let options = options | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    let waited = pid_of(keeper).map(|pid| waitid(WaitId::Pid(pid), options));
    !matches!(waited, Some(Ok(None) | Err(Errno::INTR)))
}

/// The exit code in the form that shells use.
pub fn exit_code(status: ExitStatus) -> ExitCode {
    let killed = status.signal().map(|signal| SIGNALLED + signal);
    let code = status.code().or(killed).unwrap_or(1);
    ExitCode::from(u8::try_from(code).unwrap_or(1))
}

/// The number that shells add to a signal to form the exit code of a killed command.
const SIGNALLED: i32 = 128;

/// Kills the processes that a killed keeper has left, but not those of the keepers in `beside`.
pub fn end_orphans(keeper: u32, beside: &[u32]) {
    loop {
        let left = kept_processes(keeper, beside);
        if left.is_empty() {
            return;
        }
        for pid in left {
            // A process that has ended still exists until its parent reaps it.
            if !matches!(waitpid(Some(pid), WaitOptions::NOHANG), Ok(Some(_))) {
                told(kill_process(pid, Signal::KILL));
            }
        }
        thread::sleep(AGAIN);
    }
}

/// Logs a signal that was not sent. The process may have ended, or belong to another user.
fn told(result: Result<(), Errno>) {
    if let Err(error) = result {
        tracing::debug!(%error, "no signal was sent to a process");
    }
}

/// Starts the command, and waits until it and all processes that it started have ended. Returns the
/// exit code of the command.
pub async fn keep(parent: u32, run: &[OsString]) -> io::Result<ExitCode> {
    let mut child = signal(SignalKind::child())?;
    let mut asked = signal(SignalKind::terminate())?;
    let mut end = signal(SignalKind::from_raw(END.as_raw()))?;
    end_with_parent(END)?;
    adopt_orphans()?;
    let mut left = Kept::start(run)?;
    let mut killed_at = None;
    while left.reap()? {
        if !is_parent(parent) {
            killed_at = Some(Instant::now());
        }
        if left.code.is_some() && killed_at.is_none() {
            // Processes that the command has left behind end with the lock.
            left.signal(Signal::TERM);
            killed_at = Some(Instant::now() + GRACE);
        }
        let now = Instant::now();
        if killed_at.is_some_and(|at| at <= now) {
            left.signal(Signal::KILL);
            // A process that is just being started is found in the next round.
            killed_at = Some(now + AGAIN);
        }
        let poll_at = now + PARENT_POLL;
        tokio::select! {
            _ = child.recv() => {}
            _ = asked.recv() => left.signal(Signal::TERM),
            _ = end.recv() => killed_at = Some(Instant::now()),
            () = sleep_until(killed_at.map_or(poll_at, |at| at.min(poll_at))) => {}
        }
    }
    Ok(left.code.unwrap_or(ExitCode::FAILURE))
}

/// Replaces this process with the command, and returns only if that fails.
pub fn become_command(parent: u32, run: &[OsString]) -> io::Error {
    if let Err(error) = end_with_parent(Signal::KILL) {
        return error;
    }
    let Some((program, arguments)) = run.split_first().filter(|_| is_parent(parent)) else {
        return io::Error::other("the lock is lost");
    };
    let error = Command::new(program).args(arguments).exec();
    io::Error::other(format!("{} does not start: {error}", program.display()))
}

/// The command and its descendants.
struct Kept {
    command: Pid,
    code: Option<ExitCode>,
}

impl Kept {
    fn start(run: &[OsString]) -> io::Result<Self> {
        let mut command = this_program()?;
        command.args(["--dir", ".", "keeper", "--command", "--parent"]);
        command.arg(getpid().as_raw_pid().to_string());
        command.arg("--").args(run);
        command.env(variable_of(std::process::id()), "1");
        let child = command.spawn()?;
        Ok(Self {
            command: Pid::from_child(&child),
            code: None,
        })
    }

    /// Reaps the processes that have ended. Returns `false` if none is left.
    fn reap(&mut self) -> io::Result<bool> {
        loop {
            match rustix::process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.command => {
                    self.code = Some(exit_code(ExitStatus::from_raw(status.as_raw())));
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Ok(None) => return Ok(true),
                Err(Errno::CHILD) => return Ok(!kept_processes(std::process::id(), &[]).is_empty()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn signal(&self, signal: Signal) {
        for pid in kept_processes(std::process::id(), &[]) {
            told(kill_process(pid, signal));
        }
    }
}

fn is_parent(process: u32) -> bool {
    getppid() == pid_of(process)
}

/// Returns the environment variable that marks the processes of a keeper.
pub(crate) fn variable_of(keeper: u32) -> String {
    format!("MESHWORK_KEEPER_{keeper}")
}

/// Adds all descendants to some processes. `family` lists each other process with its parent.
pub(crate) fn with_descendants(mut found: Vec<Pid>, family: Vec<(Pid, Pid)>) -> Vec<Pid> {
    let mut children: BTreeMap<i32, Vec<Pid>> = BTreeMap::new();
    for (pid, parent) in family {
        children.entry(parent.as_raw_pid()).or_default().push(pid);
    }
    let mut next = 0;
    while let Some(pid) = found.get(next) {
        let below = children.remove(&pid.as_raw_pid()).unwrap_or_default();
        found.extend(below);
        next += 1;
    }
    found
}

/// The time that processes left behind by a command have to end before they are killed.
const GRACE: Duration = Duration::from_secs(2);
/// The interval at which remaining processes are killed.
const AGAIN: Duration = Duration::from_millis(10);
