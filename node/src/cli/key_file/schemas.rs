//! The schemas of the mesh in an import: they type the cells of CSV, and check each record.

use std::collections::BTreeMap;

use meshwork::MeshSchema;
use meshwork::internals::doors::answers::schemas::SchemaList;
use meshwork_node::internals::schemas::{compile_schema, rules_of};
use meshwork_sync::Key;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::spreadsheet::{CsvColumn, CsvHeader, unguarded};

/// The schemas that may apply to the keys of a file.
#[derive(Default)]
pub(super) struct ImportSchemas(Vec<ImportSchema>);

struct ImportSchema {
    schema: MeshSchema,
    /// The named fields, and whether each is required.
    fields: BTreeMap<String, bool>,
}

/// The schemas that apply to one key.
pub(super) struct RecordSchemas<'a>(Vec<&'a ImportSchema>);

/// The verdict on one reading of a cell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reading {
    Fits,
    /// The type is right, but the value is not. Another type would only evade the rule.
    WrongValue,
    WrongType,
}

impl ImportSchemas {
    /// Asks the node for the schemas in the namespace of a prefix, which may be empty.
    pub(super) fn fetch(client: &NodeClient, prefix: &str) -> Result<Self, Failure> {
        let listed = match client.get::<SchemaList>("schemas") {
            Ok(list) => list.schemas,
            // A node before 0.3.0 has no schemas. A node that hides them still judges each write.
            Err(failure) if matches!(failure.exit, Exit::NotFound | Exit::Refused) => Vec::new(),
            Err(failure) => return Err(failure),
        };

        let namespace = prefix.split_inclusive('/').next().unwrap_or_default();
        let listed = listed.iter().filter(|it| it.pattern.starts_with(namespace));
        Ok(Self::of(listed.map(|it| (&*it.pattern, &it.schema))))
    }

    pub(super) fn of<'a>(patterns: impl IntoIterator<Item = (&'a str, &'a Json)>) -> Self {
        let all = patterns.into_iter().map(|(pattern, json)| {
            let schema = compile_schema(pattern.into(), json.to_string());
            let fields = rules_of(&schema).fields().into_iter();
            let fields = fields.map(|it| (it.0.to_owned(), it.1)).collect();
            ImportSchema { schema, fields }
        });
        Self(all.collect())
    }

    /// Returns `None` if no schema applies to the key.
    pub(super) fn for_key(&self, key: &Key) -> Option<RecordSchemas<'_>> {
        let all = Vec::from_iter(self.0.iter().filter(|it| it.schema.covers(key)));
        (!all.is_empty()).then_some(RecordSchemas(all))
    }
}

impl RecordSchemas<'_> {
    /// Returns the first rule that a record breaks, in words.
    pub(super) fn misfit(&self, record: &str) -> Option<String> {
        let mut all = self.0.iter().map(|it| rules_of(&it.schema));
        let misfit = all.find_map(|it| it.check(record.as_bytes()).err())?;

        let fields = fields_of(record).unwrap_or_default();
        Some(match fields.get(&misfit.field) {
            Some(value) => format!("{misfit}, but is {:.60}", value.get()),
            None => misfit.to_string(),
        })
    }

    /// Returns the field of a column, if their names differ only in case.
    pub(super) fn field_of(&self, header: &CsvHeader, column: usize) -> Option<&str> {
        let title = header.names.get(column)?;
        if self.is_required(title).is_some() {
            return None;
        }

        let mut names = self.0.iter().flat_map(|it| it.fields.keys());
        let name = names.find(|it| it.eq_ignore_ascii_case(title))?;
        (header.position(name) == Some(column)).then_some(name)
    }

    /// Whether the field with the key has to be left out. Zod forbids all fields that a schema does
    /// not name, and a collection takes its `id` from the key.
    pub(super) fn excludes_key(&self, name: &str, json: &str) -> bool {
        self.is_required(name).is_none() && self.reading(name, json) != Reading::Fits
    }

    /// Returns a record of JSON without the field with its key, if the schemas exclude that field.
    pub(super) fn without_key(&self, record: &str, name: &str) -> Option<String> {
        let mut fields = fields_of(record)?;
        if !self.excludes_key(name, fields.remove(name)?.get()) {
            return None;
        }
        serde_json::to_string(&fields).ok()
    }

    /// Returns a cell in the type that the schemas allow, or `None` to leave its field out.
    ///
    /// The type of the column counts if the schemas allow it. A cell that fits in no type is
    /// returned, too, so that the check of its record names the rule.
    pub(super) fn cell(
        &self,
        (name, cell): (&str, &str),
        column: &mut CsvColumn,
        header: &CsvHeader,
    ) -> Option<String> {
        let inferred = column.json(name, cell, header);
        let text = Json::from(unguarded(cell)).to_string();
        if column.note().is_some() && self.reading(name, "false") != Reading::Fits {
            column.drop_note();
        }

        // Spaces are a value only in a text.
        let is_blank = cell.trim().is_empty();
        if cell.is_empty() || is_blank && self.reading(name, &text) == Reading::WrongType {
            return self.empty_cell(name, inferred);
        }

        // A field such as `z.json()` also allows a text, but its cells are meant as JSON.
        let is_named = self.is_required(name).is_some();
        let is_allowed = |json: &String| is_named && self.reading(name, json) == Reading::Fits;
        if let Some(json) = container(cell).filter(is_allowed) {
            return Some(json);
        }

        if self.reading(name, &inferred) != Reading::WrongType {
            return Some(inferred);
        }
        let others = [
            Some(text.clone()),
            column.number(cell, header),
            boolean(cell),
            container(cell),
        ];
        let mut others = others.into_iter().flatten();
        let typed = others.find(|it| self.reading(name, it) != Reading::WrongType);
        Some(typed.unwrap_or(text))
    }

    fn empty_cell(&self, name: &str, inferred: String) -> Option<String> {
        let choices = match self.is_required(name) {
            Some(false) => Vec::new(),
            // Spreadsheets export an unchecked box as an empty cell.
            Some(true) => vec!["null".into(), "\"\"".into(), "false".into()],
            None => vec![inferred],
        };
        let mut choices = choices.into_iter();
        choices.find(|it| self.reading(name, it) == Reading::Fits)
    }

    /// Returns `None` if no schema names the field.
    fn is_required(&self, name: &str) -> Option<bool> {
        let named = self.0.iter().filter_map(|it| it.fields.get(name));
        named.copied().max()
    }

    fn reading(&self, name: &str, json: &str) -> Reading {
        let all = self.0.iter().map(|it| {
            let Err(misfit) = rules_of(&it.schema).check_field(name, json) else {
                return Reading::Fits;
            };
            // A rule further inside shows that the type of the field itself is right.
            let chooses_type = ["type", "anyOf", "oneOf", "enum", "const"].contains(&&*misfit.rule);
            if chooses_type && misfit.field.len() <= name.len() {
                Reading::WrongType
            } else {
                Reading::WrongValue
            }
        });
        all.max().unwrap_or(Reading::Fits)
    }
}

