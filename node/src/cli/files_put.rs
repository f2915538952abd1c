//! `meshwork files put`.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use meshwork::internals::doors::answers::files::{FileWritten, UploadState};
use meshwork::internals::store::explained;
use meshwork::internals::{content_type_of, is_of_desktop};
use meshwork_folder::FolderPath;
use meshwork_sync::{Key, Prefix};

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::file_copies::{CopiedFile, FileFacts, copy_all, report};
use super::files::{FileSearch, is_folder, place_of};
use super::key::{self, Reach, prefix_bytes};
use super::{output, progress};
use meshwork::internals::platform::expand_wildcards;

#[derive(Debug, Args)]
#[command(after_help = "\
Files that are in the mesh already with the same size and time are skipped, so the same command \
continues after an interruption. A file is copied again if no reachable member has its content. \
Symbolic links inside of folders are left out.

Examples:
  meshwork files put photos/ holiday.mp4 ./album/      photos/holiday.mp4, photos/album/...
  meshwork files put photos/2026/ *.jpg
  meshwork files put photos/cat.jpg ~/IMG_4711.JPG     with another name")]
pub(crate) struct FilesPutArgs {
    /// A namespace or a folder in it, such as photos/, or the name of a single file, such as photos/cat.jpg
    #[arg(value_parser = place_of, value_name = "TO")]
    to: Prefix,
    /// Files and folders of this machine
    #[arg(required = true, value_name = "FILE")]
    from: Vec<PathBuf>,
    #[command(flatten)]
    reach: Reach,
}

/// A file of this machine, and its place in the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LocalFile {
    path: PathBuf,
    key: Key,
    facts: FileFacts,
}

/// The files to copy, and those that cannot be copied, with the reasons.
#[derive(Debug, Default)]
struct GatheredFiles {
    files: Vec<LocalFile>,
    problems: Vec<String>,
    /// The number of symbolic links, which are left out.
    links: usize,
}

/// The length from which an interrupted copy continues in the middle of the file.
const LONG_BYTES: u64 = 64 << 20;

pub(crate) fn run(folder: &Path, args: &FilesPutArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let mut gathered = GatheredFiles::default();
    let from = Vec::from_iter(args.from.iter().flat_map(|path| expand_wildcards(path)));
    for path in &from {
        gathered.add(path, &args.to, from.len(), folder)?;
    }
    let GatheredFiles {
        mut files,
        mut problems,
        links,
    } = gathered;
    let (total, present) = (files.len(), present(&door, args, &files)?);
    files.retain(|file| present.get(&file.key) != Some(&file.facts));
    let skipped = total - files.len();
    let bytes = files.iter().map(|file| file.facts.bytes).sum();
    let bar = progress::of_bytes(bytes);
    let length = |file: &LocalFile| file.facts.bytes;
    let copied = copy_all(files, length, &mut problems, |file| {
        bar.set_message(output::one_line(&file.key.to_string()));
        file.copy(&door, &args.reach, &bar)
    });
    bar.finish_and_clear();
    let copied = copied?;
    output::person(format_args!(
        "{} copied, {skipped} unchanged",
        output::counted(copied.len(), "file")
    ));
    if links > 0 {
        let links = output::counted(links, "symbolic link");
        output::note(format_args!("# {links} left out"));
    }
    args.reach.tell(&door, None, copied.into_iter().min());
    report(&problems, "the same command copies only the rest")
}

/// Returns the facts of the files that the mesh has in the places of the copies. It leaves out those
/// whose content is lost, damaged or out of reach.
fn present(
    door: &NodeClient,
    args: &FilesPutArgs,
    files: &[LocalFile],
) -> Result<BTreeMap<Key, FileFacts>, Failure> {
    // The listing covers only the common beginning of the names.
    let names = files
        .iter()
        .map(|file| String::from_utf8_lossy(file.key.name()).into_owned());
    let common = names.reduce(|common, name| {
        common
            .chars()
            .zip(name.chars())
            .map_while(|(one, other)| (one == other).then_some(one))
            .collect()
    });
    let prefix = common.map_or_else(
        || prefix_bytes(&args.to),
        |name| format!("{}/{name}", args.to.namespace).into(),
    );
    let search = FileSearch {
        door,
        reach: &args.reach,
        with_places: true,
    };
    let mut present = BTreeMap::new();
    search.each(&prefix, |file| {
        let is_whole = file.places.is_none_or(|places| {
            places.in_key || places.members > 0 || places.here_bytes >= file.bytes
        });
        if let Some(key) = key::of_bytes(&file.key).filter(|_| is_whole) {
            present.insert(key, FileFacts::listed(&file));
        }
        Ok(())
    })?;
    Ok(present)
}

