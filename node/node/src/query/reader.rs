//! Answers queries of applications from the file of a view.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rusqlite::limits::Limit;
use rusqlite::{Connection, ErrorCode, OpenFlags, Statement};
use tokio_util::sync::CancellationToken;

use super::answer::{RowSet, distinct};
use super::cell::{Cell, CellContent};
use super::definition::ViewDefinition;
use super::error::{QueryError, SqlPlace};
use super::json_types::{AnswerColumn, TypedSql};
use super::own_rows::{OwnRows, RowCopies};
use super::own_scan::confined;
use super::restrict::{QueryBrake, QueryGuard, SQL_BYTES_MAX, restrict};
use super::schema::{JSON_COLUMNS, ViewTables};
use super::search::{SEPARATOR, with_searched_texts};
use super::snippets::{guard_snippets, with_guarded_snippets};
use super::steps::{QueryAlarm, fit_values, guard_functions};
use super::{math, search};
use crate::planted::{NodeBug, planted};

/// A connection that answers one query at a time.
#[derive(Debug)]
pub struct ViewReader {
    pub(super) connection: Connection,
    tables: ViewTables,
    /// The columns of the table that contain JSON.
    json_columns: Vec<String>,
    pub(super) definition: ViewDefinition,
    pub(super) guard: Arc<QueryGuard>,
}

/// A query of a client.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct ViewQuery {
    pub namespace: String,
    pub sql: String,
    pub parameters: Vec<Cell>,
    pub timeout: Duration,
    /// A request to another member has this at its end.
    #[serde(skip)]
    pub scope: QueryScope,
}

/// The client of a query, its rows, and the form of its answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct QueryScope {
    pub client: String,
    /// The beginnings of the names that the client may read, or `None` for all names.
    pub within: Option<Vec<Vec<u8>>>,
    /// Whether booleans, lists and objects are returned as such.
    pub is_typed: bool,
}

/// The rows that a query has read, or the reason why the writer of the view has to act first.
#[derive(Debug)]
pub enum ReadRows {
    Rows(RowSet),
    /// The rows are being compared with the keys.
    Incomplete,
    /// The view contains expired keys.
    Expired,
    Damaged,
    /// The file cannot be opened, or has no view in it.
    Gone,
}

/// Maximum number of rows in an answer, and their approximate size.
pub(crate) const ROWS_MAX: usize = 10_000;
pub(crate) const ANSWER_BYTES_MAX: usize = 8 << 20;
/// The longest time for a query, and the default.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest value in a query. The texts in the full-text index are longer than those in rows.
const LENGTH_MAX: i32 = 4 << 20;
pub(super) const SEARCHED_LENGTH_MAX: i32 = 16 << 20;

impl QueryScope {
    pub(super) fn covers(&self, name: &[u8]) -> bool {
        self.within
            .as_ref()
            .is_none_or(|all| all.iter().any(|prefix| name.starts_with(prefix)))
    }
}

