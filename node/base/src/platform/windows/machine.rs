//! The name, the identity and the clocks of this machine.

use std::io;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use winsafe::{HKEY, HPROCESS, co};

/// Returns the name of this machine.
pub fn host_name() -> String {
    sysinfo::System::host_name().unwrap_or_default()
}

/// Returns the ids of the installation and of the hardware. A cloned disk keeps only the first.
pub fn machine_id() -> Option<String> {
    let key = Some(r"SOFTWARE\Microsoft\Cryptography");
    let installation = HKEY::LOCAL_MACHINE.RegGetValue(key, Some("MachineGuid"), co::RRF::RT_ANY);
    let mut id = sysinfo::Product::uuid().unwrap_or_default();
    if let Ok(winsafe::RegistryValue::Sz(installation)) = installation {
        id += &installation;
    }
    Some(id).filter(|id| !id.is_empty())
}

/// Reads a monotonic clock that also advances while the machine sleeps, as
/// `QueryPerformanceCounter` behind `Instant` does.
pub fn uptime() -> Duration {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed()
}

/// Reads a monotonic clock that stops while the machine sleeps.
pub fn awake_time() -> Duration {
    Duration::from_micros(winsafe::QueryUnbiasedInterruptTime().unwrap_or_default() / 10)
}

/// Returns the number of handles that a process may open.
pub const fn descriptor_limit() -> Option<u64> {
    Some(1 << 24)
}

/// Does nothing, because the limit is fixed.
pub const fn raise_descriptor_limit() {}

/// Whether a process with this id exists.
pub fn is_running(process: u32) -> bool {
    outlasts(process, Some(0))
}

/// Waits for the end of a process, and returns whether it is still running.
pub(super) fn outlasts(process: u32, timeout_ms: Option<u32>) -> bool {
    match HPROCESS::OpenProcess(co::PROCESS::SYNCHRONIZE, false, process) {
        Ok(opened) => opened.WaitForSingleObject(timeout_ms) == Ok(co::WAIT::TIMEOUT),
        Err(error) => error == co::ERROR::ACCESS_DENIED,
    }
}

/// Lets several processes receive multicast datagrams at the port of this socket.
pub fn share_port(socket: &socket2::Socket) -> io::Result<()> {
    socket.set_reuse_address(true)
}
