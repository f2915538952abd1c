//! `meshwork files get`.

use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::files::ListedFile;
use meshwork::internals::time_of;
use meshwork_sync::{Key, Prefix};

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::file_copies::{CopiedFile, FileFacts, copy_all, report};
use super::files::{FileSearch, is_folder, last_part, place_of};
use super::key::{self, Reach, prefix_bytes};
use super::missing::with_nearest;
use super::output_file::{ONE_FILE, OutputFile, Overwrite, unwritable};
use super::{output, progress, show};
use meshwork::internals::platform;
use meshwork_folder::FolderPath;

#[derive(Debug, Args)]
#[command(after_help = "\
The node fetches missing content from other members, and keeps it. Files that this machine has \
already with the same size and time are skipped. So the same command continues after an \
interruption.

Examples:
  meshwork files get photos/holiday.mp4            to ./holiday.mp4
  meshwork files get photos/album/ -o ~/Pictures   to ~/Pictures/album/...
  meshwork files get photos/cat.jpg -o - | display")]
pub(crate) struct FilesGetArgs {
    /// Files, such as photos/cat.jpg, or folders, such as photos/album/
    #[arg(required = true, value_parser = place_of, value_name = "FILE")]
    from: Vec<Prefix>,
    /// Where to put the copies: a folder, or the new name of a single file; `-` is standard output
    #[arg(long, short, default_value = ".", value_name = "PATH")]
    output: PathBuf,
    #[command(flatten)]
    overwrite: Overwrite,
    #[command(flatten)]
    reach: Reach,
}

/// A file in the mesh, and the place of its copy.
#[derive(Clone, Debug)]
struct RemoteFile {
    file: ListedFile,
    key: Key,
    /// The place that the user has chosen.
    output: PathBuf,
    /// The path below it. It is empty for a file that the user has named.
    below: PathBuf,
}

/// The number of bytes that are copied in one step.
const STEP_BYTES: usize = 256 << 10;

pub(crate) fn run(folder: &Path, args: &FilesGetArgs) -> Result<(), Failure> {
    if !args.is_one_file() && args.output == Path::new("-") {
        let message = "standard output has room for one file: name a folder with --output";
        return Err(Failure::new(Exit::Usage, message));
    }
    let door = NodeClient::open(folder)?;
    let (mut files, mut problems) = (Vec::new(), Vec::new());
    for from in &args.from {
        args.find(&door, from, |file, below| {
            match key::of_bytes(&file.key).zip(below) {
                Some((key, below)) => files.push(RemoteFile {
                    file,
                    key,
                    output: args.output.clone(),
                    below,
                }),
                None => problems.push(format!("{}: the name cannot be a path", name(&file))),
            }
        })?;
    }
    let total = files.len();
    files.retain(|file| !file.is_here());
    let skipped = total - files.len();
    let bytes = files.iter().map(|file| file.file.bytes).sum();
    let bar = progress::of_bytes(bytes);
    let length = |file: &RemoteFile| file.file.bytes;
    let copied = copy_all(files, length, &mut problems, |file| {
        bar.set_message(name(&file.file));
        file.copy(&door, args, &bar)
    });
    bar.finish_and_clear();
    output::person(format_args!(
        "{} copied, {skipped} unchanged",
        output::counted(copied?.len(), "file")
    ));
    let hint = "the same command copies only the rest. To replace existing files, add --force";
    report(&problems, hint)
}

impl FilesGetArgs {
    /// Passes the files of a place to a function, with their paths below the output. Names that
    /// cannot be paths have none.
    fn find(
        &self,
        door: &NodeClient,
        from: &Prefix,
        mut take: impl FnMut(ListedFile, Option<PathBuf>),
    ) -> Result<(), Failure> {
        let search = FileSearch {
            door,
            reach: &self.reach,
            with_places: false,
        };
        let (place, last) = (prefix_bytes(from), last_part(from));
        if is_folder(from) {
            let mut is_found = false;
            search.each(&place, |file| {
                let rest = file.key.0.strip_prefix(&*place).unwrap_or_default();
                let below = local_path(&[&*last, b"/", rest].concat());
                take(file, below);
                is_found = true;
                Ok(())
            })?;
            return is_found.then_some(()).ok_or_else(|| {
                Failure::new(Exit::NotFound, format!("there is no file below {from}"))
            });
        }
        let Some(file) = search.one(&place)? else {
            let missing = Failure::new(Exit::NotFound, format!("there is no file {from}"));
            if search.first(&[&*place, b"/"].concat())?.is_some() {
                return Err(missing.hint(format!("to copy the folder, add a slash: {from}/")));
            }
            return Err(match key::of_bytes(&Bytes(place.into())) {
                Some(key) => with_nearest(door, &key, missing),
                None => missing,
            });
        };
        let below = match self.names_one_file() {
            true => Some(PathBuf::new()),
            false => local_path(&last),
        };
        take(file, below);
        Ok(())
    }

    fn is_one_file(&self) -> bool {
        self.from.len() == 1 && !self.from.iter().any(is_folder)
    }

    /// Whether the output is the new name of a single file.
    fn names_one_file(&self) -> bool {
        let has_slash = self
            .output
            .to_string_lossy()
            .ends_with(std::path::is_separator);
        self.from.len() == 1 && !has_slash && !self.output.is_dir()
    }
}

impl RemoteFile {
    fn path(&self) -> PathBuf {
        match self.below.as_os_str().is_empty() {
            true => self.output.clone(),
            false => self.output.join(&self.below),
        }
    }

