//! From the level `auto` on, a server acknowledges a long file only with a second copy of its content.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_store::content::ContentId;
use meshwork_sync::Level;
use meshwork_sync::internals::SecondCopy;
use tokio::time::{sleep, timeout};

use crate::mesh::{Mesh, Options};
use crate::transfer::Contents;

/// The first pause between two questions to the other servers. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(4);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Whether this node is one of several servers, and no other one has a new content in time.
pub(super) async fn stays_alone(
    mesh: &Mesh,
    contents: &Contents,
    id: ContentId,
    options: Options,
) -> bool {
    let patience = match options.level {
        Level::Local | Level::Any | Level::One => return false,
        Level::Auto => SecondCopy::PATIENCE,
        Level::Quorum | Level::All => options.timeout,
    };

    let servers = mesh.call(|node, _| node.placement().servers().iter().copied().collect());
    let mut others: BTreeSet<_> = servers.await.unwrap_or_default();
    if !others.remove(&mesh.id()) || others.is_empty() {
        return false;
    }

    let copied = async {
        let mut pause = FIRST_PAUSE;
        while !contents.is_kept_by(id, others.clone()).await {
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    };
    timeout(patience, copied).await.is_err()
}
