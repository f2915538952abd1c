//! The activity of the applications that use this API server, by their tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use meshwork_node::internals::access::Access;

use crate::answers::tokens::TokenUse;

/// The requests and connections of each token since this API server started.
#[derive(Debug, Default)]
pub(super) struct ClientActivity(Locked<BTreeMap<String, TokenUse>>);

/// A stream or socket, which is counted until this value is dropped.
#[derive(Debug)]
pub(super) struct OpenConnection {
    activity: Arc<ClientActivity>,
    id: String,
}

impl ClientActivity {
    /// Records a request. Users of an identity provider have no token of the mesh and are not
    /// counted.
    pub(super) fn note(&self, access: &Access) {
        if let Access::Granted(id, _) = access {
            let mut uses = self.0.lock();
            if uses.len() >= TOKENS_MAX && !uses.contains_key(id) {
                uses.retain(|_, token| token.open > 0);
            }
            uses.entry(id.clone()).or_default().used_ms = wall_clock::now_ms();
        }
    }

    pub(super) fn open(self: &Arc<Self>, access: &Access) -> Option<OpenConnection> {
        let Access::Granted(id, _) = access else {
            return None;
        };
        self.0.lock().entry(id.clone()).or_default().open += 1;
        Some(OpenConnection {
            activity: Arc::clone(self),
            id: id.clone(),
        })
    }

    pub(super) fn of(&self, id: &str) -> Option<TokenUse> {
        self.0.lock().get(id).copied()
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        if let Some(token) = self.activity.0.lock().get_mut(&self.id) {
            token.open = token.open.saturating_sub(1);
        }
    }
}

/// The number of tokens above which those without an open connection are removed from the list.
const TOKENS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use meshwork_sync::TokenRecord;

    use super::*;

    #[test]
    fn connections_count_until_they_are_dropped() {
        let record = TokenRecord {
            name: "todo".into(),
            hash: [0; 32],
            created_ms: 0,
            expires_ms: None,
            grants: Vec::new(),
        };
        let access = Access::Granted("id".into(), Arc::new(record));
        let activity = Arc::new(ClientActivity::default());
        assert!(activity.open(&Access::Everything).is_none());
        assert_eq!(activity.of("id"), None);
        activity.note(&access);
        let open = [activity.open(&access), activity.open(&access)];
        let found = activity.of("id").unwrap();
        assert!(found.open == 2 && found.used_ms > 0);
        drop(open);
        assert_eq!(activity.of("id").unwrap().open, 0);
    }
}
