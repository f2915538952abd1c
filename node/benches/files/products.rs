//! Runs a sender and a receiver of each product. They listen on 127.0.0.1, and look for no other
//! machines.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{env, fs};

use crate::quic;

const SETTINGS: &str = "nearby = false\nport_mapping = false\nhole_punching = false\n";
/// The addresses of the sender, the receiver and a server, and those of the two APIs of Syncthing.
const ADDRESSES: [&str; 3] = ["127.0.0.1:9000", "127.0.0.1:9001", "127.0.0.1:9004"];
const APIS: [&str; 2] = ["127.0.0.1:9002", "127.0.0.1:9003"];
/// The time in which a new pair finishes the work of its start.
const SETTLES: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    Meshwork,
    /// Two members without replicas, beside their server.
    Mirrors,
    /// The same, after their server has ended.
    Offline,
    Syncthing {
        program: &'static str,
        version: &'static str,
    },
    Rsync,
    /// A plain stream, for single files.
    Quic,
}

/// A running sender and receiver.
pub(crate) struct Pair {
    product: Product,
    home: PathBuf,
    /// The synced folders.
    pub(crate) sender: PathBuf,
    pub(crate) receiver: PathBuf,
    servers: Vec<Child>,
    /// The client of rsync or QUIC, while it copies.
    client: Option<Child>,
}

impl Product {
    /// Returns Meshwork and the other products that are installed, and prints their versions.
    pub(crate) fn installed() -> Vec<Self> {
        print_version(&meshwork_program()).unwrap();
        let mut products = vec![Self::Meshwork];

        let syncthings = env::var("SYNCTHING").unwrap_or_else(|_| "syncthing".to_owned());
        for program in syncthings.leak().split(':') {
            let line = print_version(program).map(|it| &*it.leak());
            let version = line.and_then(|it| it.split_whitespace().nth(1));
            products.extend(version.map(|version| Self::Syncthing { program, version }));
        }

        products.extend(print_version("rsync").map(|_| Self::Rsync));
        products
    }

    pub(crate) fn name(self) -> String {
        if let Self::Syncthing { version, .. } = self {
            return format!("Syncthing {version}");
        }
        format!("{self:?}")
    }
}

impl Pair {
    /// Starts both sides in a new folder, and waits until a first file has arrived.
    pub(crate) fn start(product: Product, home: &Path) -> Self {
        let mut pair = Self {
            product,
            home: home.to_owned(),
            sender: home.join("sender"),
            receiver: home.join("receiver"),
            servers: Vec::new(),
            client: None,
        };
        fs::create_dir_all(&pair.sender).unwrap();
        fs::create_dir_all(&pair.receiver).unwrap();
        fs::write(pair.sender.join("first"), "1").unwrap();
        match product {
            Product::Meshwork | Product::Mirrors | Product::Offline => pair.start_meshwork(),
            Product::Syncthing { program, .. } => pair.start_syncthing(program),
            Product::Rsync => pair.start_rsync(),
            Product::Quic => pair.start_quic(),
        }
        wait_until("the first file", || pair.receiver.join("first").exists());
        // New replicas compare their partitions before they answer reads alone.
        sleep(SETTLES);
        if product == Product::Offline {
            let mut server = pair.servers.remove(0);
            server.kill().and_then(|()| server.wait()).unwrap();
            sleep(SETTLES);
        }
        pair
    }

    pub(crate) fn processes(&self) -> Vec<u32> {
        let processes = self.servers.iter().chain(&self.client);
        processes.map(Child::id).collect()
    }

    /// Makes the sender look at its folder. Meshwork notices a change by itself. Syncthing does so
    /// too, but only after ten seconds.
    pub(crate) fn announce_change(&mut self) {
        match self.product {
            Product::Meshwork | Product::Mirrors | Product::Offline => {}
            Product::Syncthing { .. } => {
                let answer = ask(APIS[0], "POST /rest/db/scan?folder=bench").unwrap();
                assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
            }
            Product::Rsync => {
                let mut client = Command::new("rsync");
                client.args(["--archive", "--delete"]);
                client.arg(self.sender.join(""));
                client.arg(format!("rsync://{}/bench/", ADDRESSES[1]));
                self.client = Some(client.spawn().unwrap());
            }
            Product::Quic => {
                self.client = Some(quic::side(quic::SEND, &self.sender).spawn().unwrap());
            }
        }
    }

