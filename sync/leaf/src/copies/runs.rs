//! Begins a new run wherever a snapshot of memory may have been resumed.
//!
//! The changes of the copy are then no retries, even if it never shows a trail. Members record few
//! runs, so a run ends only with an empty queue.

use crate::identity::derive;
use crate::link::LeafCore;
use crate::readings::DeviceClocks;

impl LeafCore {
    /// Precedes a write. Begins a run if a connection has begun or ended, or after such a pause.
    pub fn review_run(&mut self, DeviceClocks { now_ms, wall_ms }: DeviceClocks, pause_ms: u64) {
        if self.replica.queue.is_empty() {
            let last_ms = self.run_reviewed_ms.replace(now_ms);
            if last_ms.is_none_or(|it| it.abs_diff(now_ms) > pause_ms) {
                let run = &mut self.replica.setup.run;
                let clocks = [now_ms, wall_ms].map(u64::to_le_bytes);
                *run = derive("meshwork 2026 next run", &[&*run, clocks.as_flattened()]);
            }
        }
    }
}
