//! The output of the program. All commands print through this module.
//!
//! A closed pipe, as in `meshwork watch notes/ | head -1`, ends the program without a message.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};

use comfy_table::{CellAlignment, Row, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use jiff::Timestamp;
use serde::Serialize;

use super::exit::{Exit, Failure};

/// Prints one line of text. The caller has to escape control characters, see [`plain`].
pub(crate) fn line(text: impl Display) -> Result<(), Failure> {
    write(format!("{text}\n").as_bytes())
}

/// Prints a value as one line of JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    json_text(&serde_json::to_string(value)?)
}

/// Prints valid JSON as one line without control characters.
pub(crate) fn json_text(json: &str) -> Result<(), Failure> {
    let mut shown = String::with_capacity(json.len());
    for char in json.chars() {
        match char {
            // These characters can stand only between two tokens, and the others only in a string.
            '\t' | '\n' | '\r' => shown.push(' '),
            _ if char.is_control() => shown.extend([format!("\\u{:04x}", u32::from(char))]),
            _ => shown.push(char),
        }
    }
    line(shown)
}

/// Prints a value: unchanged to a file or a pipe, and as complete lines of text to a terminal.
///
/// On a terminal, control characters are escaped: a value can come from any member, and must not
/// move the cursor.
pub(crate) fn value(bytes: &[u8]) -> Result<(), Failure> {
    if !io::stdout().is_terminal() {
        return write(bytes);
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => line(text.strip_suffix('\n').map_or_else(|| plain(text), plain)),
        Err(_) => line(format_args!(
            "({} bytes of binary data; to get them, write to a file or a pipe)",
            bytes.len()
        )),
    }
}

/// Prints one of several values, and ends its line.
pub(crate) fn entry(bytes: &[u8]) -> Result<(), Failure> {
    value(bytes)?;
    if io::stdout().is_terminal() || bytes.ends_with(b"\n") {
        return Ok(());
    }
    write(b"\n")
}

/// Prints a message that is not part of the answer, on standard error.
pub(crate) fn note(text: impl Display) {
    // If standard error is closed, only the message is lost.
    drop(writeln!(io::stderr(), "{text}"));
}

/// Prints a message on standard error, but only if standard output is a terminal. Scripts need no
/// advice.
pub(crate) fn person(text: impl Display) {
    if io::stdout().is_terminal() {
        note(text);
    }
}

/// Prints the reason why the command failed.
pub(crate) fn failure(failure: &Failure) {
    if failure.message.is_empty() {
        return;
    }
    let (red, cyan, end) = if io::stderr().is_terminal() && !no_color() {
        ("\x1b[1;31m", "\x1b[1;36m", "\x1b[0m")
    } else {
        ("", "", "")
    };
    note(format_args!("{red}error:{end} {}", plain(&failure.message)));
    if let Some(hint) = &failure.hint {
        note(format_args!("{cyan}hint:{end} {}", plain(hint)));
    }
}

/// Escapes control characters, except line ends and tabs.
pub(crate) fn plain(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for char in text.chars() {
        if char.is_control() && !matches!(char, '\n' | '\t') {
            shown.extend(char.escape_default());
        } else {
            shown.push(char);
        }
    }
    shown
}

/// Escapes control characters, including line ends and tabs, so that the text stays on one line.
pub(crate) fn one_line(text: &str) -> String {
    plain(text).replace('\n', "\\n").replace('\t', "\\t")
}

/// A number with its noun in the singular or plural: `1 key`, `2 keys`.
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// Starts a table without lines between its cells.
pub(crate) fn table(header: impl Into<Row>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    table
}

/// Aligns columns with numbers, which are named by their places.
pub(crate) fn align_right(table: &mut Table, columns: impl IntoIterator<Item = usize>) {
    for place in columns {
        if let Some(column) = table.column_mut(place) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
}

/// Formats a table with two spaces between its columns.
pub(crate) fn spaced(mut table: Table) -> String {
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

/// Formats a time in milliseconds since 1970, such as `2026-12-24T18:00:00Z`. It may be earlier, or
/// beyond the calendar.
pub(crate) fn date(ms: impl TryInto<i64>) -> String {
    let seconds = ms.try_into().ok().map(|ms| ms.div_euclid(1_000));
    match seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()) {
        Some(time) => time.to_string(),
        None => format!("{:<20}", "invalid time"),
    }
}

/// Shows a progress bar on standard error, or a spinner if the total is unknown. Without a
/// terminal, it shows nothing.
pub(crate) fn progress(total: Option<u64>, template: &str) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = total.map_or_else(ProgressBar::new_spinner, ProgressBar::new);
    match ProgressStyle::with_template(template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

fn no_color() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    written.map_err(|error| match error.kind() == io::ErrorKind::BrokenPipe {
        // The reader of the pipe has all that it needs, so the program ends without a message.
        true => Failure::new(Exit::Failed, ""),
        false => error.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_time_has_a_date() {
        assert_eq!(date(1_797_541_445_999_u64), "2026-12-17T21:04:05Z");
        assert_eq!(date(-1), "1969-12-31T23:59:59Z");
        assert_eq!(date(i64::MAX).trim_end(), "invalid time");
        assert_eq!(date(u64::MAX).trim_end(), "invalid time");
    }

    #[test]
    fn control_characters_never_reach_a_terminal() {
        let hostile = "a\u{1b}[2J\u{7}\u{9b}b\tc\nd\re";
        assert_eq!(plain(hostile), "a\\u{1b}[2J\\u{7}\\u{9b}b\tc\nd\\re");
        assert_eq!(one_line("a\nb\tc"), "a\\nb\\tc");
    }
}
