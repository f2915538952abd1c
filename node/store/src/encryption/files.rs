//! The small files of a data folder that contain secrets or data of users.
//!
//! In an encrypted folder, each write or append adds one line with a prefix and Base64. A torn line
//! therefore hides none of the later ones.

use std::borrow::Cow;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use meshwork_base::platform::write_atomically;
use meshwork_cipher::{Cipher, Place};

use super::EncryptionError;
use super::unlocked::cipher_of;
use crate::existing::if_exists;

/// A data folder, with its cipher if it is encrypted.
#[derive(Clone, Debug)]
pub struct DataFiles {
    pub folder: PathBuf,
    pub cipher: Option<Cipher>,
}

/// A small file that is encrypted if its folder is. All methods block.
#[derive(Clone, Debug, Default)]
pub struct DataFile {
    path: PathBuf,
    name: String,
    cipher: Option<Cipher>,
}

/// The files that a conversion rewrites, apart from logs and saved copies of the strong group.
const WHOLE_FILES: [&str; 7] = [
    "member",
    "mesh.key",
    "node.key",
    "node.key.next",
    "folders.json",
    "sign-in-keys.json",
    "webdav-locks.json",
];
const VERSIONS: &str = "folder-versions/";
const PREFIX: &[u8] = b"\nmeshwork-encrypted-1:";

impl DataFiles {
    /// Returns the files of a folder that is plain or [unlocked](super::UnlockedFolder).
    pub fn of(folder: &Path) -> Result<Self, EncryptionError> {
        Ok(Self {
            folder: folder.into(),
            cipher: cipher_of(folder)?,
        })
    }

    /// Returns a file by its path in the folder.
    ///
    /// # Panics
    /// If [`covers`](Self::covers) does not know the name, because a conversion would miss the file.
    pub fn file(&self, name: &str) -> DataFile {
        assert!(
            Self::covers(name),
            "{name} is missing from the encrypted files"
        );
        DataFile {
            path: self.folder.join(name),
            name: name.to_owned(),
            cipher: self.cipher.clone(),
        }
    }

    /// Whether the file with this name is encrypted with its folder.
    pub fn covers(name: &str) -> bool {
        WHOLE_FILES.contains(&name)
            || is_log(name)
            || name.starts_with("strong-") && name.ends_with(".backup")
    }

    /// Rewrites the files that are not yet in the form of `target`, and deletes temporary ones.
    pub(super) fn convert_to(&self, target: &Self) -> io::Result<()> {
        let mut names = Vec::new();
        for within in ["", VERSIONS] {
            for entry in if_exists(fs::read_dir(self.folder.join(within)))?
                .into_iter()
                .flatten()
            {
                let name = format!("{within}{}", entry?.file_name().display());
                if name.strip_suffix(".new").is_some_and(Self::covers) {
                    fs::remove_file(self.folder.join(name))?;
                } else if Self::covers(&name) {
                    names.push(name);
                }
            }
        }
        for name in names {
            let file = self.file(&name);
            let stored = fs::read(&file.path)?;
            // A log can begin with a torn line. Other files can have the prefix within a user's value.
            let is_encrypted = stored.starts_with(PREFIX)
                || is_log(&name) && stored.windows(PREFIX.len()).any(|it| it == PREFIX);
            // A damaged file stays as it is, and its reader reports the damage.
            if is_encrypted == self.cipher.is_some()
                && !(is_encrypted && target.file(&name).decrypted_lines(&stored).next().is_some())
                && let Ok(bytes) = file.decode(stored)
            {
                target.file(&name).write(&bytes)?;
            }
        }
        Ok(())
    }
}

impl DataFile {
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub const fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    /// Reads the file. Damaged lines of an encrypted log are left out.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        self.decode(fs::read(&self.path)?)
    }

    /// Replaces the file atomically and durably.
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        write_atomically(&self.path, &self.encode(bytes))
    }

    /// Appends to an existing log, and returns the open file for a flush.
    pub fn append(&self, bytes: &[u8]) -> io::Result<File> {
        let mut file = File::options().append(true).open(&self.path)?;
        file.write_all(&self.encode(bytes))?;
        Ok(file)
    }

    fn encode<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        self.cipher.as_ref().map_or(bytes.into(), |cipher| {
            let digits = BASE64.encode(&cipher.encrypt(self.place(), bytes));
            [PREFIX, digits.as_bytes(), b"\n"].concat().into()
        })
    }

    fn decode(&self, stored: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.cipher.is_none() {
            return Ok(stored);
        }
        let mut lines = self.decrypted_lines(&stored);
        if is_log(&self.name) {
            return Ok(lines.flatten().collect());
        }
        lines.next().ok_or_else(|| {
            let message = format!("the encrypted file {} is damaged", self.name);
            io::Error::new(io::ErrorKind::InvalidData, message)
        })
    }

    /// Returns the lines that the cipher of this file decrypts.
    fn decrypted_lines(&self, stored: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        stored.split(|byte| *byte == b'\n').filter_map(|line| {
            let digits = line.strip_prefix(PREFIX.trim_ascii())?;
            self.cipher
                .as_ref()?
                .decrypt(self.place(), BASE64.decode(digits).ok()?)
        })
    }

    /// The next node key is bound to the name that it gets by a rename.
    fn place(&self) -> Place<'_> {
        Place {
            kind: "file",
            name: self.name.trim_end_matches(".next").as_bytes(),
        }
    }
}

/// Whether the node appends to a file.
fn is_log(name: &str) -> bool {
    matches!(name, "webdav-reads.jsonl" | "owed-references") || name.starts_with(VERSIONS)
}
