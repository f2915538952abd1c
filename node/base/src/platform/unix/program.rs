//! The surroundings of the program: signals, the shell, the user's folders and services.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{fs, io};

use etcetera::{BaseStrategy, choose_base_strategy};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::platform::system::ignores_hangups;
use crate::platform::{UserService, write_atomically};

pub const DEFAULT_EDITOR: &str = "vi";
/// The paths of standard output.
pub const STDOUT_PATHS: &[&str] = &["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];
/// The beginnings of the paths of open descriptors.
pub const DESCRIPTOR_PATHS: &[&str] = &["/dev/stdin", "/dev/stderr", "/dev/fd", "/proc/self/fd"];

/// Receives the signals that stop a program from its creation on. Before that, they end the program.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// SIGHUP, which a closed terminal sends.
    hangup: Option<Signal>,
}

impl StopSignals {
    /// Listens to SIGINT and SIGTERM. Has to be called within a tokio runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: None,
        })
    }

    /// Also listens to the end of the terminal, unless the program was started to outlive it
    /// (`nohup`).
    pub fn listen_to_hangups() -> io::Result<Self> {
        let mut signals = Self::listen()?;
        if !ignores_hangups() {
            signals.hangup = Some(signal(SignalKind::hangup())?);
        }
        Ok(signals)
    }

    pub async fn next(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}

/// Receives SIGHUP, which asks a service to read its settings again.
#[derive(Debug)]
pub struct ReloadSignal(Signal);

impl ReloadSignal {
    /// Has to be called within a tokio runtime. From then on, the signal does not end the program.
    pub fn listen() -> io::Result<Self> {
        signal(SignalKind::hangup()).map(Self)
    }

    pub async fn next(&mut self) {
        self.0.recv().await;
    }
}

/// Returns the command that edits a file. Like git, this uses the shell, because `editor` may
/// contain arguments.
pub fn editor_command(editor: &str, file: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("{editor} \"$@\""), editor])
        .arg(file);
    shell
}

/// Returns the command that runs a line in the shell.
pub fn shell_command(line: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]);
    shell
}

/// Quotes an argument for the user's shell, if necessary.
pub fn shell_quoted(text: &str) -> String {
    crate::platform::shell::shell_word(text)
}

/// Returns the path itself, because the shell has expanded its wildcards.
pub fn expand_wildcards(path: &Path) -> Vec<PathBuf> {
    vec![path.to_path_buf()]
}

/// Returns the user's folder for data that stays on this machine.
pub fn local_data_folder() -> io::Result<PathBuf> {
    Ok(choose_base_strategy().map_err(io::Error::other)?.data_dir())
}

/// Runs the program with a stack of 8 MiB, which the main thread has.
pub fn with_large_stack(run: fn() -> ExitCode) -> ExitCode {
    run()
}

impl UserService {
    /// Fails, because the system has a supervisor of its own.
    pub fn supervise(&self) -> io::Result<()> {
        Err(io::Error::other(
            "only Windows needs this command; use `meshwork service install`",
        ))
    }

    /// Fails for the same reason.
    pub fn detach(&self) -> io::Result<()> {
        self.supervise()
    }

    pub fn is_installed(&self) -> bool {
        self.file().is_ok_and(|file| file.exists())
    }

    /// Returns this shell's `PATH` if a key command needs it. Service managers set a shorter path.
    pub(crate) fn search_path(&self) -> Option<PathBuf> {
        let is_needed = matches!(self.key, Some(("--key-command", _)));
        std::env::var_os("PATH")
            .filter(|_| is_needed)
            .map(PathBuf::from)
    }

    pub(crate) fn write_definition(&self) -> io::Result<()> {
        let (file, text) = (self.file()?, self.definition()?);
        let written = file.parent().map_or(Ok(()), fs::create_dir_all);
        // A key command can contain a secret.
        let written = written.and_then(|()| write_atomically(&file, text.as_bytes()));
        written.map_err(|error| {
            io::Error::other(format!("{} cannot be written: {error}", file.display()))
        })
    }
}

/// Runs a command of the service manager.
pub(crate) fn manage_service(manager: &str, args: &[&str]) -> io::Result<()> {
    let ended = Command::new(manager).args(args).output().map_err(|error| {
        io::Error::other(format!(
            "`{manager}` does not start: {error}; let the service manager of this machine run \
             `meshwork up`, and restart it unless the exit code is 7"
        ))
    })?;
    if ended.status.success() {
        return Ok(());
    }
    let (args, said) = (args.join(" "), String::from_utf8_lossy(&ended.stderr));
    Err(io::Error::other(format!(
        "`{manager} {args}` failed: {}",
        said.trim()
    )))
}
