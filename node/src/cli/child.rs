//! Runs a command for as long as this program holds a lock, a job or a step of a saga.

use std::ffi::OsString;
use std::io::{self, IsTerminal, Read, Write};
use std::net::TcpStream;
use std::process::{Child, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use meshwork::internals::platform::keeper;

use super::exit::{Exit, Failure};

/// A running command with all processes that it started. A keeper process supervises them. It ends
/// when this program ends, and ends the command before that.
pub(crate) struct Running {
    keeper: Child,
}

/// The environment, input and output of a command.
#[derive(Debug, Default)]
pub(crate) struct Given<'a> {
    /// The fencing token, in the variable `FENCING_TOKEN`.
    pub(crate) token: u64,
    /// The connection over which the node grants the lock or the job. Every process of the command
    /// inherits it. So the node keeps the grant until the last of them has ended, even if this
    /// program dies first.
    pub(crate) line: Option<&'a TcpStream>,
    /// Standard input. With `None`, the command inherits that of this program.
    pub(crate) input: Option<Vec<u8>>,
    pub(crate) output: CommandOutput,
    /// Further environment variables.
    pub(crate) variables: Vec<(&'static str, String)>,
}

/// The destination of a command's standard output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CommandOutput {
    /// The standard output of this program.
    #[default]
    Shown,
    /// This program, which keeps the beginning.
    Taken,
}

impl Running {
    /// Starts a command below a new keeper. When all its processes have ended, another thread calls
    /// `then`, with the beginning of the output if that is [taken](CommandOutput::Taken). The process
    /// id stays reserved until [`finish`](Self::finish) or [`end`](Self::end).
    ///
    /// If standard input is a terminal, the command gets an empty input instead. It runs outside of
    /// the terminal's foreground process group, and the system stops such a process when it reads
    /// from the terminal.
    pub(crate) fn start(
        command: &[OsString],
        Given {
            token,
            line,
            input,
            output,
            variables,
        }: Given<'_>,
        then: impl FnOnce(Vec<u8>) + Send + 'static,
    ) -> Result<Self, Failure> {
        if command.is_empty() {
            let message = "no command given: write it after `--`";
            return Err(Failure::new(Exit::Usage, message));
        }
        let failed = |error: io::Error| {
            Failure::new(Exit::Failed, format!("the command does not start: {error}"))
        };
        let mut keeper = keeper::command(line).map_err(failed)?;
        keeper
            .args(["--dir", ".", "keeper", "--parent"])
            .args([&std::process::id().to_string(), "--"])
            .args(command)
            .env("FENCING_TOKEN", token.to_string())
            .envs(variables);
        if input.is_some() {
            keeper.stdin(Stdio::piped());
        } else if io::stdin().is_terminal() {
            keeper.stdin(Stdio::null());
        }
        if output == CommandOutput::Taken {
            keeper.stdout(Stdio::piped());
        }
        let mut keeper = keeper.spawn().map_err(failed)?;
        if let Some((input, mut stdin)) = input.zip(keeper.stdin.take()) {
            // The command may end without reading its input, so an error is normal here.
            thread::spawn(move || drop(stdin.write_all(&input)));
        }
        let id = keeper.id();
        let output = keeper.stdout.take();
        let started = Self { keeper };
        spawn("command", move || {
            let printed = output.map(read_begin).unwrap_or_default();
            keeper::wait(id);
            then(printed);
        })?;
        Ok(started)
    }

    /// Asks the command, and all processes that it started, to end.
    pub(crate) fn terminate(&self) {
        keeper::terminate(self.keeper());
    }

    pub(crate) fn kill(&self) {
        keeper::kill(self.keeper());
    }

    /// The process id of the keeper.
    pub(crate) fn keeper(&self) -> u32 {
        self.keeper.id()
    }

    /// Waits for the keeper, and returns the command's exit code in the form that shells use.
    /// `beside` lists the keepers of other commands of this program, which continue.
    pub(crate) fn finish(mut self, beside: &[u32]) -> Result<ExitCode, Failure> {
        let status = self.keeper.wait();
        // If the keeper was killed, this program has adopted its descendants.
        keeper::end_orphans(self.keeper(), beside);
        Ok(keeper::exit_code(status?))
    }

    /// Ends the command and all processes that it started. Those that still run after `grace` are
    /// killed.
    pub(crate) fn end(self, grace: Duration, beside: &[u32]) -> Result<(), Failure> {
        self.end_with_code(grace, beside).map(drop)
    }

    /// Does the same as [`Self::end`], and returns the exit code of the command.
    pub(crate) fn end_with_code(
        self,
        grace: Duration,
        beside: &[u32],
    ) -> Result<ExitCode, Failure> {
        self.terminate();
        let killed_at = Instant::now() + grace;
        while !keeper::has_ended(self.keeper()) {
            if Instant::now() >= killed_at {
                self.kill();
                break;
            }
            thread::sleep(PAUSE);
        }
        self.finish(beside)
    }
}

/// Reads all output of a command, and returns its first part.
fn read_begin(mut printed: impl Read) -> Vec<u8> {
    let mut begin = Vec::new();
    // Output that cannot be read is left out.
    drop(printed.by_ref().take(PRINTED_MAX).read_to_end(&mut begin));
    drop(io::copy(&mut printed, &mut io::sink()));
    begin
}

/// Starts a thread with a name.
pub(super) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name(name.into()).spawn(work)
}

/// More than a node stores of the output.
const PRINTED_MAX: u64 = 16 << 10;
/// The interval at which a stopping command is checked.
const PAUSE: Duration = Duration::from_millis(10);
