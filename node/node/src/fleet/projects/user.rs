//! The users that may share, and the names of their projects.

use meshwork_sync::Key;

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
        let Some((root, rest)) = project.split_once('@') else {
            return false;
        };
        let id = rest.split_once('/').and_then(|it| it.1.strip_suffix('/'));
        let id = id.unwrap_or_default();
        let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
        let mut roots = self.homes.iter().filter_map(|it| it.split('@').next());
        (1..=ID_BYTES_MAX).contains(&id.len())
            && id.bytes().all(is_plain)
            && roots.any(|it| it == root)
    }

    pub(super) fn owns(&self, project: &str) -> bool {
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
