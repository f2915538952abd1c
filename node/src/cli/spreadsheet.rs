//! CSV as spreadsheets save and open it.

use std::collections::BTreeSet;
use std::io::BufRead;

use csv::{QuoteStyle, ReaderBuilder, StringRecord, Terminator, WriterBuilder};
use serde_json::Value as Json;

use super::exit::{Exit, Failure};

/// The type that all filled cells of a column have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ColumnType {
    #[default]
    Empty,
    Number,
    Boolean,
    Text,
}

/// The knowledge about a column after some of its cells.
#[derive(Clone, Debug, Default)]
pub(super) struct CsvColumn {
    kind: ColumnType,
    /// Whether a cell looks like an amount, such as `12` or `$1,200`.
    has_amounts: bool,
    /// The name of the column, and the first cell that made it a text.
    text_since: Option<(String, String)>,
}

/// The first row of a file.
pub(super) struct CsvHeader {
    pub(super) names: StringRecord,
    delimiter: u8,
    /// Whether a space follows each separator.
    is_spaced: bool,
}

/// A line that follows the file. The parser ends an open quote at the end of its input without an
/// error, and then this line is no row of its own.
const END: &str = "\n\0\n";
/// Spreadsheets and JavaScript round longer numbers, which are usually identifiers.
const DIGITS_MAX: usize = 15;

impl CsvColumn {
    /// Returns a cell in JSON, with the type that fits this cell and all earlier ones.
    pub(super) fn json(&mut self, name: &str, cell: &str, header: &CsvHeader) -> String {
        let (kind, json) = match header.number(cell.trim()) {
            Some(number) => (ColumnType::Number, number),
            None if cell.is_empty() => (self.kind, "null".into()),
            None if is_boolean(cell) => (ColumnType::Boolean, cell.to_ascii_lowercase()),
            None => (ColumnType::Text, String::new()),
        };
        let is_of_amount =
            |it: char| it.is_numeric() || it.is_whitespace() || ".,$€£%".contains(it);
        self.has_amounts |= kind == ColumnType::Number && !cell.is_empty()
            || cell.contains(char::is_numeric) && cell.chars().all(is_of_amount);
        self.kind = if [ColumnType::Empty, kind].contains(&self.kind) {
            kind
        } else {
            ColumnType::Text
        };
        if self.kind == ColumnType::Text {
            self.text_since
                .get_or_insert_with(|| (name.to_owned(), cell.chars().take(40).collect()));
        }
        match self.kind {
            ColumnType::Number | ColumnType::Boolean => json,
            ColumnType::Empty | ColumnType::Text => Json::from(unguarded(cell)).to_string(),
        }
    }

    /// Makes the column a text, whatever its cells are.
    pub(super) const fn keep_text(&mut self) {
        self.kind = ColumnType::Text;
    }

    /// Returns a note for the user if the column stays text although it has amounts.
    pub(super) fn note(&self) -> Option<String> {
        let (name, cell) = self.text_since.as_ref().filter(|_| self.has_amounts)?;
        Some(format!(
            "# the column {name:?} is written as text, because it has {cell:?}"
        ))
    }
}

impl CsvHeader {
    /// Returns the place of a column. Case matters only if several names differ in nothing else.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let exact = self.names.iter().position(|it| it == name);
        exact.or_else(|| {
            self.names
                .iter()
                .position(|it| it.eq_ignore_ascii_case(name))
        })
    }

    /// Returns the number in a cell as JSON. Spreadsheets separate by semicolons in countries with
    /// a decimal comma, where `1.234` may be more than a thousand.
    fn number(&self, cell: &str) -> Option<String> {
        let is_grouped = cell.split_once('.').is_some_and(|(_, end)| end.len() == 3);
        let number = match self.delimiter {
            b';' if is_grouped => return None,
            b';' => cell.replace(',', "."),
            _ => cell.to_owned(),
        };
        // A code such as `12E5` has no sign in its exponent.
        let is_code = number
            .split_once(['e', 'E'])
            .is_some_and(|(_, end)| !end.starts_with(['+', '-']));
        let is_short = number.contains('.') || number.len() <= DIGITS_MAX;
        (!is_code && is_short && serde_json::from_str::<f64>(&number).is_ok()).then_some(number)
    }
}

fn is_boolean(cell: &str) -> bool {
    cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false")
}

