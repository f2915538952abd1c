//! Admission of new members: keys, certificates and tickets. Only the key files involve I/O.
//!
//! A mesh is identified by an ed25519 key pair. Each node with a certificate chain that ends at
//! this key is a member. A member can admit others if its certificate allows this, so the mesh key
//! itself can be kept offline. A node joins with a [`Ticket`], one line of text with a secret that
//! works once.
//!
//! All external input is decoded by [`Credential::decode`], [`Ticket::from_str`](std::str::FromStr)
//! and [`InviteRecord::decode`]. They limit the size of the input, accept any bytes without a
//! panic, and have no effect if they refuse it.

mod certificate;
mod encoding;
mod invites;
mod keypair;
pub(crate) mod mesh_key;
mod ticket;

pub use certificate::{
    CONTINUES_MESH, Certificate, CertificateRequest, ChainLinks, Credential, DecodeCredential,
    IssueCredential, Issuer, Lineage, MAY_ADMIT, MeshId, RejectCredential, name_is_fit,
};
pub use invites::{
    Admission, DecodeInvite, InviteRecord, Invites, IssueInvite, Redeemed, RefuseTicket,
};
pub use keypair::{KeyFile, KeyPurpose, Keypair, NoEntropy, random};
pub use ticket::{ParseTicket, Ticket, TicketHost, TicketId, TicketSecret};
