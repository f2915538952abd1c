//! The command line. Most commands are thin clients: they check the arguments, send a request to
//! the running node, and print the answer.
//!
//! Only `init`, `join`, `up`, `store` and `service install` read the private keys in the data folder
//! themselves.
//!
//! The recipe "Add a command" in `docs/recipes.md` lists all places that a new command needs.

mod age_file;
pub(crate) mod api_path;
pub(crate) mod backup;
pub(crate) mod child;
pub(crate) mod claim;
pub(crate) mod client;
pub(crate) mod collections;
mod collector_choice;
pub(crate) mod completions;
pub(crate) mod confirm;
pub(crate) mod connect;
pub(crate) mod connection;
pub(crate) mod doctor;
pub(crate) mod document;
pub(crate) mod elect;
pub(crate) mod events;
pub(crate) mod exit;
mod fields;
mod file_copies;
pub(crate) mod files;
mod files_get;
mod files_put;
pub(crate) mod first_start;
pub(crate) mod folder;
mod folder_key;
mod folder_trash;
pub(crate) mod history;
pub(crate) mod hold;
pub(crate) mod import;
pub(crate) mod input;
pub(crate) mod keep;
pub(crate) mod keeper;
pub(crate) mod key;
mod key_file;
pub(crate) mod last_majority;
pub(crate) mod laws;
pub(crate) mod leave;
pub(crate) mod leaves;
pub(crate) mod list;
pub(crate) mod lock;
pub(crate) mod log;
pub(crate) mod logging;
pub(crate) mod ls;
mod many_keys;
pub(crate) mod members;
pub(crate) mod mesh;
pub(crate) mod missing;
pub(crate) mod namespace;
pub(crate) mod nearest;
pub(crate) mod op;
pub(crate) mod open;
mod otlp;
pub(crate) mod output;
pub(crate) mod output_file;
#[cfg(feature = "planted")]
pub(crate) mod planted;
pub(crate) mod query;
pub(crate) mod queue;
pub(crate) mod receipts;
mod restored;
pub(crate) mod saga;
pub(crate) mod saga_run;
pub(crate) mod schedule;
pub(crate) mod selection;
pub(crate) mod service;
pub(crate) mod setup;
pub(crate) mod show;
pub(crate) mod signals;
pub(crate) mod sim;
pub(crate) mod span;
mod spreadsheet;
pub(crate) mod status;
pub(crate) mod store;
mod store_encryption;
pub(crate) mod strong;
pub(crate) mod strong_backup;
mod strong_recover;
pub(crate) mod synced_folder;
mod tickets;
pub(crate) mod token;
pub(crate) mod txn;
pub(crate) mod undelete;
mod unfinished;
mod unfounded;
pub(crate) mod until;
pub(crate) mod up;
pub(crate) mod update;
pub(crate) mod values;
pub(crate) mod view;
pub(crate) mod watch;
pub(crate) mod work;
