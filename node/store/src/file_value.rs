//! The value of a key that holds a file.
//!
//! A file is an ordinary register, so releases that do not know files store, merge and forward it
//! like any other. The value begins with a mark and a version, and with a hash of the key and of
//! everything behind it. An application therefore never writes such a value by accident, and a copy
//! under another key, which would lack its reference, is no file.
//!
//! Content of up to 64 KiB is part of the value. Longer content is in the `content` folder of some
//! nodes, and the value has its address.

use meshwork_crdt::ReplicaId;
pub use meshwork_sync::internals::sealed_file as sealed;
use meshwork_sync::internals::{FILE_VERSION as VERSION, file_body};
use meshwork_sync::{FILE_MARK as MARK, Key};
use serde::{Deserialize, Serialize};

use crate::content::ContentId;

/// A file, with its content or the address of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileValue {
    /// The BLAKE3 hash of the content.
    pub root: [u8; 32],
    /// The length of the content.
    pub bytes: u64,
    /// The time of the last change, in milliseconds since 1970.
    pub modified_ms: i64,
    pub executable: bool,
    /// The media type, or nothing if it is unknown.
    pub content_type: String,
    pub body: FileBody,
    /// Properties of WebDAV clients, which the mesh does not interpret. They are encoded behind the
    /// other fields, and only if there are some.
    #[serde(skip)]
    pub properties: Vec<FileProperty>,
}

/// A property that a WebDAV client has given a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileProperty {
    /// The XML namespace of the name.
    pub namespace: String,
    pub name: String,
    /// The content of the XML element.
    pub value: String,
}

impl FileProperty {
    /// The namespace of the properties that synced folders set.
    pub const OWN: &str = "urn:meshwork";
    /// The name for the parts of a path to which only the owner has access.
    pub const PRIVATE: &str = "private";
    /// The name for the parts to which the owner and the group have access.
    pub const CLOSED: &str = "closed";

    /// Whether the property closes the file, or a directory above it, to other users.
    #[must_use]
    pub fn is_mode(&self) -> bool {
        self.namespace == Self::OWN && [Self::PRIVATE, Self::CLOSED].contains(&self.name.as_str())
    }
}

/// The place of the content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileBody {
    Inline(#[serde(with = "serde_bytes")] Vec<u8>),
    Stored(ReferenceId),
}

/// Identifies the reference of one version of a file to its content. It is unique in the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReferenceId(pub [u8; 16]);

/// The reference of a file to its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileReference {
    /// The hash of the content.
    pub root: [u8; 32],
    pub id: ReferenceId,
}

/// Maximum length of content that is part of the value.
pub const INLINE_BYTES_MAX: usize = 64 << 10;
/// Maximum length of a media type.
pub(crate) const CONTENT_TYPE_BYTES_MAX: usize = 127;

impl FileValue {
    /// Encodes the file for its key.
    pub fn encode(&self, key: &Key) -> Vec<u8> {
        sealed(key, &self.body())
    }

    fn body(&self) -> Vec<u8> {
        let mut body = postcard::to_vec(self).expect("all parts have known lengths");
        if !self.properties.is_empty() {
            let properties = postcard::to_vec(&self.properties);
            body.extend(properties.expect("texts have known lengths"));
        }
        body
    }

    /// Decodes the value of a key, or returns `None` if it is no file, or one of a later release.
    ///
    /// Later releases of the same version may add data at the end.
    pub fn decode(key: &Key, value: &[u8]) -> Option<Self> {
        Self::decode_with_rest(key, value).map(|(file, _)| file)
    }

    /// Returns the file, and the bytes behind its fixed fields: properties and data of later releases.
    fn decode_with_rest<'a>(key: &Key, value: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let body = file_body(key, value)?;
        let (mut file, rest) = postcard::take_from_bytes::<Self>(body).ok()?;
        let properties = postcard::take_from_bytes(rest).map(|(properties, _)| properties);
        file.properties = properties.unwrap_or_default();
        let fits = match &file.body {
            FileBody::Inline(content) => content.len() as u64 == file.bytes,
            FileBody::Stored(_) => file.content_id().is_valid(),
        };
        (fits && is_content_type(&file.content_type)).then_some((file, rest))
    }

    /// Whether a value looks like a file that only a later release can read.
    pub fn is_of_later_release(value: &[u8]) -> bool {
        let version = value.strip_prefix(&MARK).and_then(<[u8]>::first);
        version.is_some_and(|version| *version > VERSION)
    }

    /// Gives the value of a key another reference, and returns both. Data of a later release stays.
    /// Returns `None` if the value has no reference.
    pub fn renewed(key: &Key, value: &[u8], id: ReferenceId) -> Option<(FileReference, Vec<u8>)> {
        let (mut file, rest) = Self::decode_with_rest(key, value)?;
        let FileReference { root, .. } = file.reference()?;
        file.body = FileBody::Stored(id);
        file.properties.clear();
        let body = [file.body().as_slice(), rest].concat();
        Some((FileReference { root, id }, sealed(key, &body)))
    }

    /// Returns the address of the content.
    pub const fn content_id(&self) -> ContentId {
        ContentId {
            root: self.root,
            bytes: self.bytes,
        }
    }

    /// Returns the reference to the content, unless it is part of the value.
    pub const fn reference(&self) -> Option<FileReference> {
        match self.body {
            FileBody::Inline(_) => None,
            FileBody::Stored(id) => Some(FileReference {
                root: self.root,
                id,
            }),
        }
    }
}

