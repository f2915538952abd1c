//! Copies of the rows that a client may read, if these are not all rows of a view.
//!
//! The client's SQL runs in a temporary database that contains nothing else. A filter on the view
//! would reveal other rows through errors in conditions, and through the ranks of a search.
//! A shared index would reveal them through the time of a query.
//!
//! The writer logs the names that it changes, and a query updates only these rows of its copy.

use std::collections::{BTreeSet, VecDeque};

use meshwork_base::locked::Locked;
use rusqlite::limits::Limit;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ffi};

use super::definition::ViewDefinition;
use super::reader::{SEARCHED_LENGTH_MAX, ViewReader};
use super::restrict::QueryBrake;
use super::schema::{FIXED_COLUMNS, FOLDED, ViewTables, quoted};
use super::steps::failed_with;

/// The copies of the rows in one file.
#[derive(Debug, Default)]
pub struct RowCopies {
    /// The copies that were used last, the latest first.
    idle: Locked<Vec<RowCopy>>,
    log: Locked<NameLog>,
}

/// The names of the last changed rows. A name is logged before its change is committed.
#[derive(Debug, Default)]
struct NameLog {
    /// The latest first.
    names: VecDeque<Vec<u8>>,
    logged: u64,
    committed: u64,
}

#[derive(Debug)]
pub(super) struct RowCopy {
    pub(super) reader: ViewReader,
    prefixes: Vec<Vec<u8>>,
    /// The copy contains at least this number of logged changes. `None` until it is filled.
    position: Option<u64>,
    is_small: bool,
}

/// The rows with certain beginnings of their names, in a read transaction of a view.
pub(super) struct OwnRows<'a> {
    pub(super) view: &'a Connection,
    pub(super) tables: &'a ViewTables,
    /// The definition of the copy.
    pub(super) definition: ViewDefinition,
    pub(super) prefixes: &'a [Vec<u8>],
    /// The result of [`RowCopies::committed`] from before the transaction.
    pub(super) position: u64,
    pub(super) brake: QueryBrake,
}

/// The page caches of all copies take up to 32 MiB. Only the latest copies may be large.
const COPIES_MAX: usize = 64;
const LARGE_COPIES_MAX: usize = 8;
const CACHE_PAGES: i64 = 128;
const SMALL_FILE_PAGES: i64 = 2_048;
const NAMES_MAX: usize = 8_192;

impl RowCopies {
    /// Logs a change of a row, before its commit.
    pub(super) fn log(&self, name: &[u8]) {
        let mut log = self.log.lock();
        log.names.truncate(NAMES_MAX - 1);
        log.names.push_front(name.to_vec());
        log.logged += 1;
    }

    /// Records that each later read transaction sees all logged changes.
    pub(super) fn commit(&self) {
        let mut log = self.log.lock();
        log.committed = log.logged;
    }

    pub(super) fn committed(&self) -> u64 {
        self.log.lock().committed
    }

    /// Returns a copy with exactly these rows. A copy is dropped if its update fails.
    pub(super) fn take(&self, own: &OwnRows<'_>) -> rusqlite::Result<RowCopy> {
        let mut idle = self.idle.lock();
        let fits =
            |it: &RowCopy| it.prefixes == own.prefixes && it.reader.definition == own.definition;
        let known = idle.iter().position(fits).map(|at| idle.remove(at));
        drop(idle);
        let mut copy = known.map_or_else(|| own.empty_copy(), Ok)?;
        *copy.reader.guard.brake.lock() = own.brake.clone();
        // Another query may have updated the copy from a later transaction.
        let since = copy.position.min(Some(own.position));
        let changed = since.and_then(|since| self.changed(since, own.prefixes));
        let prefixes = changed.as_deref().unwrap_or(own.prefixes);
        if !prefixes.is_empty() {
            let ViewReader {
                connection, guard, ..
            } = &copy.reader;
            let pages = guard.lifted(|| own.update(connection, prefixes))?;
            copy.is_small = pages
                <= if own.has_file() {
                    SMALL_FILE_PAGES
                } else {
                    CACHE_PAGES
                };
        }
        copy.position = Some(own.position);
        Ok(copy)
    }

    pub(super) fn keep(&self, copy: RowCopy) {
        let mut idle = self.idle.lock();
        idle.insert(0, copy);
        if idle.get(LARGE_COPIES_MAX).is_some_and(|it| !it.is_small) {
            idle.remove(LARGE_COPIES_MAX);
        }
        idle.truncate(COPIES_MAX);
    }

