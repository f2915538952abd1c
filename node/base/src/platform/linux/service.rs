//! A service of systemd's user manager.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use etcetera::{BaseStrategy, choose_base_strategy};

use crate::platform::service::{UserService, plain_text};
use crate::platform::unix::manage_service;

impl UserService {
    /// Returns the systemd unit.
    pub fn definition(&self) -> io::Result<String> {
        let unit = unit(&self.program, &self.folder, self.key.as_ref())?;
        let Some(path) = self.search_path() else {
            return Ok(unit);
        };
        let variable = quoted(format!("PATH={}", plain_text(&path)?).as_ref())?;
        Ok(unit.replacen(
            "ExecStart=",
            &format!("Environment={variable}\nExecStart="),
            1,
        ))
    }

    /// Installs and starts the service. Returns when it starts again, as the end of a sentence.
    pub fn install(&self) -> io::Result<&'static str> {
        systemctl(&["--version"])?;
        self.write_definition()?;
        systemctl(&["daemon-reload"])?;
        systemctl(&["enable", &self.name])?;
        systemctl(&["restart", &self.name])?;
        // Without lingering, the service ends when its user logs out.
        Ok(
            match manage_service("loginctl", &["enable-linger"]).is_ok() || lingers() {
                true => "with this machine",
                false => WITHOUT_LINGERING,
            },
        )
    }

    /// Stops the service, so that it can be removed.
    pub fn stop(&self) -> io::Result<()> {
        systemctl(&["disable", "--now", &self.name])
    }

    pub fn remove(&self) -> io::Result<()> {
        fs::remove_file(self.file()?)?;
        systemctl(&["daemon-reload"])
    }

    pub(crate) fn file(&self) -> io::Result<PathBuf> {
        let base = choose_base_strategy().map_err(io::Error::other)?;
        Ok(base
            .config_dir()
            .join(format!("systemd/user/{}.service", self.name)))
    }
}

const WITHOUT_LINGERING: &str = "when you log in. It stops when you log out; to keep it running: \
    `sudo loginctl enable-linger $USER`";

fn systemctl(args: &[&str]) -> io::Result<()> {
    manage_service("systemctl", &[&["--user"], args].concat())
}

/// Whether the services of this user continue after logout. An administrator may have enabled this
/// for a user without the permission.
fn lingers() -> bool {
    let user = rustix::process::getuid().as_raw().to_string();
    let asked = Command::new("loginctl")
        .args(["show-user", "--property=Linger", "--value", &user])
        .output();
    asked.is_ok_and(|told| told.stdout.trim_ascii() == b"yes")
}

fn unit(program: &Path, folder: &Path, key: Option<&(&str, PathBuf)>) -> io::Result<String> {
    let (program, folder) = (quoted(program)?, quoted(folder)?);
    // A dollar sign has a special meaning only in arguments, not in the path of the program.
    let folder = folder.replace('$', "$$");
    let key = match key {
        Some((option, value)) => format!(" {option} {}", quoted(value)?.replace('$', "$$")),
        None => String::new(),
    };
    Ok(format!(
        "\
[Unit]
Description=Meshwork node

[Service]
ExecStart={program} --dir {folder} up{key}
Restart=on-failure
RestartSec=2
# It has left its mesh, or was removed.
RestartPreventExitStatus=7
TimeoutStopSec=60

[Install]
WantedBy=default.target
"
    ))
}

/// Quotes a path for a systemd unit.
fn quoted(path: &Path) -> io::Result<String> {
    let text = plain_text(path)?.replace('\\', r"\\").replace('"', r#"\""#);
    Ok(format!("\"{}\"", text.replace('%', "%%")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_what_they_are() {
        let unit = unit(
            Path::new("/a b/mesh%work"),
            Path::new(r#"/data/$x "y" \z"#),
            None,
        )
        .unwrap();
        let start = unit.lines().find(|line| line.starts_with("ExecStart="));
        let expected = r#"ExecStart="/a b/mesh%%work" --dir "/data/$$x \"y\" \\z" up"#;
        assert_eq!(start, Some(expected));
        assert!(quoted(Path::new("a\nb")).is_err());
    }
}
