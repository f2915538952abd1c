//! Tests with many cores on one event queue and in virtual time.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap is a failed test"
)]
#![expect(clippy::print_stdout, reason = "the figures are for people")]

mod cost;
mod distance;
mod down;
mod faults;
mod figures;
mod hostile;
mod laws;
mod life;
mod lifeguard;
mod pair;
mod removal;
mod sim;
