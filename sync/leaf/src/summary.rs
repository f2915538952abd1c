//! Finds the versions in which a leaf and a member differ, with the coded symbols of anti-entropy.

use std::collections::BTreeSet;

use meshwork_crdt::Object;
use meshwork_sync::Key;
use meshwork_sync::reconcile::{CodedSymbol, Decoder, Encoder, ShortId, limits};
use serde::{Deserialize, Serialize};

/// The versions that a leaf has, in the shorter of two forms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Summary {
    Ids(BTreeSet<u64>),
    Symbols(Vec<CodedSymbol>),
}

/// Identifies a version of a key. A key without a value has none, so tombstones are not compared.
pub fn version_id(key: &Key, object: &Object) -> Option<u64> {
    let id = || ShortId::of(&[0; 32], &key.position(), &object.digest()).as_u64();
    object.has_value().then(id)
}

impl Summary {
    pub(crate) fn new(ids: BTreeSet<u64>, symbols: u32) -> Self {
        match ids.len() <= symbols as usize || symbols >= limits::SYMBOLS_MAX {
            true => Self::Ids(ids),
            false => Self::Symbols(coded(&ids, symbols).symbols().to_vec()),
        }
    }

    /// Returns the ids that only one side has, or else the number of symbols to ask for.
    pub fn difference(&self, own: &BTreeSet<u64>) -> Result<BTreeSet<u64>, u32> {
        let theirs = match self {
            Self::Ids(theirs) => return Ok(own ^ theirs),
            Self::Symbols(theirs) => theirs,
        };
        let count = u32::try_from(theirs.len()).unwrap_or(u32::MAX);
        let mut symbols = coded(own, count).symbols().to_vec();
        symbols
            .iter_mut()
            .zip(theirs)
            .for_each(|(own, theirs)| own.subtract(theirs));
        let mut decoder = Decoder::default();
        let found = decoder.extend(symbols).and_then(|()| decoder.finish());
        let found = found.ok().flatten().ok_or(count.saturating_mul(4))?;
        Ok(found
            .plus
            .into_iter()
            .chain(found.minus)
            .map(ShortId::as_u64)
            .collect())
    }
}

fn coded(ids: &BTreeSet<u64>, symbols: u32) -> Encoder {
    let mut encoder = Encoder::new(0..symbols);
    encoder.extend(ids.iter().copied().map(ShortId::from_u64));
    encoder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_traffic_follows_the_difference() {
        for keys in [1_000, 50_000] {
            let [leaf, member] = [0..keys, 10..keys + 10].map(BTreeSet::from_iter);
            let (mut found, mut bytes) = (Err(8), 0);
            while let Err(symbols) = found {
                let summary = Summary::new(leaf.clone(), symbols);
                bytes += crate::encode(&summary).len();
                found = summary.difference(&member);
            }
            assert_eq!(found, Ok(&leaf ^ &member));
            assert!(bytes < 2_500, "{bytes}");
        }
    }
}
