//! Merge functions under test that do not belong to a type yet.

use alloc::vec::Vec;
use core::fmt::{self, Debug};

use proptest::strategy::BoxedStrategy;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::history::{By, Write};
use super::subject::Subject;

/// A [`Subject`] that consists of a few functions, for a merge that is still being designed.
///
/// [`Sketch::new`] sets defaults for all fields that a merge may not need: no model, the encoding
/// of postcard, and the whole value for `delta_since`.
#[derive(Clone, Copy)]
pub struct Sketch<S, O, V = ()> {
    /// Returns a generator of operations.
    pub ops: fn() -> BoxedStrategy<O>,
    /// Applies an operation and returns the delta, or `None` if the operation is refused.
    pub write: fn(&mut S, &By, &O) -> Option<S>,
    /// Joins the second value into the first.
    pub join: fn(&mut S, &S),
    /// Returns the value as an application reads it.
    pub view: fn(&S) -> V,
    /// Returns the value that the model expects after these writes, or `None` if the model does not
    /// define it.
    pub expected: fn(&[Write<O>]) -> Option<V>,
    /// Returns the delta that a peer lacks. The second value is that of the peer.
    pub delta_since: fn(&S, &S) -> Option<S>,
    /// Encodes a value.
    pub encode: fn(&S) -> Vec<u8>,
    /// Decodes a value, or returns `None` if the bytes are malformed.
    pub decode: fn(&[u8]) -> Option<S>,
    /// Returns the digest that two nodes compare. Without this function, they compare encodings.
    pub digest: Option<fn(&S) -> Vec<u8>>,
}

impl<S, O, V> Sketch<S, O, V>
where
    S: Clone + Default + PartialEq + Debug + Serialize + DeserializeOwned,
    V: Default,
{
    /// Returns a sketch with functions that write and join a value, and defaults for the rest.
    ///
    /// # Panics
    /// The default encoding panics if serde does not know the length of a value in advance. Plain
    /// data always has a known length.
    pub const fn new(
        ops: fn() -> BoxedStrategy<O>,
        write: fn(&mut S, &By, &O) -> Option<S>,
        join: fn(&mut S, &S),
    ) -> Self {
        Self {
            ops,
            write,
            join,
            view: |_| V::default(),
            expected: |_| None,
            delta_since: |state, _| Some(state.clone()),
            encode: |state| postcard::to_vec(state).expect("plain data always encodes"),
            decode: |bytes| {
                let (state, rest) = postcard::take_from_bytes::<S>(bytes).ok()?;
                let again = postcard::to_vec(&state).ok()?;
                (rest.is_empty() && again == bytes).then_some(state)
            },
            digest: None,
        }
    }

    /// Adds a model: the function that reads a value, and the one that computes the expected
    /// result.
    #[must_use]
    pub const fn reads(
        mut self,
        view: fn(&S) -> V,
        expected: fn(&[Write<O>]) -> Option<V>,
    ) -> Self {
        (self.view, self.expected) = (view, expected);
        self
    }
}

impl<S, O, V> Subject for Sketch<S, O, V>
where
    S: Clone + Default + PartialEq + Debug,
    O: Clone + Debug + 'static,
    V: PartialEq + Debug,
{
    type State = S;
    type Op = O;
    type View = V;

    fn start(&self) -> S {
        S::default()
    }

    fn ops(&self) -> BoxedStrategy<O> {
        (self.ops)()
    }

    fn write(&self, state: &mut S, by: &By, op: &O) -> Option<S> {
        (self.write)(state, by, op)
    }

    fn join(&self, state: &mut S, other: &S) {
        (self.join)(state, other);
    }

    fn view(&self, state: &S) -> V {
        (self.view)(state)
    }

    fn expected(&self, writes: &[Write<O>]) -> Option<V> {
        (self.expected)(writes)
    }

    fn delta_since(&self, state: &S, peer: &S) -> Option<S> {
        (self.delta_since)(state, peer)
    }

    fn encode(&self, state: &S) -> Vec<u8> {
        (self.encode)(state)
    }

    fn decode(&self, bytes: &[u8]) -> Option<S> {
        (self.decode)(bytes)
    }

    fn digest(&self, state: &S) -> Vec<u8> {
        self.digest.unwrap_or(self.encode)(state)
    }
}

impl<S, O, V> Debug for Sketch<S, O, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sketch").finish_non_exhaustive()
    }
}
