//! The set of a content, with the [references](crate::files::references) of its files and the locations
//! of its copies.

use meshwork_crdt::{ApplyOp, CausalContext, Draft, Object, Op};
use meshwork_membership::planted::{Bug, planted};
use meshwork_store::file_value::ReferenceId;
use meshwork_sync::{Expires, Key, KeyChange, WorkFunction, WriteError};

use crate::mesh::{Mesh, Options, RequestError};
use crate::transfer::record::{CopyKind, CopyLocation};

/// The namespace with the references to each content.
pub(crate) const CONTENT: &str = "meshwork.content";

/// The hidden names in a synced folder that keep the contents of its deleted placeholders.
pub const DELETED_PLACEHOLDERS: &str = ".meshwork/placeholders/";

/// The file to which a reference belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReferringFile {
    /// The id of one version of the file.
    pub(crate) id: ReferenceId,
    pub(crate) key: Key,
}

/// An element in the set of references to a content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ContentUse {
    /// A version of a file refers to the content, or will do so.
    Present(ReferringFile),
    /// The version was replaced or deleted at a time in milliseconds since 1970.
    Past(ReferringFile, u64),
    /// A member has a copy of the content. This is no reason to keep it.
    Location(CopyLocation),
    /// An element of a later release, which needs the content.
    Unknown,
}

const PRESENT: u8 = 1;
const PAST: u8 = 2;
const STORED: u8 = 3;
const IN_FOLDER: u8 = 4;

impl Mesh {
    /// Replaces elements in the set of references to a content by others.
    pub(crate) async fn exchange_uses(
        &self,
        root: &[u8; 32],
        removed: Vec<ContentUse>,
        added: Vec<ContentUse>,
        options: Options,
    ) -> Result<(), RequestError<WriteError>> {
        // Planted bug: the references that were not examined are removed as well.
        let clears = added.is_empty() && planted(Bug::UnseenReferenceRemoved);
        let exchange = move |draft: &mut Draft<'_>| -> Result<(), ApplyOp> {
            if clears {
                draft.apply(&Op::Delete)?;
            }
            for removed in &removed {
                draft.apply(&Op::Remove(removed.encode()))?;
            }
            for added in &added {
                draft.apply(&Op::Insert(added.encode()))?;
            }
            Ok(())
        };
        let change = KeyChange {
            key: key_of(root),
            work: WorkFunction::new(exchange).into(),
            expires: Expires::default(),
            level: options.level,
            timeout: options.timeout,
        };
        let changed = self
            .admitted()
            .change_in_time(change, &CausalContext::new())
            .await;
        changed.ok_or(RequestError::Stopped)??;
        Ok(())
    }
}

/// Returns the key with the references to a content.
pub(crate) fn key_of(root: &[u8; 32]) -> Key {
    Key::new(CONTENT, root).expect("a hash is short and not empty")
}

/// Returns the elements in the set of references to a content.
pub(crate) fn uses_in(references: &Object) -> Vec<ContentUse> {
    let set = references.as_set().into_iter();
    let elements = set.flat_map(|set| set.iter());
    elements
        .map(|element| ContentUse::decode(element))
        .collect()
}

impl ReferringFile {
    pub(crate) fn is_deleted_placeholder(&self) -> bool {
        let name = std::str::from_utf8(self.key.name()).unwrap_or_default();
        let parts = name.rsplit_once(DELETED_PLACEHOLDERS);
        parts.is_some_and(|(above, hash)| {
            (above.is_empty() || above.ends_with('/')) && blake3::Hash::from_hex(hash).is_ok()
        })
    }
}

impl ContentUse {
    pub(crate) fn present(file: &Key, id: ReferenceId) -> Self {
        let key = file.clone();
        Self::Present(ReferringFile { id, key })
    }

    pub(crate) fn past(file: &Key, id: ReferenceId, at_ms: u64) -> Self {
        let key = file.clone();
        Self::Past(ReferringFile { id, key }, at_ms)
    }

    /// Whether this is the reference of a deleted file or an earlier version.
    pub(crate) fn is_of_history(&self) -> bool {
        match self {
            Self::Past(..) => true,
            Self::Present(file) => file.is_deleted_placeholder(),
            Self::Location(_) | Self::Unknown => false,
        }
    }

