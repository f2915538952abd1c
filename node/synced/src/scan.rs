//! Looks at the files of a folder, without reading them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};

use meshwork_base::locked::Locked;
use meshwork_base::platform::{Beneath, DiskEntry, EntryType, HAS_LINKS, disk_time, is_absent};
use meshwork_folder::{Content, DiskFile, EntryKind, FileForm, FolderPath, PLACEHOLDER};
use meshwork_node::internals::files::is_of_desktop;
use tokio_util::sync::CancellationToken;

use super::control::is_control;
use super::patterns::{ScannedPatterns, is_kept, is_out_of_reach};
use super::placeholder::{PLACEHOLDER_BYTES_MAX, content_of};
use super::state::{FolderState, ScannedFiles, ScannedPart};
use crate::probe::ProbedDisk;

/// The files of a folder on its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct FolderFiles<'a> {
    pub(super) folder: &'a Beneath,
    pub(super) disk: &'a ProbedDisk,
    pub(super) state: &'a Locked<FolderState>,
}

/// A scan of a folder.
#[derive(Debug)]
pub(super) struct FolderScan<'a> {
    pub(super) files: FolderFiles<'a>,
    pub(super) patterns: ScannedPatterns<'a>,
    /// The longest path that has room in the name of a key.
    pub(super) path_bytes_max: usize,
    /// A file on the same disk, which shows its time.
    pub(super) clock: &'a File,
    /// The time of the disk before the scan, less one tick of its clock.
    pub(super) fresh_from_ns: i64,
    pub(super) stop: &'a CancellationToken,
}

const LINK: &str = "links are not synced on this system, and not followed";
const SPECIAL: &str = "only files are synced, no sockets, pipes or devices";
const OTHER_DISK: &str = "another disk or volume is mounted here";
const UNREADABLE: &str = "the user of the node may not look here";
const NESTED: &str = "this is another synced folder, or a copy of one with its folder .meshwork";
const TOO_LONG: &str = "the path is too long for the mesh";

impl FolderFiles<'_> {
    /// Describes a file. A placeholder is recognized by its text.
    pub(super) fn describe(&self, path: FolderPath, entry: &DiskEntry) -> DiskFile {
        let facts = self.disk.facts(entry);
        let slot = self.disk.rules.slot(&path);
        let known = self.state.lock().known_form(&slot, &facts);
        let (form, content) = known.unwrap_or_else(|| {
            let content = match path.as_bytes().ends_with(PLACEHOLDER.as_bytes()) {
                true => self.read_placeholder(&path, entry.bytes),
                false => None,
            };
            let form = content.map_or(FileForm::Whole, |_| FileForm::Placeholder);
            (form, content)
        });
        DiskFile {
            path,
            facts,
            form,
            content,
            is_settled: true,
        }
    }

    /// Returns the marker of a directory with these entries. It gets one while it has at most
    /// files of desktops, and keeps it.
    pub(super) fn marker(&self, directory: &FolderPath, names: &[Vec<u8>]) -> Option<DiskFile> {
        let marker = DiskFile::marker(directory);
        (names.iter().all(|name| is_of_desktop(name))
            || self
                .state
                .lock()
                .has_record(&self.disk.rules.slot(&marker.path)))
        .then_some(marker)
    }

    /// Returns the content for which a file stands, or `None` if the file is no placeholder.
    pub(super) fn read_placeholder(&self, path: &FolderPath, bytes: u64) -> Option<Content> {
        if bytes > PLACEHOLDER_BYTES_MAX {
            return None;
        }
        let mut text = Vec::new();
        let file = self.folder.open_file(path).ok()?;
        let mut file = file.take(PLACEHOLDER_BYTES_MAX);
        file.read_to_end(&mut text).ok()?;
        content_of(&text)
    }
}

