//! A closing leaf or embedded node delivers its data for a bounded time, and reports the rest.

use std::net::TcpListener;
use std::time::Duration;

use meshwork::BlockingMesh;
use meshwork_leaf::{Leaf, LeafError};

use crate::fleet::{device, does, logged};
use crate::site::{PATIENCE, Site, eventually};

fn write(leaf: &Leaf, number: u64) {
    leaf.counter("fleet/runs").add(1).unwrap();
    leaf.log("readings/air").append(number).unwrap();
    let photo = format!("fleet/{number}.jpg");
    leaf.upload_bytes(&photo, b"photo").unwrap();
}

#[test]
fn a_leaf_that_only_writes_and_closes_delivers() {
    let site = Site::founded("hub");
    let ticket = does(&site, "invite --leaf --write fleet/ --append readings/");
    let (leaf, folder) = device(Leaf::options(), &ticket);
    write(&leaf, 1);
    leaf.close_within(PATIENCE).unwrap();
    assert_eq!(does(&site, "get fleet/runs"), "1");
    assert!(does(&site, "ls fleet/").contains("fleet/1.jpg"));

    // A busy machine may need further runs, which deliver the rest.
    let leaf = Leaf::open(&folder).unwrap();
    write(&leaf, 2);
    drop(leaf);
    eventually("a dropped leaf delivers", || {
        drop(Leaf::open(&folder).unwrap());
        (logged(&site, "readings/air") == [1, 2]).then_some(())
    });
}

#[test]
fn a_leaf_without_a_member_counts_the_rest_and_keeps_it() {
    let site = Site::founded("hub");
    let ticket = does(&site, "invite --leaf --write fleet/ --append readings/");
    let folder = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let close = |number, address: String, timeout| {
        let options = Leaf::options().address(address);
        let leaf = options.open_or_join(&folder, &ticket).unwrap();
        write(&leaf, number);
        let Err(LeafError::NotSynced(rest)) = leaf.close_within(timeout) else {
            panic!("the leaf reports no rest");
        };
        leaf.close().unwrap();
        rest
    };

    // A failed attempt ends the first wait, and the timeout ends the second one.
    let rest = close(1, "127.0.0.1:0".into(), Duration::from_hours(24));
    assert!(rest.contains("(1 change, 1 reading, 1 upload)"), "{rest}");
    let address = silent.local_addr().unwrap().to_string();
    let rest = close(2, address, Duration::from_millis(100));
    assert!(
        rest.contains("(2 changes, 2 readings, 2 uploads)"),
        "{rest}"
    );

    Leaf::open(&folder).unwrap().close_within(PATIENCE).unwrap();
    assert_eq!(logged(&site, "readings/air"), [1, 2]);
}

#[test]
fn an_embedded_node_that_only_writes_and_stops_delivers() {
    let site = Site::founded("hub");
    let script = Site::empty();
    assert!(script.join("script", &site.invite()).status.success());

    // A busy machine may need further runs, which deliver the rest.
    eventually("the write arrives", || {
        let node = BlockingMesh::open_or_found(script.folder(), "unused", None).unwrap();
        let notes = node.mesh().namespace("notes").unwrap();
        node.wait(notes.put("a", 1)).unwrap();
        drop(node);
        site.run(&["get", "notes/a"]).status.success().then_some(())
    });
}
