//! The oracle: it knows all requests and answers, and checks the values that the mesh shows.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use meshwork_crdt::Dot;
use meshwork_sync::Key;

use super::book::{Book, Finding};
use super::{Effect, Failure, Look, Placement, Request, Seen, Violation, Write, Wrong};

/// All requests of clients to a mesh with their answers, and the checks that follow from them.
///
/// A write that failed or timed out may have happened, but a write that was refused may not. Every
/// answer is checked as it arrives, against the claims of the [`Placement`]. [`Oracle::check_end`]
/// checks the final state of all nodes.
///
/// An oracle belongs to one thread. Share it by reference or in an `Rc`.
#[derive(Debug)]
pub struct Oracle {
    placement: Placement,
    known: RefCell<KnownKey>,
}

#[derive(Debug, Default)]
struct KnownKey {
    books: BTreeMap<Key, Book>,
    dots: BTreeMap<Dot, (Key, usize)>,
    violations: Vec<Violation>,
    tally: Tally,
    /// When the disks of nodes are full.
    full_disks: Vec<(u32, Range<Duration>)>,
}

/// Identifies a write until it is answered.
#[derive(Clone, Debug)]
pub struct WriteId {
    key: Key,
    index: usize,
}

/// The number of requests, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Writes that are stored on fewer replicas than their level requires.
    pub kept: u64,
    /// Writes that may have happened.
    pub unknown: u64,
    /// Writes that were refused.
    pub refused: u64,
    /// Reads with an answer.
    pub read: u64,
    /// Reads without an answer.
    pub unread: u64,
}

/// The values of all keys on all nodes.
pub type Shows = BTreeMap<u32, BTreeMap<Key, Seen>>;

impl Oracle {
    /// The most violations that are kept. After the first ones, the others say little.
    pub const VIOLATIONS_MAX: usize = 20;

    /// Creates an oracle for a mesh with this placement of keys.
    #[must_use]
    pub fn new(placement: Placement) -> Self {
        let known = RefCell::default();
        Self { placement, known }
    }

    /// Records that the disk of a node will be full for a while.
    ///
    /// Its reads then merge changes of other replicas that the node cannot keep, so that a later
    /// read of its own copy may show less.
    pub fn expect_full_disk(&self, node: u32, during: Range<Duration>) {
        self.known.borrow_mut().full_disks.push((node, during));
    }

    /// Records a write that is about to be made.
    pub fn begin_write(&self, key: &Key, request: Request, effect: Effect) -> WriteId {
        let mut known = self.known.borrow_mut();
        let book = known.books.entry(key.clone()).or_default();
        let index = book.begin(Write::new(request, effect));
        let key = key.clone();
        WriteId { key, index }
    }

    /// Records the answer to a write, or that the client no longer waits for it.
    pub fn end_write(&self, id: WriteId, now: Duration, answer: Result<Option<Dot>, Failure>) {
        let mut known = self.known.borrow_mut();
        known.tally.count(&answer);
        let dot = answer.as_ref().ok().copied().flatten();
        let WriteId { key, index } = id;
        let book = known.books.entry(key.clone()).or_default();
        let found = book.end(index, now, answer);
        let seen = Seen::default();
        known.report(&key, &Look::Answer, &seen, found);
        let Some(dot) = dot else { return };
        let other = known.dots.insert(dot, (key.clone(), index));
        if let Some((other_key, other)) = other {
            known.report(
                &key,
                &Look::Answer,
                &seen,
                [(Wrong::DotReused(dot), vec![index])],
            );
            let again = (Wrong::DotReused(dot), vec![other]);
            known.report(&other_key, &Look::Answer, &seen, [again]);
        }
    }

    /// Adds the next text of a history that one client alone replays into a key. Returns the number
    /// for [`Effect::Commit`].
    pub fn add_commit(&self, key: &Key, text: &str) -> usize {
        let mut known = self.known.borrow_mut();
        known.books.entry(key.clone()).or_default().add_commit(text)
    }

    /// Checks a read that was answered at `end`.
    pub fn read(&self, key: &Key, request: Request, end: Duration, seen: &Seen) {
        let mut known = self.known.borrow_mut();
        known.tally.read += 1;
        known.look(self.placement, key, &Look::Live(request, end), seen);
    }

    /// Records a read without an answer.
    pub fn read_failed(&self) {
        self.known.borrow_mut().tally.unread += 1;
    }

