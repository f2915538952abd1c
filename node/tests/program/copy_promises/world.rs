//! A mesh of real processes, the model of its files, and the checks of its promises.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use super::machine::{Machine, Power, Role};
use crate::site::{copy_folder, eventually};

/// An action on one machine. One that does not fit the machine's state does nothing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Write,
    Edit,
    Rename,
    Delete,
    Free,
    Wait,
    Status,
    Stop,
    Kill,
    Sleep,
    Restart,
    TurnOn,
    /// The machine loses all contents in its data folder, if the status has promised to survive that.
    Wipe,
    /// The machine takes a snapshot of its data folder, or returns to it under the same condition.
    Snapshot,
    /// The machine removes another member.
    Remove(usize),
}

/// The current version of a file. Only its author changes it, so the model knows this version.
#[derive(Clone)]
struct Version {
    author: usize,
    content: Vec<u8>,
    is_edited: bool,
    /// Whether the node of the author has it. A folder confirms this only by a wait.
    is_published: bool,
    /// Whether a wait has promised its name and its content.
    is_delivered: bool,
}

pub(super) struct World {
    pub(super) machines: Vec<Machine>,
    files: BTreeMap<String, Version>,
    /// The replaced versions that a wait had promised, in a mesh with servers.
    history: Vec<Vec<u8>>,
    steps: Vec<String>,
}

const WAIT: &str = "4s";
const HEALS_WITHIN: Duration = Duration::from_mins(1);

impl World {
    pub(super) fn new(title: String, roles: &[Role]) -> Self {
        let mut machines: Vec<Machine> = Vec::new();
        for (number, role) in roles.iter().enumerate() {
            let ticket = machines.first().map(|it| it.site.invite());
            machines.push(Machine::new(number, *role, ticket));
        }
        for machine in &machines {
            eventually("all members know each other", || {
                (machine.site.alive() == roles.len()).then_some(())
            });
            machine.site.ok(&["sync", "--wait", "1m"]);
        }

        Self {
            machines,
            files: BTreeMap::new(),
            history: Vec::new(),
            steps: vec![format!("{title}: {roles:?}")],
        }
    }

    pub(super) fn step(&mut self, at: usize, step: Step) {
        let machine = &mut self.machines[at];
        self.steps
            .push(format!("{} ({:?}): {step:?}", machine.name, machine.power));

        match step {
            Step::TurnOn => machine.turn_on(),
            Step::Kill => machine.kill(Power::Off),
            _ if machine.power != Power::On => {}
            Step::Stop => {
                machine.site.stop();
                machine.power = Power::Off;
            }
            Step::Sleep => {
                machine.site.signal("-STOP");
                machine.power = Power::Asleep;
            }
            Step::Restart => {
                machine.kill(Power::Off);
                machine.turn_on();
            }
            Step::Write => self.write(at, format!("f{:02}", self.steps.len())),
            Step::Edit | Step::Rename | Step::Delete | Step::Free => self.change(at, step),
            Step::Wait => drop(self.wait(at)),
            Step::Status => drop(self.status(at)),
            Step::Wipe => self.wipe(at),
            Step::Snapshot => self.snapshot(at),
            Step::Remove(other) => self.remove(at, other % self.machines.len()),
        }
    }

    fn write(&mut self, at: usize, name: String) {
        let machine = &self.machines[at];
        let content = format!("{:9}\n", self.steps.len())
            .repeat(10_000)
            .into_bytes();
        if machine.role.has_folder() {
            fs::write(machine.in_album(&name), &content).unwrap();
        } else {
            let source = machine.site.path(&name);
            fs::write(&source, &content).unwrap();
            if !machine.succeeds(&["files", "put", "photos/", &source]) {
                // The outcome is unknown.
                self.files.remove(&name);
                return;
            }
        }

        let version = Version {
            author: at,
            content,
            is_edited: self.files.contains_key(&name),
            is_published: !machine.role.has_folder(),
            is_delivered: false,
        };
        self.files.insert(name, version);
    }

    /// Changes the oldest whole file of a folder's author.
    fn change(&mut self, at: usize, step: Step) {
        let machine = &self.machines[at];
        let is_here = |name: &str| machine.in_album(name).exists();
        let found = self
            .files
            .iter()
            .find(|it| it.1.author == at && is_here(it.0));
        let Some((name, version)) = found.map(|it| (it.0.clone(), it.1.clone())) else {
            return;
        };

        let path = machine.in_album(&name);
        if matches!(step, Step::Free) {
            machine.succeeds(&["folder", "free", path.to_str().unwrap(), "--wait", WAIT]);
            // A later step must not meet a file that is just being freed.
            if path.exists() {
                machine.succeeds(&["folder", "fetch", path.to_str().unwrap(), "--wait", WAIT]);
            }
            return;
        }

        let is_promised = version.is_delivered && self.safe_places().next().is_some();
        self.history
            .extend(is_promised.then(|| version.content.clone()));
        if matches!(step, Step::Edit) {
            return self.write(at, name);
        }

        self.files.remove(&name);
        if matches!(step, Step::Rename) {
            let name = format!("r{:02}", self.steps.len());
            fs::rename(path, machine.in_album(&name)).unwrap();
            let renamed = Version {
                is_published: false,
                is_delivered: false,
                ..version
            };
            self.files.insert(name, renamed);
        } else {
            fs::remove_file(path).unwrap();
        }
    }

