//! The places of files and folders, as WebDAV clients name them.

use std::borrow::Cow;
use std::iter::once;

use icu_normalizer::ComposingNormalizerBorrowed;
use meshwork_node::internals::files::is_of_desktop;
use meshwork_sync::{InvalidKey, Key, Prefix};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::failure::DoorFailure;

/// The place of a file or folder. Its first part is a namespace, and the others are the parts of a
/// name in it.
///
/// Names that no client can use as a path, such as `a//b` and `../a`, have no place.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub(super) struct DavPlace {
    /// Empty for the folder of all namespaces.
    namespace: String,
    /// Empty for the folder of a whole namespace.
    name: String,
}

/// The address of the folder of all namespaces.
const ROOT: &str = "/files";

/// The characters that are not encoded in an address.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

impl DavPlace {
    /// Parses the path of an address.
    pub(super) fn of_path(path: &str) -> Result<Self, DoorFailure> {
        let below = path.strip_prefix(ROOT);
        let below = below.filter(|below| below.is_empty() || below.starts_with('/'));
        let below = below.and_then(|below| percent_decode_str(below).decode_utf8().ok());
        let below = below.unwrap_or(Cow::Borrowed(".."));
        let parts = below.split('/').filter(|part| !part.is_empty());
        let place = parts
            .clone()
            .fold(Self::default(), |at, part| at.child(part));
        match parts.clone().all(is_part) {
            true => Ok(place),
            false => {
                let message = "the path must begin with /files, and its parts must be UTF-8";
                Err(DoorFailure::bad("bad_path", message))
            }
        }
    }

    /// Returns the place of a member of this folder.
    pub(super) fn child(&self, part: &str) -> Self {
        let mut child = self.clone();
        if child.namespace.is_empty() {
            child.namespace.push_str(part);
            return child;
        }
        if !child.name.is_empty() {
            child.name.push('/');
        }
        child.name.push_str(part);
        child
    }