impl ViewReader {
    pub fn open(
        path: &Path,
        namespace: &str,
        definition: &ViewDefinition,
    ) -> rusqlite::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY
            | OpenFlags::SQLITE_OPEN_URI
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        Self::over(
            Connection::open_with_flags(path, flags)?,
            namespace,
            definition,
        )
    }

    /// Restricts a connection to a database with a table for this namespace.
    pub(super) fn over(
        mut connection: Connection,
        namespace: &str,
        definition: &ViewDefinition,
    ) -> rusqlite::Result<Self> {
        math::register(&connection)?;
        connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, LENGTH_MAX)?;
        let guard = restrict(&mut connection, namespace)?;
        search::register_for_reader(&connection, definition, Arc::clone(&guard))?;
        guard_functions(&connection, &guard)?;
        guard_snippets(&connection, &guard)?;
        Ok(Self {
            connection,
            tables: ViewTables::of(namespace),
            json_columns: JSON_COLUMNS.map(str::to_owned).into(),
            definition: definition.clone(),
            guard,
        })
    }

    /// Returns the reader for a table that has JSON in other columns than a view.
    pub(super) fn with_json(self, json_columns: Vec<String>) -> Self {
        Self {
            json_columns,
            ..self
        }
    }

    /// Checks a query without running it, and returns the names of its columns.
    pub(super) fn columns_of(&self, query: &ViewQuery) -> Result<Vec<String>, QueryError> {
        let statement = self.checked(query).map_err(|it| self.refusal(it, query))?;
        Ok(statement.column_names().map(str::to_owned).collect())
    }

    /// Runs a part of a query on a table that is no view. The part may use fewer parameters.
    pub(super) fn select(
        &self,
        query: &ViewQuery,
        until: Instant,
        cancelled: CancellationToken,
    ) -> Result<RowSet, QueryError> {
        *self.guard.brake.lock() = QueryBrake { until, cancelled };
        let statement = self.prepared(&query.sql);
        let rows = statement.and_then(|mut it| Ok(self.rows(&mut it, &query.sql, query)?));
        rows.map_err(|failure| self.refusal(failure, query))
    }

    /// Answers a query. `day_ms` is the time of day by which keys expire.
    pub fn read(
        &self,
        query: &ViewQuery,
        day_ms: i64,
        cancelled: CancellationToken,
        copies: &RowCopies,
    ) -> Result<ReadRows, QueryError> {
        *self.guard.brake.lock() = QueryBrake {
            until: Instant::now() + query.timeout,
            cancelled,
        };
        self.read_consistently(query, day_ms, copies)
            .or_else(|failure| {
                let code = match &failure {
                    ReadFailure::Sqlite(error) => error.sqlite_error_code(),
                    ReadFailure::Query(_) => None,
                };
                match code {
                    Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
                        Ok(ReadRows::Damaged)
                    }
                    Some(ErrorCode::CannotOpen) => Ok(ReadRows::Gone),
                    Some(_) | None => Err(self.refusal(failure, query)),
                }
            })
    }

    fn refusal(&self, reason: ReadFailure, query: &ViewQuery) -> QueryError {
        match reason {
            ReadFailure::Query(error) => error,
            ReadFailure::Sqlite(error) => match error.sqlite_error_code() {
                Some(ErrorCode::OperationInterrupted) => QueryError::slow(query.timeout),
                Some(_) | None => self.explained(failure(&error, &query.sql)),
            },
        }
    }

    /// Reads the state of the view and the rows in one transaction, so that they belong together.
    fn read_consistently(
        &self,
        query: &ViewQuery,
        day_ms: i64,
        copies: &RowCopies,
    ) -> Result<ReadRows, ReadFailure> {
        let position = copies.committed();
        let transaction = self.connection.unchecked_transaction()?;
        let ViewTables { rows, state, .. } = &self.tables;
        let read = format!("SELECT cursor FROM {state}");
        let cursor = transaction.query_row(&read, [], |row| row.get::<_, Option<String>>(0));
        let cursor = match cursor {
            Ok(Some(cursor)) => cursor,
            Ok(None) => return Ok(ReadRows::Incomplete),
            Err(error) => {
                return match error.sqlite_error_code() {
                    // Another program may have replaced the file by one without these tables.
                    None | Some(ErrorCode::Unknown) => Ok(ReadRows::Gone),
                    Some(_) => Err(error.into()),
                };
            }
        };
        let expired = format!("SELECT 1 FROM {rows} WHERE expires_ms <= ?1 LIMIT 1");
        let has_expired = transaction.prepare_cached(&expired)?.exists([day_ms])?;
        if has_expired && !planted(NodeBug::ExpiredStay) {
            return Ok(ReadRows::Expired);
        }
        let mut answer = match &query.scope.within {
            Some(prefixes) => match self.scan_within(query, prefixes)? {
                Some(answer) => answer,
                None => self.answer_within(query, prefixes, copies, position)?,
            },
            None => self.answer(query)?,
        };
        answer.age.cursor = cursor;
        answer.age.skipped = self.has_skipped_value(&query.scope)?;
        Ok(ReadRows::Rows(answer))
    }

    /// Whether the client may read a key whose value did not fit into its row.
    fn has_skipped_value(&self, scope: &QueryScope) -> rusqlite::Result<bool> {
        let rows = &self.tables.rows;
        let skipped = format!("SELECT name FROM {rows} WHERE value IS NULL");
        let mut statement = self.connection.prepare_cached(&skipped)?;

        let mut names = statement.query([])?;
        while let Some(row) = names.next()? {
            if scope.covers(row.get_ref(0)?.as_bytes()?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Answers a query from the rows with these beginnings of their names, unless it needs a copy.
    fn scan_within(
        &self,
        query: &ViewQuery,
        prefixes: &[Vec<u8>],
    ) -> Result<Option<RowSet>, ReadFailure> {
        let prepare = |sql: &str| {
            let sql = confined(
                &self.connection,
                &self.tables,
                &self.definition,
                sql,
                prefixes,
            )?;
            Some((self.prepared(&sql).ok()?, sql))
        };
        self.connection
            .set_limit(Limit::SQLITE_LIMIT_LENGTH, LENGTH_MAX)?;
        let Some(plain) = prepare(&query.sql) else {
            return Ok(None);
        };
        let columns = distinct(self.checked(query)?.column_names().map(str::to_owned));
        let typed = self.typed(query, |sql| self.prepared(sql).is_ok());
        let Some((mut statement, sql)) = typed.as_ref().map_or(Some(plain), |it| prepare(&it.sql))
        else {
            return Ok(None);
        };
        let mut answer = self.rows(&mut statement, &sql, query)?;
        if let Some(typed) = typed {
            typed.apply(&mut answer);
        }
        Ok(Some(RowSet { columns, ..answer }))
    }

    /// Answers a query from a copy of the rows with these beginnings of their names.
    fn answer_within(
        &self,
        query: &ViewQuery,
        prefixes: &[Vec<u8>],
        copies: &RowCopies,
        position: u64,
    ) -> Result<RowSet, ReadFailure> {
        let (mut definition, brake) = (self.definition.clone(), self.guard.brake.lock().clone());
        if with_searched_texts(&query.sql, &self.tables).is_none() {
            definition.search.clear();
        }
        self.connection
            .set_limit(Limit::SQLITE_LIMIT_LENGTH, SEARCHED_LENGTH_MAX)?;
        let copy = copies.take(&OwnRows {
            view: &self.connection,
            tables: &self.tables,
            definition,
            prefixes,
            position,
            brake,
        });
        // A failure of the temporary file must not be taken for damage of the view.
        let copy = copy.map_err(|error| self.refusal(error.into(), query))?;
        let answer = copy.reader.answer(query);
        copies.keep(copy);
        answer
    }

    fn answer(&self, query: &ViewQuery) -> Result<RowSet, ReadFailure> {
        let mut statement = self.checked(query)?;
        let columns = distinct(statement.column_names().map(str::to_owned));
        let typed = self.typed(query, |sql| self.prepared(sql).is_ok());
        let mut sql = typed.as_ref().map_or(&query.sql, |typed| &typed.sql);
        let searched = with_searched_texts(sql, &self.tables);
        let length_max = searched
            .as_ref()
            .map_or(LENGTH_MAX, |_| SEARCHED_LENGTH_MAX);
        self.connection
            .set_limit(Limit::SQLITE_LIMIT_LENGTH, length_max)?;
        let guard = |it: &String| with_guarded_snippets(it, &self.tables, &self.definition);
        let guarded = searched.as_ref().map(guard).unwrap_or_default();
        let mut forms = guarded.iter().chain(&searched);
        if let Some(rewritten) = forms.find_map(|it| Some((self.prepared(it).ok()?, it))) {
            (statement, sql) = rewritten;
        } else if typed.is_some() {
            statement = self.prepared(sql)?;
        }
        let mut answer = self.rows(&mut statement, sql, query)?;
        if searched.is_some() {
            let origins = statement.columns_with_metadata();
            let is_stored: Vec<bool> = origins
                .map(|it| it.table_name() == Some(&*self.tables.namespace))
                .collect();
            for cell in answer
                .rows
                .iter_mut()
                .flat_map(|row| row.iter_mut().zip(&is_stored))
            {
                if let (Cell::Text(text), false) = cell {
                    text.retain(|letter| letter != SEPARATOR);
                }
            }
        }
        if let Some(typed) = typed {
            typed.apply(&mut answer);
        }
        Ok(RowSet { columns, ..answer })
    }

    /// Returns a valid query with columns for its types, if its client wants these.
    pub(super) fn typed(
        &self,
        query: &ViewQuery,
        is_valid: impl Fn(&str) -> bool,
    ) -> Option<TypedSql> {
        let statement = query
            .scope
            .is_typed
            .then(|| self.prepared(&query.sql))?
            .ok()?;
        let columns = statement.columns_with_metadata().map(|column| {
            let origin = column
                .origin_name()
                .filter(|_| column.table_name() == Some(&*self.tables.namespace));
            AnswerColumn {
                name: column.name().to_owned(),
                path: origin.and_then(|name| self.definition.path_of(name)),
            }
        });
        Some(TypedSql::of(
            &query.sql,
            &columns.collect::<Vec<_>>(),
            &self.tables,
            is_valid,
        ))
    }

    fn prepared(&self, sql: &str) -> Result<Statement<'_>, ReadFailure> {
        // SQLite would ignore the rest of the query.
        if let Some(offset) = sql.find('\0') {
            let message = "the query has a zero byte: pass such text as a parameter".to_owned();
            let place = SqlPlace::of(sql, offset);
            return Err(QueryError::Sql { message, place }.into());
        }

        if sql.len() > SQL_BYTES_MAX as usize {
            let message = "the query is longer than 64 KiB: pass a long list as one parameter in JSON, as in `IN (SELECT value FROM json_each(?))`".to_owned();
            return Err(QueryError::Sql {
                message,
                place: None,
            }
            .into());
        }

        *self.guard.internal.lock() = None;
        let mut statement = self.connection.prepare(sql)?;
        // At its first use, the full-text index reads its own settings.
        if self.guard.internal.lock().take().is_some() {
            statement = self.connection.prepare(sql)?;
        }
        if let Some(table) = self.guard.internal.lock().take() {
            let message = format!("the table {table} is internal, and cannot be read");
            return Err(QueryError::Sql {
                message,
                place: None,
            }
            .into());
        }
        match statement.column_count() > 0 && statement.readonly() {
            true => Ok(statement),
            false => Err(QueryError::Writes.into()),
        }
    }

    /// Prepares a query that has a value for each of its parameters.
    fn checked(&self, query: &ViewQuery) -> Result<Statement<'_>, ReadFailure> {
        let statement = self.prepared(&query.sql)?;
        let (wanted, given) = (statement.parameter_count(), query.parameters.len());
        match wanted == given {
            true => Ok(statement),
            false => Err(QueryError::Parameters { wanted, given }.into()),
        }
    }

    /// Runs the statement that was prepared from `sql`, within the time of the query.
    fn rows(
        &self,
        statement: &mut Statement<'_>,
        sql: &str,
        query: &ViewQuery,
    ) -> rusqlite::Result<RowSet> {
        let _alarm = QueryAlarm::set(&self.connection, self.guard.brake.lock().clone());
        let length_max = self.connection.limit(Limit::SQLITE_LIMIT_LENGTH)?;
        fit_values(&self.connection, sql, query.timeout)?;
        let rows = self.run(statement, &query.parameters);
        self.connection
            .set_limit(Limit::SQLITE_LIMIT_LENGTH, length_max)?;
        rows
    }

    fn run(&self, statement: &mut Statement<'_>, parameters: &[Cell]) -> rusqlite::Result<RowSet> {
        for (at, parameter) in (1..=statement.parameter_count()).zip(parameters) {
            statement.raw_bind_parameter(at, parameter)?;
        }
        let contents: Vec<CellContent> = statement
            .columns_with_metadata()
            .map(|column| {
                let is_of_view = column.table_name() == Some(&*self.tables.namespace);
                let is_json = |origin: &str| self.json_columns.iter().any(|it| it == origin);
                match is_of_view && column.origin_name().is_some_and(is_json) {
                    true => CellContent::Json,
                    false => CellContent::Any,
                }
            })
            .collect();
        let mut answer = RowSet {
            columns: distinct(statement.column_names().map(str::to_owned)),
            ..RowSet::default()
        };
        let mut bytes = 0;
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next()? {
            let mut cells = Vec::with_capacity(contents.len());
            for (at, content) in contents.iter().enumerate() {
                cells.push(Cell::of_sql(row.get_ref(at)?, *content));
            }
            bytes += cells.iter().map(Cell::bytes).sum::<usize>();
            if answer.rows.len() == ROWS_MAX || bytes > ANSWER_BYTES_MAX {
                answer.more = true;
                break;
            }
            answer.rows.push(cells);
        }
        Ok(answer)
    }

    /// Adds the table or the columns of the view to the message about an unknown one. A column may
    /// have been renamed.
    fn explained(&self, error: QueryError) -> QueryError {
        let QueryError::Sql { message, place } = error else {
            return error;
        };
        let message = if message.starts_with("no such column")
            && let Ok(columns) = self.columns()
        {
            format!("{message}; the view has {}", columns.join(", "))
        } else if message.starts_with("no such table") {
            format!("{message}; the table of this view is {}", self.tables.rows)
        } else {
            message
        };
        QueryError::Sql { message, place }
    }

    /// Returns the columns of the table.
    pub(super) fn columns(&self) -> rusqlite::Result<Vec<String>> {
        let all = format!("SELECT * FROM {} LIMIT 0", self.tables.rows);
        let statement = self.connection.prepare(&all)?;
        Ok(statement.column_names().map(str::to_owned).collect())
    }
}

