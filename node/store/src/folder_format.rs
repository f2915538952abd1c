//! The file `format`, which says whether a data folder is encrypted, and with which data key.
//!
//! Releases without encryption refuse every text but that of a plain folder.

use std::path::Path;
use std::{fmt, fs, io};

use meshwork_base::platform::write_atomically;

use super::existing::if_exists;

/// The state of a data folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FolderFormat {
    Plain,
    /// The encrypted copy of the store is complete. Other files are in either form.
    Encrypting(KeyId),
    Encrypted(KeyId),
    /// The plain copy of the store is complete. Other files are in either form.
    Decrypting(KeyId),
    /// The copy of the store under the new key is complete. Other files have either key.
    Rekeying {
        old: KeyId,
        new: KeyId,
    },
}

/// A hash of a data key.
pub(crate) type KeyId = u64;

pub(crate) const FORMAT_FILE: &str = "format";

/// Every release refuses a folder with an unknown number before it opens the store. A folder needs
/// the next number before it receives any data that the previous release would misread.
pub(crate) const FOLDER_VERSION: u32 = 1;

impl FolderFormat {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        let words = text.split_whitespace().rev();
        let mut ids = words.filter_map(|word| KeyId::from_str_radix(word, 16).ok());
        let (id, old) = (ids.next()?, ids.next().unwrap_or_default());
        let known = [
            Self::Plain,
            Self::Encrypting(id),
            Self::Encrypted(id),
            Self::Decrypting(id),
            Self::Rekeying { old, new: id },
        ];
        known.into_iter().find(|format| format.to_string() == text)
    }

    /// Returns `None` if the file is absent, or has an unknown text.
    pub(crate) fn read(folder: &Path) -> io::Result<Option<Self>> {
        Ok(if_exists(fs::read(folder.join(FORMAT_FILE)))?.and_then(|bytes| Self::parse(&bytes)))
    }

    pub(crate) fn write(self, folder: &Path) -> io::Result<()> {
        write_atomically(&folder.join(FORMAT_FILE), self.to_string().as_bytes())
    }
}

impl fmt::Display for FolderFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "meshwork data {FOLDER_VERSION}")?;
        match self {
            Self::Plain => writeln!(f),
            Self::Encrypting(id) => writeln!(f, ", being encrypted with key {id:016x}"),
            Self::Encrypted(id) => writeln!(f, ", encrypted with key {id:016x}"),
            Self::Rekeying { old, new } => writeln!(f, ", replacing key {old:016x} by {new:016x}"),
            Self::Decrypting(id) => writeln!(f, ", being decrypted with key {id:016x}"),
        }
    }
}
