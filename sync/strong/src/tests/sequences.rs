//! Sequences that an operator continues after a jump.

use super::group::{create, group, key};
use super::net::{Net, ms};
use super::recover::{draw, recover};
use crate::internals::{CONTINUE_MAX, sequences_in};
use crate::*;

const INVOICES: &str = "billing/invoices";

fn act(net: &mut Net, request: Request) -> Result<Outcome, StrongError> {
    net.get(0, StrongRequest::Do(request))?.outcome()
}

fn continues(net: &mut Net, name: &str, next: u64) -> bool {
    let sequence = key(name);
    matches!(act(net, Request::Continue { sequence, next }), Ok(Outcome::Drawn { first }) if first <= next)
}

fn draw_many(net: &mut Net, count: u32) -> bool {
    let sequence = key(INVOICES);
    act(net, Request::Draw { sequence, count }).is_ok()
}

fn backup(net: &Net) -> Backup {
    Backup::decode(&net.group(0).unwrap().state().backup(GroupId([1; 16]))).unwrap()
}

#[test]
fn no_known_number_repeats_through_two_jumps() {
    let mut net = group(1, 3);
    assert!(draw_many(&mut net, 5));
    (1..3).for_each(|n| net.crash(n));
    net.run_for(ms(8_000));
    recover(&mut net, 0).unwrap();
    assert!(draw_many(&mut net, 1_000_000));
    let long = draw(&mut net, 0, INVOICES);
    let listed = sequences_in(&backup(&net)).remove(0);
    assert_eq!((listed.last_known, listed.next), (5, long + 1));
    assert!(!continues(&mut net, "meshwork.queues/mail", 6));
    for next in [0, 5, long] {
        assert!(!continues(&mut net, INVOICES, next), "{next}");
    }
    assert!(continues(&mut net, INVOICES, 6));
    assert_eq!(draw(&mut net, 0, INVOICES), 6);
    assert!(!continues(&mut net, INVOICES, 6));

    assert!(backup(&net).revision.0 >= long);
    act(&mut net, Request::Jump { floor: 1 << 45 }).unwrap();
    assert!(!continues(&mut net, INVOICES, 6));
    assert!(continues(&mut net, INVOICES, CONTINUE_MAX));
    assert!(!(0..30).all(|_| draw_many(&mut net, u32::MAX)));
    assert!(draw(&mut net, 0, INVOICES) < 1 << 40);
}

#[test]
fn a_sequence_that_has_grown_long_by_itself_never_goes_back() {
    let mut net = group(2, 1);
    net.get(0, create(RESTORES)).unwrap();
    assert!((0..300).all(|_| draw_many(&mut net, u32::MAX)));
    assert!(!continues(&mut net, INVOICES, 6));
    act(&mut net, Request::Jump { floor: 1 << 45 }).unwrap();
    assert!(!continues(&mut net, INVOICES, 6));
}
