//! The files of `meshwork put --from`: JSON lines, a JSON array, or CSV.

mod schemas;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read, Seek};
use std::marker::PhantomData;
use std::path::Path;

use meshwork_sync::Key;
use serde::de::{DeserializeOwned, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use self::schemas::{ImportSchemas, RecordSchemas};
use super::client::NodeClient;
use super::csv_rows::Quotes;
use super::exit::{Exit, Failure};
use super::spreadsheet::{CsvColumn, CsvHeader, read_rows, unguarded};
use super::{input, output};

/// A file with keys and their values.
pub(super) struct KeyFile<'a> {
    file: File,
    name: String,
    keys: KeySource<'a>,
    /// The types of the columns of CSV, which are complete after the first pass.
    types: Vec<CsvColumn>,
    schemas: ImportSchemas,
}

/// The parts of the key of a record, and the syntax of its row.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeySource<'a> {
    /// The beginning of each key, such as `notes/`.
    pub(super) prefix: &'a str,
    /// The column or field with the rest of the key. The value is then the whole record.
    pub(super) column: Option<&'a str>,
    pub(super) quotes: Quotes,
}

/// A key with its value, as it will be written.
struct FileRecord<'a> {
    place: fmt::Arguments<'a>,
    key: Key,
    value: String,
    schemas: Option<RecordSchemas<'a>>,
}

/// Returns the value of a record under the schemas of its key.
type ValueFor<'a> = dyn FnMut(Option<&RecordSchemas<'_>>) -> Result<String, Failure> + 'a;

/// A record that consists of a key and its value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a key and a value")]
struct KeyLine {
    key: String,
    value: Box<RawValue>,
}

/// Passes the elements of an array to a function, without keeping them.
struct EachElement<T, F>(F, PhantomData<T>);

const FORMAT: &str = "each record looks like {\"key\": \"notes/a\", \"value\": {\"owner\": \"ann\"}}; \
    for other records, name the namespace and the field with the key: `meshwork put notes/ --from FILE --key id`";
const MISFITS: &str = "correct the file or the schema: `meshwork schema show` lists the schemas. \
    A number has no unit and no separator for thousands, a boolean is true or false, and a list is JSON";
/// The number of doubled keys, and of records that break a schema, that are named.
const NAMED_MAX: usize = 10;

impl<'a> KeyFile<'a> {
    pub(super) fn open(path: &Path, keys: KeySource<'a>) -> Result<Self, Failure> {
        let (file, name) = (input::open_seekable(path)?, input::name(path));
        Ok(Self {
            file,
            name,
            keys,
            types: Vec::new(),
            schemas: ImportSchemas::default(),
        })
    }

    /// Makes the records follow the schemas that the node knows.
    pub(super) fn fetch_schemas(&mut self, client: &NodeClient) -> Result<(), Failure> {
        self.schemas = ImportSchemas::fetch(client, self.keys.prefix)?;
        Ok(())
    }

    /// Checks the whole file, reports doubled keys, and returns the number of records.
    pub(super) fn check(&mut self) -> Result<u64, Failure> {
        let checked = self.check_passes();
        self.types
            .iter()
            .filter_map(CsvColumn::note)
            .for_each(output::note);

        checked.map_err(|failure| {
            let message = format!("{}: {}; nothing was written", self.name, failure.message);
            Failure { message, ..failure }
        })
    }

    fn check_passes(&mut self) -> Result<u64, Failure> {
        let mut total = 0;
        let mut has_schemas = false;
        let mut known = BTreeSet::new();
        let mut doubled = BTreeSet::new();
        self.read_records(|record| {
            total += 1;
            has_schemas |= record.schemas.is_some();
            let key = record.key.to_string();
            if !known.insert(xxhash_rust::xxh3::xxh3_128(key.as_bytes())) {
                doubled.insert(output::one_line(&key));
            }
            Ok(())
        })?;
        CsvColumn::resolve_ambiguous(&mut self.types);
        self.report_doubled(&doubled)?;

        // Only now are the values of CSV final, because a later cell can change a column's type.
        if has_schemas {
            self.check_schemas(total)?;
        }
        Ok(total)
    }

