//! Tests that the contents of moved files stay off the links.

use meshwork_crdt::Op;
use meshwork_sync::internals::sealed_file;
use meshwork_sync::{Config, Grant, Level, Prefix, Right, Terms, stored_object};

use crate::claims::{key, mesh, put, siblings, write};
use crate::sim::{Sim, id, secs, view};

const FILES: u8 = 50;

fn content(number: u8) -> Vec<u8> {
    vec![number; 30_000]
}

/// The value of a short file, as the store of a node encodes it.
fn file(name: &str, number: u8) -> Vec<u8> {
    let (content, length) = (content(number), [0xb0, 0xea, 0x01]);
    let hash = blake3::hash(&content);
    let body = [hash.as_bytes(), &length[..], &[0; 4], &length, &content].concat();
    sealed_file(&key(name), &body)
}

fn write_all(sim: &mut Sim, folder: &str) {
    for number in 0..FILES {
        let name = format!("{folder}/{number}");
        put(sim, 0, &name, &file(&name, number));
    }
    sim.run_for(secs(5));
}

/// Writes all files under new names on a node, and returns the bytes on all links.
fn copy_all(
    sim: &mut Sim,
    n: usize,
    [from, to]: [&str; 2],
    mut between: impl FnMut(&mut Sim, &str),
) -> usize {
    let before = sim.sent.bytes;
    for number in 0..FILES {
        let (old, new) = (format!("{from}/{number}"), format!("{to}/{number}"));
        let hash = blake3::hash(&content(number)).into();
        sim.on(n, |core| core.note_file_move(hash, &key(&old)));
        between(sim, &old);
        put(sim, n, &new, &file(&new, number));
    }
    sim.run_for(secs(5));

    for (replica, number) in (0..3).flat_map(|n| (0..FILES).map(move |it| (n, it))) {
        let name = format!("{to}/{number}");
        let stored = stored_object(&*sim.nodes[replica].disk, &key(&name).position());
        assert!(siblings(&stored.unwrap().unwrap().1) == [file(&name, number)]);
    }
    (sim.sent.bytes - before) / usize::from(FILES)
}

fn delete(sim: &mut Sim, name: &str) {
    write(sim, 0, name, Op::Delete, Level::Local);
}

#[test]
fn a_moved_file_arrives_without_its_content_even_after_its_deletion() {
    let mut sim = mesh(3);
    write_all(&mut sim, "docs/old");
    assert!(copy_all(&mut sim, 0, ["docs/old", "docs/new"], |_, _| ()) < 1_500);
    assert!(copy_all(&mut sim, 0, ["docs/new", "docs/newer"], delete) < 1_500);

    let delete_first = |sim: &mut Sim, name: &str| {
        delete(sim, name);
        delete(sim, &name.replace("newer", "old"));
        sim.run_for(secs(1));
    };
    assert!(copy_all(&mut sim, 0, ["docs/newer", "docs/newest"], delete_first) < 3_000);
}

#[test]
fn a_replica_without_the_old_file_gets_the_whole_message() {
    let mut sim = mesh(3);
    let bytes = copy_all(&mut sim, 0, ["docs/never", "docs/new"], |_, _| ());
    assert!((60_000..65_000).contains(&bytes), "{bytes}");
}

#[test]
fn a_member_of_an_earlier_release_gets_whole_messages() {
    let mut sim = mesh(3);
    write_all(&mut sim, "docs/old");
    let now = sim.now;
    sim.on(0, |core| {
        core.handle_connected(now, id(1), Terms::of_version(Terms::V6))
    });
    let bytes = copy_all(&mut sim, 0, ["docs/old", "docs/new"], |_, _| ());
    assert!((30_000..35_000).contains(&bytes), "{bytes}");
}

#[test]
fn a_limited_member_gets_no_content_by_its_hash() {
    let mut sim = Sim::new(1, 4, Config::default());
    for n in 0..4 {
        sim.nodes[n].view = view(0..3);
        sim.start(n);
    }
    sim.connect_all();
    write_all(&mut sim, "secret");

    let (wall_ms, within) = (sim.wall_ms(0), Prefix::parse("docs/").ok());
    let grants = [Grant {
        right: Right::Write,
        within,
    }];
    sim.on(0, |core| {
        let limited = core
            .administer()
            .limit_member(wall_ms, id(3), Some(&grants));
        limited.unwrap();
    });
    sim.run_for(secs(5));
    assert!(copy_all(&mut sim, 3, ["secret", "docs"], |_, _| ()) > 90_000);
}
