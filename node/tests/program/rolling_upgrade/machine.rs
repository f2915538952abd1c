//! A machine on which the program is replaced while clients use it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;

use serde_json::Value as Json;

use crate::site::{PATIENCE, Site, free_address, within};

/// A site with its own program. Commands run beside the data folder, so they need no long paths.
pub(super) struct Machine {
    site: Mutex<Site>,
    program: Mutex<PathBuf>,
    root: PathBuf,
}

impl Machine {
    pub(super) fn new(program: &Path) -> Self {
        let site = Site::empty();
        Self {
            root: site.root.path().to_owned(),
            site: Mutex::new(site),
            program: Mutex::new(program.to_owned()),
        }
    }

    pub(super) fn install(&self, program: &Path) {
        *self.program.lock().unwrap() = program.to_owned();
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Runs `init` or `join`.
    pub(super) fn set_up(&self, line: &str) {
        self.does(&on_loopback(line));
    }

    /// Runs `init --restore` with the mesh key of the founder.
    pub(super) fn restore(&self, backup: &Path, founder: &Self) -> Output {
        let mut command = self.command(&on_loopback("init"));
        command.arg("--restore").arg(backup);
        command.arg("--mesh-key").arg(founder.path("data/mesh.key"));
        command.output().unwrap()
    }

    /// Changes a setting. The value is in TOML.
    pub(super) fn set(&self, name: &str, value: &str) {
        let file = self.path("data/settings.toml");
        let text = fs::read_to_string(&file).unwrap();

        let start = format!("{name} = ");
        let lines = text.split_inclusive('\n');
        let others: String = lines.filter(|line| !line.starts_with(&start)).collect();
        fs::write(file, format!("{start}{value}\n{others}")).unwrap();
    }

    pub(super) fn start(&self) {
        self.set("nearby", "false");
        self.set("port_mapping", "false");

        let mut site = self.site.lock().unwrap();
        let mut command = self.command("up --log warn");
        let node = site
            .node
            .insert(command.stdout(Stdio::null()).spawn().unwrap());

        within(3 * PATIENCE, "the node answers", || {
            assert_eq!(node.try_wait().unwrap(), None, "the node has ended");
            self.tries("status").ok()
        });
    }

    pub(super) fn stop(&self) {
        assert!(self.site.lock().unwrap().stop().success());
    }

    /// Runs a command, and returns its output or its failure.
    pub(super) fn tries(&self, line: &str) -> Result<String, Output> {
        let output = self.command(line).output().unwrap();
        if !output.status.success() {
            return Err(output);
        }

        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    pub(super) fn does(&self, line: &str) -> String {
        self.tries(line).expect(line)
    }

    pub(super) fn json(&self, line: &str) -> Json {
        serde_json::from_str(&self.does(line)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&*self.program.lock().unwrap());
        command.args(line.split(' ')).current_dir(&self.root);

        // The environment of the test may name a proxy or a collector of traces.
        command.env_clear().env("MESHWORK_DIR", self.path("data"));
        command.env("TMPDIR", &self.root).stdin(Stdio::null());
        command
    }
}

fn on_loopback(line: &str) -> String {
    format!("{line} --listen {} --http 127.0.0.1:0", free_address())
}
