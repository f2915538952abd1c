//! Tests of the first group of a mesh without its founder.

use super::net::{Net, ms};
use crate::*;

/// Returns a mesh in which nodes 1 and 2 can vote, 3 to 5 cannot, and the founder never starts.
fn without_founder() -> Net {
    let mut net = [0, 3, 4, 5]
        .into_iter()
        .fold(Net::new(3, 6), Net::asks_only);
    (1..6).for_each(|n| net.start(n));
    net
}

/// Lets `nodes` see that the founder is gone, and that these members can vote.
fn show(net: &mut Net, nodes: &[usize], voters: &[usize]) {
    let ids = |nodes: &[usize]| nodes.iter().map(|n| net.hosts[*n].id).collect();
    let authority = FoundingAuthority::Administrators(Electorate {
        members: ids(&[voters, &[3, 4, 5]].concat()),
        voters: ids(voters),
    });
    for n in nodes {
        let now = net.clock(*n);
        net.on(*n, |strong| {
            strong.handle_founding_authority(now, authority.clone())
        });
    }
    net.run_for(ms(12_000));
}

fn formed(net: &Net) -> [bool; 2] {
    [1, 2].map(|n| net.group(n).is_some())
}

#[test]
fn voters_that_do_not_know_each_other_form_one_group() {
    let mut net = without_founder();
    net.split(&[&[1, 3], &[2, 4, 5]]);
    show(&mut net, &[1, 3], &[1]);
    show(&mut net, &[2, 4, 5], &[2]);
    assert_eq!(formed(&net), [false, true]);
}

#[test]
fn an_unreachable_voter_may_have_a_group_so_only_an_operator_forms_another() {
    let mut net = without_founder();
    net.crash(2);
    show(&mut net, &[1, 3, 4, 5], &[1, 2]);
    assert_eq!(formed(&net), [false, false]);
    let now = net.clock(1);
    net.on(1, |strong| strong.reset(now).unwrap());
    net.run_for(ms(5_000));
    assert_eq!(net.leader(), Some(1));
}
