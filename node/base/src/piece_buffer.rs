//! Buffers for the pieces of contents.

/// The lengths that share one capacity: from 32 KiB to a piece of 256 KiB with its headers.
const SHARED: std::ops::RangeInclusive<usize> = 32 << 10..=257 << 10;

/// Returns an empty buffer for this length.
///
/// The allocator keeps freed memory for each size on each thread. With one size for all pieces, a
/// transfer reuses few buffers.
#[must_use]
pub fn piece_buffer(bytes: usize) -> Vec<u8> {
    let is_shared = SHARED.contains(&bytes);
    Vec::with_capacity(if is_shared { *SHARED.end() } else { bytes })
}
