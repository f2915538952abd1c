//! The administration of tokens.

use crate::key::Key;
use crate::message::policy::Policy;
use crate::policy::token_ends::RECORDS_MAX;
use crate::policy::tokens::{TOKEN_RECORD, TokenRecord, WildcardGrant};
use crate::policy::{Administration, Policies};
use crate::request::StoreFailure;

/// The reason why a token was not created.
///
/// The caller is at fault, or there are too many records. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AddToken {
    /// The name is empty or too long, or there are too many grants.
    #[error("a token must have a name of 1 to {name} bytes, and at most {grants} rights", name = TokenRecord::NAME_BYTES_MAX, grants = TokenRecord::GRANTS_MAX)]
    TooLong,
    /// There is another token with this name that has not expired.
    #[error("the token {name:?} exists already: revoke it first, or choose another name")]
    Exists {
        /// The name.
        name: String,
    },
    /// This node is a limited member, and may not create tokens.
    #[error("this node is limited: it may only {may}. Create the token on another member")]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// The maximum number of records is reached.
    #[error("the limit of {RECORDS_MAX} tokens and namespace settings is reached: revoke a token")]
    Full,
    /// The disk accepts no writes. Nothing has changed.
    #[error(transparent)]
    Store(#[from] StoreFailure),
    /// A prefix has a `*`.
    #[error(transparent)]
    Wildcard(#[from] WildcardGrant),
}

impl Policies {
    /// The tokens that were not revoked, by id.
    ///
    /// They include expired tokens for some time.
    #[must_use]
    pub fn tokens(&self) -> Vec<(String, TokenRecord)> {
        let records = self.namespaces.named(TOKEN_RECORD);
        let tokens = records.filter_map(|(id, policy)| Some((id.to_owned(), policy.token()?)));
        tokens.collect()
    }

    /// The token with this id, unless it was revoked.
    #[must_use]
    pub fn token(&self, id: &str) -> Option<TokenRecord> {
        self.policy(&format!("{TOKEN_RECORD}{id}")).token()
    }
}

impl Administration<'_> {
    /// Creates a token on all nodes.
    ///
    /// `id` must be new, and consist of letters and digits.
    ///
    /// # Errors
    /// [`AddToken`] if the token was not created.
    pub fn add_token(
        &mut self,
        wall_ms: u64,
        id: &str,
        record: &TokenRecord,
    ) -> Result<(), AddToken> {
        let allowed = self.policies.rights.check_unlimited(&self.io.me);
        allowed.map_err(|may| AddToken::NotAllowed { may })?;
        let name = format!("{TOKEN_RECORD}{id}");
        if !record.is_sound() || Key::new(&name, b"*").is_err() {
            return Err(AddToken::TooLong);
        }
        let namesakes = self.policies.namespaces.ends.named(&record.name);
        let namesakes: Vec<(String, u64)> = namesakes
            .map(|(known, ends_ms)| (known.to_owned(), ends_ms))
            .collect();
        if namesakes.iter().any(|(_, ends_ms)| *ends_ms > wall_ms) {
            let name = record.name.clone();
            return Err(AddToken::Exists { name });
        }
        let policy = Policy::of_token(self.io.stamp(wall_ms), record);
        self.io.check_room(0)?;
        if !self.policies.make_room(&name, Some(&policy), self.io) {
            return Err(AddToken::Full);
        }
        // A name identifies a single token. The previous tokens with this name have expired, and
        // are removed from the list.
        for (expired, _) in &namesakes {
            let id = expired.strip_prefix(TOKEN_RECORD).unwrap_or_default();
            self.revoke_token(wall_ms, id);
        }
        self.policies.say(name, policy, self.io);
        Ok(())
    }

    /// Revokes a token on all nodes.
    ///
    /// Returns `false` if there is no such token, or if this node is a limited member.
    pub fn revoke_token(&mut self, wall_ms: u64, id: &str) -> bool {
        let name = format!("{TOKEN_RECORD}{id}");
        let policy = self.policies.policy(&name);
        if policy.token().is_none() || self.policies.rights.are_limited(&self.io.me) {
            return false;
        }
        let now = self.io.stamp(wall_ms);
        self.policies.say(name, policy.revoked(now), self.io);
        true
    }
}