    /// Waits until the client of rsync or QUIC has ended.
    pub(crate) fn finish_change(&mut self) {
        if let Some(mut client) = self.client.take() {
            assert!(client.wait().unwrap().success());
        }
    }

    /// Counts the complete contents in the data folder of the receiver. A content gets its final name
    /// after its flush.
    pub(crate) fn stored_contents(&self) -> usize {
        let folders = (0..=u8::MAX).map(|first| self.data(1).join(format!("content/{first:02x}")));
        let files = folders.flat_map(fs::read_dir).flatten().flatten();
        files.filter(|it| it.path().extension().is_none()).count()
    }

    /// Stops the benchmark if a process has failed.
    pub(crate) fn check(&mut self) {
        for process in self.servers.iter_mut().chain(&mut self.client) {
            let ended = process.try_wait().unwrap();
            assert!(ended.is_none_or(|it| it.success()), "{:?}", self.product);
        }
    }

    fn serve(&mut self, server: &mut Command) {
        server.stdin(Stdio::null());
        server.stdout(Stdio::null()).stderr(Stdio::null());
        self.servers.push(server.spawn().unwrap());
    }

    /// Returns the data folder of the sender or the receiver.
    fn data(&self, side: usize) -> PathBuf {
        self.home.join(format!("data-{side}"))
    }

    fn meshwork(&self, side: usize, arguments: &[&str]) -> Command {
        let mut command = Command::new(meshwork_program());
        command.arg("--dir").arg(self.data(side)).args(arguments);
        command
    }

    fn start_meshwork(&mut self) {
        let founder = if self.product == Product::Meshwork {
            0
        } else {
            2
        };
        self.start_node(founder, &["init", "--mesh", "bench"]);
        for side in (0..2).filter(|it| *it != founder) {
            let invitation = run(&mut self.meshwork(founder, &["invite"]));
            let ticket = invitation
                .split_whitespace()
                .find(|word| word.starts_with("meshwork:"));
            self.start_node(side, &["join", ticket.unwrap()]);
        }
        for (side, folder) in [&self.sender, &self.receiver].into_iter().enumerate() {
            let folder = folder.to_str().unwrap();
            run(&mut self.meshwork(side, &["folder", "sync", folder, "bench/"]));
        }
    }

    fn start_node(&mut self, side: usize, setup: &[&str]) {
        let there = ["--listen", ADDRESSES[side], "--http", "127.0.0.1:0"];
        run(self.meshwork(side, setup).args(there));
        let file = self.data(side).join("settings.toml");
        let mut chosen = fs::read_to_string(&file).unwrap();
        if self.product != Product::Meshwork && side < 2 {
            chosen = chosen.replace("weight = 1", "weight = 0");
        }
        fs::write(&file, SETTINGS.to_owned() + &chosen).unwrap();
        self.serve(&mut self.meshwork(side, &["up"]));
        wait_until("a node", || {
            let status = self.meshwork(side, &["status"]).output();
            status.unwrap().status.success()
        });
    }

    fn start_syncthing(&mut self, program: &str) {
        let ids = [0, 1].map(|side| {
            let mut generate = Command::new(program);
            generate.env("STNODEFAULTFOLDER", "1");
            run(generate.args(["generate", "--home"]).arg(self.data(side)));
            let config = fs::read_to_string(self.data(side).join("config.xml")).unwrap();
            let (_, id) = config.split_once("<device id=\"").unwrap();
            id.split('"').next().unwrap().to_owned()
        });
        let folders = [self.sender.clone(), self.receiver.clone()];
        for (side, folder) in folders.iter().enumerate() {
            let config = syncthing_config(side, folder, &ids);
            fs::write(self.data(side).join("config.xml"), config).unwrap();
            let mut serve = Command::new(program);
            // Without `STMONITORED`, the server would be a child that outlives this process.
            serve.env("STMONITORED", "yes").env("STNOUPGRADE", "1");
            serve.args(["serve", "--no-browser", "--no-restart", "--home"]);
            self.serve(serve.arg(self.data(side)));
            wait_until("Syncthing", || {
                ask(APIS[side], "GET /rest/system/ping").is_some()
            });
        }
    }

