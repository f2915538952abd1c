//! Sketches with a check of every state.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

use proptest::strategy::BoxedStrategy;

use super::history::{By, Write};
use super::sketch::Sketch;
use super::subject::Subject;

impl<S, O, V> Sketch<S, O, V>
where
    S: Clone + Default + PartialEq + Debug,
    O: Clone + Debug + 'static,
    V: PartialEq + Debug,
{
    /// Adds a check of every state, also of states with causal gaps; see [`Subject::judge`].
    pub fn judged(
        self,
        judge: impl Fn(&S, &[Write<O>], &[Write<O>]) -> Result<(), String>,
    ) -> impl Subject<State = S, Op = O, View = V> {
        Judged(self, judge)
    }
}

struct Judged<S, O, V, J>(Sketch<S, O, V>, J);

impl<S, O, V, J> Subject for Judged<S, O, V, J>
where
    S: Clone + Default + PartialEq + Debug,
    O: Clone + Debug + 'static,
    V: PartialEq + Debug,
    J: Fn(&S, &[Write<O>], &[Write<O>]) -> Result<(), String>,
{
    type State = S;
    type Op = O;
    type View = V;

    fn judge(&self, state: &S, received: &[Write<O>], all: &[Write<O>]) -> Result<(), String> {
        (self.1)(state, received, all)
    }

    fn start(&self) -> S {
        self.0.start()
    }

    fn ops(&self) -> BoxedStrategy<O> {
        self.0.ops()
    }

    fn write(&self, state: &mut S, by: &By, op: &O) -> Option<S> {
        self.0.write(state, by, op)
    }

    fn join(&self, state: &mut S, other: &S) {
        self.0.join(state, other);
    }

    fn view(&self, state: &S) -> V {
        self.0.view(state)
    }

    fn expected(&self, writes: &[Write<O>]) -> Option<V> {
        self.0.expected(writes)
    }

    fn delta_since(&self, state: &S, peer: &S) -> Option<S> {
        self.0.delta_since(state, peer)
    }

    fn encode(&self, state: &S) -> Vec<u8> {
        self.0.encode(state)
    }

    fn decode(&self, bytes: &[u8]) -> Option<S> {
        self.0.decode(bytes)
    }

    fn digest(&self, state: &S) -> Vec<u8> {
        self.0.digest(state)
    }
}
