//! The APIs through which other programs use a node.
//!
//! An API server is thin: it parses a request, checks the rights of the client, calls the
//! [`Mesh`](meshwork_node::Mesh) handle that embedding applications also use, and answers. All APIs
//! share failures, sign-in and listening. The server also runs the synced folders of its node.
//!
//! The recipe "Add an API for another protocol" in `docs/recipes.md` lists the parts that a new API
//! uses, and the places where it starts.

// Public for the program `meshwork`.
#[doc(hidden)]
pub mod answers;
mod automerge;
mod client_package;
mod failure;
#[cfg(test)]
mod forms;
pub mod http;
#[doc(hidden)]
pub mod internals;
mod link_line;
mod listener;
mod patience;
mod shown_tokens;
mod sign_in;
mod tasks;
mod token;
mod users;
