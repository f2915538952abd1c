//! Access tokens for applications.

use std::collections::BTreeSet;
use std::time::Duration;

use data_encoding::BASE32_NOPAD;
use meshwork_base::admission::{NoEntropy, random};
use meshwork_base::wall_clock;
use meshwork_sync::internals::refuse_wildcards;
use meshwork_sync::{AddToken, Grant, TokenRecord};
use subtle::ConstantTimeEq;
use tokio::sync::{Mutex, watch};
use zeroize::Zeroizing;

use crate::driver::Command;
use crate::mesh::{Mesh, RequestError};

/// A new access token.
///
/// Its text is shown only once, because the mesh stores only its hash.
#[derive(Clone)]
pub struct AccessToken {
    id: String,
    text: Zeroizing<String>,
}

/// A token could not be created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CreateToken {
    /// The mesh refused the token.
    #[error(transparent)]
    Refused(#[from] AddToken),
    /// The operating system has no random bytes.
    #[error(transparent)]
    Entropy(#[from] NoEntropy),
}

impl AccessToken {
    /// Returns the id of the token, with which its text begins after `mwt_`.
    ///
    /// A later token may get the id of a revoked one.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the text of the token, which the application needs.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    fn hash(&self) -> [u8; 32] {
        *blake3::hash(self.text.as_bytes()).as_bytes()
    }

    fn make(id: &str) -> Result<Self, NoEntropy> {
        let secret = Zeroizing::new(BASE32_NOPAD.encode(random::<25>()?.as_slice()));
        let text = Zeroizing::new(format!("{MARK}{id}{}", *secret).to_lowercase());
        let id = id.to_owned();
        Ok(Self { id, text })
    }
}

impl std::fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessToken")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

/// The beginning of every token, by which people and programs recognize a leaked one.
const MARK: &str = "mwt_";
/// Length of an id in characters.
const ID_LENGTH: usize = 8;
/// Minimum number of ids from which a node chooses. It is twice the number of tokens if that is
/// more.
const IDS_MIN: usize = 256;

/// The id of a token: eight characters for five bytes.
fn id_of(bytes: &[u8]) -> String {
    let mut id = BASE32_NOPAD.encode(bytes).to_lowercase();
    id.truncate(ID_LENGTH);
    id
}

impl Mesh {
    /// Creates an access token for an application.
    ///
    /// It is valid at the API servers of all nodes until it expires or is
    /// [revoked](Self::revoke_token). The token permits the given grants and nothing else. With
    /// `None` for `valid_for`, it does not expire.
    ///
    /// # Errors
    /// [`CreateToken`].
    pub async fn create_token(
        &self,
        name: &str,
        grants: Vec<Grant>,
        valid_for: Option<Duration>,
    ) -> Result<AccessToken, RequestError<CreateToken>> {
        refuse_wildcards(&grants).map_err(|it| CreateToken::Refused(it.into()))?;

        let created_ms = wall_clock::now_ms();
        let lasts_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let record = TokenRecord {
            name: name.to_owned(),
            hash: [0; 32],
            created_ms,
            expires_ms: valid_for.map(|time| created_ms.saturating_add(lasts_ms(time))),
            grants,
        };
        let allowed = self.check_unlimited().await;
        allowed.map_err(|may| CreateToken::from(AddToken::NotAllowed { may }))?;
        // Only one token at a time gets an id, so that no two get the same one.
        let turn = self.running.extensions.get::<Mutex<()>>("tokens");
        let _turn = turn.lock().await;
        let id = self.free_token_id().await?;
        let token = self.add_token(&id, record.clone()).await?;
        let known = known_token(self, &id).await;
        if known.is_some_and(|known| known.hash == token.hash()) {
            return Ok(token);
        }
        // The earlier token was revoked by a node whose clock is ahead, so that the revocation
        // counts as the later change.
        let id = id_of(random::<5>().map_err(CreateToken::from)?.as_slice());
        self.add_token(&id, record).await
    }

    async fn add_token(
        &self,
        id: &str,
        record: TokenRecord,
    ) -> Result<AccessToken, RequestError<CreateToken>> {
        let token = AccessToken::make(id).map_err(CreateToken::from)?;
        let hash = token.hash();
        let added = store_token(self, &token.id, TokenRecord { hash, ..record });
        let added = added.await.ok_or(RequestError::Stopped)?;
        added.map_err(CreateToken::from)?;
        Ok(token)
    }

