//! Whole nodes in one process, over real sockets on loopback.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on fails"
)]

mod changes;
mod early;
mod elections;
mod faults;
mod first_program;
mod generations;
mod guesses;
mod ids;
mod kinds;
mod large;
mod leases;
mod life;
mod lineage;
mod members;
mod receipts;
mod rights;
mod sagas;
mod sessions;
mod standing;
mod strong;
mod strong_watch;
mod tiers;
mod two_phase;
