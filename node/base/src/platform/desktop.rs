//! The facts about a machine that `sysinfo` and `netdev` find on macOS and Windows.

use std::fs::File;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

/// Whether [`uncache`] has an effect.
pub const CAN_UNCACHE: bool = false;

/// Does nothing, because this system cannot evict a single file from its cache.
pub const fn uncache(_: &File, _: u64) {}

/// Returns the memory of this machine, in bytes.
pub fn memory_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}

/// Returns the resident memory of a process, in bytes.
pub fn resident_bytes(process: u32) -> Option<u64> {
    measure(process, Process::memory)
}

/// Returns the time that processes have spent on processors so far, in seconds.
pub fn cpu_seconds(processes: &[u32]) -> f64 {
    let spent_ms = |process: &u32| measure(*process, Process::accumulated_cpu_time);
    Duration::from_millis(processes.iter().filter_map(spent_ms).sum()).as_secs_f64()
}

fn measure(process: u32, figure: fn(&Process) -> u64) -> Option<u64> {
    let (mut system, process) = (System::new().ok()?, Pid::from_u32(process));
    let wanted = ProcessRefreshKind::nothing().with_memory().with_cpu();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[process]), true, wanted);
    system.process(process).map(figure)
}

/// Returns the number of the interface with this address, or 0, which lets the system choose.
pub fn interface_of(address: Ipv6Addr) -> u32 {
    let mut interfaces = netdev::interfaces();
    let found = interfaces.find(|it| it.ipv6.iter().any(|net| net.addr() == address));
    found.map_or(0, |interface| interface.index)
}

/// Returns the default gateway of this machine.
pub fn default_gateway() -> Option<Ipv4Addr> {
    netdev::default_gateway().ok()?.ipv4.first().copied()
}

/// Returns the name of a file for a namespace. A `+` precedes each capital letter, because the disk
/// may ignore case, and the name of a device of Windows.
pub fn distinct_name(namespace: &str) -> String {
    let stem = namespace.split('.').next().unwrap_or_default();
    let stem = stem.trim_end_matches(|it: char| it.is_ascii_digit());
    let is_device = ["con", "prn", "aux", "nul", "com", "lpt"].contains(&stem);
    let letters = namespace.char_indices().flat_map(|(at, letter)| {
        let is_marked = letter.is_ascii_uppercase() || at == 0 && is_device;
        is_marked.then_some('+').into_iter().chain([letter])
    });
    letters.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_get_distinct_files() {
        assert_eq!(
            ["notes", "NoTes", "aux.a", "com1"].map(distinct_name),
            ["notes", "+No+Tes", "+aux.a", "+com1"]
        );
    }

    #[test]
    fn the_machine_has_memory_and_an_identity() {
        assert!(memory_bytes() > resident_bytes(std::process::id()));
        assert!(crate::platform::machine_id().is_some());
    }
}
