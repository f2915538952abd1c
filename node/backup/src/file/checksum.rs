//! The checksum of a backup file. It covers the parsed lines, so it stays valid if an editor changes
//! the encoding, the spaces or the order of fields.

use serde_json::Value as Json;

/// A BLAKE3 hash of JSON values.
#[derive(Default)]
pub(super) struct LineChecksum(blake3::Hasher);

/// The greatest integer that all JSON tools keep exactly.
const EXACT_MAX: u64 = 1 << 53;

impl LineChecksum {
    pub(super) fn add(&mut self, json: &Json) {
        match json {
            Json::Null => self.tag(b'n', 0),
            Json::Bool(on) => self.tag(b'b', u64::from(*on)),
            // Tools and parsers round other numbers. The state in the same line has their values.
            Json::Number(number) => {
                let exact = number.as_i64().filter(|it| it.unsigned_abs() <= EXACT_MAX);
                self.tag(b'i', exact.unwrap_or(i64::MAX).cast_unsigned());
            }
            Json::String(text) => self.add_text(text),
            Json::Array(elements) => {
                self.tag(b'a', elements.len() as u64);
                elements.iter().for_each(|element| self.add(element));
            }
            Json::Object(fields) => {
                self.tag(b'o', fields.len() as u64);
                for (name, value) in by_name(fields) {
                    self.add_text(name);
                    self.add(value);
                }
            }
        }
    }

    pub(super) fn text(&self) -> String {
        self.0.finalize().to_string()
    }

    fn add_text(&mut self, text: &str) {
        self.tag(b's', text.len() as u64);
        self.0.update(text.as_bytes());
    }

    fn tag(&mut self, kind: u8, number: u64) {
        self.0.update(&[kind]).update(&number.to_be_bytes());
    }
}

/// Sorts fields, because an application may build `serde_json` with the feature `preserve_order`.
pub(super) fn by_name(fields: &serde_json::Map<String, Json>) -> Vec<(&str, &Json)> {
    let mut sorted = Vec::from_iter(fields.iter().map(|(name, value)| (name.as_str(), value)));
    sorted.sort_unstable_by_key(|it| it.0);
    sorted
}
