//! Uploads, as applications use them.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::PoisonError;

use meshwork_leaf_core::UploadRefusal;
use meshwork_leaf_core::internals::may_upload;
use meshwork_leaf_core::internals::{OfferedFile, REPLACED_VERSIONS_MAX};
use meshwork_sync::Key;
use meshwork_sync::internals::file_body;

use super::spool::SpoolHeader;
use crate::channel::random;
use crate::error::LeafError;
use crate::leaf::Leaf;
use crate::state::{Place, State};

/// A file that waits on the device, because the mesh does not have it durably yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Upload {
    /// Its key, without placeholders.
    pub key: String,
    /// Its length.
    pub bytes: u64,
    /// The number of bytes that a member has. After a start, it is 0 until a member has answered.
    pub sent: u64,
    /// Whether a member has the whole file, and has yet to pass it on to the others.
    pub is_held: bool,
    /// The reason why the mesh does not take the file. The leaf keeps trying.
    pub refusal: Option<UploadRefusal>,
}

impl Leaf {
    /// Uploads a file to a key that the leaf may write, in constant memory and also offline.
    ///
    /// The call returns once the leaf has a copy on its disk, so the caller may then delete the
    /// file. The leaf sends the copy in the background, continues after cuts and restarts, and
    /// drops the copy when the mesh has the file durably. Changes and readings overtake it.
    ///
    /// A waiting upload to the same key is replaced, unless it is being sent. The copies of several
    /// threads are made one after the other.
    ///
    /// With only the right to append, the key must be new, and must not contain `/@`, which marks
    /// the entries of logs.
    ///
    /// ```no_run
    /// # let leaf = meshwork_leaf::Leaf::open("data")?;
    /// leaf.upload("photos/{name}/0001.jpg", "/tmp/photo.jpg")?;
    /// # Ok::<(), meshwork_leaf::LeafError>(())
    /// ```
    ///
    /// # Errors
    /// [`LeafError::NotAllowed`], [`LeafError::UploadsFull`], or [`LeafError::Io`]. Nothing is
    /// uploaded then.
    pub fn upload(&self, key: &str, path: impl AsRef<Path>) -> Result<(), LeafError> {
        let path = path.as_ref();
        let failed = |error| LeafError::Io(path.into(), error);

        // Opening a pipe would block, and a device file may never end.
        let found = fs::metadata(path).map_err(failed)?;
        if !found.is_file() {
            return Err(failed(io::Error::other("it is no regular file")));
        }
        self.enqueue(key, File::open(path).map_err(failed)?, found.len())
    }

    /// Does the same as [`upload`](Self::upload) with a content in memory.
    ///
    /// # Errors
    /// The same as for [`upload`](Self::upload).
    pub fn upload_bytes(&self, key: &str, content: &[u8]) -> Result<(), LeafError> {
        self.enqueue(key, content, content.len() as u64)
    }

    /// Returns the waiting uploads with their progress, the oldest first.
    pub fn uploads(&self) -> Vec<Upload> {
        self.shared.lock().device.uploads.list()
    }

    /// Drops the waiting uploads to a key, and returns whether there were any. A file that was sent
    /// completely may still appear in the mesh. The member deletes the part that it has received.
    ///
    /// # Errors
    /// The name is not that of a key, or the disk has failed.
    pub fn cancel_upload(&self, key: &str) -> Result<bool, LeafError> {
        let mut state = self.shared.lock();
        let folder = state.folder()?;
        let key = Key::parse(&Place::default().join(key).resolve(&state)?)?;

        let cancelled = state.device.uploads.cancel(&key);
        drop(state);
        self.shared.wake();
        cancelled.map_err(|error| LeafError::Io(folder, error))
    }

    fn enqueue(&self, key: &str, source: impl Read, bytes: u64) -> Result<(), LeafError> {
        let folder = self.shared.lock().folder()?;

        // Two concurrent copies would both count on the same room.
        let turn = self.shared.spooling.lock();
        let _turn = turn.unwrap_or_else(PoisonError::into_inner);

        let state = self.shared.lock();
        let id = random().map_err(|error| LeafError::Io(folder.clone(), error))?;
        let header = describe(&state, key, u64::from_le_bytes(id))?;
        let spool = state.device.uploads.spool.clone();
        let room = state.device.uploads.room_for(&header.file.key);
        let room = room.map(|it| it.min(spool.room()));
        drop(state);

        // The copy may take minutes, in which other calls and the sync continue.
        let copy = match room {
            Some(room) if bytes <= room => spool.write(header, source, room),
            _ => Err(io::ErrorKind::StorageFull.into()),
        };

        let mut state = self.shared.lock();
        if let Err(closed) = state.folder() {
            drop(copy.and_then(|it| it.remove()));
            return Err(closed);
        }

        let uploads = &mut state.device.uploads;
        let pushed = copy.and_then(|it| uploads.push(it)).map_err(|error| {
            if error.kind() != io::ErrorKind::StorageFull {
                return LeafError::Io(folder, error);
            }
            uploads.was_full = true;
            LeafError::UploadsFull {
                bytes,
                room: room.unwrap_or(0),
                waiting: uploads.len(),
            }
        });
        drop(state);
        self.shared.wake();
        pushed
    }
}

/// Returns the header of a new upload, still without the length and the hash.
fn describe(state: &State, key: &str, id: u64) -> Result<SpoolHeader, LeafError> {
    let replica = &state.core.replica;
    let author = replica.identity().id;
    let text = Place::default().join(key).resolve(state)?;
    let key = Key::parse(&text)?;
    if !may_upload(replica.grants(), author, &key) {
        return Err(LeafError::NotAllowed(text));
    }

    let register = replica.get(&key).and_then(|it| it.as_register());
    let versions = register.into_iter().flat_map(|it| it.siblings());
    let roots = versions.filter_map(|it| file_body(&key, it.2)?.first_chunk().copied());
    let replaces = roots.take(REPLACED_VERSIONS_MAX).collect();

    let clocks = state.clocks();
    let file = OfferedFile {
        id,
        key,
        bytes: 0,
        root: [0; 32],
        modified_ms: state.core.day_ms(clocks.now_ms, clocks.wall_ms),
        replaces,
    };
    Ok(SpoolHeader { author, file })
}
