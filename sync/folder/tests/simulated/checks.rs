//! The promises that each run has to keep.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_folder::{
    Content, FileForm, FolderPath, MeshTree, placeholder_of, without_placeholder,
};

use crate::disk::SimFile;
use crate::world::{Machine, World};

impl World {
    /// Ends all faults, except that nodes are still killed.
    pub(crate) fn calm_down(&mut self) {
        self.is_quiet = true;
        self.cut = None;
        for machine in &mut self.machines {
            machine.disk.is_mounted = true;
            machine.disk.is_full = false;
            machine.disk.kills = if machine.disk.kills > 0 { 80 } else { 0 };
        }
    }

    /// Every content that a live file names is on some machine.
    pub(crate) fn check_kept(&self) {
        let stores = self.machines.iter().flat_map(|machine| &machine.store);
        let kept: BTreeSet<&Content> = stores.collect();
        for (name, register) in self.machines.iter().flat_map(|machine| &machine.keys) {
            let mut live = register.live.values();
            assert!(
                live.all(|version| kept.contains(&version.content)),
                "no machine has a content of {name}"
            );
        }
    }

    pub(crate) fn check(&self) {
        let mesh = self.machines[0].mesh();
        for (number, machine) in self.machines.iter().enumerate() {
            assert_eq!(machine.mesh(), mesh, "replica {number}");
            machine.check(number, &mesh);
        }
        let versions = mesh.values().flatten();
        let mut found: BTreeSet<Content> = versions.map(|version| version.content).collect();
        let trashes = self.machines.iter().flat_map(|machine| &machine.disk.trash);
        found.extend(trashes.map(|file| file.content));
        let mut typed = self.typed.difference(&self.discarded);
        assert!(
            typed.all(|content| found.contains(content)),
            "something that a user has typed is lost"
        );
    }
}

impl Machine {
    /// The folder shows each version in the mesh once, and the latest under the name of the file.
    fn check(&self, number: usize, mesh: &MeshTree) {
        let mut wanted: Vec<Content> = Vec::new();
        for versions in mesh.values() {
            let contents: BTreeSet<Content> = versions.iter().map(|it| it.content).collect();
            wanted.extend(contents);
        }
        let mut shown: Vec<Content> = self.disk.files.values().map(|file| file.content).collect();
        wanted.sort_unstable();
        shown.sort_unstable();
        assert_eq!(shown, wanted, "folder {number}");
        let files = self.disk.files.values();
        let places: BTreeMap<FolderPath, &SimFile> = files
            .map(|file| (self.disk.rules.slot(&shown_name(file)), file))
            .collect();
        for (name, versions) in mesh {
            let latest = versions[0];
            if self.has_rival(name, mesh) {
                continue;
            }
            let file = places
                .get(&self.disk.rules.slot(name))
                .unwrap_or_else(|| panic!("{name} is not shown"));
            assert_eq!(file.content, latest.content, "{name} in folder {number}");
            let has_mode = self.disk.rules.has_modes && file.form == FileForm::Whole;
            assert!(
                !has_mode || file.executable == latest.executable,
                "mode of {name}"
            );
        }
    }

    /// Whether another name needs the same place on this disk.
    fn has_rival(&self, name: &FolderPath, mesh: &MeshTree) -> bool {
        let places = |name: &FolderPath| {
            [name.clone(), placeholder_of(name)].map(|path| self.disk.rules.slot(&path))
        };
        let own = places(name);
        mesh.keys().filter(|other| *other != name).any(|other| {
            let others = places(other);
            own.iter().any(|slot| others.contains(slot)) || others[0].is_below(&own[0])
        })
    }
}

/// Returns the name of the file that the folder shows in this place.
fn shown_name(file: &SimFile) -> FolderPath {
    let name = match file.form {
        FileForm::Whole => None,
        FileForm::Placeholder => without_placeholder(&file.path),
    };
    name.unwrap_or_else(|| file.path.clone())
}
