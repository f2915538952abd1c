//! Downloads of files, piece by piece into a partial file beside the target.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use meshwork_leaf_core::{FILE_PIECE_BYTES_MAX, FilePiece, FileRange, NoFile};
use meshwork_sync::Key;

use crate::error::LeafError;
use crate::leaf::Leaf;
use crate::piece_size::{PIECE_BYTES_MIN, PieceSize};
use crate::platform::{flush_folder, make_executable, spare_bytes};
use crate::state::Place;

/// A file that is complete and verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Downloaded {
    /// Its length.
    pub bytes: u64,
    /// Its BLAKE3 hash, as `b3sum` computes it.
    pub hash: [u8; 32],
    /// `false` if the path had this content already.
    pub is_new: bool,
}

/// The file `.NAME.HASH.part`. It is durable up to its last multiple of [`FLUSHED_EVERY`] but one.
struct PartialFile {
    file: File,
    path: PathBuf,
    bytes: u64,
}

const PATIENCE: Duration = Duration::from_secs(90);
const FLUSHED_EVERY: u64 = FILE_PIECE_BYTES_MAX as u64;
const SECOND: Duration = Duration::from_secs(1);

impl Leaf {
    /// Downloads a file of the mesh to a path, in constant memory. The leaf needs the right to read
    /// its key.
    ///
    /// The path gets the file at once, after its hash was verified. After an error or a power cut,
    /// the next call continues, unless the file is withdrawn meanwhile, which frees its space.
    /// Downloads of several threads run one after the other.
    ///
    /// # Errors
    /// [`LeafError::NoFile`], [`LeafError::NotAllowed`], [`LeafError::Io`] for the path, or
    /// [`LeafError::NotDownloaded`] after 90 s without progress. The path is then unchanged.
    pub fn download(&self, key: &str, path: impl AsRef<Path>) -> Result<Downloaded, LeafError> {
        self.download_with(key, path, PATIENCE, |_, _| {})
    }

    /// Does the same as [`download`](Self::download) with another time without progress, and
    /// reports the bytes so far and the length of the file.
    ///
    /// # Errors
    /// The same as for [`download`](Self::download).
    pub fn download_with(
        &self,
        key: &str,
        path: impl AsRef<Path>,
        patience: Duration,
        mut report: impl FnMut(u64, u64),
    ) -> Result<Downloaded, LeafError> {
        let path = path.as_ref();
        let failed = |error| LeafError::Io(path.into(), error);
        let resolve = || Place::default().join(key).resolve(&self.shared.lock());
        let turn = self.shared.downloading.lock();
        let mut parts = turn.unwrap_or_else(PoisonError::into_inner);
        let free_if_withdrawn = |error: &LeafError| {
            if matches!(error, LeafError::NoFile(_) | LeafError::NotAllowed(_)) {
                drop(only_part(path, &[0; 32]));
            }
        };
        let mut size = PieceSize::new(FILE_PIECE_BYTES_MAX, SECOND);
        let mut has_failed = false;
        loop {
            let resolved = resolve()?;
            let key = Key::parse(&resolved)?;
            let file = self.piece(&key, 0, 0, patience);
            // The first contact after a sleep brings the present labels.
            if resolve()? != resolved {
                continue;
            }
            let file = file.inspect_err(free_if_withdrawn)?;
            let mut downloaded = Downloaded {
                bytes: file.file_bytes,
                hash: file.root,
                is_new: false,
            };
            if has_content(path, &file) {
                // A rollback has ended the download of another version.
                drop(only_part(path, &file.root).and_then(fs::remove_file));
                return Ok(downloaded);
            }
            let mut partial = PartialFile::open(path, &file).map_err(failed)?;
            if file.file_bytes > PIECE_BYTES_MIN.into() {
                parts.insert(&partial.path, &(key.clone(), file.root));
            }
            while partial.bytes < file.file_bytes {
                report(partial.bytes, file.file_bytes);
                let begun = Instant::now();
                let piece = self.piece(&key, partial.bytes, size.bytes, patience);
                let piece = piece.inspect_err(free_if_withdrawn)?;
                size.adapt(begun.elapsed());
                // The file was replaced in the meantime.
                if piece.root != file.root {
                    break;
                }
                partial.append(&piece.data).map_err(failed)?;
            }
            if partial.bytes < file.file_bytes {
                continue;
            }
            downloaded.is_new = partial.finish(path, &file).map_err(failed)?;
            if downloaded.is_new {
                report(file.file_bytes, file.file_bytes);
                return Ok(downloaded);
            }
            // The first mismatch may come from damage to the part of an earlier call.
            if std::mem::replace(&mut has_failed, true) {
                let reason = "its content does not match its hash: check the disk of this device";
                return Err(LeafError::NotDownloaded(key.to_string(), reason.into()));
            }
        }
    }

