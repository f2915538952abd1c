//! Custom types of an application under test.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::type_name;
use core::fmt::Debug;
use core::marker::PhantomData;

use proptest::strategy::BoxedStrategy;

use super::history::{By, Write};
use super::subject::Subject;
use crate::{Decode, Encode, Lattice};

/// A custom type that the law kit can test.
///
/// The type joins, encodes and decodes its values itself. This trait adds the operations, the reads
/// and the model.
pub trait Lawful: Lattice + Encode + Decode + Clone + Default + PartialEq + Debug {
    /// The type of an operation; see [`Subject::Op`].
    type Op: Clone + Debug + 'static;
    /// The result of a read; see [`Subject::View`].
    type View: PartialEq + Debug;

    /// Returns a generator of operations; see [`Subject::ops`].
    fn ops() -> BoxedStrategy<Self::Op>;

    /// Applies an operation and returns its delta; see [`Subject::write`].
    fn write(&mut self, by: &By, op: &Self::Op) -> Option<Self>;

    /// Returns the value as an application reads it; see [`Subject::view`].
    fn view(&self) -> Self::View;

    /// Returns the value that the model expects; see [`Subject::expected`].
    fn expected(writes: &[Write<Self::Op>]) -> Option<Self::View>;

    /// Checks any state, also a state with causal gaps; see [`Subject::judge`].
    ///
    /// # Errors
    /// The reason why the state is wrong, for the report.
    fn judge(&self, received: &[Write<Self::Op>], all: &[Write<Self::Op>]) -> Result<(), String> {
        _ = (received, all);
        Ok(())
    }
}

/// The [`Subject`] that tests a [`Lawful`] type.
#[derive(Clone, Copy, Debug, Default)]
pub struct Of<T>(PhantomData<T>);

impl<T> Of<T> {
    /// Returns the subject for the type.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T: Lawful> Subject for Of<T> {
    type State = T;
    type Op = T::Op;
    type View = T::View;

    fn start(&self) -> T {
        T::default()
    }

    fn ops(&self) -> BoxedStrategy<T::Op> {
        T::ops()
    }

    fn write(&self, state: &mut T, by: &By, op: &T::Op) -> Option<T> {
        state.write(by, op)
    }

    fn join(&self, state: &mut T, other: &T) {
        state.join(other);
    }

    fn view(&self, state: &T) -> T::View {
        state.view()
    }

    fn expected(&self, writes: &[Write<T::Op>]) -> Option<T::View> {
        T::expected(writes)
    }

    fn judge(
        &self,
        state: &T,
        received: &[Write<T::Op>],
        all: &[Write<T::Op>],
    ) -> Result<(), String> {
        state.judge(received, all)
    }

    fn encode(&self, state: &T) -> Vec<u8> {
        state.encode()
    }

    fn decode(&self, bytes: &[u8]) -> Option<T> {
        T::decode(bytes).ok()
    }

    fn in_rust(&self) -> Option<String> {
        let of = without_paths(type_name::<T>());
        Some(format!("meshwork_crdt::laws::Of::<{of}>::new()"))
    }
}

/// Removes the modules from the name of a type: `app::Scores<alloc::string::String>` becomes
/// `Scores<String>`.
fn without_paths(name: &str) -> String {
    let parts = name.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    parts.filter_map(|part| part.rsplit("::").next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_is_named_without_its_modules() {
        assert_eq!(without_paths("app::best::Scores"), "Scores");
        let map = "app::Map<alloc::string::String, (u8, app::Score)>";
        assert_eq!(without_paths(map), "Map<String, (u8, Score)>");
    }
}
