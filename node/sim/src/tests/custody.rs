//! Tests of the check that a replica holds all promised writes when its copy begins to count.

use meshwork_node::Options;
use meshwork_sync::{Key, Level, Terms, stored_object};

use crate::queue::secs;
use crate::{Fault, Setup, Simulation};

/// Restores a replica from a copy that has a deleted key, after its tombstone was collected. The
/// other replicas speak `protocol` by then, and create the tombstone again when they get the copy.
fn restore_deleted_key(protocol: u16) {
    let ended = Simulation::new(Setup::lan(1, 3)).run(|world| async move {
        (0..3).for_each(|machine| world.start(machine));
        world.sleep(secs(5)).await;
        let position = Key::new("notes", b"a").unwrap().position();
        let stored = |machine| {
            let store = world.inner.borrow().store(machine);
            stored_object(&*store, &position).unwrap()
        };
        let notes = world.mesh(1).unwrap().namespace("notes").unwrap();
        let note = notes.with(Options::level(Level::All)).counter("a");
        note.add(1).await.unwrap();
        let (machine, age) = (0, secs(400));
        world
            .inner
            .borrow_mut()
            .begin(Fault::OldCopy { machine, age });
        note.delete().await.unwrap();
        world.sleep(age - secs(20)).await;
        assert!((0..3).all(|machine| stored(machine).is_none()));

        for peer in [1, 2] {
            world.stop(peer);
            world.inner.borrow_mut().machines[peer].protocol = protocol;
            world.start(peer);
        }
        world.sleep(secs(20)).await;
        assert!(stored(0).unwrap().1.has_value());
        world.sleep(secs(120)).await;
        assert!((0..3).filter_map(stored).all(|(_, it)| it.is_deleted()));
    });
    ended.unwrap();
}

#[test]
fn a_restored_replica_learns_of_a_collected_deletion_before_it_counts() {
    restore_deleted_key(Terms::NEWEST.version);
}

#[test]
fn a_restored_replica_learns_of_it_from_peers_of_the_oldest_supported_release() {
    restore_deleted_key(Terms::V5);
}
