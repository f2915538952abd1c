//! The entries of an open directory. No call follows a link or a junction.
//!
//! The calls take paths. The handle of a directory does not share deletion, so no program can
//! replace a part of its path meanwhile.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use meshwork_folder::is_name_on_windows;
use winsafe::co::{ERROR, FILE_ATTRIBUTE, FILE_FLAG, FILE_SHARE};

use super::access::{copy_list, restrict};
use super::files::{flush_folder, is_one_of, number_of, os_error, rename, retry_held};
use crate::platform::beneath::{DiskEntry, EntryType, FileAudience, FileUse};

/// An open directory.
#[derive(Debug)]
pub struct OpenDirectory {
    handle: File,
    /// The path begins with `\\?\`, so the system neither limits nor interprets it.
    pub(super) path: PathBuf,
}

/// The beginning of 1970, in units of 100 ns since 1601.
const UNIX_EPOCH: i64 = 116_444_736_000_000_000;

impl DiskEntry {
    /// Returns the entry of an open file.
    pub fn of_file(file: &File) -> io::Result<Self> {
        let found = file.metadata()?;
        let nanoseconds = |time: u64| {
            time.cast_signed()
                .saturating_sub(UNIX_EPOCH)
                .saturating_mul(100)
        };
        Ok(Self {
            kind: match (found.is_symlink(), found.is_dir()) {
                (true, _) => EntryType::Symlink,
                (false, true) => EntryType::Directory,
                (false, false) => EntryType::File,
            },
            bytes: found.len(),
            modified_ns: nanoseconds(found.last_write_time()),
            accessed_ns: nanoseconds(found.last_access_time()),
            changed_ns: nanoseconds(found.last_write_time()),
            inode: number_of(file)?.1,
            audience: FileAudience::All,
            is_executable: false,
        })
    }
}

