//! Edits of members that are concurrent with the fresh start of a text.
//!
//! Such an edit stays in the key, but is readable only with the old changes. A node that finds it
//! writes these again from the history, as a browser replica does for its own edits.

use std::time::Duration;

use meshwork_base::platform::blocking;
use meshwork_crdt::{
    ActorSeed, CausalContext, Dot, Draft, Hlc, Merges, Object, Op, ReplicaId, Stamp, Text,
};
use meshwork_membership::State;
use meshwork_sync::{Expires, Key, Right};

use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, Options};

/// The number of earlier values that are tried.
const VERSIONS_MAX: usize = 8;
const WRITE_BYTES_MAX: usize = 8 << 20;
/// The number of reads after a fresh start. Their pauses double from 1 s, and add up to 36 hours.
const READS: u32 = 17;

/// Returns the reason why a fresh start could hide an edit of another member.
pub async fn risk_of_late_edits(mesh: &Mesh, key: Key) -> Option<&'static str> {
    let risk = mesh.call(move |node, _| {
        let writers = node.members().filter(|it| member_may(node, it.id, Right::Write, &key));
        let states = Vec::from_iter(writers.map(|it| it.state));
        if states.iter().any(|it| matches!(it, State::Suspect | State::Down)) {
            return Some("an unreachable member may have edits of this text: try again when `meshwork members` shows all members as online");
        }
        let history = node.replication().policies().history(key.namespace());
        (history.is_zero() && states.contains(&State::Alive)).then_some("concurrent edits of other members need the history of this namespace: turn it on with `meshwork namespace set --history`")
    });
    risk.await?
}

/// Looks for late edits in the background, so that replicas and watches show them, too.
pub fn expect_late_edits(mesh: &Mesh, key: Key) {
    let weak = mesh.downgrade();
    tokio::spawn(async move {
        for round in 0..READS {
            tokio::time::sleep(Duration::from_secs(1 << round)).await;
            Box::pin(restore_late_edits(&weak.upgrade()?, &key)).await;
        }
        Some(())
    });
}

/// Writes the earlier value again on which waiting edits depend. Returns `None` if there is none.
pub async fn restore_late_edits(mesh: &Mesh, key: &Key) -> Option<()> {
    let (mesh, options) = (mesh.admitted(), Options::default());
    let present = mesh
        .read(key, CausalContext::new(), options)
        .await
        .ok()?
        .object;
    let waiting = waiting_with(present.clone(), Vec::new())
        .await
        .filter(|it| *it > 0)?;
    let page = mesh.history(key, None, options.timeout).await.ok()?;
    // The values before a deletion stay deleted.
    for version in page
        .versions
        .into_iter()
        .take_while(|it| !it.deleted)
        .take(VERSIONS_MAX)
    {
        let past = mesh.past_version(key, version.id, options.timeout).await;
        let past = past.ok()??.object()?;
        let chunks = Vec::from_iter(past.as_document()?.chunks().map(|it| it.1.to_vec()));
        // Only an editor of the old text knows the hashes of its changes.
        if waiting_with(present.clone(), chunks.clone()).await? >= waiting {
            continue;
        }
        for ops in Draft::divide(chunks.into_iter().map(Op::Chunk).collect(), WRITE_BYTES_MAX) {
            let write = move |draft: &mut Draft<'_>| match draft.object().as_document().is_some() {
                true => ops.iter().try_for_each(|op| draft.apply(op).map(drop)),
                false => Ok(()),
            };
            let changed = mesh.change_until(key, write, Expires::default(), options);
            changed.await.ok()?.written?;
        }
        return Some(());
    }
    None
}

/// Counts the changes that would wait for their dependencies if a text had further chunks.
async fn waiting_with(mut object: Object, chunks: Vec<Vec<u8>>) -> Option<usize> {
    let count = move || {
        let (reader, merges) = (ReplicaId::from_bytes([0; 8]), Merges::default());
        for (chunk, counter) in chunks.into_iter().zip(1..) {
            let stamp = Stamp {
                dot: Dot::new(reader, counter),
                claim_after: None,
                hlc: Hlc::default(),
            };
            object.join(&object.apply(&stamp, &Op::Chunk(chunk), &merges).ok()?);
        }
        let seed = ActorSeed::new(reader, 0);
        Some(Text::open(object.as_document()?, object.version(), seed).waiting_len())
    };
    blocking(count).await.ok()?
}
