//! Deadlines of objects.

use alloc::vec::Vec;

use crate::kinds::{Operated, Operation, shape_of_store, wire_of_store};
use crate::{CausalContext, Dot, DotFun, DotStore, Edit, Limits, Merges, Op, Stamp};

/// The deadlines of an object, each with the writes that it covers.
///
/// A deadline covers all writes that its writer had seen. Deadlines are stored beside the object's
/// value, and every write that has seen a deadline replaces it. A write that has not seen the
/// deadline, because it was concurrent or by a release without deadlines, is not covered, and the
/// object stays. See [`Object::expires_ms`](crate::Object::expires_ms).
///
/// A deadline has one live dot, with about 30 bytes if one replica wrote the value last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expiry(DotFun<(u64, Vec<u8>)>);

shape_of_store!(Expiry);
wire_of_store!(Expiry);

/// The first byte of the [mark of an expiry](crate::renewal). No context begins with it, so earlier
/// releases take a mark for a deadline that covers nothing.
pub(crate) const MARK: u8 = 0;

/// The time for which an expired counter or collection waits for a renewal.
pub const RENEWAL_WAIT_MS: u64 = 7 * 86_400_000;

impl Expiry {
    pub(crate) fn of(dot: Dot, at_ms: u64, bytes: Vec<u8>) -> Self {
        Self(DotFun::of(dot, (at_ms, bytes)))
    }

    /// Returns the deadlines and the marks.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Dot, u64, &[u8])> {
        self.0.iter().map(|(dot, it)| (dot, it.0, it.1.as_slice()))
    }

    /// Returns the dots of the deadlines, which a write replaces. Marks stay.
    pub(crate) fn deadline_dots(&self) -> impl Iterator<Item = Dot> {
        let deadlines = self.entries().filter(|it| it.2.first() != Some(&MARK));
        deadlines.map(|it| it.0)
    }

    pub(crate) fn without_marks(&self) -> Self {
        let deadlines = CausalContext::from_dots(self.deadline_dots());
        self.kept(&mut |dot| deadlines.contains(dot))
    }

    /// Returns the latest deadline, in milliseconds since 1970.
    #[must_use]
    pub fn latest_ms(&self) -> Option<u64> {
        self.0.iter().map(|(_, (at_ms, _))| *at_ms).max()
    }

    /// Returns the earliest deadline, at which a replica that lacks the others expires the object.
    #[doc(hidden)]
    #[must_use]
    pub fn earliest_ms(&self) -> Option<u64> {
        self.without_marks().entries().map(|it| it.1).min()
    }

    /// Sets a deadline for the writes in `covers`, and replaces all present deadlines.
    #[must_use]
    pub fn put(&self, dot: Dot, at_ms: u64, covers: &CausalContext) -> Edit<Self> {
        Edit::over(Self::of(dot, at_ms, covers.encode()), &self.without_marks())
    }

    /// Returns the dot and the time of each deadline, and the writes that it covers. Deadlines that
    /// cannot be decoded cover nothing.
    pub(crate) fn covered(&self) -> impl Iterator<Item = (Dot, u64, CausalContext)> + '_ {
        self.entries().filter_map(|(dot, at_ms, covers)| {
            Some((
                dot,
                at_ms,
                CausalContext::decode(covers, &Limits::LOCAL).ok()?,
            ))
        })
    }

    /// Returns the last deadline of a single writer, with other covered writes.
    pub(crate) fn with_covers(&self, change: impl Fn(&CausalContext) -> CausalContext) -> Self {
        let last = self.covered().last().zip(self.latest_ms());
        last.map_or_else(Self::default, |((dot, _, covers), at_ms)| {
            Self::of(dot, at_ms, change(&covers).encode())
        })
    }

    /// Returns whether one deadline covers everything that an object has seen. The dots of its
    /// values then need not be compared with the deadlines.
    pub(crate) fn covers_all(&self, seen: &CausalContext) -> bool {
        self.covered().any(|(dot, _, mut covers)| {
            covers.insert(dot);
            covers.is_superset(seen)
        })
    }

    /// Returns whether the deadlines cover every live dot.
    pub(crate) fn covers(&self, live: &impl DotStore) -> bool {
        let covers: Vec<CausalContext> = self.covered().map(|it| it.2).collect();
        if covers.is_empty() {
            return live.is_empty();
        }
        let mut all = true;
        live.visit(&mut |dot| all &= covers.iter().any(|covers| covers.contains(dot)));
        all
    }
}

impl Operated for Expiry {
    fn operate(&self, stamp: &Stamp, op: &Op, _: &Merges) -> Operation<Self> {
        if let Op::Expire { at_ms, covers } = op {
            return Ok(Some(self.put(stamp.dot, *at_ms, covers)));
        }
        Ok(None)
    }
}
