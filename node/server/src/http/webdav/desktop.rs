//! Files that desktops create for themselves, such as `.DS_Store` and `._cat.jpg`.
//!
//! They stay out of the mesh. Finder refuses to copy a file if it cannot read back the attributes
//! that it has written beside it, so this node remembers such files for a while.

use std::collections::BTreeMap;

use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use meshwork_store::file_value::{FileBody, FileValue};

use super::place::DavPlace;

/// The files of desktops, in memory.
#[derive(Debug, Default)]
pub(super) struct DesktopFiles(Locked<RememberedFiles>);

#[derive(Debug, Default)]
struct RememberedFiles {
    files: BTreeMap<DavPlace, RememberedFile>,
    written: u64,
}

#[derive(Debug)]
struct RememberedFile {
    file: FileValue,
    /// The number of the write. The oldest file is dropped first.
    number: u64,
    user: Option<String>,
}

/// Maximum length of such a file.
pub(super) const DESKTOP_FILE_BYTES_MAX: usize = 4 << 20;
/// Maximum length of all of them.
const BYTES_MAX: u64 = 32 << 20;
const FILES_MAX: usize = 4_096;

impl DesktopFiles {
    pub(super) fn read(&self, place: &DavPlace) -> Option<FileValue> {
        let known = self.0.lock();
        Some(known.files.get(place)?.file.clone())
    }

    /// Writes a file. The oldest ones are dropped if there are too many.
    pub(super) fn write(&self, place: &DavPlace, file: FileValue, user: Option<&str>) {
        let mut known = self.0.lock();
        known.written += 1;
        let number = known.written;
        let new = RememberedFile {
            file,
            number,
            user: user.map(str::to_owned),
        };
        known.files.insert(place.clone(), new);
        if user.is_some() {
            known.shrink(4, |it| it.user.as_deref() == user);
        }
        known.shrink(1, |_| true);
    }

    /// Removes all files at or below a place. Returns whether there were some.
    pub(super) fn remove(&self, place: &DavPlace) -> bool {
        let mut known = self.0.lock();
        let before = known.files.len();
        known.files.retain(|at, _| !place.contains(at));
        known.files.len() < before
    }

    /// Renames all files at or below a place.
    pub(super) fn rename(&self, from: &DavPlace, to: &DavPlace) {
        let mut known = self.0.lock();
        let places = known.files.keys().filter(|at| from.contains(at));
        let places: Vec<DavPlace> = places.cloned().collect();
        for place in places {
            if let Some(file) = known.files.remove(&place) {
                known.files.insert(place.moved(from, to), file);
            }
        }
    }

    /// Returns the files in a folder, without those in folders below it.
    pub(super) fn of_folder(&self, folder: &DavPlace) -> Vec<(DavPlace, FileValue)> {
        let known = self.0.lock();
        let files = known.files.iter();
        let files = files.filter(|(place, _)| place.parent() == *folder);
        let files = files.map(|(place, known)| (place.clone(), known.file.clone()));
        files.collect()
    }
}

impl RememberedFiles {
    /// Drops the oldest of some files, until these fit the limits divided by `part`.
    fn shrink(&mut self, part: usize, is_among: impl Fn(&RememberedFile) -> bool) {
        loop {
            let files = self.files.iter().filter(|it| is_among(it.1));
            let bytes: u64 = files.clone().map(|it| it.1.file.bytes).sum();
            let is_over =
                files.clone().count() > FILES_MAX / part || bytes > BYTES_MAX / part as u64;
            let oldest = files.min_by_key(|it| it.1.number).filter(|_| is_over);
            let Some(oldest) = oldest.map(|it| it.0.clone()) else {
                return;
            };
            self.files.remove(&oldest);
        }
    }
}

/// Returns a file that is not meant for the mesh.
pub(super) fn desktop_file(content: Vec<u8>) -> FileValue {
    FileValue {
        root: *blake3::hash(&content).as_bytes(),
        bytes: content.len() as u64,
        modified_ms: i64::try_from(wall_clock::now_ms()).unwrap_or_default(),
        executable: false,
        content_type: String::new(),
        body: FileBody::Inline(content),
        properties: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_files_give_way_to_new_ones() {
        let files = DesktopFiles::default();
        let place = |number: usize| DavPlace::of_path(&format!("/files/a/{number}/._b")).unwrap();
        for number in 0..10 {
            files.write(
                &place(number),
                desktop_file(vec![0; DESKTOP_FILE_BYTES_MAX]),
                None,
            );
        }
        assert_eq!(files.read(&place(1)), None);
        assert_eq!(files.of_folder(&place(2).parent()).len(), 1);
        assert!(files.of_folder(&place(2).parent().parent()).is_empty());
        assert!(files.remove(&place(2).parent()) && !files.remove(&place(2)));
        assert_eq!(files.read(&place(2)), None);
        files.rename(&place(9).parent(), &place(2).parent());
        assert!(files.read(&place(9)).is_none() && files.read(&place(2)).is_some());
        for number in 10..30 {
            files.write(&place(number), desktop_file(vec![0; 1 << 20]), Some("ann"));
        }
        assert!(files.read(&place(21)).is_none() && files.read(&place(4)).is_some());
    }
}
