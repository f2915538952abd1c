//! The users that may share, and the names of their projects.

use meshwork_sync::{Key, Prefix};

use crate::fleet::records::key_of;

/// A signed-in user with a grant `share ROOT/`.
#[derive(Clone, Debug)]
pub struct ProjectUser {
    /// The subject of the token.
    pub id: String,
    /// The name that other members see.
    pub name: String,
    /// The prefix `ROOT/@USER/` for each root. Neither part contains `@`.
    pub homes: Vec<String>,
}

const ID_BYTES_MAX: usize = 64;

impl ProjectUser {
    /// Whether a text is the prefix of a project below one of this user's roots.
    pub(super) fn may_join(&self, project: &str) -> bool {
        let mut roots = self.homes.iter().filter_map(|it| it.split('@').next());
        root_of(project).is_some_and(|root| roots.any(|it| it == root))
    }

    /// Returns the project that contains some keys.
    pub(crate) fn project_of(&self, keys: &Prefix) -> Option<String> {
        let path = format!("{}/{}", keys.namespace, String::from_utf8_lossy(&keys.name));
        let mut folders = path
            .match_indices('/')
            .filter_map(|(at, _)| path.get(..=at));
        folders.find(|it| self.may_join(it)).map(str::to_owned)
    }

    pub(crate) fn owns(&self, project: &str) -> bool {
        self.homes.iter().any(|home| project.starts_with(home))
    }

    /// The key of the set of the projects that this user has joined.
    pub(super) fn index_key(&self) -> Key {
        key_of("sharing/user/", blake3::hash(self.id.as_bytes()))
    }
}

pub(super) fn project_key(project: &str) -> Key {
    key_of("sharing/project/", blake3::hash(project.as_bytes()))
}

pub(crate) fn deletion_key(project: &str) -> Key {
    key_of("sharing/deleted/", blake3::hash(project.as_bytes()))
}

/// Returns `ROOT/` if a text has the form `ROOT/@OWNER/ID/`.
pub(super) fn root_of(project: &str) -> Option<&str> {
    let (root, rest) = project.split_once('@')?;
    let id = rest.split_once('/')?.1.strip_suffix('/')?;
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
    let is_id = (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain);
    (is_id && root.ends_with('/')).then_some(root)
}
