//! Fails a test if the bytes of a format change while its number stays.
//!
//! `samples/NAME.NUMBER.txt` has a line for each value: a label, a tab, and the encoding. The page
//! `docs/formats.md` explains how to change a format.

mod generator;

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use self::generator::Generator;

/// Defines the test of a format that consists of these types in postcard.
#[macro_export]
macro_rules! pin_format {
    ($name:ident, $number:expr, [$($type:ty),+ $(,)?]) => {
        #[test]
        fn $name() {
            $crate::Sample::new(stringify!($name), $number)$(.of::<$type>())+.check();
        }
    };
}

/// The encodings that the present code gives to fixed values of one format.
#[derive(Debug)]
#[must_use]
pub struct Sample {
    path: PathBuf,
    lines: String,
    generator: Generator,
}

impl Sample {
    /// Begins a sample. `number` must be the constant that the product writes or negotiates.
    pub fn new(name: &str, number: impl Display) -> Self {
        let file = format!("samples/{name}.{number}.txt");
        Self {
            path: Path::new(env!("CARGO_MANIFEST_DIR")).join(file),
            lines: String::new(),
            generator: Generator::default(),
        }
    }

    /// Adds values of a type in postcard, so that each field and each nested variant occurs.
    ///
    /// # Panics
    /// If the type refuses all texts or bytes that the generator offers.
    pub fn of<T: Serialize + Deserialize<'static>>(mut self) -> Self {
        for (label, value) in self.generator.values::<T>() {
            let bytes = postcard::to_vec(&value).expect("a decoded value can be encoded");
            self = self.bytes(&label, &bytes);
        }
        self
    }

    /// Adds the output of an encoder.
    pub fn bytes(self, label: &str, bytes: &[u8]) -> Self {
        self.text(label, &HEXLOWER.encode(bytes))
    }

    /// Adds the output of an encoder for a readable format.
    pub fn text(mut self, label: &str, text: &str) -> Self {
        self.lines += &format!("{label}\t{}\n", text.replace('\n', "\\n"));
        self
    }

    /// Compares the sample with its file.
    ///
    /// # Panics
    /// If they differ. With `MESHWORK_WRITE_DOCUMENTS=1`, a missing file and changed labels are
    /// written instead, but changed bytes never are.
    pub fn check(self) {
        let file = self.path.display();
        let kept = fs::read_to_string(&self.path).unwrap_or_default();
        let Some((old, new)) = first_difference(&kept, &self.lines) else {
            return;
        };

        assert!(
            kept.is_empty() || encodings(&kept).eq(encodings(&self.lines)),
            "The bytes of {file} have changed, so an older program could misread them. Raise the \
             number of the format, as docs/formats.md describes.\nwas: {old}\nnow: {new}"
        );
        assert!(
            std::env::var_os("MESHWORK_WRITE_DOCUMENTS").is_some(),
            "{file} is missing, or has other names. Reordered fields or variants need a new number. \
             Otherwise run this test with MESHWORK_WRITE_DOCUMENTS=1.\nwas: {old}\nnow: {new}"
        );

        fs::write(&self.path, &self.lines).expect("the checkout is writable");
    }
}

fn first_difference<'a>(old: &'a str, new: &'a str) -> Option<(&'a str, &'a str)> {
    let lines = |text: &'a str| text.lines().chain(["(the end)"]);
    lines(old).zip(lines(new)).find(|(old, new)| old != new)
}

fn encodings(lines: &str) -> impl Iterator<Item = &str> {
    lines.lines().filter_map(|it| Some(it.split_once('\t')?.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Answer<T> {
        Done,
        Nested(Vec<Self>),
        Keys(Vec<Result<bool, Option<T>>>),
    }

    #[derive(Serialize, Deserialize)]
    struct Range {
        first: u64,
        last: u64,
    }

    pin_format!(planted, 1, [Answer<Range>]);

    #[test]
    #[should_panic = "Raise the number of the format"]
    fn a_further_field_in_a_nested_variant_is_found() {
        Sample::new("planted", 1)
            .of::<Answer<(Range, bool)>>()
            .check();
    }

    #[test]
    fn swapped_fields_of_one_type_are_found() {
        #[derive(Serialize, Deserialize)]
        struct Range {
            last: u64,
            first: u64,
        }

        let swapped = Sample::new("planted", 1).of::<Answer<Range>>();
        let kept = fs::read_to_string(&swapped.path).unwrap();
        assert!(first_difference(&kept, &swapped.lines).is_some());
    }
}