impl FolderScan<'_> {
    /// Looks at a part of the folder. Programs have written to the `closed` files.
    pub(super) fn run(
        &mut self,
        mut part: ScannedPart,
        closed: BTreeSet<FolderPath>,
    ) -> io::Result<ScannedFiles> {
        // A hint can name a new folder that is ignored.
        for folders in [&mut part.flat, &mut part.deep] {
            for folder in folders.clone().into_iter().flatten() {
                if !self.patterns.admits(&folder)? {
                    folders.remove(&Some(folder));
                }
            }
        }
        let mut found = ScannedFiles {
            doubted: closed,
            ..ScannedFiles::default()
        };
        let mut deep: Vec<Option<FolderPath>> = part.deep.iter().cloned().collect();
        for folder in &part.flat {
            let below = self.look_into(folder.as_ref(), &mut found)?;
            // An entry that was left out before may be a readable folder now.
            let state = self.files.state.lock();
            let is_unknown = |folder: &FolderPath| {
                let slot = self.files.disk.rules.slot(folder);
                state.disk.unknown.contains(&slot)
            };
            deep.extend(below.into_iter().filter(is_unknown).map(Some));
        }
        found.part = ScannedPart {
            flat: part.flat,
            deep: deep.iter().cloned().collect(),
        };
        while let Some(folder) = deep.pop() {
            let below = self.look_into(folder.as_ref(), &mut found)?;
            deep.extend(below.into_iter().map(Some));
        }
        self.patterns.end(&found.part);
        // A file that has changed during the scan, or just before, may change again without
        // getting another time.
        let fresh =
            self.fresh_from_ns..=disk_time(self.clock)?.saturating_add(self.files.disk.tick_ns);
        for file in &mut found.files {
            file.is_settled = !fresh.contains(&file.facts.modified_ns);
        }
        Ok(found)
    }

    /// Looks at the entries of one folder, and returns the folders in it.
    fn look_into(
        &mut self,
        folder: Option<&FolderPath>,
        found: &mut ScannedFiles,
    ) -> io::Result<Vec<FolderPath>> {
        if self.stop.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let opened = self.files.folder.folder(folder);
        let read = opened.and_then(|opened| Ok((opened.names()?, opened)));
        let (names, opened) = match (read, folder) {
            (Ok(read), _) => read,
            // It was removed or replaced meanwhile.
            (Err(error), Some(_)) if is_absent(&error) => return Ok(Vec::new()),
            (Err(error), Some(folder)) => {
                let reason = match error.kind() == io::ErrorKind::CrossesDevices {
                    true => OTHER_DISK,
                    false => UNREADABLE,
                };
                found.left_out.push((folder.clone(), reason));
                return Ok(Vec::new());
            }
            (Err(error), None) => return Err(error),
        };
        let paths = names.iter().filter_map(|name| {
            let begin = folder.map(|folder| [folder.as_bytes(), b"/"].concat());
            FolderPath::new(&[begin.unwrap_or_default().as_slice(), name].concat()).ok()
        });
        let (control, paths): (Vec<FolderPath>, Vec<FolderPath>) = paths.partition(is_control);
        if let Some(folder) = folder
            && !control.is_empty()
        {
            found.left_out.push((folder.clone(), NESTED));
            return Ok(Vec::new());
        }
        // The names come first, so that a file is never judged by patterns that are older than it.
        match (self.patterns.read(folder), folder) {
            (Err(error), Some(folder)) if is_out_of_reach(&error) => {
                found.left_out.push((folder.clone(), UNREADABLE));
                return Ok(Vec::new());
            }
            (read, _) => read?,
        }
        found
            .files
            .extend(folder.and_then(|folder| self.files.marker(folder, &names)));
        let mut below = Vec::new();
        for path in paths {
            match opened.entry(path.file_name()) {
                Ok(Some(entry)) => self.look_at(path, &entry, found, &mut below),
                Ok(None) => {}
                Err(_) => found.left_out.push((path, UNREADABLE)),
            }
        }
        Ok(below)
    }

    fn look_at(
        &self,
        path: FolderPath,
        entry: &DiskEntry,
        found: &mut ScannedFiles,
        below: &mut Vec<FolderPath>,
    ) {
        let kind = match entry.kind == EntryType::Directory {
            true => EntryKind::Folder,
            false => EntryKind::File,
        };
        if is_kept(&path) || self.patterns.rules.ignores_entry(&path, kind) {
            return found.ignored.push(path);
        }
        let disk = self.files.disk;
        let is_doubted = self
            .files
            .state
            .lock()
            .change_times
            .is_unchecked(&path, entry);
        if is_doubted {
            found.doubted.insert(path.clone());
            if disk.rules.has_modes && entry.audience < disk.usual_audience {
                found.made_private.push(path.clone());
            }
        }
        let reason = match entry.kind {
            EntryType::Directory => return below.push(path),
            EntryType::File | EntryType::Symlink if path.as_bytes().len() > self.path_bytes_max => {
                TOO_LONG
            }
            EntryType::Symlink if !HAS_LINKS => LINK,
            EntryType::File | EntryType::Symlink => return self.add_file(path, entry, found),
            EntryType::Special => SPECIAL,
        };
        found.left_out.push((path, reason));
    }

    /// Adds a file to the result. An unchanged one takes only the memory of a pointer.
    fn add_file(&self, path: FolderPath, entry: &DiskEntry, found: &mut ScannedFiles) {
        let disk = self.files.disk;
        let (slot, facts) = (disk.rules.slot(&path), disk.facts(entry));
        let is_trusted = facts.modified_ns < self.fresh_from_ns && !found.doubted.contains(&path);
        let unchanged = self.files.state.lock().unchanged_slot(&slot, &path, &facts);
        match unchanged.filter(|_| is_trusted) {
            Some(slot) => found.unchanged.push(slot),
            None => found.files.push(self.files.describe(path, entry)),
        }
    }
}
