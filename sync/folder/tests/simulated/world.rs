//! Some machines, each with a disk, a folder on it, and a replica of the mesh.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_folder::{
    ChangedPaths, Content, DiskFile, DiskRules, DiskTree, FileForm, FileVersion, FolderPath,
    FolderRecords, FolderRules, FolderView, MeshTree, VersionId,
};

use crate::backups::{Backup, SimPast};
use crate::disk::{SimDisk, SimFile, number_of};
use crate::random::Random;
use crate::users::{NAMES, NAMES_IN_FORMS};

/// A mistake of the host. Each breaks a rule of the steps, and the checks have to notice it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planted {
    /// A file is put into its place before a record says so.
    PlacedUnannounced,
    /// After a failed flush, the records say that a file has not moved although it has.
    MoveDisowned,
    /// A file is sent before a record says so.
    SentUnannounced,
    /// A new version also replaces versions that the folder has never shown.
    UnseenReplaced,
    /// Equal facts stand for equal contents even within one tick of the clock.
    ClockBelieved,
    /// A disk that is not mounted counts as an empty folder.
    UnmountedIsEmpty,
    /// A new version replaces all versions that the folder shows.
    SaveSettles,
    /// The files of a backup count as changes by a user.
    OldIsNew,
    /// The change of a user is recorded and sent without a flush.
    SentUnflushed,
}

/// The versions of a file on one replica, as a register of the mesh keeps them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Register {
    pub(crate) live: BTreeMap<VersionId, FileVersion>,
    /// The time of each live version, which decides which one is the latest.
    pub(crate) times: BTreeMap<VersionId, u64>,
    pub(crate) seen: BTreeSet<VersionId>,
}

impl Register {
    fn merge(&mut self, other: &Self) {
        let mut live = BTreeMap::new();
        for (one, another) in [(&*self, other), (other, &*self)] {
            for (id, version) in &one.live {
                if another.live.contains_key(id) || !another.seen.contains(id) {
                    live.insert(*id, *version);
                }
            }
        }
        self.live = live;
        self.times.extend(&other.times);
        self.seen.extend(&other.seen);
    }

    pub(crate) fn remove(&mut self, ids: &[VersionId]) {
        self.live.retain(|id, _| !ids.contains(id));
        self.seen.extend(ids);
    }
}

/// A machine. Its node may be down.
pub(crate) struct Machine {
    pub(crate) disk: SimDisk,
    pub(crate) rules: FolderRules,
    pub(crate) keys: BTreeMap<FolderPath, Register>,
    /// The contents that the node has for other members.
    pub(crate) store: BTreeSet<Content>,
    pub(crate) writes: u64,
    /// The durable records of the folder.
    pub(crate) records: FolderRecords,
    /// The files on the disk, as the node has last seen them.
    pub(crate) tree: DiskTree,
    /// The folders with reported changes, or `None` after a report that some were lost.
    pub(crate) hints: Option<BTreeSet<Option<FolderPath>>>,
    /// The rounds for which the node is down.
    pub(crate) down: usize,
    pub(crate) tally: Tally,
    pub(crate) past: SimPast,
    pub(crate) backup: Option<Backup>,
    /// The file that an editor has open, with the content that it has saved last.
    pub(crate) editor: Option<(FolderPath, Content)>,
    pub(crate) changed: ChangedPaths,
    /// The trees at the last plan.
    pub(crate) planned: (MeshTree, DiskTree, FolderRecords),
}

/// The actions of users and of the folder, by content. The folder must not do more than its users.
#[derive(Default)]
pub(crate) struct Tally {
    /// A user has put the content somewhere into the folder.
    pub(crate) created: BTreeMap<Content, usize>,
    /// A user has removed the content from some place in the folder.
    pub(crate) removed: BTreeMap<Content, usize>,
    pub(crate) sent: BTreeMap<Content, usize>,
    pub(crate) deleted: BTreeMap<Content, usize>,
    /// The contents that the folder has ever shown.
    pub(crate) shown: BTreeSet<Content>,
}

pub(crate) fn count(tally: &mut BTreeMap<Content, usize>, content: Content) {
    *tally.entry(content).or_default() += 1;
}

