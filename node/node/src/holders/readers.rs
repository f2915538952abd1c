//! Decides whether a member may fetch a content.
//!
//! A limited member needs the right to read a file with this content. The references show such files.
//! Because they may be unreachable, the member also names its file, and the holder checks its own
//! copy of that key. This never overrules the references, and the member's own versions do not count.

use meshwork_membership::NodeId;
use meshwork_sync::{Key, Level};

use super::need::files_of;
use crate::files::FileEntry;
use crate::mesh::{Mesh, Options};
use crate::transfer::ContentClaim;

/// Returns the claim for the next check, or `None` if the member may not fetch the content.
pub(super) async fn check_reader(
    mesh: &Mesh,
    member: NodeId,
    root: &[u8; 32],
    claim: ContentClaim,
) -> Option<ContentClaim> {
    if mesh
        .call(move |node, _| node.grants_of(member).is_none())
        .await?
    {
        return Some(claim);
    }
    let claimed = match claim {
        ContentClaim::None => None,
        ContentClaim::Proven(file) => mesh.first_readable(member, vec![file]).await,
        ContentClaim::Named(file) => prove(mesh, member, file, root).await,
    };
    let file = match claimed {
        Some(file) => file,
        None => {
            mesh.first_readable(member, files_of(mesh, root).await)
                .await?
        }
    };
    Some(ContentClaim::Proven(file))
}

async fn prove(mesh: &Mesh, member: NodeId, file: Key, root: &[u8; 32]) -> Option<Key> {
    let referring = mesh.known_files(root).await;
    if !referring.is_empty() {
        return mesh.first_readable(member, referring).await;
    }
    let file = mesh.first_readable(member, vec![file]).await?;
    for level in [Level::Local, Level::Any] {
        let entry = FileEntry::new(mesh.clone(), file.clone(), Options::level(level));
        if let Ok(Some(found)) = entry.read().await
            && let Some(reference) = found.version(root).and_then(|it| it.reference())
            && mesh.limited_owner(reference.id.replica()).await != Some(member)
        {
            return Some(file);
        }
    }
    None
}
