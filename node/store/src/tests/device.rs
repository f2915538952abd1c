//! Simulates a disk that can lose power at any moment, by replaying the recorded system calls of a
//! process.
//!
//! Synced data survive a power failure. Of other data, each page of a file may survive in any of
//! its states since the last sync, independently of other pages. For the entries of a folder, any
//! prefix of their changes may survive. After a failed sync, pages are never written, although the
//! process can still read them, as on Linux (Rebello et al., ATC 2020).

#![expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "lengths that a process on this machine has given to the system"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::damage::used;

/// Files and folders below one folder, as a process sees them and as the disk contains them.
#[derive(Debug, Default)]
pub(super) struct Device {
    root: PathBuf,
    files: Vec<Content>,
    /// The open descriptors, with their file or folder and the position of the next write.
    /// [`APPEND`] stands for the current end of the file.
    open: BTreeMap<u64, (Node, u64)>,
    seen: Names,
    kept: Names,
    /// Changes of the entries in each folder since its last sync.
    pending: BTreeMap<PathBuf, Vec<Renaming>>,
}

type Names = BTreeMap<PathBuf, Node>;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    File(usize),
    Folder(PathBuf),
}

#[derive(Debug, Clone)]
enum Renaming {
    Put(PathBuf, Node),
    Remove(PathBuf),
    Move(PathBuf, PathBuf),
}

#[derive(Debug, Default)]
struct Content {
    pages: BTreeMap<u64, Vec<u8>>,
    length: u64,
    seen_length: u64,
    pending: Vec<Change>,
}

#[derive(Debug, Clone)]
enum Change {
    /// A write within one page.
    Write(u64, Vec<u8>),
    Length(u64),
}

/// A system call that has returned.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) name: &'a str,
    pub(super) arguments: Vec<&'a str>,
    pub(super) result: i64,
}

impl Device {
    /// Creates a disk that contains the folder `root` with its current contents.
    pub(super) fn holding(root: &Path) -> Self {
        let mut device = Self {
            root: root.to_path_buf(),
            ..Self::default()
        };
        device.take_in(root);
        device.kept = device.seen.clone();
        device
    }

    fn take_in(&mut self, path: &Path) {
        if path.is_dir() {
            let folder = Node::Folder(path.to_path_buf());
            self.seen.insert(path.to_path_buf(), folder);
            for entry in fs::read_dir(path).unwrap() {
                self.take_in(&entry.unwrap().path());
            }
            return;
        }
        let mut content = Content::default();
        content.write(0, &used(path));
        content.resize(path.metadata().unwrap().len());
        content.sync();
        let file = Node::File(self.files.len());
        self.seen.insert(path.to_path_buf(), file);
        self.files.push(content);
    }

