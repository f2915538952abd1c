//! Settings of namespaces, which apply on all nodes.

use meshwork_sync::{Lifetime, NamespaceSetting, Policy, SetNamespace};

use crate::mesh::{Mesh, RequestError};

impl Mesh {
    /// Sets the lifetime, the replication or the history of a namespace for all nodes.
    ///
    /// Settings that are not listed stay unchanged. Other members learn of the change when they are
    /// reachable.
    ///
    /// # Errors
    /// [`SetNamespace`]. Nothing has changed then.
    pub async fn set_namespace(
        &self,
        namespace: &str,
        settings: &[NamespaceSetting],
    ) -> Result<(), RequestError<SetNamespace>> {
        let (namespace, settings) = (namespace.to_owned(), settings.to_vec());
        let set = self.call(move |node, clock| {
            let replication = node.replication_mut();
            replication
                .administer()
                .set_namespace(clock.wall_ms, &namespace, &settings)
        });
        Ok(set.await.ok_or(RequestError::Stopped)??)
    }

    /// Sets the time after which the keys of a namespace expire, counted from their last write.
    ///
    /// With `None`, they do not expire. A write with a lifetime of its own overrides this. Existing
    /// keys keep the deadlines that they were written with.
    ///
    /// # Errors
    /// [`SetNamespace`]. Nothing has changed then.
    pub async fn set_lifetime(
        &self,
        namespace: &str,
        lifetime: Option<Lifetime>,
    ) -> Result<(), RequestError<SetNamespace>> {
        let lifetime = NamespaceSetting::Lifetime(lifetime);
        self.set_namespace(namespace, &[lifetime]).await
    }

    /// Returns the settings of a namespace that this node knows, or `None` if the node has stopped.
    pub async fn policy(&self, namespace: &str) -> Option<Policy> {
        let namespace = namespace.to_owned();
        self.call(move |node, _| node.replication().policies().policy(&namespace))
            .await
    }
}
