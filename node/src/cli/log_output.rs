//! Standard error for a running node, with a bound on each wait.
//!
//! A full pipe or a paused terminal blocks its writer. A thread therefore writes the lines. The
//! caller normally waits for its line, so that a crash loses none.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use meshwork_server::internals::LOG_WAITS_SINCE;

use super::child::spawn;

/// A writer for `tracing`, which passes each line in one call.
pub(super) struct LogOutput;

struct QueuedLine {
    bytes: Vec<u8>,
    /// Dropped once the line is written.
    _written: SyncSender<()>,
}

static QUEUE: OnceLock<SyncSender<QueuedLine>> = OnceLock::new();

/// The lines that found the queue full, and are not reported yet.
static DROPPED: AtomicU64 = AtomicU64::new(0);

const LINES_MAX: usize = 1_024;

/// The wait for one line. After it, callers wait no more until the reader has caught up.
const PATIENCE: Duration = Duration::from_millis(250);

impl LogOutput {
    pub(super) fn start() -> io::Result<()> {
        let (queue, lines) = sync_channel(LINES_MAX);
        if QUEUE.set(queue).is_ok() {
            spawn("log", move || write_lines(&lines))?;
        }
        Ok(())
    }

    /// Writes a line for people between the lines of the log.
    pub(super) fn note(text: &str) {
        drop(Self.write_all(format!("{text}\n").as_bytes()));
    }
}

impl Write for LogOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(queue) = QUEUE.get() else {
            return io::stderr().write(bytes);
        };
        let (written, wait) = sync_channel(0);
        let line = QueuedLine {
            bytes: bytes.to_vec(),
            _written: written,
        };

        if queue.try_send(line).is_err() {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        } else if LOG_WAITS_SINCE.lock().is_none() {
            let began = Instant::now();
            let is_queued_after = |time| wait.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            if is_queued_after(PATIENCE) {
                // The thread clears the time under the same lock, after it has dropped the line.
                let mut since = LOG_WAITS_SINCE.lock();
                if is_queued_after(Duration::ZERO) {
                    since.get_or_insert(began);
                }
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write_lines(lines: &Receiver<QueuedLine>) {
    while let Ok(first) = lines.recv() {
        for line in [first].into_iter().chain(lines.try_iter()) {
            // A closed standard error is no reason to stop the node.
            drop(io::stderr().write_all(&line.bytes));
        }

        // This thread must not wait for its own line, so it reports before callers wait again.
        let dropped = DROPPED.swap(0, Ordering::Relaxed);
        if dropped > 0 {
            LOG_WAITS_SINCE.lock().get_or_insert_with(Instant::now);
            tracing::warn!(dropped, "the reader of the log was too slow for some lines");
        }
        *LOG_WAITS_SINCE.lock() = None;
    }
}