    /// Replays a recorded call.
    pub(super) fn play(&mut self, call: &Call<'_>) {
        let text = |index: usize| path_in(call.arguments.get(index).unwrap_or(&""));
        let below = |index: usize| text(index).join(text(index + 1));
        let number = |index: usize| number_in(call.arguments.get(index).unwrap_or(&"0"));
        match (call.name, call.result) {
            ("fsync" | "fdatasync", 0) => self.sync(number(0)),
            ("fsync" | "fdatasync", _) => self.fail_sync(number(0)),
            (_, ..0) => {}
            // `strace` can give an interrupted call the number of `exit_group` as its result.
            ("write" | "pwrite64", length @ 231) if length.unsigned_abs() > number(2) => {}
            ("openat", fd) => self.open(below(0), call.arguments[2], fd.unsigned_abs()),
            ("close", _) => drop(self.open.remove(&number(0))),
            ("lseek", place) => {
                if let Some((_, at)) = self.open.get_mut(&number(0))
                    && *at != APPEND
                {
                    *at = place.unsigned_abs();
                }
            }
            ("write", length) => {
                if let Some((Node::File(file), at)) = self.open.get_mut(&number(0)) {
                    let bytes = bytes_in(call.arguments[1]);
                    let file = &mut self.files[*file];
                    let place = if *at == APPEND { file.seen_length } else { *at };
                    if *at != APPEND {
                        *at += length.unsigned_abs();
                    }
                    file.write(place, &bytes[..length as usize]);
                }
            }
            ("pwrite64", length) => {
                let bytes = bytes_in(call.arguments[1]);
                if let Some((Node::File(file), _)) = self.open.get(&number(0)) {
                    self.files[*file].write(number(3), &bytes[..length as usize]);
                }
            }
            ("ftruncate", _) => {
                if let Some((Node::File(file), _)) = self.open.get(&number(0)) {
                    self.files[*file].resize(number(1));
                }
            }
            ("mkdir", _) => self.name(Renaming::Put(text(0), Node::Folder(text(0)))),
            ("unlink" | "rmdir", _) => self.name(Renaming::Remove(text(0))),
            ("unlinkat", _) => self.name(Renaming::Remove(below(0))),
            ("renameat" | "renameat2", _) => self.name(Renaming::Move(below(0), below(2))),
            ("rename", _) => self.name(Renaming::Move(text(0), text(1))),
            (name, _) => panic!("the recorder saw {name}, which the device does not know"),
        }
    }

    /// Writes the data to `target` that would survive a power failure now. `draw` returns a number
    /// below its argument.
    pub(super) fn power_cut(&self, target: &Path, draw: &mut dyn FnMut(usize) -> usize) {
        let mut names = self.kept.clone();
        for done in self.pending.values() {
            let survive = draw(done.len() + 1);
            for renaming in done.iter().take(survive) {
                renaming.carry_out(&mut names);
            }
        }
        for (path, node) in names {
            let path = target.join(path.strip_prefix(&self.root).unwrap());
            match node {
                Node::Folder(_) => fs::create_dir_all(path).unwrap(),
                // The folder of the file may not have survived.
                Node::File(file) if path.parent().unwrap().is_dir() => {
                    self.files[file].after_cut(&path, draw);
                }
                Node::File(_) => {}
            }
        }
    }

    fn open(&mut self, path: PathBuf, flags: &str, fd: u64) {
        if !path.starts_with(&self.root) {
            self.open.remove(&fd);
            return;
        }
        if !self.seen.contains_key(&path) {
            assert!(flags.contains("O_CREAT"), "{path:?} is not there");
            let file = Node::File(self.files.len());
            self.files.push(Content::default());
            self.name(Renaming::Put(path.clone(), file));
        }
        let node = self.seen[&path].clone();
        let mut place = 0;
        if let Node::File(file) = node {
            if flags.contains("O_TRUNC") && self.files[file].seen_length > 0 {
                self.files[file].resize(0);
            }
            if flags.contains("O_APPEND") {
                place = APPEND;
            }
        }
        self.open.insert(fd, (node, place));
    }

    fn name(&mut self, renaming: Renaming) {
        let (Renaming::Put(path, _) | Renaming::Remove(path) | Renaming::Move(path, _)) = &renaming;
        if !path.starts_with(&self.root) {
            return;
        }
        let folder = path.parent().unwrap().to_path_buf();
        // Unsynced entries of a moved folder are lost, and those of its predecessor do not apply to it.
        if let Renaming::Move(from, to) = &renaming {
            self.pending
                .retain(|within, _| !within.starts_with(from) && !within.starts_with(to));
        }
        renaming.carry_out(&mut self.seen);
        self.pending.entry(folder).or_default().push(renaming);
    }

    fn sync(&mut self, fd: u64) {
        match self.open.get(&fd) {
            Some((Node::File(file), _)) => self.files[*file].sync(),
            Some((Node::Folder(folder), _)) => {
                for renaming in self.pending.remove(folder).unwrap_or_default() {
                    renaming.carry_out(&mut self.kept);
                }
            }
            None => {}
        }
    }

