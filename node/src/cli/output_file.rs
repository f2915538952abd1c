//! The output files of commands.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use meshwork::internals::store::explained;
use tempfile::{Builder, NamedTempFile};

use super::exit::{Exit, Failure};
use super::unfinished::UnfinishedFile;
use meshwork::internals::platform;

/// The destination of a command's output.
///
/// A regular file appears complete or not at all. By default, only its owner may read it. `-` is
/// standard output. Pipes, devices and file descriptors are written to directly, and never
/// replaced. A symbolic link stays, and the file that it leads to is written.
#[derive(Debug)]
pub(crate) struct OutputFile {
    shown: String,
    to: OutputTarget,
}

#[derive(Debug)]
enum OutputTarget {
    Standard,
    Stream(File),
    Regular {
        path: PathBuf,
        beside: NamedTempFile,
        overwrite: Overwrite,
        _unfinished: UnfinishedFile,
    },
}

/// Whether to replace an existing regular file.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Overwrite {
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
}

impl Overwrite {
    /// For commands that always replace the file.
    pub(crate) const ALWAYS: Self = Self { force: true };
}

impl OutputFile {
    /// Writes a whole file.
    pub(crate) fn write_whole(
        path: &Path,
        overwrite: Overwrite,
        bytes: &[u8],
    ) -> Result<(), Failure> {
        let mut file = Self::create(path, overwrite)?;
        let written = file.write_all(bytes).and_then(|()| file.flush());
        written.map_err(|error| unwritable(file.name(), &error))?;
        file.finish()
    }

    /// Opens the destination. A regular file stays unchanged until [`OutputFile::finish`].
    pub(crate) fn create(path: &Path, overwrite: Overwrite) -> Result<Self, Failure> {
        Self::create_with(path, overwrite, OWNER_ONLY)
    }

    /// Opens the destination. A new regular file gets this mode, without the bits of the umask.
    pub(crate) fn create_with(
        path: &Path,
        overwrite: Overwrite,
        mode: u32,
    ) -> Result<Self, Failure> {
        let shown = match is_standard(path) {
            true => "standard output".to_owned(),
            false => path.display().to_string(),
        };
        let to = match is_standard(path) {
            true => OutputTarget::Standard,
            false => OutputTarget::open(path, overwrite, mode)?,
        };
        Ok(Self { shown, to })
    }

    /// The name of the file in messages.
    pub(crate) fn name(&self) -> &str {
        &self.shown
    }

    /// Whether the file is standard output. Messages then belong on standard error.
    pub(crate) const fn is_standard_output(&self) -> bool {
        matches!(self.to, OutputTarget::Standard)
    }

    /// Sets the time of the last change of a regular file.
    pub(crate) fn set_modified(&self, time: SystemTime) -> Result<(), Failure> {
        let OutputTarget::Regular { beside, .. } = &self.to else {
            return Ok(());
        };
        let set = beside.as_file().set_modified(time);
        set.map_err(|error| unwritable(&self.shown, &error))
    }

    /// Completes the file. A regular file is synced to the disk, and only then gets its name.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        let Self { shown, to } = self;
        let finished = match to {
            OutputTarget::Standard => io::stdout().flush(),
            OutputTarget::Stream(mut file) => file.flush(),
            OutputTarget::Regular {
                path,
                beside,
                overwrite,
                _unfinished,
            } => place(beside, &path, overwrite).map_err(|error| explained(&path, error)),
        };
        finished.map_err(|error| unwritable(&shown, &error))
    }
}

impl Write for OutputFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.to {
            OutputTarget::Standard => io::stdout().write(bytes),
            OutputTarget::Stream(file) => file.write(bytes),
            OutputTarget::Regular { beside, .. } => beside.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.to {
            OutputTarget::Standard => io::stdout().flush(),
            OutputTarget::Stream(file) => file.flush(),
            OutputTarget::Regular { beside, .. } => beside.flush(),
        }
    }
}

impl OutputTarget {
    fn open(path: &Path, overwrite: Overwrite, mode: u32) -> Result<Self, Failure> {
        let shown = path.display().to_string();
        let failed = |error| unwritable(&shown, &explained(path, error));
        let found = fs::metadata(path);
        if found.as_ref().is_ok_and(fs::Metadata::is_dir) {
            let message = format!("{shown} is a folder");
            return Err(Failure::new(Exit::Refused, message).hint("name a file in that folder"));
        }
        if is_descriptor(path) || found.as_ref().is_ok_and(|found| !found.is_file()) {
            let mut options = OpenOptions::new();
            let stream = options.append(true).open(path).map_err(failed)?;
            return Ok(Self::Stream(stream));
        }
        if found.is_ok() && !overwrite.force {
            let message = format!("the file {shown} exists already");
            return Err(Failure::new(Exit::Refused, message)
                .hint("choose another name, or replace the file with --force"));
        }
        let path = linked(path).map_err(failed)?;
        let folder = match path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        // On Windows, `tempfile` takes long paths only in the canonical form.
        let folder = fs::canonicalize(folder).unwrap_or_else(|_| folder.to_path_buf());
        let beside = Builder::new().make_in(folder, |path| platform::create_with_mode(path, mode));
        let beside = beside.map_err(failed)?;
        if mode == OWNER_ONLY && matches!(platform::exposed_mode(beside.as_file()), Ok(Some(_))) {
            super::output::note(format_args!(
                "# other users can read {shown}, because its disk sets the permissions"
            ));
        }
        Ok(Self::Regular {
            _unfinished: UnfinishedFile::new(beside.path()),
            beside,
            path,
            overwrite,
        })
    }
}

