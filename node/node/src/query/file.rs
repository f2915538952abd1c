//! The SQLite file of a view, as its only writer sees it.
//!
//! The rows of some changes and the cursor behind them are committed in one transaction. So the file
//! always shows the namespace as it was at its cursor, whenever the node is killed.
//!
//! Other programs may read the file at any time. They cannot write to it, because triggers refuse
//! this. If a program has nevertheless changed the file, the writer notices it, and the file is
//! created anew.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use meshwork_sync::Cursor;
use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{
    CachedStatement, Connection, ErrorCode, OpenFlags, OptionalExtension, Row, Transaction,
};

use super::cell::Cell;
use super::definition::ViewDefinition;
use super::erase::WordErasure;
use super::own_rows::RowCopies;
use super::row::{ROW_COLUMNS, ViewRow};
use super::schema::ViewTables;
use super::search;
use crate::planted::{NodeBug, crash_point, planted};

/// The writer of a view.
#[derive(Debug)]
pub struct ViewFile {
    connection: Connection,
    tables: ViewTables,
    statements: RowStatements,
    path: PathBuf,
    /// The device and the number of the open file.
    file: (u64, u64),
    /// A number of SQLite that changes with each commit of another connection.
    others: i64,
    /// The place in the order of changes up to which the rows are complete. `None` if they have to
    /// be compared with all keys.
    cursor: Option<Cursor>,
    erasure: Option<WordErasure>,
}

/// The present row of a key, or `None` if the key has no value.
#[derive(Clone, Debug, PartialEq)]
pub struct RowChange {
    pub name: Vec<u8>,
    pub row: Option<ViewRow>,
}

/// The statements that change rows.
#[derive(Debug)]
struct RowStatements {
    find: String,
    write: String,
    delete: String,
    /// Absent if the view has no full-text index.
    words: Option<(String, String)>,
    /// Whether the file may contain text of rows that were deleted or overwritten since the last
    /// erasure began.
    has_remains: bool,
    copies: Arc<RowCopies>,
}

/// The file of a view cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FailView {
    #[error("the disk has less than {} MiB of free space", FREE_BYTES_MIN >> 20)]
    Full,
    /// The file was deleted, or another file is in its place.
    #[error("the file of the view was deleted or replaced")]
    Gone,
    #[error("another program has changed the file of the view")]
    Edited,
    #[error("the file of the view is damaged")]
    Damaged,
    #[error("the file of the view cannot be written: {reason}")]
    Sqlite { reason: String },
}

/// Free space that a view leaves to the node, which refuses writes below 32 MiB.
const FREE_BYTES_MIN: u64 = 96 << 20;
/// The format of the file. A file with another format is created anew.
const FORMAT: i64 = 3;
const IN_MEMORY: &str = "?vfs=memdb";
/// Settings of the connection. After a power failure, the file may lack its last transactions, with
/// their cursors. Triggers are disabled separately.
const SETTINGS: &str =
    "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA secure_delete = ON;
    PRAGMA journal_size_limit = 16777216; PRAGMA temp_store = MEMORY; PRAGMA cache_size = -8192;";
/// The ids of the rows that a snapshot has listed so far.
const LISTED: &str = "temp.\"listed rows\"";

impl ViewFile {
    /// Opens the file of a namespace's view, or creates it.
    ///
    /// A file with another format or definition is adapted or created anew. After an unclean end of
    /// the node, its rows have to be compared with the keys.
    pub fn open(
        path: &Path,
        namespace: &str,
        definition: &ViewDefinition,
    ) -> Result<Self, FailView> {
        if is_in_memory(path) {
            return Self::create(path, namespace, definition);
        }
        check_room(path)?;
        let seal = Seal::take(path);
        let is_untouched = seal.is_some() && seal == Seal::of(path);
        // If another program has changed the file, it may also lack columns or indexes.
        let existing = match seal.is_some() && !is_untouched {
            true => Ok(None),
            false => Self::open_existing(path, namespace, definition),
        };
        match existing {
            Ok(Some(mut file)) => {
                file.cursor = file.cursor.filter(|_| is_untouched);
                let remains = format!("SELECT 1 FROM {} WHERE has_remains", file.tables.state);
                file.statements.has_remains =
                    !is_untouched || file.connection.prepare(&remains)?.exists([])?;
                Ok(file)
            }
            Ok(None) | Err(FailView::Damaged) => {
                remove(path).map_err(FailView::io)?;
                Self::create(path, namespace, definition)
            }
            Err(error) => Err(error),
        }
    }

