//! Forwards the log of the nodes to Python's `logging`.
//!
//! A thread of its own delivers the records. A node's thread must never wait for the interpreter's
//! lock, because its holder may be waiting for the node.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use meshwork_guest::log::{self, Level};
use meshwork_guest::{Process, spawn_quiet};
use pyo3::prelude::*;

struct Delivery {
    process: Process,
    level: Level,
    thread: JoinHandle<()>,
}

struct Record {
    level: Level,
    target: String,
    message: String,
}

/// Beyond this number of waiting records, further ones are counted and dropped.
const RECORDS_MAX: usize = 4096;

/// Locked only together with the interpreter's lock, so that it is never held at a fork.
static DELIVERY: Mutex<Option<Delivery>> = Mutex::new(None);

/// Keeps an application without handlers silent, and delivers the last records at its exit.
pub(crate) fn prepare(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let py = module.py();
    let handler = py.import("logging")?.call_method0("NullHandler")?;
    logger(py, "meshwork")?.call_method1("addHandler", (handler,))?;

    let finish = wrap_pyfunction!(finish, module)?;
    py.import("atexit")?.call_method1("register", (finish,))?;
    Ok(())
}

/// Starts the delivery in this process, or adapts it to the level of the logger `meshwork`.
pub(crate) fn forward(py: Python<'_>) -> PyResult<()> {
    // Records below `INFO` are frequent, so they are formatted only on request.
    let wanted = logger(py, "meshwork")?.call_method0("getEffectiveLevel")?;
    let level = match wanted.extract::<i64>()? {
        1..=5 => Level::TRACE,
        ..=10 => Level::DEBUG,
        _ => Level::INFO,
    };

    let mut delivery = DELIVERY.lock().unwrap_or_else(PoisonError::into_inner);
    let is_suitable = |it: &Delivery| it.process.is_current() && it.level == level;
    if delivery.as_ref().is_some_and(is_suitable) {
        return Ok(());
    }

    let (sender, records) = sync_channel(RECORDS_MAX);
    let dropped = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&dropped);
    let thread = spawn_quiet("meshwork-log", move || deliver(&records, &counted))?;

    let enqueue = move |level, target: &str, message: &str| {
        let record = Record {
            level,
            target: target.into(),
            message: message.into(),
        };
        if sender.try_send(record).is_err() {
            dropped.fetch_add(1, Ordering::Relaxed);
        }
    };
    log::forward_to(level, Box::new(enqueue));

    let previous = delivery.replace(Delivery {
        process: Process::current(),
        level,
        thread,
    });
    drop(delivery);
    join(py, previous);
    Ok(())
}

/// Ends the delivery, because a thread must not be inside a handler when the interpreter shuts down.
#[pyfunction]
fn finish(py: Python<'_>) {
    log::turn_off();

    let delivery = DELIVERY
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take();
    join(py, delivery);
}

/// Waits for a thread whose sender was dropped.
fn join(py: Python<'_>, delivery: Option<Delivery>) {
    match delivery {
        Some(it) if it.process.is_current() => drop(py.detach(|| it.thread.join())),
        // The thread exists only in the parent process.
        other => std::mem::forget(other),
    }
}

fn deliver(records: &Receiver<Record>, dropped: &AtomicUsize) {
    for record in records {
        Python::try_attach(|py| {
            // A failing filter or handler of the application must not end the delivery.
            drop(emit(py, record.level, &record.target, &record.message));

            let count = dropped.swap(0, Ordering::Relaxed);
            if count > 0 {
                let message =
                    format!("{count} records were dropped, because the handlers are slow");
                drop(emit(py, Level::WARN, "meshwork", &message));
            }
        });
    }
}

fn emit(py: Python<'_>, level: Level, target: &str, message: &str) -> PyResult<()> {
    let number = match level {
        Level::ERROR => 40,
        Level::WARN => 30,
        Level::INFO => 20,
        Level::DEBUG => 10,
        _ => 5,
    };

    // The target `meshwork_net::dial` becomes the logger `meshwork.net.dial`.
    let name = target
        .replacen("meshwork_", "meshwork.", 1)
        .replace("::", ".");
    logger(py, &name)?.call_method1("log", (number, message))?;
    Ok(())
}

fn logger<'py>(py: Python<'py>, name: &str) -> PyResult<Bound<'py, PyAny>> {
    py.import("logging")?.call_method1("getLogger", (name,))
}
