//! The contents of a packed frame: the length of a batch of frames as a little-endian `u32`, and
//! the batch as raw DEFLATE.

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

use super::wire::DecodeFrame;

/// A shorter batch gains less than the headers of its packet take.
pub(super) const PACKED_BYTES_MIN: usize = 512;
/// The size of each of the four samples that show whether a long batch shrinks.
const SAMPLE_BYTES: usize = 1 << 10;

/// Compresses a batch, unless this saves less than a twentieth.
pub(super) fn pack_batch(batch: &[u8], level: Compression) -> Option<Vec<u8>> {
    if batch.len() > 16 * SAMPLE_BYTES {
        let quarters = batch.chunks_exact(batch.len() / 4);
        let samples: Vec<&[u8]> = quarters
            .filter_map(|it| it.rchunks(SAMPLE_BYTES).next())
            .collect();
        pack_batch(&samples.concat(), level)?;
    }
    let mut packed = Vec::with_capacity(batch.len() - batch.len() / 20);
    packed.extend(u32::try_from(batch.len()).ok()?.to_le_bytes());
    let status =
        Compress::new(level, false).compress_vec(batch, &mut packed, FlushCompress::Finish);
    matches!(status, Ok(Status::StreamEnd)).then_some(packed)
}

/// Unpacks a batch. It takes no more memory than the stated length, which is checked first.
pub fn unpack_batch(packed: &[u8], bytes_max: u32) -> Result<Vec<u8>, DecodeFrame> {
    let (length, deflated) = packed.split_first_chunk().ok_or(DecodeFrame::Malformed)?;
    let bytes = u32::from_le_bytes(*length);
    let length = usize::try_from(bytes).ok().filter(|_| bytes <= bytes_max);
    let length = length.ok_or(DecodeFrame::TooLarge { bytes, bytes_max })?;
    let mut batch = Vec::with_capacity(length);
    match Decompress::new(false).decompress_vec(deflated, &mut batch, FlushDecompress::Finish) {
        Ok(Status::StreamEnd) if batch.len() == length => Ok(batch),
        Ok(_) | Err(_) => Err(DecodeFrame::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_is_not_packed_and_a_wrong_length_is_refused() {
        let mut noise = vec![0; 100_000];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        assert_eq!(pack_batch(&noise, Compression::default()), None);
        let mut packed = pack_batch(&[7; 100_000], Compression::default()).unwrap();
        assert_eq!(unpack_batch(&packed, 100_000).unwrap(), [7; 100_000]);
        assert!(matches!(
            unpack_batch(&packed, 99_999),
            Err(DecodeFrame::TooLarge { .. })
        ));
        for length in [10_u32, 100_001] {
            packed.splice(..4, length.to_le_bytes());
            assert_eq!(unpack_batch(&packed, u32::MAX), Err(DecodeFrame::Malformed));
        }
    }
}
