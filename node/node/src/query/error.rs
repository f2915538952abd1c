//! The failures of queries.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::definition::InvalidView;

/// A query was not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The node has stopped. Start it again.
    #[error("the node has stopped")]
    Stopped,
    /// The query is not valid SQL, or names a column that the view does not have. The caller is at
    /// fault.
    #[error("{message}{}", .place.as_ref().map(ToString::to_string).unwrap_or_default())]
    Sql {
        /// The message of SQLite.
        message: String,
        /// The place of the mistake, if SQLite knows it.
        place: Option<SqlPlace>,
    },
    /// The statement does something else than to read the view. The caller is at fault.
    #[error(
        "a query can only read its view: to change keys, use `meshwork put` or the other commands for values"
    )]
    Writes,
    /// The number of parameters is not that of the question marks in the query. The caller is at
    /// fault.
    #[error("the query has {wanted} parameters, and {given} were given")]
    Parameters {
        /// The number of parameters in the query.
        wanted: usize,
        /// The number of given values.
        given: usize,
    },
    /// The rows do not fit the type of the application. The caller is at fault.
    #[error("the rows do not fit the type: {reason}")]
    Type {
        /// The reason.
        reason: String,
    },
    /// The query took too long and was cancelled. Add an index, or select fewer rows.
    #[error(
        "the query took longer than {seconds} s: an index on the columns of its conditions may help (`meshwork view create`)"
    )]
    Slow {
        /// The time limit.
        seconds: u64,
    },
    /// An intermediate result of the query is too large.
    #[error(
        "the query needs too much memory, or has too many steps for the length of its values: select fewer or shorter values, or raise `timeout_ms`"
    )]
    TooLarge,
    /// No reachable member has a view of the namespace.
    #[error(
        "no reachable member has a view of {namespace}: create one with `meshwork view create {namespace}`"
    )]
    NoView {
        /// The namespace.
        namespace: String,
    },
    /// The view is being filled. Try again later.
    #[error("the view of {namespace} is being filled, and has {keys} keys so far")]
    Filling {
        /// The namespace.
        namespace: String,
        /// The number of rows at present.
        keys: u64,
    },
    /// The view lacks changes that the client has seen, or does not follow the changes of its node.
    #[error("the view of {namespace} lacks later changes, and did not receive them in time")]
    Behind {
        /// The namespace.
        namespace: String,
    },
    /// The view cannot be updated, for example because the disk is full.
    #[error("the view of {namespace} cannot follow the changes: {reason}")]
    Stalled {
        /// The namespace.
        namespace: String,
        /// The reason.
        reason: String,
    },
    /// This node, or the node that was asked, may not read the whole namespace.
    #[error("this node may not read all keys of {namespace}")]
    NotAllowed {
        /// The namespace.
        namespace: String,
    },
    /// Too many queries are in progress. Try again later.
    #[error("this node answers too many queries at present: try again in a second")]
    Busy,
    /// The connection to the member that answered the query was lost.
    #[error("the member that answered the query was disconnected: try again")]
    Disconnected,
    /// No reachable member has a view, and the query cannot be run on the shares of the replicas.
    #[error(
        "no reachable member has a view of {namespace}, and the answers of its replicas cannot be combined for {reason}: create a view with `meshwork view create {namespace}`, or use only count, sum, avg, min, max, GROUP BY, and ORDER BY with LIMIT"
    )]
    NotCombined {
        /// The namespace.
        namespace: String,
        /// The part of the query that needs all keys in one place.
        reason: String,
    },
}

impl QueryError {
    pub(super) fn slow(timeout: Duration) -> Self {
        let seconds = timeout.as_millis().div_ceil(1_000);
        let seconds = u64::try_from(seconds).unwrap_or(u64::MAX);
        Self::Slow { seconds }
    }

    /// Whether the same query may be answered later, or by another member.
    #[must_use]
    pub const fn may_pass(&self) -> bool {
        match self {
            Self::NoView { .. }
            | Self::NotCombined { .. }
            | Self::Filling { .. }
            | Self::Behind { .. }
            | Self::Stalled { .. }
            | Self::Busy
            | Self::Disconnected => true,
            Self::Stopped
            | Self::Sql { .. }
            | Self::Writes
            | Self::Parameters { .. }
            | Self::Type { .. }
            | Self::Slow { .. }
            | Self::TooLarge
            | Self::NotAllowed { .. } => false,
        }
    }
}

/// The place of a mistake in a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlPlace {
    /// The number of the line, from 1 on.
    pub line: usize,
    /// The number of the character in the line, from 1 on.
    pub column: usize,
    /// The text from this place on.
    pub near: String,
}

/// The number of characters that a message shows of the query.
const NEAR: usize = 24;

impl SqlPlace {
    /// Returns the place behind this number of bytes.
    pub(super) fn of(sql: &str, offset: usize) -> Option<Self> {
        let (before, after) = sql.split_at_checked(offset)?;
        let line = before.rsplit('\n').next().unwrap_or_default();
        let near = after.lines().next().unwrap_or_default();
        Some(Self {
            line: before.matches('\n').count() + 1,
            column: line.chars().count() + 1,
            near: near.chars().take(NEAR).collect(),
        })
    }
}

impl fmt::Display for SqlPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, column, near } = self;
        write!(f, " (line {line}, character {column}: {near:?})")
    }
}

/// The definition of an SQL view was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetView {
    /// The definition is not valid.
    #[error(transparent)]
    Definition(#[from] InvalidView),
    /// The settings of the namespace cannot be changed.
    #[error(transparent)]
    Namespace(#[from] meshwork_sync::SetNamespace),
    /// This node cannot mirror the namespace.
    #[error(transparent)]
    Mirror(#[from] meshwork_sync::KeepNamespace),
    /// SQLite reserves the beginning `sqlite_` for itself.
    #[error(
        "{namespace} cannot have a view, because SQLite reserves names that begin with `sqlite_`"
    )]
    Reserved {
        /// The namespace.
        namespace: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_shown_with_its_place() {
        let sql = "SELECT name,\n  dew FROM notes";
        let place = SqlPlace::of(sql, 15);
        let error = QueryError::Sql {
            message: "no such column: dew".into(),
            place,
        };
        let expected = r#"no such column: dew (line 2, character 3: "dew FROM notes")"#;
        assert_eq!(error.to_string(), expected);
        assert_eq!(SqlPlace::of(sql, 100), None);
    }
}
