//! Finds the groups of a content in an earlier version of its file, at any offset.
//!
//! A holder sends a rolling sum of each group, and the receiver moves a window over its earlier
//! version. Sums are only hints: each group is verified by the hash tree like one from the network.
//!
//! Source: Tridgell, Mackerras, "The rsync algorithm" (1996). Where this differs: the receiver
//! searches, as in zsync, so the holder needs no earlier version. If all groups of a page are found,
//! the receiver computes the page instead of fetching it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::pieces::in_memory;
use super::stored::{AddContent, ReadContent, StoredContent};
use super::tree::{GROUP_BYTES, HASHED_GROUPS, PAGE_HASHES, PageId, TreeShape, group_hash};

/// The search for one section of a content in an earlier version. All its methods may block.
#[derive(Debug)]
pub struct ContentReuse {
    content: Arc<StoredContent>,
    earlier: BufferedContent,
    section: Range<u64>,
    /// The sum of each group.
    sums: BTreeMap<u64, u64>,
    /// For each sum, its position in the earlier version.
    found: BTreeMap<u64, Option<u64>>,
}

/// Reads a content at any position.
#[derive(Debug)]
struct BufferedContent {
    content: Arc<StoredContent>,
    start: u64,
    bytes: Vec<u8>,
}

/// The number of groups in a section, which bounds the memory and the wait of a reader: 256 MiB.
pub const SECTION_GROUPS: u64 = 16 * PAGE_HASHES;
/// The distance around a section within which its groups are found.
const MARGIN_BYTES: u64 = 64 << 20;
/// The base of the polynomial sum, modulo 2^64.
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
/// The number of leading bits of a sum by which most positions are rejected.
const FILTER_BITS: u32 = 20;

impl StoredContent {
    /// Returns the sums of the groups of a page, in eight bytes each.
    pub fn sums(&self, page: u64) -> Result<Vec<u8>, ReadContent> {
        let mut sums = Vec::new();
        for group in groups_of(self.shape(), page) {
            sums.extend(sum_of(&self.read(group..group + 1)?).to_le_bytes());
        }
        Ok(sums)
    }
}

impl ContentReuse {
    pub fn new(content: Arc<StoredContent>, earlier: Arc<StoredContent>, section: u64) -> Self {
        let end = content.shape().groups().min((section + 1) * SECTION_GROUPS);
        Self {
            content,
            earlier: BufferedContent {
                content: earlier,
                start: 0,
                bytes: Vec::new(),
            },
            section: section * SECTION_GROUPS..end,
            sums: BTreeMap::new(),
            found: BTreeMap::new(),
        }
    }

    /// Returns the pages above those of the section, from the top. The content needs them first.
    pub fn upper_pages(&self) -> Vec<PageId> {
        let above = |page: &PageId| self.content.shape().above(*page);
        let lowest = above(&TreeShape::page_of(self.section.start));
        let mut pages = Vec::from_iter(std::iter::successors(lowest, above));
        pages.reverse();
        pages
    }

    /// Returns the numbers of the pages with missing groups.
    pub fn open_pages(&self) -> Vec<u64> {
        let pages = self.section.start / PAGE_HASHES..self.section.end.div_ceil(PAGE_HASHES);
        let is_open = |page: &u64| !self.content.has(&groups_of(self.content.shape(), *page));
        pages.filter(is_open).collect()
    }

    /// Takes in the [sums](StoredContent::sums) of a page.
    pub fn add_sums(&mut self, page: u64, sums: &[u8]) {
        for (group, sum) in groups_of(self.content.shape(), page).zip(sums.as_chunks().0) {
            self.sums.insert(group, u64::from_le_bytes(*sum));
            self.found.insert(u64::from_le_bytes(*sum), None);
        }
    }

