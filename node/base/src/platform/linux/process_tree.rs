//! Finds the processes of a command. They stay below their keeper, even in sessions of their own,
//! because the keeper adopts orphans.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, getpid, set_child_subreaper, set_parent_process_death_signal};

use crate::platform::unix::keeper::with_descendants;
use crate::platform::unix::pid_of;

/// The interval at which a keeper checks for its parent. A signal usually comes first.
pub(crate) const PARENT_POLL: Duration = Duration::from_hours(1);

pub(crate) fn end_with_parent(signal: Signal) -> io::Result<()> {
    Ok(set_parent_process_death_signal(Some(signal))?)
}

/// Makes this process the parent of orphaned descendants, in place of the init process.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Returns the running program itself, although its file may have been replaced or removed since
/// the start.
pub(crate) fn this_program() -> io::Result<Command> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("meshwork");
    Ok(command)
}

/// Returns the descendants of this process, which is the keeper or has adopted its orphans. The
/// keepers in `beside` and their descendants are left out.
pub(crate) fn kept_processes(_keeper: u32, beside: &[u32]) -> Vec<Pid> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = all.filter_map(|entry| family(&fs::read_to_string(entry.path().join("stat")).ok()?));
    let all = all.filter(|(pid, _)| beside.iter().all(|it| pid_of(*it) != Some(*pid)));
    with_descendants(vec![getpid()], all.collect()).split_off(1)
}

/// Parses the ids of a process and its parent from `/proc/…/stat`:
/// `7 (name, with any characters) S 3 …`.
fn family(stat: &str) -> Option<(Pid, Pid)> {
    let (first, rest) = stat.split_once(' ')?;
    let (_, rest) = rest.rsplit_once(") ")?;
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    Some((pid(first)?, pid(rest.split(' ').nth(1)?)?))
}

/// Whether this program was started with SIGHUP ignored. If the system does not report it, the
/// answer is no.
pub(crate) fn ignores_hangups() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    // The lowest bit stands for signal 1, which is SIGHUP.
    ignored.is_some_and(|ignored| ignored & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_with_any_name_is_found_below_its_parent() {
        let pid = |number| Pid::from_raw(number).unwrap();
        let stat = "71 (a) S 1 b) R 3 71 71 0 -1";
        assert_eq!(family(stat), Some((pid(71), pid(3))));
        assert_eq!(family("71 (a"), None);
    }
}