    fn piece(
        &self,
        key: &Key,
        offset: u64,
        bytes: u32,
        patience: Duration,
    ) -> Result<FilePiece, LeafError> {
        let begun = Instant::now();
        loop {
            if self.is_cancelled() {
                return Err(LeafError::NotDownloaded(
                    key.to_string(),
                    "it was cancelled".into(),
                ));
            }

            let mut state = self.shared.lock();
            let key = key.clone();
            let name = key.to_string();
            state.device.wanted = Some(FileRange { key, offset, bytes });
            state.contact.callers += 1;
            drop(state);
            self.shared.wake();
            let left = patience.saturating_sub(begun.elapsed());
            let mut state = self
                .shared
                .wait(left, |it| it.device.answer.is_some() || self.is_cancelled());
            state.contact.callers -= 1;
            state.device.wanted = None;
            let reason = match state.device.answer.take() {
                Some(Ok(piece)) if bytes == 0 || offset >= piece.file_bytes => return Ok(piece),
                Some(Ok(piece)) if !piece.data.is_empty() => return Ok(piece),
                Some(Err(NoFile::NotAllowed)) => return Err(LeafError::NotAllowed(name)),
                Some(Err(NoFile::Missing)) => return Err(LeafError::NoFile(name)),
                Some(Ok(_) | Err(NoFile::Unavailable)) => {
                    "no reachable member has its content".into()
                }
                None => state.device_delay(),
            };
            drop(state);
            if begun.elapsed() + SECOND >= patience {
                return Err(LeafError::NotDownloaded(name, reason));
            }
            self.shared.wait(SECOND, |_| self.is_cancelled()).folder()?;
        }
    }
}

fn has_content(path: &Path, wanted: &FilePiece) -> bool {
    fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() == wanted.file_bytes)
        && hash_of(path).is_ok_and(|it| it == wanted.root)
}

fn hash_of(path: &Path) -> io::Result<blake3::Hash> {
    let mut file = BufReader::with_capacity(64 << 10, File::open(path)?);
    let mut hasher = blake3::Hasher::new();
    loop {
        let bytes = match file.fill_buf() {
            Ok([]) => return Ok(hasher.finalize()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            bytes => bytes?,
        };
        hasher.update(bytes);
        let count = bytes.len();
        file.consume(count);
    }
}

fn folder_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Returns the path for the part of this content, and removes the parts of other contents.
fn only_part(target: &Path, hash: &[u8; 32]) -> io::Result<PathBuf> {
    let (folder, mut begin) = (folder_of(target), OsString::from("."));
    begin.push(target.file_name().ok_or(io::ErrorKind::InvalidFilename)?);
    let mut name = begin.clone();
    let hash = HEXLOWER.encode(hash.split_at(8).0);
    name.push(format!(".{hash}.part"));
    for entry in fs::read_dir(folder)?.flatten() {
        let other = entry.file_name();
        let end = other.as_encoded_bytes();
        let end = end.strip_prefix(begin.as_encoded_bytes());
        let hash = end.and_then(|it| it.strip_prefix(b".")?.strip_suffix(b".part"));
        let is_hash = |it: &[u8]| it.len() == 16 && HEXLOWER.decode(it).is_ok();
        if other != name && hash.is_some_and(is_hash) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(folder.join(name))
}

impl PartialFile {
    /// Continues the part of this content.
    fn open(target: &Path, wanted: &FilePiece) -> io::Result<Self> {
        if fs::metadata(target).is_ok_and(|it| !it.is_file()) {
            return Err(io::Error::other("it is no regular file"));
        }
        let (folder, path) = (folder_of(target), only_part(target, &wanted.root)?);
        let before = fs::metadata(&path).map_or(0, |it| it.len());
        if wanted.file_bytes.saturating_sub(before) > spare_bytes(folder) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)?;
        // After a power cut, the end of the file may have any content.
        let bytes = (before / FLUSHED_EVERY).saturating_sub(1) * FLUSHED_EVERY;
        file.set_len(bytes)?;
        file.seek(SeekFrom::Start(bytes))?;
        flush_folder(folder)?;
        Ok(Self { file, path, bytes })
    }

    fn append(&mut self, data: &[u8]) -> io::Result<()> {
        self.file.write_all(data)?;
        let before = self.bytes / FLUSHED_EVERY;
        self.bytes += data.len() as u64;
        match self.bytes / FLUSHED_EVERY > before {
            true => self.file.sync_data(),
            false => Ok(()),
        }
    }

    /// Moves the file to its target, or removes it if its hash is wrong. Returns whether it fits.
    fn finish(self, target: &Path, wanted: &FilePiece) -> io::Result<bool> {
        if wanted.is_executable {
            make_executable(&self.file)?;
        }
        self.file.sync_all()?;
        drop(self.file);
        if !has_content(&self.path, wanted) {
            return fs::remove_file(&self.path).map(|()| false);
        }
        fs::rename(&self.path, target)?;
        flush_folder(folder_of(target)).map(|()| true)
    }
}
