//! The trash of a folder: files that the sync has replaced or deleted.
//!
//! Each day has a folder of its own. Several files that had the same path on one day are in
//! `2026-12-23`, `2026-12-23~1` and so on.

use std::cmp::Reverse;
use std::io;
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};
use std::time::{Duration, Instant};

use meshwork_base::platform::{Beneath, EntryType, is_absent};
use meshwork_base::wall_clock::{Date, now_s};
use meshwork_folder::FolderPath;

use super::chosen;
use super::control::{self, SyncMarker};
use super::privacy::close_like;
use meshwork_base::platform::real_path;
use meshwork_base::platform::{local_path, mesh_path};

/// The time for which files stay in the trash.
pub(super) const KEPT_FOR: Duration = Duration::from_hours(24 * 30);
/// The number of files with the same path in the trash of one day.
const ALIKE_MAX: usize = 100_000;
/// The number of superseded versions of a file that stay.
const VERSIONS_MAX: usize = 20;
/// The free space for which superseded versions go, and the one for which deleted files go.
const RESERVE_BYTES: u64 = 1 << 30;
const RECORDS_BYTES: u64 = 256 << 10;
/// The least time between two trims that only restore the reserve. Each one reads the whole trash.
const TRIM_PAUSE: Duration = Duration::from_secs(4);
/// A clock that shows an earlier day is wrong, so nothing can be said about the age of a file.
const FIRST_DAY: &str = "2026-01-01";
/// The length of `2026-12-23`.
const DAY_CHARS: usize = 10;

/// The trash of a folder, which programs can use without a node.
#[derive(Debug)]
pub struct FolderTrash(Beneath);

/// A file in the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashedFile {
    /// The path that the file had in the folder.
    pub path: PathBuf,
    /// The day on which the file was replaced or deleted, such as `2026-12-23`.
    pub day: String,
    /// The length in bytes.
    pub bytes: u64,
    /// The number among the files that had the same path on this day.
    number: usize,
    existed_ms: u64,
    place: FolderPath,
}

impl TrashedFile {
    /// Returns a key that grows with the time at which files with the same name came to the trash.
    #[must_use]
    pub fn order(&self) -> (&str, usize) {
        (&self.day, self.number)
    }
}

impl FolderTrash {
    /// Opens the trash of the synced folder that contains a path, and returns the rest of the path.
    /// Returns `None` if no folder above the path is synced.
    ///
    /// # Errors
    /// The system does not allow to read the folder.
    pub fn of(path: &Path) -> io::Result<Option<(Self, PathBuf)>> {
        for above in path.ancestors() {
            let Ok(root) = real_path(above) else {
                continue;
            };
            let folder = match Beneath::open(&root) {
                Ok(folder) => folder,
                // This is a file.
                Err(error) if is_absent(&error) => continue,
                Err(error) => return Err(error),
            };
            if SyncMarker::is_there(&folder) || folder.entry(&control::trash())?.is_some() {
                let rest = path.strip_prefix(above).unwrap_or(Path::new(""));
                return Ok(Some((Self(folder), rest.to_path_buf())));
            }
        }
        Ok(None)
    }

    /// Returns all files in the trash, those of the same path from the latest to the earliest.
    ///
    /// # Errors
    /// The system does not allow to read the trash.
    pub fn list(&self) -> io::Result<Vec<TrashedFile>> {
        list(&self.0)
    }

    /// Moves a file back to the path that it had. The sync then sends it as a change of the user.
    ///
    /// # Errors
    /// [`AlreadyExists`](io::ErrorKind::AlreadyExists) if there is another file now.
    pub fn restore(&self, file: &TrashedFile) -> io::Result<()> {
        let path = mesh_path(&file.path).ok_or(io::ErrorKind::InvalidFilename)?;
        if self.0.entry(&path)?.is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        chosen::add(&self.0, &file.place, &path)?;
        let above = successors(path.parent(), FolderPath::parent);
        let missing = above
            .take_while(|it| matches!(self.0.entry(it), Ok(None)))
            .count();
        self.0.create_parents(&path)?;
        close_like(&self.0, (&file.place, &path), missing)?;
        self.0.rename_new(&file.place, &path)?;
        self.0.sync_name(&path)
    }

    /// Deletes everything in the trash.
    ///
    /// # Errors
    /// The system does not allow this.
    pub fn empty(&self) -> io::Result<()> {
        empty(&self.0)
    }
}

