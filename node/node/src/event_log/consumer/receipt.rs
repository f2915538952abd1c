//! The progress that a batch stands for, until the consumer confirms it.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use data_encoding::BASE64URL_NOPAD;
use meshwork_sync::Cursor;
use serde::{Deserialize, Serialize};

use super::expiry::ExpiryRecord;
use super::marks::{MarkGroup, MarkHash, NewMarks};
use crate::event_log::read::PAGE_MAX;

/// The proof of a [`ConsumedBatch`](super::ConsumedBatch), which
/// [`LogConsumer::confirm`](super::LogConsumer::confirm) takes.
///
/// A receipt is text, so a program can store it together with its results, and confirm it after a
/// crash. Any member accepts it, at any time and more than once, but only for the consumer that
/// has read the batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchReceipt {
    pub(super) marks: BTreeMap<MarkGroup, NewMarks>,
    /// The place behind the batch, and the hash that names its member and its prefix.
    pub(super) place: Option<(MarkHash, SearchPlace)>,
    /// A receipt of release 0.4.0 ends before this field.
    pub(super) owner: Option<ReceiptOwner>,
}

/// The consumer that has read a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReceiptOwner {
    pub(super) consumer: MarkHash,
    pub(super) prefix: MarkHash,
    /// The record to store with the marks.
    pub(super) expiry: Option<ExpiryRecord>,
}

/// A text is not a [`BatchReceipt`]. The caller is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is no receipt of a consumer: pass the `receipt` of a batch unchanged")]
#[non_exhaustive]
pub struct ParseBatchReceipt;

/// The place at which one member continues to search for unconfirmed entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SearchPlace {
    /// The member must begin a scan.
    #[default]
    Unknown,
    /// The member lists all entries.
    Scan {
        /// The last name that the scan has passed.
        after: Option<Vec<u8>>,
        /// The changes that follow the scan, or `None` if they would not reveal all further entries.
        then: Option<StoredCursor>,
    },
    /// All further entries are among the changes of the member.
    Changes(StoredCursor),
}

/// A cursor in its text form, which is the only stable one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct StoredCursor(pub(super) Cursor);

impl SearchPlace {
    /// Reads a stored place. Without a readable one, the member scans, and misses nothing.
    pub(super) fn decode(bytes: &[u8]) -> Self {
        postcard::from_bytes(bytes).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("encoding into a growing vector cannot fail")
    }
}

impl TryFrom<String> for StoredCursor {
    type Error = <Cursor as FromStr>::Err;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

impl From<StoredCursor> for String {
    fn from(cursor: StoredCursor) -> Self {
        cursor.0.to_string()
    }
}

impl fmt::Display for BatchReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = postcard::to_vec(self).or(Err(fmt::Error))?;
        f.write_str(&BASE64URL_NOPAD.encode(&bytes))
    }
}

/// The fields of a receipt before its owner.
type Ownerless = (
    BTreeMap<MarkGroup, NewMarks>,
    Option<(MarkHash, SearchPlace)>,
);
/// The encoding of `None`.
const NO_OWNER: u8 = 0;

impl FromStr for BatchReceipt {
    type Err = ParseBatchReceipt;

    fn from_str(text: &str) -> Result<Self, ParseBatchReceipt> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes());
        let mut bytes = bytes.or(Err(ParseBatchReceipt))?;
        if postcard::take_from_bytes::<Ownerless>(&bytes).is_ok_and(|(_, rest)| rest.is_empty()) {
            bytes.push(NO_OWNER);
        }
        let receipt: Self = postcard::from_bytes(&bytes).or(Err(ParseBatchReceipt))?;

        // Each group costs a write.
        match receipt.marks.len() <= PAGE_MAX {
            true => Ok(receipt),
            false => Err(ParseBatchReceipt),
        }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_sync::Key;

    use super::*;
    use crate::LogEntry;

    #[test]
    fn receipts_and_the_names_of_marks_keep_their_bytes() {
        let entry = LogEntry {
            id: "019b55d4a8000000-00000000000000ff".parse().unwrap(),
            late: false,
            estimated: false,
            expires_ms: Some(7),
            json: Box::default(),
        };
        let group = MarkGroup::of(&Key::parse("readings/a").unwrap(), entry.id);
        let mut marks = NewMarks::new();
        marks.add(&entry);

        let then = Some(StoredCursor("00000000000000ff-1-2a".parse().unwrap()));
        let after = Some(b"a".to_vec());
        let mut receipt = BatchReceipt {
            marks: [(group, marks)].into(),
            place: Some(([1; 8], SearchPlace::Scan { after, then })),
            owner: None,
        };

        let text =
            "AWnT6ldqztFy3epmAR9Xw9wfo4geAQcBAQEBAQEBAQEBAQFhARUwMDAwMDAwMDAwMDAwMGZmLTEtMmE";
        assert_eq!(group.name(), "done-69d3ea576aced172-019b55d");
        assert_eq!(text.parse().as_ref(), Ok(&receipt));

        receipt.owner = Some(ReceiptOwner {
            consumer: [2; 8],
            prefix: [3; 8],
            expiry: Some(ExpiryRecord::new(9)),
        });
        assert_eq!(
            receipt.to_string(),
            format!("{text}BAgICAgICAgIDAwMDAwMDAwEJAAA")
        );
        assert_eq!(receipt.to_string().parse(), Ok(receipt));
        for wrong in ["", "start", "_w"] {
            assert_eq!(wrong.parse::<BatchReceipt>(), Err(ParseBatchReceipt));
        }
    }
}