    /// The process assumes that the data were written, but they never are.
    fn fail_sync(&mut self, fd: u64) {
        if let Some((Node::File(file), _)) = self.open.get(&fd) {
            let pending = &mut self.files[*file].pending;
            pending.retain(|change| matches!(change, Change::Length(_)));
        }
    }
}

impl Renaming {
    fn carry_out(&self, names: &mut Names) {
        match self {
            Self::Put(path, node) => drop(names.insert(path.clone(), node.clone())),
            Self::Remove(path) => names.retain(|name, _| !name.starts_with(path)),
            Self::Move(from, to) => {
                let moved: Names = names
                    .extract_if(.., |name, _| name.starts_with(from))
                    .collect();
                for (name, node) in moved {
                    let name: PathBuf = to.iter().chain(name.strip_prefix(from).unwrap()).collect();
                    let node = match node {
                        Node::Folder(_) => Node::Folder(name.clone()),
                        file @ Node::File(_) => file,
                    };
                    names.insert(name, node);
                }
            }
        }
    }
}

impl Content {
    fn write(&mut self, place: u64, bytes: &[u8]) {
        let (mut place, mut bytes) = (place, bytes);
        while !bytes.is_empty() {
            let room = (PAGE - place % PAGE) as usize;
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.pending.push(Change::Write(place, now.to_vec()));
            place += now.len() as u64;
            bytes = later;
        }
        if place > self.seen_length {
            self.seen_length = place;
            self.pending.push(Change::Length(place));
        }
    }

    fn resize(&mut self, length: u64) {
        self.seen_length = length;
        self.pending.push(Change::Length(length));
    }

    fn sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            apply(&change, &mut self.pages, &mut self.length);
        }
    }

    fn after_cut(&self, path: &Path, draw: &mut dyn FnMut(usize) -> usize) {
        let mut pages = self.pages.clone();
        let mut length = self.length;
        let all = self.pending.len();
        // In most power failures, the disk has written all or nothing of a file. The others tear
        // it.
        let mode = draw(4);
        let mut until = |_page| match mode {
            0 => 0,
            1 => all,
            _ => draw(all + 1),
        };
        let touched: BTreeSet<Option<u64>> = self.pending.iter().map(Change::page).collect();
        let until: BTreeMap<_, _> = touched
            .into_iter()
            .map(|page| (page, until(page)))
            .collect();
        for (number, change) in self.pending.iter().enumerate() {
            if number < until[&change.page()] {
                apply(change, &mut pages, &mut length);
            }
        }
        let file = File::create(path).unwrap();
        file.set_len(length).unwrap();
        for (page, bytes) in pages {
            let place = page * PAGE;
            let visible = length.saturating_sub(place).min(PAGE) as usize;
            file.write_all_at(&bytes[..visible], place).unwrap();
        }
    }
}

impl Change {
    fn page(&self) -> Option<u64> {
        match self {
            Self::Write(place, _) => Some(place / PAGE),
            Self::Length(_) => None,
        }
    }
}

fn apply(change: &Change, pages: &mut BTreeMap<u64, Vec<u8>>, length: &mut u64) {
    match change {
        Change::Write(place, bytes) => {
            let page = pages
                .entry(place / PAGE)
                .or_insert_with(|| vec![0; PAGE as usize]);
            let start = (place % PAGE) as usize;
            page[start..start + bytes.len()].copy_from_slice(bytes);
        }
        Change::Length(new) => {
            if new < length {
                // Data after the new end must read as zeros if the file grows again.
                pages.retain(|page, _| page * PAGE < *new);
                if let Some(last) = pages.get_mut(&(new / PAGE)) {
                    last[(new % PAGE) as usize..].fill(0);
                }
            }
            *length = *new;
        }
    }
}

