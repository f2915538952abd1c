//! The locks of WebDAV clients (RFC 4918, section 6).
//!
//! A lock keeps other clients of the same node from overwriting a file that a program has open.
//! Finder and Office write nothing without one. Other nodes and other APIs do not know the locks:
//! versions that are written there at the same time are kept beside each other.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use meshwork_node::internals::access::RightOrigin;
use meshwork_sync::{OverQuota, QuotaKind};
use serde::{Deserialize, Serialize};

use super::place::DavPlace;

/// All locks on this node, by their tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LockTable(BTreeMap<String, DavLock>);

/// A lock on a file or folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DavLock {
    /// The secret by which the client shows that it has the lock.
    pub(super) token: String,
    pub(super) place: DavPlace,
    pub(super) reach: LockReach,
    pub(super) scope: LockScope,
    /// The name of its user, as XML.
    pub(super) owner: String,
    /// The client that may use the lock, as in [`Access::client`](meshwork_node::internals::access::Access).
    pub(super) client: String,
    /// The lock ends with this right. Locks of release 0.2.0 have none.
    pub(super) origin: Option<RightOrigin>,
    pub(super) lasts: Duration,
    #[serde(skip, default = "Instant::now")]
    pub(super) ends: Instant,
    /// The hash of the version that the client has opened, or written last.
    pub(super) opened: Option<[u8; 32]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LockReach {
    /// The file, or the members that a folder has.
    Place,
    /// The folder with everything below it.
    Tree,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LockScope {
    Exclusive,
    /// Several clients can have such a lock.
    Shared,
}

/// A lock was not created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RefuseLock {
    /// Another lock is on this place.
    Conflict(DavPlace),
    TooMany,
}

/// The parts of the mesh that a request changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DavChange {
    /// The content or the properties of a file.
    Content,
    /// A new member of a folder.
    Member,
    /// A file or folder with everything below it, which the request removes.
    Tree,
}

/// The locks and versions that a client has named in a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ShownLocks {
    pub(super) client: String,
    pub(super) tokens: Vec<String>,
    /// Whether the client expects the present version of a file.
    pub(super) has_version: bool,
}

const LOCKS_MAX: usize = 4_096;
const LOCKS_OF_USER_MAX: usize = LOCKS_MAX / 32;

impl ShownLocks {
    fn has(&self, lock: &DavLock) -> bool {
        self.tokens.contains(&lock.token) && self.client == lock.client
    }
}

impl DavLock {
    /// Whether the lock protects a place.
    fn covers(&self, place: &DavPlace) -> bool {
        match self.reach {
            LockReach::Place => self.place == *place,
            LockReach::Tree => self.place.contains(place),
        }
    }
}

impl LockTable {
    /// Returns the locks that protect a place.
    pub(super) fn at(&self, now: Instant, place: &DavPlace) -> impl Iterator<Item = &DavLock> {
        let locks = self.0.values();
        locks.filter(move |lock| lock.ends > now && lock.covers(place))
    }

    /// Whether a lock with this token protects a place or something below it. macOS sends the tokens of
    /// open files without their addresses when it renames their folder.
    pub(super) fn has_token(&self, now: Instant, place: &DavPlace, token: &str) -> bool {
        self.0.get(token).is_some_and(|lock| {
            lock.ends > now && (lock.covers(place) || place.contains(&lock.place))
        })
    }

    /// Returns the hash of the version from which the holder of a lock has made its change.
    pub(super) fn opened(&self, place: &DavPlace, shown: &ShownLocks) -> Option<[u8; 32]> {
        self.0
            .values()
            .find(|lock| lock.place == *place && shown.has(lock))?
            .opened
    }

    /// Records the version that the holder of a lock has written.
    pub(super) fn reopen(&mut self, place: &DavPlace, root: [u8; 32]) {
        for lock in self.0.values_mut().filter(|lock| lock.place == *place) {
            lock.opened = Some(root);
        }
    }

