//! The definition of an SQL view: the columns, indexes and searched columns that it has in addition
//! to those of every view.
//!
//! The definition is a setting of the namespace, which all members know.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::schema::FIXED_COLUMNS;

/// The columns, indexes and searched columns of a namespace's SQL view.
///
/// ```
/// # use meshwork_node::ViewDefinition;
/// let notes = ViewDefinition::new()
///     .column("due", "$.due")
///     .index(["owner", "due"]) // `owner` is the field `$.owner`
///     .search(["title"]);
/// # assert_eq!(notes.indexes.len(), 1);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ViewDefinition {
    /// The columns with the paths of their fields in the value, such as `$.due`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub columns: BTreeMap<String, String>,
    /// The indexes, each as a list of columns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<Vec<String>>,
    /// The columns with a full-text index. `value` stands for all texts in the value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub search: Vec<String>,
}

/// The definition of an SQL view is not valid.
///
/// The caller is at fault, and nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidView {
    /// A column has no valid name.
    #[error(
        "{name:?} is no name for a column: use up to 64 letters, digits and underscores, and begin with a letter"
    )]
    Name {
        /// The name.
        name: String,
    },
    /// Every view has a column with this name.
    #[error("every view has a column {name}: choose another name")]
    Fixed {
        /// The name.
        name: String,
    },
    /// Two columns have the same name, because SQL ignores the case of letters.
    #[error("two columns are called {name}")]
    Twice {
        /// The name.
        name: String,
    },
    /// The path of a column is not valid.
    #[error("{path:?} is no path for the column {column}: write it like $.due or $.address.city")]
    Path {
        /// The name of the column.
        column: String,
        /// The path.
        path: String,
    },
    /// There are too many columns or indexes.
    #[error(
        "a view can have at most {columns} columns and {indexes} indexes",
        columns = COLUMNS_MAX,
        indexes = INDEXES_MAX
    )]
    TooMany,
    /// SQLite does not accept a path, or a column for the full-text index.
    #[error("SQLite refuses the columns of this view: {reason}")]
    Refused {
        /// The message of SQLite.
        reason: String,
    },
}

/// The column that contains the value of a key.
pub(super) const VALUE: &str = "value";
/// Maximum number of columns in addition to those of every view.
const COLUMNS_MAX: usize = 48;
const INDEXES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

impl ViewDefinition {
    /// Returns a definition without columns of its own.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a column with the field at this path in the value.
    #[must_use]
    pub fn column(mut self, name: &str, path: &str) -> Self {
        self.columns.insert(name.to_owned(), path.to_owned());
        self
    }

    /// Adds an index of these columns. A column that is not defined is the field with the same name.
    #[must_use]
    pub fn index<'a>(mut self, columns: impl IntoIterator<Item = &'a str>) -> Self {
        let columns = columns.into_iter().map(str::to_owned).collect();
        self.indexes.push(columns);
        self
    }

    /// Adds columns to the full-text index. `value` stands for all texts in the value.
    #[must_use]
    pub fn search<'a>(mut self, columns: impl IntoIterator<Item = &'a str>) -> Self {
        let columns = columns.into_iter().map(str::to_owned);
        self.search.extend(columns);
        self
    }

    /// Returns the definition with all columns that its indexes use, if it is valid.
    #[doc(hidden)]
    pub fn complete(mut self) -> Result<Self, InvalidView> {
        let used = self.indexes.iter().flatten().chain(&self.search);
        let used: BTreeSet<String> = used.filter(|name| !is_fixed(name)).cloned().collect();
        for name in used {
            let is_known = |known: &String| known.eq_ignore_ascii_case(&name);
            if !self.columns.keys().any(is_known) {
                self.columns.insert(name.clone(), format!("$.{name}"));
            }
        }
        self.indexes.retain(|columns| !columns.is_empty());
        if self.columns.len() > COLUMNS_MAX || self.indexes.len() > INDEXES_MAX {
            return Err(InvalidView::TooMany);
        }
        let mut names = BTreeSet::new();
        for (name, path) in &self.columns {
            check_name(name)?;
            if !names.insert(name.to_ascii_lowercase()) {
                return Err(InvalidView::Twice { name: name.clone() });
            }
            if steps_of(path).is_none() {
                let (column, path) = (name.clone(), path.clone());
                return Err(InvalidView::Path { column, path });
            }
        }
        Ok(self)
    }

    /// Whether all texts in the values are searched.
    pub(super) fn searches_values(&self) -> bool {
        self.search
            .iter()
            .any(|column| column.eq_ignore_ascii_case(VALUE))
    }

    /// Returns the path of a defined column.
    pub(super) fn path_of(&self, column: &str) -> Option<&str> {
        let found = self
            .columns
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(column));
        found.map(|(_, path)| path.as_str())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts and lists can be written as JSON")
    }

    /// Reads a definition that a member has distributed. Fields of later releases are ignored.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let definition: Self = serde_json::from_slice(bytes).ok()?;
        definition.complete().ok()
    }
}

