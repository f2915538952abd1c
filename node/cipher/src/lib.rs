//! The encryption of the data that nodes and leaves store: AES-256-GCM and HKDF-SHA-256 from `ring`.
//!
//! Each message has a key of its own, which HKDF derives from the data key and a random salt, as in
//! Tink's AES-GCM-HKDF. There is no counter that a cloned or restored folder could repeat, and
//! GCM's limit of 2^32 random nonces for one key does not apply.
//!
//! An encrypted message consists of the ciphertext, the tag (16 bytes) and the salt (16 bytes).

use std::fmt;
use std::sync::Arc;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::{SecureRandom, SystemRandom};

/// Encrypts and decrypts messages with one data key.
#[derive(Clone)]
pub struct Cipher(Arc<Prk>);

/// The place to which a message is bound. A message does not decrypt in any other place.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// The kind of the message, such as the space of a record.
    pub kind: &'a str,
    /// The name or position of the message among those of its kind.
    pub name: &'a [u8],
}

/// The salts for some messages that exist already. They need only one call of the system.
///
/// Salts must not be kept for later messages, because a restored virtual machine would repeat them.
#[derive(Debug, Default)]
pub struct Salts(Vec<[u8; 16]>);

impl Salts {
    /// Draws some salts in advance. Further ones are drawn singly.
    ///
    /// # Panics
    /// If the operating system has no random bytes.
    #[must_use]
    pub fn draw(count: usize) -> Self {
        let mut salts = vec![[0; 16]; count];
        SystemRandom::new()
            .fill(salts.as_flattened_mut())
            .expect("the system has random bytes");
        Self(salts)
    }

    fn take(&mut self) -> [u8; 16] {
        self.0.pop().unwrap_or_else(|| Self::draw(1).take())
    }
}

impl Cipher {
    /// The number of bytes that encryption adds to a message.
    pub const OVERHEAD_BYTES: usize = 32;

    /// Returns the cipher for a data key of 32 random bytes.
    #[must_use]
    pub fn new(key: &[u8; 32]) -> Self {
        Self(Arc::new(
            Salt::new(HKDF_SHA256, b"meshwork cipher 1").extract(key),
        ))
    }

    /// Encrypts a message, and appends the result to `target`.
    ///
    /// # Panics
    /// If the operating system has no random bytes, or the message is longer than 64 GiB.
    pub fn encrypt_into(
        &self,
        place: Place<'_>,
        message: &[u8],
        salts: &mut Salts,
        target: &mut Vec<u8>,
    ) {
        let (salt, start) = (salts.take(), target.len());
        target.reserve(message.len() + Self::OVERHEAD_BYTES);
        target.extend_from_slice(message);
        let (key, nonce) = self.message_key(place, &salt);
        let (_, text) = target.split_at_mut(start);
        let tag = key.seal_in_place_separate_tag(nonce, Aad::from(place.name), text);
        target.extend_from_slice(tag.expect("a message is shorter than 64 GiB").as_ref());
        target.extend_from_slice(&salt);
    }

    /// Encrypts a message.
    #[must_use]
    pub fn encrypt(&self, place: Place<'_>, message: &[u8]) -> Vec<u8> {
        let mut encrypted = Vec::new();
        self.encrypt_into(place, message, &mut Salts::default(), &mut encrypted);
        encrypted
    }

    /// Decrypts `bytes[start..]` to the beginning of `bytes`, and returns the length of the message.
    ///
    /// Returns `None` if the bytes were changed, or belong to another place or key.
    pub fn decrypt_within(
        &self,
        place: Place<'_>,
        bytes: &mut [u8],
        start: usize,
    ) -> Option<usize> {
        let (text, salt) = bytes.split_last_chunk_mut()?;
        let (key, nonce) = self.message_key(place, salt);
        let message = key.open_within(nonce, Aad::from(place.name), text, start..);
        Some(message.ok()?.len())
    }

    /// Decrypts a message, or returns `None` as [`decrypt_within`](Self::decrypt_within) does.
    #[must_use]
    pub fn decrypt(&self, place: Place<'_>, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.decrypt_within(place, &mut bytes, 0)?;
        bytes.truncate(length);
        Some(bytes)
    }

    /// The nonce is constant, because the key encrypts a single message.
    fn message_key(&self, place: Place<'_>, salt: &[u8; 16]) -> (LessSafeKey, Nonce) {
        let info = [salt, place.kind.as_bytes()];
        let key = self
            .0
            .expand(&info, &AES_256_GCM)
            .expect("HKDF yields 32 bytes");
        (
            LessSafeKey::new(key.into()),
            Nonce::assume_unique_for_key([0; 12]),
        )
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cipher(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place<'_> = Place {
        kind: "objects",
        name: b"a",
    };

    #[test]
    fn a_message_decrypts_only_unchanged_and_in_its_place() {
        let cipher = Cipher::new(&[1; 32]);
        let stored = cipher.encrypt(PLACE, b"tea");
        assert_ne!(stored, Cipher::new(&[1; 32]).encrypt(PLACE, b"tea"));
        assert_eq!(cipher.decrypt(PLACE, stored.clone()).unwrap(), b"tea");
        assert_eq!(Cipher::new(&[2; 32]).decrypt(PLACE, stored.clone()), None);
        for other in [
            Place {
                kind: "meta",
                ..PLACE
            },
            Place {
                name: b"b",
                ..PLACE
            },
        ] {
            assert_eq!(cipher.decrypt(other, stored.clone()), None);
        }
        for at in 0..stored.len() {
            let mut changed = stored.clone();
            changed[at] ^= 1;
            assert_eq!(cipher.decrypt(PLACE, changed), None);
            assert_eq!(cipher.decrypt(PLACE, stored[..at].to_vec()), None);
        }
    }

    #[test]
    fn a_message_from_openssl_decrypts() {
        let stored = b"\x87\x20\x75\x22\x6a\x8d\x75\x7b\x67\x2e\x90\x60\x6d\xf5\x82\x72\x44\x4e\x970123456789abcdef";
        assert_eq!(
            Cipher::new(&[1; 32])
                .decrypt(PLACE, stored.to_vec())
                .unwrap(),
            b"tea"
        );
    }
}
