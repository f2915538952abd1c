//! The last complete backup of each member, which its description tells to the others.

use std::path::Path;

use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_base::platform::{create_private_folder, write_atomically};
use meshwork_membership::Meta;

use crate::mesh::Mesh;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LastSaved {
    pub(super) at_ms: u64,
    /// Whether a follower was keeping up at that time.
    pub(super) is_followed: bool,
}

const FIELD: &str = "saved";
const FOLDER: &str = "archives";
/// Each new description is gossip for the whole mesh, so a follower repeats its news only this often.
pub(super) const REPEATED_MS: u64 = 300_000;

impl LastSaved {
    pub(super) fn of(meta: &Meta) -> Option<Self> {
        let text = meta.field(FIELD)?;
        Some(Self {
            at_ms: text.trim_end_matches('+').parse().ok()?,
            is_followed: text.ends_with('+'),
        })
    }

    /// Adds the last backup of an earlier run to a description.
    pub(crate) fn recall(folder: &Path, mut meta: Meta) -> Meta {
        let text = std::fs::read_to_string(folder.join(FOLDER).join(FIELD)).unwrap_or_default();
        if let Ok(at_ms) = text.parse::<u64>() {
            meta.set_field(FIELD, &at_ms.to_string()).expect("digits");
        }
        meta
    }

    /// Records a backup, unless no mesh key could continue the mesh from it.
    pub(super) async fn publish(mut self, mesh: &Mesh) -> Option<()> {
        let published = mesh.call(move |node, clock| {
            let mut meta = node.meta().clone();
            if let Some(known) = Self::of(&meta) {
                let step_ms = if self.is_followed { REPEATED_MS } else { 1_000 };
                self.at_ms = self.at_ms.max(known.at_ms.min(clock.wall_ms));
                (known.is_followed != self.is_followed
                    || self.at_ms.abs_diff(known.at_ms) >= step_ms)
                    .then_some(())?;
            }
            (!node.saved_members().is_key_revoked).then_some(())?;
            meta.set_field(
                FIELD,
                &format!("{}{}", self.at_ms, if self.is_followed { "+" } else { "" }),
            )
            .ok()?;
            node.set_meta(clock.now, meta).ok().map(|()| self.at_ms)
        });
        if let Some((at_ms, files)) = published.await?.zip(mesh.running.files.as_ref()) {
            let folder = files.folder.join(FOLDER);
            let write = move || {
                create_private_folder(&folder).and_then(|()| {
                    write_atomically(&folder.join(FIELD), at_ms.to_string().as_bytes())
                })
            };
            // Without the file, a restarted node reports an earlier backup.
            drop(spawn_blocking(write).await);
        }
        Some(())
    }
}
