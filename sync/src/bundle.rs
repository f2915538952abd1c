//! Bundles: keys that store many entries of a log.
//!
//! `STREAM/@DIGITS.bundle` holds entries with ids that begin with these digits. Seven digits span 17
//! minutes. A full bundle overflows into those with one more digit, and finally into keys of single
//! entries. The places of an entry thus follow from its id, whichever upload has brought it, and a
//! listing names each bundle before its entries.
//!
//! A bundle is a register with one concurrent value for each entry: the id, the deadline and the
//! JSON. A value without JSON is the tombstone of an entry. The id and the deadline consist of six
//! bytes of time, four bytes of the run, and varints: the number of the reading, twice the counter
//! of the time (plus 1 with a deadline), and the lifetime if there is a deadline.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use meshwork_crdt::internals::replica_ids::BUNDLED_ENTRIES;
use meshwork_crdt::{
    ApplyOp, CausalContext, Dot, Draft, Hlc, Merges, Object, Op, ReplicaId, Stamp,
};

use crate::entry_id::{EntryId, entry_origin};
use crate::key::Key;

/// One value of a bundle.
#[derive(Clone, Copy, Debug)]
pub struct BundledEntry<'a> {
    pub id: EntryId,
    pub expires_ms: Option<u64>,
    pub json: &'a [u8],
    pub written: Hlc,
}

/// The reason why a bundle has not taken an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotBundled {
    Full,
    OtherValue,
}

/// One draft can write all entries of a bundle. Concurrent writers may exceed both limits.
pub const BUNDLE_ENTRIES_MAX: usize = 480;
const BYTES_MAX: usize = 64 << 10;
const DIGITS: RangeInclusive<usize> = 7..=11;
/// The deltas that stay beside the base of a bundle if its sensor stops.
const DELTAS_MAX: u64 = 31;
const ENDING: &[u8] = b".bundle";

impl<'a> BundledEntry<'a> {
    pub fn decode(written: Hlc, value: &'a [u8]) -> Option<Self> {
        let (&[a, b, c, d, e, f, w, x, y, z], mut json) = value.split_first_chunk()?;
        let at_ms = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
        let [a, b, c, d] = u32::try_from(take_varint(&mut json)?).ok()?.to_be_bytes();
        let flagged = take_varint(&mut json)?;
        let expires_ms = match flagged & 1 {
            0 => None,
            _ => Some(at_ms.wrapping_add(take_varint(&mut json)?)),
        };
        let at = Hlc::new(at_ms, u16::try_from(flagged >> 1).ok()?);
        let id = EntryId::new(at, ReplicaId::from_bytes([a, b, c, d, w, x, y, z]));
        Some(Self {
            id,
            expires_ms,
            json,
            written,
        })
    }

    fn put(&self) -> Op {
        let (at, [a, b, c, d, run @ ..]) = (self.id.at(), entry_origin(self.id).to_bytes());
        let [_, _, time @ ..] = at.wall_ms().to_be_bytes();
        let flagged = u32::from(at.counter()) * 2 + u32::from(self.expires_ms.is_some());
        let head = (time, run, u32::from_be_bytes([a, b, c, d]), flagged);
        let value = Vec::with_capacity(32 + self.json.len());
        let head = match self.expires_ms {
            Some(it) => {
                postcard::serialize_with_flavor(&(head, it.wrapping_sub(at.wall_ms())), value)
            }
            None => postcard::serialize_with_flavor(&head, value),
        };
        let mut value = head.expect("encoding into a growing vector cannot fail");
        value.extend(self.json);
        Op::Put(value)
    }

    pub fn is_shown_at(&self, day_ms: u64) -> bool {
        !self.json.is_empty() && self.expires_ms.is_none_or(|it| it > day_ms)
    }

    /// Returns the object that the entry would be under its own key.
    pub fn object(&self) -> Object {
        let (empty, merges) = (Object::new(), Merges::default());
        let first = Stamp {
            dot: Dot::new(BUNDLED_ENTRIES, 1),
            claim_after: None,
            hlc: self.written,
        };
        let mut draft = Draft::new(&empty, first, &merges);
        self.write_alone(&mut draft)
            .map(|()| draft.into_delta())
            .unwrap_or_default()
    }

