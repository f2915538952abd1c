//! Runs a plain scan of a client's rows on the view itself, without a copy.
//!
//! The table is replaced by a subquery that reads the client's ranges of the index of names. SQLite
//! neither flattens a subquery with `OFFSET` nor pushes conditions into a subquery with `LIMIT`
//! (`flattenSubquery`, restriction 14, and `pushDownWhereTerms`, restriction 3). The client's
//! expressions therefore see no other row, and the number of steps depends on no other row.

use rusqlite::Connection;

use super::definition::ViewDefinition;
use super::own_rows::disjoint;
use super::schema::{FIXED_COLUMNS, ViewTables, quoted};
use super::tokens::{SqlToken, edited, tokens};

/// The subquery computes generated columns before the client's filter, so a copy is faster for more.
const GENERATED_MAX: usize = 2;

/// Returns the query for the rows with these prefixes, or `None` if it needs a copy.
pub(super) fn confined(
    view: &Connection,
    tables: &ViewTables,
    definition: &ViewDefinition,
    sql: &str,
    prefixes: &[Vec<u8>],
) -> Option<String> {
    let tokens = tokens(sql);
    let from = tokens.iter().position(|it| it.is("from"))?;
    let is_clause = |it: &SqlToken| {
        ["where", "group", "order", "limit"]
            .iter()
            .any(|word| it.is(word))
    };
    let (table, alias) = match tokens.get(from + 1..)?.split(is_clause).next()? {
        [table] => (table, tables.rows.as_str()),
        [table, _] => (table, ""),
        [table, word, _] if word.is("as") => (table, ""),
        _ => return None,
    };
    let is_used = |column: &&str| {
        tokens.iter().zip(tokens.iter().skip(1)).any(|(last, it)| {
            let is_named = it.name().is_some_and(|it| it.eq_ignore_ascii_case(column));
            is_named || it.is("*") && !last.is("(")
        })
    };
    let generated = definition
        .columns
        .keys()
        .map(String::as_str)
        .filter(is_used);
    let columns = FIXED_COLUMNS
        .into_iter()
        .filter(is_used)
        .chain(generated.clone());
    let columns = columns
        .map(quoted)
        .reduce(|all, next| format!("{all}, {next}"));
    let is_suitable = tokens.first()?.is("select")
        && table.name()?.eq_ignore_ascii_case(&tables.namespace)
        && is_plain(sql)
        && generated.count() <= GENERATED_MAX
        && is_scan(view, sql, &tokens).ok()?;
    let own =
        is_suitable.then(|| ranges(tables, columns.as_deref().unwrap_or("1"), prefixes))??;
    let own = format!("({own} LIMIT -1 OFFSET 0) {alias} ");
    Some(edited(sql, vec![(table.span.clone(), own)]))
}

/// Whether only one clause can name a table, and no function needs the JSON subtype of a column,
/// which a subquery drops.
///
/// SQLite's grammar has tables only after `FROM` and `IN`. Words in quotes and comments count, too,
/// so that isolation does not depend on reading these exactly as SQLite does.
fn is_plain(sql: &str) -> bool {
    let sql = sql
        .to_ascii_lowercase()
        .replace("in (", "(")
        .replace("in(", "(");
    let words = || sql.split(|it: char| !it.is_ascii_alphabetic() && it != '_');
    let count = |word| words().filter(|it| *it == word).count();
    ["select", "from", "in", "subtype"].map(count) == [1, 1, 0, 0]
        && words().all(|it| !it.starts_with("json") || ["json_extract", "json_type"].contains(&it))
}

/// Whether a query reads a table, and no index selects or orders its rows. A view has no
/// statistics, so the plan does not depend on its rows.
fn is_scan(view: &Connection, sql: &str, tokens: &[SqlToken]) -> rusqlite::Result<bool> {
    let mut plan = view.prepare(&format!("EXPLAIN QUERY PLAN {sql}"))?;
    let steps = plan.raw_query().mapped(|step| step.get("detail"));
    let steps = steps.collect::<Result<Vec<String>, _>>()?;
    let is_sorted = steps.iter().any(|it| it.ends_with("B-TREE FOR ORDER BY"));
    Ok(steps
        .first()
        .is_some_and(|it| it.starts_with("SCAN") && it != "SCAN CONSTANT ROW")
        && is_sorted == tokens.iter().any(|it| it.is("order")))
}

/// Returns a query for each row with one of the prefixes. Names that are not UTF-8 are blobs.
fn ranges(tables: &ViewTables, columns: &str, prefixes: &[Vec<u8>]) -> Option<String> {
    let index = quoted(&format!("sqlite_autoindex_{}_1", tables.namespace));
    let mut ranges = Vec::new();
    for prefix in disjoint(prefixes) {
        let (last, rest) = prefix.split_last()?;
        let end = [rest, &[last.checked_add(1)?]].concat();
        let [start, end] = [prefix, &end].map(|it| data_encoding::HEXLOWER.encode(it));
        ranges.extend(["TEXT", "BLOB"].map(|kind| {
            format!(
                "SELECT {columns} FROM {} INDEXED BY {index} \
                 WHERE name >= CAST(x'{start}' AS {kind}) AND name < CAST(x'{end}' AS {kind})",
                tables.rows
            )
        }));
    }
    Some(ranges.join(" UNION ALL "))
}
