//! Keys, which identify stored values, and prefixes of keys.

use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::str::FromStr;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_dht::Position;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A namespace and a name within it, displayed as `namespace/name`.
///
/// Copies of a key share its bytes, and its position is computed once.
// All parts lie in one block of memory, so that a comparison reads only one place. They are the
// position, the length of the namespace, the namespace, and the name.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(Arc<[u8]>);

/// The serialized form of a key.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Key")]
struct Parts<'a> {
    #[serde(borrow)]
    namespace: Cow<'a, str>,
    #[serde(borrow, with = "serde_bytes")]
    name: Cow<'a, [u8]>,
}

/// A key is outside its limits.
///
/// The caller is at fault, and nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidKey {
    /// The namespace is empty or too long, or it contains characters other than ASCII letters,
    /// digits, `-`, `_` and `.`.
    #[error("{0:?} is not a namespace: use 1 to {max} letters, digits, '-', '_' or '.'", max = Key::NAMESPACE_BYTES_MAX)]
    Namespace(String),
    /// The name is empty.
    #[error("the name after the namespace is empty: write it as namespace/name")]
    EmptyName,
    /// The name is too long.
    #[error(
        "the name is {bytes} bytes long; at most {} are allowed",
        Key::NAME_BYTES_MAX
    )]
    NameTooLong {
        /// The length of the name in bytes.
        bytes: usize,
    },
    /// There is no `/` between namespace and name.
    #[error("{0:?} has no namespace: write it as namespace/name, such as notes/today")]
    NoNamespace(String),
}

impl Key {
    /// Maximum length of a namespace in bytes.
    pub const NAMESPACE_BYTES_MAX: usize = 64;
    /// Maximum length of a name in bytes.
    pub const NAME_BYTES_MAX: usize = 1024;

    /// Creates the key `name` in `namespace`.
    ///
    /// # Errors
    /// [`InvalidKey`] if one of them is outside its limits.
    pub fn new(namespace: &str, name: &[u8]) -> Result<Self, InvalidKey> {
        let key = Self::unchecked(namespace, name);
        key.check().map(|()| key)
    }

    /// Parses `namespace/name`.
    ///
    /// Everything after the first `/` is the name.
    ///
    /// # Errors
    /// [`InvalidKey`] if there is no `/`, or if a part is outside its limits.
    pub fn parse(text: &str) -> Result<Self, InvalidKey> {
        let (namespace, name) = text
            .split_once('/')
            .ok_or_else(|| InvalidKey::NoNamespace(text.to_owned()))?;
        Self::new(namespace, name.as_bytes())
    }

    /// Checks the limits again, for a key that came from a peer or from the disk.
    ///
    /// # Errors
    /// [`InvalidKey`] if a part is outside its limits.
    pub fn check(&self) -> Result<(), InvalidKey> {
        let allowed = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'.');
        let namespace = self.namespace().as_bytes();
        if namespace.is_empty()
            || namespace.len() > Self::NAMESPACE_BYTES_MAX
            || !namespace.iter().copied().all(allowed)
        {
            return Err(InvalidKey::Namespace(
                self.namespace().chars().take(80).collect(),
            ));
        }
        match self.name().len() {
            0 => Err(InvalidKey::EmptyName),
            bytes if bytes > Self::NAME_BYTES_MAX => Err(InvalidKey::NameTooLong { bytes }),
            _ => Ok(()),
        }
    }

    /// The namespace.
    ///
    /// # Panics
    /// Never, because a key is created from a string.
    #[must_use]
    pub fn namespace(&self) -> &str {
        core::str::from_utf8(self.parts().0).expect("a key is made of a string")
    }

    /// The name inside the namespace.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        self.parts().1
    }

    /// The position of the key on the ring.
    #[must_use]
    pub fn position(&self) -> Position {
        let (position, _) = split(&self.0);
        Position::from_bytes(*position)
    }

    fn unchecked(namespace: &str, name: &[u8]) -> Self {
        let position = Position::of(namespace, name);
        let length = namespace.len().to_le_bytes();
        let head = position.as_bytes().as_slice();
        Self([head, &length, namespace.as_bytes(), name].concat().into())
    }

    /// The namespace and the name.
    fn parts(&self) -> (&[u8], &[u8]) {
        let (_, rest) = split::<{ Position::BYTES }>(&self.0);
        let (length, parts) = split(rest);
        parts.split_at(usize::from_le_bytes(*length))
    }
}

/// Splits off the first `N` bytes of a key. Every key has them.
fn split<const N: usize>(bytes: &[u8]) -> (&[u8; N], &[u8]) {
    bytes.split_first_chunk().expect("a key begins with them")
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let parts = Parts {
            namespace: self.namespace().into(),
            name: self.name().into(),
        };
        parts.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parts = Parts::deserialize(deserializer)?;
        Ok(Self::unchecked(&parts.namespace, &parts.name))
    }
}

/// The position stands for the whole key.
impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.position().as_bytes());
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.parts().cmp(&other.parts())
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace(), self.name().escape_ascii())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

/// The same as [`Key::parse`].
impl FromStr for Key {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        Self::parse(text)
    }
}

/// Keys of one namespace with names that start with the same bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Prefix {
    /// The namespace.
    pub namespace: String,
    /// The first bytes of the names. An empty prefix covers the whole namespace.
    pub name: Vec<u8>,
}

