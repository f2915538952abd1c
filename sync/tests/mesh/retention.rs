//! The records of members level off, and their collection gives no machine more rights.

use std::collections::BTreeSet;

use meshwork_membership::NodeId;
use meshwork_sync::{Administration, MemberRetention};

use crate::claims::mesh;
use crate::sim::{Sim, id, secs};

const RETENTION: MemberRetention = MemberRetention {
    issuers_max: 3,
    absent_max: 6,
    removed_max: 4,
};

fn machine(n: u16) -> NodeId {
    let mut bytes = [0xcc; 32];
    bytes[..2].copy_from_slice(&n.to_le_bytes());
    NodeId::from_bytes(bytes)
}

fn administer(sim: &mut Sim, n: usize, day: u16, call: impl FnOnce(&mut Administration<'_>, u64)) {
    let (now, wall_ms) = (sim.now, sim.wall_ms(n) + u64::from(day) * 86_400_000);
    sim.on(n, |core| {
        core.look_at_clock(now, wall_ms);
        call(&mut core.administer(), wall_ms);
    });
    sim.run_for(secs(1));
}

#[test]
fn records_level_off_and_a_stale_node_undoes_no_removal() {
    let mut sim = mesh(2);
    let machines = |day: u16| [0, 1, 2, 3, 4].map(|kind| machine(5 * day + kind));
    let mut sizes = Vec::new();
    for day in 1..=100 {
        let [server, worker, vanished, device, demoted] = machines(day);
        let [old_server, old_worker, _, old_device, old_demoted] = machines(day - 1);
        administer(&mut sim, 0, day, |records, wall_ms| {
            records.enrol(server, old_server);
            for node in [worker, vanished, demoted] {
                records.enrol(node, server);
            }
            for node in [device, demoted] {
                records.limit_member(wall_ms, node, Some(&[])).unwrap();
            }
            records.enrol_limited(device, server);
            records.close_door(wall_ms, old_server, &[server].into());
            assert!(records.shut_out(old_server));
            for node in [old_worker, old_device, old_demoted] {
                records.note_departure(node);
            }
            records.end_member_records(&[server].into(), RETENTION);
            records.collect_member_records(&[server].into());
        });
        assert!(sim.core(0).policies().has_let_in(&old_server, &server));
        sizes.push(sim.core(0).policies().member_records());
        if day == 1 {
            sim.crash(1);
        }
    }
    assert!(
        sizes[50..].iter().max() <= sizes[..50].iter().max(),
        "{sizes:?}"
    );
    sim.crash(0);
    sim.start(0);
    sim.start(1);
    sim.connect_all();
    sim.run_for(secs(5));
    for policies in [0, 1].map(|n| sim.core(n).policies()) {
        for [server, _, _, device, demoted] in (1..90).map(machines) {
            assert!(policies.is_shut_out(&server) && policies.is_shut_out(&demoted));
            assert!(!policies.has_let_in(&server, &id(9)));
            assert!(policies.lacks_grants(&device) || policies.grants_of(&device).is_some());
            assert!(!policies.is_shut_out(&device));
        }
    }
}

#[test]
fn a_revoked_issuer_keeps_more_machines_than_its_list_holds() {
    let mut sim = mesh(2);
    let admitted: BTreeSet<NodeId> = (0..1_300).map(machine).collect();
    administer(&mut sim, 0, 0, |records, wall_ms| {
        records.close_door(wall_ms, id(7), &admitted);
        records.vouch(&id(7), &[machine(1_300)].into());
    });
    let counts = |n| sim.core(1).policies().has_let_in(&id(7), &machine(n));
    assert!((0..=1_300).all(counts) && !counts(1_301));
}
