//! The rights that the token of a client grants.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use meshwork_base::admission::random;
use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use meshwork_node::Mesh;
use meshwork_node::internals::access::{Access, look_up_token};
use meshwork_node::internals::mesh::data_files;

use super::failure::DoorFailure;
use super::sign_in::{SignIn, SignInConfig, is_signed_in};
use super::token::Token;

/// The tokens that an API server accepts.
#[derive(Debug)]
pub(super) struct ShownTokens {
    /// The token in the data folder.
    owner: Token,
    /// The identity provider, if users can sign in.
    sign_in: Option<SignIn>,
    /// The hashes of the tokens of `meshwork open` with their deadlines, the latest first.
    dashboards: Locked<Vec<(blake3::Hash, u64)>>,
}

/// The beginning of a token for the dashboard, its lifetime, and the maximum number of such tokens.
const DASHBOARD: &str = "mwd_";
const DASHBOARD_MS: u64 = 24 * 3_600_000;
const DASHBOARDS_MAX: usize = 64;

impl ShownTokens {
    pub(super) fn new(owner: Token, sign_in: Option<SignInConfig>, mesh: &Mesh) -> Self {
        let sign_in = sign_in.map(|config| SignIn::new(config, data_files(mesh), mesh.shared()));
        Self {
            owner,
            sign_in,
            dashboards: Locked::default(),
        }
    }

    /// Whether this is the token in the data folder or one for the dashboard, which grant everything.
    pub(super) fn is_owner(&self, shown: &str) -> bool {
        if !shown.starts_with(DASHBOARD) {
            return self.is_of_data_folder(shown);
        }
        let (hash, now_ms) = (blake3::hash(shown.as_bytes()), wall_clock::now_ms());
        self.dashboards
            .lock()
            .iter()
            .any(|(known, until_ms)| *known == hash && now_ms < *until_ms)
    }

    /// Whether this is the token in the data folder, which proves access to the files of the node.
    pub(super) fn is_of_data_folder(&self, shown: &str) -> bool {
        self.owner.opens(shown.as_bytes())
    }

    /// Returns a new token for the dashboard. If `shown` is such a token, the new one replaces it,
    /// because the command line of a browser is visible to all users of the machine.
    pub(super) fn for_dashboard(&self, shown: &str) -> Result<String, DoorFailure> {
        let secret =
            random::<32>().map_err(|error| DoorFailure::unavailable("unavailable", error))?;
        let (hash, mut known) = (blake3::hash(shown.as_bytes()), self.dashboards.lock());
        let until_ms = match known.iter().position(|(known, _)| *known == hash) {
            Some(at) => known.remove(at).1,
            None if self.is_of_data_folder(shown) => wall_clock::now_ms() + DASHBOARD_MS,
            None => {
                let message = "this needs the token in the data folder: run `meshwork open`";
                return Err(DoorFailure::forbidden("not_granted", message));
            }
        };
        let token = format!("{DASHBOARD}{}", HEXLOWER.encode(secret.as_slice()));
        known.insert(0, (blake3::hash(token.as_bytes()), until_ms));
        known.truncate(DASHBOARDS_MAX);
        Ok(token)
    }

    /// Returns the access that a token for applications or of the identity provider grants, or
    /// `None` if it is no such token.
    pub(super) async fn access(
        &self,
        shown: &str,
        mesh: &Mesh,
    ) -> Result<Option<Access>, DoorFailure> {
        if let Some((id, token)) = look_up_token(mesh, shown).await {
            return Ok(Some(Access::Granted(id, Arc::new(token))));
        }
        match self.sign_in.as_ref().filter(|_| is_signed_in(shown)) {
            Some(sign_in) => sign_in.look_up(shown).await.map(Some),
            None => Ok(None),
        }
    }
}
