//! The steps in which a node leaves its mesh.

use std::time::{Duration, Instant};

use meshwork_sync::{Key, Level};

use super::loss::FileLoss;
use super::{Departure, Mesh};
use crate::driver::Command;
use crate::transfer::LeftContents;
use crate::transfer::members::ContentTier;
use crate::transfer::message::NAMED_MAX;

/// The effect of a step on the files of which a member has the last copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastCopies {
    /// The step is refused.
    Stay,
    /// The user has accepted their loss.
    AreLost,
}

/// The reason why a node has not left its mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StaysMember {
    /// A user has cancelled the handover, or the node has stopped.
    Cancelled,
    /// No other member has taken these files.
    HasLastCopies(FileLoss),
}

/// The longest time in which cold storage hands its keys over, in a mesh with servers.
const COLD_KEYS_PATIENCE: Duration = Duration::from_mins(1);

impl Mesh {
    /// Hands the contents and then the keys over, and stops the node.
    pub(super) async fn hand_over(
        &self,
        patience: Duration,
        last_copies: LastCopies,
    ) -> Result<Departure, StaysMember> {
        let begun = Instant::now();
        let left = match &self.running.contents {
            Some(contents) => contents.hand_over(patience / 4 * 3).await,
            None => Some(LeftContents::default()),
        };
        let left = left.ok_or(StaysMember::Cancelled)?;
        let files_left = left.count;

        // A worker with undelivered files has to return, so it announces no departure.
        if self.running.is_ephemeral && files_left > 0 {
            self.halt().await;
            return Ok(Departure {
                handed_over: false,
                files_left,
            });
        }

        let may_lose = last_copies == LastCopies::AreLost || patience.is_zero();
        let mut patience = patience.saturating_sub(begun.elapsed());
        if let Some(contents) = &self.running.contents {
            // The mesh ends with its last member in any case.
            if files_left > 0 && !may_lose && self.call(|node, _| node.others()).await > Some(0) {
                contents.resume_holding().await;
                return Err(StaysMember::HasLastCopies(self.name_left(left).await));
            }

            // The patience of cold storage is meant for its contents, and a server delivers keys to
            // sleeping laptops.
            let is_cold = contents.tier_of(self.id()) == Some(ContentTier::Cold);
            if is_cold && contents.servers().iter().any(|it| *it != self.id()) {
                patience = patience.min(COLD_KEYS_PATIENCE);
            }
        }

        let are_keys = self.ask(|answer| Command::Leave { patience, answer }).await;
        if are_keys.is_some() || self.status().await.is_none() {
            self.halt().await;
        }
        Ok(Departure {
            handed_over: are_keys.ok_or(StaysMember::Cancelled)? && files_left == 0,
            files_left,
        })
    }

    async fn name_left(&self, left: LeftContents) -> FileLoss {
        let mut names = Vec::new();
        for id in left.known.iter().take(NAMED_MAX) {
            let mut files = self.known_files(&id.root).await;
            if files.is_empty() {
                files.extend(
                    self.referring_files(&id.root, Level::Local)
                        .await
                        .into_iter()
                        .flatten(),
                );
            }
            names.extend(files.first().map(Key::to_string));
        }

        names.sort();
        FileLoss {
            files: left.count as u64,
            names,
            ..FileLoss::default()
        }
    }
}
