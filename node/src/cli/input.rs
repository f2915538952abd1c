//! User input from files and standard input.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::Path;

use meshwork::decode_text;
use meshwork::internals::store::explained;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::exit::{Exit, Failure};

/// Reads all of standard input.
pub(crate) fn read_stdin() -> Result<Vec<u8>, Failure> {
    read_all(io::stdin().lock(), "standard input")
}

/// Reads a file; `-` is standard input.
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    read_all(open(path)?, &name(path))
}

/// Opens a file, a pipe or a device; `-` is standard input.
pub(crate) fn open(path: &Path) -> Result<Box<dyn Read>, Failure> {
    if is_stdin(path) {
        return Ok(Box::new(io::stdin().lock()));
    }
    let file = File::open(path);
    let file = file.map_err(|error| unreadable(&name(path))(explained(path, error)))?;
    Ok(Box::new(file))
}

/// Opens a file that is read more than once. A pipe or other stream is copied to a temporary file
/// first.
pub(crate) fn open_seekable(path: &Path) -> Result<File, Failure> {
    let is_regular = fs::metadata(path).is_ok_and(|found| found.is_file());
    if is_regular && !is_stdin(path) {
        let file = File::open(path);
        return file.map_err(|error| unreadable(&name(path))(explained(path, error)));
    }
    let mut from = open(path)?;
    let mut copy = || {
        let mut copy = tempfile::tempfile()?;
        io::copy(&mut from, &mut copy)?;
        copy.rewind()?;
        Ok(copy)
    };
    copy().map_err(unreadable(&name(path)))
}

/// The name of an input file in messages.
pub(crate) fn name(path: &Path) -> String {
    match is_stdin(path) {
        true => "standard input".to_owned(),
        false => path.display().to_string(),
    }
}

/// Returns the content of a file if there is one, or else an argument; `-` reads standard input.
pub(crate) fn argument_or_file(
    argument: Option<&str>,
    file: Option<&Path>,
) -> Result<Vec<u8>, Failure> {
    match (file, argument) {
        (Some(path), _) => read_file(path),
        (None, Some("-")) => read_stdin(),
        (None, value) => Ok(value.unwrap_or_default().into()),
    }
}

pub(super) fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

pub(super) fn read_all(from: impl Read, name: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = from.take(BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(unreadable(name))?;
    if bytes.len() as u64 > BYTES_MAX {
        let message = format!("{name} is larger than {} MiB", BYTES_MAX >> 20);
        return Err(Failure::new(Exit::Refused, message)
            .hint("files of any size: `meshwork files put photos/ FILE`"));
    }
    Ok(bytes)
}

pub(crate) fn unreadable(name: &str) -> impl Fn(io::Error) -> Failure {
    move |error| Failure::new(Exit::Failed, format!("{name} cannot be read: {error}"))
}

/// Adds the name of an input file to an error about its contents.
pub(crate) fn in_file<E: std::error::Error + 'static>(path: &Path) -> impl FnOnce(E) -> Failure {
    move |error| {
        let message = format!("{}: {}", name(path), Failure::from(error).message);
        Failure::new(Exit::Failed, message)
    }
}

/// Decodes text that is UTF-8, or has the byte-order mark of another encoding.
pub(crate) fn text(bytes: Vec<u8>) -> Result<String, Failure> {
    decode_text(bytes).map_err(|error| Failure::from_error(Exit::Refused, &error))
}

/// Checks JSON, and returns it as it was written. The node parses it again, and parsed numbers
/// could have lost digits.
///
/// Duplicate fields are refused, because only one of them could take effect.
pub(crate) fn json(bytes: Vec<u8>, what: &str) -> Result<String, Failure> {
    let text = text(bytes)?;
    let checked = serde_json::from_str::<Unambiguous>(&text);
    let wrong = |error| Failure::new(Exit::Usage, format!("{what} is not valid: {error}"));
    checked.map(|Unambiguous| ()).map_err(wrong)?;
    Ok(text)
}

/// Any JSON without duplicate fields.
struct Unambiguous;

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for Unambiguous {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self, A::Error> {
        while seq.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some(name) = map.next_key::<String>()? {
            if names.contains(&name) {
                let message = format!("the field {name:?} occurs twice");
                return Err(Error::custom(message));
            }
            names.insert(name);
            map.next_value::<Self>()?;
        }
        Ok(self)
    }
}

/// More than a node accepts. The node reports its own limit; this one only stops endless streams.
const BYTES_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_stands_twice_is_refused_wherever_it_is() {
        let json = |text: &str| json(text.into(), "it").map_err(|failure| failure.message);
        for good in [
            "{}",
            "[{\"a\":1},{\"a\":1}]",
            "\u{feff}{\"a\":{\"a\":null}}\r\n",
        ] {
            let read = json(good).unwrap();
            assert_eq!(read, good.trim_start_matches('\u{feff}'));
        }
        for twice in [
            "{\"a\":1,\"a\":1}",
            "[1,{\"b\":{\"a\":1.5,\n\"\\u0061\":[]}}]",
        ] {
            let said = json(twice).unwrap_err();
            assert!(said.contains("\"a\" occurs twice at line"), "{said}");
        }
        assert!(json("{'a':1}").is_err());
    }
}