    /// Writes the entry under its own key, with its time and its deadline.
    pub fn write_alone(&self, draft: &mut Draft<'_>) -> Result<(), ApplyOp> {
        draft.backdate(self.written.wall_ms());
        draft.apply(&Op::Put(self.json.to_vec()))?;
        self.expires_ms.map_or(Ok(()), |it| draft.expire(it))
    }
}

/// Each write decodes all values of its bundle, for which serde is too slow.
fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = postcard::take_from_bytes(bytes).ok()?;
    *bytes = rest;
    Some(number)
}

/// Splits a name into the part up to its last `/@`, the hexadecimal digits behind it, and the rest.
fn split(name: &[u8]) -> Option<[&[u8]; 3]> {
    let separator = name
        .windows(2)
        .rposition(|it| it == EntryId::SEPARATOR.as_bytes())?;
    let (stream, id) = name.split_at(separator + 2);
    let digits = id
        .iter()
        .take_while(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
    let (digits, rest) = id.split_at(digits.count());
    (!rest.contains(&b'/')).then_some([stream, digits, rest])
}

/// Returns the place of a bundle among those [around](bundles_around) its entries.
pub fn bundle_depth(name: &[u8]) -> Option<usize> {
    let [_, digits, rest] = split(name.strip_suffix(ENDING)?)?;
    (rest.is_empty() && DIGITS.contains(&digits.len())).then(|| digits.len() - DIGITS.start())
}

/// Whether a key packs many entries of a log.
pub fn is_bundle(key: &Key) -> bool {
    bundle_depth(key.name()).is_some()
}

/// Returns the bundles that span a name or a prefix, the widest first.
pub fn bundles_around(namespace: &str, name: &[u8]) -> impl Iterator<Item = Key> {
    let [stream, digits, _] = split(name).unwrap_or_default();
    DIGITS.filter_map(move |count| {
        Key::new(namespace, &[stream, digits.get(..count)?, ENDING].concat()).ok()
    })
}

/// Returns a number that the entries of one bundle of this depth share.
pub fn bundle_span(id: EntryId, depth: usize) -> Option<u64> {
    let digits = DIGITS.start() + depth;
    DIGITS
        .contains(&digits)
        .then(|| id.at().to_bits() >> (64 - 4 * digits))
}

/// Returns the key of an entry, unless it lies outside the bundle.
pub fn bundled_key(bundle: &Key, id: EntryId) -> Option<Key> {
    let ([stream, digits, _], id) = (split(bundle.name())?, id.to_string().into_bytes());
    id.starts_with(digits).then_some(())?;
    Key::new(bundle.namespace(), &[stream, &id].concat()).ok()
}

pub fn bundle_values(bundle: &Object) -> impl Iterator<Item = (Dot, BundledEntry<'_>)> {
    let values = bundle
        .as_register()
        .into_iter()
        .flat_map(|it| it.siblings());
    values.filter_map(|(dot, at, value)| Some((dot, BundledEntry::decode(at, value)?)))
}

/// Returns one value for each selected id, in their order: a tombstone, or else the first value.
pub fn bundled_entries(
    bundle: &Object,
    is_meant: impl Fn(EntryId) -> bool,
) -> Vec<BundledEntry<'_>> {
    let values = bundle_values(bundle).map(|it| it.1);
    let mut entries = Vec::from_iter(values.filter(|it| is_meant(it.id)));
    entries.sort_by_key(|it| (it.id, !it.json.is_empty(), it.written));
    entries.dedup_by_key(|it| it.id);
    entries
}

/// Returns the ids without a tombstone in their order, or none if the key is no bundle.
pub(crate) fn bundled_ids(key: &Key, object: &Object) -> Vec<EntryId> {
    let (mut live, mut buried) = (Vec::new(), Vec::new());
    if is_bundle(key) {
        bundle_values(object).for_each(|(_, it)| match it.json {
            [] => buried.push(it.id),
            _ => live.push(it.id),
        });
    }
    live.sort_unstable();
    live.dedup();
    buried.sort_unstable();
    live.retain(|it| buried.binary_search(it).is_err());
    live
}

/// Whether the records of a bundle are to become one, because a delta deletes an entry or may be
/// its last: at the rate so far, at most one more entry follows.
pub(crate) fn is_due_for_base(key: &Key, [bundle, delta]: [&Object; 2], records: u64) -> bool {
    bundle_depth(key.name()).is_some_and(|depth| {
        let span = 1_u64 << (64 - 4 * (DIGITS.start() + depth));
        let count = bundle.as_register().map_or(0, |it| it.siblings().count());
        let is_last = |id: &EntryId| {
            (span - id.at().to_bits() % span).saturating_mul(count as u64) < 2 * span
        };
        records > DELTAS_MAX
            || count >= BUNDLE_ENTRIES_MAX
            || bundled_ids(key, delta).last().is_none_or(is_last)
    })
}