    /// Returns the folder that contains this place.
    pub(super) fn parent(&self) -> Self {
        let (namespace, name) = match self.name.rsplit_once('/') {
            Some((name, _)) => (self.namespace.as_str(), name),
            None if self.name.is_empty() => ("", ""),
            None => (self.namespace.as_str(), ""),
        };
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns this place after the folder `from`, which contains it, was renamed.
    pub(super) fn moved(&self, from: &Self, to: &Self) -> Self {
        let below = self.parts().skip(from.parts().count());
        below.fold(to.clone(), |at, part| at.child(part))
    }

    /// Returns the last part, or nothing for the folder of all namespaces.
    pub(super) fn last(&self) -> &str {
        match self.name.rsplit_once('/') {
            Some((_, last)) => last,
            None if self.name.is_empty() => &self.namespace,
            None => &self.name,
        }
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &str> {
        let name = self.name.split('/');
        let parts = once(self.namespace.as_str()).chain(name);
        parts.filter(|part| !part.is_empty())
    }

    /// Whether this is the folder of all namespaces.
    pub(super) const fn is_root(&self) -> bool {
        self.namespace.is_empty()
    }

    /// Whether this is a place directly in the folder of all namespaces.
    pub(super) const fn is_namespace(&self) -> bool {
        !self.is_root() && self.name.is_empty()
    }

    /// Whether a desktop has created the file for itself.
    pub(super) fn is_of_desktop(&self) -> bool {
        is_of_desktop(self.last().as_bytes())
    }

    /// Whether another place is this one or below it.
    pub(super) fn contains(&self, other: &Self) -> bool {
        if self.is_root() {
            return true;
        }
        let below = other.name.strip_prefix(&self.name);
        self.namespace == other.namespace
            && (self.name.is_empty()
                || below.is_some_and(|it| it.is_empty() || it.starts_with('/')))
    }

    /// Returns the key of a file at this place.
    pub(super) fn key(&self) -> Result<Key, InvalidKey> {
        Key::new(&self.namespace, self.name.as_bytes())
    }

    /// Returns the key that marks a folder at this place. Its name ends with a slash, as in S3.
    pub(super) fn marker(&self) -> Result<Key, InvalidKey> {
        Key::new(&self.namespace, format!("{}/", self.name).as_bytes())
    }

    /// Returns the keys of all files below this place, or `None` for the folder of all namespaces.
    pub(super) fn below(&self) -> Option<Prefix> {
        let name = match self.name.as_str() {
            "" => Vec::new(),
            name => format!("{name}/").into_bytes(),
        };
        let namespace = self.namespace.clone();
        (!self.is_root()).then_some(Prefix { namespace, name })
    }

    /// Returns the address of a file.
    pub(super) fn href(&self) -> String {
        let parts = self.parts().map(|part| utf8_percent_encode(part, PLAIN));
        parts.fold(ROOT.to_owned(), |href, part| format!("{href}/{part}"))
    }

    /// Returns the address of a folder.
    pub(super) fn folder_href(&self) -> String {
        self.href() + "/"
    }
}

/// Whether a text can be a part of a path on all clients.
pub(super) fn is_part(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && !text.contains('\0')
}

/// Composes characters with accents (NFC), as most systems write them. macOS decomposes them.
pub(super) fn composed(part: &str) -> Cow<'_, str> {
    ComposingNormalizerBorrowed::new_nfc().normalize(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(path: &str) -> DavPlace {
        DavPlace::of_path(path).unwrap()
    }

    #[test]
    fn a_place_has_a_key_an_address_and_a_parent() {
        let photo = place("/files/photos/2026/a%20b%C3%A4.jpg");
        assert_eq!(photo.key(), Key::parse("photos/2026/a bä.jpg"));
        assert_eq!(photo.marker(), Key::parse("photos/2026/a bä.jpg/"));
        assert_eq!(photo.href(), "/files/photos/2026/a%20b%C3%A4.jpg");
        assert_eq!(photo.last(), "a bä.jpg");
        let folders = [
            "/files/photos/2026/",
            "/files/photos/",
            "/files/",
            "/files/",
        ];
        let mut at = photo;
        for folder in folders {
            at = at.parent();
            assert_eq!((at.folder_href(), &at), (folder.to_owned(), &place(folder)));
        }
        assert!(at.is_root() && at.below().is_none());
        assert_eq!(place("/files/photos").marker(), Key::parse("photos//"));
        assert!(place("/files/photos").is_namespace());
    }

    #[test]
    fn paths_that_could_lead_elsewhere_are_refused() {
        for path in [
            "/",
            "/filesystem",
            "/files/a/../b",
            "/files/a/%2e%2e/b",
            "/files/a%00",
            "/files/%ff",
        ] {
            assert!(DavPlace::of_path(path).is_err(), "{path}");
        }
        assert_eq!(place("/files//a///b%2Fc/"), place("/files/a/b/c"));
    }

    #[test]
    fn a_folder_contains_what_is_below_it() {
        let folder = place("/files/photos/a");
        for (path, is_inside) in [
            ("/files/photos/a", true),
            ("/files/photos/a/b/c", true),
            ("/files/photos/ab", false),
            ("/files/films/a/b", false),
            ("/files/photos", false),
        ] {
            assert_eq!(folder.contains(&place(path)), is_inside, "{path}");
            assert!(DavPlace::default().contains(&place(path)));
        }
        assert!(place("/files/photos").contains(&folder));
        let (from, to) = (place("/files/photos/a"), place("/files/b"));
        let moved = place("/files/photos/a/c/d").moved(&from, &to);
        assert_eq!(moved, place("/files/b/c/d"));
        assert_eq!(from.moved(&from, &to), to);
    }

    #[test]
    fn accents_of_macos_are_composed() {
        assert_eq!(composed("u\u{308}ber"), "über");
        assert!(matches!(composed("über"), Cow::Borrowed("über")));
    }
}
