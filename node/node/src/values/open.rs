//! The methods of namespaces and maps that open views.

use super::namespace::Namespace;
use super::{
    BoundedCounter, Counter, CustomValue, DwFlag, Fenced, Flag, GCounter, GSet, Map, Max, Min,
    Register, RwSet, Sequence, Set, TextDocument, ValueEntry,
};

/// Defines a method for each view, both for keys of a namespace and for fields of a map.
macro_rules! open {
    ($($(#[$docs:meta])+ $name:ident: $view:ident;)+) => {
        open! { @of Namespace, $($(#[$docs])+ $name: $view;)+ }
        open! { @of Map, $($(#[$docs])+ $name: $view;)+ }
    };
    (@of $of:ty, $($(#[$docs:meta])+ $name:ident: $view:ident;)+) => {
        impl $of {
            $(
                $(#[$docs])+
                #[must_use]
                pub fn $name(&self, name: &str) -> $view {
                    $view::new(self.entry(name))
                }
            )+

            /// Opens a value of an application's own kind.
            ///
            /// The application registers its merge function under `tag` with
            /// [`Builder::merges`](crate::Builder::merges).
            #[must_use]
            pub fn custom(&self, name: &str, tag: u16) -> CustomValue {
                CustomValue::new(self.entry(name), tag)
            }
        }
    };
}

open! {
    /// Opens a register: a single value, or several after concurrent writes.
    register: Register;
    /// Opens a value that only the holder of the greatest fencing token can write.
    fenced: Fenced;
    /// Opens a counter that can go up and down on all nodes at the same time.
    counter: Counter;
    /// Opens a counter that only goes up.
    g_counter: GCounter;
    /// Opens a counter that never falls below zero on any node.
    bounded_counter: BoundedCounter;
    /// Opens a number that is the greatest of all written ones.
    max: Max;
    /// Opens a number that is the least of all written ones.
    min: Min;
    /// Opens a set in which an addition wins over a concurrent removal.
    set: Set;
    /// Opens a set in which a removal wins over a concurrent addition.
    rw_set: RwSet;
    /// Opens a set that only grows.
    g_set: GSet;
    /// Opens a flag in which enabling wins over concurrent disabling.
    flag: Flag;
    /// Opens a flag in which disabling wins over concurrent enabling.
    dw_flag: DwFlag;
    /// Opens a list with elements that can be moved.
    sequence: Sequence;
    /// Opens a map with fields that hold values of any kind, including maps.
    map: Map;
    /// Opens a text that several users can edit at the same time.
    document: TextDocument;
}

impl Map {
    fn entry(&self, name: &str) -> ValueEntry {
        self.at().field(name)
    }
}