    /// Whether the file marks a folder that may be empty.
    fn is_folder(&self) -> bool {
        self.file.bytes == 0 && self.key.name().ends_with(b"/")
    }

    /// Whether this machine has the file already.
    fn is_here(&self) -> bool {
        let found = fs::symlink_metadata(self.path());
        found.is_ok_and(|found| {
            if self.is_folder() {
                return found.is_dir();
            }
            let (there, here) = (FileFacts::listed(&self.file), FileFacts::of_disk(&found));
            found.is_file() && (there.bytes, there.modified_ms) == (here.bytes, here.modified_ms)
        })
    }

    fn copy(&self, door: &NodeClient, args: &FilesGetArgs, bar: &ProgressBar) -> CopiedFile<()> {
        let copied = self.make_folders().and_then(|()| match self.is_folder() {
            true => make_folder(&self.path()),
            false => self.receive(door, args, bar),
        });
        let is_alone =
            |failure: &Failure| failure.code.as_deref() == Some(ONE_FILE) && !args.is_one_file();
        match copied {
            Ok(()) => Ok(Ok(())),
            // A full disk or a stopped node concerns all files.
            Err(failure)
                if matches!(failure.exit, Exit::Failed | Exit::NoNode) && !is_alone(&failure) =>
            {
                Err(failure)
            }
            Err(failure) => Ok(Err(format!("{}: {}", name(&self.file), failure.message))),
        }
    }

    /// Creates the folders of the copy. The names come from other members, so a symbolic link must
    /// not lead out of the output folder.
    fn make_folders(&self) -> Result<(), Failure> {
        let Some(parent) = self.below.parent() else {
            return Ok(());
        };
        let mut folder = self.output.clone();
        make_folder(&folder)?;
        for part in parent {
            folder.push(part);
            make_folder(&folder)?;
            refuse_link(&folder)?;
        }
        refuse_link(&self.path())
    }

    fn receive(
        &self,
        door: &NodeClient,
        args: &FilesGetArgs,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let mode = if self.file.executable { 0o777 } else { 0o666 };
        let mut copy = OutputFile::create_with(&self.path(), args.overwrite, mode)?;
        // The file may have changed since it was listed. Then the node reports it.
        let path = args.reach.path("files", &self.key);
        let path = path.with("hash", &self.file.hash);
        let (mut content, mut left) = (door.stream(path)?, self.file.bytes);
        let mut buffer = vec![0; STEP_BYTES];
        loop {
            let count = content.read(&mut buffer).map_err(|error| cut_off(&error))?;
            let Some(read) = buffer.get(..count).filter(|read| !read.is_empty()) else {
                break;
            };
            let written = copy.write_all(read);
            written.map_err(|error| unwritable(copy.name(), &error))?;
            bar.inc(count as u64);
            left = left.saturating_sub(count as u64);
        }
        if left > 0 {
            return Err(cut_off(&io::ErrorKind::UnexpectedEof.into()));
        }
        copy.set_modified(time_of(self.file.modified_ms))?;
        copy.finish()
    }
}

fn name(file: &ListedFile) -> String {
    show::text(&file.key)
}

/// The failure if the node cannot get the rest of a content.
fn cut_off(error: &io::Error) -> Failure {
    let message = format!(
        "the content ended early, because no reachable member has the rest or the node has stopped ({error})"
    );
    Failure::new(Exit::Unavailable, message)
}

/// Returns the path for a name in the mesh, or `None` if it could lead anywhere else. The name of a
/// folder ends with a slash, and that of a whole namespace with two.
fn local_path(name: &[u8]) -> Option<PathBuf> {
    let name = name.strip_suffix(b"/").unwrap_or(name);
    let name = name.strip_suffix(b"/").unwrap_or(name);
    platform::local_path(&FolderPath::new(name).ok()?)
}

fn make_folder(folder: &Path) -> Result<(), Failure> {
    let made = fs::create_dir_all(folder);
    made.map_err(|error| unwritable(&folder.display().to_string(), &error))
}

fn refuse_link(path: &Path) -> Result<(), Failure> {
    match fs::symlink_metadata(path).is_ok_and(|found| found.is_symlink()) {
        true => {
            let message = format!("{} is a symbolic link", path.display());
            Err(Failure::new(Exit::Refused, message))
        }
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_stay_below_the_output_are_paths() {
        assert_eq!(local_path(b"a/b c"), Some("a/b c".into()));
        assert_eq!(local_path(b"a/b/"), Some("a/b".into()));
        for name in [
            &b""[..],
            b"..",
            "../a".as_bytes(),
            b"a//b",
            b"a/.",
            b"/a",
            b"a/\0",
        ] {
            assert_eq!(local_path(name), None, "{name:?}");
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_link_cannot_lead_a_copy_out_of_the_output() {
        let folder = tempfile::tempdir().unwrap();
        let (output, outside) = (folder.path().join("out"), folder.path().join("outside"));
        fs::create_dir_all(output.join("album")).unwrap();
        fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, output.join("album/link")).unwrap();
        let file = |below: &str| RemoteFile {
            file: ListedFile::default(),
            key: Key::new("photos", below.as_bytes()).unwrap(),
            output: output.clone(),
            below: below.into(),
        };
        file("album/new/a").make_folders().unwrap();
        assert!(output.join("album/new").is_dir());
        for below in ["album/link/a/b", "album/link"] {
            let refused = file(below).make_folders().unwrap_err();
            assert_eq!(refused.exit, Exit::Refused, "{below}");
        }
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    }
}
