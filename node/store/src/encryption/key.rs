//! The key of the user, and the data key that it wraps.

use std::path::Path;
use std::{fmt, fs, io};

use argon2::{Algorithm, Argon2, Params, Version};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use icu_normalizer::ComposingNormalizerBorrowed;
use meshwork_base::admission::random;
use meshwork_base::platform::write_atomically;
use meshwork_base::text::decode_text;
use meshwork_cipher::{Cipher, Place};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;
use zeroize::Zeroizing;

use super::EncryptionError;
use crate::existing::if_exists;
use crate::folder_format::KeyId;

/// The secret that opens an encrypted data folder: 32 random bytes, a passphrase, or the recovery
/// key.
#[derive(Clone)]
pub struct FolderKey {
    bytes: Zeroizing<Vec<u8>>,
    form: KeyForm,
    /// The keys that the same passphrase gives in other encodings. They only open folders.
    readings: Vec<Zeroizing<Vec<u8>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyForm {
    Random,
    Passphrase,
    Recovery,
}

/// The key that encrypts the data of a folder. Its text is the recovery key.
pub(super) struct DataKey(Zeroizing<[u8; 32]>);

/// The contents of `data.key`. A checksum follows them, which tells damage from a wrong key.
#[derive(Serialize, Deserialize)]
struct WrappedKey {
    id: KeyId,
    derivation: KeyDerivation,
    encrypted: Vec<u8>,
}

/// The way from the user's key to the wrapping key. Other costs need a new variant.
#[derive(Serialize, Deserialize)]
enum KeyDerivation {
    Direct,
    /// 64 MiB, 3 passes and 4 lanes: the second choice in RFC 9106, section 4.
    Argon2id {
        salt: [u8; 16],
    },
}

pub(super) const KEY_FILE: &str = "data.key";
/// The new data key, until it has replaced the old key in all files.
pub(super) const NEXT_KEY_FILE: &str = "data.key.next";
const RECOVERY_PREFIX: &str = "meshwork-recovery-";
/// The letters of the bytes 0x80 to 0x9F in Windows-1252. All other bytes are as in Latin-1.
const CP1252_LETTERS: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";
const WRAPPED: Place<'_> = Place {
    kind: "data key",
    name: b"",
};

impl FolderKey {
    /// Reads a passphrase, a recovery key, or the contents of a key file.
    ///
    /// 32 binary bytes and 64 hexadecimal digits are a random key, and all other input is a
    /// passphrase. The encoding of a text, its line ends and the white space around it do not count.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Self {
        let mut key = Self::parse_one(bytes);
        let text = decode_text(bytes.to_vec())
            .unwrap_or_else(|_| bytes.iter().copied().map(cp1252_letter).collect());
        let text = Zeroizing::new(text);
        if text.is_ascii() || text.contains(|it: char| it.is_control() && !it.is_whitespace()) {
            return key;
        }
        // These bytes may be a passphrase, which needs the slow derivation.
        if key.form == KeyForm::Random && *key.bytes == bytes {
            key.form = KeyForm::Passphrase;
        }
        let composed = ComposingNormalizerBorrowed::new_nfc().normalize(text.trim());
        for end in ["", "\n", "\r\n"] {
            let text = Zeroizing::new(format!("{composed}{end}"));
            let narrow = text
                .chars()
                .map(|it| (0..=u8::MAX).find(|byte| cp1252_letter(*byte) == it));
            let wide = [0xfeff]
                .into_iter()
                .chain(text.encode_utf16())
                .flat_map(u16::to_le_bytes);
            let files: [Option<Vec<u8>>; 3] = [
                Some(text.as_bytes().into()),
                narrow.collect(),
                Some(wide.collect()),
            ];
            for file in files.into_iter().flatten().map(Zeroizing::new) {
                let reading = Self::parse_one(&file).bytes;
                if reading != key.bytes && !key.readings.contains(&reading) {
                    key.readings.push(reading);
                }
            }
        }
        key
    }

    /// Returns the reading that wraps a data key. Existing folders depend on each of its rules.
    fn parse_one(bytes: &[u8]) -> Self {
        // Random bytes can begin like UTF-16.
        let may_be_random = bytes.len() == 32 && str::from_utf8(bytes).is_err();
        let text = decode_text(bytes.to_vec()).ok().map(Zeroizing::new);
        let is_text = |text: &str| !may_be_random || text.is_ascii() || text.ends_with('\n');
        let latin = Zeroizing::new(String::from_iter(bytes.iter().copied().map(char::from)));
        let (bytes, form) = match text {
            Some(text) if is_text(&text) => parse_text(text.trim()),
            _ if may_be_random => (bytes.to_vec(), KeyForm::Random),
            _ if latin
                .chars()
                .all(|it| it.is_ascii_whitespace() || !it.is_control()) =>
            {
                parse_text(latin.trim())
            }
            _ => (bytes.to_vec(), KeyForm::Passphrase),
        };
        Self {
            bytes: bytes.into(),
            form,
            readings: Vec::new(),
        }
    }

    /// Checks whether this key can protect a folder.
    pub(super) fn check_new(&self) -> Result<(), EncryptionError> {
        match self.form == KeyForm::Recovery || self.bytes.len() < 8 {
            true => Err(EncryptionError::WeakKey),
            false => Ok(()),
        }
    }
}

