//! The checksum of each stored value, which is independent of the engine.
//!
//! It consists of eight bytes of XXH3 over space, key and value. It protects against faults of
//! disks, controllers and engines, but not against attackers: any program that can write the files
//! can compute a valid checksum, as with any hash without a key. XXH3 takes tens of nanoseconds for
//! a small record, and BLAKE3 takes hundreds. The program contains XXH3 already, because `fjall`
//! uses it, and with 64 bits, one of 2^64 damaged records is not detected. The checksum covers
//! space and key, so that an intact record in the wrong place is detected as well. An *old* intact
//! record in its own place is not.
//!
//! In an encrypted store, the checksum covers the encrypted value with its tag. The tag detects
//! deliberate changes, and the checksum lets a journal be repaired and salvaged without the key.

use meshwork_cipher::{Cipher, Place, Salts};
use meshwork_sync::Space;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Size of the checksum, in bytes.
pub(super) const SEAL_BYTES: usize = 8;

/// Appends a value and its checksum to `sealed`.
pub(super) fn seal_into(space: Space, key: &[u8], value: &[u8], sealed: &mut Vec<u8>) {
    sealed.extend_from_slice(value);
    sealed.extend_from_slice(&checksum(space, key, value).to_le_bytes());
}

/// Returns the value without its checksum, or `None` if the checksum is wrong.
pub(super) fn unseal(space: Space, key: &[u8], mut sealed: Vec<u8>) -> Option<Vec<u8>> {
    let (value, sum) = sealed.split_last_chunk::<SEAL_BYTES>()?;
    if checksum(space, key, value).to_le_bytes() != *sum {
        return None;
    }
    sealed.truncate(value.len());
    Some(sealed)
}

/// Appends an encrypted value and its checksum to `sealed`.
pub(super) fn encrypt_into(
    cipher: &Cipher,
    salts: &mut Salts,
    space: Space,
    key: &[u8],
    value: &[u8],
    sealed: &mut Vec<u8>,
) {
    let start = sealed.len();
    cipher.encrypt_into(place_of(space, key), value, salts, sealed);
    let sum = checksum(space, key, sealed.split_at(start).1);
    sealed.extend_from_slice(&sum.to_le_bytes());
}

/// Returns the plain value of a record, or `None` if its checksum or its tag is wrong.
pub(super) fn value_of(
    cipher: Option<&Cipher>,
    space: Space,
    key: &[u8],
    sealed: Vec<u8>,
) -> Option<Vec<u8>> {
    let stored = unseal(space, key, sealed)?;
    match cipher {
        Some(cipher) => cipher.decrypt(place_of(space, key), stored),
        None => Some(stored),
    }
}

const fn place_of(space: Space, name: &[u8]) -> Place<'_> {
    Place {
        kind: space.name(),
        name,
    }
}

/// Computes the checksum. The hash of the key is the seed for that of the value, so that the
/// boundary between them matters and they need not be copied together.
fn checksum(space: Space, key: &[u8], value: &[u8]) -> u64 {
    let place = xxh3_64_with_seed(key, SEED ^ u64::from(space_byte(space)));
    xxh3_64_with_seed(value, place)
}

/// Returns the number of a space in the stored format. It must never change.
pub(super) const fn space_byte(space: Space) -> u8 {
    match space {
        Space::Meta => 0,
        Space::Objects => 1,
        Space::Outbox => 2,
        Space::Members => 3,
        Space::Strong => 4,
    }
}

/// Part of the format: "meshwork" in ASCII. Without it, a record of zeros could seem valid.
const SEED: u64 = u64::from_le_bytes(*b"meshwork");

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn seal(space: Space, key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::new();
        seal_into(space, key, value, &mut sealed);
        sealed
    }

    #[test]
    fn a_sealed_value_opens_where_it_was_sealed() {
        let sealed = seal(Space::Objects, b"key", b"value");
        assert_eq!(sealed.len(), 5 + SEAL_BYTES);
        let value = unseal(Space::Objects, b"key", sealed);
        assert_eq!(value, Some(b"value".to_vec()));
    }

    #[test]
    fn every_single_bit_flip_is_found() {
        let sealed = seal(Space::Meta, b"key", b"some value");
        for bit in 0..sealed.len() * 8 {
            let mut damaged = sealed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unseal(Space::Meta, b"key", damaged), None, "bit {bit}");
        }
    }

    #[test]
    fn a_record_in_a_wrong_place_is_found() {
        let sealed = seal(Space::Objects, b"key", b"value");
        assert_eq!(unseal(Space::Outbox, b"key", sealed.clone()), None);
        assert_eq!(unseal(Space::Objects, b"kez", sealed.clone()), None);
        assert_eq!(unseal(Space::Objects, b"ke", sealed), None);
    }

    #[test]
    fn what_is_too_short_for_a_seal_is_damaged() {
        for length in 0..=SEAL_BYTES {
            assert_eq!(unseal(Space::Meta, b"key", vec![0; length]), None);
        }
    }

    /// Fixes the stored format.
    #[test]
    fn the_checksum_of_a_known_record_never_changes() {
        let sealed = seal(Space::Objects, b"key", b"value");
        assert_eq!(sealed[5..], GOLDEN);
    }

    const GOLDEN: [u8; SEAL_BYTES] = [211, 63, 72, 207, 124, 245, 33, 147];
}