/// The first seed with disks of Windows, and with names that they refuse.
pub(crate) const WITH_WINDOWS: u64 = 1 << 32;

/// The first seed with power cuts, with disks that ignore Unicode forms, and with names in both forms.
pub(crate) const WITH_POWER_CUTS: u64 = 2 * WITH_WINDOWS;

pub(crate) struct World {
    pub(crate) has_power_cuts: bool,
    pub(crate) names: &'static [&'static str],
    pub(crate) random: Random,
    pub(crate) now: i64,
    pub(crate) machines: Vec<Machine>,
    pub(crate) planted: Option<Planted>,
    /// Whether all faults and all users have stopped.
    pub(crate) is_quiet: bool,
    /// Two machines that cannot reach each other.
    pub(crate) cut: Option<(usize, usize)>,
    pub(crate) written: u64,
    pub(crate) inodes: u64,
    /// Contents that users have written, and those that a user has removed or overwritten.
    pub(crate) typed: BTreeSet<Content>,
    pub(crate) discarded: BTreeSet<Content>,
    /// Whether each event is printed.
    pub(crate) is_told: bool,
}

impl World {
    pub(crate) fn new(seed: u64, planted: Option<Planted>) -> Self {
        let mut random = Random(seed % WITH_WINDOWS);
        let count = random.pick(&[2, 2, 3]);
        let machines = (0..count)
            .map(|number| machine(&mut random, number, seed))
            .collect();
        Self {
            random,
            has_power_cuts: seed >= WITH_POWER_CUTS,
            names: match seed {
                ..WITH_WINDOWS => &NAMES[..9],
                WITH_WINDOWS..WITH_POWER_CUTS => &NAMES,
                WITH_POWER_CUTS.. => &NAMES_IN_FORMS,
            },
            now: 10,
            machines,
            planted,
            is_quiet: false,
            cut: None,
            written: 0,
            inodes: 0,
            typed: BTreeSet::new(),
            discarded: BTreeSet::new(),
            is_told: false,
        }
    }

    /// Prints an event, and the files of its machine afterwards.
    pub(crate) fn tell(&self, on: usize, event: impl FnOnce() -> String) {
        if !self.is_told {
            return;
        }
        let files = self.machines[on].disk.files.values().map(|file| {
            let is_whole = file.form == FileForm::Whole;
            let form = if is_whole { "" } else { " placeholder" };
            let mode = if file.executable { "*" } else { "" };
            format!("{}={}{mode}{form}", file.path, number_of(&file.content))
        });
        println!(
            "{:3} m{on} {}\n       {:?}",
            self.now,
            event(),
            files.collect::<Vec<_>>()
        );
    }

    pub(crate) fn reaches(&self, one: usize, other: usize) -> bool {
        self.cut != Some((one.min(other), one.max(other)))
    }

    /// Sends some of the keys of one replica to another.
    pub(crate) fn gossip(&mut self, from: usize, to: usize) {
        if !self.reaches(from, to) {
            return;
        }
        for (name, register) in self.machines[from].keys.clone() {
            if self.is_quiet || self.random.chance(700) {
                self.machines[to]
                    .keys
                    .entry(name)
                    .or_default()
                    .merge(&register);
            }
        }
    }

    pub(crate) fn new_inode(&mut self) -> u64 {
        self.inodes += 1;
        self.inodes
    }
}

fn machine(random: &mut Random, number: usize, seed: u64) -> Machine {
    let rules = DiskRules {
        ignores_case: random.chance(300),
        has_modes: random.chance(700),
        is_restricted: (WITH_WINDOWS..WITH_POWER_CUTS).contains(&seed) && random.chance(300),
        ignores_form: seed >= WITH_POWER_CUTS && random.chance(400),
    };
    let disk = SimDisk {
        rules,
        coarse: random.pick(&[1, 1, 2]),
        files: BTreeMap::new(),
        unflushed: BTreeMap::new(),
        renames: Vec::new(),
        trash: Vec::new(),
        is_mounted: true,
        is_full: false,
        kills: random.pick(&[0, 20, 100, 250]),
    };
    let is_on_demand = number > 0 && random.chance(250);
    Machine {
        rules: FolderRules {
            disk: disk.rules,
            on_demand_above: is_on_demand.then_some(0),
        },
        disk,
        keys: BTreeMap::new(),
        store: BTreeSet::new(),
        writes: 0,
        records: FolderRecords::default(),
        tree: DiskTree::default(),
        hints: None,
        down: 0,
        tally: Tally::default(),
        past: SimPast::default(),
        backup: None,
        editor: None,
        changed: ChangedPaths::default(),
        planned: Default::default(),
    }
}

