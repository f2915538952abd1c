//! The copies of ordinary keys on a node, for reads that bypass the core.

use std::fmt;
use std::sync::Arc;

use meshwork_sync::{Store, stored_keys};

/// The copies of ordinary keys on a node.
pub struct Copies(pub Arc<dyn Store + Send + Sync>);

impl Copies {
    /// Counts the keys of a namespace that have a value. If there is a runtime, a blocking task
    /// reads the disk. Without one the store is simulated, and reading takes no time.
    pub(crate) async fn count(&self, namespace: &str, records_max: usize) -> u64 {
        let (store, namespace) = (Arc::clone(&self.0), namespace.to_owned());
        // An unreadable store also stops the node, so the error is not reported here.
        let count = move || stored_keys(&*store, &namespace, records_max).unwrap_or(0);
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => runtime.spawn_blocking(count).await.unwrap_or(0),
            Err(_) => count(),
        }
    }
}

impl fmt::Debug for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Copies(..)")
    }
}
