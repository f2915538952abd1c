//! One machine of the mesh, and the contents that its disk really has.

use std::fs;
use std::path::PathBuf;

use crate::site::Site;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Server,
    Cold,
    /// A member without a synced folder.
    Plain,
    /// The same without room for the files of others.
    Roomless,
    Laptop,
    /// A laptop with files on demand.
    SmallLaptop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    On,
    Off,
    /// The process is stopped, and its connections stay open.
    Asleep,
    /// The machine was removed or destroyed.
    Gone,
}

pub(super) struct Machine {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) power: Power,
    pub(super) site: Site,
}

impl Role {
    pub(super) const fn has_folder(self) -> bool {
        matches!(self, Self::Laptop | Self::SmallLaptop)
    }
}

impl Machine {
    /// Founds a mesh, or joins one with a ticket.
    pub(super) fn new(number: usize, role: Role, ticket: Option<String>) -> Self {
        let name = format!("m{number}");
        let mut args = match &ticket {
            Some(ticket) => vec!["join", ticket],
            None => vec!["init", "--mesh", "home"],
        };
        args.extend(["--name", &name]);
        args.extend((role == Role::Server).then_some("--server"));
        args.extend((role == Role::Cold).then_some("--cold"));

        let mut site = Site::empty();
        site.log = Some(site.root.path().join("log"));
        assert!(site.set_up(&args).status.success());
        if role == Role::Roomless {
            let settings = site.folder().join("settings.toml");
            let usual = fs::read_to_string(&settings).unwrap();
            fs::write(settings, format!("room = \"0\"\n{usual}")).unwrap();
        }
        site.up();

        let machine = Self {
            name,
            role,
            power: Power::On,
            site,
        };
        if role.has_folder() {
            let album = machine.site.path("Album");
            let mut sync = vec!["folder", "sync", &album, "photos/"];
            sync.extend((role == Role::SmallLaptop).then_some("--on-demand"));
            machine.site.ok(&sync);
        }
        machine
    }

    pub(super) fn in_album(&self, name: &str) -> PathBuf {
        self.site.root.path().join("Album").join(name)
    }

    pub(super) fn succeeds(&self, args: &[&str]) -> bool {
        self.site.run(args).status.success()
    }

    pub(super) fn turn_on(&mut self) {
        match self.power {
            Power::Off => self.site.up(),
            Power::Asleep => self.site.signal("-CONT"),
            Power::On | Power::Gone => return,
        }
        self.power = Power::On;
    }

    /// Ends the process without a chance to do anything.
    pub(super) fn kill(&mut self, then: Power) {
        if matches!(self.power, Power::On | Power::Asleep) {
            self.site.kill();
        }
        if self.power != Power::Gone {
            self.power = then;
        }
    }

    /// Whether the data folder has a whole content.
    pub(super) fn stores(&self, content: &[u8]) -> bool {
        let hash = blake3::hash(content).to_hex();
        let path = format!("content/{}/{hash}-{}", &hash[..2], content.len());
        let stored = fs::read(self.site.folder().join(path));
        stored.is_ok_and(|it| it.starts_with(content))
    }

    /// Whether the synced folder has a file with a content.
    pub(super) fn shows(&self, content: &[u8]) -> bool {
        let files = fs::read_dir(self.in_album(""))
            .into_iter()
            .flatten()
            .flatten();
        files
            .filter_map(|it| fs::read(it.path()).ok())
            .any(|it| it == content)
    }

    /// Returns the names of the files that this node knows.
    pub(super) fn listing(&self) -> String {
        let listed = self.site.run(&["ls", "photos/", "--level", "local"]);
        String::from_utf8(listed.stdout).unwrap()
    }
}
