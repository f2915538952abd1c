//! The hash tree of a content.
//!
//! The address of a content is its BLAKE3 hash, as `b3sum` prints it. BLAKE3 is a binary tree over
//! the bytes, so each aligned run of 2^n KiB has a hash of its own, from which the root follows.
//! This module keeps the hashes of *groups* of 16 KiB, and of every 1,024 hashes below it one more.
//! The 1,024 hashes below one hash form a *page* of 32 KiB. A node that knows the root can therefore
//! verify any page after the page above it, and any group after its page, wherever they come from.
//! The hashes take 0.2 % of the length of the content.
//!
//! Source: O'Connor, Aumasson, Neves, Wilcox-O'Hearn, "BLAKE3: one function, fast everywhere"
//! (2020), section 2.1. Where this differs from Bao, which verifies streams by the same tree: pages
//! need no proof beside each piece of data, and are stored in the order in which they are read.

use blake3::Hasher;
use blake3::hazmat::{
    ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root,
};
use serde::{Deserialize, Serialize};

/// The number of bytes that are verified together.
pub const GROUP_BYTES: u64 = 16 << 10;
/// The number of groups that are read and hashed together: 256 KiB, which stay in the cache of the
/// processor in between.
pub(crate) const HASHED_GROUPS: u64 = 16;
/// The number of hashes in a full page.
pub(crate) const PAGE_HASHES: u64 = 1_024;
/// The number of bytes in a hash.
pub(crate) const HASH_BYTES: u64 = 32;

/// The positions of groups and pages, which follow from the length of the content.
///
/// The content must have more than one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeShape {
    bytes: u64,
}

/// The position of a page in a hash tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PageId {
    /// 0 for pages with the hashes of groups.
    pub level: u8,
    /// The index of the page in its level.
    pub number: u64,
}

/// The hashes of one page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HashPage(Vec<ChainingValue>);

#[doc(hidden)]
impl TreeShape {
    pub(crate) const fn new(bytes: u64) -> Self {
        Self { bytes }
    }

    pub const fn bytes(self) -> u64 {
        self.bytes
    }

    /// Returns the number of groups.
    pub const fn groups(self) -> u64 {
        self.bytes.div_ceil(GROUP_BYTES)
    }

    /// Returns the number of hashes in a level.
    fn hashes(self, level: u8) -> u64 {
        (0..level).fold(self.groups(), |hashes, _| hashes.div_ceil(PAGE_HASHES))
    }

    /// Returns the page from which the root follows.
    pub fn top(self) -> PageId {
        let mut levels = 0..u8::MAX;
        let level = levels.find(|level| self.hashes(*level) <= PAGE_HASHES);
        PageId {
            level: level.expect("each level has a thousandth of the hashes below it"),
            number: 0,
        }
    }

    /// Returns the page that contains the hash of a page, or `None` for the top.
    pub(crate) fn above(self, page: PageId) -> Option<PageId> {
        (page.level < self.top().level).then(|| PageId {
            level: page.level + 1,
            number: page.number / PAGE_HASHES,
        })
    }

    /// Returns the page that contains the hash of a group.
    pub(crate) const fn page_of(group: u64) -> PageId {
        PageId {
            level: 0,
            number: group / PAGE_HASHES,
        }
    }

    /// Returns the number of bytes in a page, or `None` if the tree has no such page.
    pub(crate) fn page_bytes(self, page: PageId) -> Option<usize> {
        if page.level > self.top().level {
            return None;
        }
        let before = page.number.checked_mul(PAGE_HASHES)?;
        let left = self.hashes(page.level).checked_sub(before)?;
        let bytes = left.min(PAGE_HASHES) * HASH_BYTES;
        usize::try_from(bytes).ok().filter(|bytes| *bytes > 0)
    }

    /// Returns the position of a page in the file, where the levels follow the content.
    pub(crate) fn position_of(self, page: PageId) -> u64 {
        let below: u64 = (0..page.level).map(|level| self.hashes(level)).sum();
        self.bytes + (below + page.number * PAGE_HASHES) * HASH_BYTES
    }

    /// Returns the length of a file with the content and all pages.
    pub(crate) fn file_bytes(self) -> u64 {
        let hashes: u64 = (0..=self.top().level).map(|level| self.hashes(level)).sum();
        self.bytes + hashes * HASH_BYTES
    }

