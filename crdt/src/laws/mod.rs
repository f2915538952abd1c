//! The law kit tests whether the values of a type merge correctly.
//!
//! The kit needs a type, a generator of random operations and, optionally, a plain model of the
//! type. [`assert_laws`] generates random histories, in which several replicas write, and lose,
//! repeat and reorder deltas. It then checks every [`Law`] on the resulting states and deltas. If a
//! history breaks a law, the kit reduces the history as far as possible, and prints it as a diagram
//! and as a test to paste. The kit is the feature `laws`, and needs std.
//!
//! A custom type of an application implements [`Lawful`] in addition to
//! [`Lattice`](crate::Lattice), [`Encode`](crate::Encode) and [`Decode`](crate::Decode). [`Sketch`]
//! tests a few functions before they become a type. All other types can be tested with an
//! implementation of [`Subject`].
//!
//! # Examples
//! ```
//! use meshwork_crdt::laws::{By, Lawful, Write, assert_laws, Of, proptest::prelude::*};
//! use meshwork_crdt::{Decode, Encode, Lattice, MergeRefused};
//!
//! #[derive(Clone, Debug, Default, PartialEq)]
//! struct Highest(u8);
//!
//! impl Lattice for Highest {
//!     fn join(&mut self, other: &Self) {
//!         self.0 = self.0.max(other.0);
//!     }
//! }
//! impl Encode for Highest {
//!     fn encode(&self) -> Vec<u8> {
//!         vec![self.0]
//!     }
//! }
//! impl Decode for Highest {
//!     fn decode(bytes: &[u8]) -> Result<Self, MergeRefused> {
//!         match bytes {
//!             [score] => Ok(Self(*score)),
//!             _ => Err(MergeRefused),
//!         }
//!     }
//! }
//! impl Lawful for Highest {
//!     type Op = u8;
//!     type View = u8;
//!     fn ops() -> BoxedStrategy<u8> {
//!         any::<u8>().boxed()
//!     }
//!     fn write(&mut self, _: &By, score: &u8) -> Option<Self> {
//!         self.join(&Self(*score));
//!         Some(Self(*score))
//!     }
//!     fn view(&self) -> u8 {
//!         self.0
//!     }
//!     fn expected(writes: &[Write<u8>]) -> Option<u8> {
//!         writes.iter().map(|write| write.op).max()
//!     }
//! }
//!
//! assert_laws(&Of::<Highest>::new());
//! ```
//! A target for cargo-fuzz is one line:
//! `fuzz_target!(|data: &[u8]| laws::fuzz(&Of::<Highest>::new(), data));`

mod bytes;
mod check;
mod history;
mod hunt;
mod interleave;
mod judged;
mod law;
mod lawful;
mod model;
mod objects;
mod report;
mod sketch;
mod subject;
pub mod wrong;

/// The crate that generates the operations.
pub use proptest;

pub use history::{By, Step, Write, in_turn, sample};
pub use hunt::{Effort, Kept, assert_laws, fuzz, hunt, replay};
pub use law::Law;
pub use lawful::{Lawful, Of};
pub use objects::{Objects, Shown};
pub use report::Broken;
pub use sketch::Sketch;
pub use subject::Subject;

/// Generates tests for a [`Subject`] in a module with the given name, one for each group of laws.
///
/// ```
/// # use meshwork_crdt::laws::Objects;
/// # use meshwork_crdt::Kind;
/// meshwork_crdt::law_tests!(counter, Objects::of(Kind::Counter));
/// ```
#[macro_export]
macro_rules! law_tests {
    ($name:ident, $subject:expr) => {
        mod $name {
            #[allow(unused_imports, reason = "the subject may need any of them")]
            use super::*;

            $crate::law_tests! { @ $subject;
                joins_keep_the_laws: $crate::laws::Law::JOINS,
                deltas_keep_the_laws: $crate::laws::Law::DELTAS,
                bytes_keep_the_laws: $crate::laws::Law::BYTES,
                replicas_agree: $crate::laws::Law::REPLICAS,
            }
        }
    };
    (@ $subject:expr; $($test:ident: $laws:expr,)+) => {
        $(
            #[test]
            fn $test() {
                let found = $crate::laws::hunt(&$subject, $laws, &$crate::laws::Effort::default());
                if let Err(broken) = found {
                    panic!("{}", broken.of(stringify!($subject)));
                }
            }
        )+
    };
}
