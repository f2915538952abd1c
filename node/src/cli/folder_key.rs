//! The key of an encrypted data folder: from a file, a command or the terminal.

use std::io::{self, IsTerminal, Read};
use std::path::{self, Path, PathBuf};
use std::process::Stdio;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::encryption::{FolderKey, UnlockedFolder, is_encrypted};
use meshwork::internals::platform;
use zeroize::Zeroizing;

use super::child::spawn;
use super::exit::{Exit, Failure};
use super::{input, output};

/// The source of a key. Without one, the terminal asks for a passphrase.
#[derive(Debug, Default, Args)]
pub(crate) struct FolderKeyArgs {
    /// A file with the key, passphrase or recovery key of an encrypted data folder; `-` reads standard input
    #[arg(long, env = "MESHWORK_KEY_FILE", value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// A shell command that prints this key, for keyrings, TPMs and key services
    #[arg(
        long,
        env = "MESHWORK_KEY_COMMAND",
        hide_env_values = true,
        conflicts_with = "key_file",
        value_name = "COMMAND"
    )]
    pub(super) key_command: Option<String>,
}

const KEY_BYTES_MAX: u64 = 64 << 10;
/// The time for a key command, which may wait for a PIN. A supervisor then starts the node again.
const COMMAND_TIME_MAX: Duration = Duration::from_mins(2);

impl FolderKeyArgs {
    /// Whether a key is given, or the folder needs one.
    pub(super) fn applies_to(&self, folder: &Path) -> bool {
        self.key_file.is_some() || self.key_command.is_some() || is_encrypted(folder)
    }

    /// Returns the key of an encrypted folder, or a new key for a plain one.
    pub(super) fn key_for(&self, folder: &Path) -> Result<FolderKey, Failure> {
        if !is_encrypted(folder) {
            return self.new_key(folder, "--key");
        }
        self.given()?.map_or_else(
            || {
                let missing = format!("data folder {} is encrypted", folder.display());
                check_terminal(&missing, "--key")?;
                Ok(FolderKey::parse(
                    ask("Passphrase or recovery key: ")?.as_bytes(),
                ))
            },
            Ok,
        )
    }

    /// Returns a key that is to protect a folder. `option` is the beginning of the options' names.
    pub(super) fn new_key(&self, folder: &Path, option: &str) -> Result<FolderKey, Failure> {
        let file = self
            .key_file
            .as_ref()
            .and_then(|file| file.canonicalize().ok());
        if file
            .zip(folder.canonicalize().ok())
            .is_some_and(|(file, folder)| file.starts_with(folder))
        {
            let message = "the key file is inside the data folder, where a finder would read it";
            return Err(Failure::new(Exit::Usage, message).hint("move it to another disk"));
        }
        if let Some(key) = self.given()? {
            return Ok(key);
        }
        check_terminal("a new key is needed", option)?;
        let passphrase = ask("New passphrase: ")?;
        match passphrase == ask("The same passphrase again: ")? {
            true => Ok(FolderKey::parse(passphrase.as_bytes())),
            false => Err(Failure::new(
                Exit::Usage,
                "the passphrases differ: nothing was changed",
            )),
        }
    }

    /// Unlocks a folder if it is encrypted. A key for a plain folder is an error.
    pub(super) fn unlock(&self, folder: &Path) -> Result<Option<UnlockedFolder>, Failure> {
        let unlock = || Ok(UnlockedFolder::open(folder, &self.key_for(folder)?)?);
        self.applies_to(folder).then(unlock).transpose()
    }

    /// Returns the option and the value with which a service gets the key.
    pub(super) fn for_service(&self) -> io::Result<Option<(&'static str, PathBuf)>> {
        Ok(
            match self
                .key_file
                .as_ref()
                .filter(|file| *file != Path::new("-"))
            {
                Some(file) => Some(("--key-file", path::absolute(file)?)),
                None => self
                    .key_command
                    .as_ref()
                    .map(|line| ("--key-command", line.into())),
            },
        )
    }

    fn given(&self) -> Result<Option<FolderKey>, Failure> {
        let (name, read) = match (&self.key_file, &self.key_command) {
            (Some(file), _) => (
                format!("the key in {}", input::name(file)),
                read_secret(input::open(file)?),
            ),
            (None, Some(line)) => (
                "the key from the key command".into(),
                output_of(line, COMMAND_TIME_MAX),
            ),
            (None, None) => return Ok(None),
        };
        let bytes = read.map_err(input::unreadable(&name))?;
        match bytes.trim_ascii().is_empty() {
            true => Err(Failure::new(Exit::Failed, format!("{name} is empty"))),
            false => Ok(Some(FolderKey::parse(&bytes))),
        }
    }
}

pub(super) fn print_recovery_key(unlocked: &UnlockedFolder) -> Result<(), Failure> {
    output::line(format_args!(
        "The data folder is encrypted. If its key is lost, only this recovery key opens it:\n  {}\nKeep it secret, and away from this machine.",
        unlocked.recovery_key()
    ))
}

pub(super) fn read_secret(from: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    match from.take(KEY_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > KEY_BYTES_MAX {
        true => Err(io::Error::other("it is longer than 64 KiB")),
        false => Ok(bytes),
    }
}

/// Runs a key command. It can use the terminal, but cannot take a ticket from standard input.
fn output_of(line: &str, time_max: Duration) -> io::Result<Zeroizing<Vec<u8>>> {
    let stdin = if io::stdin().is_terminal() {
        Stdio::inherit()
    } else {
        Stdio::null()
    };
    let mut command = platform::shell_command(line)
        .stdin(stdin)
        .stdout(Stdio::piped())
        .spawn()?;
    let printed = command.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let (sender, receiver) = sync_channel(1);
    spawn("key-command", move || {
        drop(sender.send(read_secret(printed)))
    })?;
    let deadline = Instant::now() + time_max;
    let mut read = receiver.recv_timeout(time_max).ok();
    // A command can close its output, and keep running.
    while matches!(read, Some(Ok(_))) && command.try_wait()?.is_none() {
        std::thread::sleep(Duration::from_millis(5));
        read.take_if(|_| Instant::now() > deadline);
    }
    let read = read.unwrap_or_else(|| {
        Err(io::Error::other(format!(
            "the command took more than {time_max:?}"
        )))
    });
    if read.is_err() {
        command.kill()?;
    }
    match (command.wait()?, read?) {
        (status, bytes) if status.success() => Ok(bytes),
        (status, _) => Err(io::Error::other(format!("the command failed ({status})"))),
    }
}

fn check_terminal(reason: &str, option: &str) -> Result<(), Failure> {
    if io::stdin().is_terminal() || io::stderr().is_terminal() {
        return Ok(());
    }
    let message = format!("{reason}, and there is no terminal to ask for a passphrase");
    Err(Failure::new(Exit::Usage, message).hint(format!(
        "add {option}-file FILE or {option}-command COMMAND"
    )))
}

fn ask(prompt: &str) -> Result<Zeroizing<String>, Failure> {
    rpassword::prompt_password(prompt)
        .map(Zeroizing::new)
        .map_err(input::unreadable("the passphrase"))
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_command_that_keeps_running_is_stopped() {
        for line in ["exec sleep 20", "echo passphrase; exec sleep 20 >&-"] {
            let error = output_of(line, Duration::from_secs(1)).unwrap_err();
            assert_eq!(error.to_string(), "the command took more than 1s", "{line}");
        }
    }
}