    /// After a wait, this machine may be lost, together with all laptops if the mesh has servers.
    fn wait(&mut self, at: usize) -> bool {
        let machine = &self.machines[at];
        let album = machine.site.path("Album");
        let has_succeeded = if machine.role.has_folder() {
            machine.succeeds(&["folder", "status", &album, "--wait", WAIT])
        } else {
            machine.succeeds(&["sync", "--wait", WAIT])
        };
        if !has_succeeded {
            return false;
        }

        for version in self.files.values_mut().filter(|it| it.author == at) {
            version.is_published = true;
            version.is_delivered = true;
        }

        let others = self
            .present()
            .filter(|it| it.0 != at && it.1.role != Role::Roomless);
        let has_other_place = others.count() > 0;
        let has_servers = self.safe_places().next().is_some();
        self.check("a wait has succeeded", |name, version| {
            let is_kept = if has_servers {
                self.safe_places().any(|it| it.stores(&version.content))
            } else {
                self.holders(version).iter().any(|it| *it != at)
            };
            (version.author == at && has_other_place && !is_kept)
                .then(|| format!("{name} is not delivered"))
        });
        true
    }

    /// After such a status, any one machine may be lost.
    fn status(&self, at: usize) -> bool {
        let listing = self.machines[at].listing();
        let status = self.machines[at].site.ok(&["status"]);
        let survives = status.contains("files survive");

        if survives {
            self.check(&status, |name, version| {
                let holders = self.holders(version);
                let is_short = Self::is_known(at, &listing, name, version) && holders.len() < 2;
                is_short.then(|| format!("{name} is only on {holders:?}"))
            });
        }
        survives
    }

    fn is_known(at: usize, listing: &str, name: &str, version: &Version) -> bool {
        version.is_published
            && (version.author == at || !version.is_edited && listing.contains(name))
    }

    /// After a removal, each file that the command has not named is on another machine.
    fn remove(&mut self, at: usize, other: usize) {
        let is_last_server = self.machines[other].role == Role::Server
            && self
                .present()
                .filter(|it| it.1.role == Role::Server)
                .count()
                == 1;
        if other == at || self.machines[other].power == Power::Gone || is_last_server {
            return;
        }

        let listing = self.machines[at].listing();
        let name = self.machines[other].name.clone();
        let removal = self.machines[at]
            .site
            .run(&["members", "remove", &name, "--yes"]);
        if !removal.status.success() {
            return;
        }

        self.machines[other].kill(Power::Gone);
        let said = String::from_utf8(removal.stderr).unwrap();
        self.check(&said, |name, version| {
            let is_warned =
                said.contains(&format!("photos/{name}")) || said.contains("files may be lost");
            let is_lost =
                self.holders(version).is_empty() && Self::is_known(at, &listing, name, version);
            (is_lost && !is_warned).then(|| format!("{name} is lost without a warning"))
        });
        self.forget_losses(Some(other));
    }

    fn wipe(&mut self, at: usize) {
        if self.is_dispensable(at) {
            self.machines[at].kill(Power::Off);
            drop(fs::remove_dir_all(
                self.machines[at].site.folder().join("content"),
            ));
            self.return_after_loss(at);
        }
    }

    fn snapshot(&mut self, at: usize) {
        let data = self.machines[at].site.folder();
        let snapshot = data.with_file_name("snapshot");
        if !snapshot.exists() {
            self.machines[at].kill(Power::Off);
            copy_folder(&data, &snapshot);
            self.machines[at].turn_on();
        } else if !self.machines[at].role.has_folder() && self.is_dispensable(at) {
            self.machines[at].kill(Power::Off);
            fs::remove_dir_all(&data).unwrap();
            fs::rename(snapshot, data).unwrap();
            self.return_after_loss(at);
        }
    }

    /// Whether the mesh has promised all files of a machine, while all others can hear of its loss.
    fn is_dispensable(&mut self, at: usize) -> bool {
        self.present().all(|it| it.1.power == Power::On) && self.wait(at) && self.status(at)
    }

    /// No member can know of a loss before the machine has reported it, so the next step waits for that.
    fn return_after_loss(&mut self, at: usize) {
        self.forget_losses(None);
        self.machines[at].turn_on();
        self.await_copies();
    }

