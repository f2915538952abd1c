//! Values of any kind.

use alloc::vec::Vec;

use crate::kinds::{Operated, Operation};
use crate::wire::{StoreReader, StoreWriter, Wire};
use crate::{
    ApplyOp, Contexts, Custom, DecodeObject, Dot, DotStore, Edit, Hlc, Kind, Merges, Op, Opaque,
    Receipt, Receipts, Shape, Stamp,
};

/// The table of kinds, which passes all of its rows to a macro of this crate or of `meshwork`.
///
/// A row starts with the name of a kind in [`Kind`], its type, its getter in
/// [`Object`](crate::Object) and its description. The rest is its encoding: tag, name and shape.
/// The first six kinds are written without a shape, because every release knows them. Tags ascend
/// from row to row, so that kinds have the same order in memory and in bytes.
#[doc(hidden)]
#[macro_export]
macro_rules! kinds {
    ($made:ident) => {
        $made! {
            Flag($crate::EwFlag), as_flag, "flag" => 1, "flag", None;
            Counter($crate::PnCounter), as_counter, "counter" => 2, "counter", None;
            Register($crate::MvRegister<Vec<u8>>), as_register, "register" => 3, "register", None;
            Set($crate::AwSet<Vec<u8>>), as_set, "set" => 4, "set", None;
            Map($crate::OrMap), as_map, "map" => 5, "map", None;
            Document($crate::Document), as_document, "document" => 6, "document", None;
            DwFlag($crate::DwFlag), as_dw_flag, "disable-wins flag" => 7, "dw-flag", Some(Shape::FUN);
            GCounter($crate::GCounter), as_g_counter, "grow-only counter" => 8, "g-counter", Some(Shape::FUN);
            Max($crate::Max), as_max, "greatest number" => 9, "max", Some(Shape::FUN);
            Min($crate::Min), as_min, "least number" => 10, "min", Some(Shape::FUN);
            GSet($crate::GSet<Vec<u8>>), as_g_set, "grow-only set" => 11, "g-set", Some(Shape::SET.in_map());
            RwSet($crate::RwSet<Vec<u8>>), as_rw_set, "remove-wins set" => 12, "rw-set", Some(Shape::FUN.in_map());
            Fenced($crate::Fenced<Vec<u8>>), as_fenced, "fenced value" => 13, "fenced", Some(Shape::FUN);
            BoundedCounter($crate::BoundedCounter), as_bounded_counter, "bounded counter" => 14, "bounded-counter", Some(Shape::FUN);
            Sequence($crate::Sequence), as_sequence, "sequence" => 15, "sequence", Some(Shape::FUN.in_map());
            Expiry($crate::Expiry), as_expiry, "deadline" => 16, "expiry", Some(Shape::FUN);
        }
    };
}

