//! The HTTP API: JSON over HTTP/1.1 and HTTP/2, server-sent events, and metrics for Prometheus.
//!
//! The file `openapi.json`, served at `/v1/openapi.json`, describes the API. A node serves it at
//! two addresses. The first is for programs on this machine, and the token in the data folder
//! grants them everything. It refuses pages of other origins, and requests to a host name, which
//! any DNS server may point to this machine, before any other check. So a foreign page can do
//! nothing there, even in a browser on this machine. The second address is for web pages of allowed
//! origins and for other machines, with the tokens of the mesh. It also has WebSockets and
//! WebDAV.
//!
//! Every resource that clients can use up has a limit: connections, open requests, streams, heads,
//! bodies, and the time for each. Most limits lead to status 413, 429 or 408. Connections beyond
//! their limit wait in the backlog of the system.

#[cfg(test)]
mod about;
mod answer;
mod archives;
mod asset;
mod backup;
mod batch;
mod body;
mod changes;
mod claims;
mod clients;
mod conditions;
mod connection_tasks;
mod consumers;
mod contents;
mod dashboard;
mod dispatch;
mod documents;
mod erasures;
mod events;
mod feed_turns;
mod file_list;
mod file_sources;
mod files;
mod fleet;
mod folders;
mod follow;
mod gate;
mod guard;
pub(crate) mod hangs;
mod headers;
mod json_body;
mod keeping;
mod keys;
mod lasting;
mod lifetimes;
mod links;
mod lock_tickets;
mod logs;
mod many;
mod marks;
mod members;
mod mesh_keys;
mod metrics;
mod names;
mod namespaces;
mod needs;
mod node;
mod numbers;
mod once;
#[cfg(test)]
mod openapi;
mod ops;
mod partial_lists;
mod patch;
mod plain_watch;
mod projects;
#[cfg(feature = "query")]
mod query;
mod queues;
mod quotas;
mod receipts;
mod replicas;
mod request;
mod rest;
mod routes;
mod saga_work;
mod sagas;
mod schemas;
mod seen_values;
pub(crate) mod server;
mod session;
mod sockets;
mod spans;
mod state;
mod status;
mod strong_backup;
mod strong_keys;
mod strong_locks;
mod strong_request;
mod strong_txn;
mod strong_watch;
mod tally;
mod tokens;
mod topics;
mod two_phase;
mod unread_headers;
mod uploads;
mod usage;
mod users;
mod vectors;
mod versions;
mod watch;
mod webdav;

use answer::{Json, JsonResult};
use body::Whole;
use json_body::{JsonBody, Parsed};
#[doc(hidden)]
pub use ops::op_to_json;
use request::{KeyPath, Parameters, Path};
pub use server::{AppsConfig, Http, HttpConfig, StartHttp};
use state::Door;

use super::failure::DoorFailure;
pub use super::sign_in::{InvalidSignIn, SignInConfig};
