//! Forked children: recognizing them, and keeping locks and ports out of them.
//!
//! All descriptors are closed on `exec`, but a child without `exec` has a copy of each. Its copy of
//! a lock would keep the folder in use after the parent has died, and its copy of a listening socket
//! would keep the port. A fork handler therefore closes these copies.

use std::cell::UnsafeCell;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{process, thread};

use crate::platform::{self, Descriptor};

/// The process that created a handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process {
    id: u32,
    /// A descendant can get the id of an ancestor that has ended, but never its number of forks.
    forks: usize,
}

/// The descriptors that were open before a leaf or a node started.
#[derive(Debug)]
pub struct OpenDescriptors(Vec<Descriptor>);

/// Descriptors that each forked child closes, until this value is released or dropped.
#[derive(Debug)]
pub struct ParentOnly {
    owner: usize,
}

/// The descriptors of all [`ParentOnly`] values. The fork handlers hold its lock across the fork,
/// which the guard of a `Mutex` does not allow.
struct Registry {
    is_locked: AtomicBool,
    entries: UnsafeCell<Vec<(usize, Descriptor)>>,
}

// SAFETY: only the thread that has set `is_locked` accesses `entries`.
unsafe impl Sync for Registry {}

static FORKS: AtomicUsize = AtomicUsize::new(0);
static OWNERS: AtomicUsize = AtomicUsize::new(0);
static REGISTRY: Registry = Registry {
    is_locked: AtomicBool::new(false),
    entries: UnsafeCell::new(Vec::new()),
};

impl Process {
    /// Returns the calling process.
    pub fn current() -> Self {
        install_handlers();
        Self {
            id: process::id(),
            forks: FORKS.load(Ordering::Relaxed),
        }
    }

    /// Returns `false` in a forked child.
    pub fn is_current(self) -> bool {
        self == Self::current()
    }

    /// Returns the id of the process.
    pub fn id(self) -> u32 {
        self.id
    }
}

impl OpenDescriptors {
    /// Lists the descriptors of this process.
    pub fn list() -> Self {
        Self(platform::descriptors())
    }

    /// Selects the descriptors of lock files, and the sockets on these ports that are new.
    ///
    /// Dependencies open most of them and do not expose them, so they are found by their identity.
    pub fn parent_only(self, locks: &[PathBuf], ports: &[u16]) -> ParentOnly {
        install_handlers();
        let owner = OWNERS.fetch_add(1, Ordering::Relaxed);

        let is_lock = |it: &Descriptor| locks.iter().any(|path| it.is_file(path));
        let has_port = |it: &Descriptor| it.port().is_some_and(|port| ports.contains(&port));
        let mut found = platform::descriptors();
        found.retain(|it| is_lock(it) || !self.0.contains(it) && has_port(it));

        REGISTRY.edit(|entries| entries.extend(found.into_iter().map(|it| (owner, it))));
        ParentOnly { owner }
    }
}

impl ParentOnly {
    /// Ends the rule, because the host may reuse the numbers of closed descriptors.
    pub fn release(&self) {
        REGISTRY.edit(|entries| entries.retain(|(owner, _)| *owner != self.owner));
    }
}

impl Drop for ParentOnly {
    fn drop(&mut self) {
        self.release();
    }
}

impl Registry {
    fn edit(&self, edit: impl FnOnce(&mut Vec<(usize, Descriptor)>)) {
        lock_registry();
        // SAFETY: this thread holds the lock.
        edit(unsafe { &mut *self.entries.get() });
        unlock_registry();
    }
}

pub(crate) fn install_handlers() {
    static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

    if !IS_INSTALLED.load(Ordering::Relaxed) && !IS_INSTALLED.swap(true, Ordering::Relaxed) {
        platform::at_fork(lock_registry, unlock_registry, enter_child);
    }
}

extern "C" fn lock_registry() {
    while REGISTRY.is_locked.swap(true, Ordering::Acquire) {
        thread::yield_now();
    }
}

extern "C" fn unlock_registry() {
    REGISTRY.is_locked.store(false, Ordering::Release);
}

/// Runs in the child before `fork` returns, so it uses only async-signal-safe calls.
extern "C" fn enter_child() {
    FORKS.fetch_add(1, Ordering::Relaxed);
    crate::log::forget_other_threads();

    // SAFETY: the handler before the fork has taken the lock on this thread.
    let entries = unsafe { &mut *REGISTRY.entries.get() };
    for (_, descriptor) in entries.drain(..) {
        // SAFETY: a child neither uses nor drops the handles that own these descriptors.
        unsafe { descriptor.close() };
    }
    unlock_registry();
}