    fn create(path: &Path, namespace: &str, definition: &ViewDefinition) -> Result<Self, FailView> {
        let connection = connect(path)?;
        let tables = ViewTables::of(namespace);
        let insert = format!("INSERT INTO {} VALUES (?1, NULL, 0)", tables.state);
        connection.execute_batch("BEGIN")?;
        connection.execute_batch(&tables.create(definition))?;
        connection.execute(&insert, [text_of(definition)])?;
        connection.execute_batch(&format!("PRAGMA user_version = {FORMAT}; COMMIT"))?;
        Self::with(connection, path, tables, definition)
    }

    /// Opens a file that may exist. Returns `None` if it has to be created anew.
    fn open_existing(
        path: &Path,
        namespace: &str,
        definition: &ViewDefinition,
    ) -> Result<Option<Self>, FailView> {
        if !path.exists() {
            return Ok(None);
        }
        let connection = connect(path)?;
        let format: i64 = connection.query_row("PRAGMA user_version", [], |row| row.get(0))?;
        if format != FORMAT {
            return Ok(None);
        }
        let tables = ViewTables::of(namespace);
        let read = format!("SELECT definition, cursor FROM {}", tables.state);
        let state = connection.query_row(&read, [], |row| {
            Ok((row.get::<_, String>(0)?, row.get::<_, Option<String>>(1)?))
        });
        // Another program may have dropped the table or its row.
        let Ok((known, cursor)) = state else {
            return Ok(None);
        };
        let known = ViewDefinition::decode(known.as_bytes());
        if known.as_ref() != Some(definition) {
            let alter = known.and_then(|known| tables.alter(&known, definition));
            let Some(alter) = alter else {
                return Ok(None);
            };
            let update = format!("UPDATE {} SET definition = ?1", tables.state);
            connection.execute_batch("BEGIN")?;
            // SQLite cannot add every column that a new table can have, such as `rowid`.
            if connection.execute_batch(&alter).is_err() {
                return Ok(None);
            }
            connection.execute(&update, [text_of(definition)])?;
            connection.execute_batch("COMMIT")?;
        }
        let mut file = Self::with(connection, path, tables, definition)?;
        file.cursor = cursor.and_then(|cursor| cursor.parse().ok());
        Ok(Some(file))
    }

    fn with(
        connection: Connection,
        path: &Path,
        tables: ViewTables,
        definition: &ViewDefinition,
    ) -> Result<Self, FailView> {
        connection.execute_batch(&format!("CREATE TABLE {LISTED} (id INTEGER PRIMARY KEY)"))?;
        Ok(Self {
            others: commits_of_others(&connection)?,
            connection,
            statements: RowStatements::of(&tables, definition),
            tables,
            path: path.to_owned(),
            file: number_of(path).ok_or(FailView::Gone)?,
            cursor: None,
            erasure: None,
        })
    }

    /// Returns the cursor from which the view can continue. Without one, it needs a snapshot.
    pub const fn cursor(&self) -> Option<Cursor> {
        self.cursor
    }

    pub(super) const fn copies(&self) -> &Arc<RowCopies> {
        &self.statements.copies
    }

    /// Checks whether the file is still in its place, and whether another program has changed it.
    pub(super) fn check(&self) -> Result<(), FailView> {
        if number_of(&self.path) != Some(self.file) {
            return Err(FailView::Gone);
        }
        match commits_of_others(&self.connection)? == self.others {
            true => Ok(()),
            false => Err(FailView::Edited),
        }
    }

