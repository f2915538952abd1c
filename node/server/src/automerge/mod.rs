//! The server for published clients of `automerge-repo`.
//!
//! One binary WebSocket message is one map in CBOR, which contains a message of automerge's own
//! sync protocol.
//!
//! A document is an ordinary key of the mesh: `automerge/<document id>`, unless the address that
//! the client opened names another prefix. Clients receive the changes that other programs write
//! to this key, and the reverse. A client receives an acknowledgement of its own changes only after
//! they are on disk.
//!
//! ```text
//!   socket ──► document ──► mesh          one task for each socket, and one for each document that somebody has open
//!      ▲           │  ▲       │
//!      └───────────┘  └───────┘
//! ```

mod documents;
mod frame;
mod open;
mod socket;

pub(super) use documents::OpenDocuments;
pub(super) use socket::{bounds, serve};

/// The namespace of a document if the client names none.
pub(super) const NAMESPACE: &str = "automerge";
