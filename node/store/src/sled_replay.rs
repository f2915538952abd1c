//! Replays fragments of a `sled` log in their order, to find the latest intact value of each key.
//!
//! An intact leaf replaces all earlier records in its range of keys, and a link changes one record.
//! A damaged or missing fragment therefore costs only the values that no other fragment has. The
//! checksum of each value ([`seal`](super::seal)) also confirms its key.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{fs, io};

use meshwork_base::platform::read_at;
use meshwork_sync::{Change, Space};

use super::salvage::{AcceptChange, Remains};
use super::seal::{space_byte, unseal};
use super::sled_log::{BLOB_LINK, BLOB_NODE, Fragment, LINK, NODE, SledBytes, SledLog};

pub(super) struct Replay<'a> {
    log: &'a SledLog,
    pages: BTreeMap<u64, PageKeys>,
    /// The fragment with the value of each key, and the place of the value in its body.
    places: BTreeMap<Vec<u8>, (&'a Fragment, Range<usize>)>,
}

/// A page stores its keys without the first bytes, which they share with its lowest key.
#[derive(Default)]
struct PageKeys {
    lowest: Vec<u8>,
    prefix_bytes: Option<usize>,
}

struct FragmentBody<'a> {
    fragment: &'a Fragment,
    bytes: Vec<u8>,
    is_intact: bool,
}

impl<'a> Replay<'a> {
    pub(super) const fn new(log: &'a SledLog) -> Self {
        Self {
            log,
            pages: BTreeMap::new(),
            places: BTreeMap::new(),
        }
    }

    pub(super) fn records(&self) -> u64 {
        self.places.len() as u64
    }

    /// Applies the readable part of a fragment. Returns `None` if that is not all of it.
    pub(super) fn apply(&mut self, fragment: &'a Fragment, found: &mut Remains) -> Option<()> {
        match fragment.kind {
            NODE | BLOB_NODE => {
                // A split or merge changes the length of the prefix.
                self.page(fragment.page).prefix_bytes = None;
                self.load(&FragmentBody::read(self.log, fragment, found)?, found)
            }
            LINK | BLOB_LINK => self.change(&FragmentBody::read(self.log, fragment, found)?, found),
            _ => Some(()),
        }
    }

    /// Reads the values again, and passes the records to `accept`.
    pub(super) fn finish(self, accept: &mut AcceptChange<'_>) -> io::Result<()> {
        let mut body: Option<FragmentBody<'_>> = None;
        for (key, (fragment, place)) in self.places {
            body = body
                .filter(|it| it.fragment.lsn == fragment.lsn)
                .or_else(|| FragmentBody::read(self.log, fragment, &mut Remains::default()));
            let record = body
                .as_ref()
                .and_then(|it| record(&key, it.bytes.get(place)?));
            accept(record.ok_or_else(|| io::Error::other(UNSTEADY))?)?;
        }
        Ok(())
    }

    fn page(&mut self, number: u64) -> &mut PageKeys {
        self.pages.entry(number).or_default()
    }

    fn load(&mut self, node: &FragmentBody<'a>, found: &mut Remains) -> Option<()> {
        let mut rest = SledBytes(&node.bytes);
        let (next, _merging_child, _is_merging) = (rest.number()?, rest.number()?, rest.byte()?);
        let (prefix_bytes, lowest, end) = (usize::from(rest.byte()?), rest.bytes()?, rest.bytes()?);
        let page = self.page(node.fragment.page);
        if node.is_intact || page.lowest.is_empty() {
            (page.lowest, page.prefix_bytes) = (lowest.into(), Some(prefix_bytes));
        }
        let (is_leaf, count) = (rest.byte()? == 0, rest.number()?);
        let suffixes: Vec<_> = (0..count).map(|_| rest.bytes()).collect::<Option<_>>()?;
        if node.is_intact {
            // The sibling and the parent of a lost page both know its lowest key.
            self.page(next).lowest = end.into();
            if is_leaf {
                let from = self.places.range(lowest.to_vec()..).map(|it| it.0.clone());
                for key in Vec::from_iter(from.take_while(|it| end.is_empty() || **it < *end)) {
                    self.places.remove(&key);
                }
            }
        }
        for suffix in suffixes {
            if is_leaf {
                self.set(node, suffix, &mut rest, found)?;
            } else if node.is_intact {
                self.page(rest.number()?).lowest = [lowest.get(..prefix_bytes)?, suffix].concat();
            }
        }
        Some(())
    }