    /// The client repeats its first packet until the server listens.
    fn start_quic(&mut self) {
        self.serve(&mut quic::side(quic::RECEIVE, &self.receiver));
        self.announce_change();
        self.finish_change();
    }

    fn start_rsync(&mut self) {
        let (host, port) = ADDRESSES[1].split_once(':').unwrap();
        let owner = fs::metadata(&self.receiver).unwrap();
        let config = format!(
            "address = {host}\nport = {port}\nreverse lookup = no\nlog file = /dev/null\n\
             [bench]\npath = {}\nread only = no\nuid = {}\ngid = {}\n",
            self.receiver.display(),
            owner.uid(),
            owner.gid(),
        );
        let file = self.home.join("rsyncd.conf");
        fs::write(&file, config).unwrap();
        let mut serve = Command::new("rsync");
        self.serve(
            serve
                .args(["--daemon", "--no-detach", "--config"])
                .arg(file),
        );
        wait_until("rsync", || TcpStream::connect(ADDRESSES[1]).is_ok());
        self.announce_change();
        self.finish_change();
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        for process in self.servers.iter_mut().chain(&mut self.client) {
            drop(process.kill());
            drop(process.wait());
        }
    }
}

fn meshwork_program() -> String {
    env::var("MESHWORK").unwrap_or_else(|_| env!("CARGO_BIN_EXE_meshwork").to_owned())
}

/// Prints and returns the line with the version of a program, if it is installed.
fn print_version(program: &str) -> Option<String> {
    let Ok(ran) = Command::new(program).arg("--version").output() else {
        println!("SKIPPED: {program} is not installed");
        return None;
    };
    let output = String::from_utf8_lossy(&ran.stdout);
    let line = output.lines().next().unwrap_or(program);
    println!("{line}");
    Some(line.to_owned())
}

/// Returns the defaults of Syncthing with static addresses and the usual priority, and without
/// discovery, relays, NAT traversal, reports and upgrades.
fn syncthing_config(side: usize, folder: &Path, [first, second]: &[String; 2]) -> String {
    let (folder, api, own) = (folder.display(), APIS[side], ADDRESSES[side]);
    let [at_first, at_second, _] = ADDRESSES;
    format!(
        r#"<configuration version="36">
  <folder id="bench" path="{folder}" type="sendreceive" fsWatcherEnabled="false">
    <device id="{first}"/><device id="{second}"/>
  </folder>
  <device id="{first}"><address>tcp://{at_first}</address></device>
  <device id="{second}"><address>tcp://{at_second}</address></device>
  <gui enabled="true" tls="false"><address>{api}</address><apikey>bench</apikey></gui>
  <options>
    <listenAddress>tcp://{own}</listenAddress>
    <globalAnnounceEnabled>false</globalAnnounceEnabled>
    <localAnnounceEnabled>false</localAnnounceEnabled>
    <relaysEnabled>false</relaysEnabled>
    <natEnabled>false</natEnabled>
    <stunKeepaliveStartS>0</stunKeepaliveStartS>
    <urAccepted>-1</urAccepted>
    <crashReportingEnabled>false</crashReportingEnabled>
    <autoUpgradeIntervalH>0</autoUpgradeIntervalH>
    <startBrowser>false</startBrowser>
    <setLowPriority>false</setLowPriority>
  </options>
</configuration>"#
    )
}

/// Sends a request to the API of Syncthing. Returns `None` if the API does not answer.
fn ask(api: &str, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(api).ok()?;
    let request = format!("{request} HTTP/1.0\r\nHost: {api}\r\nX-API-Key: bench\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}

pub(crate) fn wait_until(subject: &str, mut is_ready: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_ready() {
        let is_early = begun.elapsed() < Duration::from_mins(2);
        assert!(is_early, "waited in vain for {subject}");
        sleep(Duration::from_millis(50));
    }
}

/// Runs a command that has to succeed, and returns its output.
pub(crate) fn run(command: &mut Command) -> String {
    let ran = command.output().unwrap();
    let output = String::from_utf8_lossy(&ran.stdout).into_owned();
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{command:?}: {output}{errors}");
    output
}
