//! Windows has neither signal masks nor `fork`, and children inherit no handle of the library.

use std::path::Path;

pub(crate) struct BlockedSignals;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Descriptor {}

impl BlockedSignals {
    pub(crate) fn new() -> Self {
        Self
    }

    #[cfg(feature = "node")]
    pub(crate) fn end_without_broken_pipe(self) {}
}

impl Drop for BlockedSignals {
    /// Callers drop the guard explicitly on all systems.
    fn drop(&mut self) {}
}

impl Descriptor {
    pub(crate) fn is_file(&self, _: &Path) -> bool {
        match *self {}
    }

    pub(crate) fn port(&self) -> Option<u16> {
        match *self {}
    }

    pub(crate) unsafe fn close(self) {
        match self {}
    }
}

pub(crate) fn descriptors() -> Vec<Descriptor> {
    Vec::new()
}

pub(crate) fn at_fork(_: extern "C" fn(), _: extern "C" fn(), _: extern "C" fn()) {}
