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

impl Expiry {
    /// Returns the latest deadline, in milliseconds since 1970.
    #[must_use]
    pub fn latest_ms(&self) -> Option<u64> {
        self.0.iter().map(|(_, (at_ms, _))| *at_ms).max()
    }

    /// Returns the earliest deadline, at which a replica that lacks the others expires the object.
    #[doc(hidden)]
    #[must_use]
    pub fn earliest_ms(&self) -> Option<u64> {
        self.0.iter().map(|(_, (at_ms, _))| *at_ms).min()
    }

    /// Sets a deadline for the writes in `covers`, and replaces all present deadlines.
    #[must_use]
    pub fn put(&self, dot: Dot, at_ms: u64, covers: &CausalContext) -> Edit<Self> {
        Edit::over(Self(DotFun::of(dot, (at_ms, covers.encode()))), self)
    }

    /// Returns the writes that each deadline covers, and the dot of the deadline. Deadlines that
    /// cannot be decoded cover nothing.
    fn covered(&self) -> impl Iterator<Item = (Dot, CausalContext)> + '_ {
        let decode = |covers: &Vec<u8>| CausalContext::decode(covers, &Limits::LOCAL).ok();
        let deadlines = self.0.iter();
        deadlines.filter_map(move |(dot, (_, covers))| Some((dot, decode(covers)?)))
    }

    /// Returns the last deadline of a single writer, with other covered writes.
    pub(crate) fn with_covers(&self, change: impl Fn(&CausalContext) -> CausalContext) -> Self {
        let last = self.covered().last().zip(self.latest_ms());
        last.map_or_else(Self::default, |((dot, covers), at_ms)| {
            Self(DotFun::of(dot, (at_ms, change(&covers).encode())))
        })
    }

    /// Returns whether one deadline covers everything that an object has seen. The dots of its
    /// values then need not be compared with the deadlines.
    pub(crate) fn covers_all(&self, seen: &CausalContext) -> bool {
        self.covered().any(|(dot, mut covers)| {
            covers.insert(dot);
            covers.is_superset(seen)
        })
    }

    /// Returns whether the deadlines cover every live dot.
    pub(crate) fn covers(&self, live: &impl DotStore) -> bool {
        let covers: Vec<CausalContext> = self.covered().map(|(_, covers)| covers).collect();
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
