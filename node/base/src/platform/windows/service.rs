//! A startup program of the user, with a supervisor that restarts the node.
//!
//! A service of the system would need an administrator and the user's password. The supervisor
//! locks a file while it runs, and stops when another file appears. This works across sessions.

use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{io, thread};

use winsafe::{HKEY, RegistryValue, STARTUPINFO, co};

use super::files::os_error;
use crate::platform::service::{UserService, plain_text};

const RUN: Option<&str> = Some(r"Software\Microsoft\Windows\CurrentVersion\Run");
/// Windows ignores a longer command in this key.
const COMMAND_LENGTH_MAX: usize = 260;
const LOCK: &str = "service.lock";
const STOP: &str = "service.stop";
const LOG: &str = "service.log";
/// A start of the node sets a longer log aside.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// The exit code of a node that has left its mesh. A killed process can have any other code, even 0.
const LEFT_MESH: i32 = 7;
const POLL: Duration = Duration::from_secs(2);
/// The time after which a stopping node is killed.
const STOP_MAX: Duration = Duration::from_secs(30);

impl UserService {
    /// Returns the command that Windows runs when the user logs in.
    pub fn definition(&self) -> io::Result<String> {
        self.command("detach")
    }

    fn command(&self, verb: &str) -> io::Result<String> {
        let (program, folder) = (plain_text(&self.program)?, plain_text(&self.folder)?);
        let folder = super::shell_quoted(folder);
        let mut command = format!(r#""{program}" --dir {folder} service {verb}"#);
        if let Some((option, value)) = &self.key {
            let value = super::shell_quoted(&plain_text(value)?.replace('"', "\\\""));
            command.push_str(&format!(" {option} {value}"));
        }
        match command.encode_utf16().count() < COMMAND_LENGTH_MAX {
            true => Ok(command),
            false => Err(io::Error::other(
                "Windows limits a startup command to 260 characters; move the program or its data folder",
            )),
        }
    }

    pub fn is_installed(&self) -> bool {
        HKEY::CURRENT_USER
            .RegGetValue(RUN, Some(&self.name), co::RRF::RT_ANY)
            .is_ok()
    }

    /// Installs and starts the service. Returns when it starts again, as the end of a sentence.
    pub fn install(&self) -> io::Result<&'static str> {
        let command = RegistryValue::Sz(self.definition()?);
        self.stop()?;
        HKEY::CURRENT_USER
            .RegSetKeyValue(RUN, Some(&self.name), command)
            .map_err(os_error)?;
        self.detach()?;
        Ok("when you log in")
    }

    /// Stops the service, so that it can be removed.
    pub fn stop(&self) -> io::Result<()> {
        if !self.folder.join(LOCK).exists() {
            return Ok(());
        }
        File::create(self.folder.join(STOP))?;
        match within(STOP_MAX + 3 * POLL, || Ok(self.lock()?.is_some()))? {
            true => Ok(()),
            false => Err(io::Error::other(
                "the service does not stop; end meshwork.exe in Task Manager",
            )),
        }
    }

    pub fn remove(&self) -> io::Result<()> {
        let key =
            HKEY::CURRENT_USER.RegOpenKeyEx(RUN, co::REG_OPTION::default(), co::KEY::SET_VALUE);
        key.and_then(|key| key.RegDeleteValue(Some(&self.name)))
            .map_err(os_error)
    }

    /// Runs the node, and restarts it until it leaves its mesh.
    pub fn supervise(&self) -> io::Result<()> {
        let Some(_lock) = self.lock()? else {
            return Ok(());
        };
        let mut node: Option<Child> = None;
        while !self.folder.join(STOP).exists() {
            match node.as_mut().map(Child::try_wait).transpose()? {
                Some(None) => {}
                Some(Some(status)) if status.code() == Some(LEFT_MESH) => break,
                // The program may be missing for a moment, during an upgrade.
                Some(Some(_)) | None => node = self.start_node(),
            }
            thread::sleep(POLL);
        }
        let Some(mut node) = node else {
            return Ok(());
        };
        node.stdin = None;
        within(STOP_MAX, || Ok(node.try_wait()?.is_some()))?;
        node.kill()
    }

    /// Starts the supervisor without a window. Unlike `Command`, this passes on no pipe of the caller.
    pub fn detach(&self) -> io::Result<()> {
        if self.folder.join(STOP).exists() {
            fs::remove_file(self.folder.join(STOP))?;
        }
        // The environment is inherited: `winsafe` 0.0.29 frees another one before it is read.
        let (command, folder) = (self.command("supervise")?, self.folder.to_str());
        let start = |flags| {
            let mut window = STARTUPINFO::default();
            winsafe::CreateProcess(
                None,
                Some(&command),
                None,
                None,
                false,
                flags,
                &[],
                folder,
                &mut window,
            )
        };
        // An SSH session kills the processes of its job. Some jobs forbid leaving them.
        let flags = co::CREATE::NO_WINDOW;
        let started = start(flags | co::CREATE::BREAKAWAY_FROM_JOB).or_else(|_| start(flags));
        started.map(drop).map_err(os_error)
    }

    fn start_node(&self) -> Option<Child> {
        let log = self.folder.join(LOG);
        if fs::metadata(&log).is_ok_and(|it| it.len() > LOG_BYTES_MAX) {
            // The node must start even if a viewer holds the log.
            drop(fs::rename(&log, log.with_extension("old")));
        }
        let log = || File::options().create(true).append(true).open(&log);
        let started = Command::new(&self.program)
            .arg("--dir")
            .arg(&self.folder)
            .args(["up", "--stop-at-eof"])
            .args(
                self.key
                    .iter()
                    .flat_map(|(option, value)| [option.as_ref(), value.as_os_str()]),
            )
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log().map_or(Stdio::null(), Stdio::from))
            .spawn();
        if let (Err(error), Ok(mut log)) = (&started, log()) {
            drop(writeln!(
                log,
                "{} cannot start: {error}",
                self.program.display()
            ));
        }
        started.ok()
    }

    /// Takes the lock of the supervisor, unless a supervisor is running.
    fn lock(&self) -> io::Result<Option<File>> {
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(self.folder.join(LOCK))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// Whether a condition becomes true in time.
fn within(time: Duration, mut holds: impl FnMut() -> io::Result<bool>) -> io::Result<bool> {
    let begun = Instant::now();
    while begun.elapsed() < time {
        if holds()? {
            return Ok(true);
        }
        thread::sleep(POLL / 20);
    }
    Ok(false)
}
