//! The things for which members announce themselves, and their places in the key space of Kademlia.

use meshwork_dht::kademlia::RecordKey;
use meshwork_membership::NodeId;
use meshwork_sync::{Key, Policies, Prefix, Right};
use serde::{Deserialize, Serialize};

/// The subject of a provider record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Subject {
    /// The provider stores the files in a folder, or in a part of it.
    Folder(Prefix),
    /// The provider has the whole content of a file. The name is part of the subject, so that a
    /// router can check the right to it.
    Content { file: Key, root: [u8; 32] },
}

/// The length from which a cached content gets a record of its own. A record for each photo would
/// cost more traffic than it saves.
pub const ANNOUNCED_BYTES_MIN: u64 = 16 << 20;

/// The number of folder levels below a namespace that have records. Each costs a reader one lookup.
const FOLDER_DEPTH_MAX: usize = 2;

/// Separates this use of BLAKE3 from all others. All members must use the same value.
const CONTEXT: &str = "meshwork 2027-01 subjects of provider records v1";

impl Subject {
    /// Returns the deepest folder with records that contains a prefix.
    pub(super) fn folder_of(prefix: &Prefix) -> Self {
        let deepest = folders_around(&prefix.namespace, &prefix.name).last();
        Self::Folder(deepest.unwrap_or_else(|| prefix.clone()))
    }

    /// Returns the subjects under which the providers of a file have announced themselves.
    pub(super) fn of_file(file: &Key, root: Option<[u8; 32]>) -> Vec<Self> {
        let content = root.map(|root| Self::Content {
            file: file.clone(),
            root,
        });
        let folders = folders_around(file.namespace(), file.name()).map(Self::Folder);
        content.into_iter().chain(folders).collect()
    }

    pub(super) fn record_key(&self) -> RecordKey {
        let encoded = postcard::to_vec(self).expect("its fields have known lengths");
        RecordKey::from_bytes(blake3::derive_key(CONTEXT, &encoded))
    }

    /// Whether a member may read some of the files that this subject stands for.
    pub(super) fn is_readable_by(&self, member: NodeId, policies: &Policies) -> bool {
        match self {
            Self::Folder(folder) => !policies
                .granted_within(&member, Right::Read, folder)
                .is_empty(),
            Self::Content { file, .. } => policies
                .granted_within(&member, Right::Read, &file.into())
                .iter()
                .any(|granted| granted.covers(file)),
        }
    }
}

/// Returns the namespace and the first folders of a name, the widest first.
fn folders_around(namespace: &str, name: &[u8]) -> impl Iterator<Item = Prefix> {
    let slashes = name.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let ends = slashes.map(|(at, _)| at + 1).take(FOLDER_DEPTH_MAX);

    core::iter::once(0).chain(ends).map(|end| Prefix {
        namespace: namespace.to_owned(),
        name: name.get(..end).unwrap_or_default().to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_looks_up_the_folder_of_each_prefix_that_covers_its_file() {
        let file = Key::parse("photos/2027/01/04/beach.jpg").unwrap();
        let sought = Subject::of_file(&file, None);
        assert_eq!(sought.len(), 3);

        for covering in [
            "photos/",
            "photos/20",
            "photos/2027/",
            "photos/2027/01/04/b",
        ] {
            let announced = Subject::folder_of(&covering.parse().unwrap());
            assert!(sought.contains(&announced), "{covering}");
        }
        for other in ["films/", "photos/2026/", "photos/2027/02/"] {
            let announced = Subject::folder_of(&other.parse().unwrap());
            assert!(!sought.contains(&announced), "{other}");
        }
    }
}