    fn report_doubled(&self, doubled: &BTreeSet<String>) -> Result<(), Failure> {
        if doubled.is_empty() {
            return Ok(());
        }

        let named: Vec<&str> = doubled.iter().take(NAMED_MAX).map(String::as_str).collect();
        let report = format!(
            "{} more than once: {}",
            output::counted(doubled.len(), "key"),
            named.join(", ")
        );
        if self.keys.column.is_some() {
            return Err(refused(format_args!("the file has {report}"))
                .hint("remove the duplicates, or choose another column with --key"));
        }

        output::note(format_args!(
            "# {} has {report}; the last value counts",
            self.name
        ));
        Ok(())
    }

    fn check_schemas(&mut self, total: u64) -> Result<(), Failure> {
        let mut misfits = 0;
        self.read_records(|record| {
            if let Some(misfit) = record.schemas.and_then(|it| it.misfit(&record.value)) {
                misfits += 1;
                if misfits <= NAMED_MAX {
                    output::note(output::one_line(&format!("{}: {misfit}", record.place)));
                }
            }
            Ok(())
        })?;

        if misfits > 0 {
            let records = output::counted(total, "record");
            return Err(
                refused(format_args!("a schema refuses {misfits} of {records}")).hint(MISFITS),
            );
        }
        Ok(())
    }

    /// Passes each key with its value to `take`, from the beginning of the file.
    pub(super) fn read(
        &mut self,
        mut take: impl FnMut(Key, String) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.read_records(|record| take(record.key, record.value))
    }

    fn read_records(
        &mut self,
        mut take: impl FnMut(FileRecord<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let KeySource {
            prefix,
            column,
            quotes,
        } = self.keys;
        let mut text = BufReader::new(decoded(&mut self.file, &self.name)?);
        let bytes_max = meshwork_sync::Config::default().value_bytes_max;
        let mut take = |place: fmt::Arguments<'_>, name: &str, value_for: &mut ValueFor<'_>| {
            if name.is_empty() {
                return Err(refused(format_args!("{place} has no key")));
            }
            let key = Key::parse(&format!("{prefix}{name}"));
            let key = key.map_err(|it| refused(format_args!("{place}: {it}")).hint(FORMAT))?;

            let schemas = self.schemas.for_key(&key);
            let value = value_for(schemas.as_ref())?;
            if value.len() > bytes_max {
                let most = bytes_max >> 20;
                return Err(refused(format_args!(
                    "{place}: a value can have at most {most} MiB"
                )));
            }
            take(FileRecord {
                place,
                key,
                value,
                schemas,
            })
        };

        match (text.fill_buf()?.trim_ascii_start(), column) {
            ([b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, ..], _) => {
                Err(refused("this is a workbook or an archive").hint("save the sheet as CSV"))
            }
            ([] | [b'{' | b'[', ..], None) => read_json(text, |number, line: KeyLine| {
                take(format_args!("record {number}"), &line.key, &mut |_| {
                    plain(&line.value)
                })
            }),
            ([] | [b'{' | b'[', ..], Some(column)) => {
                read_json(text, |number, record: Box<RawValue>| {
                    let name = key_in(&record, column).ok_or_else(|| {
                        refused(format_args!(
                            "record {number} has no text or number in the field {column:?}"
                        ))
                    })?;
                    take(format_args!("record {number}"), &name, &mut |schemas| {
                        let shorter = schemas.and_then(|it| it.without_key(record.get(), column));
                        Ok(shorter.unwrap_or_else(|| record.get().to_owned()))
                    })
                })
            }
            _ => read_rows(text, quotes, |place, header, row| {
                let name = key_of(header, row, column)?;
                take(format_args!("{place}"), name, &mut |schemas| {
                    Ok(value_of(header, row, column, &mut self.types, schemas))
                })
            }),
        }
    }
}

/// Returns the text of a file in UTF-8, without a byte-order mark.
fn decoded<'a>(file: &'a mut File, name: &str) -> Result<Box<dyn Read + 'a>, Failure> {
    let mut head = Vec::new();
    file.rewind()?;
    file.take(3).read_to_end(&mut head)?;
    if head == "\u{feff}".as_bytes() {
        return Ok(Box::new(file));
    }
    file.rewind()?;
    Ok(match head.as_slice() {
        [0 | 0xfe | 0xff, ..] | [_, 0, ..] => {
            Box::new(Cursor::new(input::text(input::read_all(file, name)?)?))
        }
        _ => Box::new(file),
    })
}