/// Adds entries or tombstones, and returns the indexes of the others. A known entry is written
/// again, so that the write proves that its replicas have it.
pub fn add_to_bundle<'a>(
    draft: &mut Draft<'_>,
    entries: impl Iterator<Item = BundledEntry<'a>>,
) -> Result<Vec<(usize, NotBundled)>, ApplyOp> {
    let present = bundled_entries(draft.object(), |_| true);
    let mut bytes: usize = present.iter().map(|it| it.json.len()).sum();
    let mut added = BTreeMap::new();
    let (mut puts, mut left) = (Vec::new(), Vec::new());
    for (index, new) in entries.enumerate() {
        let dots = bundle_values(draft.object()).filter(|it| it.1.id == new.id);
        let replaced = || Some(CausalContext::from_dots(dots.map(|it| it.0)));
        let known = present.binary_search_by_key(&new.id, |it| it.id).ok();
        match known.map_or_else(|| added.get(&new.id), |it| present.get(it)) {
            _ if new.json.is_empty() => puts.push((new.put(), replaced())),
            Some(old) if old.json.is_empty() => {}
            Some(old) if old.json.trim_ascii_end() == new.json.trim_ascii_end() => {
                puts.push((old.put(), replaced()))
            }
            Some(_) => left.push((index, NotBundled::OtherValue)),
            None if present.len() + added.len() >= BUNDLE_ENTRIES_MAX || bytes >= BYTES_MAX => {
                left.push((index, NotBundled::Full))
            }
            None => {
                bytes += new.json.len();
                added.insert(new.id, new);
                puts.push((new.put(), None));
            }
        }
    }
    // A look at the changed draft would copy the bundle.
    let stays = added.values().any(|it| it.expires_ms.is_none());
    for (put, replaced) in &puts {
        match replaced {
            Some(dots) => draft.apply_over(put, dots)?,
            None => draft.apply_beside(put)?,
        };
    }
    if !stays {
        expire_with_last(draft)?;
    }
    Ok(left)
}

/// Removes values without tombstones. This also works on a full disk.
pub fn remove_from_bundle(draft: &mut Draft<'_>, dots: &CausalContext) -> Result<(), ApplyOp> {
    draft.apply_over(&Op::Delete, dots)?;
    match draft.object().has_value() {
        true => expire_with_last(draft),
        false => draft.apply(&Op::Delete).map(drop),
    }
}

/// Lets a changed bundle expire with its last value. No deadline covers a value that stays.
fn expire_with_last(draft: &mut Draft<'_>) -> Result<(), ApplyOp> {
    let last =
        bundle_values(draft.object()).try_fold(0, |last, it| Some(it.1.expires_ms?.max(last)));
    if let Some(at_ms) = last.filter(|_| draft.operations() > 0) {
        let covers = draft.object().version().clone();
        draft.apply(&Op::Expire { at_ms, covers })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn each_entry_survives_its_encoding(at: u64, origin: [u8; 8], expires_ms: Option<u64>, json: Vec<u8>) {
            let id = EntryId::new(Hlc::from_bits(at), ReplicaId::from_bytes(origin));
            let entry = BundledEntry { id, expires_ms, json: &json, written: id.at() };
            let Op::Put(value) = entry.put() else { unreachable!() };
            let read = BundledEntry::decode(id.at(), &value).unwrap();
            assert_eq!((read.id, read.expires_ms, read.json), (id, expires_ms, entry.json));
            assert!(BundledEntry::decode(id.at(), &json).is_none_or(|it| json.ends_with(it.json)));
        }
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let entry = BundledEntry {
            id: EntryId::new(Hlc::new(1_000, 2), ReplicaId::from_bytes(*b"abcdefgh")),
            expires_ms: Some(5_000),
            json: b"21.5",
            written: Hlc::default(),
        };
        let Op::Put(value) = entry.put() else {
            panic!("a bundle is a register")
        };
        meshwork_test_formats::Sample::new("bundles", crate::records::RECORD_VERSION)
            .bytes("entry", &value)
            .bytes("ending", ENDING)
            .check();
    }
}
