//! Finds the processes of a command. Orphans go to `launchd`, so they are recognized by the process
//! group of their keeper, or by a variable in their environment.

use std::io;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpgid};
use sysinfo::{ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

use crate::platform::unix::keeper::{variable_of, with_descendants};
use crate::platform::unix::pid_of;

/// The interval at which a keeper checks for its parent.
pub(crate) const PARENT_POLL: Duration = Duration::from_millis(200);

/// Does nothing, because macOS has no such signal.
pub(crate) const fn end_with_parent(_: Signal) -> io::Result<()> {
    Ok(())
}

/// Does nothing, because macOS has no subreapers.
pub(crate) const fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

pub(crate) fn this_program() -> io::Result<Command> {
    std::env::current_exe().map(Command::new)
}

/// Returns the living processes of a keeper, without the keeper itself.
pub(crate) fn kept_processes(keeper: u32, _beside: &[u32]) -> Vec<Pid> {
    let Ok(mut system) = System::new() else {
        return Vec::new();
    };
    let wanted = ProcessRefreshKind::nothing()
        .without_tasks()
        .with_environ(UpdateKind::Always);
    system.refresh_processes_specifics(ProcessesToUpdate::All, true, wanted);
    let (mark, keeper) = (format!("{}=1", variable_of(keeper)), pid_of(keeper));
    let (mut found, mut family) = (Vec::new(), Vec::new());
    let living = system
        .processes()
        .values()
        .filter(|it| it.status() != ProcessStatus::Zombie);
    for process in living {
        let Some(pid) = pid_of(process.pid().as_u32()).filter(|it| Some(*it) != keeper) else {
            continue;
        };
        let parent = process.parent().and_then(|it| pid_of(it.as_u32()));
        let is_marked = process.environ().iter().any(|it| *it == *mark);
        // The kernel, without a parent, has the group 0, which is no valid `Pid`.
        let group = parent.and_then(|_| getpgid(Some(pid)).ok());
        match is_marked || parent == keeper || group == keeper {
            true => found.push(pid),
            false => family.extend(parent.map(|parent| (pid, parent))),
        }
    }
    with_descendants(found, family)
}

/// Whether this program was started with SIGHUP ignored. A shell inherits this, and then survives
/// the signal.
pub(crate) fn ignores_hangups() -> bool {
    let ended = Command::new("/bin/sh")
        .args(["-c", "kill -HUP $$"])
        .output();
    ended.is_ok_and(|ended| ended.status.success())
}
