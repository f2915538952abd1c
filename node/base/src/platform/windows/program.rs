//! The surroundings of the program: the console, the shell, and the user's folders.

use std::os::windows::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{io, panic, thread};

use etcetera::{BaseStrategy, choose_base_strategy};
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

pub const DEFAULT_EDITOR: &str = "notepad";
/// The program that passes an address to the user's browser, and its first arguments.
pub const URL_OPENER: (&str, &[&str]) = ("rundll32", &["url.dll,FileProtocolHandler"]);
/// The paths of standard output.
pub const STDOUT_PATHS: &[&str] = &["CON", "con"];
/// The beginnings of the paths of devices and pipes.
pub const DESCRIPTOR_PATHS: &[&str] = &["NUL", "nul", r"\\.\pipe\"];

/// Receives the events of the console that stop a program, from its creation on.
#[derive(Debug)]
pub struct StopSignals(CtrlC, CtrlBreak, CtrlClose, CtrlShutdown);

impl StopSignals {
    /// Has to be called within a tokio runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self(
            windows::ctrl_c()?,
            windows::ctrl_break()?,
            windows::ctrl_close()?,
            windows::ctrl_shutdown()?,
        ))
    }

    /// The same, because no program outlives its console.
    pub fn listen_to_hangups() -> io::Result<Self> {
        Self::listen()
    }

    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
            _ = self.2.recv() => {}
            _ = self.3.recv() => {}
        }
    }
}

/// Never arrives, because Windows has no signal that asks a service to read its settings again.
#[derive(Debug)]
pub struct ReloadSignal;

impl ReloadSignal {
    pub const fn listen() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn next(&mut self) {
        std::future::pending::<()>().await;
    }
}

/// Returns the command that edits a file. This uses the shell, because `editor` may contain
/// arguments.
pub fn editor_command(editor: &str, file: &Path) -> Command {
    let quote = if Path::new(editor).is_file() {
        "\""
    } else {
        ""
    };
    let mut shell = shell_command(&format!(r#"{quote}{editor}{quote} "%MESHWORK_FILE%""#));
    shell.env("MESHWORK_FILE", file);
    shell
}

/// Returns the command that runs a line in the shell.
pub fn shell_command(line: &str) -> Command {
    let mut shell = Command::new("cmd");
    shell.raw_arg(format!(r#"/d /s /c "{line}""#));
    shell
}

/// Quotes a path for the user's shell, if necessary.
pub fn shell_quoted(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || r"\:/._-+".contains(letter);
    // A single backslash would escape the quote.
    let end = if text.ends_with('\\') { "\\" } else { "" };
    match text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("\"{text}{end}\""),
    }
}

/// Returns the paths that match `*` and `?`, or else the path itself. No shell of Windows does this.
pub fn expand_wildcards(path: &Path) -> Vec<PathBuf> {
    let options = glob::MatchOptions {
        require_literal_leading_dot: true,
        ..Default::default()
    };
    let pattern = path.to_str().filter(|it| it.contains(['*', '?']));
    let found = pattern.and_then(|it| glob::glob_with(&it.replace('[', "[[]"), options).ok());
    let found = found.and_then(|paths| paths.collect::<Result<Vec<_>, _>>().ok());
    found
        .filter(|paths| !paths.is_empty())
        .unwrap_or_else(|| vec![path.to_path_buf()])
}

/// Returns `%LOCALAPPDATA%`. A domain would copy `%APPDATA%` to the user's other machines.
pub fn local_data_folder() -> io::Result<PathBuf> {
    Ok(choose_base_strategy()
        .map_err(io::Error::other)?
        .cache_dir())
}

/// Runs the program with a stack of 8 MiB. The main thread has only 1 MiB.
pub fn with_large_stack(run: fn() -> ExitCode) -> ExitCode {
    match thread::Builder::new()
        .name("main".into())
        .stack_size(8 << 20)
        .spawn(run)
    {
        Ok(thread) => thread.join().unwrap_or_else(|it| panic::resume_unwind(it)),
        Err(_) => run(),
    }
}