    /// Returns the number of pages that precede a page in the file.
    pub(crate) fn pages_before(self, page: PageId) -> u64 {
        (1..=page.level)
            .map(|level| self.hashes(level))
            .sum::<u64>()
            + page.number
    }

    /// Returns all pages with their lengths, in the order of the file.
    pub(crate) fn pages(self) -> impl Iterator<Item = (PageId, usize)> {
        (0..=self.top().level).flat_map(move |level| {
            let pages = (0..).map(move |number| PageId { level, number });
            pages.map_while(move |page| Some((page, self.page_bytes(page)?)))
        })
    }

    /// Returns the number of bytes in consecutive groups. The last group may be shorter.
    pub fn bytes_of(self, groups: &std::ops::Range<u64>) -> u64 {
        let position = |group: u64| (group.saturating_mul(GROUP_BYTES)).min(self.bytes);
        position(groups.end).saturating_sub(position(groups.start))
    }
}

impl HashPage {
    /// Decodes a page. This verifies nothing.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (hashes, rest) = bytes.as_chunks::<32>();
        rest.is_empty().then(|| Self(hashes.to_vec()))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.0.as_flattened().to_vec()
    }

    /// Returns the hash of a group or page, by its index in its level.
    pub(crate) fn hash_of(&self, number: u64) -> Option<&ChainingValue> {
        let place = usize::try_from(number % PAGE_HASHES).ok()?;
        self.0.get(place)
    }

    /// Returns the hash of everything below the page, which is in the page above it.
    pub(crate) fn merged(&self) -> Option<ChainingValue> {
        merged(&self.0)
    }

    /// Returns the address of the content, if this is the top page.
    pub(crate) fn root(&self) -> Option<[u8; 32]> {
        root(&self.0)
    }
}

/// Computes the hash of a group.
pub(crate) fn group_hash(group: u64, bytes: &[u8]) -> ChainingValue {
    let mut hasher = Hasher::new();
    hasher.set_input_offset(group * GROUP_BYTES).update(bytes);
    hasher.finalize_non_root()
}

/// Merges neighbours until at most two hashes are left. A hash without a neighbour moves up.
fn halved(hashes: &[ChainingValue]) -> Vec<ChainingValue> {
    let mut hashes = hashes.to_vec();
    while hashes.len() > 2 {
        let pairs = hashes.chunks(2).filter_map(|pair| match pair {
            [left, right] => Some(merge_subtrees_non_root(left, right, Mode::Hash)),
            alone => alone.first().copied(),
        });
        hashes = pairs.collect();
    }
    hashes
}

fn merged(hashes: &[ChainingValue]) -> Option<ChainingValue> {
    match *halved(hashes) {
        [left, right] => Some(merge_subtrees_non_root(&left, &right, Mode::Hash)),
        [alone] => Some(alone),
        _ => None,
    }
}

fn root(hashes: &[ChainingValue]) -> Option<[u8; 32]> {
    match *halved(hashes) {
        [left, right] => Some(*merge_subtrees_root(&left, &right, Mode::Hash).as_bytes()),
        _ => None,
    }
}

/// Computes the tree of a content whose length is not known before its end.
///
/// The caller stores the hashes of the groups. Those above them take 2 MiB for a content of 1 TiB.
#[derive(Debug, Default)]
pub(crate) struct TreeBuilder {
    /// The hashes of the last page with hashes of groups.
    page: Vec<ChainingValue>,
    /// The hashes of the pages before it.
    pages: Vec<ChainingValue>,
}

/// A complete tree, without the hashes of the groups.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BuiltTree {
    pub(crate) root: [u8; 32],
    /// The levels above the hashes of the groups, from the lowest to the top.
    pub(crate) above: Vec<u8>,
}

impl TreeBuilder {
    /// Returns the number of groups so far.
    pub(crate) const fn groups(&self) -> u64 {
        self.pages.len() as u64 * PAGE_HASHES + self.page.len() as u64
    }

    /// Adds the hash of the next group.
    pub(crate) fn add(&mut self, hash: ChainingValue) {
        // A full page is merged only when another one follows, because the top is not merged.
        if self.page.len() as u64 == PAGE_HASHES {
            self.pages.extend(merged(&self.page));
            self.page.clear();
        }
        self.page.push(hash);
    }

