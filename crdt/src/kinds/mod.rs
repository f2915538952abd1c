//! The kinds of values, each a thin layer over a dot store.
//!
//! The recipe "Add a kind of value" in `docs/recipes.md` lists all places that a new kind needs,
//! also in the other crates.

use crate::{ApplyOp, Edit, Op, Stamp};

mod bounded;
mod chunked;
mod counter;
mod custom;
pub(crate) mod document;
pub(crate) mod expiry;
mod extreme;
mod fenced;
mod flag;
mod kind;
mod leaf;
mod ledger;
mod map;
mod opaque;
mod place;
mod places;
mod register;
mod sequence;
mod set;
mod value;

pub use bounded::{BoundedCounter, NoRights};
pub use counter::{GCounter, PnCounter};
pub use custom::{Custom, Decode, Encode, Lattice, MergeFn, MergeRefused, Merges};
pub use document::Document;
pub use expiry::Expiry;
pub use extreme::{Max, Min};
pub use fenced::{Fenced, FencedOff};
pub use flag::{DwFlag, EwFlag};
pub use kind::{Kind, ParseKind};
pub(crate) use leaf::Leaf;
pub use map::OrMap;
pub use opaque::{Opaque, Shape};
pub use register::MvRegister;
pub use sequence::{EditSequence, Sequence};
pub use set::{AwSet, GSet, RwSet};
pub use value::Value;

/// A kind with operations, which are defined in its own file.
pub(crate) trait Operated: Sized {
    /// Computes the effect of `op` on the value, which itself stays unchanged. Returns `None` if
    /// `op` is for another kind.
    fn operate(&self, stamp: &Stamp, op: &Op, merges: &Merges) -> Operation<Self>;
}

/// The effect of an operation on a value, or `None` if the operation is for another kind.
pub(crate) type Operation<K> = Result<Option<Edit<K>>, ApplyOp>;

/// Implements `DotStore` for a kind with the methods of its inner store.
macro_rules! shape_of_store {
    ($kind:ty $(, $parameter:ident: $($bound:path),+)?) => {
        impl$(<$parameter: $($bound +)+>)? $crate::DotStore for $kind {
            fn join(&mut self, other: &Self, contexts: &$crate::Contexts<'_>) {
                self.0.join(&other.0, contexts);
            }

            fn has_entries_of(&self, part: &Self) -> bool {
                self.0.has_entries_of(&part.0)
            }

            fn visit(&self, visitor: &mut dyn FnMut($crate::Dot)) {
                self.0.visit(visitor);
            }

            fn retain(&mut self, keep: &mut dyn FnMut($crate::Dot) -> bool) {
                self.0.retain(keep);
            }

            fn kept(&self, keep: &mut dyn FnMut($crate::Dot) -> bool) -> Self {
                Self(self.0.kept(keep))
            }

            fn is_empty(&self) -> bool {
                $crate::DotStore::is_empty(&self.0)
            }

            fn show_sums(&self, show: &mut dyn FnMut(&$crate::Receipt)) {
                self.0.show_sums(show);
            }

            fn note_receipts(&mut self, receipts: &$crate::Receipts) {
                self.0.note_receipts(receipts);
            }
        }
    };
}
pub(crate) use shape_of_store;

/// Implements the encoding of a kind with that of its inner store.
macro_rules! wire_of_store {
    ($kind:ty) => {
        impl $crate::wire::Wire for $kind {
            fn write(&self, writer: &mut $crate::wire::StoreWriter) {
                self.0.write(writer);
            }

            fn read(
                reader: &mut $crate::wire::StoreReader<'_>,
                depth: usize,
            ) -> Result<Self, $crate::DecodeObject> {
                $crate::wire::Wire::read(reader, depth).map(Self)
            }
        }
    };
}
pub(crate) use wire_of_store;

/// Defines `len` and `is_empty` for a kind with several parts.
macro_rules! len_of_store {
    ($kind:ty, $parts:literal) => {
        impl $kind {
            #[doc = concat!("Returns the number of ", $parts, ".")]
            #[must_use]
            pub fn len(&self) -> usize {
                self.0.len()
            }

            #[doc = concat!("Returns whether there are no ", $parts, ".")]
            #[must_use]
            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }
        }
    };
}
pub(crate) use len_of_store;