fn fields_of(record: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(record).ok()
}

fn boolean(cell: &str) -> Option<String> {
    match &*cell.trim().to_ascii_lowercase() {
        "true" | "t" | "yes" | "y" | "on" | "checked" | "1" => Some("true".into()),
        "false" | "f" | "no" | "n" | "off" | "unchecked" | "0" => Some("false".into()),
        _ => None,
    }
}

/// Reads an array or object in JSON, as an export writes it.
fn container(cell: &str) -> Option<String> {
    let json = serde_json::from_str::<&RawValue>(cell).ok()?.get();
    json.starts_with(['[', '{']).then(|| json.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::key_file::{KeyFile, KeySource};

    /// Returns the values that a file would write below a schema.
    fn import(schema: &Json, text: &str) -> Result<Vec<String>, String> {
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&path, text).unwrap();
        let keys = KeySource {
            prefix: "n/",
            column: Some("id"),
            ..KeySource::default()
        };
        let mut file = KeyFile::open(path.path(), keys).unwrap();
        file.schemas = ImportSchemas::of([("n/", schema)]);
        file.check().map_err(|it| it.message)?;

        let mut values = Vec::new();
        let read = file.read(|_, value| {
            values.push(value);
            Ok(())
        });
        read.unwrap();
        Ok(values)
    }

    #[test]
    fn a_cell_takes_the_type_of_its_field() {
        let nullable = json!({"anyOf": [{"type": "integer"}, {"type": "null"}]});
        for (field, cell, expected) in [
            (json!({"type": "string"}), "10115", r#""10115""#),
            (json!({"type": "string"}), "TRUE", r#""TRUE""#),
            (json!({"type": "string"}), "", r#""""#),
            (json!({"type": "integer"}), "007", "7"),
            (
                json!({"type": "integer"}),
                "1234567890123456",
                "1234567890123456",
            ),
            (json!({"type": "number"}), "\"-2,5\"", "-2.5"),
            (json!({"type": "number"}), "+.5", "0.5"),
            (json!({"type": "boolean"}), "0", "false"),
            (json!({"type": "boolean"}), "t", "true"),
            (json!({"type": "boolean"}), "checked", "true"),
            (json!({"type": "boolean"}), "", "false"),
            (json!({}), "\"[1,2]\"", "[1,2]"),
            (json!({"type": "string"}), "[1]", r#""[1]""#),
            (json!({"type": "array"}), "\"[1,2]\"", "[1,2]"),
            (json!({"enum": ["1", 2]}), "1", r#""1""#),
            (json!({"type": ["string", "number"]}), "1", "1"),
            (nullable, "", "null"),
        ] {
            let schema = json!({"required": ["f"], "properties": {"f": field}});
            let values = import(&schema, &format!("id,f\na,{cell}")).unwrap();
            assert_eq!(values, [format!(r#"{{"id":"a","f":{expected}}}"#)]);
        }
    }

    #[test]
    fn an_empty_optional_cell_and_a_forbidden_key_are_left_out() {
        let schema =
            json!({"additionalProperties": false, "properties": {"f": {"type": "number"}}});
        for text in [
            "id,f,g\n1,2,\n2, ,",
            "ID,F\n1,2\n2,",
            r#"{"id":1,"f":2} {"id":2}"#,
        ] {
            assert_eq!(import(&schema, text).unwrap(), [r#"{"f":2}"#, "{}"]);
        }
    }

    #[test]
    fn a_file_with_a_misfit_or_an_ambiguous_number_is_refused_whole() {
        let number = json!({"type": "number"});
        for (field, text) in [
            (&json!({"minimum": 0}), "id,f\na,1\nb,-1"),
            (&number, "id,f\na,1\nb,"),
            (&number, "id,f\na,1\nb,12 kg"),
            (&number, "id,f\na,1\nb,\"1,500\""),
            (&number, "id;f\na;1\nb;1.500"),
            (&number, "id\tf\na\t2,5\nb\t1.500"),
            (&number, r#"{"id":"a","f":1} {"id":"b","f":"1"}"#),
        ] {
            let schema = json!({"required": ["f"], "properties": {"f": field}});
            let said = import(&schema, text).unwrap_err();
            assert!(
                said.ends_with("1 of 2 records; nothing was written"),
                "{said}"
            );
        }
    }
}
