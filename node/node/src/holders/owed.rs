//! Adds the references that this node owes, as soon as it reaches their replicas.
//!
//! References do not pass between neighbours, because they name files of all namespaces. Instead, a
//! node owes the reference of each version that it carries, and derives it from the value of the
//! file. It also owes those of its own versions if it is limited, or if the replicas are silent.

use std::time::Duration;

use futures::{StreamExt, stream};
use meshwork_base::platform::blocking;
use meshwork_protocol::Node;
use meshwork_sync::Level;
use tokio::time::{Instant, sleep};

use super::need::lacks_reference;
use super::tasks::HolderTools;
use crate::copies::uses::key_of;
use crate::files::references::{whole_content, would_wait};
use crate::mesh::Options;
use crate::transfer::WrittenReference;

/// The number of references in one call of the core, and of those that are added concurrently.
const SORTED_AT_ONCE: usize = 256;
const ADDED_AT_ONCE: usize = 16;
/// The pause between two attempts. It doubles up to the maximum.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_mins(1);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Runs until the node stops.
pub(super) async fn add_owed(tools: HolderTools) -> Option<()> {
    let (owed, stop) = (tools.contents.owed(), tools.contents.stopping());
    let (mut members, mut pause) = (tools.contents.follow_members(), RETRY_FIRST);
    loop {
        stop.run_until_cancelled(tools.add_due()).await??;
        let has_rest = owed.count(None) > 0;
        pause = tokio::select! {
            () = stop.cancelled() => return None,
            () = owed.added.notified() => RETRY_FIRST,
            Ok(()) = members.changed(), if has_rest => RETRY_FIRST,
            () = sleep(pause), if has_rest => RETRY_MAX.min(2 * pause),
        };
    }
}

impl HolderTools {
    async fn add_due(&self) -> Option<()> {
        let (owed, begun) = (self.contents.owed(), Instant::now());
        let (mut due, mut ended) = (Vec::new(), Vec::new());
        for some in owed.list().chunks(SORTED_AT_ONCE) {
            let (mesh, mut some) = (self.mesh.upgrade()?, some.to_vec());
            let own = mesh.replica();
            let sorted = mesh.call(move |node, _| {
                let erasures = node.replication().policies().erasures();
                let erased = Vec::from_iter(some.extract_if(.., |it| erasures.covers(&it.file)));
                // Only its writer can defend a reference that arrives before its file.
                some.retain(|it| {
                    it.reference.id.replica() == own
                        || node.has_key_arrived(&it.file) && !node.replication().carries(&it.file)
                });
                some.retain(|it| reaches_replicas(node, it));
                (erased, some)
            });
            let (erased, ready) = sorted.await?;
            ended.extend(erased);
            due.extend(ready);
        }
        if due.is_empty() {
            // An offline node with a long list must not search it anew for each file.
            sleep(SEARCH_PAUSE_MAX.min(10 * begun.elapsed())).await;
        }
        let added = stream::iter(due).map(|written| self.add_one(written));
        let added: Vec<_> = added.buffer_unordered(ADDED_AT_ONCE).collect().await;
        ended.extend(added.into_iter().flatten());
        owed.remove(ended).await;
        Some(())
    }

    /// Adds a reference, and offers its content. Returns the reference if it is no longer owed.
    async fn add_one(&self, written: WrittenReference) -> Option<WrittenReference> {
        let (mesh, reference) = (self.mesh.upgrade()?, written.reference);
        if reference.id.replica() == mesh.replica() || lacks_reference(&mesh, &written).await? {
            let is_rightful = mesh.is_rightful(&written.file, reference.root);
            is_rightful.await.then_some(())?;
            let added = mesh.add_reference(&written.file, reference, Options::default());
            added.await.ok()?;
        }
        let store = self.contents.store().clone();
        let here = blocking(move || whole_content(&store, &reference.root));
        if let Some(id) = here.await.ok()? {
            self.contents.protect(id);
        }
        Some(written)
    }
}

fn reaches_replicas(node: &Node, written: &WrittenReference) -> bool {
    let key = key_of(&written.reference.root);
    // Another member writes the reference of a limited member, at a quorum.
    match node.is_limited() {
        true => !node.replication().is_stalled(&key),
        false => node.replication().reaches(&key, Level::One) && !would_wait(node, &key),
    }
}