impl GatheredFiles {
    /// Adds a file, or all files below a folder.
    fn add(
        &mut self,
        path: &Path,
        to: &Prefix,
        sources: usize,
        data_folder: &Path,
    ) -> Result<(), Failure> {
        let found = fs::metadata(path).map_err(|error| unreadable(path, error))?;
        if !is_folder(to) && (sources > 1 || found.is_dir()) {
            let message = format!("{to} is the name of a single file");
            return Err(Failure::new(Exit::Usage, message)
                .hint("end the name with a slash to copy several files into a folder"));
        }
        // `.` and `..` have no name, so their files go directly into the folder.
        let own = path.file_name().filter(|_| is_folder(to));
        let own = own.map(|it| it.as_encoded_bytes()).unwrap_or_default();
        let mut open = vec![(path.to_path_buf(), [&*to.name, own].concat(), found)];
        while let Some((path, name, found)) = open.pop() {
            if !found.is_dir() {
                self.add_file(path, &to.namespace, &name, &found);
                continue;
            }
            if fs::canonicalize(&path).ok() == fs::canonicalize(data_folder).ok() {
                self.problems
                    .push(format!("{}: the data folder of the node", path.display()));
                continue;
            }
            let entries = match fs::read_dir(&path) {
                Ok(entries) => entries,
                Err(error) => {
                    self.problems.push(unreadable(&path, error).message);
                    continue;
                }
            };
            let name = match name.is_empty() || name.ends_with(b"/") {
                true => name,
                false => [&*name, b"/"].concat(),
            };
            for entry in entries.flatten() {
                let own = entry.file_name().into_encoded_bytes();
                // The metadata of an entry are those of a link, and not of its target.
                match entry.metadata() {
                    // This folder has the trash of a synced folder.
                    Ok(found) if found.is_dir() && own == b".meshwork" => {}
                    Ok(found) if !is_of_desktop(&own) => {
                        open.push((entry.path(), [&*name, &own].concat(), found));
                    }
                    Ok(_) => {}
                    Err(error) => self.problems.push(unreadable(&entry.path(), error).message),
                }
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: PathBuf, namespace: &str, name: &[u8], found: &Metadata) {
        let shown = path.display();
        if found.is_symlink() {
            self.links += 1;
            return;
        }
        if !found.is_file() {
            let problem = format!("{shown}: neither a file nor a folder");
            return self.problems.push(problem);
        }
        // Synced folders and `files get` could not store a file with such a name.
        if let Err(error) = FolderPath::new(name) {
            let name = String::from_utf8_lossy(name);
            self.problems.push(format!("{shown}, as {name}: {error}"));
            return;
        }
        match Key::new(namespace, name) {
            Ok(key) => self.files.push(LocalFile {
                path,
                key,
                facts: FileFacts::of_disk(found),
            }),
            Err(error) => self.problems.push(format!("{shown}: {error}")),
        }
    }
}

impl LocalFile {
    /// Copies the file, and returns the number of replicas that have acknowledged it. The inner
    /// error is a reason that concerns only this file.
    fn copy(&self, door: &NodeClient, reach: &Reach, bar: &ProgressBar) -> CopiedFile<usize> {
        let mut file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) => return Ok(Err(unreadable(&self.path, error).message)),
        };
        let FileFacts {
            bytes,
            modified_ms,
            executable,
        } = self.facts;
        let mut path = reach.path("files", &self.key);
        path = path.with("modified_ms", modified_ms.to_string());
        path = path.with_some("executable", executable.then_some("1"));
        let mut from = 0;
        if bytes >= LONG_BYTES {
            let name = self.upload_name();
            let begun = ApiPath::of("uploads", &self.key).with("upload", &name);
            from = door.get::<UploadState>(begun)?.bytes.min(bytes);
            path = path.with("upload", &name).with("from", from.to_string());
            if let Err(error) = file.seek(SeekFrom::Start(from)) {
                return Ok(Err(unreadable(&self.path, error).message));
            }
            bar.inc(from);
        }
        let left = bytes - from;
        let facts = self.facts;
        let body = bar.wrap_read(WholeFile { file, left, facts });
        let sent: Result<FileWritten, Failure> =
            door.put_content(path, content_type_of(&self.path), (body, left));
        let shown = self.path.display();
        let now = fs::metadata(&self.path).map(|found| FileFacts::of_disk(&found));
        if !now.is_ok_and(|now| now == self.facts) {
            return Ok(Err(format!("{shown}: changed while it was read")));
        }
        match sent {
            Ok(written) => Ok(Ok(written.acknowledged)),
            Err(failure) if failure.code.as_deref() == Some("wrong_kind") => {
                Ok(Err(format!("{shown}: {}", failure.message)))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Returns a name for the upload of this version of the file.
    fn upload_name(&self) -> String {
        let path = fs::canonicalize(&self.path);
        let path = path.unwrap_or_else(|_| self.path.clone());
        let FileFacts {
            bytes, modified_ms, ..
        } = self.facts;
        let named = format!("{} {bytes} {modified_ms}", path.display());
        blake3::hash(named.as_bytes()).to_hex().to_string()
    }
}

/// A file that must not change while it is read.
///
/// After a change, the last read fails. The node then gets an incomplete body, and keeps the
/// earlier version instead of a mixture of two.
struct WholeFile {
    file: File,
    left: u64,
    facts: FileFacts,
}

impl Read for WholeFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left).unwrap_or(usize::MAX);
        let most = most.min(buffer.len());
        let count = match buffer.get_mut(..most) {
            Some(buffer) => self.file.read(buffer)?,
            None => 0,
        };
        if count == 0 && most > 0 {
            return Err(io::Error::other(
                "the file became shorter while it was read",
            ));
        }
        self.left -= count as u64;
        let is_last = count > 0 && self.left == 0;
        if is_last && FileFacts::of_disk(&self.file.metadata()?) != self.facts {
            return Err(io::Error::other("the file changed while it was read"));
        }
        Ok(count)
    }
}