/// A prefix is displayed like a [`Key`], for example as `notes/to`.
impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name.escape_ascii())
    }
}

/// The prefix covers the key itself, and all keys with names that begin with its name.
impl From<&Key> for Prefix {
    fn from(key: &Key) -> Self {
        Self {
            namespace: key.namespace().to_owned(),
            name: key.name().to_vec(),
        }
    }
}

/// The same as [`Prefix::parse`].
impl FromStr for Prefix {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        Self::parse(text)
    }
}

impl Prefix {
    /// Parses `namespace/first-bytes` or `namespace/`.
    ///
    /// # Errors
    /// [`InvalidKey`] if there is no `/`, or if a part is outside its limits.
    pub fn parse(text: &str) -> Result<Self, InvalidKey> {
        // A prefix may end at the slash. With one more byte, it is a key, and the same rules apply.
        let key = Key::parse(&format!("{text}*"))?;
        let name = key.name().strip_suffix(b"*").unwrap_or(key.name());
        Ok(Self {
            namespace: key.namespace().to_owned(),
            name: name.to_vec(),
        })
    }

    /// Whether `key` begins with this prefix.
    #[must_use]
    pub fn covers(&self, key: &Key) -> bool {
        self.namespace == key.namespace() && key.name().starts_with(&self.name)
    }

    /// Whether all keys under `other` begin with this prefix.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        self.namespace == other.namespace && other.name.starts_with(&self.name)
    }

    /// The prefix of the keys that both cover.
    pub(crate) fn overlap(&self, other: &Self) -> Option<Self> {
        let (wide, narrow) = (self.min(other), self.max(other));
        wide.contains(narrow).then(|| narrow.clone())
    }

    /// Returns the prefixes that no other one contains.
    pub(crate) fn widest(prefixes: impl Iterator<Item = Self>) -> BTreeSet<Self> {
        let (mut all, mut widest) = (BTreeSet::new(), BTreeSet::<Self>::new());
        all.extend(prefixes);
        for prefix in all {
            if !widest.last().is_some_and(|it| it.contains(&prefix)) {
                widest.insert(prefix);
            }
        }
        widest
    }

    /// The prefix of all keys in a namespace. It covers no key if the name is not valid.
    #[must_use]
    pub fn whole(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: Vec::new(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), InvalidKey> {
        Key::new(&self.namespace, b"*")?;
        match self.name.len() {
            bytes if bytes > Key::NAME_BYTES_MAX => Err(InvalidKey::NameTooLong { bytes }),
            _ => Ok(()),
        }
    }
}

/// The prefix of the namespaces that the mesh itself uses.
const OWN: &str = "meshwork.";

/// Whether the mesh itself uses a namespace.
#[must_use]
pub fn is_own(namespace: &str) -> bool {
    namespace.starts_with(OWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_hold_slashes_and_any_bytes() {
        let key = Key::parse("notes/2026/today").unwrap();
        assert_eq!(
            (key.namespace(), key.name()),
            ("notes", b"2026/today".as_slice())
        );
        assert_eq!(Key::new("n", b"\x1b[2J").unwrap().to_string(), "n/\\x1b[2J");
    }

    #[test]
    fn keys_outside_the_limits_are_refused() {
        assert_eq!(
            Key::parse("notes"),
            Err(InvalidKey::NoNamespace("notes".into()))
        );
        assert_eq!(Key::parse("notes/"), Err(InvalidKey::EmptyName));
        assert!(matches!(
            Key::parse("no tes/a"),
            Err(InvalidKey::Namespace(_))
        ));
        assert!(matches!(
            Key::parse(&format!("{}/a", "n".repeat(65))),
            Err(InvalidKey::Namespace(_))
        ));
        assert_eq!(
            Key::new("n", &[0; 1025]),
            Err(InvalidKey::NameTooLong { bytes: 1025 })
        );
        assert!(Key::new("n", &[0; 1024]).is_ok());
    }

    #[test]
    fn keys_are_in_the_order_of_namespaces_and_then_of_names() {
        let sorted = [("a", "z"), ("a", "za"), ("ab", "a"), ("b", ""), ("b", "a")];
        let keys = sorted.map(|(namespace, name)| Key::unchecked(namespace, name.as_bytes()));
        assert!(keys.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn a_key_is_written_as_its_parts() {
        let key = Key::parse("notes/today").unwrap();
        let bytes = postcard::to_vec(&key).unwrap();
        assert_eq!(bytes, b"\x05notes\x05today");
        assert_eq!(postcard::from_bytes::<Key>(&bytes).unwrap(), key);
        assert_eq!(key.position(), Position::of("notes", b"today"));
    }

    #[test]
    fn a_prefix_covers_its_own_namespace_only() {
        let prefix = Prefix::parse("notes/to").unwrap();
        assert!(prefix.covers(&Key::parse("notes/today").unwrap()));
        assert!(!prefix.covers(&Key::parse("notes/yesterday").unwrap()));
        assert!(!prefix.covers(&Key::parse("other/today").unwrap()));
        assert!(
            Prefix::parse("notes/")
                .unwrap()
                .covers(&Key::parse("notes/x").unwrap())
        );
        assert!(Prefix::parse("notes").is_err());
    }
}
