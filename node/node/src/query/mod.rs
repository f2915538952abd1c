//! SQL over mirrored namespaces.
//!
//! A node that mirrors a namespace also keeps it as an ordinary SQLite file, its *view*:
//!
//! 1. The definition of a view is a setting of its namespace, which all members know. Each node that
//!    mirrors the namespace keeps the view (`node_views`).
//! 2. The view follows the changes of the node (`follow`). Each changed key becomes a row, which is
//!    written in one transaction with the cursor behind the change (`file`).
//! 3. A connection that can only read answers queries within limits (`reader`), once the view is
//!    current (`fresh`). Live queries run again after changes (`live`). A client that may read only
//!    some keys scans their ranges (`own_scan`), or queries a copy of their rows (`own_rows`).
//! 4. A node without a view asks a member that has one (`remote`, `serve`).
//! 5. If no member has one, the replicas scan their shares of the keys, and the node combines their
//!    results (`combine`). Only some queries can be split in this way (`split`).
//!
//! **Invariant:** the file shows the namespace as it was at its cursor, whenever the node is killed.
//! A view that cannot follow the changes refuses queries.

pub(crate) mod answer;
pub(crate) mod ask;
pub(crate) mod cell;
mod combine;
mod copies;
mod definition;
mod erase;
mod error;
pub(crate) mod file;
pub(crate) mod follow;
pub(crate) mod fresh;
mod handle;
mod json_text;
pub(crate) mod json_types;
mod leaves;
pub(crate) mod live;
pub(crate) mod local;
mod math;
mod message;
mod node_views;
pub(crate) mod own_rows;
mod own_scan;
pub(crate) mod reader;
mod remote;
pub(crate) mod restrict;
pub(crate) mod row;
mod scan;
mod schema;
mod scratch;
mod search;
mod serve;
mod shown;
mod snippets;
pub(crate) mod splice;
mod split;
mod steps;
mod tokens;
mod typed;

pub use answer::{QueryRows, ViewAge};
pub use definition::{InvalidView, ViewDefinition};
pub use error::{QueryError, SetView, SqlPlace};
pub use handle::{LiveQuery, Query, ViewInfo, ViewState};
pub(crate) use node_views::start;