fn unreadable(path: &Path, error: io::Error) -> Failure {
    let message = format!(
        "{} cannot be read: {}",
        path.display(),
        explained(path, error)
    );
    Failure::new(Exit::Failed, message)
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;

    fn gathered(from: &Path, to: &str, data: &Path) -> (Vec<String>, usize) {
        let mut gathered = GatheredFiles::default();
        let to = place_of(to).unwrap();
        gathered.add(from, &to, 1, data).unwrap();
        let keys = gathered.files.iter().map(|file| file.key.to_string());
        let mut keys: Vec<String> = keys.collect();
        keys.sort();
        (keys, gathered.problems.len())
    }

    #[test]
    fn folders_keep_their_names_and_links_are_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let album = folder.path().join("album");
        let data = album.join("data");
        fs::create_dir_all(album.join("a")).unwrap();
        fs::create_dir(&data).unwrap();
        for name in ["a/1.png", "2 b.png", ".DS_Store", "data/format"] {
            fs::write(album.join(name), "x").unwrap();
        }
        fs::create_dir(album.join(".meshwork")).unwrap();
        fs::write(album.join(".meshwork/records"), "").unwrap();
        std::os::unix::fs::symlink("/etc", album.join("etc")).unwrap();
        let (keys, problems) = gathered(&album, "photos/", &data);
        assert_eq!(keys, ["photos/album/2 b.png", "photos/album/a/1.png"]);
        assert_eq!(problems, 1, "the data folder is one, and the link is none");
        let (keys, _) = gathered(&album.join("a/."), "photos/b/", &data);
        assert_eq!(keys, ["photos/b/a/1.png"]);
        let (keys, _) = gathered(&album.join("2 b.png"), "photos/c.png", &data);
        assert_eq!(keys, ["photos/c.png"]);
        let single = place_of("photos/c.png").unwrap();
        let refused = GatheredFiles::default().add(&album, &single, 1, &data);
        assert_eq!(refused.unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn names_that_no_folder_can_store_are_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for to in ["photos/../a", "photos//", "photos/a//b", "photos/./"] {
            let found = gathered(file.path(), to, Path::new("/none"));
            assert_eq!(found, (Vec::new(), 1), "{to}");
        }
    }

    #[test]
    fn a_file_that_becomes_shorter_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        fs::write(&path, "12345").unwrap();
        let read = |left| {
            let file = File::open(&path).unwrap();
            let mut bytes = Vec::new();
            let facts = FileFacts::of_disk(&file.metadata().unwrap());
            let read = WholeFile { file, left, facts }.read_to_end(&mut bytes);
            read.is_ok().then_some(bytes)
        };
        assert_eq!(read(5), Some(b"12345".to_vec()));
        assert_eq!(read(3), Some(b"123".to_vec()));
        assert_eq!(read(6), None);
    }

    #[test]
    fn the_end_of_a_changed_file_is_not_sent() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        fs::write(&path, "12345").unwrap();
        let file = File::open(&path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
        let facts = FileFacts::of_disk(&file.metadata().unwrap());
        let left = facts.bytes;
        let mut body = WholeFile { file, left, facts };
        body.read_exact(&mut [0; 3]).unwrap();
        fs::write(&path, "abcde").unwrap();
        assert!(body.read_exact(&mut [0; 2]).is_err());
    }
}