impl OpenDirectory {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let Self { handle, path } = Self::hold(path.to_path_buf())?;
        let path = fs::canonicalize(path)?;
        Ok(Self { handle, path })
    }

    fn hold(path: PathBuf) -> io::Result<Self> {
        let shared = FILE_SHARE::READ | FILE_SHARE::WRITE;
        let handle = unfollowed()
            .read(true)
            .share_mode(shared.raw())
            .open(&path)
            .map_err(or_busy)?;
        match handle.metadata()?.is_dir() {
            true => Ok(Self { handle, path }),
            false => Err(ErrorKind::NotADirectory.into()),
        }
    }

    pub(crate) fn reopen(&self) -> io::Result<Self> {
        Self::hold(self.path.clone())
    }

    pub(crate) fn enter(&self, name: &[u8]) -> io::Result<Self> {
        Self::hold(self.path_of(name)?)
    }

    pub(crate) fn number(&self) -> io::Result<(u64, u64)> {
        number_of(&self.handle)
    }

    /// Returns the path of an entry. A short name such as `MESHWO~1` is refused if it stands for an
    /// entry with another name.
    pub(super) fn path_of(&self, name: &[u8]) -> io::Result<PathBuf> {
        let local = local_name(name).ok_or(ErrorKind::InvalidFilename)?;
        let path = self.path.join(local);
        let may_be_short = name.windows(2).any(|it| matches!(it, [b'~', b'0'..=b'9']));
        if may_be_short && let Ok(long) = winsafe::GetLongPathName(text(&path)?) {
            let lower = |name: &OsStr| name.to_string_lossy().to_lowercase();
            if Path::new(&long).file_name().map(lower) != Some(lower(local)) {
                return Err(ErrorKind::AlreadyExists.into());
            }
        }
        Ok(path)
    }

    /// Reads the names in the directory gradually.
    pub fn each_name(&self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>> + use<>> {
        Ok(fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().into_encoded_bytes())))
    }

    /// Returns an entry, or `None` if it does not exist.
    pub fn entry(&self, name: &[u8]) -> io::Result<Option<DiskEntry>> {
        match unfollowed().access_mode(0).open(self.path_of(name)?) {
            Err(error) if is_absent(&error) => Ok(None),
            opened => DiskEntry::of_file(&opened?).map(Some),
        }
    }

    pub(in crate::platform) fn open_file(&self, name: &[u8], purpose: FileUse) -> io::Result<File> {
        let (path, mut options) = (self.path_of(name)?, unfollowed());
        options
            .read(true)
            .write(purpose != FileUse::Read)
            .create_new(purpose == FileUse::Create);
        let file = options.open(&path).map_err(or_busy)?;
        let found = file.metadata()?;
        if found.file_attributes() & FILE_ATTRIBUTE::REPARSE_POINT.raw() == 0 {
            return Ok(file);
        }
        // A file of OneDrive, or a deduplicated file, has its content only through its filter.
        if !found.is_symlink() {
            let filtered = options.custom_flags(0).open(path)?;
            if number_of(&filtered)? == number_of(&file)? {
                return Ok(filtered);
            }
        }
        Err(ErrorKind::NotADirectory.into())
    }

    pub(crate) fn create_directory(&self, name: &[u8]) -> io::Result<()> {
        fs::create_dir(self.path_of(name)?)
    }

    pub(crate) fn rename_new(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<()> {
        let (from, to) = (self.path_of(from)?, target.path_of(to)?);
        retry_held(|| winsafe::MoveFile(text(&from)?, text(&to)?).map_err(os_error))
            .map_err(or_busy)?;
        // A moved file keeps the permissions of its old directory. Only the trash wants this.
        if !to.iter().any(|part| part == ".meshwork")
            && let Err(error) = copy_list(&to, &to)
        {
            tracing::debug!(%error, "a file does not inherit the permissions of its directory");
        }
        Ok(())
    }

    pub(crate) fn replace(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<()> {
        rename(self.path_of(from)?, target.path_of(to)?)
    }

    /// Returns `false`, because Windows cannot exchange two files atomically.
    pub(crate) const fn exchange(&self, _: &[u8], _: &Self, _: &[u8]) -> io::Result<bool> {
        Ok(false)
    }

    pub(crate) fn copy_permissions(&self, from: &[u8], target: &Self, to: &[u8]) -> io::Result<()> {
        match copy_list(&self.path_of(from)?, &target.path_of(to)?) {
            // Most network shares let no user change permissions.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
            copied => copied,
        }
    }

    /// Does nothing, because the group of a file decides no access.
    pub(crate) const fn pass_group_on(&self, _: &File) -> io::Result<()> {
        Ok(())
    }

    /// Makes an entry private for either audience, because no group here stands for the Unix group.
    pub(crate) fn restrict(&self, name: &[u8], _: FileAudience) -> io::Result<()> {
        let path = self.path_of(name)?;
        let found = fs::symlink_metadata(&path)?;
        if found.is_symlink() {
            return Err(ErrorKind::NotADirectory.into());
        }
        restrict(&path, if found.is_dir() { "OICI" } else { "" })
    }

    #[expect(clippy::unused_self, reason = "other systems have links")]
    pub(crate) fn read_link(&self, _: &[u8]) -> io::Result<Vec<u8>> {
        Err(ErrorKind::Unsupported.into())
    }

    /// A link needs a privilege here, and the kind of its target.
    #[expect(
        clippy::unused_self,
        clippy::unnecessary_wraps,
        reason = "other systems have links"
    )]
    pub(crate) const fn create_link(&self, _: &[u8], _: &[u8], _: i64) -> io::Result<bool> {
        Ok(false)
    }

    pub(crate) fn remove_file(&self, name: &[u8]) -> io::Result<()> {
        let path = self.removable(name)?;
        retry_held(|| fs::remove_file(&path))
    }

    pub(crate) fn remove_directory(&self, name: &[u8]) -> io::Result<()> {
        // The system would also remove a junction, and would report a used directory as held.
        if self.enter(name)?.each_name()?.next().is_some() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        let path = self.removable(name)?;
        retry_held(|| fs::remove_dir(&path))
    }

    /// Clears the read-only attribute, which git gives its objects and Explorer a folder with an icon.
    fn removable(&self, name: &[u8]) -> io::Result<PathBuf> {
        let path = self.path_of(name)?;
        if fs::symlink_metadata(&path)?.permissions().readonly() {
            winsafe::SetFileAttributes(text(&path)?, FILE_ATTRIBUTE::NORMAL).map_err(os_error)?;
        }
        Ok(path)
    }

    /// Hides the directory. The files that move into it keep their own permissions.
    pub(crate) fn conceal(&self) -> io::Result<()> {
        let hidden = FILE_ATTRIBUTE::HIDDEN | FILE_ATTRIBUTE::NOT_CONTENT_INDEXED;
        winsafe::SetFileAttributes(text(&self.path)?, hidden).map_err(os_error)
    }

    pub(crate) fn flush(&self) -> io::Result<()> {
        flush_folder(&self.path)
    }
}

pub(crate) fn local_name(part: &[u8]) -> Option<&OsStr> {
    str::from_utf8(part)
        .ok()
        .filter(|_| is_name_on_windows(part))
        .map(OsStr::new)
}

/// Whether an error says that a file, or a folder above it, does not exist. An unreachable drive or
/// share does not count, although its error has the kind `NotFound`.
pub fn is_absent(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotADirectory
        || is_one_of(error, &[ERROR::FILE_NOT_FOUND, ERROR::PATH_NOT_FOUND])
}

/// Returns options that open a link itself, and directories, too.
pub(super) fn unfollowed() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.custom_flags((FILE_FLAG::BACKUP_SEMANTICS | FILE_FLAG::OPEN_REPARSE_POINT).raw());
    options
}

fn or_busy(error: io::Error) -> io::Error {
    match is_one_of(&error, &[ERROR::SHARING_VIOLATION]) {
        true => ErrorKind::ResourceBusy.into(),
        false => error,
    }
}

fn text(path: &Path) -> io::Result<&str> {
    Ok(path.to_str().ok_or(ErrorKind::InvalidFilename)?)
}
