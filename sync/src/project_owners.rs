//! The projects that belong to another user than their names state.
//!
//! A project is a prefix `ROOT/@CREATOR/ID/`, and `ROOT/@USER/` is the *home* of a user. Quotas and
//! erasures treat a project that was handed over as a part of its owner's home.

use std::collections::{BTreeMap, BTreeSet};

/// The owners of the projects that were handed over.
#[derive(Clone, Debug, Default)]
pub struct ProjectOwners {
    homes: BTreeMap<String, String>,
    projects: BTreeMap<String, BTreeSet<String>>,
}

/// The homes between which a project has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handover<'a> {
    pub(crate) creator: &'a str,
    pub(crate) owner: &'a str,
}

impl ProjectOwners {
    /// Returns the home of the owner, unless the project belongs to its creator.
    #[must_use]
    pub fn home_of(&self, project: &str) -> Option<&str> {
        self.homes.get(project).map(String::as_str)
    }

    /// Returns the projects of other creators that belong to the user with this home.
    pub fn received_by(&self, home: &str) -> impl Iterator<Item = &String> + use<'_> {
        self.projects.get(home).into_iter().flatten()
    }

    /// Returns the projects below a home that belong to other users.
    pub fn given_by<'a>(&'a self, home: &'a str) -> impl Iterator<Item = &'a String> {
        let behind = self.homes.range(home.to_owned()..).map(|it| it.0);
        behind.take_while(move |it| it.starts_with(home))
    }

    /// Whether a path is the home of a creator with a project that belongs to another user.
    pub(crate) fn has_given(&self, path: &str) -> bool {
        let project = self.given_by(path).next();
        let handover = project.and_then(|it| self.handover_of(it.as_bytes()));
        handover.is_some_and(|it| it.creator == path)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.homes.is_empty()
    }

    /// Returns the homes that have received a project.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = &String> {
        self.projects.keys()
    }

    /// Returns the handover of the project that contains a path.
    pub(crate) fn handover_of(&self, path: &[u8]) -> Option<Handover<'_>> {
        if self.is_empty() {
            return None;
        }

        let (creator, project) = ends_in(path)?;
        let project = str::from_utf8(path.get(..project)?).ok()?;
        let (project, owner) = self.homes.get_key_value(project)?;
        let creator = project.get(..creator)?;
        Some(Handover { creator, owner })
    }

    pub(crate) fn set(&mut self, project: &str, home: &str) {
        if let Some(former) = self.homes.remove(project)
            && let Some(received) = self.projects.get_mut(&former)
        {
            received.remove(project);
            if received.is_empty() {
                self.projects.remove(&former);
            }
        }

        if !project.starts_with(home) {
            self.homes.insert(project.into(), home.into());
            let received = self.projects.entry(home.into()).or_default();
            received.insert(project.into());
        }
    }
}

/// Returns the home of a project's creator, if the other home lies below the same root.
pub(crate) fn creator_of<'a>(project: &'a str, home: &str) -> Option<&'a str> {
    let (creator, end) = ends_in(project.as_bytes())?;
    let (root, _) = project.split_once("/@")?;
    let user = home.strip_prefix(root)?.strip_prefix("/@")?;

    let is_home = user.find('/').is_some_and(|at| at + 1 == user.len());
    project
        .get(..creator)
        .filter(|_| is_home && end == project.len())
}

/// Returns the lengths of the home and of the project at the beginning of a path.
fn ends_in(path: &[u8]) -> Option<(usize, usize)> {
    let folder_end = |from: usize| {
        let slash = path.get(from..)?.iter().position(|it| *it == b'/')?;
        Some(from + slash + 1)
    };

    let user = path.windows(2).position(|it| it == b"/@")? + 1;
    let home = folder_end(user)?;
    Some((home, folder_end(home)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_project_has_one_owner_and_can_return_to_its_creator() {
        let mut owners = ProjectOwners::default();
        owners.set("p/@ann/roof/", "p/@bob/");
        owners.set("p/@ann/roof/", "p/@eve/");
        let handover = owners.handover_of(b"p/@ann/roof/a/b").unwrap();
        assert_eq!((handover.creator, handover.owner), ("p/@ann/", "p/@eve/"));
        assert_eq!(owners.handover_of(b"p/@ann/roofs/a"), None);
        let paths = ["p/@ann/", "p/", "p/@eve/"];
        assert_eq!(paths.map(|it| owners.has_given(it)), [true, false, false]);
        assert_eq!(Vec::from_iter(owners.receivers()), ["p/@eve/"]);

        owners.set("p/@ann/roof/", "p/@ann/");
        assert!(owners.is_empty() && owners.receivers().next().is_none());
    }

    #[test]
    fn a_project_stays_below_its_root() {
        assert_eq!(creator_of("p/@ann/roof/", "p/@bob/"), Some("p/@ann/"));
        for home in ["q/@bob/", "p/@bob", "p/@bob/x/", "p/bob/"] {
            assert_eq!(creator_of("p/@ann/roof/", home), None, "{home}");
        }
        assert_eq!(creator_of("p/@ann/roof/a/", "p/@bob/"), None);
    }
}
