//! Panics go to the log and to the caller, and never to the host's standard error.

use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, Ordering};

/// Sends the messages of panics to the log. A shared library has its own copy of the standard
/// library, so the hook affects no other Rust code of the host.
pub fn silence_panics() {
    // A `Once` would stay locked in a child that is forked while the hook is being installed.
    static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

    if !IS_INSTALLED.load(Ordering::Relaxed) && !IS_INSTALLED.swap(true, Ordering::Relaxed) {
        panic::set_hook(Box::new(|panic| {
            let message = panic.to_string().replace('\n', " ");
            crate::log::emit(crate::log::Level::ERROR, "meshwork::panic", &message);
        }));
    }
}

/// Runs a function, and returns the message of its panic as an error.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    silence_panics();

    panic::catch_unwind(AssertUnwindSafe(work)).map_err(|payload| {
        let formatted = payload.downcast_ref::<String>().map(String::as_str);
        let literal = payload.downcast_ref::<&str>().copied();
        formatted.or(literal).unwrap_or("no message").to_owned()
    })
}