impl From<[u8; 32]> for FolderKey {
    fn from(bytes: [u8; 32]) -> Self {
        Self {
            bytes: bytes.to_vec().into(),
            form: KeyForm::Random,
            readings: Vec::new(),
        }
    }
}

impl fmt::Debug for FolderKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FolderKey(..)")
    }
}

fn cp1252_letter(byte: u8) -> char {
    let special = byte
        .checked_sub(0x80)
        .and_then(|at| CP1252_LETTERS.chars().nth(at.into()));
    special.unwrap_or(byte.into())
}

fn parse_text(text: &str) -> (Vec<u8>, KeyForm) {
    let hex = |digits: &str| HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok();
    if let Some(digits) = text.to_ascii_lowercase().strip_prefix(RECOVERY_PREFIX) {
        let digits = digits.replace(|it: char| it == '-' || it.is_whitespace(), "");
        return (hex(&digits).unwrap_or_default(), KeyForm::Recovery);
    }
    match hex(text).filter(|bytes| bytes.len() == 32) {
        Some(bytes) => (bytes, KeyForm::Random),
        None => {
            let text = ComposingNormalizerBorrowed::new_nfc().normalize(text);
            (text.replace("\r\n", "\n").into_bytes(), KeyForm::Passphrase)
        }
    }
}

impl DataKey {
    pub(super) fn generate() -> io::Result<Self> {
        random().map(Self).map_err(io::Error::other)
    }

    pub(super) fn id(&self) -> KeyId {
        xxh3_64(&blake3::derive_key(
            "meshwork 2026-12 id of a data key",
            self.0.as_slice(),
        ))
    }

    pub(super) fn cipher(&self) -> Cipher {
        Cipher::new(&self.0)
    }

    pub(super) fn recovery_text(&self) -> String {
        let groups: Vec<String> = self.0.chunks(4).map(|it| HEXLOWER.encode(it)).collect();
        format!("{RECOVERY_PREFIX}{}", groups.join("-"))
    }

    /// Wraps this key with the user's key, and replaces `data.key` atomically.
    pub(super) fn save(&self, folder: &Path, key: &FolderKey) -> io::Result<()> {
        self.save_as(&folder.join(KEY_FILE), key)
    }

    pub(super) fn save_as(&self, path: &Path, key: &FolderKey) -> io::Result<()> {
        let derivation = match key.form == KeyForm::Random {
            true => KeyDerivation::Direct,
            false => KeyDerivation::Argon2id {
                salt: *random().map_err(io::Error::other)?,
            },
        };
        let encrypted = derivation
            .cipher(&key.bytes)?
            .encrypt(WRAPPED, self.0.as_slice());
        let wrapped = WrappedKey {
            id: self.id(),
            derivation,
            encrypted,
        };
        let mut bytes = postcard::to_vec(&wrapped).map_err(io::Error::other)?;
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        write_atomically(path, &bytes)
    }