    /// Ends the tree, or returns `None` if it has less than two groups.
    pub(crate) fn end(self) -> Option<BuiltTree> {
        let (mut level, mut above) = (self.pages, Vec::new());
        if level.is_empty() {
            let root = root(&self.page)?;
            return Some(BuiltTree { root, above });
        }
        level.extend(merged(&self.page));
        let page_hashes = usize::try_from(PAGE_HASHES).unwrap_or(usize::MAX);
        loop {
            above.extend_from_slice(level.as_flattened());
            if level.len() <= page_hashes {
                let root = root(&level)?;
                return Some(BuiltTree { root, above });
            }
            level = level.chunks(page_hashes).filter_map(merged).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns bytes without a pattern that groups could share.
    fn content(bytes: u64) -> Vec<u8> {
        let numbers = 0..bytes.div_ceil(4);
        let mut content: Vec<u8> = numbers
            .flat_map(|number| {
                let number = u32::try_from(number).unwrap();
                number.wrapping_mul(0x9e37_79b9).to_le_bytes()
            })
            .collect();
        content.truncate(usize::try_from(bytes).unwrap());
        content
    }

    fn built(content: &[u8]) -> (BuiltTree, Vec<u8>) {
        let (mut builder, mut hashes) = (TreeBuilder::default(), Vec::new());
        let group_bytes = usize::try_from(GROUP_BYTES).unwrap();
        for (number, group) in (0..).zip(content.chunks(group_bytes)) {
            let hash = group_hash(number, group);
            builder.add(hash);
            hashes.extend(hash);
        }
        (builder.end().unwrap(), hashes)
    }

    #[test]
    fn the_address_is_the_blake3_hash_of_the_bytes() {
        for bytes in [
            GROUP_BYTES + 1,
            2 * GROUP_BYTES,
            3 * GROUP_BYTES - 5,
            100_000,
            PAGE_HASHES * GROUP_BYTES,
            PAGE_HASHES * GROUP_BYTES + 1,
            2 * PAGE_HASHES * GROUP_BYTES + 70_000,
        ] {
            let content = content(bytes);
            let (tree, hashes) = built(&content);
            assert_eq!(tree.root, *blake3::hash(&content).as_bytes(), "{bytes}");
            let shape = TreeShape::new(bytes);
            let stored = bytes + (hashes.len() + tree.above.len()) as u64;
            assert_eq!(shape.file_bytes(), stored, "{bytes}");
        }
    }

    #[test]
    fn each_page_is_verified_by_the_page_above_it() {
        let content = content(2 * PAGE_HASHES * GROUP_BYTES + 70_000);
        let (tree, hashes) = built(&content);
        let shape = TreeShape::new(content.len() as u64);
        let file = [content, hashes, tree.above].concat();
        let page = |id: PageId| {
            let begin = usize::try_from(shape.position_of(id)).unwrap();
            let bytes = shape.page_bytes(id).unwrap();
            HashPage::decode(&file[begin..begin + bytes]).unwrap()
        };
        let top = shape.top();
        assert_eq!(top.level, 1);
        assert_eq!(page(top).root(), Some(tree.root));
        for number in 0..3 {
            let below = PageId { level: 0, number };
            assert_eq!(shape.above(below), Some(top));
            assert_eq!(page(below).merged().as_ref(), page(top).hash_of(number));
        }
        let outside = [(0, 3), (1, 1), (2, 0), (0, u64::MAX)];
        for (level, number) in outside {
            assert_eq!(shape.page_bytes(PageId { level, number }), None);
        }
    }

    #[test]
    fn a_content_of_16_tib_has_three_levels() {
        let shape = TreeShape::new(1 << 44);
        assert_eq!((shape.groups(), shape.top().level), (1 << 30, 2));
        assert!(shape.file_bytes() - shape.bytes() < shape.bytes() / 500);
        let last = TreeShape::page_of(shape.groups() - 1);
        let above = shape.above(last).unwrap();
        assert_eq!(shape.above(above), Some(shape.top()));
        assert_eq!(shape.above(shape.top()), None);
    }

    #[test]
    fn the_last_group_may_be_shorter() {
        let shape = TreeShape::new(3 * GROUP_BYTES - 5);
        assert_eq!(shape.bytes_of(&(0..1)), GROUP_BYTES);
        assert_eq!(shape.bytes_of(&(1..3)), 2 * GROUP_BYTES - 5);
        assert_eq!(shape.bytes_of(&(3..9)), 0);
    }
}
