//! The restrictions of a connection that runs the SQL of clients.
//!
//! SQLite runs in its defensive mode, and asks an authorizer about each action of a statement. Time
//! and memory are limited.

use std::sync::Arc;
use std::time::Instant;

use meshwork_base::locked::Locked;
use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use tokio_util::sync::CancellationToken;

/// The conditions under which a query ends early.
#[derive(Clone, Debug)]
pub(super) struct QueryBrake {
    pub(super) until: Instant,
    pub(super) cancelled: CancellationToken,
}

/// The state that a connection shares with its callbacks.
#[derive(Debug)]
pub(super) struct QueryGuard {
    pub(super) brake: Locked<QueryBrake>,
    /// The internal table that a statement has named last. The authorizer cannot refuse it, because
    /// it is also asked about the statements of the full-text index itself.
    pub(super) internal: Locked<Option<String>>,
    /// The latest full-text search.
    pub(super) search: Locked<String>,
    is_lifted: Locked<bool>,
}

/// The number of steps of SQLite's virtual machine between two looks at the clock.
const STEPS: i32 = 10_000;
pub(super) const SQL_BYTES_MAX: i32 = 64 << 10;
/// The limits of a statement.
const LIMITS: [(Limit, i32); 7] = [
    (Limit::SQLITE_LIMIT_VDBE_OP, 250_000),
    (Limit::SQLITE_LIMIT_SQL_LENGTH, SQL_BYTES_MAX),
    (Limit::SQLITE_LIMIT_COLUMN, 200),
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 100),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 50),
    (Limit::SQLITE_LIMIT_ATTACHED, 0),
    (Limit::SQLITE_LIMIT_WORKER_THREADS, 0),
];
const SWITCHES: [(DbConfig, bool); 6] = [
    (DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true),
    (DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false),
    // Only the writer may write the journal into the file.
    (DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true),
    (DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false),
    // A text in double quotes is a column. Otherwise, a mistyped column would be taken for a text.
    (DbConfig::SQLITE_DBCONFIG_DQS_DML, false),
    (DbConfig::SQLITE_DBCONFIG_DQS_DDL, false),
];

impl QueryGuard {
    /// Runs the node's own statements without the authorizer.
    pub(super) fn lifted<T>(&self, work: impl FnOnce() -> T) -> T {
        *self.is_lifted.lock() = true;
        let done = work();
        *self.is_lifted.lock() = false;
        done
    }
}

impl QueryBrake {
    pub(super) fn is_over(&self) -> bool {
        Instant::now() > self.until || self.cancelled.is_cancelled()
    }
}

/// Limits the memory that SQLite may take in this process.
///
/// The limit applies to all connections of the process. Only a program that has no other use for
/// SQLite should therefore set it.
pub fn limit_query_memory(bytes: usize) {
    let limited = Connection::open_in_memory().and_then(|connection| {
        connection.execute_batch(&format!("PRAGMA hard_heap_limit = {bytes}"))
    });
    if let Err(error) = limited {
        tracing::warn!(%error, "the memory of queries has no limit");
    }
}

/// Restricts a connection to the reading of a namespace's tables.
pub(super) fn restrict(
    connection: &mut Connection,
    namespace: &str,
) -> rusqlite::Result<Arc<QueryGuard>> {
    connection.execute_batch(
        "PRAGMA query_only = 1; PRAGMA cache_size = -4096; PRAGMA temp_store = MEMORY;",
    )?;
    for (switch, is_on) in SWITCHES {
        connection.set_db_config(switch, is_on)?;
    }
    for (limit, most) in LIMITS {
        connection.set_limit(limit, most)?;
    }
    let guard = Arc::new(QueryGuard {
        brake: Locked::new(QueryBrake {
            until: Instant::now(),
            cancelled: CancellationToken::new(),
        }),
        internal: Locked::default(),
        search: Locked::default(),
        is_lifted: Locked::default(),
    });
    let (timed, asked) = (Arc::clone(&guard), Arc::clone(&guard));
    connection.progress_handler(STEPS, Some(move || timed.brake.lock().is_over()))?;
    let namespace = namespace.to_ascii_lowercase();
    connection.authorizer(Some(move |context: AuthContext<'_>| {
        if *asked.is_lifted.lock() {
            return Authorization::Allow;
        }
        if let AuthAction::Read { table_name, .. } = context.action
            && is_internal(&table_name.to_ascii_lowercase(), &namespace)
        {
            *asked.internal.lock() = Some(table_name.to_owned());
        }
        authorize(context)
    }))?;
    Ok(guard)
}

fn is_internal(table: &str, namespace: &str) -> bool {
    let ending = table.strip_prefix(namespace).unwrap_or_default();
    ending.starts_with("_words_") || ending == " state" || table == "dbstat" && table != namespace
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "everything else is forbidden, also in later releases of SQLite"
)]
fn authorize(context: AuthContext<'_>) -> Authorization {
    match context.action {
        AuthAction::Select | AuthAction::Recursive | AuthAction::Transaction { .. } => {
            Authorization::Allow
        }
        AuthAction::Read { .. } => Authorization::Allow,
        AuthAction::Function { function_name }
            if !FORBIDDEN_FUNCTIONS.contains(&function_name.to_ascii_lowercase().as_str()) =>
        {
            Authorization::Allow
        }
        // The full-text index reads `data_version`.
        AuthAction::Pragma {
            pragma_name,
            pragma_value,
        } if (pragma_name == "data_version" && pragma_value.is_none())
            || READABLE_PRAGMAS.contains(&pragma_name) =>
        {
            Authorization::Allow
        }
        _ => Authorization::Deny,
    }
}

/// Functions that load code.
const FORBIDDEN_FUNCTIONS: [&str; 2] = ["load_extension", "fts3_tokenizer"];
/// Pragmas that describe the tables of the view.
const READABLE_PRAGMAS: [&str; 5] = [
    "index_info",
    "index_list",
    "table_info",
    "table_list",
    "table_xinfo",
];
