//! Reads the ignore patterns of a folder and of its directories.
//!
//! A scan reads the patterns of each directory before it judges the entries. A step reads them again
//! before it sends a file, because they may have changed since the scan.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::iter::successors;
use std::sync::Arc;

use meshwork_base::platform::{EntryType, flush_file, is_absent};
use meshwork_base::text::{DecodeText, decode_text};
use meshwork_folder::{
    EntryKind, FolderPath, IGNORE_BYTES_MAX, IGNORE_FILE, IgnoreRules, Step, Subfolders,
};

use super::control::is_control;
use super::open::OpenFolder;
use super::problem::SyncFailure;
use super::scan::FolderFiles;
use super::state::ScannedPart;
use super::trash::below;

/// The file that keeps the patterns which the sync has taken out of a directory. It is never synced.
const KEPT_FILE: &str = ".meshignore.kept";

/// The rules of a folder, as a scan brings them up to date.
#[derive(Debug)]
pub(super) struct ScannedPatterns<'a> {
    files: FolderFiles<'a>,
    pub(super) rules: Arc<IgnoreRules>,
    /// The directories whose patterns this scan has read.
    read: BTreeSet<Option<FolderPath>>,
}

impl<'a> ScannedPatterns<'a> {
    pub(super) const fn new(files: FolderFiles<'a>, rules: Arc<IgnoreRules>) -> Self {
        Self {
            files,
            rules,
            read: BTreeSet::new(),
        }
    }

    /// Reads the patterns of a directory, once in a scan.
    pub(super) fn read(&mut self, directory: Option<&FolderPath>) -> io::Result<()> {
        if self.read.contains(&directory.cloned()) {
            return Ok(());
        }

        let text = self.files.read_patterns(directory)?;
        if self.rules.text(directory) != text {
            Arc::make_mut(&mut self.rules).set(directory, &text);
        }
        if let Some(problem) = self.rules.problem(directory) {
            return Err(bad_patterns(&file_in(directory, IGNORE_FILE), problem));
        }

        self.read.insert(directory.cloned());
        Ok(())
    }