/// Combines the records of calls during which other threads made calls. Each line contains one
/// record in the format of `strace -f -y -xx`.
///
/// A descriptor is free before its `close` has returned, and another thread may receive it by then.
/// It is therefore closed when the call begins.
pub(super) fn play_trace(trace: &str, mut play: impl FnMut(&Call<'_>)) {
    let mut begun = BTreeMap::new();
    for line in trace.lines() {
        let (thread, rest) = line.split_once(' ').unwrap();
        let rest = rest.trim_start();
        if let Some(start) = rest.strip_suffix(" <unfinished ...>") {
            match start.strip_prefix("close(") {
                Some(descriptor) => play(&Call {
                    name: "close",
                    arguments: vec![descriptor],
                    result: 0,
                }),
                None => drop(begun.insert(thread, start.to_owned())),
            }
            continue;
        }
        if rest.starts_with("<... close resumed>") {
            continue;
        }
        let whole = match rest.strip_prefix("<... ") {
            Some(resumed) => {
                let (_, end) = resumed.split_once(" resumed>").unwrap();
                begun.remove(thread).unwrap() + end
            }
            None => rest.to_owned(),
        };
        // The last calls of a process have no result.
        let Some((head, result)) = whole.rsplit_once(" = ") else {
            continue;
        };
        let (name, arguments) = head.split_once('(').unwrap();
        let result = result.split([' ', '<']).next().unwrap();
        let Ok(result) = result.parse() else { continue };
        let arguments = arguments.trim_end().strip_suffix(')').unwrap();
        play(&Call {
            name,
            arguments: arguments.split(", ").collect(),
            result,
        });
    }
}

/// Decodes the bytes of a string such as `"\x41\x42"`.
pub(super) fn bytes_in(argument: &str) -> Vec<u8> {
    let inner = argument.trim_matches('"');
    assert!(!argument.ends_with("..."), "the recorder cut a string");
    let digits = inner.split("\\x").skip(1);
    digits
        .map(|two| u8::from_str_radix(two, 16).unwrap())
        .collect()
}

/// Decodes a path, which is a string or belongs to a descriptor such as `3<\x2f>`.
pub(super) fn path_in(argument: &str) -> PathBuf {
    let inside = argument.split_once('<').map_or(argument, |(_, path)| {
        path.split_once('>').map_or(path, |(path, _)| path)
    });
    PathBuf::from(String::from_utf8(bytes_in(inside)).unwrap())
}

fn number_in(argument: &str) -> u64 {
    let digits = argument.split('<').next().unwrap();
    digits.parse().unwrap_or(u64::MAX)
}

const PAGE: u64 = 4096;
const APPEND: u64 = u64::MAX;

#[test]
fn a_descriptor_that_another_thread_has_by_now_stays_open() {
    let root = tempfile::tempdir().unwrap();
    let hex =
        |text: &str| -> String { text.bytes().map(|byte| format!("\\x{byte:02x}")).collect() };
    let folder = hex(root.path().to_str().unwrap());
    let opens = |thread: u8, name: &str| {
        let path = format!("{folder}{}", hex(&format!("/{name}")));
        format!(r#"{thread} openat(3<{folder}>, "{path}", O_WRONLY|O_CREAT, 0666) = 7<{path}>"#)
    };
    let trace = [
        opens(1, "first"),
        format!("1 close(7<{folder}> <unfinished ...>"),
        opens(2, "second"),
        "1 <... close resumed>) = 0".to_owned(),
        format!(r#"2 write(7<{folder}>, "{}", 4) = 4"#, hex("text")),
        format!("2 fsync(7<{folder}>) = 0"),
        format!("2 fsync(3<{folder}>) = 0"),
    ];
    let mut device = Device::holding(root.path());
    let itself = Node::Folder(root.path().to_path_buf());
    device.open.insert(3, (itself, 0));
    play_trace(&trace.join("\n"), |call| device.play(call));
    let left = tempfile::tempdir().unwrap();
    device.power_cut(left.path(), &mut |_| 0);
    assert_eq!(fs::read(left.path().join("second")).unwrap(), b"text");
}
