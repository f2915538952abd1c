//! A small portable bit mixer, for values that are not secret and must be the same on all nodes.

/// The increment from one number to the next.
pub const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The finalizer of SplitMix64, which maps each number to different bits.
pub const fn mix(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
