//! Tests of erased paths on damaged disks.

use meshwork_crdt::Op;
use meshwork_sync::{Config, ErasureState, Level, Space};

use crate::offline::{mesh, name, read, write};
use crate::sim::secs;

#[test]
fn an_erasure_finds_the_remains_of_a_damaged_cached_copy() {
    for damaged in [&b"copy/"[..], b"copied/"] {
        let mut sim = mesh(Config::default());
        let key = (0..).map(name).find(|it| !sim.holds(5, it)).unwrap();
        for element in [vec![0; 50_000], b"secret".to_vec()] {
            write(&mut sim, 0, &key, Op::Insert(element), Level::All).unwrap();
            read(&mut sim, 5, &key, Level::All).unwrap();
        }
        sim.run_for(secs(1));
        sim.crash(5);
        let disk = sim.nodes[5].disk.clone();
        let record = disk
            .keys(Space::Meta)
            .iter()
            .position(|it| it.starts_with(damaged));
        disk.damage(Space::Meta, record.unwrap());
        assert!(disk.has_text(b"secret"));

        sim.start(5);
        sim.connect_all();
        sim.on(0, |core| {
            core.administer()
                .set_erasure("alerts/", ErasureState::Erased)
                .unwrap()
        });
        sim.run_for(secs(10));
        assert!(!disk.has_text(b"secret"));
    }
}