impl Machine {
    /// Returns the files in the mesh, as this replica knows them.
    pub(crate) fn mesh(&self) -> MeshTree {
        let mut tree = MeshTree::new();
        for (name, register) in &self.keys {
            let mut versions: Vec<FileVersion> = register.live.values().copied().collect();
            versions.sort_by_key(|version| (register.times[&version.id], version.id));
            versions.reverse();
            if !versions.is_empty() {
                tree.insert(name.clone(), versions);
            }
        }
        tree
    }

    /// Updates the tree of the disk: all of it, or only the folders with reported changes. Returns
    /// `false` if the disk is not mounted.
    pub(crate) fn scan(&mut self, now: i64, planted: Option<Planted>) -> bool {
        if !self.disk.is_mounted && planted != Some(Planted::UnmountedIsEmpty) {
            return false;
        }
        let mut found = BTreeMap::new();
        for (slot, file) in self.disk.files.iter().filter(|_| self.disk.is_mounted) {
            self.tally.shown.insert(file.content);
            found.insert(slot.clone(), self.remembered(slot, file, now, planted));
        }
        match self.hints.replace(BTreeSet::new()) {
            None => self.tree.files = found,
            Some(hints) => {
                let is_hinted = |slot: &FolderPath| hints.contains(&slot.parent());
                self.tree.files.retain(|slot, _| !is_hinted(slot));
                self.tree
                    .files
                    .extend(found.into_iter().filter(|(slot, _)| is_hinted(slot)));
            }
        }
        true
    }

    /// Returns a file of the disk, with the content that an earlier scan has learnt.
    fn remembered(
        &self,
        slot: &FolderPath,
        file: &SimFile,
        now: i64,
        planted: Option<Planted>,
    ) -> DiskFile {
        let mut found = self.disk.found(file, now);
        found.is_settled |= planted == Some(Planted::ClockBelieved);
        let known = self.tree.files.get(slot);
        let known = known.filter(|known| {
            let is_same =
                (&known.path, known.facts, known.form) == (&found.path, found.facts, found.form);
            is_same && known.is_settled == found.is_settled
        });
        if file.form == FileForm::Whole {
            found.content = known.and_then(|known| known.content);
        }
        found
    }

    /// Returns the paths that need a plan, with those that have changed since the last one.
    pub(crate) fn take_changed(&mut self, mesh: &MeshTree) -> ChangedPaths {
        fn differing<'a, T: PartialEq>(
            one: &'a BTreeMap<FolderPath, T>,
            other: &'a BTreeMap<FolderPath, T>,
        ) -> impl Iterator<Item = &'a FolderPath> {
            one.keys()
                .chain(other.keys())
                .filter(|key| one.get(*key) != other.get(*key))
        }
        let now = (mesh.clone(), self.tree.clone(), self.records.clone());
        let (names, tree, records) = std::mem::replace(&mut self.planned, now);
        let mut changed = std::mem::take(&mut self.changed);
        let agreed = || differing(&records.agreed, &self.records.agreed);
        differing(&names, mesh)
            .chain(differing(&tree.files, &self.tree.files))
            .chain(differing(&records.placing, &self.records.placing))
            .chain(agreed())
            .chain(agreed().filter_map(|slot| Some(&records.agreed.get(slot)?.name)))
            .for_each(|path| changed.add(path));
        changed
    }

    pub(crate) fn view<'a>(
        &'a self,
        mesh: &'a MeshTree,
        writers: &'a BTreeMap<[u8; 8], String>,
    ) -> FolderView<'a> {
        FolderView {
            rules: &self.rules,
            mesh,
            is_mesh_complete: true,
            disk: &self.tree,
            records: &self.records,
            writers,
            deleted_lately: 0,
            is_deletion_confirmed: false,
        }
    }
}
