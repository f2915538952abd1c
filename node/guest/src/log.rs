//! The receiver of the log in this process.
//!
//! It has no lock, because a forked child would inherit a lock that another thread holds.

use std::cell::Cell;
use std::ptr;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize};
use std::thread;
use std::time::Duration;

pub use tracing::Level;

use crate::fork::Process;
use crate::subscriber::Forwarder;

/// A function that receives the level, the target and the message of each event.
pub type Receive = dyn Fn(Level, &str, &str) + Send + Sync;

struct Sink {
    level: Level,
    receive: Box<Receive>,
    process: Process,
}

static SINK: AtomicPtr<Sink> = AtomicPtr::new(ptr::null_mut());
/// The number of threads that may be using a sink.
static USERS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_USER: Cell<bool> = const { Cell::new(false) };
}

/// Sends the events up to a level to a function, in place of the previous one.
pub fn forward_to(level: Level, receive: Box<Receive>) {
    static IS_SUBSCRIBED: AtomicBool = AtomicBool::new(false);

    let process = Process::current();
    let sink = Sink {
        level,
        receive,
        process,
    };
    replace(ptr::null_mut());
    replace(Box::into_raw(Box::new(sink)));

    if !IS_SUBSCRIBED.swap(true, SeqCst) {
        // A Rust host that links the library statically keeps its own subscriber.
        drop(tracing::subscriber::set_global_default(Forwarder));
    }
    tracing::callsite::rebuild_interest_cache();
}

/// Turns the log off, and waits until its function has returned on all threads.
pub fn turn_off() {
    replace(ptr::null_mut());
    tracing::callsite::rebuild_interest_cache();
}

/// Returns whether this thread is inside the function. It may then hold locks of a leaf or a node.
pub fn is_receiving() -> bool {
    IS_USER.get()
}

pub(crate) fn level() -> Option<Level> {
    with_sink(|sink| sink.level)
}

pub(crate) fn emit(level: Level, target: &str, message: &str) {
    with_sink(|sink| {
        if level <= sink.level {
            (sink.receive)(level, target, message);
        }
    });
}

/// A forked child has only the thread that has forked.
pub(crate) fn forget_other_threads() {
    USERS.store(IS_USER.get().into(), SeqCst);
}

fn with_sink<T>(work: impl FnOnce(&Sink) -> T) -> Option<T> {
    // Threads stay away while there is no sink, so that `replace` cannot starve.
    if SINK.load(SeqCst).is_null() || IS_USER.replace(true) {
        return None;
    }

    USERS.fetch_add(1, SeqCst);
    // SAFETY: `replace` frees a sink only after it is unreachable and has no users.
    let result = unsafe { SINK.load(SeqCst).as_ref() }.map(work);
    USERS.fetch_sub(1, SeqCst);

    IS_USER.set(false);
    result
}

fn replace(new: *mut Sink) {
    let old = SINK.swap(new, SeqCst);
    if old.is_null() {
        return;
    }

    while USERS.load(SeqCst) > 0 {
        thread::sleep(Duration::from_millis(1));
    }

    // SAFETY: the pointer comes from a box, and no other thread has it any more.
    let old = unsafe { Box::from_raw(old) };
    if !old.process.is_current() {
        // Dropping the function could need a lock that a thread of the parent held at the fork.
        std::mem::forget(old);
    }
}