#[doc(hidden)]
impl ReferenceId {
    /// Creates the id from the replica id of its node and a number that the node uses once.
    pub fn new(replica: ReplicaId, number: u64) -> Self {
        let mut id = [0; 16];
        let (begin, end) = id.split_at_mut(8);
        begin.copy_from_slice(&replica.to_bytes());
        end.copy_from_slice(&number.to_be_bytes());
        Self(id)
    }

    /// Returns the replica id of the node that has written the reference.
    pub fn replica(self) -> ReplicaId {
        let (begin, _) = self.0.split_first_chunk().expect("there are 16 bytes");
        ReplicaId::from_bytes(*begin)
    }
}

/// Whether the value of a key is a file.
#[must_use]
pub fn is_file(key: &Key, value: &[u8]) -> bool {
    FileValue::decode(key, value).is_some()
}

/// Whether a text can be a media type: it has only visible ASCII characters and spaces.
pub fn is_content_type(text: &str) -> bool {
    text.len() <= CONTENT_TYPE_BYTES_MAX && text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(body: FileBody) -> FileValue {
        FileValue {
            root: [7; 32],
            bytes: 3,
            modified_ms: -5,
            executable: true,
            content_type: "image/png".into(),
            body,
            properties: Vec::new(),
        }
    }

    #[test]
    fn a_file_is_read_under_its_own_key_alone() {
        let key = Key::parse("photos/a.png").unwrap();
        let file = file(FileBody::Inline(b"png".to_vec()));
        let value = file.encode(&key);
        assert_eq!(FileValue::decode(&key, &value), Some(file.clone()));
        let copy = Key::parse("photos/b.png").unwrap();
        assert_eq!(FileValue::decode(&copy, &value), None);
        for at in 0..value.len() {
            let mut other = value.clone();
            other[at] ^= 1;
            assert_eq!(FileValue::decode(&key, &other), None, "byte {at}");
        }
        assert!(std::str::from_utf8(&value).is_err());
        assert!(!FileValue::is_of_later_release(&value));
        let mut later = value;
        later[MARK.len()] = VERSION + 1;
        assert!(FileValue::is_of_later_release(&later));
        assert_eq!(FileValue::decode(&key, &later), None);
    }

    #[test]
    fn a_later_release_may_add_data() {
        let key = Key::parse("photos/a.png").unwrap();
        let file = file(FileBody::Inline(b"png".to_vec()));
        let body = [postcard::to_vec(&file).unwrap(), b"more".to_vec()].concat();
        let value = sealed(&key, &body);
        assert_eq!(FileValue::decode(&key, &value), Some(file));
    }

    #[test]
    fn properties_are_behind_the_content() {
        let key = Key::parse("photos/a.png").unwrap();
        let plain = file(FileBody::Inline(b"png".to_vec()));
        let property = FileProperty {
            namespace: "urn:example".into(),
            name: "author".into(),
            value: "Ann &amp; Bob".into(),
        };
        let with_one = FileValue {
            properties: vec![property],
            ..plain.clone()
        };
        let value = with_one.encode(&key);
        assert_eq!(FileValue::decode(&key, &value), Some(with_one));
        // Earlier releases read the part of the value that they know.
        let begin = MARK.len() + 1 + 16;
        assert!(value[begin..].starts_with(&plain.encode(&key)[begin..]));
    }

    #[test]
    fn a_new_reference_keeps_the_rest_of_a_value_with_a_padded_number() {
        let key = Key::parse("photos/a.png").unwrap();
        let long = FileValue {
            bytes: 100_000,
            ..file(FileBody::Stored(ReferenceId([0; 16])))
        };
        // The length has three bytes behind the hash. `postcard` also reads it from four.
        let mut body = long.body();
        body[34] |= 0x80;
        body.insert(35, 0);
        let renewed = FileValue::renewed(&key, &sealed(&key, &body), ReferenceId([0; 16]));
        assert_eq!(renewed.unwrap().1, long.encode(&key));
    }

    #[test]
    fn only_files_with_stored_content_have_references() {
        let key = Key::parse("photos/a.png").unwrap();
        let id = ReferenceId::new(ReplicaId::from_bytes([3; 8]), 9);
        assert_eq!(id.replica(), ReplicaId::from_bytes([3; 8]));
        let long = FileValue {
            bytes: 100_000,
            ..file(FileBody::Stored(id))
        };
        let short = file(FileBody::Inline(b"png".to_vec()));
        let other = ReferenceId::new(id.replica(), 10);
        assert_eq!(short.reference(), None);
        assert_eq!(FileValue::renewed(&key, &short.encode(&key), other), None);
        assert_eq!(long.reference(), Some(FileReference { root: [7; 32], id }));
        let body = [long.body(), b"more".to_vec()].concat();
        let (reference, value) = FileValue::renewed(&key, &sealed(&key, &body), other).unwrap();
        assert_eq!(reference.id, other);
        assert!(value.ends_with(b"more"));
        assert_eq!(
            FileValue::decode(&key, &value).unwrap().reference(),
            Some(reference)
        );
        // A length that no stored content has is refused.
        let wrong = file(FileBody::Stored(id)).encode(&key);
        assert_eq!(FileValue::decode(&key, &wrong), None);
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let key = Key::parse("photos/a.png").unwrap();
        let value = file(FileBody::Inline(b"png".to_vec())).encode(&key);
        meshwork_test_formats::Sample::new("files", VERSION)
            .bytes("sealed", &value)
            .of::<FileValue>()
            .of::<FileProperty>()
            .check();
    }
}
