//! The identity and the memory of this machine.

use std::fs::{self, File};
use std::path::Path;

/// Returns the id of this machine, if the system has one. The host name is not used because it
/// can change. Containers have no machine id here, because theirs belongs to the image or changes
/// with every start.
pub fn machine_id() -> Option<String> {
    let contained = ["/.dockerenv", "/run/.containerenv"]
        .iter()
        .any(|path| Path::new(path).exists())
        || ["container", "KUBERNETES_SERVICE_HOST"]
            .iter()
            .any(|name| std::env::var_os(name).is_some());
    if contained {
        return None;
    }
    let id = fs::read_to_string("/etc/machine-id").ok()?;
    let id = id.trim();
    (!id.is_empty()).then(|| id.to_owned())
}

/// Whether [`uncache`] has an effect.
pub const CAN_UNCACHE: bool = true;

/// Lets the system free the memory in which it caches the first bytes of a file. Bytes that are not
/// flushed yet stay there.
pub fn uncache(file: &File, bytes: u64) {
    if let Some(bytes) = std::num::NonZeroU64::new(bytes)
        && let Err(error) = rustix::fs::fadvise(file, 0, Some(bytes), rustix::fs::Advice::DontNeed)
    {
        tracing::trace!(%error, "a file stays in the cache of the system");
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
