//! Text editing for [`crate::Document`] with automerge (feature `document`).
//!
//! A document with nothing but a text is read and edited by `plain.rs`. automerge opens all
//! others, in `rich_text.rs`. Both write the same bytes. The feature `plain-text` has only the former.
#![cfg_attr(
    not(feature = "document"),
    expect(dead_code, reason = "only the whole editor uses all parts")
)]

#[cfg(feature = "document")]
mod apply;
mod branches;
mod characters;
mod chunk;
#[cfg(feature = "document")]
mod editor;
#[cfg(feature = "document")]
mod follow;
#[cfg(feature = "document")]
mod genesis;
mod ids;
mod pack;
mod plain;
mod plain_change;
mod plain_editor;
#[cfg(feature = "document")]
mod read_chunks;
mod ready;
#[cfg(feature = "document")]
mod repeat;
#[cfg(feature = "document")]
mod rich;
#[cfg(feature = "document")]
mod rich_text;
mod runs;
#[cfg(feature = "document")]
mod shown;
#[cfg(feature = "document")]
mod synced;
#[cfg(feature = "document")]
pub(crate) mod waiting;

#[cfg(feature = "document")]
pub use editor::{ActorSeed, Text, UnknownHead};
pub use plain_editor::PlainEditor;
#[cfg(feature = "document")]
pub use rich::EditText;
#[cfg(feature = "document")]
pub use synced::{RefuseSync, SyncClient, SyncReceived, SyncedDocument};