    /// Returns an id that no valid token has, usually that of a revoked one.
    ///
    /// The mesh remembers a revoked token for as long as an offline member may bring it back;
    /// without an expiry, this is forever. A new token with the same id takes over the record. It
    /// is later than the revocation and has another hash, so the old token stays refused. The ids
    /// are derived from the replica id. No other node therefore issues them, nor does this one
    /// after its store was restored and may lack tokens.
    async fn free_token_id(&self) -> Result<String, RequestError<CreateToken>> {
        let known = self.tokens().await.ok_or(RequestError::Stopped)?;
        let known: BTreeSet<String> = known.into_iter().map(|(id, _)| id).collect();
        let ids = IDS_MIN.max(2 * known.len());
        // The choice begins at a random id, so that a repeated revocation hardly ever hits a new
        // token.
        let first = random::<2>().map_err(CreateToken::from)?;
        let first = usize::from(u16::from_le_bytes(*first));
        let mut ids = (0..ids).map(|n| {
            let name = format!("{} {}", self.replica(), (first + n) % ids);
            id_of(blake3::hash(name.as_bytes()).as_bytes())
        });
        let free = ids.find(|id| !known.contains(id));
        Ok(free.expect("there are more ids than tokens"))
    }

    /// Returns all tokens that were not revoked, by id.
    ///
    /// Returns `None` if the node has stopped or is a limited member.
    pub async fn tokens(&self) -> Option<Vec<(String, TokenRecord)>> {
        self.check_unlimited().await.ok()?;
        self.call(|node, _| node.replication().policies().tokens())
            .await
    }

    /// Revokes a token.
    ///
    /// Returns whether a token with this id existed. `None` means that nothing was revoked,
    /// because the node has stopped or is a limited member.
    ///
    /// This node refuses the token at once, and other nodes do as soon as they learn of the
    /// revocation.
    pub async fn revoke_token(&self, id: &str) -> Option<bool> {
        self.check_unlimited().await.ok()?;
        let id = id.to_owned();
        self.call(move |node, clock| {
            node.replication_mut()
                .administer()
                .revoke_token(clock.wall_ms, &id)
        })
        .await
    }

    /// Returns a channel that changes with each change of a token, of the rights of a member, of a
    /// mirror or of an SQL view, or `None` if the node has stopped.
    pub(crate) async fn setting_changes(&self) -> Option<watch::Receiver<u64>> {
        self.ask(|answer| Command::SettingChanges { answer }).await
    }

    /// Returns the rights of this node if it is a limited member, or `None` if it may do everything
    /// or has stopped.
    #[doc(hidden)]
    pub async fn own_grants(&self) -> Option<Vec<Grant>> {
        self.call(|node, _| node.own_grants()).await?
    }

    /// Refuses a call that needs an administrator. The error has the rights of this node in words.
    pub(crate) async fn check_unlimited(&self) -> Result<(), String> {
        let me = self.id();
        let may = self.call(move |node, _| {
            let policies = node.replication().policies();
            node.is_limited().then(|| policies.may_in_words(&me))
        });
        may.await.flatten().map_or(Ok(()), Err)
    }

    /// Returns the record of a valid token, or `None` if it was revoked or has expired.
    pub(crate) async fn valid_token(&self, id: &str) -> Option<TokenRecord> {
        let record = known_token(self, id).await?;
        let has_ended = record
            .expires_ms
            .is_some_and(|ends| ends <= wall_clock::now_ms());
        (!has_ended).then_some(record)
    }
}

/// Adds the record of a token on all nodes. Returns `None` if this node has stopped.
pub async fn store_token(
    mesh: &Mesh,
    id: &str,
    record: TokenRecord,
) -> Option<Result<(), AddToken>> {
    let id = id.to_owned();
    mesh.call(move |node, clock| {
        let replication = node.replication_mut();
        replication
            .administer()
            .add_token(clock.wall_ms, &id, &record)
    })
    .await
}

/// Returns the id and record of a token from its text, or `None` if the token is invalid,
/// revoked or expired.
pub async fn look_up_token(mesh: &Mesh, shown: &str) -> Option<(String, TokenRecord)> {
    let id = shown.strip_prefix(MARK)?.get(..ID_LENGTH)?;
    let record = mesh.valid_token(id).await?;
    let hash = blake3::hash(shown.as_bytes());
    let is_it = bool::from(hash.as_bytes().ct_eq(&record.hash));
    is_it.then(|| (id.to_owned(), record))
}

/// Returns the record of a token, even if it has expired, or `None` if it was revoked.
pub async fn known_token(mesh: &Mesh, id: &str) -> Option<TokenRecord> {
    let id = id.to_owned();
    mesh.call(move |node, _| node.replication().policies().token(&id))
        .await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_shows_what_it_is_and_is_in_no_log() {
        let token = AccessToken::make(&id_of(&[7; 32])).unwrap();
        assert!(token.text().starts_with(&format!("{MARK}{}", token.id())));
        assert_eq!(token.id().len(), ID_LENGTH);
        assert_eq!(token.text().len(), MARK.len() + ID_LENGTH + 40);
        assert!(!format!("{token:?}").contains(token.text()));
    }
}
