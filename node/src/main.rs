//! The program `meshwork`: runs a node, and controls a running node through its HTTP API.

mod bench;
mod cli;
mod demo;
mod program;

use std::process::ExitCode;

/// The allocator. A node makes many small allocations, and often frees them on another thread,
/// which is slow with the allocators of most systems.
#[cfg(not(all(feature = "jemalloc", target_os = "linux", target_arch = "x86_64")))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The allocator of the packaged program.
#[cfg(all(feature = "jemalloc", target_os = "linux", target_arch = "x86_64"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns freed pages to the system. mimalloc otherwise reuses them for a few small objects each,
/// and they stay resident.
fn purge_freed_memory() {
    #[cfg(not(all(feature = "jemalloc", target_os = "linux", target_arch = "x86_64")))]
    mimalloc::collect(true);
}

fn main() -> ExitCode {
    meshwork::internals::platform::with_large_stack(program::run)
}