    /// Writes some rows together with the cursor behind them. Returns whether any row has changed.
    pub fn apply(&mut self, changes: &[RowChange], upto: Option<Cursor>) -> Result<bool, FailView> {
        check_room(&self.path)?;
        self.check()?;
        if planted(NodeBug::CursorFirst) {
            set_cursor(&self.connection, &self.tables, upto)?;
            crash_point()?;
        }
        let transaction = self.connection.transaction()?;
        let mut changed = false;
        for change in changes {
            crash_point()?;
            changed |= self.statements.apply(&transaction, change)?;
        }
        self.cursor = finish(transaction, &self.tables, upto)?;
        Ok(changed)
    }

    /// Begins a snapshot. The following changes list all existing keys.
    pub(super) fn begin_snapshot(&mut self) -> Result<(), FailView> {
        self.check()?;
        let transaction = self.connection.transaction()?;
        transaction.execute(&format!("DELETE FROM {LISTED}"), [])?;
        self.cursor = finish(transaction, &self.tables, None)?;
        Ok(())
    }

    /// Writes rows of a snapshot.
    pub(super) fn list(&mut self, changes: &[RowChange]) -> Result<(), FailView> {
        check_room(&self.path)?;
        self.check()?;
        let note = format!(
            "INSERT OR IGNORE INTO {LISTED} SELECT id FROM {} WHERE name = ?1",
            self.tables.rows
        );
        let transaction = self.connection.transaction()?;
        for change in changes {
            crash_point()?;
            self.statements.apply(&transaction, change)?;
            let mut note = transaction.prepare_cached(&note)?;
            note.execute([name_of(&change.name)])?;
        }
        finish(transaction, &self.tables, None)?;
        Ok(())
    }

    /// Ends a snapshot: all rows that it has not listed are deleted.
    pub(super) fn end_snapshot(&mut self, upto: Cursor) -> Result<(), FailView> {
        self.check()?;
        let transaction = self.connection.transaction()?;
        let is_old = format!("id NOT IN (SELECT id FROM {LISTED})");
        if !planted(NodeBug::DeletedStay) {
            self.statements
                .delete_all(&transaction, &self.tables, &is_old)?;
        }
        transaction.execute(&format!("DELETE FROM {LISTED}"), [])?;
        crash_point()?;
        self.cursor = finish(transaction, &self.tables, Some(upto))?;
        Ok(())
    }

    pub(super) fn first_deadline_ms(&self) -> Result<Option<i64>, FailView> {
        let rows = &self.tables.rows;
        let first = format!("SELECT min(expires_ms) FROM {rows} WHERE expires_ms IS NOT NULL");
        Ok(self.connection.query_row(&first, [], |row| row.get(0))?)
    }

    /// Deletes the rows of keys that have expired at this time of day.
    pub(super) fn expire(&mut self, day_ms: i64) -> Result<(), FailView> {
        self.check()?;
        let transaction = self.connection.transaction()?;
        let is_over = format!("expires_ms <= {day_ms}");
        self.statements
            .delete_all(&transaction, &self.tables, &is_over)?;
        finish(transaction, &self.tables, self.cursor)?;
        Ok(())
    }

    /// Whether the file may contain text of deleted or overwritten values.
    pub(super) fn has_remains(&self) -> bool {
        (self.statements.has_remains || self.erasure.is_some()) && !is_in_memory(&self.path)
    }

