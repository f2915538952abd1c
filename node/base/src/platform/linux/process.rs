//! The processor time of processes.

use std::fs;

/// The time that processes have spent on processors so far, in seconds.
pub fn cpu_seconds(processes: &[u32]) -> f64 {
    processes
        .iter()
        .filter_map(|process| ticks(*process))
        .sum::<f64>()
        / TICKS_PER_SECOND
}

/// The processor time of a process, spent by itself and by the system for it. These are the fields
/// 14 and 15, which are counted from the end of the process name, because the name may contain
/// spaces.
fn ticks(process: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let (_, behind) = stat.rsplit_once(')')?;
    let mut fields = behind.split_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// The unit of these times on Linux, on all processors that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;
