//! Logs when an engine exceeds its limits for memory and disk usage, and when it has caught up.

use std::time::{Duration, Instant};

use super::engine::EngineLoad;

/// Compares the usage of an engine with its limits, at most once a second.
#[derive(Debug)]
pub(super) struct LoadWatch {
    bounds: EngineLoad,
    looked: Option<Instant>,
    is_out: bool,
}

impl LoadWatch {
    pub(super) const fn new(bounds: EngineLoad) -> Self {
        Self {
            bounds,
            looked: None,
            is_out: false,
        }
    }

    /// Whether the engine was within its limits at the last check.
    pub(super) const fn is_within(&self) -> bool {
        !self.is_out
    }

    /// Whether the next check is due.
    pub(super) fn is_due(&self) -> bool {
        self.looked.is_none_or(|looked| looked.elapsed() >= EVERY)
    }

    /// Checks the current usage. Returns whether it is within the limits.
    pub(super) fn look(&mut self, load: EngineLoad) -> bool {
        self.looked = Some(Instant::now());
        let is_out = load.memory_bytes > self.bounds.memory_bytes
            || load.journal_bytes > self.bounds.journal_bytes
            || load.flush_age > self.bounds.flush_age;
        let EngineLoad {
            memory_bytes,
            journal_bytes,
            flush_age,
        } = load;
        match (self.is_out, is_out) {
            (false, true) => tracing::warn!(
                memory_bytes,
                journal_bytes,
                ?flush_age,
                bounds = ?self.bounds,
                "the store writes its tables too slowly: new writes wait"
            ),
            (true, false) => tracing::info!(
                memory_bytes,
                journal_bytes,
                ?flush_age,
                "the store has caught up"
            ),
            (false, false) | (true, true) => {}
        }
        self.is_out = is_out;
        !is_out
    }
}

/// Interval between checks of the storage thread.
pub(super) const EVERY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_any_bound_is_noticed_until_all_are_kept_again() {
        let bounds = EngineLoad {
            memory_bytes: 10,
            journal_bytes: 20,
            flush_age: Duration::from_secs(30),
        };
        let mut watch = LoadWatch::new(bounds);
        assert!(watch.is_due());
        assert!(watch.look(bounds));
        assert!(!watch.is_due());
        let memory_bytes = 11;
        assert!(!watch.look(EngineLoad {
            memory_bytes,
            ..bounds
        }));
        let journal_bytes = 21;
        assert!(!watch.look(EngineLoad {
            journal_bytes,
            ..bounds
        }));
        let flush_age = Duration::from_secs(31);
        assert!(!watch.look(EngineLoad {
            flush_age,
            ..bounds
        }));
        assert!(watch.look(EngineLoad::default()));
    }
}
