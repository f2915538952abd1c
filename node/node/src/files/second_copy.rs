//! From the level `auto` on, a server acknowledges a long file only with a second copy of its content.

use std::time::Duration;

use meshwork_store::content::ContentId;
use meshwork_sync::Level;
use meshwork_sync::internals::SecondCopy;
use tokio::time::{sleep, timeout};

use crate::copies::finding::{CopyEvidence, find_copies};
use crate::keys::resume::is_one_of_several_servers;
use crate::mesh::{Mesh, Options};

/// The first pause between two questions to the other servers. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(4);
/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Whether this node is one of several servers, and no other one has a new content in time.
pub(super) async fn stays_alone(mesh: &Mesh, id: ContentId, options: Options) -> bool {
    let patience = match options.level {
        Level::Local | Level::Any | Level::One => return false,
        Level::Auto => SecondCopy::PATIENCE,
        Level::Quorum | Level::All => options.timeout,
    };

    let me = mesh.id();
    let has_partners = mesh.call(move |node, _| is_one_of_several_servers(node, me));
    if has_partners.await != Some(true) {
        return false;
    }

    let copied = async {
        let mut pause = FIRST_PAUSE;
        loop {
            let found = find_copies(mesh, &[id], CopyEvidence::Promise).await;
            if found.iter().any(|it| it.is_promised) {
                return;
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    };
    timeout(patience, copied).await.is_err()
}
