//! The erased paths, which every node knows.
//!
//! A path is a key, or a prefix that ends with a slash. Each has a record with its state. The time
//! of this field only counts its changes, so no clock decides whether data is erased.
#![doc(hidden)]

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::key::Key;
use crate::message::policy::Policy;
use crate::project_owners::ProjectOwners;

/// The states of all paths that were ever erased.
#[derive(Clone, Debug, Default)]
pub struct Erasures {
    /// Each state with the hash of its record.
    paths: BTreeMap<String, (ErasureState, u64)>,
    digest: u64,
    /// A project is erased with its owner, and not with its creator.
    owners: ProjectOwners,
}

/// The state of a path. Of concurrent changes, the greater one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErasureState {
    Open = 0,
    /// Writes are refused, because a member that is still erasing would delete them everywhere.
    Reopening = 1,
    /// Writes are refused, and all values that a node finds or receives are deleted.
    Erased = 2,
}

pub(super) const ERASURE_RECORD: &str = "meshwork.z.";

/// The stored state of an erased home with projects that were handed over. Release 0.3.0 would erase
/// these projects on all nodes. It ignores this state, and so never confirms the erasure.
pub(super) const ERASED_IN_PART: u8 = 3;

impl Policy {
    /// One byte with the [`ErasureState`], followed by the path.
    pub(super) const ERASURE: u16 = 27;
}

impl Erasures {
    /// A digest of all states. It is 0 if nothing was ever erased.
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// The digest on a node that knows only some of the paths.
    pub(super) fn digest_of(&self, is_known: impl Fn(&str) -> bool) -> u64 {
        let known = self.paths.iter().filter(|(path, _)| is_known(path));
        known.fold(0, |digest, (_, (_, hash))| digest ^ hash)
    }

    pub fn state(&self, path: &str) -> ErasureState {
        self.paths.get(path).map_or(ErasureState::Open, |it| it.0)
    }

    pub fn paths(&self, state: ErasureState) -> impl Iterator<Item = &String> {
        let paths = self.paths.iter();
        paths.filter_map(move |(path, it)| (it.0 == state).then_some(path))
    }

    pub fn covers(&self, key: &Key) -> bool {
        self.covering(key.namespace(), key.name(), ErasureState::Erased)
            .is_some()
    }

    /// Returns the shortest path that covers a name, and has at least this state.
    pub fn covering(&self, namespace: &str, name: &[u8], least: ErasureState) -> Option<&str> {
        if self.paths.is_empty() {
            return None;
        }
        let whole = [namespace.as_bytes(), b"/", name].concat();
        let handover = self.owners.handover_of(&whole);

        let mut end = 0;
        let mut parts = whole.split_inclusive(|byte| *byte == b'/');
        parts.find_map(|part| {
            end += part.len();
            let above = str::from_utf8(whole.get(..end)?).ok()?;
            let moved = handover.filter(|it| it.creator == above);
            let above = moved.map_or(above, |it| it.owner);
            let (path, (state, _)) = self.paths.get_key_value(above)?;
            (*state >= least).then_some(path.as_str())
        })
    }

    pub(super) const fn owners(&self) -> &ProjectOwners {
        &self.owners
    }

    pub(super) fn set_owner(self: &mut Arc<Self>, project: &str, home: &str) {
        Arc::make_mut(self).owners.set(project, home);
    }

    /// Takes in a changed record. Returns `None` if it is no erasure.
    pub(super) fn note(self: &mut Arc<Self>, name: &str, record: &Policy) -> Option<()> {
        let value = record.said(Policy::ERASURE)?;
        let (state, path) = value.split_first()?;
        // Limited members may write any field in the records of their namespaces.
        let path = str::from_utf8(path)
            .ok()
            .filter(|path| record_of(path) == name)?;
        let states = [
            ErasureState::Open,
            ErasureState::Reopening,
            ErasureState::Erased,
            // See `ERASED_IN_PART`.
            ErasureState::Erased,
        ];
        let state = *states.get(usize::from(*state))?;
        let changes = record.said_at(Policy::ERASURE)?.to_bits().to_be_bytes();
        let hash = blake3::hash(&[&changes, value].concat());
        let hash = u64::from_be_bytes(*hash.as_bytes().first_chunk()?);
        let all = Arc::make_mut(self);
        let before = all.paths.insert(path.to_owned(), (state, hash));
        all.digest ^= hash ^ before.map_or(0, |it| it.1);
        Some(())
    }
}

pub(super) fn record_of(path: &str) -> String {
    format!(
        "{ERASURE_RECORD}{:.32}",
        blake3::hash(path.as_bytes()).to_hex().as_str()
    )
}
