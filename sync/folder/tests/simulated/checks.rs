//! The promises that each run has to keep.

use std::collections::BTreeSet;

use meshwork_folder::{Content, FileForm, FolderPath, FolderView, MeshTree, Step, placeholder_of};

use crate::disk::number_of;
use crate::world::{Machine, World};

/// No two steps of a plan change the same file, because a node runs them at the same time.
pub(crate) fn check_independent(steps: &[Step]) {
    let mut used = BTreeSet::new();
    let changes = |it: &&Step| {
        matches!(
            it,
            Step::Move(_) | Step::Show(_) | Step::Remove(..) | Step::SetMode(_)
        )
    };
    for step in steps.iter().filter(changes) {
        for place in BTreeSet::from_iter(step.places()) {
            assert!(used.insert(place), "two steps change {place}: {steps:?}");
        }
    }
}

/// A file keeps its date until its version is replaced. A concurrent copy with another date would
/// otherwise overwrite the date of an original.
pub(crate) fn check_dates_kept(steps: &[Step], view: &FolderView<'_>) {
    for step in steps {
        let Step::SetMode(new) = step else { continue };
        let mut records = view.records.agreed.values();
        let known = records.find(|it| it.path == new.path).unwrap();

        let mut versions = view.mesh[&new.name].iter();
        let is_replaced = !versions.any(|it| known.versions.contains(&it.id));
        let keeps_date = known.facts.modified_ns == new.facts.modified_ns;

        assert!(keeps_date || is_replaced, "{} loses its date", new.path);
    }
}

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
        let files = self.machines[0].disk.files.values();
        let found: BTreeSet<Content> = files.map(|file| file.content).collect();
        let mut typed = self.typed.difference(&self.discarded);
        let lost = typed.find(|content| !found.contains(content));
        assert_eq!(lost.map(number_of), None, "a saved content is in no folder");
    }
}

impl Machine {
    /// The folder shows each version in the mesh once, and one of them under the name of the file.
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
        for (name, versions) in mesh.iter().filter(|(name, _)| !self.has_rival(name, mesh)) {
            let name = &self.disk.rules.fit(name);
            let mut named = [placeholder_of(name), name.clone()]
                .into_iter()
                .filter_map(|path| self.disk.get(&path));
            let found = named.find_map(|file| {
                Some((file, versions.iter().find(|it| it.content == file.content)?))
            });
            let (file, latest) = found.unwrap_or_else(|| panic!("{name} in folder {number}"));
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
            let name = &self.disk.rules.fit(name);
            [name.clone(), placeholder_of(name)].map(|path| self.disk.rules.slot(&path))
        };
        let own = places(name);
        mesh.keys().filter(|other| *other != name).any(|other| {
            let others = places(other);
            own.iter().any(|slot| others.contains(slot)) || others[0].is_below(&own[0])
        })
    }
}
