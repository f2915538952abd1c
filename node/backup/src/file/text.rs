//! The text of a backup file: its encodings, and a check of its shape in constant memory.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::MultiGzDecoder;
use meshwork_node::decode_text;

/// More than the line of the largest value that a node stores.
pub(super) const LINE_BYTES_MAX: usize = 512 << 20;
/// More than the JSON of a value with a million elements has. A parsed line takes memory for each
/// of them, however short its text is.
const LINE_VALUES_MAX: usize = 12 << 20;
const LINE_CONTAINERS_MAX: usize = 3 << 20;
const HEAD_BYTES_MAX: u64 = 64 << 10;

/// Converts UTF-16 or UTF-32 to UTF-8, piece by piece.
struct WideText {
    from: Box<dyn BufRead>,
    mark: &'static [u8],
    decoded: Cursor<String>,
}

/// Returns the text as UTF-8, even if another tool has compressed the file or changed its encoding.
pub(super) fn text_of(file: Box<dyn Read>) -> io::Result<Box<dyn BufRead>> {
    let mut file = BufReader::new(file);
    let mut from: Box<dyn BufRead> = match file.fill_buf()?.starts_with(&[0x1f, 0x8b]) {
        true => Box::new(BufReader::new(MultiGzDecoder::new(file))),
        false => Box::new(file),
    };
    let marks: [&[u8]; 5] = [
        b"\xef\xbb\xbf",
        b"\xff\xfe\0\0",
        b"\0\0\xfe\xff",
        b"\xff\xfe",
        b"\xfe\xff",
    ];
    let start = from.fill_buf()?;
    let mark = marks
        .into_iter()
        .find(|it| start.starts_with(it))
        .unwrap_or_default();
    from.consume(mark.len());
    Ok(match mark.len() {
        2 | 4 => Box::new(BufReader::new(WideText {
            from,
            mark,
            decoded: Cursor::default(),
        })),
        _ => from,
    })
}

impl Read for WideText {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.decoded.fill_buf()?.is_empty() {
            let mut piece = self.mark.to_vec();
            self.from.by_ref().take(64 << 10).read_to_end(&mut piece)?;
            // A surrogate pair stays in one piece.
            if let ([0xff, 0xfe], [.., 0xd8..=0xdb]) | ([0xfe, 0xff], [.., 0xd8..=0xdb, _]) =
                (self.mark, &*piece)
            {
                self.from.by_ref().take(2).read_to_end(&mut piece)?;
            }
            self.decoded = Cursor::new(decode_text(piece).map_err(io::Error::other)?);
        }
        self.decoded.read(into)
    }
}

/// Parses the first line, which is short in a backup.
pub(super) fn first_line(text: &mut dyn BufRead) -> Option<serde_json::Value> {
    serde_json::Deserializer::from_reader(text.take(HEAD_BYTES_MAX))
        .into_iter()
        .next()?
        .ok()
}

/// Whether the text has a line that is too long for a backup, which the parser would hold in memory.
/// It is read up to its end, or up to damage that the parser will report.
pub(super) fn has_endless_line(text: &mut dyn BufRead) -> bool {
    let (mut bytes, mut depth, mut is_quoted, mut is_escaped) = (0, 0_u8, false, false);
    let mut values = 0;
    let mut containers = 0;
    while let Ok(piece @ [_, ..]) = text.fill_buf() {
        let (length, mut rest) = (piece.len(), piece);
        bytes += length;
        while let [byte, later @ ..] = rest {
            rest = later;
            match (is_quoted, byte) {
                _ if is_escaped => is_escaped = false,
                _ if depth == 0 && *byte != b'{' && !byte.is_ascii_whitespace() => return false,
                (_, b'"') => is_quoted = !is_quoted,
                (true, b'\\') => is_escaped = true,
                (true, _) => {
                    rest = rest
                        .split_at(memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len()))
                        .1
                }
                (false, b'{' | b'[') if depth < u8::MAX => {
                    depth += 1;
                    containers += 1;
                }
                (false, b',') => values += 1,
                (false, b'}') if depth == 1 => (depth, bytes, values, containers) = (0, 0, 0, 0),
                (false, b'}' | b']') if depth > 0 => depth -= 1,
                (false, b'{' | b'[' | b'}' | b']' | 0) => return false,
                (false, _) => {}
            }
        }
        if bytes > LINE_BYTES_MAX || values > LINE_VALUES_MAX || containers > LINE_CONTAINERS_MAX {
            return true;
        }
        text.consume(length);
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_line_with_too_many_elements_counts_as_endless() {
        let is_endless = |element: &str, count| {
            let line = format!("{{\"values\":[{}0]}}\n", element.repeat(count));
            has_endless_line(&mut BufReader::new(line.as_bytes()))
        };
        assert!(!is_endless("{\"a\":\",\"},", 1_000_000));
        assert!(is_endless("0,", 13 << 20));
        assert!(is_endless("[],", 4 << 20));
    }
}
