//! Checks that a new strong namespace hides no ordinary keys. Once a namespace is strong, its
//! ordinary keys can no longer be read or written.

use std::time::Duration;

use meshwork_strong::RESTORES;
use meshwork_sync::is_own;

use super::{Refusal, Request, StrongDone, StrongError, StrongRequest, ids};
use crate::mesh::{Mesh, RequestError};

/// The namespace of queues.
pub(crate) const QUEUES: &str = "meshwork.queues";
/// The namespace of sagas.
pub(crate) const SAGAS: &str = "meshwork.sagas";

/// The namespace of [`Mesh::once`], which records the work that was done once.
pub(crate) const ONCE: &str = "meshwork.once";

/// The number of records that are read to explain an error, which takes a fraction of a second.
const GLANCE: usize = 20_000;

impl Mesh {
    /// Returns a lower bound for the ordinary keys in a namespace, or `None` if the node has stopped.
    pub(crate) async fn count_ordinary(&self, namespace: &str, timeout: Duration) -> Option<u64> {
        let mut keys = self.running.copies.count(namespace, usize::MAX).await;
        if keys == 0 {
            let ask = StrongRequest::Ordinary(namespace.to_owned());
            let asked = self.begin_strong(ask, timeout).await;
            let answer = asked?.await;
            if let Ok(Ok(StrongDone::Ordinary { keys: elsewhere })) = answer {
                keys = elsewhere;
            }
        }
        Some(keys)
    }

    /// Refuses to create a strong namespace in which this node or a reachable member holds ordinary
    /// keys.
    pub(super) async fn check_ordinary(
        &self,
        request: &StrongRequest,
        timeout: Duration,
    ) -> Result<(), RequestError<StrongError>> {
        let StrongRequest::Do(Request::Create { namespace }) = request else {
            return Ok(());
        };
        if is_own(namespace)
            && ![ids::NAMESPACE, QUEUES, SAGAS, ONCE, RESTORES].contains(&namespace.as_str())
        {
            // An earlier release may have created the namespace already.
            let policy = self.policy(namespace).await.ok_or(RequestError::Stopped)?;
            let namespace = namespace.clone();
            let reserved = StrongError::Refused(Refusal::Reserved { namespace });
            return policy
                .is_strong()
                .then_some(())
                .ok_or_else(|| reserved.into());
        }
        if self
            .policy(namespace)
            .await
            .is_some_and(|policy| policy.has_claims())
        {
            let namespace = namespace.clone();
            return Err(StrongError::Refused(Refusal::Claims { namespace }).into());
        }
        let keys = self
            .count_ordinary(namespace, timeout)
            .await
            .ok_or(RequestError::Stopped)?;
        if keys == 0 {
            return Ok(());
        }
        let status = self.status().await.ok_or(RequestError::Stopped)?;
        if status.strong.namespaces.contains(namespace) {
            return Ok(());
        }
        let namespace = namespace.clone();
        Err(StrongError::Refused(Refusal::Ordinary { namespace, keys }).into())
    }

    /// Explains the error for a namespace that is not a strong one: it can be created, unless it
    /// contains ordinary keys.
    pub(super) async fn explain_ordinary(&self, error: StrongError) -> StrongError {
        let StrongError::Refused(Refusal::NoNamespace { namespace }) = error else {
            return error;
        };
        if self
            .policy(&namespace)
            .await
            .is_some_and(|it| it.has_claims())
        {
            return Refusal::Claims { namespace }.into();
        }
        let keys = self.running.copies.count(&namespace, GLANCE).await;
        StrongError::Refused(match keys {
            0 => Refusal::NoNamespace { namespace },
            keys => Refusal::Ordinary { namespace, keys },
        })
    }
}
