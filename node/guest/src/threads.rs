//! Quiet threads, which block the signals of the host.
//!
//! A thread inherits the signal mask of its creator, so all threads below a quiet one are quiet,
//! including those of dependencies. Signals for the process then reach only the threads of the host.
//! A `SIGPIPE` from `writev` on a broken socket stays pending on its thread, and has no effect.

use std::io;
use std::panic::resume_unwind;
use std::thread::{self, JoinHandle};

use crate::platform::BlockedSignals;

/// The usual stack of a main thread. Starting a node needs more than the default of other threads.
const STACK_BYTES: usize = 8 << 20;

/// Starts a quiet thread.
pub fn spawn_quiet(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    let _blocked = BlockedSignals::new();
    thread::Builder::new().name(name.into()).spawn(work)
}

/// Runs a function on a quiet thread, and waits for it. The caller still receives its signals.
///
/// If the system has no more threads, the function runs on the calling thread.
pub fn on_quiet_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let mut work = Some(work);
    let mut run = || work.take().expect("the function runs once")();

    let joined = thread::scope(|scope| {
        let builder = thread::Builder::new().name("meshwork".into());
        let blocked = BlockedSignals::new();
        let spawned = builder
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, &mut run);
        drop(blocked);

        spawned.map(|thread| thread.join())
    });

    match joined {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => resume_unwind(panic),
        Err(_no_thread) => run(),
    }
}
