//! Values of kinds that an application defines.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use crate::kinds::{Operation, shape_of_store, wire_of_store};
use crate::{CausalContext, Dot, DotFun, Edit, Op};

/// A value of a kind that an application defines, stored as payloads that nodes need not
/// understand.
///
/// Concurrent payloads are stored side by side. Reading returns their join, and a write by a node
/// that knows the kind replaces all payloads that it has seen by their join. A node that does not
/// know the kind stores and forwards the payloads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Custom(DotFun<Vec<u8>>);

shape_of_store!(Custom);
wire_of_store!(Custom);

impl Custom {
    /// Returns the payloads that no write has joined yet, ordered by dot.
    pub fn payloads(&self) -> impl Iterator<Item = (Dot, &[u8])> + '_ {
        self.0
            .iter()
            .map(|(dot, payload)| (dot, payload.as_slice()))
    }

    /// Returns the join of all payloads, without those that the merge function refuses.
    ///
    /// The result is `None` if no payload remains or the tag is not registered.
    #[must_use]
    pub fn joined(&self, tag: u16, merges: &Merges) -> Option<Vec<u8>> {
        let merge = merges.get(tag)?;
        let mut joined = None;
        for (_, payload) in self.payloads() {
            joined = merge(joined.as_deref().unwrap_or(payload), payload)
                .ok()
                .or(joined);
        }
        joined
    }

    /// Computes the effect of `op` on a value with this tag. Returns `None` if `op` is for another
    /// kind.
    pub(crate) fn operate(&self, tag: u16, dot: Dot, op: &Op, merges: &Merges) -> Operation<Self> {
        if let Op::Merge {
            tag: wanted,
            payload,
        } = op
            && *wanted == tag
        {
            return Ok(Some(self.merge(dot, tag, payload, merges)?));
        }
        Ok(None)
    }

    /// Joins a payload into the value.
    ///
    /// Present payloads that the merge function refuses stay beside the result.
    ///
    /// # Errors
    /// [`MergeRefused`] if the merge function refuses `payload` itself.
    pub fn merge(
        &self,
        dot: Dot,
        tag: u16,
        payload: &[u8],
        merges: &Merges,
    ) -> Result<Edit<Self>, MergeRefused> {
        let Some(merge) = merges.get(tag) else {
            return Ok(Edit::nothing(Self(DotFun::of(dot, payload.to_vec()))));
        };
        // Joining the payload with itself changes nothing, but checks that it is a value of this
        // kind.
        let mut joined = merge(payload, payload)?;
        let mut replaces = CausalContext::new();
        for (seen, other) in self.payloads() {
            if let Ok(both) = merge(&joined, other) {
                joined = both;
                replaces.insert(seen);
            }
        }
        Ok(Edit {
            store: Self(DotFun::of(dot, joined)),
            replaces,
        })
    }
}

/// A function that joins two encoded values.
///
/// It must return a result unless it refuses one of the values, and must be commutative,
/// associative and idempotent.
pub type MergeFn = dyn Fn(&[u8], &[u8]) -> Result<Vec<u8>, MergeRefused> + Send + Sync;

/// The merge functions of the application's own kinds, by tag.
///
/// # Examples
/// ```
/// use meshwork_crdt::{Decode, Encode, Lattice, MergeRefused, Merges};
/// struct Highest(u8);
/// impl Lattice for Highest {
///     fn join(&mut self, other: &Self) {
///         self.0 = self.0.max(other.0);
///     }
/// }
/// impl Encode for Highest {
///     fn encode(&self) -> Vec<u8> {
///         vec![self.0]
///     }
/// }
/// impl Decode for Highest {
///     fn decode(bytes: &[u8]) -> Result<Self, MergeRefused> {
///         match bytes {
///             [score] => Ok(Self(*score)),
///             _ => Err(MergeRefused),
///         }
///     }
/// }
/// let mut merges = Merges::default();
/// merges.register::<Highest>(7);
/// ```
#[derive(Clone, Default)]
pub struct Merges(BTreeMap<u16, Arc<MergeFn>>);

impl Merges {
    /// Registers the merge of a type under a tag, and replaces any previous function.
    pub fn register<T: Lattice + Encode + Decode>(&mut self, tag: u16) {
        self.register_fn(tag, |mine, theirs| {
            let mut joined = T::decode(mine)?;
            joined.join(&T::decode(theirs)?);
            Ok(joined.encode())
        });
    }

    /// Registers a merge function for encoded values under a tag, and replaces any previous
    /// function.
    pub fn register_fn<F>(&mut self, tag: u16, merge: F)
    where
        F: Fn(&[u8], &[u8]) -> Result<Vec<u8>, MergeRefused> + Send + Sync + 'static,
    {
        self.0.insert(tag, Arc::new(merge));
    }

    /// Returns whether a function is registered under a tag.
    #[must_use]
    pub fn contains(&self, tag: u16) -> bool {
        self.0.contains_key(&tag)
    }

    pub(crate) fn get(&self, tag: u16) -> Option<&MergeFn> {
        self.0.get(&tag).map(|merge| &**merge)
    }
}

impl fmt::Debug for Merges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// The payload is not a value of its kind.
///
/// Its writer is at fault, and nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the payload is not a valid value of its type")]
pub struct MergeRefused;

/// A type with a join that is commutative, associative and idempotent.
pub trait Lattice {
    /// Joins `other` into this value.
    fn join(&mut self, other: &Self);
}

/// A type with a canonical encoding, in which equal values have equal bytes.
pub trait Encode {
    /// Returns the encoding of the value.
    fn encode(&self) -> Vec<u8>;
}

/// A type that can decode its own encoding.
pub trait Decode: Sized {
    /// Decodes a value. The bytes may come from an untrusted source.
    ///
    /// # Errors
    /// [`MergeRefused`] if the bytes do not encode a value.
    fn decode(bytes: &[u8]) -> Result<Self, MergeRefused>;
}
