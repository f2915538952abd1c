//! The amounts by which stored data counts towards quotas.

use core::ops::{Add, Sub};

use meshwork_crdt::Object;
use serde::{Deserialize, Serialize};

use crate::bundle::{bundled_ids, is_bundle};
use crate::key::Key;

/// An amount of stored data, or a change of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Weight {
    /// The bytes of values and files.
    pub(crate) bytes: i64,
    pub(crate) keys: i64,
    /// The bytes of tombstones, of the contents of superseded files, and of unfinished uploads.
    pub(crate) remains: i64,
    /// The bytes of the records of superseded states.
    pub(crate) history: i64,
}

/// The first bytes of the value of a key that holds a file. No text begins with them.
pub const FILE_MARK: [u8; 7] = *b"\xffmwfile";

/// In the value of a file, a version, a seal and a hash stand between the mark and the length.
const LENGTH_AT: usize = 1 + 16 + 32;
/// The lengths of files with a content outside of their value.
const CONTENT_BYTES: core::ops::RangeInclusive<u64> = (64 << 10) + 1..=1 << 44;

/// The records of a key take this space in addition to its value and twice its name.
const KEY_BYTES: usize = 168;
/// The same for each concurrent value of a register.
const SIBLING_BYTES: usize = 32;

impl Weight {
    /// Weighs an object. Registers and records count by their values, and other kinds by their
    /// `stored` size.
    pub(crate) fn of(key: &Key, object: &Object, stored: impl FnOnce() -> usize) -> Self {
        let (mut weight, fixed) = (Self::default(), KEY_BYTES + 2 * key.name().len());
        if object.has_value() {
            let bytes = register_bytes(object)
                .or_else(|| record_bytes(object))
                .unwrap_or_else(stored);
            weight.bytes = signed(fixed + bytes).saturating_add(signed(content_bytes(object)));
            weight.keys = if is_bundle(key) {
                signed(bundled_ids(key, object).len())
            } else {
                1
            };
        } else if !object.is_empty() {
            weight.remains = signed(fixed);
        }
        weight
    }

    /// Weighs a superseded state by its record and the contents that it keeps.
    pub(crate) fn of_past(record_bytes: u32, content_bytes: u64) -> Self {
        Self {
            history: record_bytes.into(),
            remains: signed(content_bytes),
            ..Self::default()
        }
    }

    pub(crate) fn zip(self, other: Self, both: impl Fn(i64, i64) -> i64) -> Self {
        Self {
            bytes: both(self.bytes, other.bytes),
            keys: both(self.keys, other.keys),
            remains: both(self.remains, other.remains),
            history: both(self.history, other.history),
        }
    }

    pub(crate) const fn with_remains(self) -> i64 {
        self.bytes.saturating_add(self.remains)
    }

    pub(crate) fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

impl Add for Weight {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, i64::saturating_add)
    }
}

impl Sub for Weight {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.zip(other, i64::saturating_sub)
    }
}

/// The size of the values in an object that holds only a register.
pub(crate) fn register_bytes(object: &Object) -> Option<usize> {
    let register = object
        .as_register()
        .filter(|_| object.values().count() == 1)?;
    Some(
        register
            .siblings()
            .map(|it| SIBLING_BYTES + it.2.len())
            .sum(),
    )
}

/// The size of an updated record. Its manifest repeats the updated fields, which count only once.
/// The manifest also keeps the names of removed fields, which must not be free.
fn record_bytes(object: &Object) -> Option<usize> {
    object.record_edits()?;
    let siblings = object.as_register()?.siblings();
    let values: usize = siblings.map(|it| SIBLING_BYTES + it.2.len()).sum();
    Some(values.max(object.encode().len() / 2))
}

/// The size of the contents to which the files in an object refer.
pub(crate) fn content_bytes(object: &Object) -> u64 {
    let values = object
        .as_register()
        .into_iter()
        .flat_map(|it| it.siblings());
    let files = values.filter_map(|it| it.2.strip_prefix(&FILE_MARK)?.get(LENGTH_AT..));
    let lengths = files.filter_map(|it| postcard::from_bytes::<u64>(it).ok());
    lengths
        .filter(|it| CONTENT_BYTES.contains(it))
        .fold(0, u64::saturating_add)
}

pub(crate) fn signed(amount: impl TryInto<i64>) -> i64 {
    amount.try_into().unwrap_or(i64::MAX)
}

pub(crate) fn unsigned(amount: i64) -> u64 {
    amount.try_into().unwrap_or(0)
}