    fn change(&mut self, link: &FragmentBody<'a>, found: &mut Remains) -> Option<()> {
        let mut rest = SledBytes(&link.bytes);
        match rest.byte()? {
            SET => self.set(link, rest.bytes()?, &mut rest, found)?,
            DELETE if link.is_intact => {
                let page = self.pages.entry(link.fragment.page).or_default();
                let tries = page.prefix_bytes.map_or(usize::MAX, |_| 1);
                let mut keys = page.candidates(rest.bytes()?).take(tries);
                keys.find_map(|it| self.places.remove(&it));
            }
            _step_of_a_merge => {}
        }
        Some(())
    }

    /// Takes the next value from `rest`, which is the end of `body`.
    fn set(
        &mut self,
        body: &FragmentBody<'a>,
        suffix: &[u8],
        rest: &mut SledBytes<'_>,
        found: &mut Remains,
    ) -> Option<()> {
        let (sealed, page) = (rest.bytes()?, self.page(body.fragment.page));
        let key = page
            .candidates(suffix)
            .find(|it| record(it, sealed).is_some());
        found.damaged += u64::from(key.is_none());
        if let Some(key) = key {
            page.prefix_bytes = Some(key.len() - suffix.len());
            let end = body.bytes.len() - rest.0.len();
            self.places
                .insert(key, (body.fragment, end - sealed.len()..end));
        }
        Some(())
    }
}

impl PageKeys {
    /// The keys for which a stored suffix may stand, the most probable first.
    fn candidates(&self, suffix: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let others = (0..=self.lowest.len().min(u8::MAX.into())).rev();
        let lengths = self.prefix_bytes.into_iter().chain(others);
        lengths.filter_map(move |it| Some([self.lowest.get(..it)?, suffix].concat()))
    }
}

impl<'a> FragmentBody<'a> {
    /// Also returns a damaged blob, because most of its values are still intact.
    fn read(log: &SledLog, fragment: &'a Fragment, found: &mut Remains) -> Option<Self> {
        let (mut bytes, mut is_intact) = (vec![0; fragment.body_bytes], fragment.is_intact);
        let read = read_at(&log.file, &mut bytes, fragment.body_at);
        read.map_err(|error| found.note(&log.path, error)).ok()?;
        if matches!(fragment.kind, BLOB_NODE | BLOB_LINK) {
            let path = log.blob(&bytes);
            bytes = fs::read(&path)
                .map_err(|error| found.note(&path, error))
                .ok()?;
            let parts = bytes.split_first_chunk();
            is_intact =
                parts.is_some_and(|(sum, rest)| crc32fast::hash(rest) == u32::from_le_bytes(*sum));
            if !is_intact {
                found.note(&path, WRONG_SUM);
            }
            bytes.drain(..bytes.len().min(BLOB_HEADER_BYTES));
        }
        Some(Self {
            fragment,
            bytes,
            is_intact,
        })
    }
}

/// Returns the record if the value is intact, and belongs to this key of the tree.
fn record(tree_key: &[u8], sealed: &[u8]) -> Option<Change> {
    let (first, key) = tree_key.split_first()?;
    let space = Space::ALL
        .into_iter()
        .find(|it| space_byte(*it) == *first)?;
    let (value, key) = (unseal(space, key, sealed.to_vec())?, key.to_vec());
    Some(Change::Put { space, key, value })
}

const SET: u8 = 0;
const DELETE: u8 = 1;
/// The checksum and the kind of the message.
const BLOB_HEADER_BYTES: usize = 5;
pub(super) const WRONG_SUM: &str = "the checksum is wrong";
const UNSTEADY: &str =
    "a second read returned other bytes: copy the folder to a healthy disk first";
