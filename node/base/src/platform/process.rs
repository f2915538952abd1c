//! Processes and signals.

use std::fs;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, getuid, kill_process, test_kill_process};

/// Returns the id of the user of this process.
pub fn user_id() -> u32 {
    getuid().as_raw()
}

/// Whether a process with this id exists.
pub fn is_running(process: i32) -> bool {
    let asked = Pid::from_raw(process).map(test_kill_process);
    matches!(asked, Some(Ok(()) | Err(Errno::PERM)))
}

/// Sends SIGTERM to this process.
pub fn terminate_self() {
    if let Err(error) = kill_process(getpid(), Signal::TERM) {
        tracing::error!(%error, "the process cannot stop itself");
    }
}

/// Whether this program was started with SIGHUP ignored. If the system does not report it, the
/// answer is no.
pub fn ignores_hangups() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    // The lowest bit stands for signal 1, which is SIGHUP.
    ignored.is_some_and(|ignored| ignored & 1 == 1)
}

/// The time that processes have spent on processors so far, in seconds.
pub fn cpu_seconds(processes: &[u32]) -> f64 {
    processes
        .iter()
        .filter_map(|process| ticks(*process))
        .sum::<f64>()
        / TICKS_PER_SECOND
}

/// The resident memory of a process, in MB.
pub fn resident_mb(process: u32) -> Option<f64> {
    let kb = u32::try_from(super::resident_bytes(process)? >> 10).ok()?;
    Some(f64::from(kb) / 1024.0)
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
