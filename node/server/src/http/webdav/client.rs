//! The files of the mesh, as one WebDAV client may see and change them.

use axum::http::Uri;
use meshwork_node::internals::access::{Access, Need, with_key};
use meshwork_node::internals::files::{FileEntry, FileRule};
use meshwork_node::{FileError, FileInfo, FileReader, Mesh, Names, Options, RequestError};
use meshwork_store::file_value::{FileBody, FileValue};
use meshwork_sync::{Grant, Key, Level, Prefix, ReadError, Right};

use super::place::{DavPlace, composed};
use crate::failure::DoorFailure;
use crate::http::Door;

/// A client with its rights.
#[derive(Clone, Debug)]
pub(super) struct DavClient {
    pub(super) door: Door,
    pub(super) access: Access,
    /// A hash of the program and the address of the client.
    pub(super) program: u64,
}

/// The result of looking for a file or folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DavTarget {
    Missing,
    /// A value that is no file. Clients do not see it, and must not replace it.
    Value,
    /// The latest version of a file.
    File(FileValue),
    Folder,
}

/// The part of a folder that a client may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FolderView {
    Whole,
    /// The files with these prefixes, in their order.
    Parts(Vec<Prefix>),
}

impl DavClient {
    pub(super) fn mesh(&self) -> &Mesh {
        &self.door.mesh
    }

    pub(super) fn entry(&self, key: Key) -> FileEntry {
        FileEntry::new(self.mesh().clone(), key, Options::level(Level::Auto))
    }

    /// Returns the key for a new file at a place.
    pub(super) fn file_key(place: &DavPlace) -> Result<Key, DoorFailure> {
        if place.is_root() || place.is_namespace() {
            let message = "the top folder contains only namespaces: put the file into one of them";
            return Err(DoorFailure::forbidden("no_namespace", message));
        }
        Ok(place.key()?)
    }

    /// Returns the part of a folder that the client may read.
    pub(super) fn view(&self, folder: &DavPlace) -> FolderView {
        let whole = folder.below();
        let is_allowed = match self.grants() {
            None => matches!(self.access, Access::Everything),
            Some(grants) => {
                let mut grants = grants.iter();
                grants.any(|grant| grant.allows(Right::Read, whole.as_ref()))
            }
        };
        if is_allowed {
            return FolderView::Whole;
        }
        let mut parts: Vec<Prefix> = self.granted_below(folder).cloned().collect();
        parts.sort_unstable();
        parts.dedup_by(|next, part| {
            part.namespace == next.namespace && next.name.starts_with(&part.name)
        });
        FolderView::Parts(parts)
    }

    fn grants(&self) -> Option<&[Grant]> {
        match &self.access {
            Access::Granted(_, token) | Access::SignedIn(_, token, ..) => Some(&token.grants),
            Access::Everything | Access::Nobody(_) => None,
        }
    }

    /// Returns the prefixes in a folder that the token of the client names.
    fn granted_below(&self, folder: &DavPlace) -> impl Iterator<Item = &Prefix> {
        let whole = folder.below();
        let grants = self.grants().unwrap_or_default().iter();
        let readable = grants.filter_map(|grant| {
            let within = grant.within.as_ref();
            within.filter(|_| grant.allows(Right::Read, within))
        });
        readable.filter(move |part| {
            whole.as_ref().is_none_or(|whole| {
                whole.namespace == part.namespace && part.name.starts_with(&whole.name)
            })
        })
    }

    /// Checks the right to see a file, or at least a part of a folder.
    pub(super) fn check_sight(&self, place: &DavPlace) -> Result<(), DoorFailure> {
        match self.view(place) {
            FolderView::Parts(parts) if parts.is_empty() => {
                Ok(self.access.check(&need(Right::Read, place.below()))?)
            }
            FolderView::Whole | FolderView::Parts(_) => Ok(()),
        }
    }

    pub(super) fn may_read(&self, key: &Key) -> bool {
        let need = with_key(Right::Read, key);
        self.access.check(&need).is_ok()
    }

    /// Checks the right to write a file.
    pub(super) fn check_write(&self, place: &DavPlace) -> Result<(), DoorFailure> {
        let within = place.below().map(|below| Prefix {
            name: below
                .name
                .strip_suffix(b"/")
                .unwrap_or(&below.name)
                .to_vec(),
            namespace: below.namespace,
        });
        Ok(self.access.check(&need(Right::Write, within))?)
    }

    /// Checks the right to write a folder and everything below it.
    pub(super) fn check_write_below(&self, folder: &DavPlace) -> Result<(), DoorFailure> {
        Ok(self.access.check(&need(Right::Write, folder.below()))?)
    }

    /// Finds the spelling that a name has in the mesh. macOS decomposes characters with accents, so
    /// it asks for another name than the one that it was shown.
    pub(super) async fn settled(&self, place: DavPlace) -> Result<DavPlace, DoorFailure> {
        if place.parts().all(|part| composed(part) == part) {
            return Ok(place);
        }
        let mut settled = DavPlace::default();
        for part in place.parts() {
            let (as_sent, usual) = (settled.child(part), settled.child(&composed(part)));
            let is_usual = as_sent == usual || self.find(&as_sent).await? == DavTarget::Missing;
            settled = if is_usual { usual } else { as_sent };
        }
        Ok(settled)
    }

