//! The version of each file that a client has seen, and that its next change replaces.
//!
//! Few clients name this version in `If-Match`. Their saves would replace the work that another
//! machine has done since they opened the file.

use std::collections::VecDeque;

use super::client::DavClient;
use super::locks::ShownLocks;
use super::place::DavPlace;
use crate::file_value::FileValue;
use crate::locked::Locked;

/// The files that clients have used, the latest first.
#[derive(Debug, Default)]
pub(super) struct SeenFiles(Locked<VecDeque<UsedFile>>);

#[derive(Debug)]
struct UsedFile {
    client: String,
    place: DavPlace,
    seen: SeenFile,
    /// The former name, if the last use was a rename.
    moved_from: Option<DavPlace>,
}

/// The knowledge of a client about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeenFile {
    /// The client has read or written the content with this hash.
    Content([u8; 32]),
    /// The client has deleted its version, which has uncovered another one. Some programs save by
    /// deleting a file and then moving a temporary file to its name.
    Deleted,
}

/// Maximum number of files. At the limit, the file that was not used for longest is dropped.
const FILES_MAX: usize = 4_096;

impl SeenFile {
    /// The hash of the version that a change of the client replaces.
    pub(super) const fn root(self) -> Option<[u8; 32]> {
        match self {
            Self::Content(root) => Some(root),
            Self::Deleted => None,
        }
    }
}

impl DavClient {
    /// Returns the version that the client has locked, or else used last, or else the `latest` one.
    pub(super) fn seen(
        &self,
        place: &DavPlace,
        latest: &FileValue,
        shown: &ShownLocks,
    ) -> SeenFile {
        if let Some(opened) = self.door.webdav.locks.lock().opened(place, shown) {
            return SeenFile::Content(opened);
        }
        let seen = self.with_used(place, |file| file.seen);
        seen.unwrap_or(SeenFile::Content(latest.root))
    }

    /// Returns the former name of a file that the client has renamed, and not used since.
    pub(super) fn moved_from(&self, place: &DavPlace) -> Option<DavPlace> {
        self.with_used(place, |file| file.moved_from.clone())?
    }

    pub(super) fn note_moved(&self, from: &DavPlace, to: &DavPlace) {
        self.forget_seen(from);
        self.with_used(to, |file| file.moved_from = Some(from.clone()));
    }

    fn with_used<T>(&self, place: &DavPlace, action: impl FnOnce(&mut UsedFile) -> T) -> Option<T> {
        let (mut files, client) = (self.door.webdav.seen.0.lock(), self.access.client());
        files
            .iter_mut()
            .find(|it| it.place == *place && it.client == client)
            .map(action)
    }

    pub(super) fn note_seen(&self, place: &DavPlace, seen: SeenFile) {
        self.forget_seen(place);
        let mut files = self.door.webdav.seen.0.lock();
        files.push_front(UsedFile {
            client: self.access.client().to_owned(),
            place: place.clone(),
            seen,
            moved_from: None,
        });
        files.truncate(FILES_MAX);
    }

    /// Records that the client has written this content, which its next write replaces.
    pub(super) fn note_written(&self, place: &DavPlace, root: [u8; 32]) {
        self.door.webdav.locks.lock().reopen(place, root);
        self.note_seen(place, SeenFile::Content(root));
    }

    /// Drops the records of a file, or of all files in a folder.
    pub(super) fn forget_seen(&self, place: &DavPlace) {
        let mut files = self.door.webdav.seen.0.lock();
        files.retain(|it| !place.contains(&it.place) || it.client != self.access.client());
    }
}
