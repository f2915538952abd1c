//! The progress and the remarks of long work.

use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Receives the progress of a backup or restore, possibly from several threads. `()` ignores it.
pub trait BackupObserver: Sync {
    /// A stage begins, with its total if that is known.
    fn begin(&self, _unit: ProgressUnit, _total: Option<u64>) {}
    /// The present stage has reached this position.
    fn advance(&self, _position: u64) {}
    /// The present stage has ended.
    fn end(&self) {}
    /// A remark or a warning for the operator.
    fn note(&self, _text: &str) {}
}

impl BackupObserver for () {}

/// The unit in which a stage counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProgressUnit {
    /// Keys.
    Keys,
    /// Bytes of the contents of files.
    Bytes,
}

/// A stage, which ends with this value.
pub(crate) struct Progress<'a>(&'a dyn BackupObserver, AtomicU64);

struct CountedReader<'a, R>(&'a Progress<'a>, R);

impl<'a> Progress<'a> {
    pub(crate) fn of_keys(observer: &'a dyn BackupObserver, total: Option<u64>) -> Self {
        observer.begin(ProgressUnit::Keys, total);
        Self(observer, 0.into())
    }

    pub(crate) fn of_bytes(observer: &'a dyn BackupObserver, total: u64) -> Self {
        observer.begin(ProgressUnit::Bytes, Some(total));
        Self(observer, 0.into())
    }

    pub(crate) fn position(&self) -> u64 {
        self.1.load(Relaxed)
    }

    pub(crate) fn set_position(&self, position: u64) {
        self.inc(position.saturating_sub(self.position()));
    }

    pub(crate) fn inc(&self, count: u64) {
        self.0.advance(self.1.fetch_add(count, Relaxed) + count);
    }

    pub(crate) fn wrap_read(&'a self, from: impl Read) -> impl Read {
        CountedReader(self, from)
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl<R: Read> Read for CountedReader<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.1.read(into).inspect(|bytes| self.0.inc(*bytes as u64))
    }
}

pub(crate) fn counted_keys(count: usize) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}
