//! Counts the values in a JSON text without building them.
//!
//! A parsed value takes up to a hundred times as much memory as its text, so a limit in bytes does
//! not protect a node.

use meshwork_crdt::{ApplyOp, Bound, Draft, RecordUpdate};

/// The number of values in a JSON text, at all levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonSize {
    /// All objects, arrays, strings, numbers, booleans and nulls.
    pub values: usize,
    /// The fields of those objects that are not within an array.
    pub fields: usize,
}

/// The most values in a record that takes updates.
const RECORD_VALUES_MAX: usize = 1_000_000;
/// The most fields in such a record. An update tracks the write of each field, but takes an array as
/// one value.
const RECORD_FIELDS_MAX: usize = 100_000;

impl JsonSize {
    /// Counts the values, and stops at the first one beyond `values_max`.
    ///
    /// For invalid JSON, the counts cover at least the values before the mistake.
    #[must_use]
    pub const fn of(mut json: &[u8], values_max: usize) -> Self {
        let (mut values, mut fields) = (1, 0);
        let (mut open_arrays, mut is_opened) = (0_usize, false);
        while let [byte, rest @ ..] = json
            && values <= values_max
        {
            json = rest;
            match *byte {
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                b']' | b'}' => {}
                // The first member of an array or object has no comma before it.
                _ if is_opened => values += 1,
                b',' => values += 1,
                b':' if open_arrays == 0 => fields += 1,
                _ => {}
            }
            is_opened = matches!(*byte, b'[' | b'{');
            match *byte {
                b'[' => open_arrays += 1,
                b']' => open_arrays = open_arrays.saturating_sub(1),
                b'"' => json = after_string(json),
                _ => {}
            }
        }
        Self { values, fields }
    }
}

/// Skips the rest of a string, with its closing quote.
const fn after_string(mut json: &[u8]) -> &[u8] {
    loop {
        match json {
            [b'"', rest @ ..] => return rest,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => json = rest,
            [] => return json,
        }
    }
}

/// Updates a record, unless the stored record has too many values to take it apart.
///
/// # Errors
/// [`ApplyOp::TooLarge`], or an error of the update.
pub fn update_record(draft: &mut Draft<'_>, update: &RecordUpdate) -> Result<(), ApplyOp> {
    let register = draft.object().as_register();
    let (mut values, mut fields) = (0, 0);
    for (_, _, json) in register.into_iter().flat_map(|it| it.siblings()) {
        // Each value takes at least two bytes, so the usual short record needs no count.
        if json.len() > RECORD_FIELDS_MAX {
            let size = JsonSize::of(json, usize::MAX);
            values = values.max(size.values);
            fields = fields.max(size.fields);
        }
    }

    for (found, max) in [(values, RECORD_VALUES_MAX), (fields, RECORD_FIELDS_MAX)] {
        if found > max {
            let bound = Bound::Entries;
            return Err(ApplyOp::TooLarge { bound, found, max });
        }
    }
    draft.update_record(update)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_fields_are_counted_outside_of_strings() {
        let cases = [
            ("7", 1, 0),
            ("[ ]", 1, 0),
            ("[[],{},[0]]", 5, 0),
            (r#"{ "a": [1, 2], "b": {"c": null} }"#, 6, 3),
            (r#"{"a":[{"b":[],"c":0}],"d":0}"#, 6, 2),
            (r#"["[,:{", "\",\\", ","]"#, 4, 0),
            (r#"["unfinished,\"#, 2, 0),
        ];
        for (json, values, fields) in cases {
            let size = JsonSize::of(json.as_bytes(), usize::MAX);
            assert_eq!(size, JsonSize { values, fields }, "{json}");
        }
        assert_eq!(JsonSize::of(b"[0,0,0,0,0,0]", 3).values, 4);
    }
}