/// Returns the key in a row of CSV.
fn key_of<'a>(
    header: &CsvHeader,
    row: &'a csv::StringRecord,
    column: Option<&str>,
) -> Result<&'a str, Failure> {
    let wanted = column.unwrap_or("key");
    let cell = header.position(wanted).and_then(|at| row.get(at));
    cell.map(unguarded).ok_or_else(|| {
        let names: Vec<&str> = header.names.iter().take(50).collect();
        refused(format_args!("the first row has no column {wanted:?}, only {names:?}"))
            .hint("name the namespace and the column with the key: `meshwork put notes/ --from FILE --key id`")
    })
}

/// Returns the value in a row of CSV.
fn value_of(
    header: &CsvHeader,
    row: &csv::StringRecord,
    column: Option<&str>,
    types: &mut Vec<CsvColumn>,
    schemas: Option<&RecordSchemas<'_>>,
) -> String {
    let value = header.position("value").and_then(|at| row.get(at));
    if let (None, 2, Some(value)) = (column, header.names.len(), value) {
        return unguarded(value).to_owned();
    }

    types.resize(header.names.len(), CsvColumn::default());
    let key_at = header.position(column.unwrap_or("key"));
    let cells = header.names.iter().zip(row).zip(types).enumerate();
    let fields = cells.filter_map(|(at, ((name, cell), column))| {
        // R and pandas write the numbers of the rows in a column without a name.
        let name = match (name, cell) {
            ("", "") => return None,
            ("", _) => format!("column {}", at + 1),
            _ => {
                let field = schemas.and_then(|it| it.field_of(header, at));
                field.unwrap_or(unguarded(name)).to_owned()
            }
        };

        // As numbers, the keys `1.1` and `1.10` would be equal.
        let is_key = Some(at) == key_at;
        if is_key && unguarded(cell).parse::<i64>().is_err() {
            column.keep_text();
        }

        let json = match schemas {
            Some(schemas) => schemas.cell((&name, cell), column, header)?,
            None => column.json(&name, cell, header),
        };
        if is_key && schemas.is_some_and(|it| it.excludes_key(&name, &json)) {
            return None;
        }
        Some(format!("{}:{json}", Json::from(name)))
    });
    format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
}

fn key_in(record: &RawValue, field: &str) -> Option<String> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(record.get()).ok()?;
    let is_key = |first: char| first.is_ascii_digit() || "\"-".contains(first);
    plain(
        fields
            .get(field)
            .filter(|it| it.get().starts_with(is_key))?,
    )
    .ok()
}

/// Returns a string as its text, and any other value as its JSON, with all digits of its numbers.
fn plain(json: &RawValue) -> Result<String, Failure> {
    match json.get().starts_with('"') {
        true => serde_json::from_str(json.get()).map_err(refused),
        false => Ok(json.get().to_owned()),
    }
}

