//! The puts that a coordinator sends to the replicas before its own disk has them.

use meshwork::{Mesh, NewFile, Options};
use meshwork_crdt::{CausalContext, Op};
use meshwork_sync::Level;

use crate::members::{key, mesh_of, stop};

/// Puts a value five times, and returns the number of puts that were sent early so far.
async fn sent_early(mesh: &Mesh, value: &[u8]) -> u64 {
    for _ in 0..5 {
        let (key, put) = (key("photos/cat"), Op::Put(value.to_vec()));
        let written = mesh.write(&key, put, Options::level(Level::Quorum));
        written.await.unwrap();
    }
    mesh.status().await.unwrap().counts.writes_sent_early
}

/// After a crash, a node removes the references of the files that it has lost. No replica may then
/// have such a file.
#[tokio::test(flavor = "multi_thread")]
async fn the_value_of_a_file_is_not_sent_early() {
    let members = mesh_of(2).await;
    let mesh = &members[0].mesh;
    let (files, content) = (mesh.files("photos").unwrap(), vec![7; 200_000]);
    let put = files.put("cat", &content[..], NewFile::default());
    put.await.unwrap();
    let cat = key("photos/cat");
    let found = mesh.read(&cat, CausalContext::new(), Options::default());
    let found = found.await.unwrap().object;
    let value = found.as_register().unwrap().latest().unwrap();
    assert_eq!(sent_early(mesh, value).await, 0);
    assert!(sent_early(mesh, b"no file").await > 0);
    stop(members).await;
}
