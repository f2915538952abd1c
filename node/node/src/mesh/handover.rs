//! The steps in which a node leaves its mesh.

use std::time::{Duration, Instant};

use super::{Departure, Mesh};
use crate::driver::Command;
use crate::transfer::members::ContentTier;

/// The longest time in which cold storage hands its keys over, in a mesh with servers.
const COLD_KEYS_PATIENCE: Duration = Duration::from_mins(1);

impl Mesh {
    /// Hands the contents and then the keys over, and stops the node. Returns `None` if it stays.
    pub(super) async fn hand_over(&self, patience: Duration) -> Option<Departure> {
        let begun = Instant::now();
        let is_immediate = patience.is_zero();
        let files_left = match &self.running.contents {
            Some(contents) => contents.hand_over(patience / 4 * 3).await?,
            None => 0,
        };
        // A worker with undelivered files has to return, so it announces no departure.
        if self.running.is_ephemeral && files_left > 0 {
            self.halt().await;
            return Some(Departure {
                handed_over: false,
                files_left,
            });
        }

        let mut patience = patience.saturating_sub(begun.elapsed());
        if let Some(contents) = &self.running.contents
            && contents.tier_of(self.id()) == Some(ContentTier::Cold)
        {
            // Cold storage often has the only copy of most files.
            if files_left > 0 && !is_immediate {
                contents.resume_holding().await;
                return None;
            }
            // Its patience is meant for the contents, and a server delivers keys to sleeping laptops.
            if contents.servers().iter().any(|it| *it != self.id()) {
                patience = patience.min(COLD_KEYS_PATIENCE);
            }
        }
        let are_keys = self.ask(|answer| Command::Leave { patience, answer }).await;
        if are_keys.is_some() || self.status().await.is_none() {
            self.halt().await;
        }
        Some(Departure {
            handed_over: are_keys? && files_left == 0,
            files_left,
        })
    }
}
