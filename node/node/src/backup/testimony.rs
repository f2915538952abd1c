//! An archive as the witness of this node's store, which the only member of a mesh has no peer for.

use std::time::Duration;

use meshwork_base::wall_clock::now_ms;
use meshwork_sync::internals::{hear_archive, is_durable};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::mesh::Mesh;

/// The answer to the testimony of an archive.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StorePosition {
    /// The next testimony, or `None` if the disk has not stored it in time.
    pub position: Option<Vec<u8>>,
    /// The time at which a peer has revealed the last rollback, and has thus returned the lost writes.
    pub healed_ms: Option<u64>,
}

/// An older rollback does not explain a difference. A daily backup comes in time.
const HEALED_MS: u64 = 25 * 3_600_000;
const PAUSE: Duration = Duration::from_millis(5);
/// A full disk stops the move of the writes.
const MOVE_PATIENCE: Duration = Duration::from_secs(120);
const DISK_PATIENCE: Duration = Duration::from_secs(1);

/// Checks the position that an archive has. After a rollback, it waits until the writes have moved.
pub(super) async fn testify(mesh: &Mesh, testimony: Vec<u8>) -> Option<StorePosition> {
    let started = Instant::now();
    let (position, batch) = loop {
        let testimony = testimony.clone();
        match mesh
            .call(move |node, clock| hear_archive(node.replication_mut(), clock.now, &testimony))
            .await?
        {
            Some(heard) => break heard,
            None if started.elapsed() > MOVE_PATIENCE => return None,
            None => sleep(PAUSE).await,
        }
    };
    // After a crash, a position that is not on the disk would look like a rollback.
    let stored = async {
        while !mesh
            .call(move |node, _| is_durable(node.replication(), batch))
            .await?
        {
            sleep(PAUSE).await;
        }
        Some(position)
    };
    let healed_ms = mesh.call(|node, _| {
        node.replication()
            .rollback()
            .filter(|it| it.by_peer && now_ms().saturating_sub(it.found_ms) < HEALED_MS)
            .map(|it| it.found_ms)
    });
    Some(StorePosition {
        healed_ms: healed_ms.await?,
        position: timeout(DISK_PATIENCE, stored).await.ok().flatten(),
    })
}
