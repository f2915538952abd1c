//! The calls of POSIX for which the standard library has no function.

use std::fs::{self, File, Metadata};
use std::mem::{self, ManuallyDrop};
use std::net::UdpSocket;
use std::os::fd::{FromRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::ptr;

/// Blocks signals on the calling thread, until it is dropped.
pub(crate) struct BlockedSignals {
    before: libc::sigset_t,
}

/// A descriptor with the identity of its file, because its number can be reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Descriptor {
    number: RawFd,
    file: (u64, u64),
}

/// The signals of a crash stay unblocked, so that the crash reporter of the host sees them.
const FAULTS: [libc::c_int; 7] = [
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
];

impl BlockedSignals {
    pub(crate) fn new() -> Self {
        // SAFETY: zeros are a valid set, and the calls access only the two local sets.
        unsafe {
            let mut blocked = mem::zeroed();
            libc::sigfillset(&mut blocked);
            for fault in FAULTS {
                libc::sigdelset(&mut blocked, fault);
            }

            let mut before = mem::zeroed();
            libc::pthread_sigmask(libc::SIG_BLOCK, &blocked, &mut before);
            Self { before }
        }
    }

    /// Unblocks the signals, but first discards a `SIGPIPE` that a write has raised meanwhile.
    ///
    /// Apple's systems have no `sigtimedwait`, and their sockets have `SO_NOSIGPIPE` instead.
    #[cfg(feature = "node")]
    pub(crate) fn end_without_broken_pipe(self) {
        #[cfg(not(target_vendor = "apple"))]
        // SAFETY: zeros are a valid set and a valid timeout, and the calls access only these.
        unsafe {
            // If the host blocks the signal itself, a pending one may be its own.
            if libc::sigismember(&self.before, libc::SIGPIPE) == 0 {
                let mut broken_pipe = mem::zeroed();
                libc::sigemptyset(&mut broken_pipe);
                libc::sigaddset(&mut broken_pipe, libc::SIGPIPE);
                libc::sigtimedwait(&broken_pipe, ptr::null_mut(), &mem::zeroed());
            }
        }
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // SAFETY: the set is the earlier mask of this thread.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &self.before, ptr::null_mut()) };
    }
}

impl Descriptor {
    fn of(number: RawFd) -> Option<Self> {
        // SAFETY: the file is never closed, and a closed number only makes `fstat` fail.
        let borrowed = ManuallyDrop::new(unsafe { File::from_raw_fd(number) });
        let file = identity(&borrowed.metadata().ok()?);
        Some(Self { number, file })
    }

    pub(crate) fn is_file(&self, path: &Path) -> bool {
        fs::metadata(path).is_ok_and(|it| identity(&it) == self.file)
    }

    /// Returns the local port of a TCP or UDP socket.
    pub(crate) fn port(&self) -> Option<u16> {
        // SAFETY: the socket is never closed, and another file only makes `getsockname` fail.
        let borrowed = ManuallyDrop::new(unsafe { UdpSocket::from_raw_fd(self.number) });
        Some(borrowed.local_addr().ok()?.port())
    }

    /// Closes the descriptor, unless its number now belongs to another file.
    pub(crate) unsafe fn close(self) {
        if Self::of(self.number) == Some(self) {
            // SAFETY: the caller guarantees that the owner of the descriptor no longer uses it.
            unsafe { libc::close(self.number) };
        }
    }
}

/// Lists the descriptors of this process. The list is empty on a system without either folder.
pub(crate) fn descriptors() -> Vec<Descriptor> {
    let listing = fs::read_dir("/proc/self/fd").or_else(|_| fs::read_dir("/dev/fd"));
    let entries = listing.into_iter().flatten().flatten();
    let numbers = entries.filter_map(|it| it.file_name().to_str()?.parse().ok());
    numbers.filter_map(Descriptor::of).collect()
}

pub(crate) fn at_fork(before: extern "C" fn(), parent: extern "C" fn(), child: extern "C" fn()) {
    // SAFETY: the handlers are functions of this library, and async-signal-safe. The call fails only
    // without memory, and process ids then still reveal a child.
    unsafe { libc::pthread_atfork(Some(before), Some(parent), Some(child)) };
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}