    /// Searches the earlier version. Returns the pages to fetch before [`copy`](Self::copy).
    pub fn search(&mut self) -> io::Result<Vec<PageId>> {
        self.scan()?;
        let (shape, mut needed) = (self.content.shape(), Vec::new());
        for number in self.open_pages() {
            let (page, mut hashes) = (PageId { level: 0, number }, Vec::new());
            for group in groups_of(shape, number) {
                hashes.extend(self.bytes_of(group)?.map(|bytes| group_hash(group, bytes)));
            }
            let is_missing = !hashes.is_empty() && self.content.read_page(page).is_none();
            if is_missing && self.content.add_page(page, hashes.as_flattened()).is_err() {
                needed.push(page);
            }
        }
        Ok(needed)
    }

    /// Adds the groups that were found, unless only their sums are equal.
    pub fn copy(&mut self) -> io::Result<()> {
        let content = Arc::clone(&self.content);
        for group in self.section.clone() {
            if let Some(bytes) = self.bytes_of(group)?
                && let Err(AddContent::Io(error)) = content.add_groups(group, bytes)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    fn bytes_of(&mut self, group: u64) -> io::Result<Option<&[u8]>> {
        let at = self.sums.get(&group).and_then(|sum| *self.found.get(sum)?);
        let bytes = self.content.shape().bytes_of(&(group..group + 1));
        at.map(|at| self.earlier.read(at, bytes)).transpose()
    }

    fn scan(&mut self) -> io::Result<()> {
        let slot = |sum: u64| (sum >> (64 - FILTER_BITS)) as usize;
        let mut filter = vec![false; 1 << FILTER_BITS];
        for sum in self.found.keys() {
            if let Some(is_wanted) = filter.get_mut(slot(*sum)) {
                *is_wanted = true;
            }
        }
        let mut note = |sum: u64, at: u64| {
            filter.get(slot(sum)) == Some(&true)
                && self
                    .found
                    .get_mut(&sum)
                    .map(|found| *found = Some(at))
                    .is_some()
        };
        let weight = (0..GROUP_BYTES).fold(1, |weight, _| FACTOR.wrapping_mul(weight));
        let length = self.earlier.content.id().bytes;
        let end = length.min(self.section.end * GROUP_BYTES + MARGIN_BYTES);
        let mut at = (self.section.start * GROUP_BYTES).saturating_sub(MARGIN_BYTES);
        while at + GROUP_BYTES <= end {
            let bytes = self.earlier.read(at, 8 * GROUP_BYTES)?;
            let (window, ahead) = bytes.split_at(in_memory(GROUP_BYTES)?);
            let (mut sum, mut moves) = (sum_of(window), bytes.iter().zip(ahead));
            loop {
                if note(sum, at) {
                    at += GROUP_BYTES;
                    break;
                }
                at += 1;
                let Some((old, new)) = moves.next() else {
                    break;
                };
                sum = append(sum.wrapping_sub(weight.wrapping_mul((*old).into())), *new);
            }
        }
        // A short last group is looked for only at the end.
        let at = length - self.content.id().bytes % GROUP_BYTES;
        if at < length {
            note(sum_of(self.earlier.read(at, GROUP_BYTES)?), at);
        }
        Ok(())
    }
}

impl BufferedContent {
    /// Returns this number of bytes from a position on, or fewer at the end.
    fn read(&mut self, at: u64, bytes: u64) -> io::Result<&[u8]> {
        let shape = self.content.shape();
        let end = shape.bytes().min(at + bytes);
        if at < self.start || end > self.start + self.bytes.len() as u64 {
            let first = at / GROUP_BYTES;
            let groups = first..shape.groups().min(end / GROUP_BYTES + HASHED_GROUPS);
            self.bytes = self.content.read(groups).map_err(io::Error::other)?;
            self.start = first * GROUP_BYTES;
        }
        let range = in_memory(at - self.start)?..in_memory(end - self.start)?;
        Ok(self.bytes.get(range).unwrap_or_default())
    }
}

fn groups_of(shape: TreeShape, page: u64) -> Range<u64> {
    let first = |page: u64| page.saturating_mul(PAGE_HASHES).min(shape.groups());
    first(page)..first(page.saturating_add(1))
}

fn sum_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| append(sum, *byte))
}

const fn append(sum: u64, byte: u8) -> u64 {
    sum.wrapping_add(byte as u64).wrapping_mul(FACTOR)
}
