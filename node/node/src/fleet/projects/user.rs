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

    /// Whether a project lies below a home of this user, which lets the user write it for good.
    pub(crate) fn has_created(&self, project: &str) -> bool {
        self.homes.iter().any(|home| project.starts_with(home))
    }
}

/// The key of the set of the projects that a user has joined.
pub(super) fn index_key(user: &str) -> Key {
    key_of("sharing/user/", blake3::hash(user.as_bytes()))
}

pub(super) fn project_key(project: &str) -> Key {
    key_of("sharing/project/", blake3::hash(project.as_bytes()))
}

pub(crate) fn deletion_key(project: &str) -> Key {
    key_of("sharing/deleted/", blake3::hash(project.as_bytes()))
}

/// Returns `ROOT/` if a text has the form `ROOT/@CREATOR/ID/`.
pub(super) fn root_of(project: &str) -> Option<&str> {
    let (root, rest) = project.split_once('@')?;
    let id = rest.split_once('/')?.1.strip_suffix('/')?;
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
    let is_id = (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_plain);
    (is_id && root.ends_with('/')).then_some(root)
}

/// Returns the home of a user below the root of a project.
pub(super) fn home_of(project: &str, user: &str) -> Option<String> {
    Some(format!("{}@{}/", root_of(project)?, in_home(user)))
}

/// Encodes a subject as a grant `share` does.
fn in_home(user: &str) -> String {
    let mut encoded = String::new();
    for byte in user.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.!~*'()".contains(&byte) {
            encoded.push(byte.into());
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

/// Returns the subject of the user in the name of a project.
pub(super) fn creator_of(project: &str) -> String {
    user_of(project)
}

/// Returns the subject of the user whose home begins a path. It is empty, unlike any subject, if
/// no user has this home.
pub(super) fn user_of(path: &str) -> String {
    let (_, rest) = path.split_once('@').unwrap_or_default();
    let (encoded, _) = rest.split_once('/').unwrap_or_default();

    let mut parts = encoded.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let (digits, plain) = part.split_at_checked(2).unwrap_or_default();
        bytes.extend(u8::from_str_radix(digits, 16));
        bytes.extend(plain.bytes());
    }

    // Other spellings of a subject would give its user further homes, each with a quota.
    let user = String::from_utf8(bytes).ok();
    user.filter(|it| in_home(it) == encoded).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_encodes_its_subject_like_encode_uri_component() {
        let subject = "auth0|a@b/ü%(1).";
        let home = home_of("p/x/@ann/roof/", subject).unwrap();
        assert_eq!(home, "p/x/@auth0%7Ca%40b%2F%C3%BC%25(1)./");
        assert_eq!(user_of(&home), subject);
        for other in ["p/@%61nn/", "p/@a%7cb/", "p/@a|b/", "p/@ann%/"] {
            assert_eq!(user_of(other), "", "{other}");
        }
    }
}