/// The reason why a query failed, before it has a message.
enum ReadFailure {
    Query(QueryError),
    Sqlite(rusqlite::Error),
}

impl From<QueryError> for ReadFailure {
    fn from(error: QueryError) -> Self {
        Self::Query(error)
    }
}

impl From<rusqlite::Error> for ReadFailure {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sqlite(error)
    }
}

/// Returns the failure of a query for an error of SQLite.
pub(super) fn failure(error: &rusqlite::Error, sql: &str) -> QueryError {
    let plain = |message: &str| QueryError::Sql {
        message: message.to_owned(),
        place: None,
    };
    if let rusqlite::Error::SqlInputError {
        msg,
        offset,
        sql: rest,
        ..
    } = error
    {
        // The mistake may be in a second statement. The offset begins there.
        let before = sql.len().saturating_sub(rest.len());
        let offset = usize::try_from(*offset).ok();
        return QueryError::Sql {
            message: msg.clone(),
            place: offset.and_then(|offset| SqlPlace::of(sql, before + offset)),
        };
    }
    if matches!(error, rusqlite::Error::MultipleStatement) {
        return plain("a query consists of a single statement");
    }
    match error.sqlite_error_code() {
        Some(ErrorCode::AuthorizationForStatementDenied | ErrorCode::ReadOnly) => {
            QueryError::Writes
        }
        Some(ErrorCode::TooBig | ErrorCode::OutOfMemory) => QueryError::TooLarge,
        Some(_) | None => plain(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use meshwork_sync::Cursor;
    use tempfile::TempDir;

    use super::*;
    use crate::query::file::{RowChange, ViewFile};
    use crate::query::row::ViewRow;

    /// Creates a view with these values, named `a`, `b` and so on.
    fn view(values: &[&str]) -> (TempDir, ViewReader) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notes.db");
        let definition = ViewDefinition::new()
            .column("due", "$.due")
            .search(["value"]);
        let mut file = ViewFile::open(&path, "notes", &definition).unwrap();
        let rows: Vec<RowChange> = (b'a'..)
            .zip(values)
            .map(|(name, json)| RowChange {
                name: vec![name],
                row: Some(ViewRow::of_json(json)),
            })
            .collect();
        let cursor: Cursor = "00000000000000ff-1-1".parse().unwrap();
        file.apply(&rows, Some(cursor)).unwrap();
        file.close();
        let reader = ViewReader::open(&path, "notes", &definition).unwrap();
        (folder, reader)
    }

    fn query(sql: &str) -> ViewQuery {
        ViewQuery {
            namespace: "notes".into(),
            sql: sql.into(),
            parameters: Vec::new(),
            timeout: Duration::from_secs(20),
            scope: QueryScope::default(),
        }
    }

    fn read(reader: &ViewReader, query: &ViewQuery) -> Result<RowSet, QueryError> {
        match reader.read(query, 0, CancellationToken::new(), &RowCopies::default())? {
            ReadRows::Rows(rows) => Ok(rows),
            ReadRows::Incomplete | ReadRows::Expired | ReadRows::Damaged | ReadRows::Gone => {
                panic!("the view is complete")
            }
        }
    }

    #[test]
    fn a_mistake_is_shown_with_its_place_and_the_columns() {
        let (_folder, reader) = view(&["1"]);
        let mistyped = read(&reader, &query("SELECT name,\n  until FROM notes")).unwrap_err();
        let shown = mistyped.to_string();
        assert!(shown.starts_with("no such column: until"), "{shown}");
        assert!(shown.contains("the view has name, value,"), "{shown}");
        assert!(shown.contains("due (line 2, character 3"), "{shown}");
        for wrong in ["", "SELEC 1", "SELECT 1; SELECT 2", "SELECT * FROM tasks"] {
            let refused = read(&reader, &query(wrong));
            assert!(matches!(refused, Err(QueryError::Sql { .. })), "{wrong}");
        }
        let unknown = read(&reader, &query("SELECT * FROM tasks")).unwrap_err();
        let expected = r#"no such table: tasks; the table of this view is "notes""#;
        assert_eq!(unknown.to_string(), expected);
        let unbound = read(&reader, &query("SELECT ?")).unwrap_err();
        let (wanted, given) = (1, 0);
        assert_eq!(unbound, QueryError::Parameters { wanted, given });
    }

    #[test]
    fn a_query_can_only_read_its_view() {
        let (folder, reader) = view(&["1"]);
        let other = folder.path().join("other.db");
        let attach = format!("ATTACH '{}' AS other", other.display());
        for wrong in [
            "DELETE FROM notes",
            "UPDATE notes SET value = 2",
            "INSERT INTO notes (name) VALUES ('b')",
            "CREATE TABLE t (a)",
            "CREATE TEMP TABLE t AS SELECT 1",
            "PRAGMA query_only = 0",
            "PRAGMA journal_mode = DELETE",
            "VACUUM",
            "BEGIN",
            &attach,
        ] {
            let refused = read(&reader, &query(wrong));
            assert_eq!(refused, Err(QueryError::Writes), "{wrong}");
        }
        assert!(read(&reader, &query("SELECT load_extension('x')")).is_err());
        assert!(!other.exists());
        let count = read(&reader, &query("SELECT count(*) FROM notes")).unwrap();
        assert_eq!(count.rows, [[Cell::Integer(1)]]);
    }

    #[test]
    fn a_file_without_the_tables_answers_nothing() {
        let (folder, _reader) = view(&["1"]);
        let foreign = folder.path().join("foreign.db");
        Connection::open(&foreign)
            .unwrap()
            .execute_batch("CREATE TABLE notes (name TEXT)")
            .unwrap();
        let reader = ViewReader::open(&foreign, "notes", &ViewDefinition::new()).unwrap();
        let all = query("SELECT * FROM notes");
        let read = reader.read(&all, 0, CancellationToken::new(), &RowCopies::default());
        assert!(matches!(read, Ok(ReadRows::Gone)));
    }

    #[test]
    fn time_memory_and_rows_have_limits() {
        let (_folder, reader) = view(&["1"]);
        let numbers = "WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n)";
        let mut endless = query(&format!("{numbers} SELECT count(*) FROM n"));
        endless.timeout = Duration::from_millis(50);
        let seconds = 1;
        assert_eq!(read(&reader, &endless), Err(QueryError::Slow { seconds }));
        let cancelled = CancellationToken::new();
        cancelled.cancel();
        endless.timeout = Duration::from_secs(60);
        assert!(
            reader
                .read(&endless, 0, cancelled, &RowCopies::default())
                .is_err()
        );
        let many = read(&reader, &query(&format!("{numbers} SELECT x FROM n"))).unwrap();
        assert_eq!((many.rows.len(), many.more), (ROWS_MAX, true));
        let long = read(&reader, &query("SELECT zeroblob(100000000)"));
        assert_eq!(long, Err(QueryError::TooLarge));
    }

    #[test]
    fn a_text_with_too_many_matches_ends_only_the_queries_that_mark_them() {
        let (_folder, reader) = view(&[&format!("\"{}tea\"", "a ".repeat(400_000))]);
        for call in [
            "snippet(notes_words,-1,'','','',1)",
            "highlight(notes_words,0,'','')",
        ] {
            for from in [
                "notes_words WHERE notes_words MATCH ?",
                "notes_words(?) AS w",
            ] {
                let sql = |word| format!("SELECT {call} FROM {from}").replace('?', word);
                assert_eq!(
                    read(&reader, &query(&sql("'Á'"))),
                    Err(QueryError::Slow { seconds: 20 })
                );
                assert_eq!(read(&reader, &query(&sql("'tea'"))).unwrap().rows.len(), 1);
            }
        }
    }

    #[test]
    fn long_integers_keep_their_digits() {
        let long = ["9007199254740993", "9223372036854775808"];
        let document = r#"{"due":99999999999999999999}"#;
        let (_folder, reader) = view(&[long[0], long[1], document]);
        let values = read(&reader, &query("SELECT value FROM notes ORDER BY name")).unwrap();
        let expected = [
            [Cell::Integer(9_007_199_254_740_993)],
            [Cell::Json(long[1].into())],
            [Cell::Json(document.into())],
        ];
        assert_eq!(values.rows, expected);
        let due = read(&reader, &query("SELECT due FROM notes WHERE name = 'c'")).unwrap();
        assert_eq!(due.rows, [[Cell::Text("99999999999999999999".into())]]);
    }
}
