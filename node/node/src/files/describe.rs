//! Lets a replica describe files for a listing, because a read would fetch each short content.

use std::collections::BTreeMap;

use futures::future::join_all;
use futures::{StreamExt, stream};
use meshwork_crdt::CausalContext;
use meshwork_membership::NodeId;
use meshwork_store::file_value::{FileBody, FileValue, INLINE_BYTES_MAX, is_content_type};
use meshwork_sync::{Key, Level, Right};

use super::entry::{FoundFile, files_in};
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, Options};
use crate::transfer::DESCRIBED_MAX;

/// The number of keys that are read concurrently for one request.
const AT_ONCE: usize = 32;

impl FoundFile {
    /// Returns files on other members, with empty bodies. The caller has to read the keys left out.
    pub async fn describe(mesh: &Mesh, keys: &[Key], options: Options) -> BTreeMap<Key, Self> {
        // A session needs the versions of the keys, and the replica knows no deadline of a client.
        if mesh.session.is_some()
            || options.timeout < Options::default().timeout
            || matches!(options.level, Level::Local | Level::All)
        {
            return BTreeMap::new();
        }
        let asked = keys.chunks(DESCRIBED_MAX).map(<[Key]>::to_vec);
        let found = join_all(asked.map(|keys| mesh.describe_elsewhere(keys))).await;
        found.into_iter().flatten().flatten().collect()
    }
}

impl Mesh {
    async fn describe_elsewhere(&self, mut keys: Vec<Key>) -> Option<Vec<(Key, FoundFile)>> {
        let (me, contents) = (self.id(), self.running.contents.as_ref()?);
        let remote = self.call(move |node, _| {
            let replicas = |key: &Key| node.placement().replicas(key.position().partition());
            keys.retain(|key| {
                !replicas(key).contains(&me)
                    && !node.replication().keeps(key)
                    && node.has_key_arrived(key)
            });
            Some((replicas(keys.first()?).to_vec(), keys))
        });
        let (replicas, keys) = remote.await??;
        let files = contents.ask_to_describe(replicas, keys.clone()).await?;
        let found = keys.into_iter().zip(files).filter_map(|(key, file)| {
            let file = file.filter(|it| it.reference().is_none() || it.content_id().is_valid());
            let file = file.filter(|it| is_content_type(&it.content_type))?;
            let (versions, stale) = (vec![file], false);
            Some((key, FoundFile { versions, stale }))
        });
        Some(found.collect())
    }

    /// Describes the files that a member may read, unless they have siblings or properties.
    pub(crate) async fn describe_for(
        &self,
        member: NodeId,
        keys: Vec<Key>,
    ) -> Vec<Option<FileValue>> {
        let files = stream::iter(keys).map(|key| self.describe_one(member, key));
        files.buffered(AT_ONCE).collect().await
    }

    async fn describe_one(&self, member: NodeId, key: Key) -> Option<FileValue> {
        let readable = self.call(move |node, _| {
            let may_read = member_may(node, member, Right::Read, &key);
            (may_read && node.replication().reaches(&key, Level::Quorum)).then_some(key)
        });
        // A quorum has the member's own writes.
        let (key, options) = (readable.await??, Options::level(Level::Quorum));
        let found = self.read_up_to(&key, CausalContext::new(), options, 2 * INLINE_BYTES_MAX);
        let found = found.await.ok().filter(|it| !it.stale)?;
        let [mut file]: [FileValue; 1] = files_in(&key, &found.object).try_into().ok()?;
        if let FileBody::Inline(content) = &mut file.body {
            *content = Vec::new();
        }
        file.properties.is_empty().then_some(file)
    }
}
