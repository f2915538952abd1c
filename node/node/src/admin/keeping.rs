//! Namespaces that a node mirrors.

use std::collections::BTreeMap;

use meshwork_sync::{KeepNamespace, KeptNamespace, MirrorProgress, Prefix};

use crate::mesh::{Mesh, RequestError};

/// The files of a namespace are not mirrored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeepFiles {
    /// The keys are not mirrored either.
    #[error(transparent)]
    Keys(#[from] RequestError<KeepNamespace>),
    /// The data folder cannot be written.
    #[error("the choice could not be stored: {reason}")]
    Io {
        /// The error of the system.
        reason: String,
    },
}

impl Mesh {
    /// Mirrors a namespace on this node, wherever its keys are placed, so that they can be read
    /// without a network.
    ///
    /// The call returns at once, and [`Self::mirrors_behind`] reports the progress. The mirror
    /// continues after a restart. It does not count towards consistency levels, and other nodes
    /// need not know about it. A node can mirror up to 64 namespaces.
    ///
    /// # Errors
    /// [`KeepNamespace`]. Nothing has changed then.
    pub async fn keep(&self, namespace: &str) -> Result<(), RequestError<KeepNamespace>> {
        let namespace = namespace.to_owned();
        let keep = self.call(move |node, clock| {
            let replication = node.replication_mut();
            let kept = replication.keep_namespace(clock.now, &namespace);
            kept.map(|()| replication.refresh_mirror(&namespace))
        });
        Ok(keep.await.ok_or(RequestError::Stopped)??)
    }

    /// Mirrors a namespace on this node, with the content of its files.
    ///
    /// The node fetches the content in the background, and that of new files as soon as they are
    /// written. It is never deleted to free space.
    ///
    /// # Errors
    /// [`KeepFiles`]. After [`KeepFiles::Io`], the keys are mirrored.
    pub async fn keep_files(&self, namespace: &str) -> Result<(), KeepFiles> {
        self.keep(namespace).await?;
        let Some(contents) = &self.running.contents else {
            return Ok(());
        };
        let kept = contents.keep_files(namespace.to_owned()).await;
        kept.map_err(|error| KeepFiles::Io {
            reason: error.to_string(),
        })
    }

    /// Stops mirroring a namespace and its files.
    ///
    /// Returns whether it was mirrored, or `None` if the node has stopped.
    ///
    /// Its keys and files remain as cached copies for as long as there is room.
    pub async fn let_go(&self, namespace: &str) -> Option<bool> {
        if let Some(contents) = &self.running.contents
            && let Err(error) = contents.let_files_go(namespace.to_owned()).await
        {
            tracing::warn!(namespace, %error, "the files of a namespace are still mirrored");
        }
        let namespace = namespace.to_owned();
        self.call(move |node, clock| node.replication_mut().let_go(clock.now, &namespace))
            .await
    }

    /// Returns the mirrors that may lack writes from before their latest [`keep`](Self::keep) or
    /// [`keep_prefix`](Self::keep_prefix), or `None` if the node has stopped.
    ///
    /// Before going offline, call `keep` again and wait until the mirror has left this list.
    pub async fn mirrors_behind(&self) -> Option<BTreeMap<Prefix, MirrorProgress>> {
        self.call(|node, _| node.replication().mirrors_behind())
            .await
    }

    /// Returns the namespaces that this node mirrors, or `None` if it has stopped.
    pub async fn kept(&self) -> Option<Vec<KeptNamespace>> {
        self.call(|node, _| node.replication().kept()).await
    }
}