/// Returns the steps in a path of SQLite's JSON functions, such as `$.tags[0]` or `$."a b"`.
///
/// SQLite reads the end of a path only in values that contain its beginning, so it cannot check the
/// path in advance.
pub(super) fn steps_of(path: &str) -> Option<Vec<&str>> {
    let mut rest = path.strip_prefix('$').filter(|path| !path.contains('\0'))?;
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let after = if let Some(quoted) = rest.strip_prefix(".\"") {
            // A backslash would escape the closing quote.
            quoted
                .split_once('"')
                .filter(|(name, _)| !name.replace("\\\\", "").ends_with('\\'))
                .map(|(_, after)| after)
        } else if let Some(name) = rest.strip_prefix('.') {
            let end = name.find(['.', '[']).unwrap_or(name.len());
            (end > 0).then_some(name.split_at(end).1)
        } else {
            let place = rest.strip_prefix('[').and_then(|it| it.split_once(']'));
            let is_place = |place: &str| {
                let digits = place.strip_prefix("#-").unwrap_or(place);
                !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
            };
            place
                .filter(|(place, _)| is_place(place))
                .map(|(_, after)| after)
        };
        steps.push(rest.strip_suffix(after?)?);
        rest = after?;
    }
    Some(steps)
}

fn is_fixed(name: &str) -> bool {
    let mut fixed = FIXED_COLUMNS.iter();
    fixed.any(|fixed| fixed.eq_ignore_ascii_case(name))
}

fn check_name(name: &str) -> Result<(), InvalidView> {
    let is_inside = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.len() <= NAME_BYTES_MAX
        && name.chars().all(is_inside);
    let name = name.to_owned();
    match (is_valid, is_fixed(&name)) {
        (false, _) => Err(InvalidView::Name { name }),
        (true, true) => Err(InvalidView::Fixed { name }),
        (true, false) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_that_indexes_name_are_fields() {
        let notes = ViewDefinition::new()
            .column("due", "$.due")
            .index(["owner", "due"])
            .search(["value", "title"]);
        let notes = notes.complete().unwrap();
        let columns: Vec<(&str, &str)> = notes
            .columns
            .iter()
            .map(|(name, path)| (name.as_str(), path.as_str()))
            .collect();
        let expected = [("due", "$.due"), ("owner", "$.owner"), ("title", "$.title")];
        assert_eq!(columns, expected);
        assert!(notes.searches_values());
        assert_eq!(ViewDefinition::decode(&notes.encode()), Some(notes));
    }

    #[test]
    fn a_definition_of_a_later_release_can_be_used() {
        let later = br#"{"columns":{"due":"$.due"},"sorted":true}"#;
        assert_eq!(ViewDefinition::decode(later).unwrap().columns.len(), 1);
        assert_eq!(ViewDefinition::decode(b"\x01"), None);
    }

    #[test]
    fn a_mistake_is_named() {
        let refused = |definition: ViewDefinition| definition.complete().unwrap_err();
        let new = ViewDefinition::new;
        let name = |name: &str| name.to_owned();
        for wrong in ["", "2nd", "a b", "a\"b", "ä"] {
            let refused = refused(new().column(wrong, "$.a"));
            assert_eq!(refused, InvalidView::Name { name: name(wrong) });
        }
        let fixed = InvalidView::Fixed { name: name("Name") };
        assert_eq!(refused(new().column("Name", "$.a")), fixed);
        let twice = InvalidView::Twice { name: name("due") };
        assert_eq!(
            refused(new().column("Due", "$.a").column("due", "$.b")),
            twice
        );
        for wrong in [
            "due", "", "$x", "$.", "$.a[", "$.a[b]", "$.a..b", "$.\"a", "$.a\0",
        ] {
            let refused = refused(new().column("due", wrong));
            assert!(matches!(refused, InvalidView::Path { .. }), "{wrong}");
        }
        let many = (0..COLUMNS_MAX + 1).map(|n| (format!("c{n}"), name("$.a")));
        let columns = many.collect();
        let many = ViewDefinition { columns, ..new() };
        assert_eq!(refused(many), InvalidView::TooMany);
    }
}
