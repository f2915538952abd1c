//! `meshwork service`: runs the node as a service of the current user, on machines where no package
//! has installed it as a system service.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, path};

use clap::{Args, Subcommand};
use etcetera::{BaseStrategy, choose_base_strategy};
use meshwork::internals::doors::answers::Done;
use meshwork::setup::Member;

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::{first_start, folder, output};
use meshwork::internals::platform;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork service install
  meshwork service remove")]
pub(crate) enum ServiceCommand {
    /// Start the node now, after a failure, and whenever this machine starts
    Install(InstallArgs),
    /// Stop the node, and no longer start it; its data stays
    Remove,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Installs a systemd service of your user. Its log: `journalctl --user -u meshwork`. For a service \
of the whole machine with a user of its own, see docs/service.md.

Examples:
  meshwork service install                     then `meshwork status`
  meshwork --dir /srv/shop service install     another node, as another service
  meshwork service install --print             show the systemd unit, and change nothing")]
pub(crate) struct InstallArgs {
    /// Print the systemd unit, and change nothing
    #[arg(long)]
    print: bool,
}

/// A service of systemd's user manager.
struct Service {
    name: String,
    unit: PathBuf,
    folder: PathBuf,
}

pub(crate) fn run(folder: &Path, command: &ServiceCommand) -> Result<(), Failure> {
    let service = Service::of(folder)?;
    match command {
        ServiceCommand::Install(args) => service.install(args),
        ServiceCommand::Remove => service.remove(),
    }
}

impl Service {
    /// Returns the service for a data folder. The one for the default folder is called `meshwork`.
    fn of(folder: &Path) -> Result<Self, Failure> {
        let failed = |error: &dyn std::error::Error| Failure::from_error(Exit::Failed, error);
        let folder = path::absolute(folder).map_err(|error| failed(&error))?;
        let name = match folder::choose(None)? == folder {
            true => "meshwork".to_owned(),
            false => {
                let hash = blake3::hash(folder.as_os_str().as_encoded_bytes());
                format!("meshwork-{}", &hash.to_hex()[..8])
            }
        };
        let base = choose_base_strategy().map_err(|error| failed(&error))?;
        let units = base.config_dir().join("systemd/user");
        Ok(Self {
            unit: units.join(format!("{name}.service")),
            name,
            folder,
        })
    }

    fn install(&self, args: &InstallArgs) -> Result<(), Failure> {
        let member = Member::load(&self.folder);
        member.map_err(|error| first_start::failure(&self.folder, &error))?;
        let program = env::current_exe()?;
        let unit = unit(&program, &self.folder)?;
        if args.print {
            return output::line(unit.trim_end());
        }
        let is_there = self.unit.exists();
        if !is_there && runs(&self.folder) {
            let text = format!("a node already runs in {}", self.folder.display());
            return Err(Failure::new(Exit::Refused, text)
                .hint("stop it first with Ctrl-C, where `meshwork up` runs"));
        }
        systemctl(&["--version"])?;
        let written = self.unit.parent().map_or(Ok(()), fs::create_dir_all);
        let written = written.and_then(|()| fs::write(&self.unit, unit));
        written.map_err(|error| {
            let text = format!("{} cannot be written: {error}", self.unit.display());
            Failure::new(Exit::Failed, text)
        })?;
        let started = systemctl(&["daemon-reload"])
            .and_then(|()| systemctl(&["enable", &self.name]))
            .and_then(|()| systemctl(&["restart", &self.name]));
        if let Err(failure) = started {
            // A service that does not start is removed again.
            if !is_there {
                drop(systemctl(&["disable", "--now", &self.name]));
                drop(fs::remove_file(&self.unit));
            }
            return Err(failure);
        }
        output::line(format_args!(
            "{} is running, and starts with this machine",
            self.name
        ))?;
        // Without lingering, the service ends when its user logs out.
        let enabled = Command::new("loginctl").arg("enable-linger").output();
        let is_enabled = enabled.is_ok_and(|told| told.status.success());
        if !is_enabled && !lingers() {
            output::note(
                "it stops when you log out. To keep it running: `sudo loginctl enable-linger $USER`",
            );
        }
        Ok(())
    }

    fn remove(&self) -> Result<(), Failure> {
        if !self.unit.exists() {
            let text = format!("there is no service for {}", self.folder.display());
            return Err(Failure::new(Exit::NotFound, text));
        }
        systemctl(&["disable", "--now", &self.name])?;
        fs::remove_file(&self.unit)?;
        systemctl(&["daemon-reload"])?;
        let folder = self.folder.display();
        output::line(format_args!(
            "{} is stopped. The data stays in {folder}",
            self.name
        ))
    }
}

fn runs(folder: &Path) -> bool {
    let door = NodeClient::open(folder);
    door.is_ok_and(|door| door.get::<Done>("status").is_ok())
}

/// Whether the services of this user continue after logout. An administrator may have enabled this
/// for a user without the permission.
fn lingers() -> bool {
    let user = platform::user_id().to_string();
    let asked = Command::new("loginctl")
        .args(["show-user", "--property=Linger", "--value", &user])
        .output();
    asked.is_ok_and(|told| told.stdout.trim_ascii() == b"yes")
}

/// Runs `systemctl --user`.
fn systemctl(args: &[&str]) -> Result<(), Failure> {
    let told = Command::new("systemctl").arg("--user").args(args).output();
    let told = told.map_err(|error| {
        if error.kind() != ErrorKind::NotFound {
            return Failure::from_error(Exit::Failed, &error);
        }
        Failure::new(Exit::Failed, "this machine has no systemd").hint(
            "let its service manager run `meshwork up`, and restart it unless the exit code is 7",
        )
    })?;
    if told.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&told.stderr);
    let text = format!(
        "`systemctl --user {}` failed: {}",
        args.join(" "),
        said.trim()
    );
    Err(Failure::new(Exit::Failed, text))
}

fn unit(program: &Path, folder: &Path) -> Result<String, Failure> {
    let (program, folder) = (quoted(program)?, quoted(folder)?);
    // A dollar sign has a special meaning only in arguments, not in the path of the program.
    let folder = folder.replace('$', "$$");
    Ok(format!(
        "\
[Unit]
Description=Meshwork node

[Service]
ExecStart={program} --dir {folder} up
Restart=on-failure
RestartSec=2
# It has left its mesh, or was removed.
RestartPreventExitStatus=7
TimeoutStopSec=30

[Install]
WantedBy=default.target
"
    ))
}

/// Quotes a path for a systemd unit.
fn quoted(path: &Path) -> Result<String, Failure> {
    let text = path
        .to_str()
        .filter(|text| !text.contains(char::is_control));
    let text = text.ok_or_else(|| {
        let text = format!("a systemd unit cannot contain the path {}", path.display());
        Failure::new(Exit::Failed, text).hint("use a path of plain letters and digits")
    })?;
    let text = text.replace('\\', r"\\").replace('"', r#"\""#);
    Ok(format!("\"{}\"", text.replace('%', "%%")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_what_they_are() {
        let unit = unit(Path::new("/a b/mesh%work"), Path::new(r#"/data/$x "y" \z"#)).unwrap();
        let start = unit.lines().find(|line| line.starts_with("ExecStart="));
        let expected = r#"ExecStart="/a b/mesh%%work" --dir "/data/$$x \"y\" \\z" up"#;
        assert_eq!(start, Some(expected));
        assert!(quoted(Path::new("a\nb")).is_err());
    }
}
