//! Erases the words of deleted and overwritten values from the full-text index.
//!
//! FTS5 drops a deleted word only when it merges all segments into a new highest level. Its option
//! `secure-delete` would make the index unreadable for an SQLite from before 2023. The merge runs
//! in steps, so that the view follows changes meanwhile.

use rusqlite::Connection;

use super::schema::{ViewTables, quoted};

/// The progress of an erasure.
#[derive(Debug, Default)]
pub(super) struct WordErasure {
    /// The number of merges that have begun.
    merges: u8,
    is_merging: bool,
}

/// The number of pages that one step writes.
const PAGES: i64 = 256;

impl WordErasure {
    /// Does one step. Returns whether the erasure is complete.
    pub(super) fn step(
        &mut self,
        file: &Connection,
        tables: &ViewTables,
    ) -> rusqlite::Result<bool> {
        let words = &tables.words;
        let merge = format!("INSERT INTO {words} ({words}, rank) VALUES ('merge', ?1)");
        if self.is_merging {
            let before = file.total_changes();
            file.execute(&merge, [PAGES])?;
            // The command itself counts as one change.
            self.is_merging = file.total_changes() > before + 1;
            return Ok(false);
        }
        let pages = quoted(&format!("{}_words_data", tables.namespace));
        if !file
            .prepare(&format!("SELECT 1 FROM {pages} LIMIT 1 OFFSET {PAGES}"))?
            .exists([])?
        {
            file.execute(
                &format!("INSERT INTO {words} ({words}) VALUES ('rebuild')"),
                [],
            )?;
            return Ok(true);
        }
        // FTS5 adds the highest level only for segments on different levels. The first merge lifts
        // all segments above level 0, and a short-lived row adds a segment there.
        if self.merges == 2 {
            return Ok(true);
        }
        let columns = file.prepare(&format!("SELECT * FROM {words}"))?;
        let column = quoted(columns.column_name(0)?);
        file.execute_batch(&format!(
            "INSERT INTO {words} (rowid, {column}) VALUES (0, 'a'); DELETE FROM {words} WHERE rowid = 0"
        ))?;
        file.execute(&merge, [-PAGES])?;
        (self.merges, self.is_merging) = (self.merges + 1, true);
        Ok(false)
    }
}
