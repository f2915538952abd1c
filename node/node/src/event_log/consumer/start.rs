//! The time at which a consumer begins.
//!
//! The entries before the start get no marks. An earlier start therefore delivers them.

use meshwork_crdt::Op;

use super::LogConsumer;
use super::position::{MARKS, PLACE, START, own_name};
use crate::Names;
use crate::event_log::LogError;

impl LogConsumer {
    /// Returns the start in milliseconds since 1970, or 0 if the consumer skips nothing.
    pub(super) async fn start_ms(&self, now_ms: u64) -> Result<u64, LogError> {
        let name = own_name(START, self.prefix_id());
        let stored = self.read_own(&name).await?;
        let stored = stored.as_min().and_then(|least| least.value());
        let stored_ms = stored.and_then(|at_ms| u64::try_from(at_ms).ok());

        let Some(asked_ms) = self.since_ms.map(|at_ms| at_ms.min(now_ms)) else {
            return Ok(stored_ms.unwrap_or(0));
        };
        match stored_ms {
            Some(stored_ms) if stored_ms <= asked_ms => return Ok(stored_ms),
            None if self.has_run().await? => return Ok(0),
            _ => {}
        }

        let least = Op::Min(i64::try_from(asked_ms).unwrap_or(0));
        self.position
            .write(&self.mesh, name, least.into(), self.options)
            .await?;
        Ok(asked_ms)
    }

    /// Whether a consumer with this name has passed any entry, under any prefix.
    async fn has_run(&self) -> Result<bool, LogError> {
        let mut missing = 0;
        for kind in [PLACE, MARKS] {
            let begin = self.position.key(kind)?;
            let mesh = self.mesh.clone();
            let mut names = Names::new(mesh, begin.namespace(), begin.name(), self.options);
            if names.next().await?.is_some() {
                return Ok(true);
            }
            missing = missing.max(names.missing());
        }

        if missing > 0 {
            return Err(LogError::Incomplete { missing });
        }
        Ok(false)
    }
}
