//! The answer to a query: its columns and rows, and how current they are.

use serde::de::DeserializeOwned;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use super::cell::{Cell, ShownCell};
use super::typed::TypedRow;

/// How current the answer to a query is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ViewAge {
    /// The member that has answered the query.
    pub node: String,
    /// The place in the order of changes of that member up to which the view contains all changes.
    /// It is empty if the answer was combined from the keys of several replicas.
    pub cursor: String,
    /// The number of partitions, of 4,096, with keys that may be missing, because the member has not
    /// received all of them yet.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing: usize,
    /// True if the answer may be outdated: the member reaches too few replicas to know whether there
    /// are later changes. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
    /// True if a key has a value that is too long or too deep for a row. The query has seen null for
    /// this value and its fields; `WHERE value IS NULL` finds the keys. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub skipped: bool,
}

/// The rows of an answer.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs, reason = "internal")]
pub struct RowSet {
    /// The names of the columns. No two are the same.
    pub columns: Vec<String>,
    pub rows: Vec<Vec<Cell>>,
    /// Whether the query has further rows, which exceed a limit.
    pub more: bool,
    pub age: ViewAge,
}

/// The rows of a query, as a type of the application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryRows<T> {
    /// The rows in the order of the query.
    pub rows: Vec<T>,
    /// Whether the query has further rows. An answer contains up to 10,000 rows and 8 MiB.
    pub more: bool,
    /// How current the rows are.
    pub age: ViewAge,
}

/// A row as a JSON object.
#[derive(Debug)]
pub struct ShownRow<'a> {
    pub(crate) columns: &'a [String],
    pub(crate) cells: &'a [Cell],
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}

impl<T> IntoIterator for QueryRows<T> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.rows.into_iter()
    }
}

#[allow(missing_docs, reason = "internal")]
impl RowSet {
    /// Returns the rows as objects of JSON.
    pub fn shown(&self) -> Vec<ShownRow<'_>> {
        self.rows
            .iter()
            .map(|cells| self.shown_row(cells))
            .collect()
    }

    /// Whether both answers have the same rows, however current they are.
    pub(super) fn has_rows_of(&self, other: &Self) -> bool {
        let content = |it: &Self| (it.more, it.age.skipped, it.columns.len(), it.rows.len());
        content(self) == content(other) && self.columns == other.columns && self.rows == other.rows
    }

    pub fn shown_row<'a>(&'a self, cells: &'a [Cell]) -> ShownRow<'a> {
        ShownRow {
            columns: &self.columns,
            cells,
        }
    }

    /// Converts the rows to a type of the application.
    pub(super) fn typed<T: DeserializeOwned>(&self) -> Result<QueryRows<T>, serde_json::Error> {
        let rows = self.rows.iter().map(|cells| {
            let row = TypedRow {
                columns: &self.columns,
                cells,
            };
            T::deserialize(row)
        });
        let rows = rows.collect::<Result<Vec<T>, _>>()?;
        Ok(QueryRows {
            rows,
            more: self.more,
            age: self.age.clone(),
        })
    }
}

impl Serialize for ShownRow<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut row = serializer.serialize_map(Some(self.cells.len()))?;
        for (column, cell) in self.columns.iter().zip(self.cells) {
            row.serialize_entry(column, &ShownCell(cell))?;
        }
        row.end()
    }
}

/// Makes the names of columns distinct, as SQLite does in tables: the second `name` becomes `name:1`.
pub(super) fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut distinct: Vec<String> = Vec::new();
    for name in names {
        let mut next = name.clone();
        let mut number = 0;
        while distinct.contains(&next) {
            number += 1;
            next = format!("{name}:{number}");
        }
        distinct.push(next);
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_objects_with_a_field_for_each_column() {
        let names = ["name", "due", "name", "name"].map(str::to_owned);
        let answer = RowSet {
            columns: distinct(names.into_iter()),
            rows: vec![vec![
                Cell::Text("a".into()),
                Cell::Json("[1]".into()),
                Cell::Null,
                Cell::Real(0.5),
            ]],
            ..RowSet::default()
        };
        let shown = serde_json::to_string(&answer.shown()).unwrap();
        let expected = r#"[{"name":"a","due":[1],"name:1":null,"name:2":0.5}]"#;
        assert_eq!(shown, expected);
    }
}