/// Syncs a temporary file to the disk, and gives it its final name.
fn place(beside: NamedTempFile, path: &Path, overwrite: Overwrite) -> io::Result<()> {
    platform::flush_file(beside.as_file())?;
    let name = path
        .file_name()
        .filter(|_| !path.to_string_lossy().ends_with('/'));
    let path = beside
        .path()
        .with_file_name(name.ok_or(io::ErrorKind::NotADirectory)?);
    let mut unnamed = Some(beside.into_temp_path());
    platform::retry_held(|| {
        let beside = unnamed.take().ok_or(io::ErrorKind::NotFound)?;
        let named = match overwrite.force {
            true => beside.persist(&path),
            false => beside.persist_noclobber(&path).or_else(|failed| {
                // Some disks have neither an exclusive rename nor hard links.
                match fs::symlink_metadata(&path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        failed.path.persist(&path)
                    }
                    _ => Err(failed),
                }
            }),
        };
        named.map_err(|failed| {
            unnamed = Some(failed.path);
            failed.error
        })
    })?;
    // The name is durable only with its directory, which a drop box does not let us open.
    match path.parent().map_or(Ok(()), platform::sync_folder) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Follows symbolic links. The target may not exist yet. Other paths are returned unchanged.
fn linked(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_path_buf();
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else {
            return Ok(path);
        };
        path = match path.parent() {
            Some(folder) => folder.join(target),
            None => target,
        };
    }
    Err(io::Error::other("too many symbolic links"))
}

fn is_standard(path: &Path) -> bool {
    let mut names = platform::STDOUT_PATHS.iter().chain(&["-"]);
    names.any(|name| path == Path::new(name))
}

/// Whether a path is an open file descriptor of this process. Even a regular file is then written
/// to directly, because its owner continues to use it.
pub(super) fn is_descriptor(path: &Path) -> bool {
    platform::DESCRIPTOR_PATHS
        .iter()
        .any(|folder| path.starts_with(folder))
}

pub(crate) fn unwritable(name: &str, error: &io::Error) -> Failure {
    let message = match error.kind() == io::ErrorKind::BrokenPipe {
        true => format!("{name} was closed before all data was written"),
        false => format!("{name} cannot be written: {error}"),
    };
    let concerns_disk = matches!(
        error.kind(),
        io::ErrorKind::StorageFull
            | io::ErrorKind::QuotaExceeded
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::BrokenPipe
    );
    Failure {
        code: (!concerns_disk).then(|| ONE_FILE.into()),
        ..Failure::new(Exit::Failed, message)
    }
}

/// The code of a failure after which other files may still be writable.
pub(crate) const ONE_FILE: &str = "unwritable";

/// The mode of files that only their owner may read and write.
const OWNER_ONLY: u32 = 0o600;
/// The same limit as on Linux.
const LINKS_MAX: usize = 40;

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const KEEP: Overwrite = Overwrite { force: false };
    const FORCE: Overwrite = Overwrite::ALWAYS;

    fn write(path: &Path, text: &str, overwrite: Overwrite) -> Result<(), Failure> {
        OutputFile::write_whole(path, overwrite, text.as_bytes())
    }

    #[test]
    fn a_link_stays_and_what_it_leads_to_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let (link, target) = (folder.path().join("link"), folder.path().join("target"));
        symlink("target", &link).unwrap();
        write(&link, "first", KEEP).unwrap();
        assert_eq!(write(&link, "no", KEEP).unwrap_err().exit, Exit::Refused);
        write(&link, "second", FORCE).unwrap();
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
        assert_eq!(fs::read_to_string(&target).unwrap(), "second");
        assert_eq!(
            write(folder.path(), "", FORCE).unwrap_err().exit,
            Exit::Refused
        );
    }

    #[test]
    fn a_device_is_written_to_without_force() {
        write(Path::new("/dev/null"), "x", KEEP).unwrap();
        let found = fs::metadata("/dev/null").unwrap();
        assert!(!found.is_file());
    }

    #[test]
    fn a_file_that_is_not_finished_leaves_the_old_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        write(&path, "old", KEEP).unwrap();
        let mut file = OutputFile::create(&path, FORCE).unwrap();
        file.write_all(b"new").unwrap();
        drop(file);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
    }
}
