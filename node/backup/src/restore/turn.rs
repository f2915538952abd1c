//! Restores take turns while they write keys anew, because a counter would get the sums of both.

use std::thread::sleep;
use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;
use meshwork_node::internals::backup::{BackupRequest, RestoreTurn, TURN};
use meshwork_sync::Level;

use crate::error::BackupError;
use crate::observer::BackupObserver;
use crate::source::call;
use crate::transport::BackupNode;

pub(super) struct HeldTurn<'a> {
    node: &'a BackupNode,
    run: u64,
    renewed: Locked<Instant>,
    /// The level at which the next restore sees the writes of this one.
    pub(super) level: Level,
}

impl<'a> HeldTurn<'a> {
    pub(super) fn take(
        node: &'a BackupNode,
        observer: &dyn BackupObserver,
    ) -> Result<Self, BackupError> {
        let run = getrandom::u64()?;
        let level = wait(node, run, observer)?;
        Ok(Self {
            node,
            run,
            renewed: Locked::new(Instant::now()),
            level,
        })
    }

    /// Extends the turn if a third of it has passed.
    pub(super) fn renew(&self) -> Result<(), BackupError> {
        let mut renewed = self.renewed.lock();
        if renewed.elapsed() > TURN / 3 {
            wait(self.node, self.run, &())?;
            *renewed = Instant::now();
        }
        Ok(())
    }
}

fn wait(node: &BackupNode, run: u64, observer: &dyn BackupObserver) -> Result<Level, BackupError> {
    let mut attempts = 0;
    loop {
        match call(node, BackupRequest::TakeTurn(run))? {
            RestoreTurn::Taken => return Ok(Level::Quorum),
            RestoreTurn::WithoutQuorum => return Ok(Level::Any),
            RestoreTurn::Busy => attempts += 1,
        }
        if attempts == 10 {
            observer.note("waiting for another restore, or up to 30 s for an interrupted one");
        }
        sleep(Duration::from_millis(50 + getrandom::u64()? % 300));
    }
}

impl Drop for HeldTurn<'_> {
    fn drop(&mut self) {
        // Otherwise the turn expires.
        drop(call::<()>(self.node, BackupRequest::EndTurn(self.run)));
    }
}
