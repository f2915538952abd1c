//! An agent of `launchd`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use crate::platform::service::{UserService, plain_text};
use crate::platform::unix::manage_service;

/// More than the time after which `launchd` kills a stopping node.
const STOP_MAX: Duration = Duration::from_secs(35);

impl UserService {
    /// Returns the property list.
    pub fn definition(&self) -> io::Result<String> {
        let (name, program, folder) = (&self.name, xml(&self.program)?, xml(&self.folder)?);
        let key = match &self.key {
            Some((option, value)) => {
                format!("<string>{option}</string><string>{}</string>", xml(value)?)
            }
            None => String::new(),
        };
        let path = match self.search_path() {
            Some(path) => format!("<key>PATH</key><string>{}</string>", xml(&path)?),
            None => String::new(),
        };
        // By default, launchd throttles a job, and fails its reads of files that iCloud has evicted.
        Ok(format!(
            r#"<?xml version="1.0" encoding="UTF-8"?>
<plist version="1.0">
<dict>
  <key>Label</key><string>{name}</string>
  <key>ProgramArguments</key>
  <array>
    <string>{program}</string>
    <string>--dir</string><string>{folder}</string>
    <string>up</string><string>--as-service</string>{key}
  </array>
  <key>EnvironmentVariables</key><dict>{path}</dict>
  <key>ProcessType</key><string>Interactive</string>
  <key>MaterializeDatalessFiles</key><true/>
  <key>RunAtLoad</key><true/>
  <key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
  <key>ExitTimeOut</key><integer>60</integer>
  <key>StandardErrorPath</key><string>{folder}/service.log</string>
</dict>
</plist>
"#
        ))
    }

    /// Installs and starts the service. Returns when it starts again, as the end of a sentence.
    pub fn install(&self) -> io::Result<&'static str> {
        manage_service("launchctl", &["print", &domain()]).map_err(|error| {
            io::Error::other(format!(
                "{error}; without a login at the screen, install a daemon: see docs/platforms.md"
            ))
        })?;
        self.stop()?;
        self.write_definition()?;
        self.launchctl("enable")?;
        manage_service(
            "launchctl",
            &["bootstrap", &domain(), plain_text(&self.file()?)?],
        )?;
        Ok("when you log in")
    }

    /// Stops the service, so that it can be removed.
    pub fn stop(&self) -> io::Result<()> {
        // The command fails if the agent is not loaded, and can return before the node has stopped.
        let (asked, begun) = (self.launchctl("bootout"), Instant::now());
        while self.launchctl("print").is_ok() {
            if begun.elapsed() > STOP_MAX {
                return asked.and(Err(io::ErrorKind::TimedOut.into()));
            }
            thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    pub fn remove(&self) -> io::Result<()> {
        fs::remove_file(self.file()?)
    }

    pub(crate) fn file(&self) -> io::Result<PathBuf> {
        let home = etcetera::home_dir().map_err(io::Error::other)?;
        Ok(home.join(format!("Library/LaunchAgents/{}.plist", self.name)))
    }

    fn launchctl(&self, verb: &str) -> io::Result<()> {
        manage_service("launchctl", &[verb, &format!("{}/{}", domain(), self.name)])
    }
}

fn domain() -> String {
    format!("gui/{}", rustix::process::getuid().as_raw())
}

fn xml(path: &Path) -> io::Result<String> {
    let text = plain_text(path)?.replace('&', "&amp;");
    Ok(text.replace('<', "&lt;").replace('>', "&gt;"))
}
