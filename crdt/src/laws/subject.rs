//! The interface between the law kit and a type under test.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

use proptest::strategy::BoxedStrategy;

use super::history::{By, Write};

/// A type under test, with the functions that write, join, read and encode its values.
pub trait Subject {
    /// The type of a value and of its deltas.
    type State: Clone + PartialEq + Debug;
    /// The type of an operation, which changes a value.
    type Op: Clone + Debug + 'static;
    /// The result of a read, which is compared with the model; `()` if there is no model.
    type View: PartialEq + Debug;

    /// Returns the value before the first write.
    fn start(&self) -> Self::State;

    /// Returns a generator of operations.
    ///
    /// Few and small operations are best, because concurrent writes then often change the same part
    /// of the value.
    fn ops(&self) -> BoxedStrategy<Self::Op>;

    /// Applies `op` to the value and returns the delta.
    ///
    /// Returns `None` if the operation is refused. The value must then be unchanged.
    fn write(&self, state: &mut Self::State, by: &By, op: &Self::Op) -> Option<Self::State>;

    /// Joins `other` into the value.
    fn join(&self, state: &mut Self::State, other: &Self::State);

    /// Returns the value as an application reads it.
    fn view(&self, state: &Self::State) -> Self::View;

    /// Returns the value that an application should read after these writes.
    ///
    /// Each write stands after all writes that its writer had seen. Returns `None` if the model
    /// does not define the result of these writes. The kit asks only about causally closed
    /// histories; [`judge`](Self::judge) covers the others.
    ///
    /// The simplest model is a sequential one: see [`in_turn`](super::in_turn).
    fn expected(&self, writes: &[Write<Self::Op>]) -> Option<Self::View>;

    /// Checks any state against a model or an invariant, also a state with causal gaps.
    ///
    /// A replica has a gap if it has received a write, but not an earlier write that the writer had
    /// seen. `received` has the writes that were joined into the state, and `all` has every write
    /// of the history, both in the order of the history. A delta may carry effects of earlier
    /// writes, so a state can show more than `received`.
    ///
    /// The default implementation accepts every state.
    ///
    /// # Errors
    /// The reason why the state is wrong, for the report.
    fn judge(
        &self,
        state: &Self::State,
        received: &[Write<Self::Op>],
        all: &[Write<Self::Op>],
    ) -> Result<(), String> {
        _ = (state, received, all);
        Ok(())
    }

    /// Returns the delta that a peer lacks, or `None` if it lacks nothing.
    ///
    /// The default implementation returns the whole value as the delta.
    fn delta_since(&self, state: &Self::State, peer: &Self::State) -> Option<Self::State> {
        let mut whole = peer.clone();
        self.join(&mut whole, state);
        (whole != *peer).then(|| state.clone())
    }

    /// Returns the canonical encoding of the value: equal values have equal bytes.
    fn encode(&self, state: &Self::State) -> Vec<u8>;

    /// Decodes a value from bytes that may come from an untrusted peer.
    ///
    /// Returns `None` if the bytes are not the encoding of a value.
    fn decode(&self, bytes: &[u8]) -> Option<Self::State>;

    /// Returns the digest that two nodes compare to find out whether their values are equal.
    ///
    /// The default implementation returns the encoding.
    fn digest(&self, state: &Self::State) -> Vec<u8> {
        self.encode(state)
    }

    /// Returns the Rust expression of this subject for the test that a failure prints.
    ///
    /// By default, the test calls a function `subject()`. [`law_tests!`](crate::law_tests) replaces
    /// this call with its own argument.
    fn in_rust(&self) -> Option<String> {
        None
    }

    /// Returns the join of two values.
    fn joined(&self, a: &Self::State, b: &Self::State) -> Self::State {
        let mut joined = a.clone();
        self.join(&mut joined, b);
        joined
    }
}