    /// Whether a scan may enter a directory, by the present patterns of those above it.
    pub(super) fn admits(&mut self, directory: &FolderPath) -> io::Result<bool> {
        let way: Vec<_> = successors(Some(directory.clone()), FolderPath::parent).collect();
        for next in way.iter().rev() {
            let above = next.parent();
            match self.read(above.as_ref()) {
                Err(error) if above.is_some() && is_out_of_reach(&error) => return Ok(false),
                read => read?,
            }
            if self.rules.ignores_entry(next, EntryKind::Folder) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Drops the patterns of the directories that the scan of this part has not found again.
    pub(super) fn end(&mut self, part: &ScannedPart) {
        let gone = self.rules.directories().filter(|directory| {
            let is_scanned = part.covers(&file_in(Some(directory), IGNORE_FILE));
            is_scanned && !self.read.contains(&Some((*directory).clone()))
        });
        for directory in gone.cloned().collect::<Vec<_>>() {
            Arc::make_mut(&mut self.rules).set(Some(&directory), "");
        }
    }
}

impl FolderFiles<'_> {
    /// Returns the text of the patterns of a directory. Kept patterns and those of concurrent versions
    /// come first.
    fn read_patterns(&self, directory: Option<&FolderPath>) -> io::Result<String> {
        let opened = match self.folder.folder(directory) {
            Err(error) if is_absent(&error) => return Ok(String::new()),
            opened => opened?,
        };

        let main = file_in(directory, IGNORE_FILE);
        let mut paths = vec![file_in(directory, KEPT_FILE)];
        paths.extend(self.further_versions(&main));
        paths.push(main);

        let mut text = String::new();
        for path in paths {
            match opened.entry(path.file_name())?.map(|found| found.kind) {
                None | Some(EntryType::Directory) => {}
                Some(EntryType::Symlink | EntryType::Special) => {
                    let reason = "links are not followed: replace it by a file";
                    return Err(bad_patterns(&path, reason));
                }
                Some(EntryType::File) => text += &self.read_text(&path)?,
            }
        }
        Ok(text)
    }

    /// Returns the places of the concurrent versions of a file with patterns.
    fn further_versions(&self, main: &FolderPath) -> Vec<FolderPath> {
        let (first, state) = (self.disk.rules.slot(main), self.state.lock());
        let alike = state.records.agreed.range(first.clone()..);
        alike
            .take_while(|(slot, _)| slot.as_bytes().starts_with(first.as_bytes()))
            .filter(|(_, it)| has_patterns(&it.name) && !has_patterns(&it.path))
            .map(|(_, it)| it.path.clone())
            .collect()
    }

    fn read_text(&self, path: &FolderPath) -> io::Result<String> {
        let file = match self.folder.open_file(path) {
            // Its directory has just been moved.
            Err(error) if is_absent(&error) && self.folder.entry(path)?.is_none() => {
                return Ok(String::new());
            }
            opened => opened?,
        };
        let mut bytes = Vec::new();
        file.take(IGNORE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > IGNORE_BYTES_MAX {
            return Err(bad_patterns(path, "it is longer than 1 MiB"));
        }

        let text = match decode_text(bytes.clone()) {
            // Comments may have any encoding, and the parser reports such patterns.
            Err(DecodeText::Encoding { .. }) => {
                String::from_utf8_lossy(&bytes).replace('\u{feff}', "")
            }
            decoded => decoded.map_err(|error| bad_patterns(path, error))?,
        };
        Ok(text + "\n")
    }
}

impl OpenFolder {
    /// Refuses to send each file whose patterns have changed, until a scan has applied them.
    pub(super) fn check_patterns<'a>(
        &self,
        paths: impl Iterator<Item = &'a FolderPath>,
    ) -> Vec<Result<(), SyncFailure>> {
        let rules = self.ignore_rules();
        let check = |directory: &Option<FolderPath>| {
            let text = self.files().read_patterns(directory.as_ref())?;
            (text == rules.text(directory.as_ref())).ok_or(SyncFailure::Changed)
        };

        let mut checked = BTreeMap::new();
        let results = paths.map(|path| {
            directories_above(path)
                .try_for_each(|it| checked.entry(it).or_insert_with_key(check).clone())
        });
        results.collect()
    }

    /// Keeps the patterns that a step takes out of their directory, if they hide files here.
    ///
    /// When another machine deletes or renames a directory, its ignored files stay behind on this
    /// disk. Without their patterns, the next scan would send them.
    pub(super) fn keep_leaving_patterns(&self, step: &Step) -> io::Result<()> {
        let leaving = if let Step::Remove(file, _) = step {
            &file.path
        } else if let Step::Move(moved) = step
            && moved.name != moved.from.name
        {
            &moved.from.path
        } else {
            return Ok(());
        };
        if !has_patterns(leaving) {
            return Ok(());
        }

        let directory = leaving.parent();
        let text = self.files().read_patterns(directory.as_ref())?;
        if !self.hides_files(directory.as_ref(), &text)? {
            return Ok(());
        }

        let place = self.new_place();
        let mut file = self.create_hidden(&place)?;
        file.write_all(text.as_bytes())?;
        flush_file(&file)?;
        drop(file);
        let kept = file_in(directory.as_ref(), KEPT_FILE);
        self.folder.replace_file(&place, &kept)?;

        let folder = self.folder.path().display();
        tracing::info!(
            %folder, file = %kept,
            "ignore patterns have left a directory, and still apply here: delete this file to sync the files that they name"
        );
        Ok(())
    }

    /// Whether any entry below a directory is ignored only because of these patterns.
    fn hides_files(&self, directory: Option<&FolderPath>, text: &str) -> io::Result<bool> {
        let [with, without] = [text, ""].map(|text| {
            // The patterns also have to outlast a subfolder that is left out.
            let rules = IgnoreRules::clone(&self.ignore_rules());
            let mut rules = rules.with_subfolders(Subfolders::default());
            rules.set(directory, text);
            rules
        });

        let mut left = vec![directory.cloned()];
        while let Some(next) = left.pop() {
            let opened = match self.folder.folder(next.as_ref()) {
                Err(error) if is_absent(&error) => continue,
                // The directory may be readable later, and nothing is known of its files.
                Err(error) if is_out_of_reach(&error) => return Ok(true),
                opened => opened?,
            };
            for name in opened.names()? {
                let kind = match opened.entry(&name)?.map(|found| found.kind) {
                    None => continue,
                    Some(EntryType::Directory) => EntryKind::Folder,
                    Some(_) => EntryKind::File,
                };
                let path = file_in(next.as_ref(), name);
                if is_control(&path) {
                    continue;
                }
                match [&with, &without].map(|rules| rules.ignores_entry(&path, kind)) {
                    [true, false] => return Ok(true),
                    [false, false] if kind == EntryKind::Folder => left.push(Some(path)),
                    _ => {}
                }
            }
        }
        Ok(false)
    }
}

/// Holds back the files below a directory whose patterns change in this plan, so that the patterns
/// of other machines apply before any file is sent.
pub(super) fn wait_for_patterns(steps: &mut Vec<Step>) {
    let changing = steps.iter().filter(|step| is_for_patterns(step));
    let changing: BTreeSet<_> = changing
        .flat_map(Step::places)
        .map(FolderPath::parent)
        .collect();
    if changing.is_empty() {
        return;
    }

    steps.retain(|step| {
        let mut above = step.places().into_iter().flat_map(directories_above);
        let sends = matches!(step, Step::Read(_) | Step::Send(_)) && !is_for_patterns(step);
        !(sends && above.any(|it| changing.contains(&it)))
    });
}

/// Whether a step concerns a file with ignore patterns.
pub(super) fn is_for_patterns(step: &Step) -> bool {
    matches!(step, Step::Show(new) if has_patterns(&new.name))
        || step.places().into_iter().any(has_patterns)
}

/// Whether a file has the patterns that only this machine keeps.
pub(super) fn is_kept(path: &FolderPath) -> bool {
    path.file_name() == KEPT_FILE.as_bytes()
}

/// Whether an error says that the scan has to leave a directory out.
pub(super) fn is_out_of_reach(error: &io::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, PermissionDenied};
    matches!(error.kind(), CrossesDevices | PermissionDenied)
}

pub(super) fn has_patterns(path: &FolderPath) -> bool {
    path.file_name() == IGNORE_FILE.as_bytes()
}

/// Returns the directories above a path. The last one is `None`, the synced folder itself.
fn directories_above(path: &FolderPath) -> impl Iterator<Item = Option<FolderPath>> + use<> {
    successors(Some(path.parent()), |it| Some(it.as_ref()?.parent()))
}

pub(super) fn file_in(directory: Option<&FolderPath>, name: impl AsRef<[u8]>) -> FolderPath {
    match directory {
        Some(directory) => below(directory, name.as_ref()),
        None => FolderPath::new(name.as_ref()).expect("the name of an entry is a path"),
    }
}

fn bad_patterns(file: &FolderPath, reason: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "nothing is synced until {file} is corrected: {reason}"
    ))
}