/// Passes each row to `take`, with its number and the names of the columns.
pub(super) fn read_rows(
    mut text: impl BufRead,
    mut take: impl FnMut(u64, &CsvHeader, &StringRecord) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let delimiter = delimiter(&mut text)?;
    let mut reader = ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.chain(END.as_bytes()));
    let (mut header, mut rows) = (None, (1..).zip(reader.byte_records()).peekable());
    while let Some((number, row)) = rows.next() {
        let wrong = |why: &str| Failure::new(Exit::Refused, format!("row {number} {why}"));
        let mut row = StringRecord::from_byte_record(row?).map_err(|_other| {
            wrong("is not valid UTF-8").hint("save the file as UTF-8; in Excel, choose `CSV UTF-8`")
        })?;
        if rows.peek().is_none() {
            let is_end = row.as_slice() == END.trim();
            return is_end
                .then_some(())
                .ok_or_else(|| wrong("has a quote that is never closed"));
        }
        if row.as_slice().trim().is_empty() {
            continue;
        }
        let Some(first @ CsvHeader { names: header, .. }) = &header else {
            let is_spaced = row.len() > 1 && row.iter().skip(1).all(|name| name.starts_with(' '));
            row.trim();
            let mut names = BTreeSet::new();
            if let Some(name) = row
                .iter()
                .find(|name| !name.is_empty() && !names.insert(*name))
            {
                return Err(wrong(&format!("has the column {name:?} twice")));
            }
            header = Some(CsvHeader {
                names: row,
                delimiter,
                is_spaced,
            });
            continue;
        };
        let is_filled = |row: &StringRecord, at| row.get(at).is_some_and(|it| !it.is_empty());
        if let Some(at) = (header.len()..row.len()).find(|at| is_filled(&row, *at)) {
            let hint = "remove the rows above the names of the columns, and put cells with separators in quotes";
            return Err(wrong(&format!(
                "has a value in column {}, which the first row lacks",
                at + 1
            ))
            .hint(hint));
        }
        if (row.len()..header.len()).any(|at| is_filled(header, at)) {
            return Err(wrong(&format!(
                "has only {} of {} columns",
                row.len(),
                header.len()
            )));
        }
        if first.is_spaced {
            row.trim();
        }
        take(number, first, &row)?;
    }
    Ok(())
}

/// Returns the separator that Excel's line `sep=;` names, or else one that gives the first rows
/// equally many cells.
fn delimiter(text: &mut impl BufRead) -> Result<u8, Failure> {
    let head = text.fill_buf()?;
    if let [b's', b'e', b'p', b'=', named, b'\r' | b'\n', ..] = *head {
        text.consume("sep=;".len());
        return Ok(named);
    }
    let fit = |sign: &u8| {
        let mut reader = ReaderBuilder::new().delimiter(*sign).from_reader(head);
        let columns = reader.byte_headers().map_or(0, |names| names.len());
        let equal_rows = reader.byte_records().take(5).filter(Result::is_ok).count();
        (columns > 1).then_some((equal_rows, columns))
    };
    let found = b",;\t"
        .iter()
        .copied()
        .filter(|it| fit(it).is_some())
        .max_by_key(fit);
    Ok(found.unwrap_or(b','))
}

/// Returns a file with these rows of values in JSON.
pub(super) fn written<'a>(
    columns: &[String],
    rows: impl Iterator<Item = Vec<&'a str>>,
) -> Result<Vec<u8>, Failure> {
    let mut file = Vec::new();
    // In some countries, a semicolon outside of quotes would begin a cell.
    let mut writer = WriterBuilder::new()
        .quote_style(QuoteStyle::NonNumeric)
        .terminator(Terminator::CRLF)
        .from_writer(&mut file);
    writer.write_record(columns.iter().cloned().map(guarded))?;
    for row in rows {
        writer.write_record(row.into_iter().map(|json| {
            match serde_json::from_str::<Option<String>>(json) {
                Ok(text) => guarded(text.unwrap_or_default()),
                Err(_) => json.to_owned(),
            }
        }))?;
    }
    writer.flush()?;
    drop(writer);
    // Excel recognizes UTF-8 only by the byte-order mark.
    let mark = if file.is_ascii() { "" } else { "\u{feff}" };
    Ok([mark.as_bytes(), &file].concat())
}

/// Whether a spreadsheet would take a text for a formula, a number or a boolean. Leading apostrophes
/// do not count, so that [`unguarded`] restores every text.
fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches('\'');
    text.starts_with(['\t', '\r'])
        || text.trim_start().starts_with(['=', '+', '-', '@'])
        || text.trim().parse().is_ok_and(f64::is_finite)
        || is_boolean(text)
}

fn guarded(text: String) -> String {
    if needs_guard(&text) {
        format!("'{text}")
    } else {
        text
    }
}

/// Returns a cell without the apostrophe that marks it as a text.
pub(super) fn unguarded(cell: &str) -> &str {
    cell.strip_prefix('\'')
        .filter(|text| needs_guard(text))
        .unwrap_or(cell)
}
