//! At the level `auto`, a server acknowledges a long file only with a second copy of its content.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_store::content::ContentId;
use meshwork_sync::internals::SecondCopy;
use tokio::time::{sleep, timeout};

use crate::mesh::Mesh;
use crate::transfer::Contents;

/// The first pause between two questions to the other servers. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(4);

/// Whether this node is one of several servers, and no other one has a new content within half a second.
pub(super) async fn stays_alone(mesh: &Mesh, contents: &Contents, id: ContentId) -> bool {
    let servers = mesh.call(|node, _| node.placement().servers().iter().copied().collect());
    let mut others: BTreeSet<_> = servers.await.unwrap_or_default();
    if !others.remove(&mesh.id()) || others.is_empty() {
        return false;
    }

    let copied = async {
        let mut pause = FIRST_PAUSE;
        while !contents.is_kept_by(id, others.clone()).await {
            sleep(pause).await;
            pause *= 2;
        }
    };
    timeout(SecondCopy::PATIENCE, copied).await.is_err()
}