    /// Does one step to erase such text. Returns whether it was the last one. SQLite overwrites
    /// freed pages at once, so only the full-text index and the journal have remains.
    pub(super) fn erase(&mut self) -> Result<bool, FailView> {
        self.statements.has_remains &= self.erasure.is_some();
        if self.statements.words.is_some() {
            let transaction = self.connection.transaction()?;
            let is_done = self
                .erasure
                .get_or_insert_default()
                .step(&transaction, &self.tables)?;
            transaction.commit()?;
            if !is_done {
                return Ok(false);
            }
        }
        self.erasure = None;
        // A running query keeps the journal, and the writer must not wait for it.
        self.connection.busy_timeout(Duration::from_millis(20))?;
        let is_busy = self
            .connection
            .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| {
                row.get::<_, bool>(0)
            });
        self.connection.busy_timeout(Duration::from_secs(5))?;
        self.statements.has_remains |= is_busy?;
        Ok(true)
    }

    /// Closes the file, and records its state, so that the next run can tell whether another program
    /// has changed it meanwhile.
    pub fn close(self) {
        let note = format!("UPDATE {} SET has_remains = ?1", self.tables.state);
        let is_intact =
            self.check().is_ok() && self.connection.execute(&note, [self.has_remains()]).is_ok();
        let Self {
            connection, path, ..
        } = self;
        if let Err((_, error)) = connection.close() {
            tracing::debug!(%error, "the file of a view was not closed cleanly");
        } else if is_intact {
            Seal::write(&path);
        }
    }
}

impl RowStatements {
    fn of(tables: &ViewTables, definition: &ViewDefinition) -> Self {
        let (rows, columns) = (&tables.rows, ROW_COLUMNS.join(", "));
        let values = (2..)
            .zip(ROW_COLUMNS)
            .map(|(at, column)| format!("{column} = ?{at}"));
        let places: String = (2..2 + ROW_COLUMNS.len())
            .map(|n| format!(", ?{n}"))
            .collect();
        let insert_words = word_statements(tables, definition);
        Self {
            find: format!("SELECT {columns}, id FROM {rows} WHERE name = ?1"),
            write: format!(
                "INSERT INTO {rows} (name, {columns}) VALUES (?1{places}) \
                 ON CONFLICT (name) DO UPDATE SET {} RETURNING id",
                values.collect::<Vec<_>>().join(", ")
            ),
            delete: format!("DELETE FROM {rows} WHERE id = ?1"),
            words: insert_words,
            has_remains: false,
            copies: Arc::default(),
        }
    }

    /// Makes the row of a key the same as in a change. Returns whether it differed.
    fn apply(
        &mut self,
        transaction: &Transaction<'_>,
        change: &RowChange,
    ) -> Result<bool, FailView> {
        let name = name_of(&change.name);
        self.copies.log(&change.name);
        let known = self.find(transaction, name, change.row.as_ref())?;
        let id = match (known, &change.row) {
            (KnownRow::Same, _) | (KnownRow::Absent, None) => return Ok(false),
            (KnownRow::Other(id), None) => {
                transaction.prepare_cached(&self.delete)?.execute([id])?;
                self.delete_words(transaction, id)?;
                return Ok(true);
            }
            (KnownRow::Other(id), Some(row)) => {
                self.delete_words(transaction, id)?;
                write(transaction.prepare_cached(&self.write)?, name, row)?
            }
            (KnownRow::Absent, Some(row)) => {
                write(transaction.prepare_cached(&self.write)?, name, row)?
            }
        };
        if change
            .row
            .as_ref()
            .is_some_and(|row| row.value == Cell::Null)
        {
            let name = String::from_utf8_lossy(&change.name);
            tracing::info!(
                ?name,
                "a value is too long or too deep for its SQL view, and is null there"
            );
        }
        if let (Some((_, insert)), Some(row)) = (&self.words, &change.row) {
            let mut insert = transaction.prepare_cached(insert)?;
            let parameters = [ValueRef::Integer(id), ValueRef::Text(row.words.as_bytes())];
            let parameters = parameters.into_iter().take(insert.parameter_count());
            insert.execute(rusqlite::params_from_iter(parameters))?;
        }
        Ok(true)
    }

    fn find(
        &self,
        transaction: &Transaction<'_>,
        name: ValueRef<'_>,
        wanted: Option<&ViewRow>,
    ) -> Result<KnownRow, FailView> {
        let mut find = transaction.prepare_cached(&self.find)?;
        let found = find.query_row([name], |row| {
            let wanted = wanted.map(ViewRow::columns);
            let mut is_same = wanted.is_some();
            for (at, wanted) in wanted.iter().flatten().enumerate() {
                is_same &= row.get_ref(at)? == *wanted;
            }
            Ok(match is_same {
                true => KnownRow::Same,
                false => KnownRow::Other(row.get("id")?),
            })
        });
        Ok(found.optional()?.unwrap_or(KnownRow::Absent))
    }

