//! The version of each file that a client has seen, and that its next change replaces.
//!
//! Few clients name this version in `If-Match`. Their saves would replace the work that another
//! machine has done since they opened the file.

use std::net::IpAddr;

use axum::http::header;
use axum::http::request::Parts;
use meshwork_store::file_value::FileValue;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::client::DavClient;
use super::locks::ShownLocks;
use super::place::DavPlace;
use super::seen_table::{UsedFile, UsedPlace};

/// The knowledge of a client about a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SeenFile {
    /// The client has read or written the content with this hash.
    Content([u8; 32]),
    /// The client has deleted its version, which has uncovered another one. Some programs save by
    /// deleting a file and then moving a temporary file to its name.
    Deleted,
}

/// Distinguishes the clients that share a token, by their programs and addresses.
pub(super) fn program_of(request: &Parts) -> u64 {
    let address = request.extensions.get::<IpAddr>();
    let mut facts = address
        .map(IpAddr::to_string)
        .unwrap_or_default()
        .into_bytes();
    for name in [header::USER_AGENT.as_str(), "x-forwarded-for"] {
        facts.extend(
            request
                .headers
                .get_all(name)
                .iter()
                .flat_map(|it| it.as_bytes()),
        );
    }
    xxh3_64(&facts)
}

impl SeenFile {
    /// Matches no version, so that a change of the client keeps all of them.
    pub(super) const UNKNOWN: Self = Self::Content([0; 32]);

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
        let (table, own) = (self.door.webdav.seen.table.lock(), self.at(place));
        let latest = SeenFile::Content(latest.root);
        // A laptop may have read the file in another network, so a client without a record has seen
        // the latest version only if all others with its token have.
        let mut others = table
            .within(&own)
            .filter(|(at, _)| at.place == *place)
            .map(|(_, file)| file);
        let used = table
            .get(&own)
            .or_else(|| others.find(|file| file.seen != latest));
        match used {
            Some(file) => file.seen,
            None if table.has_lost_records(own.token) => SeenFile::UNKNOWN,
            None => latest,
        }
    }

    fn at(&self, place: &DavPlace) -> UsedPlace {
        UsedPlace {
            token: xxh3_64(self.access.client().as_bytes()),
            place: place.clone(),
            program: self.program,
        }
    }

    /// Returns the former name of a file that the client has renamed, and not used since.
    pub(super) fn moved_from(&self, place: &DavPlace) -> Option<DavPlace> {
        let table = self.door.webdav.seen.table.lock();
        table.get(&self.at(place))?.moved_from.as_deref().cloned()
    }

    /// Records a rename. The records of the files in a folder move with it. Those of the token's other
    /// clients are copied, because they may come from an earlier address of this client.
    pub(super) fn note_moved(&self, from: &DavPlace, to: &DavPlace) {
        let (mut moved, folder) = (self.forget_seen(from), self.at(from));
        let mut table = self.door.webdav.seen.table.lock();
        moved.extend(
            table
                .within(&folder)
                .map(|(at, it)| (at.clone(), it.clone())),
        );
        for (at, file) in moved.into_iter().filter(|(at, _)| at.place != *from) {
            let place = at.place.moved(from, to);
            table.set(UsedPlace { place, ..at }, Some(file));
        }
        if let Some(&UsedFile { seen, .. }) = table.get(&self.at(to)) {
            let moved_from = Some(Box::new(from.clone()));
            table.set(self.at(to), Some(UsedFile { seen, moved_from }));
        }
    }

    pub(super) fn note_seen(&self, place: &DavPlace, seen: SeenFile) {
        let (mut table, moved_from) = (self.door.webdav.seen.table.lock(), None);
        table.set(self.at(place), Some(UsedFile { seen, moved_from }));
    }

    /// Records that the client has written this content, which its next write replaces.
    pub(super) fn note_written(&self, place: &DavPlace, root: [u8; 32]) {
        self.door.webdav.locks.lock().reopen(place, root);
        self.note_seen(place, SeenFile::Content(root));
    }

    /// Drops and returns the client's records of a file, or of all files in a folder.
    pub(super) fn forget_seen(&self, place: &DavPlace) -> Vec<(UsedPlace, UsedFile)> {
        let (mut table, within) = (self.door.webdav.seen.table.lock(), self.at(place));
        let own = table
            .within(&within)
            .filter(|(at, _)| at.program == self.program);
        let own: Vec<_> = own.map(|(at, file)| (at.clone(), file.clone())).collect();
        for (at, _) in &own {
            table.set(at.clone(), None);
        }
        own
    }
}