    /// All keys that clients wrote or tried to write.
    #[must_use]
    pub fn keys(&self) -> Vec<Key> {
        self.known.borrow().books.keys().cloned().collect()
    }

    /// Checks the final state of all nodes, and returns the violations, which are not among
    /// [`Oracle::violations`].
    ///
    /// Call it once the faults have ended, no client writes, and the mesh has had time to converge.
    /// If a key of [`Oracle::keys`] is missing for a node, it counts as empty.
    #[must_use]
    pub fn check_end(&self, shows: &Shows) -> Vec<Violation> {
        let mut known = self.known.borrow_mut();
        let nothing = Seen::default();
        let mut violations = Vec::new();
        for (key, book) in &mut known.books {
            let mut first: Option<(u32, &Seen)> = None;
            for (node, keys) in shows {
                let (node, seen) = (*node, keys.get(key).unwrap_or(&nothing));
                let look = Look::End { node };
                let differs = first.filter(|(_, same)| *same != seen);
                let mut found = Vec::new();
                if first.is_none() || differs.is_some() {
                    found = book.look(self.placement, &look, seen);
                }
                found.extend(differs.map(|(other, shows)| {
                    let shows = shows.clone();
                    (Wrong::Differ { other, shows }, Vec::new())
                }));
                violations.extend(told(book, key, &look, seen, found));
                first = first.or(Some((node, seen)));
            }
        }
        violations.truncate(Self::VIOLATIONS_MAX);
        violations
    }

    /// The broken promises in the order in which they were found, at most
    /// [`Oracle::VIOLATIONS_MAX`].
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        self.known.borrow().violations.clone()
    }

    /// The number of requests so far.
    #[must_use]
    pub fn tally(&self) -> Tally {
        self.known.borrow().tally
    }
}

impl KnownKey {
    fn look(&mut self, placement: Placement, key: &Key, look: &Look, seen: &Seen) {
        let book = self.books.entry(key.clone()).or_default();
        let is_full = |(node, during): &(u32, Range<Duration>)| match look {
            Look::Live(request, end) => {
                *node == request.node && request.start < during.end && during.start <= *end
            }
            Look::End { .. } | Look::Answer => false,
        };
        let found = match self.full_disks.iter().any(is_full) {
            // Nothing follows from this read, because the next one may lack the merged changes.
            true => book.check(placement, look, seen).0,
            false => book.look(placement, look, seen),
        };
        self.report(key, look, seen, found);
    }

    fn report(
        &mut self,
        key: &Key,
        look: &Look,
        seen: &Seen,
        found: impl IntoIterator<Item = Finding>,
    ) {
        let Some(book) = self.books.get(key) else {
            return;
        };
        let found = told(book, key, look, seen, found);
        self.violations.extend(found);
        self.violations.truncate(Oracle::VIOLATIONS_MAX);
    }
}

/// Turns findings into violations, which contain all details for an investigation.
fn told(
    book: &Book,
    key: &Key,
    look: &Look,
    seen: &Seen,
    found: impl IntoIterator<Item = Finding>,
) -> Vec<Violation> {
    let tell = |(wrong, writes): Finding| {
        let older = writes.len().saturating_sub(WRITES_SHOWN);
        let writes = writes.into_iter().skip(older);
        Violation {
            key: key.clone(),
            wrong,
            look: *look,
            seen: seen.clone(),
            writes: writes
                .filter_map(|index| book.write(index).cloned())
                .collect(),
        }
    };
    found.into_iter().map(tell).collect()
}

impl Tally {
    fn count(&mut self, answer: &Result<Option<Dot>, Failure>) {
        *match answer {
            Ok(_) => &mut self.acknowledged,
            Err(Failure::Kept(_)) => &mut self.kept,
            Err(Failure::Unknown(_)) => &mut self.unknown,
            Err(Failure::Refused(_)) => &mut self.refused,
        } += 1;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            acknowledged,
            kept,
            unknown,
            refused,
            read,
            unread,
        } = self;
        write!(
            f,
            "writes: {acknowledged} acknowledged, {kept} kept, {unknown} unknown, {refused} refused; \
             reads: {read} answered, {unread} not"
        )
    }
}

/// The most writes that a violation lists. It lists the latest ones.
const WRITES_SHOWN: usize = 40;