    /// Returns the data key with this id, if the user's key opens the folder.
    pub(super) fn load(folder: &Path, id: KeyId, key: &FolderKey) -> Result<Self, EncryptionError> {
        Self::load_from(folder, KEY_FILE, id, key)
    }

    pub(super) fn load_from(
        folder: &Path,
        name: &str,
        id: KeyId,
        key: &FolderKey,
    ) -> Result<Self, EncryptionError> {
        let bytes = match key.form == KeyForm::Recovery {
            true => Some(key.bytes.clone()),
            false => {
                let wrapped = WrappedKey::read(folder, name, Some(id))?;
                let mut readings = [&key.bytes].into_iter().chain(&key.readings);
                let opened = readings.find_map(|reading| {
                    let cipher = wrapped.derivation.cipher(reading);
                    cipher
                        .map(|it| it.decrypt(WRAPPED, wrapped.encrypted.clone()))
                        .transpose()
                });
                opened
                    .transpose()
                    .map_err(EncryptionError::io(folder))?
                    .map(Zeroizing::new)
            }
        };
        let found = bytes.and_then(|it| Some(Self(Zeroizing::new(it.as_slice().try_into().ok()?))));
        found
            .filter(|it| it.id() == id)
            .ok_or_else(|| EncryptionError::WrongKey {
                folder: folder.into(),
            })
    }
}

/// Returns the id of the data key in a folder's `data.key`.
pub(super) fn saved_key_id(folder: &Path) -> Option<KeyId> {
    Some(WrappedKey::read(folder, KEY_FILE, None).ok()?.id)
}

impl WrappedKey {
    fn read(folder: &Path, name: &str, id: Option<KeyId>) -> Result<Self, EncryptionError> {
        let file = if_exists(fs::read(folder.join(name))).map_err(EncryptionError::io(folder))?;
        file.unwrap_or_default()
            .split_last_chunk()
            .filter(|(body, sum)| xxh3_64(body).to_le_bytes() == **sum)
            .and_then(|(body, _)| postcard::from_bytes::<Self>(body).ok())
            .filter(|wrapped| id.is_none_or(|id| wrapped.id == id))
            .ok_or_else(|| EncryptionError::DamagedKey {
                folder: folder.into(),
            })
    }
}

impl KeyDerivation {
    fn cipher(&self, key: &[u8]) -> io::Result<Cipher> {
        let mut derived = Zeroizing::new([0; 32]);
        match self {
            Self::Direct => *derived = blake3::derive_key("meshwork 2026-12 wrapping key", key),
            Self::Argon2id { salt } => {
                let costs = Params::new(64 << 10, 3, 4, None).map_err(io::Error::other)?;
                Argon2::new(Algorithm::Argon2id, Version::V0x13, costs)
                    .hash_password_into(key, salt, derived.as_mut_slice())
                    .map_err(io::Error::other)?;
            }
        }
        Ok(Cipher::new(&derived))
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    data_keys,
    crate::folder_format::FOLDER_VERSION,
    [WrappedKey]
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_however_an_editor_saves_it() {
        let bytes = |text: &[u8]| FolderKey::parse(text).bytes.to_vec();
        let wide = "\u{feff}grüner Tee 12\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes);
        for saved in [
            wide.collect(),
            b"gr\xfcner Tee 12\n".into(),
            Vec::from("\u{feff}gru\u{308}ner Tee 12\n"),
        ] {
            assert_eq!(bytes(&saved), "grüner Tee 12".as_bytes());
        }
        assert_eq!(
            bytes(format!("{}\n", "Ab".repeat(32)).as_bytes()),
            [0xab; 32]
        );
        let binary = [&[0xff, 0xfe][..], &[0x80; 29], b"\n"].concat();
        assert_eq!(bytes(&binary), binary);
    }
}