    /// Returns the changed names with these prefixes, or `None` if the log is too short.
    fn changed(&self, since: u64, prefixes: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
        let log = self.log.lock();
        let count = usize::try_from(log.logged - since).ok();
        let names = log
            .names
            .range(..count.filter(|it| *it <= log.names.len())?);
        let own = names.filter(|name| prefixes.iter().any(|it| name.starts_with(it)));
        Some(own.cloned().collect())
    }
}

impl OwnRows<'_> {
    fn has_file(&self) -> bool {
        self.view.path().is_some_and(|path| path.ends_with(".db"))
    }

    /// SQLite moves a large copy from memory to a file without a name, unless the view itself has
    /// no file.
    fn empty_copy(&self) -> rusqlite::Result<RowCopy> {
        let copy = Connection::open(if self.has_file() { "" } else { ":memory:" })?;
        copy.execute_batch("PRAGMA journal_mode = OFF; PRAGMA secure_delete = ON")?;
        copy.execute_batch(&self.tables.create(&self.definition))?;
        let reader = ViewReader::over(copy, &self.tables.namespace, &self.definition)?;
        // The authorizer and the reader both still refuse a client's writes.
        let settings = format!("PRAGMA query_only = 0; PRAGMA cache_size = {CACHE_PAGES}");
        reader
            .guard
            .lifted(|| reader.connection.execute_batch(&settings))?;
        Ok(RowCopy {
            reader,
            prefixes: self.prefixes.to_vec(),
            position: None,
            is_small: true,
        })
    }

    /// Returns the id and a digest of each row with one of the prefixes.
    fn find(
        &self,
        database: &Connection,
        prefixes: &[Vec<u8>],
    ) -> rusqlite::Result<BTreeSet<(i64, [u8; 32])>> {
        // No text contains the byte 0xff. Names that are not UTF-8 are blobs, which follow all texts.
        let select = format!(
            "SELECT name, id, version, bytes FROM {} WHERE name >=",
            self.tables.rows
        );
        let mut select =
            database.prepare_cached(&format!("{select} ?1 AND name < ?2 UNION ALL {select} ?3"))?;
        let mut found = BTreeSet::new();
        for prefix in disjoint(prefixes) {
            let end = [prefix, &[0xff][..]].concat();
            let mut rows = select.query([
                ValueRef::Text(prefix),
                ValueRef::Text(&end),
                ValueRef::Blob(prefix),
            ])?;
            while let Some(row) = rows.next()? {
                let name = row.get_ref(0)?.as_bytes()?;
                if !name.starts_with(prefix) {
                    break;
                }
                let facts = [row.get(2)?, row.get(3)?].map(i64::to_le_bytes);
                let digest = blake3::hash(&[facts.as_flattened(), name].concat());
                found.insert((row.get(1)?, digest.into()));
            }
        }
        Ok(found)
    }

    /// Makes the rows with these prefixes equal to those of the view. Returns the copy's pages.
    fn update(&self, copy: &Connection, prefixes: &[Vec<u8>]) -> rusqlite::Result<i64> {
        copy.set_limit(Limit::SQLITE_LIMIT_LENGTH, SEARCHED_LENGTH_MAX)?;
        copy.execute_batch("BEGIN")?;
        let (old, new) = (self.find(copy, prefixes)?, self.find(self.view, prefixes)?);
        let mut tables = vec![(&self.tables.rows, "id", FIXED_COLUMNS.map(quoted).to_vec())];
        if !self.definition.search.is_empty() {
            let searched = self.definition.search.iter().map(|name| quoted(name));
            tables.push((
                &self.tables.words,
                "rowid",
                searched.chain([FOLDED.into(), "rowid".into()]).collect(),
            ));
        }
        for (table, id, columns) in tables {
            let (names, places) = (columns.join(", "), vec!["?"; columns.len()].join(", "));
            let mut select = self
                .view
                .prepare_cached(&format!("SELECT {names} FROM {table} WHERE {id} = ?1"))?;
            let mut insert =
                copy.prepare_cached(&format!("INSERT INTO {table} ({names}) VALUES ({places})"))?;
            let mut delete =
                copy.prepare_cached(&format!("DELETE FROM {table} WHERE {id} = ?1"))?;
            for (id, _) in old.difference(&new) {
                delete.execute([id])?;
            }
            for (id, _) in new.difference(&old) {
                if self.brake.is_over() {
                    return Err(failed_with(ffi::SQLITE_INTERRUPT));
                }
                select.query_row([id], |row| {
                    (0..columns.len())
                        .try_for_each(|at| insert.raw_bind_parameter(at + 1, row.get_ref(at)?))?;
                    insert.raw_execute()
                })?;
            }
        }
        copy.execute_batch("COMMIT")?;
        copy.query_row("PRAGMA page_count", [], |row| row.get(0))
    }
}

