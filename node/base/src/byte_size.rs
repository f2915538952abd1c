//! Sizes as people write them, such as `20G` and `2T`.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A number of bytes, written with a unit: `500M`, `20G`, `1.5T`.
///
/// The units are K, M, G and T, each 1,024 times the one before. `GB` and `GiB` mean the same as
/// `G`.
///
/// ```
/// # use meshwork_base::byte_size::ByteSize;
/// let size: ByteSize = "1.5G".parse()?;
/// assert_eq!(size, ByteSize(3 << 29));
/// assert_eq!(size.to_string(), "1536M");
/// # Ok::<(), meshwork_base::byte_size::ParseByteSize>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "WrittenSize", into = "String")]
pub struct ByteSize(pub u64);

/// The text is not a size.
///
/// The caller is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a size: write a number with a unit, such as 500M, 20G or 2T")]
pub struct ParseByteSize(pub String);

/// A size in a settings file.
#[derive(Deserialize)]
#[serde(untagged)]
enum WrittenSize {
    Bytes(u64),
    Text(String),
}

/// The units, each with its power of two.
const UNITS: [(&str, u32); 4] = [("T", 40), ("G", 30), ("M", 20), ("K", 10)];

impl FromStr for ByteSize {
    type Err = ParseByteSize;

    fn from_str(text: &str) -> Result<Self, ParseByteSize> {
        parse(text.trim()).ok_or_else(|| ParseByteSize(text.to_owned()))
    }
}

/// Parses a number with up to three decimal places, and its unit.
fn parse(text: &str) -> Option<ByteSize> {
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let power = match unit.trim().to_ascii_uppercase().as_str() {
        "" | "B" => 0,
        "K" | "KB" | "KIB" => 10,
        "M" | "MB" | "MIB" => 20,
        "G" | "GB" | "GIB" => 30,
        "T" | "TB" | "TIB" => 40,
        _ => return None,
    };
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let part = Some(part).filter(|part| (1..=3).contains(&part.len()))?;
    let thousandths: u128 = format!("{part:0<3}").parse().ok()?;
    let thousandths = u128::from(whole.parse::<u64>().ok()?) * 1_000 + thousandths;
    let bytes = (thousandths << power) / 1_000;
    u64::try_from(bytes).ok().map(ByteSize)
}

/// The size is displayed exactly, in the largest unit that allows this.
impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |(_, power): &&(&str, u32)| self.0.trailing_zeros() >= *power && self.0 > 0;
        match UNITS.iter().find(fits) {
            Some((unit, power)) => write!(f, "{}{unit}", self.0 >> power),
            None => write!(f, "{}", self.0),
        }
    }
}

impl TryFrom<WrittenSize> for ByteSize {
    type Error = ParseByteSize;

    fn try_from(written: WrittenSize) -> Result<Self, ParseByteSize> {
        match written {
            WrittenSize::Bytes(bytes) => Ok(Self(bytes)),
            WrittenSize::Text(text) => text.parse(),
        }
    }
}

impl From<ByteSize> for String {
    fn from(size: ByteSize) -> Self {
        size.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("1500", 1_500),
            ("2T", 2 << 40),
            ("20 GiB", 20 << 30),
            ("1.5g", 3 << 29),
            ("0.125MB", 1 << 17),
        ] {
            let size = text.parse::<ByteSize>().unwrap();
            assert_eq!(size, ByteSize(bytes), "{text}");
            assert_eq!(size.to_string().parse(), Ok(size), "{text}");
        }
        for text in ["", "G", "-1", "1.2345G", "1..2G", "5 apples", "99999999T"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
        assert_eq!(ByteSize(2 << 40).to_string(), "2T");
    }
}
