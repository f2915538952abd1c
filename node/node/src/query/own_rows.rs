//! Copies of the rows that a client may read, if these are not all rows of a view.
//!
//! The client's SQL runs in a temporary database that contains nothing else. A filter on the view
//! would reveal other rows through errors in conditions, and through the ranks of a search.

use std::collections::BTreeSet;

use meshwork_base::locked::Locked;
use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, ffi};

use super::definition::ViewDefinition;
use super::reader::ViewReader;
use super::schema::{FIXED_COLUMNS, FOLDED, ViewTables, quoted};

/// The copies that were used last, the latest first, each with the digest of its rows.
#[derive(Debug, Default)]
pub struct RowCopies(Locked<Vec<(blake3::Hash, ViewReader)>>);

/// The rows of a view with certain beginnings of their names.
pub(super) struct OwnRows<'a> {
    view: &'a Connection,
    tables: &'a ViewTables,
    definition: ViewDefinition,
    ids: BTreeSet<i64>,
    /// Identifies the content of a copy.
    pub(super) digest: blake3::Hash,
}

const COPIES_MAX: usize = 8;

impl RowCopies {
    pub(super) fn take(&self, digest: blake3::Hash) -> Option<ViewReader> {
        let mut copies = self.0.lock();
        let at = copies.iter().position(|(known, _)| *known == digest)?;
        Some(copies.remove(at).1)
    }

    pub(super) fn keep(&self, digest: blake3::Hash, copy: ViewReader) {
        let mut copies = self.0.lock();
        copies.insert(0, (digest, copy));
        copies.truncate(COPIES_MAX);
    }
}

impl<'a> OwnRows<'a> {
    /// Finds the rows by the index of the names. `definition` is that of the copy.
    pub(super) fn find(
        view: &'a Connection,
        tables: &'a ViewTables,
        definition: ViewDefinition,
        prefixes: &[Vec<u8>],
    ) -> rusqlite::Result<Self> {
        // No text contains the byte 0xff. Names that are not UTF-8 are blobs, which follow all texts.
        let select = format!(
            "SELECT name, id, version, bytes FROM {} WHERE name >=",
            tables.rows
        );
        let mut select =
            view.prepare_cached(&format!("{select} ?1 AND name < ?2 UNION ALL {select} ?3"))?;
        let (mut ids, mut digest) = (BTreeSet::new(), blake3::Hasher::new());
        digest.update(&definition.encode());
        for prefix in prefixes {
            let end = [prefix, &[0xff][..]].concat();
            let mut rows = select.query([
                ValueRef::Text(prefix),
                ValueRef::Text(&end),
                ValueRef::Blob(prefix),
            ])?;
            while let Some(row) = rows.next()? {
                let name = row.get_ref(0)?.as_bytes()?;
                if name.starts_with(prefix) {
                    let facts @ [id, ..]: [i64; 3] = [row.get(1)?, row.get(2)?, row.get(3)?];
                    digest
                        .update(&(name.len() as u64).to_le_bytes())
                        .update(name);
                    digest.update(facts.map(i64::to_le_bytes).as_flattened());
                    ids.insert(id);
                }
            }
        }
        Ok(Self {
            view,
            tables,
            definition,
            ids,
            digest: digest.finalize(),
        })
    }

    /// Copies the rows. SQLite moves a large copy from memory to a file without a name, unless the
    /// view itself has no file.
    pub(super) fn copy(&self, is_over: impl Fn() -> bool) -> rusqlite::Result<ViewReader> {
        let has_file = self.view.path().is_some_and(|path| path.ends_with(".db"));
        let copy = Connection::open(if has_file { "" } else { ":memory:" })?;
        if !has_file {
            copy.execute_batch("PRAGMA temp_store = MEMORY")?;
        }
        copy.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
        copy.execute_batch(&format!("BEGIN; {}", self.tables.create(&self.definition)))?;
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
                .prepare(&format!("SELECT {names} FROM {table} WHERE {id} = ?1"))?;
            let mut insert =
                copy.prepare(&format!("INSERT INTO {table} ({names}) VALUES ({places})"))?;
            for id in &self.ids {
                if is_over() {
                    return Err(rusqlite::Error::SqliteFailure(
                        ffi::Error::new(ffi::SQLITE_INTERRUPT),
                        None,
                    ));
                }
                select.query_row([id], |row| {
                    (0..columns.len())
                        .try_for_each(|at| insert.raw_bind_parameter(at + 1, row.get_ref(at)?))?;
                    insert.raw_execute()
                })?;
            }
        }
        copy.execute_batch("COMMIT")?;
        ViewReader::over(copy, &self.tables.namespace, &self.definition)
    }
}
