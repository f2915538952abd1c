//! CSV as spreadsheets save and open it.

use std::collections::BTreeSet;
use std::io::BufRead;

use csv::{QuoteStyle, ReaderBuilder, StringRecord, Terminator, WriterBuilder};
use serde_json::Value as Json;

use super::csv_rows::{CsvRows, Quotes, Quoting, RowPlace};
use super::exit::Failure;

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
    /// The name of the column, and its first number like `1.500`, which has two meanings.
    ambiguous: Option<(String, String)>,
    /// Whether a cell like `2.5` shows that the point is the decimal mark.
    has_point: bool,
    /// Whether the column has a cell like `2,5`.
    has_comma: bool,
    /// Whether the separator is also usual in countries with a decimal comma.
    is_international: bool,
    /// Whether the whole file shows that `1.500` is one and a half.
    is_point_clear: bool,
    /// Whether a schema gives the type.
    is_typed: bool,
}

/// The first row of a file.
pub(super) struct CsvHeader {
    pub(super) names: StringRecord,
    delimiter: u8,
    /// Whether a space follows each separator.
    is_spaced: bool,
}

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
        let amount = cell.trim();
        if is_grouped(amount, '.') {
            self.ambiguous
                .get_or_insert_with(|| (name.to_owned(), amount.to_owned()));
        }
        self.has_point |= has_decimals(amount, '.');
        self.has_comma |= has_decimals(amount, ',');
        self.is_international = header.delimiter != b',';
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

    /// Keeps columns with `1.500` as text, unless the whole file shows that this is one and a half.
    pub(super) fn resolve_ambiguous(columns: &mut [Self]) {
        let has_commas = columns.iter().any(|it| it.has_comma);
        for column in columns {
            let is_clear =
                column.has_point && !column.has_comma || !column.is_international && !has_commas;
            column.is_point_clear = is_clear;
            if column.kind == ColumnType::Number && column.ambiguous.is_some() && !is_clear {
                (column.kind, column.text_since) = (ColumnType::Text, column.ambiguous.take());
            }
        }
    }

    /// Makes the column a text, whatever its cells are.
    pub(super) const fn keep_text(&mut self) {
        self.kind = ColumnType::Text;
    }

    /// Returns a cell as the number that a schema demands, unless it has two meanings or none.
    ///
    /// The cell is known to be no code, so `007` and `12E5` are numbers, too.
    pub(super) fn number(&self, cell: &str, header: &CsvHeader) -> Option<String> {
        let cell = unguarded(cell).trim();
        let (sign, digits) = match cell.strip_prefix('-') {
            Some(digits) => ("-", digits),
            None => ("", cell.strip_prefix('+').unwrap_or(cell)),
        };

        let is_comma_clear = (self.has_comma || header.delimiter == b';') && !self.has_point;
        if is_grouped(digits, '.') && !self.is_point_clear
            || is_grouped(digits, ',') && !is_comma_clear
        {
            return None;
        }

        let digits = digits.replace(',', ".");
        if !digits.starts_with(|it: char| it.is_ascii_digit() || it == '.') {
            return None;
        }

        // JSON needs a digit before the point, and allows no further zeros there.
        let digits = digits.trim_start_matches('0');
        let zero = match digits.starts_with(|it: char| it.is_ascii_digit()) {
            true => "",
            false => "0",
        };
        let number = format!("{sign}{zero}{digits}");
        serde_json::from_str::<f64>(&number).ok().map(|_| number)
    }

    /// Drops the note of a column that takes its type from a schema.
    pub(super) fn drop_note(&mut self) {
        self.is_typed = true;
    }

    /// Returns a note for the user if the column stays text although it has amounts.
    pub(super) fn note(&self) -> Option<String> {
        let (name, cell) = self
            .text_since
            .as_ref()
            .filter(|_| self.has_amounts && !self.is_typed)?;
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
            b'\t' if has_decimals(cell, ',') => cell.replace(',', "."),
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

/// Whether `mark` may separate the thousands of a number.
fn is_grouped(cell: &str, mark: char) -> bool {
    let parts = cell.trim_start_matches('-').split_once(mark);
    parts.is_some_and(|(start, end)| {
        matches!(start.parse(), Ok(1..=999_u16)) && end.len() == 3 && end.parse::<u16>().is_ok()
    })
}

/// Whether a cell is a number in which `mark` can only be the decimal mark.
fn has_decimals(cell: &str, mark: char) -> bool {
    cell.contains(mark) && !is_grouped(cell, mark) && cell.replace(mark, ".").parse::<f64>().is_ok()
}

fn is_boolean(cell: &str) -> bool {
    cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false")
}

/// Passes each row to `take`, with its number and the names of the columns.
pub(super) fn read_rows(
    mut text: impl BufRead,
    quotes: Quotes,
    mut take: impl FnMut(RowPlace, &CsvHeader, &StringRecord) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let delimiter = delimiter(&mut text, quotes)?;
    let (mut header, mut rows) = (None::<CsvHeader>, CsvRows::new(text, delimiter, quotes));
    while let Some((place, cells)) = rows.read()? {
        let wrong = |why: &str| place.wrong(why);
        let mut row = StringRecord::new();
        for cell in &cells {
            let text = str::from_utf8(&cell.bytes).map_err(|_other| {
                wrong("is not valid UTF-8")
                    .hint("save the file as UTF-8; in Excel, choose `CSV UTF-8`")
            })?;
            let is_padded =
                cell.quoting != Quoting::Closed && header.as_ref().is_some_and(|it| it.is_spaced);
            row.push_field(if is_padded { text.trim() } else { text });
        }
        if row.as_slice().trim().is_empty() {
            continue;
        }
        let Some(first @ CsvHeader { names: header, .. }) = &header else {
            let is_spaced = row.len() > 1 && cells.iter().skip(1).all(|name| name.is_spaced);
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
        take(place, first, &row)?;
    }
    Ok(())
}

/// Returns the separator that Excel's line `sep=;` names, or else one that gives the first rows
/// equally many cells.
fn delimiter(text: &mut impl BufRead, quotes: Quotes) -> Result<u8, Failure> {
    let head = text.fill_buf()?;
    if let [b's', b'e', b'p', b'=', named, b'\r' | b'\n', ..] = *head {
        text.consume("sep=;".len());
        return Ok(named);
    }
    let fit = |sign: &u8| {
        let mut reader = ReaderBuilder::new()
            .delimiter(*sign)
            .quoting(quotes == Quotes::EncloseCells)
            .from_reader(head);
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