/// Returns the prefixes in order, without those that another prefix covers.
pub(super) fn disjoint(prefixes: &[Vec<u8>]) -> Vec<&[u8]> {
    let mut prefixes: Vec<&[u8]> = prefixes.iter().map(Vec::as_slice).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|next, last| next.starts_with(last));
    prefixes
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::query::file::{RowChange, ViewFile};
    use crate::query::reader::{QueryScope, ViewQuery};
    use crate::query::row::ViewRow;

    const SCANS: [&str; 4] = [
        "SELECT count(*) FROM notes",
        "SELECT count(*), sum(notes.n) FROM notes",
        "SELECT name, value, n, t FROM Notes AS a WHERE n + 0 IN (1, 2) ORDER BY +name",
        "SELECT count(*) FROM notes WHERE iif(name || '' = 'b', abs(1 << 63), 1)",
    ];
    const OTHERS: [&str; 8] = [
        "SELECT name FROM notes WHERE n = 1 ORDER BY name",
        "SELECT count(rowid) FROM notes",
        "SELECT count(*) FROM notes, notes b",
        "SELECT (SELECT count(*) FROM main.notes) FROM notes",
        "SELECT count(*) FROM notes WHERE $a(') OR 4 < (SELECT count(*) FROM notes) --')",
        "SELECT json_array(t) FROM notes",
        "SELECT rank FROM notes_words('tea OR 1') ORDER BY 1",
        "DELETE FROM notes RETURNING name",
    ];

    fn definition() -> ViewDefinition {
        let definition = ViewDefinition::new().index(["n"]).search(["t", "n"]);
        definition.complete().unwrap()
    }

    fn answer(path: &Path, file: &ViewFile, sql: &str, scope: &QueryScope) -> String {
        let query = ViewQuery {
            namespace: "notes".into(),
            sql: sql.into(),
            parameters: sql
                .matches('$')
                .map(|_| crate::query::cell::Cell::Null)
                .collect(),
            timeout: Duration::from_secs(60),
            scope: scope.clone(),
        };
        let reader = ViewReader::open(path, "notes", &definition()).unwrap();
        let read = reader.read(&query, 0, CancellationToken::new(), file.copies());
        assert_eq!(read.is_ok(), sql.starts_with("SELECT"), "{sql}: {read:?}");
        format!("{read:?}")
    }

    #[test]
    fn a_client_gets_the_answers_of_a_view_without_other_rows() {
        let folder = tempfile::tempdir().unwrap();
        let paths = ["all.db", "own.db"].map(|it| folder.path().join(it));
        let open = |path| ViewFile::open(path, "notes", &definition()).unwrap();
        let (mut all, mut own) = (open(&paths[0]), open(&paths[1]));
        let names: [&[u8]; 7] = [b"a", b"a1", b"a\xff\xff", b"b", b"b\xff", b"c/1", b"c0"];
        let cursor = "00000000000000ff-1-1".parse().ok();
        let (mut scope, mut whole) = (QueryScope::default(), QueryScope::default());
        scope.within = Some(["c/", "a1", "a"].map(Vec::from).into());
        for (step, name) in names.iter().cycle().take(40).enumerate() {
            let mut row = ViewRow::of_json(&format!(r#"{{"n":{},"t":["tea"]}}"#, step % 3));
            row.expires_ms = (step % 3 == 0).then_some(1);
            let change = [RowChange {
                name: name.to_vec(),
                row: (step % 5 < 4).then_some(row),
            }];
            all.apply(&change, cursor).unwrap();
            if scope.covers(name) {
                own.apply(&change, cursor).unwrap();
            }
            match step % 11 {
                8 => (0..NAMES_MAX).for_each(|_| all.copies().log(b"b")),
                10 => all.expire(1).and(own.expire(1)).unwrap(),
                _ => {}
            }
            all.copies().commit();
            for sql in SCANS.iter().chain(&OTHERS) {
                let expected = answer(&paths[1], &own, sql, &whole);
                assert_eq!(
                    answer(&paths[0], &all, sql, &scope),
                    expected,
                    "{step}: {sql}"
                );
                let has_no_copy = all.copies().idle.lock().is_empty();
                assert_eq!(has_no_copy, step == 0 && SCANS.contains(sql), "{sql}");
            }
            (scope.is_typed, whole.is_typed) = (!scope.is_typed, !scope.is_typed);
        }
    }
}