    /// Returns the file of the reference, unless a later release has written it.
    pub(crate) const fn file(&self) -> Option<&ReferringFile> {
        match self {
            Self::Present(file) | Self::Past(file, _) => Some(file),
            Self::Location(_) | Self::Unknown => None,
        }
    }

    pub(crate) const fn location(&self) -> Option<CopyLocation> {
        match self {
            Self::Location(location) => Some(*location),
            Self::Present(_) | Self::Past(..) | Self::Unknown => None,
        }
    }

    /// Encodes the element: a tag, and then the id of a store, or else the id of the reference, the
    /// time if there is one, and the key.
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Present(file) => [[PRESENT].as_slice(), &file.id.0, &file.name()].concat(),
            Self::Past(file, at_ms) => {
                let at_ms = at_ms.to_be_bytes();
                [[PAST].as_slice(), &file.id.0, &at_ms, &file.name()].concat()
            }
            Self::Location(CopyLocation { store, kind }) => {
                let tag = match kind {
                    CopyKind::Stored => STORED,
                    CopyKind::Folder => IN_FOLDER,
                };
                [[tag].as_slice(), &store.to_be_bytes()].concat()
            }
            Self::Unknown => Vec::new(),
        }
    }

    fn decode(element: &[u8]) -> Self {
        Self::decode_known(element).unwrap_or(Self::Unknown)
    }

    fn decode_known(element: &[u8]) -> Option<Self> {
        let (version, rest) = element.split_first()?;
        let located = |kind: CopyKind| {
            let store = u64::from_be_bytes(rest.try_into().ok()?);
            Some(Self::Location(CopyLocation { store, kind }))
        };
        match *version {
            STORED => return located(CopyKind::Stored),
            IN_FOLDER => return located(CopyKind::Folder),
            _ => {}
        }

        let (id, rest) = rest.split_first_chunk::<16>()?;
        let id = ReferenceId(*id);
        match *version {
            PRESENT => Some(Self::Present(ReferringFile::parse(id, rest)?)),
            PAST => {
                let (at_ms, name) = rest.split_first_chunk::<8>()?;
                let file = ReferringFile::parse(id, name)?;
                Some(Self::Past(file, u64::from_be_bytes(*at_ms)))
            }
            _ => None,
        }
    }
}

impl ReferringFile {
    /// Returns the whole name of the key.
    fn name(&self) -> Vec<u8> {
        [self.key.namespace().as_bytes(), b"/", self.key.name()].concat()
    }

    fn parse(id: ReferenceId, name: &[u8]) -> Option<Self> {
        // A namespace has no slash.
        let slash = name.iter().position(|byte| *byte == b'/')?;
        let (namespace, name) = name.split_at(slash);
        let namespace = core::str::from_utf8(namespace).ok()?;
        let key = Key::new(namespace, name.get(1..)?).ok()?;
        Some(Self { id, key })
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::ReplicaId;

    use super::*;

    fn located(kind: CopyKind) -> ContentUse {
        ContentUse::Location(CopyLocation { store: 5, kind })
    }

    #[test]
    fn references_round_trip_and_those_of_a_later_release_stay() {
        let id = ReferenceId::new(ReplicaId::from_bytes([3; 8]), 9);
        let file = Key::new("photos", b"2026/a/\xff.png").unwrap();
        let uses = [
            ContentUse::present(&file, id),
            ContentUse::past(&file, id, 1_790_000_000_000),
            located(CopyKind::Stored),
            located(CopyKind::Folder),
        ];
        for element in uses {
            assert_eq!(ContentUse::decode(&element.encode()), element);
        }
        let mut later = ContentUse::present(&file, id).encode();
        later[0] = 7;
        for unknown in [&later[..], &[], &[PRESENT], &[PAST; 20]] {
            assert_eq!(ContentUse::decode(unknown), ContentUse::Unknown);
        }
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let id = ReferenceId::new(ReplicaId::from_bytes([3; 8]), 9);
        let file = Key::parse("photos/a.png").unwrap();
        meshwork_test_formats::Sample::new("references", PAST)
            .bytes("present", &ContentUse::present(&file, id).encode())
            .bytes("past", &ContentUse::past(&file, id, 7).encode())
            .check();
        meshwork_test_formats::Sample::new("locations", IN_FOLDER)
            .bytes("stored", &located(CopyKind::Stored).encode())
            .bytes("folder", &located(CopyKind::Folder).encode())
            .check();
    }
}