    /// Returns the place of an address in a header field. The name of the host does not matter,
    /// because a proxy may have changed it.
    pub(super) async fn place_of(&self, address: &str) -> Result<DavPlace, DoorFailure> {
        let uri = address.trim().parse::<Uri>().map_err(|error| {
            let message = format!("{address:?} is no address: {error}");
            DoorFailure::bad("bad_path", message)
        })?;
        self.settled(DavPlace::of_path(uri.path())?).await
    }

    /// Looks for a file or a folder.
    pub(super) async fn find(&self, place: &DavPlace) -> Result<DavTarget, DoorFailure> {
        if place.is_of_desktop() {
            let file = self.door.webdav.desktop.read(place);
            return Ok(file.map_or(DavTarget::Missing, DavTarget::File));
        }
        let mut otherwise = DavTarget::Missing;
        if let Some(key) = place.key().ok().filter(|key| self.may_read(key)) {
            match self.entry(key).read().await {
                Ok(Some(found)) => return Ok(DavTarget::File(found.into_latest())),
                Ok(None) => {}
                Err(FileError::NotAFile | FileError::LaterRelease) => otherwise = DavTarget::Value,
                // Without a network, a file is missing if the listing of its folder would omit it.
                Err(FileError::Read(RequestError::Refused(ReadError::NotHere)))
                    if self.has_all_names(place).await? => {}
                Err(error) => return Err(error.into()),
            }
        }
        match self.is_folder(place).await? {
            true => Ok(DavTarget::Folder),
            false => Ok(otherwise),
        }
    }

    /// Whether this node knows all names in the namespace of a place.
    async fn has_all_names(&self, place: &DavPlace) -> Result<bool, DoorFailure> {
        let Some(Prefix { namespace, name }) = place.below() else {
            return Ok(false);
        };
        let mut names = Names::new(self.mesh().clone(), &namespace, name, Options::default());
        names.next().await?;
        Ok(names.missing() == 0)
    }

    /// Whether there is a folder. A folder that the token of the client names always exists, so
    /// that the client can open it and write the first file.
    async fn is_folder(&self, place: &DavPlace) -> Result<bool, DoorFailure> {
        if place.is_root() || self.granted_below(place).next().is_some() {
            return Ok(true);
        }
        match self.check_sight(place).is_ok() && place.marker().is_ok() {
            true => self.has_members(place).await,
            false => Ok(false),
        }
    }

    /// Whether the mesh has keys below a place, including the marker of a folder.
    async fn has_members(&self, place: &DavPlace) -> Result<bool, DoorFailure> {
        let Some(Prefix { namespace, name }) = place.below() else {
            return Ok(true);
        };
        // In most meshes, each node knows all names and needs to ask no other.
        for level in [Level::Local, Level::Any] {
            let options = Options::level(level);
            let mut names = Names::new(self.mesh().clone(), &namespace, name.clone(), options);
            if names.next().await?.is_some() {
                return Ok(true);
            }
            if names.missing() == 0 && !names.stale() {
                return Ok(false);
            }
        }
        Ok(false)
    }

    /// Checks that a new file or folder has a folder to be in.
    pub(super) async fn check_parent(&self, place: &DavPlace) -> Result<(), DoorFailure> {
        match self.is_folder(&place.parent()).await? {
            true => Ok(()),
            false => {
                let message = "the folder for it does not exist: create that first";
                Err(DoorFailure::conflict("no_folder", message))
            }
        }
    }

    /// Writes the marker of a folder, so that it exists without files. An existing marker stays.
    pub(super) async fn create_marker(&self, folder: &DavPlace) -> Result<(), DoorFailure> {
        let entry = self.entry(folder.marker()?);
        match entry.write(entry.directory(), FileRule::Absent).await {
            Ok(_) | Err(FileError::Changed) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Keeps a folder after its last file was deleted or moved. Otherwise the client would lose the
    /// folder that it shows.
    pub(super) async fn keep(&self, folder: &DavPlace) {
        let kept = async {
            match self.is_folder(folder).await? {
                true => Ok(()),
                false => self.create_marker(folder).await,
            }
        };
        if let Err(error) = kept.await {
            let reason = error.message;
            tracing::debug!(folder = %folder.href(), %reason, "an empty folder is not kept");
        }
    }

    /// Opens the content of a file.
    pub(super) async fn open(
        &self,
        place: &DavPlace,
        file: &FileValue,
    ) -> Result<FileReader, FileError> {
        match &file.body {
            FileBody::Inline(content) => {
                let content = content.clone().into();
                Ok(FileReader::of_bytes(FileInfo::of(file), content))
            }
            FileBody::Stored(_) => self.entry(place.key()?).open(file).await,
        }
    }
}

/// Refuses a list of a folder that may lack files, because a client that synchronizes two folders
/// would delete these files in the other one. `missing` is the number of partitions that no
/// connected member has completely.
pub(super) fn check_complete(missing: usize) -> Result<(), DoorFailure> {
    if missing == 0 {
        return Ok(());
    }
    let message = "no connected member has the names of all files in this folder: mirror its namespace on this node with `meshwork keep`";
    Err(DoorFailure::unavailable("incomplete", message))
}

/// Returns the need for a right to some keys, or to all.
fn need(right: Right, within: Option<Prefix>) -> Need {
    Some(Grant { right, within })
}
