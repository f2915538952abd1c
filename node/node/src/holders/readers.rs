//! Decides whether a member may fetch a content.
//!
//! A limited member needs the right to read a file with this content. The references show such files.
//! Because they may be unreachable, the member also names its file, and the holder checks its own
//! copy of that key.

use meshwork_membership::NodeId;
use meshwork_sync::{Key, Level, Right};

use super::need::files_of;
use crate::files::FileEntry;
use crate::mesh::serving::member_may;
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
        ContentClaim::Proven(file) => readable(mesh, member, vec![file]).await,
        ContentClaim::Named(file) => prove(mesh, member, file, root).await,
    };
    let file = match claimed {
        Some(file) => file,
        None => readable(mesh, member, files_of(mesh, root).await).await?,
    };
    Some(ContentClaim::Proven(file))
}

async fn prove(mesh: &Mesh, member: NodeId, file: Key, root: &[u8; 32]) -> Option<Key> {
    let file = readable(mesh, member, vec![file]).await?;
    for level in [Level::Local, Level::Any] {
        let entry = FileEntry::new(mesh.clone(), file.clone(), Options::level(level));
        if matches!(entry.read().await, Ok(Some(found)) if found.version(root).is_some()) {
            return Some(file);
        }
    }
    None
}

/// Returns the first file that a member may read.
async fn readable(mesh: &Mesh, member: NodeId, files: Vec<Key>) -> Option<Key> {
    let mut files = files.into_iter();
    mesh.call(move |node, _| files.find(|it| member_may(node, member, Right::Read, it)))
        .await?
}