    fn delete_words(&mut self, transaction: &Transaction<'_>, id: i64) -> Result<(), FailView> {
        self.has_remains = true;
        if let Some((delete, _)) = &self.words {
            transaction.prepare_cached(delete)?.execute([id])?;
        }
        Ok(())
    }

    /// Deletes all rows that meet a condition.
    fn delete_all(
        &mut self,
        transaction: &Transaction<'_>,
        tables: &ViewTables,
        condition: &str,
    ) -> Result<(), FailView> {
        let ViewTables { rows, words, .. } = tables;
        if self.words.is_some() {
            let ids = format!("SELECT id FROM {rows} WHERE {condition}");
            transaction.execute(&format!("DELETE FROM {words} WHERE rowid IN ({ids})"), [])?;
        }
        let mut names =
            transaction.prepare(&format!("SELECT name FROM {rows} WHERE {condition}"))?;
        let log = |row: &Row<'_>| Ok(row.get_ref(0)?.as_bytes().map(|it| self.copies.log(it))?);
        names.query_map([], log)?.collect::<Result<(), _>>()?;
        self.has_remains |=
            transaction.execute(&format!("DELETE FROM {rows} WHERE {condition}"), [])? > 0;
        Ok(())
    }
}

/// The row that the file has for a key.
enum KnownRow {
    Absent,
    /// The row is the same as the new one.
    Same,
    /// The row has this id, and other content.
    Other(i64),
}

/// Fills a table without a full-text index that belongs to no file.
pub(super) fn insert_all(
    connection: &mut Connection,
    tables: &ViewTables,
    keys: &[RowChange],
) -> Result<(), FailView> {
    let statements = RowStatements::of(tables, &ViewDefinition::new());
    let transaction = connection.transaction()?;
    for RowChange { name, row } in keys {
        if let Some(row) = row {
            write(
                transaction.prepare_cached(&statements.write)?,
                name_of(name),
                row,
            )?;
        }
    }
    Ok(transaction.commit()?)
}

/// Writes a row, and returns its id.
fn write(
    mut statement: CachedStatement<'_>,
    name: ValueRef<'_>,
    row: &ViewRow,
) -> Result<i64, FailView> {
    statement.raw_bind_parameter(1_usize, name)?;
    for (at, value) in (2_usize..).zip(row.columns()) {
        statement.raw_bind_parameter(at, value)?;
    }
    let mut rows = statement.raw_query();
    let row = rows.next()?.ok_or(rusqlite::Error::QueryReturnedNoRows)?;
    Ok(row.get(0)?)
}

/// Returns the statements that delete and add the words of a row.
fn word_statements(tables: &ViewTables, definition: &ViewDefinition) -> Option<(String, String)> {
    let insert = tables.insert_words(definition)?;
    let delete = format!("DELETE FROM {} WHERE rowid = ?1", tables.words);
    Some((delete, insert))
}

fn connect(path: &Path) -> Result<Connection, FailView> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_CREATE
        | OpenFlags::SQLITE_OPEN_URI
        | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags)?;
    connection.execute_batch(SETTINGS)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
    search::register_for_writer(&connection)?;
    connection.set_prepared_statement_cache_capacity(32);
    Ok(connection)
}

/// Commits a transaction with a cursor.
fn finish(
    transaction: Transaction<'_>,
    tables: &ViewTables,
    upto: Option<Cursor>,
) -> Result<Option<Cursor>, FailView> {
    set_cursor(&transaction, tables, upto)?;
    crash_point()?;
    transaction.commit()?;
    crash_point()?;
    Ok(upto)
}

fn set_cursor(
    connection: &Connection,
    tables: &ViewTables,
    upto: Option<Cursor>,
) -> rusqlite::Result<()> {
    let update = format!("UPDATE {} SET cursor = ?1", tables.state);
    let cursor = upto.map(|cursor| cursor.to_string());
    connection.prepare_cached(&update)?.execute([cursor])?;
    Ok(())
}

