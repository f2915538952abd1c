//! Paths below a synced folder.

use core::borrow::Borrow;
use core::fmt;
use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;

/// The path of a file below a folder, with `/` between its parts.
///
/// A path never leads out of the folder: it has no empty part, and no `.` or `..`. Clones share
/// their memory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FolderPath(Arc<[u8]>);

/// The text is not the path of a file below a folder.
///
/// The caller is at fault, or the name of a key in the mesh cannot be the name of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a path has parts between slashes, and none of them is empty, `.` or `..`")]
pub struct InvalidPath;

impl FolderPath {
    /// Checks a path.
    ///
    /// # Errors
    /// [`InvalidPath`] if the path could lead out of the folder, or names no file.
    pub fn new(path: &[u8]) -> Result<Self, InvalidPath> {
        let is_name = |part: &[u8]| !matches!(part, b"" | b"." | b"..") && !part.contains(&0);
        match path.split(|byte| *byte == b'/').all(is_name) {
            true => Ok(Self(path.into())),
            false => Err(InvalidPath),
        }
    }

    /// Returns the bytes of the path.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the parts of the path.
    pub fn parts(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.0.split(|byte| *byte == b'/')
    }

    /// Returns the last part.
    #[must_use]
    pub fn file_name(&self) -> &[u8] {
        self.parts().next_back().unwrap_or_default()
    }

    /// Returns the path of the folder that contains the file, or `None` if this is the synced
    /// folder itself.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        let end = self.0.iter().rposition(|byte| *byte == b'/')?;
        self.0.get(..end).map(|parent| Self(parent.into()))
    }

    /// Returns the path of a file in this folder, or in the synced folder itself.
    pub(crate) fn within(parent: Option<&Self>, name: &[u8]) -> Self {
        match parent {
            Some(parent) => Self([parent.as_bytes(), b"/", name].concat().into()),
            None => Self(name.into()),
        }
    }

    /// Whether the file is below a folder.
    #[must_use]
    pub fn is_below(&self, folder: &Self) -> bool {
        let below = self.0.strip_prefix(folder.as_bytes());
        below.is_some_and(|below| below.starts_with(b"/"))
    }
}

impl Borrow<[u8]> for FolderPath {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for FolderPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl fmt::Debug for FolderPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&String::from_utf8_lossy(&self.0), f)
    }
}

impl Serialize for FolderPath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for FolderPath {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let path = ByteBuf::deserialize(deserializer)?;
        Self::new(&path).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leads_out_of_the_folder() {
        for wrong in [
            &b""[..],
            b"/",
            b"/a",
            b"a/",
            b"a//b",
            b".",
            b"..",
            b"a/../b",
            b"a/./b",
            b"a\0",
        ] {
            assert_eq!(FolderPath::new(wrong), Err(InvalidPath), "{wrong:?}");
        }
        for right in [
            &b"a"[..],
            b"a/b c",
            b"...",
            b".a",
            b"a\nb",
            b"\xff",
            b"a\\b",
        ] {
            assert_eq!(FolderPath::new(right).unwrap().as_bytes(), right);
        }
    }

    #[test]
    fn a_path_has_a_name_and_a_folder() {
        let path = FolderPath::new(b"a/b/c.txt").unwrap();
        let folder = path.parent().unwrap();
        assert_eq!(
            (folder.as_bytes(), path.file_name()),
            (&b"a/b"[..], &b"c.txt"[..])
        );
        assert_eq!(FolderPath::within(Some(&folder), b"c.txt"), path);
        let alone = FolderPath::new(b"a").unwrap();
        assert_eq!((alone.parent(), alone.file_name()), (None, &b"a"[..]));
        assert!(path.is_below(&alone) && path.is_below(&folder) && !alone.is_below(&alone));
        assert!(!FolderPath::new(b"ab/c").unwrap().is_below(&alone));
    }

    #[test]
    fn stored_paths_are_checked_again() {
        let path = FolderPath::new(b"a/b").unwrap();
        let bytes = postcard::to_vec(&path).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(path));
        let wrong = postcard::to_vec(&ByteBuf::from(b"../b".to_vec())).unwrap();
        assert!(postcard::from_bytes::<FolderPath>(&wrong).is_err());
    }
}