    /// Gives all locks their whole time, because their clients could not renew them during a restart.
    pub(super) fn resume(&mut self, now: Instant) {
        self.0
            .values_mut()
            .for_each(|lock| lock.ends = now + lock.lasts);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, lock| lock.ends > now);
    }

    /// Refuses a user that has its share of the locks.
    pub(super) fn check_share(&self, now: Instant, user: &str) -> Result<(), OverQuota> {
        let own = self
            .0
            .values()
            .filter(|it| it.ends > now && it.client == user);
        match own.count() < LOCKS_OF_USER_MAX {
            true => Ok(()),
            false => Err(OverQuota::new(
                QuotaKind::Locks,
                user,
                LOCKS_OF_USER_MAX as u64,
            )),
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &DavLock> {
        self.0.values()
    }

    /// Removes the locks that came from a right.
    pub(super) fn remove_from(&mut self, origin: &RightOrigin) {
        self.0
            .retain(|_, lock| lock.origin.as_ref() != Some(origin));
    }

    /// Adds a lock.
    pub(super) fn lock(&mut self, now: Instant, new: DavLock) -> Result<(), RefuseLock> {
        self.expire(now);
        let meets = |lock: &&DavLock| {
            lock.covers(&new.place) || (new.reach == LockReach::Tree && new.covers(&lock.place))
        };
        let is_shared = |lock: &DavLock| lock.scope == LockScope::Shared;
        let mut others = self.0.values().filter(meets);
        if let Some(other) = others.find(|lock| !is_shared(lock) || !is_shared(&new)) {
            return Err(RefuseLock::Conflict(other.place.clone()));
        }
        if self.0.len() >= LOCKS_MAX {
            return Err(RefuseLock::TooMany);
        }
        self.0.insert(new.token.clone(), new);
        Ok(())
    }

    /// Prolongs the lock on a place of which the client has sent the token.
    pub(super) fn refresh(
        &mut self,
        now: Instant,
        place: &DavPlace,
        shown: &ShownLocks,
        lasts: Duration,
    ) -> Option<DavLock> {
        let mut locks = self.0.values_mut();
        let lock = locks.find(|it| it.ends > now && it.covers(place) && shown.has(it))?;
        (lock.lasts, lock.ends) = (lasts, now + lasts);
        Some(lock.clone())
    }

    /// Removes a lock on a place. Returns whether it existed.
    pub(super) fn unlock(&mut self, now: Instant, place: &DavPlace, token: &str) -> bool {
        let lock = self.0.get(token);
        let is_here = lock.is_some_and(|lock| lock.ends > now && lock.covers(place));
        is_here && self.0.remove(token).is_some()
    }

    /// Removes the locks on everything at or below a place that was removed.
    pub(super) fn remove_below(&mut self, place: &DavPlace) {
        self.0.retain(|_, lock| !place.contains(&lock.place));
    }

    /// Checks a change. Returns the place of a lock that forbids it, because the client has not
    /// sent its token. Of several shared locks on a place, one token is enough.
    pub(super) fn check(
        &self,
        now: Instant,
        place: &DavPlace,
        change: DavChange,
        shown: &ShownLocks,
    ) -> Result<(), DavPlace> {
        let mut changed = vec![place.clone()];
        match change {
            DavChange::Content => {}
            DavChange::Member => changed.push(place.parent()),
            DavChange::Tree => {
                changed.push(place.parent());
                let locked = self.0.values().map(|lock| &lock.place);
                changed.extend(locked.filter(|locked| place.contains(locked)).cloned());
            }
        }
        let is_locked = |place: &DavPlace| {
            let mut locks = self.at(now, place).peekable();
            locks.peek().is_some() && !locks.any(|lock| shown.has(lock))
        };
        match changed.into_iter().find(is_locked) {
            Some(place) => Err(place),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn place(path: &str) -> DavPlace {
        DavPlace::of_path(&format!("/files/{path}")).unwrap()
    }

    fn lock(now: Instant, token: &str, path: &str, kind: (LockReach, LockScope)) -> DavLock {
        DavLock {
            token: token.into(),
            place: place(path),
            reach: kind.0,
            scope: kind.1,
            owner: String::new(),
            client: "ann".into(),
            origin: None,
            lasts: MINUTE,
            ends: now + MINUTE,
            opened: None,
        }
    }

    fn shown(client: &str, tokens: &[&str]) -> ShownLocks {
        ShownLocks {
            client: client.into(),
            tokens: tokens.iter().map(ToString::to_string).collect(),
            has_version: false,
        }
    }

    const FILE: (LockReach, LockScope) = (LockReach::Place, LockScope::Exclusive);
    const TREE: (LockReach, LockScope) = (LockReach::Tree, LockScope::Exclusive);
    const SHARED: (LockReach, LockScope) = (LockReach::Place, LockScope::Shared);

    #[test]
    fn a_change_needs_the_token_and_its_client() {
        let (mut locks, now) = (LockTable::default(), Instant::now());
        locks.lock(now, lock(now, "1", "a/b", FILE)).unwrap();
        let check =
            |path, change, shown: &ShownLocks| locks.check(now, &place(path), change, shown);
        assert!(check("a/b", DavChange::Content, &shown("ann", &["1"])).is_ok());
        for wrong in [
            shown("ann", &[]),
            shown("ann", &["2"]),
            shown("bob", &["1"]),
        ] {
            let refused = check("a/b", DavChange::Content, &wrong);
            assert_eq!(refused, Err(place("a/b")));
        }
        let none = shown("ann", &[]);
        assert!(check("a/c", DavChange::Member, &none).is_ok());
        assert_eq!(check("a", DavChange::Tree, &none), Err(place("a/b")));
        assert!(check("a", DavChange::Tree, &shown("ann", &["1"])).is_ok());
        let later = now + MINUTE;
        let after = locks.check(later, &place("a/b"), DavChange::Content, &none);
        assert!(after.is_ok(), "the lock is over");
    }

    #[test]
    fn a_locked_folder_protects_its_members() {
        let (mut locks, now) = (LockTable::default(), Instant::now());
        locks.lock(now, lock(now, "1", "a/b", TREE)).unwrap();
        let none = ShownLocks::default();
        let deep = place("a/b/c/d");
        assert!(locks.check(now, &deep, DavChange::Content, &none).is_err());
        assert!(
            locks
                .refresh(now, &deep, &shown("ann", &["1"]), MINUTE)
                .is_some()
        );
        assert!(!locks.unlock(now, &place("a"), "1") && locks.unlock(now, &deep, "1"));
        // A lock on the folder alone protects the list of its members.
        locks.lock(now, lock(now, "2", "a/b", FILE)).unwrap();
        let member = place("a/b/c");
        assert!(locks.check(now, &member, DavChange::Content, &none).is_ok());
        assert!(locks.check(now, &member, DavChange::Member, &none).is_err());
        assert!(locks.check(now, &member, DavChange::Tree, &none).is_err());
    }

    #[test]
    fn only_shared_locks_meet() {
        let (mut locks, now) = (LockTable::default(), Instant::now());
        for token in ["1", "2"] {
            locks.lock(now, lock(now, token, "a/b", SHARED)).unwrap();
        }
        let refused = |locks: &mut LockTable, path, kind| {
            let new = lock(now, "3", path, kind);
            locks.lock(now, new) == Err(RefuseLock::Conflict(place("a/b")))
        };
        assert!(refused(&mut locks, "a/b", FILE) && refused(&mut locks, "a", TREE));
        assert!(!refused(&mut locks, "a", FILE));
        let one = shown("ann", &["2"]);
        assert!(
            locks
                .check(now, &place("a/b"), DavChange::Content, &one)
                .is_ok()
        );
        locks.remove_below(&place("a"));
        assert!(!refused(&mut locks, "a/b", FILE));
    }
}