/// The name of a key as it is in the view: text if it is valid UTF-8, and bytes otherwise.
fn name_of(name: &[u8]) -> ValueRef<'_> {
    match std::str::from_utf8(name) {
        Ok(_) => ValueRef::Text(name),
        Err(_) => ValueRef::Blob(name),
    }
}

fn text_of(definition: &ViewDefinition) -> String {
    String::from_utf8_lossy(&definition.encode()).into_owned()
}

fn commits_of_others(connection: &Connection) -> rusqlite::Result<i64> {
    let mut read = connection.prepare_cached("PRAGMA data_version")?;
    read.query_row([], |row| row.get(0))
}

/// Returns the path of a view that stays in memory, because its data folder is encrypted. The
/// connections of this process share the database, which ends with the last of them.
pub(super) fn memory_path(name: &str) -> PathBuf {
    format!("file:/{name}{IN_MEMORY}").into()
}

pub(super) fn is_in_memory(path: &Path) -> bool {
    path.to_str().is_some_and(|path| path.ends_with(IN_MEMORY))
}

fn number_of(path: &Path) -> Option<(u64, u64)> {
    if is_in_memory(path) {
        return Some((0, 0));
    }
    meshwork_base::platform::file_number(path).ok()
}

fn check_room(path: &Path) -> Result<(), FailView> {
    let folder = path.parent().unwrap_or(path);
    // If the system cannot report the free space, SQLite notices a full disk.
    let free = meshwork_base::platform::available_space(folder).unwrap_or(u64::MAX);
    match free < FREE_BYTES_MIN && !is_in_memory(path) {
        true => Err(FailView::Full),
        false => Ok(()),
    }
}

/// Whether a file is a view of this namespace.
pub(super) fn is_view(path: &Path, namespace: &str) -> bool {
    let read = || -> rusqlite::Result<bool> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        let state = ViewTables::of(namespace).state;
        let mut statement = connection.prepare(&format!("SELECT definition FROM {state}"))?;
        statement.exists([])
    };
    read().unwrap_or(false)
}

/// Deletes the file of a view, with the files that SQLite and this module keep beside it.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    if is_in_memory(path) {
        return Ok(());
    }
    for ending in ["", "-wal", "-shm", Seal::ENDING] {
        match fs::remove_file(beside(path, ending)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// The length and the time of the last change of a closed file. They show whether another program
/// has changed the file since.
#[derive(Debug, PartialEq, Eq)]
struct Seal(String);

impl Seal {
    const ENDING: &str = "-seal";

    /// Returns the seal of a file in its present state. While there is a journal, the state of the
    /// file is unknown.
    fn of(path: &Path) -> Option<Self> {
        let journal = fs::metadata(beside(path, "-wal"));
        if journal.is_ok_and(|journal| journal.len() > 0) {
            return None;
        }
        let file = fs::metadata(path).ok()?;
        let changed = file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(Self(format!("{} {}", file.len(), changed.as_nanos())))
    }

    /// Reads and deletes the recorded seal. A run that crashes therefore leaves none.
    fn take(path: &Path) -> Option<Self> {
        let place = beside(path, Self::ENDING);
        let seal = fs::read_to_string(&place).ok()?;
        fs::remove_file(&place).ok()?;
        Some(Self(seal))
    }

    fn write(path: &Path) {
        if let Some(Self(seal)) = Self::of(path)
            && let Err(error) = fs::write(beside(path, Self::ENDING), seal)
        {
            tracing::debug!(%error, "the next start of this node compares all rows of a view");
        }
    }
}

impl FailView {
    pub(super) fn io(error: io::Error) -> Self {
        let reason = error.to_string();
        Self::Sqlite { reason }
    }
}

impl From<rusqlite::Error> for FailView {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => Self::Full,
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => Self::Damaged,
            Some(_) | None => {
                let reason = error.to_string();
                Self::Sqlite { reason }
            }
        }
    }
}

#[cfg(test)]
mod tests;
