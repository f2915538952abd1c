//! The law kit finds mistakes that show only in a causal gap, or that hide behind refusals.

use meshwork_crdt::laws::proptest::prelude::*;
use meshwork_crdt::laws::{By, Effort, Law, Lawful, Of, Sketch, Write, hunt};
use meshwork_crdt::{Decode, Encode, Lattice, MergeRefused};

const LINES: u8 = 1;
const ORDER: u8 = 2;

/// An order is written after its lines. The delta of the order has the bits `SENT`.
#[derive(Clone, Debug, Default, PartialEq)]
struct Shop<const SENT: u8>(u8);

impl<const SENT: u8> Lattice for Shop<SENT> {
    fn join(&mut self, other: &Self) {
        self.0 |= other.0;
    }
}

impl<const SENT: u8> Encode for Shop<SENT> {
    fn encode(&self) -> Vec<u8> {
        vec![self.0]
    }
}

impl<const SENT: u8> Decode for Shop<SENT> {
    fn decode(bytes: &[u8]) -> Result<Self, MergeRefused> {
        let [bits] = bytes else {
            return Err(MergeRefused);
        };
        Ok(Self(*bits))
    }
}

impl<const SENT: u8> Lawful for Shop<SENT> {
    type Op = ();
    type View = bool;

    fn ops() -> BoxedStrategy<()> {
        Just(()).boxed()
    }

    fn write(&mut self, _: &By, (): &()) -> Option<Self> {
        let delta = Self(if self.0 == 0 { LINES } else { SENT });
        self.join(&delta);
        Some(delta)
    }

    fn view(&self) -> bool {
        self.0 & ORDER != 0
    }

    /// This model holds only without gaps.
    fn expected(writes: &[Write<()>]) -> Option<bool> {
        Some(writes.iter().any(|a| writes.iter().any(|b| a.saw(b))))
    }

    fn judge(&self, received: &[Write<()>], all: &[Write<()>]) -> Result<(), String> {
        match self.0 {
            ORDER => Err(format!("no lines, {} of {}", received.len(), all.len())),
            _ => Ok(()),
        }
    }
}

#[test]
fn an_order_that_arrives_without_its_lines_is_found() {
    let effort = Effort::default();
    for law in [Law::Model, Law::EveryInterleaving] {
        let broken = hunt(&Of::<Shop<ORDER>>::new(), &[law], &effort).unwrap_err();
        let counts = if law == Law::Model {
            "1 of 2"
        } else {
            "2 of 3"
        };
        assert!(broken.detail.ends_with(counts), "{broken}");
        hunt(&Of::<Shop<{ ORDER | LINES }>>::new(), &[law], &effort).unwrap();
    }
}

#[test]
fn a_search_fails_if_hardly_any_write_is_accepted() {
    let search = |write, histories, steps_max| {
        let subject = Sketch::<u8, u8>::new(|| (1..100_u8).boxed(), write, |a, b| *a |= b);
        hunt(
            &subject,
            &[Law::Idempotent],
            &Effort {
                histories,
                steps_max,
                seed: 0,
            },
        )
    };
    let never = search(|_, _, _| None, 300, 24).unwrap_err().to_string();
    assert!(
        never.contains("hardly tested, because only 0 of"),
        "{never}"
    );
    search(|_, _, op| (*op == 1).then_some(0), 300, 24).unwrap_err();
    search(|_, _, op| (*op < 12).then_some(0), 300, 24).unwrap();
    search(|_, _, _| None, 1, 24).unwrap();
    let once =
        |state: &mut u8, _: &By, op: &u8| (*state == 0).then_some(*op).inspect(|op| *state = *op);
    search(once, 20, 500).unwrap();
}
