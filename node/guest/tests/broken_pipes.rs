//! This test has a process of its own, because it restores the default action of `SIGPIPE`.
#![cfg(target_os = "linux")]

use std::io::{self, IoSlice, Write};

use meshwork_guest::GuestMesh;
use meshwork_node::BlockingMesh;

/// Fails as the bulk connections of a node do after a reset: in `writev`, without `MSG_NOSIGNAL`.
fn write_to_broken_pipe() -> io::Result<usize> {
    let (reader, mut writer) = io::pipe()?;
    drop(reader);
    writer.write_vectored(&[IoSlice::new(b"lost")])
}

#[test]
fn a_broken_pipe_ends_the_host_on_no_thread_that_runs_the_node()
-> Result<(), Box<dyn std::error::Error>> {
    // SAFETY: the default action is no function that could be unsafe to call.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };

    let scratch = tempfile::tempdir()?;
    let folder = scratch.path().to_string_lossy();
    let loopback = "127.0.0.1:0".parse().ok();
    let node = GuestMesh::start(&folder, || {
        BlockingMesh::open_or_found(&*folder, "home", loopback)
    })?;

    let results = node.wait(async {
        let on_worker = tokio::spawn(async { write_to_broken_pipe() });
        let on_pool = tokio::task::spawn_blocking(write_to_broken_pipe);
        [Ok(write_to_broken_pipe()), on_worker.await, on_pool.await]
    });

    for result in results {
        assert_eq!(
            result?.map_err(|it| it.kind()),
            Err(io::ErrorKind::BrokenPipe)
        );
    }
    Ok(())
}
