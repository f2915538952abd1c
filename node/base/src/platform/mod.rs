//! The calls that differ between operating systems: files, processes, clocks and sockets.
//!
//! The folders `linux`, `macos` and `windows` each provide the items that this file takes from
//! `system`. `docs/platforms.md` lists the differences that remain for users.

#[cfg(feature = "folders")]
mod beneath;
mod blocking;
mod denied;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
mod desktop;
#[cfg(feature = "folders")]
mod flush;
#[cfg(feature = "folders")]
mod names;
#[cfg(feature = "program")]
mod service;
pub(crate) mod shared_flush;
pub(crate) mod shell;
pub(crate) mod sockets;
#[cfg(feature = "program")]
pub mod stdout;
#[cfg(unix)]
mod unix;
mod write_file;

#[cfg(any(target_os = "linux", target_os = "android"))]
#[path = "linux/mod.rs"]
mod system;
#[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
#[path = "macos/mod.rs"]
mod system;
#[cfg(windows)]
#[path = "windows/mod.rs"]
mod system;

pub use blocking::*;
pub use denied::*;
pub use fs4::{allocation_granularity, available_space};
pub use sockets::notice_silence;
pub use write_file::*;

// The machine, its processes and its network.
pub use system::{
    awake_time, cpu_seconds, default_gateway, descriptor_limit, host_name, interface_of,
    is_running, machine_id, memory_bytes, raise_descriptor_limit, resident_bytes, share_port,
    uptime,
};

// Files.
pub use system::{
    CAN_UNCACHE, PID_FILE, allocated, birth_time, changed, close_to_others, create_private,
    create_with_mode, distinct_name, exposed_mode, file_number, flush_file, free_inodes,
    has_own_mode, how_to_protect, is_executable, make_executable, open_to_flush, owner_warning,
    read_at, real_path, rename, retry_held, uncache, write_at,
};

// Synced folders.
#[cfg(feature = "folders")]
pub use {
    beneath::*,
    flush::*,
    names::*,
    system::{
        HAS_CHANGE_TIMES, NEEDS_MODES_TO_RESTRICT, OpenDirectory, OpenWriters, disk_time,
        is_absent, set_executable,
    },
};

// The program.
#[cfg(feature = "program")]
pub use {
    service::*,
    system::{
        DEFAULT_EDITOR, DESCRIPTOR_PATHS, ReloadSignal, STDOUT_PATHS, StopSignals, URL_OPENER,
        editor_command, expand_wildcards, keeper, local_data_folder, shell_command, shell_quoted,
        with_large_stack,
    },
};

/// Whether each user may create symbolic links.
pub const HAS_LINKS: bool = !cfg!(windows);

/// The advice for unreachable members, on a system that can deny a program the local network.
pub const LOCAL_NETWORK_ADVICE: Option<&str> = match cfg!(target_os = "macos") {
    true => Some(
        "macOS can deny a service the local network. Allow meshwork in System Settings > \
         Privacy & Security > Local Network, or install a daemon: see docs/platforms.md",
    ),
    false => None,
};

/// Returns the namespace for which [`distinct_name`] gave this name, on any system.
pub fn namespace_of_name(name: &str) -> String {
    name.replace('+', "")
}