/// Finds a free place for a file in the trash of today, and creates the folders above it.
pub(super) fn place_for(folder: &Beneath, path: &FolderPath) -> io::Result<FolderPath> {
    let day = day_of(now_s());
    // The numbers show the order, so a place that an earlier version has left stays free.
    let numbers = days(folder)?
        .into_iter()
        .filter(|(_, it)| it.0 == day)
        .map(|(_, it)| it.1);
    let taken = numbers.filter(|number| {
        matches!(
            folder.entry(&control::trashed(&day, path, *number)),
            Ok(Some(_))
        )
    });
    let first = taken.max().map_or(0, |last| last + 1);
    for number in first..first + ALIKE_MAX {
        let place = control::trashed(&day, path, number);
        match folder.create_parents(&place) {
            Ok(()) if folder.entry(&place)?.is_none() => {
                // A restore creates deleted directories with the modes of these.
                let depth = path.parts().count() - 1;
                if let Err(error) = close_like(folder, (path, &place), depth) {
                    tracing::debug!(%place, %error, "a directory of the trash keeps its mode");
                }
                return Ok(place);
            }
            Ok(()) => {}
            // A file has the name of one of these folders.
            Err(error) if is_absent(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::ErrorKind::AlreadyExists.into())
}

/// Decides when the trash of an open folder is trimmed.
#[derive(Debug, Default)]
pub(super) struct TrashSpace {
    /// The time of the last trim. Steps hold this lock for reading, because a file passes through the
    /// trash when it replaces another one.
    trimmed: RwLock<Option<Instant>>,
    /// Whether no file has entered since then.
    is_tidy: AtomicBool,
}

impl TrashSpace {
    /// Keeps the trash from being trimmed while a file enters it.
    pub(super) fn enter(&self, folder: &Beneath) -> impl Sized {
        self.make_room(folder, 0);
        self.is_tidy.store(false, Ordering::Relaxed);
        self.trimmed.read()
    }

    /// Keeps the trash within its limits.
    pub(super) fn tidy(&self, folder: &Beneath) {
        if !self.is_tidy.load(Ordering::Relaxed) {
            self.trim(folder, 0);
        }
    }

    /// Deletes files in the trash if the disk has too little room for new content of this length.
    pub(super) fn make_room(&self, folder: &Beneath, bytes: u64) {
        let Ok((free, size @ 1..)) = folder.space() else {
            return;
        };
        let has_paused = self
            .trimmed
            .read()
            .is_ok_and(|at| at.is_none_or(|at| at.elapsed() > TRIM_PAUSE));
        if free < bytes.saturating_add(RECORDS_BYTES)
            || (has_paused && free < room_for(bytes, size))
        {
            self.trim(folder, bytes);
        }
    }

    /// Deletes the files for which a function holds. It gets the path that a file had, and a time in
    /// milliseconds since 1970 at which the file existed already.
    pub(super) fn purge(
        &self,
        folder: &Beneath,
        is_purged: impl Fn(&FolderPath, u64) -> bool,
    ) -> io::Result<()> {
        let _turn = self.trimmed.write();
        for file in list(folder)? {
            if mesh_path(&file.path).is_some_and(|path| is_purged(&path, file.existed_ms)) {
                folder.remove_file(&file.place)?;
                folder.remove_empty_parents(&file.place, |it| *it == control::trash());
            }
        }
        Ok(())
    }

    fn trim(&self, folder: &Beneath, bytes: u64) {
        let mut trimmed = self.trimmed.write().unwrap_or_else(PoisonError::into_inner);
        self.is_tidy.store(true, Ordering::Relaxed);
        if let Err(error) = folder
            .space()
            .and_then(|space| trim_within(folder, bytes, space))
        {
            tracing::debug!(%error, "a trash is trimmed later");
        }
        *trimmed = Some(Instant::now());
    }
}

/// Returns the free space that new content needs. The node may store a copy on the same disk.
fn room_for(bytes: u64, disk_bytes: u64) -> u64 {
    bytes
        .saturating_mul(2)
        .saturating_add((disk_bytes / 20).min(RESERVE_BYTES))
}

/// Keeps the trash within its limits, and makes room for new content of this length.
fn trim_within(folder: &Beneath, bytes: u64, (mut free, size): (u64, u64)) -> io::Result<()> {
    let files = list(folder)?;
    let mut used: u64 = files.iter().map(|file| file.bytes).sum();
    // Content that cannot fit in any case costs the trash nothing.
    let bytes = if free.saturating_add(used) < bytes {
        0
    } else {
        bytes
    };
    let mut ranked = Vec::with_capacity(files.len());
    for versions in files.chunk_by(|one, other| one.path == other.path) {
        let is_in_folder = versions
            .first()
            .is_some_and(|it| folder.path().join(&it.path).symlink_metadata().is_ok());
        // The rank is the number of later versions.
        ranked.extend((usize::from(is_in_folder)..).zip(versions));
    }
    ranked.sort_by_key(|(later, file)| (Reverse(*later), file.day.clone()));
    for (later, file) in ranked {
        let is_in_the_way = match later {
            0 => free < bytes.saturating_add(RECORDS_BYTES),
            1 => free < room_for(bytes, size),
            _ => free < room_for(bytes, size) || used > size / 10,
        };
        if later > VERSIONS_MAX || (size > 0 && is_in_the_way) {
            folder.remove_file(&file.place)?;
            folder.remove_empty_parents(&file.place, |it| *it == control::trash());
            (free, used) = (free.saturating_add(file.bytes), used - file.bytes);
        }
    }
    Ok(())
}

/// Deletes the files that have been in the trash for 30 days.
pub(super) fn expire(folder: &Beneath) -> io::Result<()> {
    let now = now_s();
    let (today, oldest) = (day_of(now), day_of(now.saturating_sub(KEPT_FOR.as_secs())));
    if today.as_str() < FIRST_DAY {
        return Ok(());
    }
    for (name, (day, _)) in days(folder)? {
        let place = below(&control::trash(), name.as_bytes());
        if day.as_str() < FIRST_DAY || day > today {
            // The clock was wrong. The file is as old as today.
            postpone(folder, &place, &today)?;
        } else if day < oldest {
            remove_all(folder, &place)?;
        }
    }
    Ok(())
}

pub(super) fn is_empty(folder: &Beneath) -> io::Result<bool> {
    Ok(days(folder)?.is_empty())
}

fn list(folder: &Beneath) -> io::Result<Vec<TrashedFile>> {
    let mut found = Vec::new();
    for (name, day) in days(folder)? {
        let begin = below(&control::trash(), name.as_bytes());
        let mut folders = vec![begin.clone()];
        while let Some(above) = folders.pop() {
            for place in entries(folder, &above)? {
                let Some(entry) = folder.entry(&place)? else {
                    continue;
                };
                if entry.kind == EntryType::Directory {
                    folders.push(place);
                    continue;
                }
                // A date may lie in the future. The move to the trash has set the change time.
                let existed_ns = entry.modified_ns.min(entry.changed_ns);
                let path = place.as_bytes().get(begin.as_bytes().len() + 1..);
                found.push(TrashedFile {
                    path: path
                        .and_then(|it| local_path(&FolderPath::new(it).ok()?))
                        .unwrap_or_default(),
                    day: day.0.clone(),
                    bytes: entry.bytes,
                    number: day.1,
                    existed_ms: u64::try_from(existed_ns / 1_000_000).unwrap_or_default(),
                    place,
                });
            }
        }
    }
    found.sort_by(|one, other| {
        let latest = (&other.day, other.number).cmp(&(&one.day, one.number));
        one.path.cmp(&other.path).then(latest)
    });
    Ok(found)
}

fn empty(folder: &Beneath) -> io::Result<()> {
    for (name, _) in days(folder)? {
        remove_all(folder, &below(&control::trash(), name.as_bytes()))?;
    }
    Ok(())
}

fn day_of(seconds: u64) -> String {
    Date(seconds).to_string().chars().take(DAY_CHARS).collect()
}

/// Returns the folders of the trash with their days and numbers.
fn days(folder: &Beneath) -> io::Result<Vec<(String, (String, usize))>> {
    let names = match folder.folder(Some(&control::trash())) {
        Ok(trash) => trash.names()?,
        Err(error) if is_absent(&error) => Vec::new(),
        Err(error) => return Err(error),
    };
    let days = names.into_iter().filter_map(|name| {
        let name = String::from_utf8(name).ok()?;
        let (day, number) = name.split_once('~').unwrap_or((&name, "0"));
        let day = (day.to_owned(), number.parse().ok()?);
        Some((name, day))
    });
    Ok(days.collect())
}

/// Moves the folder of a day to that of today.
fn postpone(folder: &Beneath, place: &FolderPath, today: &str) -> io::Result<()> {
    for number in 0..ALIKE_MAX {
        let name = match number {
            0 => today.to_owned(),
            number => format!("{today}~{number}"),
        };
        match folder.rename_new(place, &below(&control::trash(), name.as_bytes())) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            renamed => return renamed,
        }
    }
    Ok(())
}

/// Removes a folder with everything below it.
fn remove_all(folder: &Beneath, place: &FolderPath) -> io::Result<()> {
    for entry in entries(folder, place)? {
        let found = folder.entry(&entry)?;
        match found.is_some_and(|found| found.kind == EntryType::Directory) {
            true => remove_all(folder, &entry)?,
            false => folder.remove_file(&entry)?,
        }
    }
    folder.remove_folder(place).map(drop)
}

fn entries(folder: &Beneath, place: &FolderPath) -> io::Result<Vec<FolderPath>> {
    let names = folder.folder(Some(place))?.names()?;
    Ok(names.iter().map(|name| below(place, name)).collect())
}

pub(super) fn below(folder: &FolderPath, name: &[u8]) -> FolderPath {
    let path = [folder.as_bytes(), b"/", name].concat();
    FolderPath::new(&path).expect("a name in a folder has no slash")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn files_leave_the_trash_after_a_month_of_a_clock_that_can_be_right() {
        let root = tempfile::tempdir().unwrap();
        let trash = root.path().join(".meshwork/trash");
        let folder = Beneath::open(root.path()).unwrap();
        assert_eq!(list(&folder).unwrap(), []);
        let day = |days: u64| day_of(now_s() - days * 24 * 3_600);
        let tomorrow = day_of(now_s() + 48 * 3_600);
        for name in [
            "1970-01-01",
            &tomorrow,
            &day(2),
            &day(40),
            &format!("{}~1", day(40)),
        ] {
            let place = trash.join(name).join("a");
            fs::create_dir_all(&place).unwrap();
            fs::write(place.join("b"), name).unwrap();
        }
        expire(&folder).unwrap();
        let found = list(&folder).unwrap();
        let days: Vec<(String, usize)> = found
            .iter()
            .map(|file| (file.day.clone(), file.number))
            .collect();
        assert_eq!(days, [(day(0), 1), (day(0), 0), (day(2), 0)]);
        assert!(found.iter().all(|file| file.path == Path::new("a/b")));
        empty(&folder).unwrap();
        assert_eq!(list(&folder).unwrap(), []);
    }

    #[test]
    fn superseded_versions_go_before_deleted_files() {
        const MIB: u64 = 1 << 20;
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        folder.create_file(&path("edited")).unwrap();
        for name in ["deleted"].into_iter().chain(["edited"; 25]) {
            let place = place_for(&folder, &path(name)).unwrap();
            folder.create_file(&place).unwrap().set_len(MIB).unwrap();
        }
        let left = |new_mib: u64, free_mib: u64| {
            trim_within(&folder, new_mib * MIB, (free_mib * MIB, 1_000 * MIB)).unwrap();
            list(&folder)
                .unwrap()
                .iter()
                .map(|file| file.number)
                .collect::<Vec<_>>()
        };
        assert_eq!(left(5_000, 500).len(), 21);
        assert_eq!(left(9, 50), [0, 24, 23]);
        assert_eq!(left(9, 10), [0]);
        assert!(left(9, 9).is_empty());
    }

    #[test]
    fn files_with_the_same_path_have_different_places() {
        let root = tempfile::tempdir().unwrap();
        let folder = Beneath::open(root.path()).unwrap();
        let mut places = Vec::new();
        for name in ["a/b", "a/b", "a/b/c", "a"] {
            let place = place_for(&folder, &path(name)).unwrap();
            folder.create_file(&place).unwrap();
            places.push(place);
        }
        let (trash, rest) = FolderTrash::of(&root.path().join("a/b")).unwrap().unwrap();
        assert_eq!(rest, Path::new("a/b"));
        let found = trash.list().unwrap();
        assert_eq!(found.len(), places.len());
        let [latest, earlier] = [&found[1], &found[2]];
        assert_eq!((latest.number, earlier.number), (1, 0));
        trash.restore(latest).unwrap();
        assert!(root.path().join("a/b").is_file());
        let taken = trash.restore(earlier).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AlreadyExists);
        assert!(FolderTrash::of(Path::new("/")).unwrap().is_none());
    }
}
