//! The name, the clock and the resources of this machine.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};

/// Returns the name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into()
}

/// Reads a monotonic clock. On Linux, it also advances while the machine sleeps.
#[cfg(target_os = "linux")]
pub fn uptime() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Reads a monotonic clock.
#[cfg(not(target_os = "linux"))]
pub fn uptime() -> Duration {
    use std::sync::OnceLock;
    use std::time::Instant;
    static BEGAN: OnceLock<Instant> = OnceLock::new();
    BEGAN.get_or_init(Instant::now).elapsed()
}

/// Returns the number of files and connections that this process may open.
pub fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the limit of open files and connections to the maximum that the system allows. The
/// initial limit is low, for programs that use `select`.
pub fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!(%error, "the limit of open files could not be raised");
    }
}

/// Returns the memory that this process may use, in bytes.
pub fn memory_bytes() -> Option<u64> {
    let all = fs::read_to_string("/proc/meminfo").ok();
    let all = all.and_then(|text| size_in(&text, "MemTotal:"));
    all.into_iter().chain(allowed_bytes()).min()
}

/// Returns the resident memory of a process, in bytes, or `None` if the system has no `/proc`.
#[must_use]
pub fn resident_bytes(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    size_in(&status, "VmRSS:")
}

/// Parses a size in a file of `/proc`, in bytes. Its line looks like `MemTotal: 16316412 kB`.
fn size_in(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes << 10)
}

/// Returns the lowest memory limit of the control groups of this process. It is set for a
/// container, or by `MemoryMax` for a service.
fn allowed_bytes() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let group = Path::new("/sys/fs/cgroup").join(group);
    let folders = group
        .ancestors()
        .take_while(|folder| folder.starts_with("/sys/fs/cgroup"));
    let limits = folders.filter_map(|folder| {
        let limit = fs::read_to_string(folder.join("memory.max")).ok()?;
        limit.trim().parse().ok()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_says_how_much_memory_there_is() {
        let text = "MemTotal:       16316412 kB\nMemFree:         1000 kB\n";
        assert_eq!(size_in(text, "MemTotal:"), Some(16_316_412 << 10));
        assert_eq!(size_in("MemFree: 1 kB", "MemTotal:"), None);
    }
}
