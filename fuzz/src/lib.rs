//! The checks of the fuzz targets, as plain functions that run on any toolchain.
//!
//! Each file in `fuzz_targets/` passes the input of libFuzzer to one function of [`TARGETS`].
//! `cargo test` in this folder replays all seeds and crashes in `corpus/` and `artifacts/` through
//! the same functions.
//!
//! A target is either a *decoder* or a *history*. A decoder refuses bytes, or decodes them to a
//! value that encodes to itself. A history is a sequence of operations on real cores, which is
//! checked against the laws of merging and a plain model.

pub mod claims;
pub mod directory;
pub mod doors;
pub mod fields;
pub mod identifiers;
pub mod kademlia;
pub mod leaves;
pub mod members;
pub mod merges;
pub mod objects;
pub mod own;
pub mod pieces;
pub mod placement;
pub mod reconciliation;
pub mod replication;
pub mod strong;
pub mod texts;
pub mod writing;

// These are the node's decoders for input from peers. Their files are compiled here, because their
// crates would include the network stack: minutes of building for code that is not tested here.
pub mod net;
pub mod transfer;

pub use meshwork_base::{address, admission};

use arbitrary::{Arbitrary, Unstructured};

/// All targets by name, each with the function that checks an input.
pub const TARGETS: &[(&str, fn(&[u8]))] = &[
    ("claims_message", claims::claims_message),
    ("content_message", transfer::content_message),
    ("context_decode", objects::context_decode),
    ("credential_decode", doors::credential_decode),
    ("custom_merge", |bytes| typed(bytes, merges::custom_merge)),
    ("directory_frame", directory::directory_frame),
    ("document_chunks", texts::document_chunks),
    ("door_frames", doors::door_frames),
    ("file_value", transfer::file_value),
    ("invite_decode", doors::invite_decode),
    ("kademlia_message", |bytes| {
        typed(bytes, kademlia::kademlia_message)
    }),
    ("leaf_receives", leaves::leaf_receives),
    ("leaf_sends", leaves::leaf_sends),
    ("keys_and_partitions", identifiers::keys_and_partitions),
    ("membership_message", |bytes| {
        typed(bytes, members::membership_message)
    }),
    ("membership_remembered", members::membership_remembered),
    ("object_decode", objects::object_decode),
    ("object_merge", merges::object_merge),
    ("object_merge_hostile", objects::object_merge_hostile),
    ("own_merge", merges::own_merge),
    ("placement_moves", |bytes| {
        typed(bytes, placement::placement_moves)
    }),
    ("reconcile_decoder", reconciliation::reconcile_decoder),
    ("reconcile_messages", reconciliation::reconcile_messages),
    ("reconcile_sets", |bytes| {
        typed(bytes, reconciliation::reconcile_sets)
    }),
    ("record_merge", fields::record_merge),
    ("strong_backup", strong::strong_backup),
    ("strong_commands", |bytes| {
        typed(bytes, strong::strong_commands)
    }),
    ("strong_snapshot", strong::strong_snapshot),
    ("sync_message", |bytes| {
        typed(bytes, replication::sync_message)
    }),
    ("ticket_parse", doors::ticket_parse),
];

/// Reads a structured input as the targets of libFuzzer do, and checks it. Bytes without such a
/// structure are ignored.
fn typed<T: for<'a> Arbitrary<'a>>(bytes: &[u8], check: fn(T)) {
    if let Ok(input) = T::arbitrary_take_rest(Unstructured::new(bytes)) {
        check(input);
    }
}