/// Reads an array of records, or records with any white space between them.
fn read_json<T: DeserializeOwned>(
    mut text: impl BufRead,
    mut take: impl FnMut(u64, T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // A line can also be a pair: `["notes/a", 1]`.
    let elements = text.fill_buf()?.trim_ascii_start().strip_prefix(b"[");
    let is_array = elements.is_some_and(|it| !it.trim_ascii_start().starts_with(b"\""));
    let (mut number, mut taken) = (0, Ok(()));
    let mut each = |record| {
        number += 1;
        taken = take(number, record);
        taken
            .is_ok()
            .then_some(())
            .ok_or_else(|| serde_json::Error::custom("refused"))
    };
    let mut json = serde_json::Deserializer::from_reader(text);
    let parsed = match is_array {
        true => json
            .deserialize_seq(EachElement(each, PhantomData))
            .and_then(|()| json.end()),
        false => json.into_iter().try_for_each(|record| each(record?)),
    };
    taken?;
    parsed.map_err(
        |error| match error.to_string().contains("invalid unicode") {
            true => refused(error).hint("save the file as UTF-8"),
            false => refused(error).hint(FORMAT),
        },
    )
}

impl<'de, T: Deserialize<'de>, F: FnMut(T) -> serde_json::Result<()>> Visitor<'de>
    for EachElement<T, F>
{
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of records")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element()? {
            self.0(element).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

fn refused(reason: impl fmt::Display) -> Failure {
    Failure::new(Exit::Refused, reason.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY_ID: KeySource<'_> = KeySource {
        prefix: "n/",
        column: Some("id"),
        quotes: Quotes::EncloseCells,
    };
    const LINES: &str = "{\"key\": \"n/a\", \"value\": \"süß\"}\n\n{\"value\": [99999999999999999999], \"key\": \"n/b\"}";

    fn read(bytes: &[u8], keys: KeySource<'_>) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let (mut file, mut found) = (KeyFile::open(file.path(), keys).unwrap(), Vec::new());
        file.check()
            .map_err(|it| format!("{} {}", it.message, it.hint.unwrap_or_default()))?;
        let read = file.read(|key, value| {
            found.push(format!("{key} {value}"));
            Ok(())
        });
        read.unwrap();
        Ok(found)
    }

    #[test]
    fn a_file_is_read_as_it_was_saved() {
        let pairs = ["n/a süß", "n/b [99999999999999999999]"];
        let records = [
            r#"{"id":1,"zip":"10115","n":2.50,"ok":true,"t":"süß"}"#,
            r#"{"id":2,"zip":"01067","n":null,"ok":false,"t":"a \"b\""}"#,
        ];
        let rows = [format!("n/1 {}", records[0]), format!("n/2 {}", records[1])];
        let rows = [&*rows[0], &*rows[1]];
        let csv = "id,zip,n,ok,t,\n1,10115,2.50,TRUE,süß,\n,,,,,\n2,01067,,FALSE,\"a \"\"b\"\"\",";
        for (text, keys, expected) in [
            (LINES.to_owned(), KeySource::default(), pairs),
            (
                format!("[\n{}]", LINES.replace("\n\n", ",")),
                KeySource::default(),
                pairs,
            ),
            (
                format!("key,value\n{}", pairs.join("\n").replace(' ', ",")),
                KeySource::default(),
                pairs,
            ),
            (records.join("\n"), BY_ID, rows),
            (format!("[{}]", records.join(",\n")), BY_ID, rows),
            (csv.to_owned(), BY_ID, rows),
            (csv.replace(',', ";").replace('.', ","), BY_ID, rows),
            (csv.replace(',', "\t"), BY_ID, rows),
            (format!("sep=|\n{}", csv.replace(',', "|")), BY_ID, rows),
        ] {
            let marked = format!("\u{feff}{text}\n").replace('\n', "\r\n");
            for form in [
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                marked.into_bytes(),
                text.replace('\n', "\r").into_bytes(),
                text.into_bytes(),
            ] {
                assert_eq!(read(&form, keys).unwrap(), expected);
            }
        }
        assert_eq!(
            read(b";ID;a, b, c, d\n0;x;y", BY_ID).unwrap(),
            [r#"n/x {"column 1":0,"ID":"x","a, b, c, d":"y"}"#]
        );
        assert_eq!(
            read(b"id\n1.10", BY_ID).unwrap(),
            [r#"n/1.10 {"id":"1.10"}"#]
        );
        assert_eq!(read(b"", BY_ID), Ok(Vec::new()));
    }

    #[test]
    fn a_cell_with_two_meanings_stays_text() {
        for (file, fields) in [
            ("id\ta\tb\n1\t1.500\t2,50", r#""a":"1.500","b":2.50"#),
            ("id\ta\tb\n1\t1,500\t0.125", r#""a":"1,500","b":0.125"#),
            (
                "id\ta\tb\n1\t1.500\t1.500\n2\t2.5\t7",
                r#""a":1.500,"b":"1.500""#,
            ),
            ("id,a,b\n1,1.500,\"2,50\"", r#""a":"1.500","b":"2,50""#),
            (
                "id, a, \"b\"\n1, 1.500, \" x, y\" ",
                r#""a":1.500,"b":" x, y""#,
            ),
        ] {
            let found = read(file.as_bytes(), BY_ID).unwrap();
            assert_eq!(found[0], format!(r#"n/1 {{"id":1,{fields}}}"#));
        }
    }

    #[test]
    fn a_file_without_quoting_keeps_its_quotes_and_rows() {
        let file = b"id\ta\n1\t\"Open\n2\t12\"\n3\t\"Heroes\"";
        assert!(read(file, BY_ID).unwrap_err().contains("--no-quotes"));
        let quotes = Quotes::AreText;
        assert_eq!(
            read(file, KeySource { quotes, ..BY_ID }).unwrap(),
            [
                r#"n/1 {"id":1,"a":"\"Open"}"#,
                r#"n/2 {"id":2,"a":"12\""}"#,
                r#"n/3 {"id":3,"a":"\"Heroes\""}"#
            ]
        );
    }

    #[test]
    fn a_mistake_is_named_with_its_place() {
        for (wrong, why) in [
            (&b"{\"key\": \"a\", \"value\": 1}"[..], "no namespace"),
            (b"{\"key\": \"n/a\"}", "missing field `value`"),
            (b"{\"key\": \"n/a\", \"value\": \"caf\xe9\"}", "as UTF-8"),
            (b"key,value", "each record"),
            (b"{\"key\": \"n/a\", \"value\": [1", "EOF"),
        ] {
            let file = [LINES.as_bytes(), b"\n", wrong].concat();
            let said = read(&file, KeySource::default()).unwrap_err();
            assert!(
                said.contains(why) && (said.contains("line 4") || said.contains("record 3")),
                "{said}"
            );
        }
        for (wrong, why) in [
            (&b"id,a\n1,\"x\n2,y\n"[..], "row 2 has a quote"),
            (b"id,a\n1,x\n1,y", "1 key more than once: n/1"),
            (b"id\ta\n1\t\"Open\n2\t12\" single", "row 2 has text after"),
            (b"id\ta\n1\t\"Open\n2\t12\"", "encloses further rows"),
            (b"id,a\n1,\"Heroes\" live", "closing quote in column 2"),
            (b"\r\nid,a\r\n\r\n1,x\n\r,y", "row 6 has no key"),
            (b"id,a\n1,\"x\r\ny\"\n2", "row 3 (line 4) has only"),
            (b"id,a,a\n1,x,y", "\"a\" twice"),
            (b"id,a\n1,x,y", "column 3"),
            (b"id,a\n1", "1 of 2 columns"),
            (b"id,a\n,x", "row 2 has no key"),
            (b"id,a\n1,caf\xe9", "as UTF-8"),
            (b"nr,a\n1,x", "no column \"id\""),
            (b"[{\"id\":1},{\"id\":null}]", "record 2"),
        ] {
            let said = read(wrong, BY_ID).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
    }

    #[test]
    fn exported_text_is_no_formula_or_number_and_returns_unchanged() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            ("007", "'007"),
            ("'@a", "''@a"),
            ("a;=b\nü", "a;=b\nü"),
            ("'tis", "'tis"),
        ] {
            let (columns, json) = (
                ["id".to_owned(), "t".to_owned()],
                Json::from(text).to_string(),
            );
            let file = crate::cli::spreadsheet::written(&columns, [vec!["-1", &json]].into_iter())
                .unwrap();
            assert!(
                file.ends_with(format!("\n-1,\"{cell}\"\r\n").as_bytes()),
                "{text}"
            );
            assert_eq!(
                read(&file, BY_ID).unwrap(),
                [format!(r#"n/-1 {{"id":-1,"t":{json}}}"#)]
            );
        }
    }
}