/// Defines the enum of values, and the methods that are the same for all kinds.
macro_rules! values {
    ($($kind:ident($of:ty), $get:ident, $what:literal => $tag:literal, $name:literal, $shape:expr;)+) => {
        /// A value of any kind.
        ///
        /// Objects store values by [`Kind`], so a join always has two values of the same kind.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Value {
            $(
                #[doc = concat!("A ", $what, ".")]
                $kind($of),
            )+
            /// A value of a kind from a later release, with the tag and the shape of the kind.
            Unknown(u8, Shape, Opaque),
            /// A value of the application's own kind with this tag.
            Custom(u16, Custom),
        }

        impl Value {
            /// Creates the empty value of a kind.
            #[must_use]
            pub fn new(kind: Kind) -> Self {
                match kind {
                    $(Kind::$kind => Self::$kind(Default::default()),)+
                    Kind::Unknown(tag, shape) => Self::Unknown(tag, shape, Opaque::new(shape)),
                    Kind::Custom(tag) => Self::Custom(tag, Custom::default()),
                }
            }

            /// Returns the kind of the value.
            #[must_use]
            pub const fn kind(&self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind,)+
                    Self::Unknown(tag, shape, _) => Kind::Unknown(*tag, *shape),
                    Self::Custom(tag, _) => Kind::Custom(*tag),
                }
            }

            pub(crate) fn read(
                reader: &mut StoreReader<'_>,
                kind: Kind,
                depth: usize,
            ) -> Result<Self, DecodeObject> {
                reader.reader.depth(depth)?;
                Ok(match kind {
                    $(Kind::$kind => Self::$kind(Wire::read(reader, depth)?),)+
                    Kind::Unknown(tag, shape) => {
                        Self::Unknown(tag, shape, Opaque::read(reader, shape, depth)?)
                    }
                    Kind::Custom(tag) => Self::Custom(tag, Wire::read(reader, depth)?),
                })
            }

            pub(crate) fn write(&self, writer: &mut StoreWriter) {
                for_store!(self, store => store.write(writer));
            }
        }

        /// Evaluates an expression for the inner store of a value of any kind.
        macro_rules! for_store {
            ($value:expr, $store:ident => $body:expr) => {
                match $value {
                    $(Value::$kind($store) => $body,)+
                    Value::Unknown(_, _, $store) => $body,
                    Value::Custom(_, $store) => $body,
                }
            };
        }
        use for_store;

        impl Operated for Value {
            fn operate(&self, stamp: &Stamp, op: &Op, merges: &Merges) -> Operation<Self> {
                Ok(match self {
                    $(Self::$kind(value) => {
                        let edit = value.operate(stamp, op, merges)?;
                        edit.map(|edit| edit.map(Self::$kind))
                    })+
                    Self::Custom(tag, custom) => {
                        let edit = custom.operate(*tag, stamp.dot, op, merges)?;
                        edit.map(|edit| edit.map(|custom| Self::Custom(*tag, custom)))
                    }
                    Self::Unknown(..) => None,
                })
            }
        }

        impl DotStore for Value {
            fn join(&mut self, other: &Self, contexts: &Contexts<'_>) {
                match (self, other) {
                    $((Self::$kind(mine), Self::$kind(theirs)) => mine.join(theirs, contexts),)+
                    (Self::Unknown(_, _, mine), Self::Unknown(_, _, theirs)) => {
                        mine.join(theirs, contexts);
                    }
                    (Self::Custom(_, mine), Self::Custom(_, theirs)) => mine.join(theirs, contexts),
                    (mine, theirs) => {
                        debug_assert_eq!(mine.kind(), theirs.kind(), "values are stored by kind");
                    }
                }
            }

            fn has_entries_of(&self, part: &Self) -> bool {
                match (self, part) {
                    $((Self::$kind(mine), Self::$kind(part)) => mine.has_entries_of(part),)+
                    _ => self == part,
                }
            }

            fn visit(&self, visitor: &mut dyn FnMut(Dot)) {
                for_store!(self, store => store.visit(visitor));
            }

            fn retain(&mut self, keep: &mut dyn FnMut(Dot) -> bool) {
                for_store!(self, store => store.retain(keep));
            }

            fn kept(&self, keep: &mut dyn FnMut(Dot) -> bool) -> Self {
                match self {
                    $(Self::$kind(store) => Self::$kind(store.kept(keep)),)+
                    Self::Unknown(tag, shape, store) => {
                        Self::Unknown(*tag, *shape, store.kept(keep))
                    }
                    Self::Custom(tag, store) => Self::Custom(*tag, store.kept(keep)),
                }
            }

            fn is_empty(&self) -> bool {
                for_store!(self, store => DotStore::is_empty(store))
            }

            fn show_sums(&self, show: &mut dyn FnMut(&Receipt)) {
                for_store!(self, store => store.show_sums(show));
            }

            fn note_receipts(&mut self, receipts: &Receipts) {
                for_store!(self, store => store.note_receipts(receipts));
            }
        }
    };
}

kinds!(values);

impl Value {
    /// Returns the latest timestamp in the value.
    #[must_use]
    pub fn hlc_max(&self) -> Option<Hlc> {
        match self {
            Self::Register(register) => register.hlc_max(),
            Self::Map(map) => map.hlc_max(),
            Self::Sequence(sequence) => sequence.hlc_max(),
            Self::Flag(_) | Self::DwFlag(_) => None,
            Self::Counter(_) | Self::GCounter(_) | Self::BoundedCounter(_) => None,
            Self::Max(_) | Self::Min(_) | Self::Fenced(_) => None,
            Self::Set(_) | Self::GSet(_) | Self::RwSet(_) => None,
            Self::Expiry(_) => None,
            Self::Document(_) | Self::Custom(..) | Self::Unknown(..) => None,
        }
    }

    /// Computes the effect of `op` on this value, which itself stays unchanged.
    ///
    /// [`Stamp::claim_after`] may have a wider meaning here than in a delta: the value has seen
    /// everything that the writer's replica wrote after this counter.
    ///
    /// # Errors
    /// The operation is for another kind, or the kind refuses it: see [`ApplyOp`]. The caller must
    /// have called [`Op::check`] before.
    pub fn edit(&self, stamp: &Stamp, op: &Op, merges: &Merges) -> Result<Edit<Self>, ApplyOp> {
        if matches!(op, Op::Delete) {
            return Ok(Edit::over(Self::new(self.kind()), self));
        }
        let edit = self.operate(stamp, op, merges)?;
        edit.ok_or_else(|| ApplyOp::wrong_kind(self.kind(), op))
    }
}
