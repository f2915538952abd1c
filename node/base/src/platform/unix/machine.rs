//! The name, the clocks and the limits of this machine.

use std::io;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, setrlimit, test_kill_process};

use crate::platform::system::CLOCK_WITH_SLEEP;

/// The number of descriptors that macOS grants if its limit is infinite.
const OPEN_MAX: u64 = 10_240;

/// Returns the name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into()
}

/// Reads a monotonic clock that also advances while the machine sleeps.
pub fn uptime() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(CLOCK_WITH_SLEEP)).unwrap_or_default()
}

/// Reads a monotonic clock that stops while the machine sleeps.
pub fn awake_time() -> Duration {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed()
}

/// Returns the number of files and connections that this process may open.
pub fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current.or(Some(OPEN_MAX))
}

/// Raises the limit of open files and connections to the maximum that the system allows. The
/// initial limit is low, for programs that use `select`.
pub fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    let lesser = limit.current.map(|current| current.max(OPEN_MAX));
    if let Err(error) = set(limit.maximum).or_else(|_refused| set(lesser)) {
        tracing::debug!(%error, "the limit of open files could not be raised");
    }
}

/// Whether a process with this id exists.
pub fn is_running(process: u32) -> bool {
    let asked = pid_of(process).map(test_kill_process);
    matches!(asked, Some(Ok(()) | Err(Errno::PERM)))
}

pub(crate) fn pid_of(process: u32) -> Option<Pid> {
    Pid::from_raw(process.try_into().ok()?)
}

/// Lets several processes receive multicast datagrams at the port of this socket.
pub fn share_port(socket: &socket2::Socket) -> io::Result<()> {
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)
}
