//! Signal masks, descriptors and fork handlers.

#[cfg(unix)]
mod unix;
#[cfg(not(unix))]
mod windows;

#[cfg(unix)]
pub(crate) use unix::{BlockedSignals, Descriptor, at_fork, descriptors};
#[cfg(not(unix))]
pub(crate) use windows::{BlockedSignals, Descriptor, at_fork, descriptors};