    /// Drops the files that no promise has covered, and the history of a lost machine.
    fn forget_losses(&mut self, author: Option<usize>) {
        let mut files = self.files.clone();
        files.retain(|_, it| {
            !self.holders(it).is_empty() && (it.is_delivered || Some(it.author) != author)
        });
        self.files = files;

        let mut history = std::mem::take(&mut self.history);
        history.retain(|content| self.safe_places().any(|it| it.stores(content)));
        self.history = history;
    }

    /// Turns all machines on. Each file then gets its copies, and no laptop stores a file twice.
    pub(super) fn heal(&mut self) {
        self.steps.push("all are on".into());
        self.machines.iter_mut().for_each(Machine::turn_on);

        let begun = Instant::now();
        for at in Vec::from_iter(self.present().map(|it| it.0)) {
            // A deletion of most files asks first, and a lost file keeps its folder from being in sync.
            while !self.wait(at) && begun.elapsed() < HEALS_WITHIN / 3 {
                let machine = &self.machines[at];
                machine.succeeds(&["folder", "confirm", &machine.site.path("Album")]);
            }
        }
        self.await_copies();

        // The reports must also find the copies that exist.
        let is_whole = self.present().count() == self.machines.len();
        for server in self.safe_places().filter(|_| is_whole) {
            eventually(&self.story("the record shows each delivery"), || {
                (!server.site.ok(&["status"]).contains("no server has yet")).then_some(())
            });
        }

        let is_kept = |content: &Vec<u8>| self.safe_places().any(|it| it.stores(content));
        assert!(
            self.history.iter().all(is_kept),
            "{}",
            self.story("an earlier version is lost")
        );
    }

    fn await_copies(&self) {
        let begun = Instant::now();
        while let Some(fault) = self
            .files
            .iter()
            .find_map(|it| self.misplacement(it.0, it.1))
        {
            assert!(begun.elapsed() < HEALS_WITHIN, "{}", self.story(&fault));
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn misplacement(&self, name: &str, version: &Version) -> Option<String> {
        let content = &version.content;
        let has_freed = |it: &Machine| it.role == Role::SmallLaptop && !it.shows(content);
        let places = self
            .present()
            .filter(|it| it.1.role != Role::Roomless && !has_freed(it.1));
        let holders = self.holders(version);
        if version.is_published && holders.len() < places.count().min(2) {
            return Some(format!("{name} is only on {holders:?}"));
        }

        let is_delivered = self.safe_places().any(|it| it.stores(content));
        let mut doubles = self
            .present()
            .filter(|it| it.1.shows(content) && it.1.stores(content));
        let (_, laptop) = doubles.next().filter(|_| is_delivered)?;
        Some(format!("{} has {name} twice", laptop.name))
    }

    /// Destroys a machine if the status allows this, and reads each file through another one.
    pub(super) fn lose_for_good(&mut self, at: usize) {
        let reader = self.present().map(|it| it.0).find(|it| *it != at);
        let Some(reader) = reader.filter(|it| self.status(*it)) else {
            return;
        };
        let listing = self.machines[reader].listing();
        self.steps.push(format!("m{at} is destroyed"));
        self.machines[at].kill(Power::Gone);

        let target = self.machines[reader].site.path("read");
        for (name, version) in self
            .files
            .iter()
            .filter(|it| Self::is_known(reader, &listing, it.0, it.1))
        {
            let get = ["files", "get", &format!("photos/{name}"), "-o", &target];
            eventually(&self.story(&format!("{name} is read")), || {
                drop(fs::remove_file(&target));
                self.machines[reader].succeeds(&get).then_some(())
            });
            assert!(
                fs::read(&target).unwrap() == version.content,
                "{}",
                self.story(name)
            );
        }
    }

    /// Judges each file while no node can repair it.
    fn check(&self, promise: &str, judge: impl Fn(&str, &Version) -> Option<String>) {
        let running = || self.machines.iter().filter(|it| it.power == Power::On);
        running().for_each(|it| it.site.signal("-STOP"));
        let fault = self.files.iter().find_map(|it| judge(it.0, it.1));
        running().for_each(|it| it.site.signal("-CONT"));

        if let Some(fault) = fault {
            panic!("{}", self.story(&format!("{fault}, although: {promise}")));
        }
    }

    fn present(&self) -> impl Iterator<Item = (usize, &Machine)> {
        self.machines
            .iter()
            .enumerate()
            .filter(|it| it.1.power != Power::Gone)
    }

    fn safe_places(&self) -> impl Iterator<Item = &Machine> {
        let present = self.present().map(|it| it.1);
        present.filter(|it| matches!(it.role, Role::Server | Role::Cold))
    }

    fn holders(&self, version: &Version) -> Vec<usize> {
        let has = |it: &Machine| it.stores(&version.content) || it.shows(&version.content);
        self.present()
            .filter(|it| has(it.1))
            .map(|it| it.0)
            .collect()
    }

    fn story(&self, fault: &str) -> String {
        format!("{fault}\n{}", self.steps.join("\n"))
    }
}
