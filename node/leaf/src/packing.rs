//! Compressed messages of a member. A leaf only unpacks, so that its program needs no compressor.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use meshwork_leaf_core::MESSAGE_BYTES_MAX;

/// The first byte of a packed message. The unpacked length and a zlib stream follow.
const PACKED: u8 = 127;
/// A single update is shorter, so a change for thousands of leaves needs no compression.
const PACKED_FROM_BYTES: usize = 2 << 10;
const SAMPLE_BYTES: usize = 4 << 10;

/// Compresses a message, unless it is short or does not shrink.
pub fn pack(message: Vec<u8>) -> Vec<u8> {
    let packed = || {
        (message.len() >= PACKED_FROM_BYTES).then_some(())?;
        if message.len() > 16 * SAMPLE_BYTES {
            shrunk(message.get(message.len() / 2..)?.get(..SAMPLE_BYTES)?)?;
        }
        shrunk(&message)
    };
    packed().unwrap_or(message)
}

/// Reverses [`pack`]. Returns `None` for a message that is damaged or too long.
pub fn unpack(message: Vec<u8>) -> Option<Vec<u8>> {
    let Some(packed) = message.strip_prefix(&[PACKED]) else {
        return Some(message);
    };
    let (length, stream) = packed.split_first_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    let mut plain = (length <= MESSAGE_BYTES_MAX).then(|| Vec::with_capacity(length))?;
    let status = Decompress::new(true).decompress_vec(stream, &mut plain, FlushDecompress::Finish);
    (status.ok()? == Status::StreamEnd && plain.len() == length).then_some(plain)
}

fn shrunk(plain: &[u8]) -> Option<Vec<u8>> {
    let mut packed = Vec::with_capacity(plain.len() / 16 * 15);
    packed.push(PACKED);
    packed.extend(u32::try_from(plain.len()).ok()?.to_le_bytes());
    let mut compressor = Compress::new(Compression::new(3), true);
    let status = compressor.compress_vec(plain, &mut packed, FlushCompress::Finish);
    (status.ok()? == Status::StreamEnd).then_some(packed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::{Handshake, random};

    #[test]
    fn a_leaf_of_an_earlier_release_gets_no_packed_messages() {
        let (mut channel, _) = Handshake::answer(&Handshake::begin().unwrap().1).unwrap();
        let hello = meshwork_leaf_core::decode(&[0; 64]).unwrap();
        let mut proof = channel.prove_leaf(&[1; 32], &hello);
        assert!(channel.check_leaf(&proof).is_some() && channel.peer_unpacks);
        proof.pop();
        assert!(channel.check_leaf(&proof).is_some() && !channel.peer_unpacks);
    }

    #[test]
    fn noise_stays_plain_and_a_wrong_length_is_refused() {
        let noise = random::<9_000>().unwrap().to_vec();
        assert_eq!(pack(noise.clone()), noise);
        assert_eq!(unpack(pack(vec![3; MESSAGE_BYTES_MAX + 1])), None);
        let mut packed = pack(vec![3; 9_000]);
        for length in [0_u32, 8_999, 9_000, 9_001] {
            packed.splice(1..5, length.to_le_bytes());
            assert_eq!(unpack(packed.clone()).is_some(), length == 9_000);
        }
    }
}
